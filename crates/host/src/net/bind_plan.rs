//! Resolves the address and interface settings on this machine (agent.md 5).
//!
//! Chooses the bind and advertise addresses; [`crate::net::bind`] opens the sockets. [`hindrances`] checks whether an
//! agent could start here. Invariant: nothing here binds a port that a running agent uses.

use crate::limits;
use crate::net::address::{Bind, GOSSIP_PORT, HostPort, in_brackets, parse_advertise};
use crate::net::advertise::Network;
use crate::net::bind::{self, Listeners};
use crate::net::interface::{Interface, is_link_local};
use crate::net::listener::{UNIX, check_place};
use crate::net::routes::{self, Peers};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::thread;
use std::time::Instant;
use villein_config::{File, RPC_ADDR};
use villein_core::member::WireAddr;
use villein_core::snapshot::Restored;
use villein_core::text::Text;

/// Bind address that means: listen on a private address only.
const PRIVATE: &str = "private";

/// Addresses and interfaces of an agent, from its settings.
#[derive(Clone, Debug)]
pub(crate) struct BindPlan {
    /// Interface of the agent, if the settings name one.
    pub interface: Option<Interface>,
    /// Interface of discovery, if it is another one.
    pub mdns_interface: Option<Interface>,
    /// Address to listen on for gossip.
    pub bind: Bind,
    /// Advertised address, if the settings name one.
    pub advertise: Option<SocketAddr>,
    /// Whether the agent chooses where it listens, but must not listen on a public address.
    private: bool,
    /// Whether `0.0.0.0` means IPv6 too, as it does for Serf's agent.
    dual_stack: bool,
    pub(crate) peers: Peers,
    has_key: bool,
}

/// Advertised address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Advertised {
    /// The address.
    pub addr: WireAddr,
    /// Advertised port; `None` for the port that the agent listens on.
    pub port: Option<u16>,
    /// Warning about the address, for the operator.
    pub warning: Option<String>,
}

impl BindPlan {
    /// Reads the addresses from the settings; names are looked up. An address chosen here is reported to `say`. `Err`
    /// is the message for the operator.
    pub(crate) fn new(
        file: &File,
        interface: Option<Interface>,
        mdns_interface: Option<Interface>,
        say: impl FnOnce(&str),
    ) -> Result<BindPlan, String> {
        let (mut bind, private) = listening(file).map_err(|why| format!("Invalid bind address: {why}"))?;
        if let Some(interface) = &interface {
            let (narrowed, is_chosen) = interface.narrow(bind)?;
            if is_chosen {
                say(&format!("Using interface '{}' address '{}'", interface.name, narrowed.ip));
            }
            bind = narrowed;
        }
        let advertise = file.advertise.as_ref().map(|text| advertised(text, bind)).transpose();
        let advertise = advertise.map_err(|why| format!("Invalid advertise address: {why}"))?;
        let dual_stack = !private || advertise.is_some_and(|addr| addr.is_ipv6());
        // An operator who names an interface, or an address for others, has chosen where the agent can be reached.
        let private = private && interface.is_none() && advertise.is_none();
        let peers = Peers { seeds: [&file.retry_join[..], &file.start_join].concat(), members: Vec::new() };
        let has_key = file.encrypt_key.is_some() || file.keyring_file.is_some();
        Ok(BindPlan { interface, mdns_interface, bind, advertise, private, dual_stack, peers, has_key })
    }

    /// Whether the agent listens on a private address of its own choice.
    pub(crate) fn is_private(&self) -> bool {
        self.private
    }

    /// Lets the other members in a snapshot show the cluster's network, in case the seeds do not.
    pub(crate) fn remember_members(&mut self, past: &Restored, own_name: &Text) {
        self.peers.members = other_members(past, own_name).take(limits::ROUTED_MEMBERS).collect();
    }

    /// Opens the sockets for gossip. `Err` is the reason.
    pub(crate) fn listen(&self) -> Result<Listeners, String> {
        let Bind { ip, port, .. } = self.bind;
        if ip == Ipv4Addr::UNSPECIFIED && self.dual_stack {
            // A machine without IPv6 refuses this, and other errors are reported for the address that was meant.
            return bind::gossip(Ipv6Addr::UNSPECIFIED.into(), port).or_else(|_| bind::gossip(ip, port));
        }
        let until = Instant::now() + limits::ADDRESS_CHECK;
        while is_being_checked(ip) && Instant::now() < until {
            thread::sleep(limits::NETWORK_POLL);
        }
        bind::gossip(ip, port)
    }

    /// Chooses among the private addresses of this machine.
    fn choose(&self, network: &Network) -> Option<IpAddr> {
        let usual = network.preferred(self.bind.ip.is_ipv6());
        let is_open = network.choices() > usize::from(usual.is_some()) && (self.private || usual.is_none());
        let routes = if is_open { routes::towards(&self.peers.resolve(), network) } else { Vec::new() };
        routes.first().map(|route| route.from).or(usual)
    }

    /// Finds the advertised address. An agent that `is_without_members` and must not listen on a public address can do
    /// without one. `Err` is the reason.
    pub(crate) fn find_advertised(
        &mut self,
        is_without_members: impl FnOnce() -> bool,
    ) -> Result<Advertised, String> {
        if let Some(addr) = self.advertise {
            return Ok(Advertised {
                addr: WireAddr::from_ip(addr.ip()),
                port: Some(addr.port()),
                warning: None,
            });
        }
        let ip = self.bind.ip;
        if !ip.is_unspecified() {
            return Ok(Advertised { addr: WireAddr::from_ip(ip), port: None, warning: None });
        }
        let mut network = Network::of_machine();
        let is_lonely = self.private && network.announced(true).is_none() && is_without_members();
        if is_lonely {
            let until = Instant::now() + limits::NETWORK_PATIENCE;
            while !network.is_connected() && Instant::now() < until {
                thread::sleep(limits::NETWORK_POLL);
                network = Network::of_machine();
            }
        }
        let key = if self.has_key { "" } else { ", and an \"encrypt_key\"" };
        match self.choose(&network) {
            Some(chosen) => {
                if self.private {
                    self.bind = Bind { ip: chosen, host_is_empty: false, ..self.bind };
                }
                Ok(Advertised { addr: long(chosen), port: None, warning: None })
            }
            None if is_lonely => {
                let loopback = IpAddr::V4(Ipv4Addr::LOCALHOST);
                self.bind = Bind { ip: loopback, host_is_empty: false, ..self.bind };
                let warning = format!(
                    "this host has no private address, so the agent listens only on 127.0.0.1 and is \
                     unreachable from other hosts until it gets one; for a cluster on public addresses, \
                     set \"interface\" or \"bind\"{key}"
                );
                Ok(Advertised { addr: WireAddr::from_ip(loopback), port: None, warning: Some(warning) })
            }
            None => {
                let remedy = if self.private {
                    format!("set \"interface\" or \"bind\"{key}")
                } else {
                    "give one with -bind or -advertise".to_owned()
                };
                Err(format!("No private IP address found, and explicit IP not provided ({remedy})"))
            }
        }
    }

    /// Interface for discovery: the one that the settings name, or the one that has the bind address.
    pub(crate) fn discovery(&self) -> Option<Interface> {
        let named = self.mdns_interface.as_ref().or(self.interface.as_ref());
        named.cloned().or_else(|| Interface::having(self.bind.ip))
    }
}

/// Whether an agent with this name has no other agent to contact: the settings name none to join, and its snapshot,
/// with the content `known`, lists none.
pub(crate) fn is_without_members(file: &File, name: &Text, known: &[u8]) -> bool {
    let has_aims = !file.start_join.is_empty() || !file.retry_join.is_empty() || file.discover.is_some();
    let past = Restored::parse(known, file.rejoin_after_leave == Some(true));
    !has_aims && other_members(&past, name).next().is_none()
}

fn other_members(past: &Restored, own_name: &Text) -> impl Iterator<Item = SocketAddr> {
    let all = past.alive.iter().chain(&past.failed).chain(&past.away);
    // The snapshot may list this agent itself under an earlier name of the host, so loopback addresses do not count
    // either.
    all.filter(move |(name, addr)| name != own_name && !addr.ip().is_loopback()).map(|(_, addr)| *addr)
}

/// Reasons why an agent with these settings cannot start on this machine, each with the key of its setting. A port that
/// is taken does not count, because the agent may be running. Names are looked up, which may take long.
pub(crate) fn hindrances(file: &File) -> Vec<(&'static str, String)> {
    let mut found = Vec::new();
    let named = |name: &Option<Text>| name.as_ref().map(|name| Interface::named(name.to_string().trim()));
    let (interface, mdns_interface) = (named(&file.interface), named(&file.mdns_interface));
    let bind = listening(file).and_then(|(bind, _)| {
        if bind.ip.is_unspecified() { Ok(bind) } else { is_here(bind.ip).map(|()| bind) }
    });
    let anywhere = Bind { ip: Ipv4Addr::UNSPECIFIED.into(), port: GOSSIP_PORT, host_is_empty: false };
    let advertise = file.advertise.as_ref().map(|text| advertised(text, bind.clone().unwrap_or(anywhere)));
    let rpc_addr = file.rpc_addr.as_ref().map_or_else(|| RPC_ADDR.to_owned(), Text::to_string);
    let rpc = can_listen(&rpc_addr);
    let http = file.http_addr.iter().try_for_each(|text| listening_ip(&text.to_string()).map(drop));
    let dns = file.dns_addresses().iter().try_for_each(|text| listening_ip(text).map(drop));
    let all_right = interface.as_ref().is_none_or(Result::is_ok)
        && advertise.as_ref().is_none_or(Result::is_ok)
        && bind.is_ok();
    if all_right {
        let place = BindPlan::new(file, interface.clone().and_then(Result::ok), None, |_| ());
        let announced = place.map_err(|why| ("interface", why)).and_then(|mut place| {
            // An agent that can do without an address for others needs none.
            if place.private && is_without_members(file, &Text::default(), b"") {
                return Ok(());
            }
            place.find_advertised(|| false).map(drop).map_err(|why| ("bind", why))
        });
        found.extend(announced.err());
    }
    let reasons = [
        ("interface", interface.and_then(Result::err)),
        ("mdns.interface", mdns_interface.and_then(Result::err)),
        ("bind", bind.err()),
        ("advertise", advertise.and_then(Result::err)),
        ("rpc_addr", rpc.err()),
        ("rpc_socket", file.rpc_socket.as_ref().and_then(|path| check_place(path).err())),
        ("catalog_socket", file.catalog_socket.as_ref().and_then(|path| check_place(path).err())),
        ("http_addr", http.err()),
        ("dns_addr", dns.err()),
    ];
    found.extend(reasons.into_iter().filter_map(|(key, why)| Some((key, why?))));
    found
}

/// Checks that this machine has an address for clients. `Err` says why not.
pub(crate) fn can_listen(text: &str) -> Result<(), String> {
    listening_ip(text)?.map_or(Ok(()), is_here)
}

/// Checks an address for clients, except whether this machine has its IP address. Returns that, if it names one.
pub(crate) fn listening_ip(text: &str) -> Result<Option<IpAddr>, String> {
    if let Some(path) = text.strip_prefix(UNIX) {
        return check_place(Path::new(path)).map(|()| None);
    }
    let (parsed, _, hosts) = bind::client_addrs(text)?;
    Ok(hosts.first().filter(|_| !parsed.host.is_empty()).map(SocketAddr::ip))
}

/// Warning about an address at which other hosts will hardly reach this agent, with its key.
pub(crate) fn doubts(file: &File) -> Option<(&'static str, String)> {
    let host = |text: &Text| HostPort::parse(&text.to_string()).ok().filter(|named| named.host != PRIVATE);
    let resolved = |text: &Option<Text>| host(text.as_ref()?)?.resolve().ok()?;
    let (key, text) =
        if file.advertise.is_some() { ("advertise", &file.advertise) } else { ("bind", &file.bind) };
    let ip = resolved(text)?;
    let bound =
        file.advertise.as_ref().and_then(|_| resolved(&file.bind)).filter(|bound| !bound.is_unspecified());
    if let Some(bound) = bound.filter(|bound| bound.is_ipv4() != ip.is_ipv4() && !bound.is_loopback()) {
        let why = format!("the agent advertises {ip} but listens only on {bound}: remove \"bind\"");
        return Some((key, why));
    }
    // Who writes a loopback address and joins by name is trying a cluster out on one host.
    let is_literal = host(text.as_ref()?)?.host.parse::<IpAddr>().is_ok();
    let is_elsewhere = |seed: HostPort| match seed.host.parse::<IpAddr>() {
        Ok(ip) => !ip.is_loopback(),
        Err(_) => !is_literal && seed.host != "localhost",
    };
    let seeds = file.retry_join.iter().chain(&file.start_join);
    // An address may have the name of its node before it.
    let places = seeds.map(|seed| Text::from(seed.rsplit(|byte| *byte == b'/').next().unwrap_or_default()));
    let has_others = places.filter_map(|place| host(&place)).any(is_elsewhere);
    let why = format!(
        "the agent advertises {ip}, which other hosts cannot reach: use this host's network address, or \
         set \"interface\""
    );
    (has_others && (ip.is_loopback() || (ip.is_ipv6() && is_link_local(ip)))).then_some((key, why))
}

/// Address advertised by the setting `advertise`. Without a port it has that of `bind`.
fn advertised(text: &Text, bind: Bind) -> Result<SocketAddr, String> {
    let text = text.to_string();
    let mut addr = parse_advertise(&text)?;
    if addr.ip().is_unspecified() {
        return Err(format!(
            "address {text}: other hosts cannot connect to an unspecified address: use an address of this host"
        ));
    }
    if HostPort::parse(&text)?.port.is_none() && bind.port != 0 {
        addr.set_port(bind.port);
    }
    Ok(addr)
}

/// Whether this is a new IPv6 address, which nobody may use until the system has checked that no other host has it.
fn is_being_checked(ip: IpAddr) -> bool {
    ip.is_ipv6()
        && !is_link_local(ip)
        && bind::is_here(ip).is_err()
        && crate::net::interface::all().iter().any(|addr| addr.ip == ip)
}

/// Gossip address from the settings, and whether only private addresses are meant.
fn listening(file: &File) -> Result<(Bind, bool), String> {
    let text = file.bind.as_ref().map_or_default(Text::to_string);
    let parsed = HostPort::parse(&text)?;
    if parsed.host != PRIVATE {
        let bind = Bind::parse(&text)?;
        // The text parses as an IPv6 address whose last part looks like a port. Unless this machine has that address,
        // an address with a port was meant.
        return match in_brackets(&text) {
            Some(meant) if is_here(bind.ip).is_err() => Err(format!("address {text}: write {meant}")),
            _ => Ok((bind, false)),
        };
    }
    let port = parsed.port.map_or_default(|port| format!(":{port}"));
    Ok((Bind::parse(&format!("{}{port}", Ipv4Addr::UNSPECIFIED))?, true))
}

fn is_here(ip: IpAddr) -> Result<(), String> {
    let is_here = bind::is_here(ip).is_ok() || is_being_checked(ip);
    is_here.then_some(()).ok_or_else(|| format!("this host does not have the address {ip}"))
}

/// Puts an address that was chosen from those of the machine into the long form (16 bytes), which every Serf agent
/// sends for such an address (gossip.md 3.7). Peers compare the form too.
fn long(ip: IpAddr) -> WireAddr {
    let octets = match ip {
        IpAddr::V4(v4) => v4.to_ipv6_mapped().octets(),
        IpAddr::V6(v6) => v6.octets(),
    };
    WireAddr::from_bytes(&octets).expect("an IPv6 address has 16 bytes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[expect(clippy::unnecessary_wraps, reason = "settings are optional")]
    fn text(text: &str) -> Option<Text> {
        Some(Text::from(text))
    }

    #[test]
    fn advertised_address_matches_report() {
        let announced = |bind: &str, advertise: &str| {
            let advertise = text(advertise).filter(|text| !text.is_empty());
            let file = File { bind: text(bind), advertise, ..File::default() };
            let mut place = BindPlan::new(&file, None, None, |_| ()).expect("both are addresses");
            let announced = place.find_advertised(|| false).expect("nothing needs to be chosen");
            (place.bind.shown(7946), announced.addr, announced.port)
        };
        let addr = |ip: [u8; 4]| WireAddr::from_ip(IpAddr::from(ip));
        assert_eq!(announced("127.0.0.1", ""), ("127.0.0.1:7946".to_owned(), addr([127, 0, 0, 1]), None));
        let expected = ("0.0.0.0:7946".to_owned(), addr([192, 0, 2, 9]), Some(7));
        assert_eq!(announced("", "192.0.2.9:7"), expected);
        assert_eq!(
            announced("private", "192.0.2.9:7"),
            expected,
            "who says what others are told wants others"
        );
    }

    #[test]
    fn advertise_errors_are_reported() {
        let announced = |bind: &str, advertise: &str| {
            advertised(&advertise.into(), Bind::parse(bind).expect("an address")).map(|addr| addr.to_string())
        };
        assert_eq!(announced(":7999", "10.0.0.1").as_deref(), Ok("10.0.0.1:7999"));
        assert_eq!(announced(":7999", "10.0.0.1:7").as_deref(), Ok("10.0.0.1:7"));
        assert_eq!(announced("", "fd00::1").as_deref(), Ok("[fd00::1]:7946"));
        assert!(
            announced("", "0.0.0.0")
                .is_err_and(|why| why.contains("cannot connect to an unspecified address"))
        );
        let doubted = |bind: &str, advertise: Option<&str>, seed: &str| {
            let advertise = advertise.map(Text::from);
            let file = File { bind: text(bind), advertise, retry_join: vec![seed.into()], ..File::default() };
            doubts(&file).map(|(key, _)| key)
        };
        assert_eq!(doubted("127.0.1.1", None, "10.0.0.2"), Some("bind"));
        assert_eq!(doubted("private", Some("fe80::1"), "10.0.0.2"), Some("advertise"));
        assert_eq!(doubted("127.0.1.1", None, "127.0.0.2:7"), None);
        assert_eq!(doubted("127.0.1.1", Some("10.0.0.1"), "10.0.0.2"), None);
        assert_eq!(doubted("10.0.0.1", Some("fd00::1"), "10.0.0.2"), Some("advertise"));
        assert_eq!(doubted("localhost", None, "web1"), Some("bind"));
        assert_eq!(doubted("private", None, "10.0.0.2"), None);
    }

    #[test]
    fn agent_without_seeds_has_no_members() {
        let alone = |file: &File, known: &str| is_without_members(file, &Text::from("me"), known.as_bytes());
        let nothing = File::default();
        assert!(alone(&nothing, ""));
        assert!(alone(&nothing, "alive: me 10.0.0.1:7946\nalive: my-old-name 127.0.0.1:7946\n"));
        assert!(!alone(&nothing, "alive: me 10.0.0.1:7946\nalive: other 10.0.0.2:7946\n"));
        assert!(!alone(&File { retry_join: vec!["a".into()], ..File::default() }, ""));
        assert!(!alone(&File { start_join: vec!["a".into()], ..File::default() }, ""));
        assert!(!alone(&File { discover: text("a"), ..File::default() }, ""));
    }

    #[test]
    fn start_obstacles_name_their_key() {
        let fine = File {
            bind: text("127.0.0.1"),
            interface: text("lo "),
            rpc_addr: text("localhost:7373"),
            ..File::default()
        };
        assert_eq!(hindrances(&fine), []);
        let file = File {
            bind: text("192.0.2.1"),
            interface: text("nosuch0"),
            mdns_interface: text("nosuch1"),
            advertise: text("10.0.0.1/24"),
            rpc_addr: text("192.0.2.1:7373"),
            dns_addr: text("127.0.0.1"),
            ..File::default()
        };
        let expected = [
            ("interface", "nosuch0: no such network interface"),
            ("mdns.interface", "nosuch1: no such network interface"),
            ("bind", "this host does not have the address 192.0.2.1"),
            ("advertise", "address 10.0.0.1/24: '/' is not allowed: remove the netmask"),
            ("rpc_addr", "this host does not have the address 192.0.2.1"),
            ("dns_addr", "address 127.0.0.1: missing port in address"),
        ];
        assert_eq!(hindrances(&file), expected.map(|(key, why)| (key, why.to_owned())));
        let elsewhere = File { bind: text("127.0.0.2"), ..fine };
        let why = "Interface 'lo' has no '127.0.0.2' address".to_owned();
        assert_eq!(hindrances(&elsewhere), [("interface", why)]);
        let meant = File { bind: text("::1:7946"), ..File::default() };
        assert_eq!(hindrances(&meant), [("bind", "address ::1:7946: write [::1]:7946".to_owned())]);
    }
}
