//! From the labels and the published ports of a container to its instances.
//!
//! A container takes part through `villein.service` or `villein.services`, through registrator's `SERVICE_NAME`, or through `traefik.enable=true`,
//! in this order. Invariant: what it has inherited from its image does not count, unless the operator has said so.

use super::api::Config;
use super::ports::{Obstacle, Port, Ports};
use super::service_tags;
use super::traefik::{self, Routes};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use villein_config::entry::registration_json::{Field, fields};
use villein_core::gotext::quote;
use villein_core::member::Tags;
use villein_model::domain::LABEL;
use villein_model::service::is_name;
use villein_model::text::suggest::nearest;
use villein_model::traefik::ENABLE as TRAEFIK;
use villein_rpc::instances::Register;

const SERVICE: &str = "villein.service";
const SERVICES: &str = "villein.services.";
pub(super) const PORT: &str = "villein.port";
const IGNORE: &str = "villein.ignore";
const INHERIT: &str = "villein.inherit";
const PUBLIC: &str = "villein.public";

/// The label that lets `villein compose rollout` recreate a service in place.
pub const RECREATE: &str = "villein.recreate";

/// The labels that do not ask for an announcement by themselves.
const MODIFIERS: [&str; 4] = [IGNORE, INHERIT, PUBLIC, RECREATE];

/// The variable of nginx-proxy.
const VIRTUAL_HOST: &str = "VIRTUAL_HOST";

/// These follow `villein.`, or `villein.services.NAME.`, as do the [`KEYS`].
const TAG: &str = "tag.";
const HEADER: &str = "check.header.";

/// The labels that set a key of a registration.
const KEYS: [(&str, &str); 7] = [
    ("check", "check"),
    ("check.every", "every"),
    ("check.timeout", "timeout"),
    ("check.failures", "failures"),
    ("check.successes", "successes"),
    ("check.statuses", "statuses"),
    ("check.tls_skip_verify", "tls_skip_verify"),
];

/// The instances of a running container.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) requests: Vec<Register>,
    /// So many of the last of them exist only because Traefik routes to their ports.
    pub(super) further_ports: usize,
    /// The addresses on which they are published, unless a label allows public ones.
    pub(super) bindings: Vec<SocketAddr>,
    pub(super) lints: Vec<Lint>,
}

/// A label that does not do what it would on a single host.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Lint {
    pub(super) label: String,
    /// Continues the sentence "the label …, which".
    pub(super) what: String,
    pub(crate) remedy: &'static str,
    /// Whether a route is broken.
    pub(crate) is_warning: bool,
    /// The port that the container would have to publish, if that is a remedy.
    pub(super) lacks: Option<Port>,
}

impl Lint {
    pub(super) fn warning(label: &str, what: impl Into<String>, remedy: &'static str) -> Lint {
        Lint { label: label.to_owned(), what: what.into(), remedy, is_warning: true, lacks: None }
    }

    pub(super) fn note(label: &str, what: impl Into<String>, remedy: &'static str) -> Lint {
        Lint { is_warning: false, ..Lint::warning(label, what, remedy) }
    }
}

impl fmt::Display for Lint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let noun = if self.label == VIRTUAL_HOST { "variable" } else { "label" };
        write!(f, "the {noun} {}, which {}", self.label, self.what)
    }
}

/// An instance at a port inside its container.
type Wanted = (Port, Register);

/// The labels of a container, and its variables of registrator.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Labels<'a>(BTreeMap<&'a str, &'a str>);

impl<'a> Labels<'a> {
    /// Those that count. With an `image`, a label that it has with the same value is inherited, and counts only if the
    /// container's own labels say so.
    pub(super) fn of(container: &'a Config, image: Option<&Config>) -> Labels<'a> {
        let own = container.env.iter().filter(|line| image.is_none_or(|image| !image.env.contains(line)));
        let variables = own
            .filter_map(|line| line.split_once('='))
            .filter(|(name, _)| name.starts_with("SERVICE_") || *name == VIRTUAL_HOST);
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

    fn with_prefix(&self, prefix: &str) -> impl Iterator<Item = (&'a str, &'a str)> {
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

    /// `docker compose run` copies the labels of a service to a container that does not serve it.
    fn is_ignored(&self) -> bool {
        self.is_true(IGNORE) || self.is_true("com.docker.compose.oneoff")
    }

    /// Whether they ask for an announcement, and are not just the `SERVICE_NAME` of a worker.
    pub(super) fn is_meant(&self, ports: &Ports<'_>) -> bool {
        self.is_explicit()
            || self.take_part() && (self.named_ports().next().is_some() || !ports.exposed(false).is_empty())
    }

    /// Whether only a variable `SERVICE_NAME` asks for an announcement. Many applications have one of their own.
    pub(super) fn is_doubtful(&self, container: &Config) -> bool {
        !self.is_explicit()
            && self.named_ports().next().is_none()
            && !container.labels.contains_key("SERVICE_NAME")
    }

    /// A label for a proxy that has no effect here.
    pub(super) fn unused(&self) -> Option<Lint> {
        let remedy = "add the label villein.service=NAME and route to that service, or villein.ignore=true";
        self.0.keys().filter(|_| !self.is_ignored()).find_map(|name| match name.split(['.', '_']).next()? {
            "traefik" if traefik::is_router(name) && self.get(TRAEFIK).is_none() => Some(Lint::note(
                name,
                "has no effect without traefik.enable=true",
                "add that label, or traefik.enable=false",
            )),
            _ if self.take_part() => None,
            "caddy" => Some(Lint::note(name, "only caddy-docker-proxy on this host reads", remedy)),
            _ => (*name == VIRTUAL_HOST)
                .then(|| Lint::note(name, "only nginx-proxy on this host reads", remedy)),
        })
    }

    /// Whether they ask for an announcement, even if they then turn out to be wrong.
    pub(super) fn take_part(&self) -> bool {
        !self.is_ignored() && (self.is_explicit() || self.is_for_registrator())
    }

    /// Whether they might, without an `ignore` that is inherited.
    pub(super) fn may_take_part(&self) -> bool {
        self.0
            .keys()
            .any(|name| name.starts_with("villein.") || name.starts_with("SERVICE_") || *name == TRAEFIK)
    }

    /// Whether they cannot be meant for something else, as a variable `SERVICE_NAME` can.
    pub(super) fn is_explicit(&self) -> bool {
        !self.is_ignored()
            && (self
                .with_prefix("villein.")
                .any(|(name, _)| !["ignore", "public", "recreate"].contains(&name))
                || self.is_true(TRAEFIK))
    }

    /// Whether they were written for another tool. Such a container need not be meant for other hosts.
    pub(super) fn is_borrowed(&self) -> bool {
        self.0.keys().all(|name| !name.starts_with("villein.") || MODIFIERS.contains(name))
    }

    /// The names of our labels that are here and not in `others`.
    pub(super) fn beyond(&self, others: &Labels<'_>) -> Vec<&'a str> {
        let names = self.0.keys().copied().filter(|name| name.starts_with("villein.") || *name == TRAEFIK);
        names.filter(|name| others.get(name).is_none()).collect()
    }

    /// The instances of a running container.
    pub(super) fn plan(&self, ports: &Ports<'_>) -> Result<Plan, Obstacle> {
        let (id, is_routed) = (ports.container.name.trim_start_matches('/'), self.is_true(TRAEFIK));
        let mut common = Register { id: id.into(), ..Register::default() };
        self.apply("villein.", &mut common)?;
        let mut routes =
            Routes::new(self.0.iter().filter(|_| is_routed).map(|(name, value)| (*name, *value)))?;
        let chosen = self.get(PORT).map(|text| Port::parse(PORT, text)).transpose()?.or(routes.first_port());
        let main =
            chosen.map_or_else(|| ports.only(is_routed || self.get(SERVICE).is_none(), routes.is_udp()), Ok);
        let named = |name: &str| Register { name: name.into(), ..common.clone() };
        let mut wanted = match self.get(SERVICE) {
            Some(name) => vec![(main.clone()?, named(name))],
            None if !self.is_for_registrator() => Vec::new(),
            // Many applications have a `SERVICE_NAME` of their own.
            None if is_routed => {
                let is_valid =
                    |(port, one): &Wanted| is_name(&one.name) && ports.place(*port, one.clone()).is_ok();
                self.of_registrator(&common, ports)
                    .ok()
                    .filter(|all| all.iter().all(is_valid))
                    .unwrap_or_default()
            }
            None => self.of_registrator(&common, ports)?,
        };
        wanted.extend(self.further_services(&common)?);
        if wanted.is_empty() && is_routed {
            wanted.push((main.clone()?, named(&self.traefik_name(id))));
        } else if wanted.is_empty() && !self.is_for_registrator() {
            return Err(format!("the label {SERVICE} is missing: add {SERVICE}=NAME").into());
        }
        let own_services = wanted.len();
        if is_routed {
            let main = main.unwrap_or(wanted[0].0);
            if chosen.is_none() {
                routes.doubt_default(main, ports);
            }
            add_routes(&mut wanted, routes.split(main, ports)?, &common);
        }
        Ok(Plan {
            further_ports: wanted.len() - own_services,
            bindings: wanted
                .iter()
                .filter(|_| !self.is_true(PUBLIC))
                .flat_map(|(port, _)| ports.bindings(*port))
                .collect(),
            requests: wanted
                .into_iter()
                .map(|(port, request)| ports.place(port, request))
                .collect::<Result<_, _>>()?,
            lints: routes.lints,
        })
    }

    /// The instances of `villein.services.NAME.…`.
    fn further_services(&self, common: &Register) -> Result<Vec<Wanted>, String> {
        let names: BTreeSet<&str> =
            self.with_prefix(SERVICES).filter_map(|(rest, _)| rest.split('.').next()).collect();
        let instance = |name: &str| {
            let (prefix, label) = (format!("{SERVICES}{name}."), format!("{SERVICES}{name}.port"));
            let mut request = sibling(common, name.to_owned(), format!("{}-{name}", common.id));
            self.apply(&prefix, &mut request)?;
            let port = self.get(&label).ok_or_else(|| format!("the label {label} is missing: add it"))?;
            Ok((Port::parse(&label, port)?, request))
        };
        names.into_iter().map(instance).collect()
    }

    /// Applies the labels for tags and the check that begin with `prefix`.
    fn apply(&self, prefix: &str, request: &mut Register) -> Result<(), String> {
        for (rest, value) in self.with_prefix(prefix) {
            let label = &*format!("{prefix}{rest}");
            if let Some(name) = rest.strip_prefix(TAG) {
                request.tags.insert(name.into(), value.into());
                continue;
            } else if let Some(name) = rest.strip_prefix(HEADER) {
                request.headers.insert(name.into(), value.into());
                continue;
            } else if rest == "port"
                || rest.starts_with("services.")
                || label == SERVICE
                || MODIFIERS.contains(&label)
            {
                continue;
            }
            let Some((_, key)) = KEYS.iter().find(|(known, _)| *known == rest) else {
                let own: Vec<String> = KEYS
                    .iter()
                    .map(|(rest, _)| *rest)
                    .chain(["port"])
                    .map(|rest| format!("{prefix}{rest}"))
                    .collect();
                let known: Vec<&str> =
                    own.iter().map(String::as_str).chain([SERVICE]).chain(MODIFIERS).collect();
                let remedy = nearest(label, &known).map_or_else(
                    || format!("for a tag, write {prefix}{TAG}KEY=VALUE"),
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
                Some((_, Field::Flag(place))) => {
                    *place = value.parse().map_err(|_| format!("the label {label} must be true or false"))?;
                }
                _ => unreachable!("each label has a text, a number or a flag"),
            }
        }
        Ok(())
    }

    /// One instance for each named port. A name for all ports gets the port appended if there are several.
    fn of_registrator(&self, common: &Register, ports: &Ports<'_>) -> Result<Vec<Wanted>, Obstacle> {
        let mut names: BTreeMap<u16, String> =
            self.named_ports().map(|(port, name)| (port, name.to_owned())).collect();
        if let Some(name) = self.get("SERVICE_NAME") {
            let chosen = self.get(PORT).map(|text| Port::parse(PORT, text)).transpose()?;
            let mut all = chosen.map_or_else(|| ports.published(false), |port| vec![port]);
            if all.is_empty() && names.is_empty() {
                all.push(ports.only(false, false)?);
            }
            for Port { number: port, .. } in &all {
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
            let is_set = |key: &str| get(key).is_some_and(|value| !["", "false"].contains(&value));
            if request.check.is_empty() && is_set("CHECK_GRPC") {
                request.check = if is_set("CHECK_GRPC_USE_TLS") { "grpcs" } else { "grpc" }.into();
                request.tls_skip_verify |= is_set("CHECK_TLS_SKIP_VERIFY");
            }
            for (name, value) in service_tags::parse(get("TAGS").unwrap_or_default()) {
                request.tags.entry(name).or_insert(value);
            }
            Ok((Port { number, is_udp: false }, request))
        };
        Ok(names.iter().map(instance).collect::<Result<_, _>>()?)
    }

    /// The name that Traefik's own provider gives the service, so that those of two projects stay apart.
    fn traefik_name(&self, container: &str) -> String {
        let composed = self.get("com.docker.compose.service").zip(self.get("com.docker.compose.project"));
        let name = composed
            .map_or_else(|| container.to_owned(), |(service, project)| format!("{service}-{project}"));
        name.replace(|character: char| !character.is_ascii_alphanumeric(), "-")
    }
}

/// Another instance of a container. It shares the tags and the timing of the check, but not its path.
fn sibling(common: &Register, name: String, id: String) -> Register {
    let Register { tags, every, timeout, failures, successes, tls_skip_verify, .. } = common.clone();
    let check = if common.check.contains(&b'/') { "".into() } else { common.check.clone() };
    Register {
        name: name.into(),
        id: id.into(),
        tags,
        check,
        every,
        timeout,
        failures,
        successes,
        tls_skip_verify,
        ..Register::default()
    }
}

/// Gives Traefik's labels for each port to the instance at that port, which is added if there is none.
fn add_routes(wanted: &mut Vec<Wanted>, routes: BTreeMap<Port, Tags>, common: &Register) {
    for (port, tags) in routes {
        let at = wanted.iter().position(|(known, _)| *known == port).unwrap_or_else(|| {
            let suffix = port.to_string().trim_end_matches("/tcp").replace('/', "-");
            let mut name = wanted[0].1.name.to_string();
            name.truncate(name.floor_char_boundary(LABEL - 1 - suffix.len()));
            wanted
                .push((port, sibling(common, format!("{name}-{suffix}"), format!("{}-{suffix}", common.id))));
            wanted.len() - 1
        });
        wanted[at].1.tags.extend(tags);
    }
    // Traefik would make up a router for the others, without any middleware.
    for (_, request) in wanted {
        request.tags.entry(TRAEFIK.into()).or_insert_with(|| "false".into());
    }
}

/// The label that sets a key of a registration, for messages. A name may have several sources, so it is quoted instead.
pub(super) fn label_of(key: &str, request: &Register) -> String {
    let others = [("port", "port"), ("tag", "tags"), ("check.header", "headers")];
    match KEYS.iter().chain(&others).find(|(_, known)| *known == key) {
        Some((label, _)) => format!("villein.{label}"),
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
    image.exposed.clear();
    image.image_name.clear();
    image.env.retain(is_read);
    image
}
