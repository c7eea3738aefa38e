//! An instance as its host announces it, and its entry in the catalog.

use super::{Service, ServiceName, State, is_name};
use crate::limits::INSTANCE_ID;
use crate::model::tags::is_reserved;
use std::net::IpAddr;
use villein_core::internal::catalog::{self, Definition, Lists, Size};
use villein_core::text::Text;

/// Tag of a healthy instance whose TTL check has reported a warning.
pub(crate) const WARNING_TAG: &str = "consul.warning";

/// An instance as its host announces it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// Unique on its host. The default is the name of the service.
    pub id: String,
    /// Its own address; `None` for that of its host.
    pub address: Option<IpAddr>,
    /// Name, port, tags and state.
    pub service: Service,
}

/// Whether an instance can have this ID. Names of containers can.
pub fn is_id(id: &[u8]) -> bool {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_.".contains(byte);
    id.len() <= INSTANCE_ID && id.first().is_some_and(|first| *first != b'.') && id.iter().all(is_plain)
}

/// What one host may announce, for messages.
pub(crate) fn host_limit() -> String {
    format!("{} instances and {} KiB per host", Size::HOST.instances, Size::HOST.bytes >> 10)
}

/// What all hosts together may announce, for messages.
pub(crate) fn cluster_limit() -> String {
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
pub(super) fn valid_service(listed: &catalog::Instance) -> Option<&str> {
    let name = listed.definition.service();
    str::from_utf8(name).ok().filter(|_| is_id(&listed.id) && is_name(name) && listed.port > 0)
}

/// Whether this is Traefik's tag for a port. It travels empty if it names the instance's own, so that replicas on random ports
/// share one definition.
fn is_port_tag(name: &[u8]) -> bool {
    name.starts_with(b"traefik.") && name.ends_with(b".loadbalancer.server.port")
}

impl Endpoint {
    /// Reads an entry of the catalog; `None` if it is invalid.
    pub fn read(listed: &catalog::Instance) -> Option<Endpoint> {
        let (name, mut tags) = (valid_service(listed)?.to_owned(), listed.definition.tags());
        tags.retain(|name, _| !is_reserved(name));
        for (_, value) in tags.iter_mut().filter(|(name, value)| is_port_tag(name) && value.is_empty()) {
            *value = listed.port.to_string().into();
        }
        let service = Service { name, port: listed.port, tags, state: State::of_sign(listed.state) };
        Some(Endpoint { id: listed.id.to_string(), address: listed.address, service })
    }

    /// Its entry in the catalog.
    pub fn listed(&self) -> catalog::Instance {
        let Endpoint { id, address, service } = self;
        let (mut tags, port) = (service.tags.clone(), service.port.to_string());
        for (_, value) in tags.iter_mut().filter(|(name, value)| is_port_tag(name) && **value == *port) {
            *value = Text::default();
        }
        catalog::Instance {
            id: id.as_str().into(),
            definition: Definition::new(service.name.as_bytes(), &tags),
            address: *address,
            port: service.port,
            state: service.state.sign(),
        }
    }

    /// See [`label`].
    pub fn label(&self) -> String {
        label(&self.service.name, &self.id)
    }
}

impl From<Service> for Endpoint {
    fn from(service: Service) -> Endpoint {
        Endpoint { id: service.name.clone(), address: None, service }
    }
}

/// For each service, the instance that speaks for its host: the one that is closest to serving.
pub fn best(mut endpoints: Vec<Endpoint>) -> Vec<Service> {
    let rank =
        |state| [State::Well, State::Unknown, State::Ill].iter().position(|one| *one == state).unwrap_or(3);
    endpoints.sort_by_key(|one| (ServiceName(one.service.name.clone()), rank(one.service.state)));
    endpoints.dedup_by(|one, other| ServiceName(&one.service.name).is(&other.service.name));
    endpoints.into_iter().map(|one| one.service).collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use villein_core::internal::catalog::List;
    use villein_core::member::Tags;

    /// An endpoint from `+web:ID:PORT` or `+web:ID:PORT:ADDRESS`.
    pub(crate) fn endpoint(text: &str) -> Endpoint {
        let parts: Vec<&str> = text[1..].splitn(4, ':').collect();
        let (name, state) = (parts[0].to_owned(), State::of_sign(text.as_bytes()[0]));
        let service = Service { name, port: parts[2].parse().unwrap(), tags: Tags::new(), state };
        Endpoint { id: parts[1].to_owned(), address: parts.get(3).map(|ip| ip.parse().unwrap()), service }
    }

    /// The lists of hosts, each with its endpoints separated by spaces.
    pub(crate) fn lists(hosts: &[(&str, &str)]) -> Lists {
        let list = |text: &str| {
            List::new(text.split_whitespace().map(|one| endpoint(one).listed()).collect()).unwrap()
        };
        hosts.iter().map(|(host, text)| ((*host).into(), list(text))).collect()
    }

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
    fn a_host_serves_if_any_of_its_instances_does() {
        let all = ["-web:a:1", "!web:b:2", "+web:c:3", "-db:d:4", "!db:e:5"].map(endpoint);
        assert_eq!(crate::model::service::write(&best(all.into())), "!db:5;+web:3");
    }
}
