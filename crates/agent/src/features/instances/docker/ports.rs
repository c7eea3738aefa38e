//! The ports of a container, and where other hosts reach them.

use super::api::{Binding, Details};
use super::labels::PORT;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use villein_core::text::Text;
use villein_rpc::instances::Register;

/// A port inside a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Port {
    pub(super) number: u16,
    pub(super) is_udp: bool,
}

/// Why a container cannot be announced.
#[derive(Clone, Debug)]
pub(super) struct Obstacle {
    /// The reason, with the remedy.
    pub(super) why: String,
    /// The port that it would have to publish, if that is the remedy.
    pub(super) lacks: Option<Port>,
}

pub(super) struct Ports<'a> {
    pub(super) container: &'a Details,
    /// The address of the host.
    pub(super) own: IpAddr,
}

impl Port {
    pub(super) fn parse(label: &str, text: &str) -> Result<Port, String> {
        let (number, protocol) = text.trim().split_once('/').unwrap_or((text.trim(), "tcp"));
        let number = number.parse().ok().filter(|number| *number > 0 && ["tcp", "udp"].contains(&protocol));
        let number = number
            .ok_or_else(|| format!("the label {label} must be a port inside the container, such as 8080"))?;
        Ok(Port { number, is_udp: protocol == "udp" || label.starts_with("traefik.udp.") })
    }
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.number, if self.is_udp { "udp" } else { "tcp" })
    }
}

impl From<String> for Obstacle {
    fn from(why: String) -> Obstacle {
        Obstacle { why, lacks: None }
    }
}

impl Ports<'_> {
    pub(super) fn is_on_host(&self) -> bool {
        self.container.host_config.network_mode == "host"
    }

    /// Whether it uses the network of another container.
    pub(super) fn is_shared(&self) -> bool {
        self.container.host_config.network_mode.starts_with("container:")
    }

    /// Whether any of them can be reached from outside.
    pub(super) fn is_reachable(&self) -> bool {
        self.is_on_host() || self.container.network.ports.values().flatten().flatten().next().is_some()
    }

    /// The ports of one protocol that it declares, in ascending order.
    pub(super) fn exposed(&self, is_udp: bool) -> Vec<Port> {
        let keys = self.container.network.ports.keys().chain(self.container.config.exposed.keys());
        let mut all: Vec<Port> =
            keys.filter_map(|key| Port::parse("", key).ok()).filter(|port| port.is_udp == is_udp).collect();
        all.sort_unstable();
        all.dedup();
        all
    }

    pub(super) fn published(&self, is_udp: bool) -> Vec<Port> {
        self.exposed(is_udp).into_iter().filter(|port| !self.bindings(*port).is_empty()).collect()
    }

    /// The addresses of the host at which a port is published.
    pub(super) fn bindings(&self, port: Port) -> Vec<SocketAddr> {
        let parsed = |Binding { ip, port }: &Binding| {
            let any = if self.own.is_ipv4() { "0.0.0.0" } else { "::" };
            Some(SocketAddr::new(if ip.is_empty() { any } else { ip }.parse().ok()?, port.parse().ok()?))
        };
        self.container
            .network
            .ports
            .get(&port.to_string())
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(parsed)
            .collect()
    }

    /// The port of a container that names none. Traefik takes the lowest one.
    pub(super) fn only(&self, takes_lowest: bool, is_udp: bool) -> Result<Port, Obstacle> {
        let (verb, all) = match self.published(is_udp) {
            none if none.is_empty() && !self.is_on_host() => ("exposes", self.exposed(is_udp)),
            published => ("publishes", published),
        };
        let why = match all[..] {
            [] if self.is_on_host() => format!("it uses the host's network: add the label {PORT}=PORT"),
            [] => format!(
                "it publishes no {} port, and names none: add the label {PORT}=PORT, and publish that port on {}",
                if is_udp { "UDP" } else { "TCP" },
                self.own
            ),
            [port, ref others @ ..] if others.is_empty() || takes_lowest => return Ok(port),
            _ => {
                let all: Vec<String> = all.iter().map(|port| port.number.to_string()).collect();
                format!("it {verb} the ports {}: choose one with the label {PORT}", all.join(", "))
            }
        };
        Err(why.into())
    }

    /// Fills in where other hosts reach a port.
    pub(super) fn place(&self, port: Port, mut request: Register) -> Result<Register, Obstacle> {
        // Nothing tells whether a UDP port is served, except a HEALTHCHECK.
        if port.is_udp && request.check.is_empty() {
            request.check = "none".into();
        }
        if self.is_on_host() {
            return Ok(Register { port: port.number.into(), ..request });
        }
        let (bindings, own) = (self.bindings(port), self.own);
        let reached = |addr: &SocketAddr| match addr.ip() {
            ip if ip == own || ip.is_unspecified() && ip.is_ipv4() == own.is_ipv4() => {
                Some((false, addr.port(), Text::default()))
            }
            ip => (!ip.is_loopback() && !ip.is_unspecified())
                .then(|| (true, addr.port(), ip.to_string().into())),
        };
        if let Some((_, port, address)) = bindings.iter().filter_map(reached).min() {
            return Ok(Register { address, port: port.into(), ..request });
        }
        let is_published_as =
            |inner: &Port| self.bindings(*inner).iter().any(|addr| addr.port() == port.number);
        let state = match (bindings.first(), self.exposed(port.is_udp).into_iter().find(is_published_as)) {
            (Some(addr), _) => format!("published only on {}", addr.ip()),
            (None, None) => "not published".to_owned(),
            (None, Some(inner)) => {
                return Err(format!(
                    "{} is a port of the host: name the port inside the container, {}",
                    port.number, inner.number
                )
                .into());
            }
        };
        let why = format!(
            "port {port} is {state}: run 'villein compose publish', or start it with -p {}",
            self.mapping(port)
        );
        Err(Obstacle { why, lacks: Some(port) })
    }

    /// How Docker is told to publish a port on the address of the host, at any free number.
    pub(super) fn mapping(&self, port: Port) -> String {
        let own = if self.own.is_ipv6() { format!("[{}]", self.own) } else { self.own.to_string() };
        format!("{own}::{}", port.to_string().trim_end_matches("/tcp"))
    }
}
