//! An instance as its host announces it, and its entry in the catalog.
//!
//! Release 0.4 skips an entry with port 0, and drops reserved tags. So whatever it cannot represent travels in those two ways
//! (catalog.md 1).

use super::check_state::Status;
use super::tag::has_plain_labels;
use super::{SERVICES, Service, ServiceName, State, is_name};
use crate::limits::INSTANCE_ID;
use crate::tags::{UNAVAILABLE_TAG, instance_parts, is_reserved, set_instance_parts};
use std::net::IpAddr;
use villein_core::catalog::{self, Definition, Lists, Size};
use villein_core::member::Tags;
use villein_core::text::Text;

/// Bytes of the name of an external host: what DNS can carry.
const HOST_NAME: usize = 253;

/// Tag of a healthy instance whose check has reported a warning.
pub const WARNING_TAG: &str = "consul.warning";

/// Tag of an entry with [`Endpoint::sent_address`]. Every release drops this name there, so no generated file changes with it.
const SENT_ADDRESS_TAG: &str = SERVICES;

/// An instance as its host announces it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// Unique on its host. The default is the name of the service.
    pub id: String,
    /// Its own address; `None` for that of its host.
    pub address: Option<IpAddr>,
    /// The name of an external host, in place of an address.
    pub host_name: Option<String>,
    /// What the Consul API shows in place of those two: a name of its host, or nothing, as its client has sent it.
    pub sent_address: Option<String>,
    /// Name, port, tags and state. The port is 0 if it has none.
    pub service: Service,
    /// Why its checks do not pass, where the state does not say it: it is drained, or has several checks.
    pub failure: Option<String>,
}

/// Whether an external host can have this name. A last label of digits is a mistyped address.
pub fn is_host_name(name: &str) -> bool {
    let last = name.rsplit('.').next().unwrap_or_default();
    name.len() <= HOST_NAME
        && has_plain_labels(name.as_bytes())
        && !last.bytes().all(|byte| byte.is_ascii_digit())
}

/// Whether an instance can have this ID. Names of containers can.
pub fn is_id(id: &[u8]) -> bool {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_.".contains(byte);
    id.len() <= INSTANCE_ID && id.first().is_some_and(|first| *first != b'.') && id.iter().all(is_plain)
}

/// The ID of the instance that a client of Consul calls by this one. IDs appear in generated files, so few characters are allowed.
pub fn native_id(id: &str) -> String {
    if is_id(id.as_bytes()) {
        return id.to_owned();
    }
    let plain = id
        .chars()
        .take(INSTANCE_ID - 9)
        .map(|char| if char.is_ascii_alphanumeric() || char == '-' { char } else { '_' });
    format!("{}-{:08x}", plain.collect::<String>(), crc32fast::hash(id.as_bytes()))
}

/// What one host may announce, for messages.
pub fn host_limit() -> String {
    format!("{} instances and {} KiB per host", Size::HOST.instances, Size::HOST.bytes >> 10)
}

/// What all hosts together may announce, for messages.
pub fn cluster_limit() -> String {
    format!("{} instances and {} MiB per cluster", Lists::LIMIT.instances, Lists::LIMIT.bytes >> 20)
}

/// Names an instance among those of its host: `web`, or `web:shop-1`.
pub fn label(service: &str, id: &str) -> String {
    if id == service { service.to_owned() } else { format!("{service}:{id}") }
}

/// The service in a [`label`].
pub fn service_of(label: &str) -> &str {
    label.split_once(':').map_or(label, |(service, _)| service)
}

/// The service of an entry of the catalog; `None` if the entry is invalid. Any member can send anything.
pub fn valid_service(listed: &catalog::Instance) -> Option<&str> {
    valid_service_as(listed, &listed.id)
}

/// The same for an entry that stands for the instance with this ID.
pub(super) fn valid_service_as<'a>(listed: &'a catalog::Instance, id: &[u8]) -> Option<&'a str> {
    let name = listed.definition.service();
    let has_target = listed.port > 0 || target(&listed.definition.tags()).is_some();
    str::from_utf8(name).ok().filter(|_| is_id(id) && is_name(name) && has_target)
}

/// Whether an entry is healthy, and has no tag that would give it another [verdict](Endpoint::verdict) than passing.
pub(super) fn is_passing(listed: &catalog::Instance) -> bool {
    State::of_sign(listed.state) == State::Well
        && !listed.definition.has_tag(UNAVAILABLE_TAG.as_bytes())
        && !listed.definition.has_tag(WARNING_TAG.as_bytes())
}

/// The host name and the real port of an entry with port 0.
pub(super) fn target(tags: &Tags) -> Option<(Option<String>, u16)> {
    let (name, port) = instance_parts(tags)?;
    match (name, port.parse().ok()?) {
        ("", 0) => Some((None, 0)),
        (name, port) => is_host_name(name).then(|| (Some(name.to_owned()), port)),
    }
}

/// Whether this is Traefik's tag for a port. It travels empty if it names the instance's own, so that replicas on random ports
/// share one definition.
pub fn is_port_tag(name: &[u8]) -> bool {
    name.starts_with(b"traefik.") && name.ends_with(b".loadbalancer.server.port")
}

impl Endpoint {
    /// Reads an entry of the catalog; `None` if it is invalid.
    pub fn read(listed: &catalog::Instance) -> Option<Endpoint> {
        Endpoint::read_as(listed, &listed.id)
    }

    /// The same for an entry that stands for the instance with this ID.
    pub(super) fn read_as(listed: &catalog::Instance, id: &[u8]) -> Option<Endpoint> {
        let (name, mut tags) = (valid_service_as(listed, id)?.to_owned(), listed.definition.tags());
        let (host_name, port) = if listed.port == 0 { target(&tags)? } else { (None, listed.port) };
        let failure = tags.get(UNAVAILABLE_TAG.as_bytes()).map(Text::to_string);
        let sent_address = tags.get(SENT_ADDRESS_TAG.as_bytes()).map(Text::to_string);
        tags.retain(|name, _| !is_reserved(name));
        for (_, value) in tags.iter_mut().filter(|(name, value)| is_port_tag(name) && value.is_empty()) {
            *value = port.to_string().into();
        }
        let service = Service { name, port, tags, state: State::of_sign(listed.state) };
        let id = String::from_utf8_lossy(id).into_owned();
        Some(Endpoint { id, address: listed.address, host_name, sent_address, service, failure })
    }

    /// Its entry in the catalog.
    pub fn listed(&self) -> catalog::Instance {
        let Endpoint { id, address, host_name, sent_address, service, failure } = self;
        let (mut tags, port) = (service.tags.clone(), service.port.to_string());
        for (_, value) in tags.iter_mut().filter(|(name, value)| is_port_tag(name) && **value == *port) {
            *value = Text::default();
        }
        tags.extend(failure.as_deref().map(|why| (UNAVAILABLE_TAG.into(), why.into())));
        tags.extend(sent_address.as_deref().map(|text| (SENT_ADDRESS_TAG.into(), text.into())));
        if !self.is_routable() {
            let name = host_name.as_deref().unwrap_or_default();
            set_instance_parts(&mut tags, name, port);
        }
        catalog::Instance {
            id: id.as_str().into(),
            definition: Definition::new(service.name.as_bytes(), &tags),
            address: *address,
            port: if self.is_routable() { service.port } else { 0 },
            state: service.state.sign(),
        }
    }

    /// Whether it has an IP address and a port. Handlers, the library and the formats of files know no others.
    pub fn is_routable(&self) -> bool {
        self.service.port > 0 && self.host_name.is_none()
    }

    /// Whether it is a port at the address of its host.
    pub fn is_port_of_host(&self) -> bool {
        self.is_routable() && self.address.is_none()
    }

    /// What its checks add up to, also during a drain, and the reason if they do not pass.
    pub fn verdict(&self) -> (Status, &str) {
        match (&self.failure, self.service.state) {
            (Some(why), _) => (Status::Critical, why),
            (None, State::Ill) => (Status::Critical, "the check fails"),
            (None, State::Unknown) => (Status::Critical, "the check has not passed yet"),
            _ if self.service.tags.contains_key(WARNING_TAG.as_bytes()) => (Status::Warning, ""),
            _ => (Status::Passing, ""),
        }
    }

    /// The name or address to which clients connect, given the address of its host.
    pub fn address_text(&self, host: IpAddr) -> String {
        self.host_name.clone().unwrap_or_else(|| self.address.unwrap_or(host).to_string())
    }

    /// See [`label`].
    pub fn label(&self) -> String {
        label(&self.service.name, &self.id)
    }
}

impl From<Service> for Endpoint {
    fn from(service: Service) -> Endpoint {
        Endpoint {
            id: service.name.clone(),
            address: None,
            host_name: None,
            sent_address: None,
            service,
            failure: None,
        }
    }
}

/// For each service, the instance that speaks for its host: the one that is closest to serving.
pub fn best(mut endpoints: Vec<Endpoint>) -> Vec<Service> {
    let rank =
        |state| [State::Well, State::Unknown, State::Ill].iter().position(|one| *one == state).unwrap_or(3);
    endpoints.sort_by_cached_key(|one| (ServiceName(one.service.name.clone()), rank(one.service.state)));
    endpoints.dedup_by(|one, other| ServiceName(&one.service.name).is(&other.service.name));
    endpoints.into_iter().map(|one| one.service).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::testing::endpoint;

    #[test]
    fn replicas_with_traefiks_port_tag_share_their_definition() {
        let [one, other] = [80, 81].map(|port| {
            let mut replica = endpoint(&format!("+web:a:{port}"));
            replica
                .service
                .tags
                .insert("traefik.http.services.a.loadbalancer.server.port".into(), port.to_string().into());
            replica
                .service
                .tags
                .insert("traefik.http.services.b.loadbalancer.server.port".into(), "9".into());
            assert_eq!(Endpoint::read(&replica.listed()).as_ref(), Some(&replica));
            replica.listed().definition
        });
        assert_eq!(one, other);
    }

    #[test]
    fn entry_is_passing_exactly_if_its_verdict_is_and_it_is_not_drained() {
        for state in [State::Well, State::Ill, State::Unknown, State::Drained] {
            for (has_failure, has_warning) in [(false, false), (false, true), (true, false), (true, true)] {
                let mut one = endpoint("+web:a:80");
                one.service.state = state;
                one.failure = has_failure.then(|| "the check fails".to_owned());
                if has_warning {
                    one.service.tags.insert(WARNING_TAG.into(), "true".into());
                }

                let expected = one.verdict().0 == Status::Passing && state != State::Drained;
                assert_eq!(is_passing(&one.listed()), expected, "{one:?}");
            }
        }
    }

    #[test]
    fn a_host_serves_if_any_of_its_instances_does() {
        let all = ["-web:a:1", "!web:b:2", "+web:c:3", "-db:d:4", "!db:e:5"].map(endpoint);
        assert_eq!(crate::service::write(&best(all.into())), "!db:5;+web:3");
    }
}
