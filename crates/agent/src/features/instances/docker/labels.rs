//! From the labels and the published ports of a container to its instances.
//!
//! A container takes part through `villein.service`, through registrator's `SERVICE_NAME`, or through `traefik.enable=true`,
//! in this order. Invariant: what it has inherited from its image does not count, unless the operator has said so.

use super::api::{Binding, Config, Details};
use crate::config::entry::registration_json::{Field, fields};
use crate::text::suggest::nearest;
use std::collections::BTreeMap;
use std::net::IpAddr;
use villein_core::gotext::quote;
use villein_core::text::Text;
use villein_rpc::internal::Register;

const SERVICE: &str = "villein.service";
const PORT: &str = "villein.port";
const IGNORE: &str = "villein.ignore";
const INHERIT: &str = "villein.inherit";
const TAG: &str = "villein.tag.";
const HEADER: &str = "villein.check.header.";
const TRAEFIK: &str = "traefik.enable";
const TRAEFIK_PORT: &str = ".loadbalancer.server.port";

/// The labels that say whether and where a container is announced.
const PLAIN: [&str; 4] = [SERVICE, PORT, IGNORE, INHERIT];

/// The labels that set a key of a registration.
const KEYS: [(&str, &str); 6] = [
    ("villein.check", "check"),
    ("villein.check.every", "every"),
    ("villein.check.timeout", "timeout"),
    ("villein.check.failures", "failures"),
    ("villein.check.successes", "successes"),
    ("villein.check.statuses", "statuses"),
];

/// The labels of a container, and its variables of registrator.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Labels<'a>(BTreeMap<&'a str, &'a str>);

impl<'a> Labels<'a> {
    /// Those that count. With an `image`, a label that it has with the same value is inherited, and counts only if the
    /// container's own labels say so.
    pub(super) fn of(container: &'a Config, image: Option<&Config>) -> Labels<'a> {
        let own = container.env.iter().filter(|line| image.is_none_or(|image| !image.env.contains(line)));
        let variables =
            own.filter_map(|line| line.split_once('=')).filter(|(name, _)| name.starts_with("SERVICE_"));
        let is_own =
            |name: &str| image.is_none_or(|image| image.labels.get(name) != container.labels.get(name));
        // Compose also puts its project and service on the images that it builds, but only a container has this one.
        let is_composed = is_own("com.docker.compose.config-hash");
        let labels = container.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let labels =
            labels.filter(|(name, _)| is_own(name) || is_composed && name.starts_with("com.docker.compose."));
        let own = Labels(variables.chain(labels).collect());
        if image.is_some() && own.is_true(INHERIT) { Labels::of(container, None) } else { own }
    }

    fn get(&self, name: &str) -> Option<&'a str> {
        self.0.get(name).copied()
    }

    fn is_true(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| ["true", "1"].iter().any(|word| value.eq_ignore_ascii_case(word)))
    }

    fn with_prefix(&self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.0.iter().filter_map(move |(name, value)| Some((name.strip_prefix(prefix)?, *value)))
    }

    /// The ports with a `SERVICE_PORT_NAME`.
    fn named_ports(&self) -> impl Iterator<Item = (u16, &'a str)> {
        let named = self.with_prefix("SERVICE_");
        named.filter_map(|(rest, name)| Some((rest.strip_suffix("_NAME")?.parse().ok()?, name)))
    }

    fn is_for_registrator(&self) -> bool {
        (self.get("SERVICE_NAME").is_some() || self.named_ports().next().is_some())
            && self.get("SERVICE_IGNORE").is_none_or(str::is_empty)
    }

    /// Whether they ask for an announcement, even if they then turn out to be wrong.
    pub(super) fn take_part(&self) -> bool {
        !self.is_true(IGNORE) && (self.is_explicit() || self.is_for_registrator())
    }

    /// Whether they might, without an `ignore` that is inherited.
    pub(super) fn may_take_part(&self) -> bool {
        self.0
            .keys()
            .any(|name| name.starts_with("villein.") || name.starts_with("SERVICE_") || *name == TRAEFIK)
    }

    /// Whether they cannot be meant for something else, as a variable `SERVICE_NAME` can.
    pub(super) fn is_explicit(&self) -> bool {
        !self.is_true(IGNORE)
            && (self.with_prefix("villein.").any(|(name, _)| name != "ignore") || self.is_true(TRAEFIK))
    }

    /// Whether they were written for another tool. Such a container need not be meant for other hosts.
    pub(super) fn is_borrowed(&self) -> bool {
        self.with_prefix("villein.").all(|(name, _)| ["ignore", "inherit"].contains(&name))
    }

    /// The names of our labels that are here and not in `others`.
    pub(super) fn beyond(&self, others: &Labels<'_>) -> Vec<&'a str> {
        let names = self.0.keys().copied().filter(|name| name.starts_with("villein.") || *name == TRAEFIK);
        names.filter(|name| others.get(name).is_none()).collect()
    }

    /// The instances of a running container on the host with the address `own`. `Err` has the reason and the remedy.
    pub(super) fn instances(&self, container: &Details, own: IpAddr) -> Result<Vec<Register>, String> {
        let (ports, id) = (Ports { container, own }, container.name.trim_start_matches('/'));
        let mut common = Register { id: id.into(), ..Register::default() };
        self.apply(&mut common)?;
        if self.is_true(TRAEFIK) {
            common.tags.extend(self.traefik_tags(&ports)?);
        }
        let name = match self.get(SERVICE) {
            Some(name) => name.to_owned(),
            None if self.is_for_registrator() => return self.of_registrator(&common, &ports),
            None if self.is_true(TRAEFIK) => self.traefik_name(id),
            None => return Err(format!("the label {SERVICE} is missing: add {SERVICE}=NAME")),
        };
        let traefik_port =
            || self.0.iter().find(|(name, _)| is_traefik_port(name)).map(|(name, port)| (*name, *port));
        let port = match self
            .get(PORT)
            .map(|port| (PORT, port))
            .or_else(|| traefik_port().filter(|_| self.is_true(TRAEFIK)))
        {
            Some((label, text)) => Port::parse(label, text)?,
            None => ports.only(self.get(SERVICE).is_none())?,
        };
        Ok(vec![ports.place(port, Register { name: name.into(), ..common })?])
    }

    /// Applies the labels for tags and the check.
    fn apply(&self, request: &mut Register) -> Result<(), String> {
        let pairs =
            |prefix| self.with_prefix(prefix).map(|(name, value)| (name.into(), value.into())).collect();
        (request.tags, request.headers) = (pairs(TAG), pairs(HEADER));
        let is_plain =
            |name: &str| name.starts_with("villein.") && !name.starts_with(TAG) && !name.starts_with(HEADER);
        for (&label, &value) in self.0.iter().filter(|(name, _)| is_plain(name) && !PLAIN.contains(name)) {
            let Some((_, key)) = KEYS.iter().find(|(known, _)| *known == label) else {
                let known: Vec<&str> = KEYS.iter().map(|(label, _)| *label).chain(PLAIN).collect();
                let remedy = nearest(label, &known).map_or_else(
                    || format!("for a tag, write {TAG}KEY=VALUE"),
                    |meant| format!("did you mean {meant}?"),
                );
                return Err(format!("the label {label} is unknown; {remedy}"));
            };
            match fields(request).into_iter().find(|(known, _)| known == key) {
                Some((_, Field::Text(place))) => *place = value.into(),
                Some((_, Field::Number(place))) => {
                    let number = value.parse().ok().filter(|number| *number > 0);
                    *place = number.ok_or_else(|| format!("the label {label} must be a number above 0"))?;
                }
                _ => unreachable!("each label has a text or a number"),
            }
        }
        Ok(())
    }

    /// One instance for each named port. A name for all ports gets the port appended if there are several.
    fn of_registrator(&self, common: &Register, ports: &Ports<'_>) -> Result<Vec<Register>, String> {
        let mut names: BTreeMap<u16, String> =
            self.named_ports().map(|(port, name)| (port, name.to_owned())).collect();
        if let Some(name) = self.get("SERVICE_NAME") {
            let chosen = self.get(PORT).map(|text| Port::parse(PORT, text)).transpose()?;
            let all = chosen.map_or_else(|| ports.published(), |port| vec![port.number]);
            if all.is_empty() && names.is_empty() {
                ports.only(false)?;
            }
            for port in &all {
                names.entry(*port).or_insert_with(|| {
                    if all.len() > 1 { format!("{name}-{port}") } else { name.to_owned() }
                });
            }
        }
        names.retain(|port, _| self.get(&format!("SERVICE_{port}_IGNORE")).is_none_or(str::is_empty));
        let instance = |(&number, name): (&u16, &String)| {
            let get = |key: &str| {
                self.get(&format!("SERVICE_{number}_{key}")).or_else(|| self.get(&format!("SERVICE_{key}")))
            };
            if let Some(key) = ["CHECK_SCRIPT", "CHECK_CMD"].into_iter().find(|key| get(key).is_some()) {
                return Err(format!(
                    "SERVICE_{key} would run a command on the host: use a HEALTHCHECK instead"
                ));
            }
            let mut request = Register { name: name.replace('_', "-").into(), ..common.clone() };
            if names.len() > 1 {
                request.id = format!("{}-{number}", common.id).into();
            }
            for (place, key) in [
                (&mut request.check, "CHECK_HTTP"),
                (&mut request.every, "CHECK_INTERVAL"),
                (&mut request.timeout, "CHECK_TIMEOUT"),
            ] {
                if let Some(value) = get(key).filter(|_| place.is_empty()) {
                    *place = value.into();
                }
            }
            for tag in get("TAGS").unwrap_or_default().split(',').map(str::trim).filter(|tag| !tag.is_empty())
            {
                let (name, value) = tag.split_once('=').unwrap_or((tag, ""));
                request.tags.entry(name.into()).or_insert_with(|| value.into());
            }
            ports.place(Port { number, is_udp: false }, request)
        };
        names.iter().map(instance).collect()
    }

    /// The name that Traefik's own provider gives the service, so that those of two projects stay apart.
    fn traefik_name(&self, container: &str) -> String {
        let composed = self.get("com.docker.compose.service").zip(self.get("com.docker.compose.project"));
        let name = composed
            .map_or_else(|| container.to_owned(), |(service, project)| format!("{service}-{project}"));
        name.replace(|character: char| !character.is_ascii_alphanumeric(), "-")
    }

    /// Traefik's labels. A proxy on another host must use the published port.
    fn traefik_tags(&self, ports: &Ports<'_>) -> Result<Vec<(Text, Text)>, String> {
        let tag = |(&name, &value): (&&str, &&str)| {
            if !is_traefik_port(name) {
                return Ok((name.into(), value.into()));
            }
            let port = Port::parse(name, value)?;
            Ok((name.into(), ports.place(port, Register::default())?.port.to_string().into()))
        };
        self.0.iter().filter(|(name, _)| name.starts_with("traefik.")).map(tag).collect()
    }
}

fn is_traefik_port(label: &str) -> bool {
    label.starts_with("traefik.") && label.to_ascii_lowercase().ends_with(TRAEFIK_PORT)
}

/// The label that sets a key of a registration, for messages. A name may have several sources, so it is quoted instead.
pub(super) fn label_of(key: &str, request: &Register) -> String {
    let others = [(PORT, "port"), ("villein.tag", "tags"), ("villein.check.header", "headers")];
    match KEYS.iter().chain(&others).find(|(_, known)| *known == key) {
        Some((label, _)) => (*label).to_owned(),
        None if key == "name" => format!("the service name {}", quote(&request.name)),
        None => format!("its {key}"),
    }
}

/// What [`Labels`] may read of the configuration of an image.
pub(super) fn relevant(mut image: Config) -> Config {
    let is_read = |name: &String| {
        ["villein.", "SERVICE_", "traefik.", "com.docker.compose."]
            .iter()
            .any(|prefix| name.starts_with(prefix))
    };
    image.labels.retain(|name, _| is_read(name));
    image.env.retain(is_read);
    image
}

/// Whether any port of a container can be reached from outside.
pub(super) fn is_reachable(container: &Details) -> bool {
    container.host_config.network_mode == "host"
        || container.network.ports.values().flatten().flatten().next().is_some()
}

/// A port inside a container.
#[derive(Clone, Copy)]
struct Port {
    number: u16,
    is_udp: bool,
}

impl Port {
    fn parse(label: &str, text: &str) -> Result<Port, String> {
        let (number, protocol) = text.trim().split_once('/').unwrap_or((text.trim(), "tcp"));
        let number = number.parse().ok().filter(|number| *number > 0 && ["tcp", "udp"].contains(&protocol));
        let number = number
            .ok_or_else(|| format!("the label {label} must be a port inside the container, such as 8080"))?;
        Ok(Port { number, is_udp: protocol == "udp" || label.starts_with("traefik.udp.") })
    }
}

struct Ports<'a> {
    container: &'a Details,
    own: IpAddr,
}

impl Ports<'_> {
    fn is_on_host(&self) -> bool {
        self.container.host_config.network_mode == "host"
    }

    /// The TCP ports inside the container that are published, in ascending order.
    fn published(&self) -> Vec<u16> {
        let bound = self
            .container
            .network
            .ports
            .iter()
            .filter(|(_, bindings)| bindings.iter().flatten().next().is_some());
        let mut ports: Vec<u16> =
            bound.filter_map(|(port, _)| port.strip_suffix("/tcp")?.parse().ok()).collect();
        ports.sort_unstable();
        ports
    }

    /// The port inside the container that has this port of the host.
    fn published_as(&self, outer: u16) -> Option<&str> {
        let has_it = |bindings: &Option<Vec<Binding>>| {
            bindings.iter().flatten().any(|one| one.port.parse() == Ok(outer))
        };
        let (inner, _) = self.container.network.ports.iter().find(|(_, bindings)| has_it(bindings))?;
        Some(inner.trim_end_matches("/tcp"))
    }

    /// The port of a container that names none. Traefik takes the lowest one.
    fn only(&self, takes_lowest: bool) -> Result<Port, String> {
        match self.published()[..] {
            [] if self.is_on_host() => Err(format!("it uses the host's network: add the label {PORT}=PORT")),
            [] => Err("it publishes no TCP port: run it with -p PORT or -P".to_owned()),
            [number, ref others @ ..] if others.is_empty() || takes_lowest => {
                Ok(Port { number, is_udp: false })
            }
            ref all => {
                let all: Vec<String> = all.iter().map(u16::to_string).collect();
                Err(format!("it publishes the ports {}: choose one with the label {PORT}", all.join(", ")))
            }
        }
    }

    /// Fills in where other hosts reach a port.
    fn place(&self, Port { number, is_udp }: Port, mut request: Register) -> Result<Register, String> {
        // Nothing tells whether a UDP port is served, except a HEALTHCHECK.
        if is_udp && request.check.is_empty() {
            request.check = "none".into();
        }
        if self.is_on_host() {
            return Ok(Register { port: number.into(), ..request });
        }
        let key = format!("{number}/{}", if is_udp { "udp" } else { "tcp" });
        let parsed = |Binding { ip, port }: &Binding| {
            let ip = if ip.is_empty() { self.own } else { ip.parse::<IpAddr>().ok()? };
            let is_own = ip.is_unspecified() && ip.is_ipv4() == self.own.is_ipv4();
            Some((if is_own { self.own } else { ip }, port.parse::<u16>().ok()?))
        };
        let bindings: Vec<_> = self
            .container
            .network
            .ports
            .get(&key)
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(parsed)
            .collect();
        let usable =
            bindings.iter().filter(|(ip, _)| *ip == self.own || !ip.is_loopback() && !ip.is_unspecified());
        match (usable.min_by_key(|(ip, port)| (*ip != self.own, *port)), bindings.first()) {
            (Some((ip, port)), _) => {
                let address = if *ip == self.own { Text::default() } else { ip.to_string().into() };
                Ok(Register { address, port: (*port).into(), ..request })
            }
            (None, Some((ip, _))) => Err(format!(
                "port {key} is published only on {ip}: publish it on {} or on all addresses",
                self.own
            )),
            (None, None) => Err(match self.published_as(number) {
                Some(inner) => {
                    format!("{number} is a port of the host: name the port inside the container, {inner}")
                }
                None => format!("port {key} is not published: run the container with -p {key}"),
            }),
        }
    }
}
