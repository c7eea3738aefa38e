//! The instances of one host, from both places in which they travel: its tag, and its list in the catalog.
//!
//! The tag carries one instance of each service from the configuration, without an ID or an address. The catalog carries
//! all others. Invariant: an instance that is in both appears once, as the catalog has it.

use super::{Service, State, is_name};
use crate::limits::INSTANCE_ID;
use crate::model::tags::is_reserved;
use std::net::IpAddr;
use villein_core::internal::catalog::{self, Definition, List, Lists, Size};
use villein_core::member::Tags;
use villein_core::text::Text;
use villein_rpc::response::Member;

/// Tag that says which instance a record stands for, as `SERVICE:ID`. The released records have no field for that. It is
/// never gossiped, and never shown.
pub const INSTANCE_TAG: &str = "villein_instance";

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

/// Service and ID of the instance that has these tags, if they are from [`Endpoint::on`].
pub fn identity(tags: &Tags) -> Option<(&str, &str)> {
    str::from_utf8(tags.get(INSTANCE_TAG.as_bytes())?).ok()?.split_once(':')
}

/// The instances of a member. `wanted` selects them by the name of their service, before their tags are decoded.
pub fn of(member: &Member, lists: &Lists, wanted: impl Fn(&[u8]) -> bool) -> Vec<Endpoint> {
    with_list(member, lists.get(&member.name).map(|list| &**list), wanted)
}

/// The same, given the member's list.
pub(crate) fn with_list(
    member: &Member,
    list: Option<&List>,
    wanted: impl Fn(&[u8]) -> bool,
) -> Vec<Endpoint> {
    merge(&member.tags, list, wanted, Endpoint::read)
}

/// The instances of a member, for those who need none of their tags.
pub fn outline(name: &[u8], tags: &Tags, lists: &Lists) -> Vec<Endpoint> {
    merge(tags, lists.get(name).map(|list| &**list), |_| true, Endpoint::read_outline)
}

fn merge(
    tags: &Tags,
    list: Option<&List>,
    wanted: impl Fn(&[u8]) -> bool,
    read: fn(&catalog::Instance) -> Option<Endpoint>,
) -> Vec<Endpoint> {
    let listed = list.iter().flat_map(|list| list.instances()).filter(|one| wanted(one.definition.service()));
    let listed: Vec<Endpoint> = listed.filter_map(read).collect();
    let is_listed = |service: &Service| {
        let mut same = listed.iter().filter(|one| one.service.name == service.name);
        same.any(|one| one.id == service.name || one.address.is_none() && one.service.port == service.port)
    };
    let tagged =
        super::of(tags).into_iter().filter(|service| wanted(service.name.as_bytes()) && !is_listed(service));
    let mut all: Vec<Endpoint> = tagged.map(Endpoint::from).collect();
    all.extend(listed);
    all
}

/// Whether this is Traefik's tag for a port. It travels empty if it names the instance's own, so that replicas on random ports
/// share one definition.
fn is_port_tag(name: &[u8]) -> bool {
    name.starts_with(b"traefik.") && name.ends_with(b".loadbalancer.server.port")
}

impl Endpoint {
    /// Reads an entry of the catalog. Any member can send anything, so an invalid one is left out.
    pub fn read(listed: &catalog::Instance) -> Option<Endpoint> {
        let mut endpoint = Endpoint::read_outline(listed)?;
        endpoint.service.tags = listed.definition.tags();
        endpoint.service.tags.retain(|name, _| !is_reserved(name));
        for (_, value) in
            endpoint.service.tags.iter_mut().filter(|(name, value)| is_port_tag(name) && value.is_empty())
        {
            *value = listed.port.to_string().into();
        }
        Some(endpoint)
    }

    fn read_outline(listed: &catalog::Instance) -> Option<Endpoint> {
        let name = listed.definition.service();
        let is_valid = is_id(&listed.id) && is_name(name) && listed.port > 0;
        let name = str::from_utf8(name).ok().filter(|_| is_valid)?.to_owned();
        let service =
            Service { name, port: listed.port, tags: Tags::new(), state: State::of_sign(listed.state) };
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

    /// The member as this instance: as [`Service::on`] makes it, with the instance's address and its [`identity`].
    pub fn on(&self, member: &Member) -> Member {
        let mut record = self.service.on(member);
        record.tags.insert(INSTANCE_TAG.into(), format!("{}:{}", self.service.name, self.id).into());
        match self.address {
            Some(IpAddr::V4(ip)) => record.addr = ip.octets().into(),
            Some(IpAddr::V6(ip)) => record.addr = ip.octets().into(),
            None => {}
        }
        record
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
    endpoints.sort_by_key(|one| (one.service.name.clone(), rank(one.service.state)));
    endpoints.dedup_by(|one, other| one.service.name == other.service.name);
    endpoints.into_iter().map(|one| one.service).collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::model::service::SERVICES;

    /// An endpoint from `+web:ID:PORT` or `+web:ID:PORT:ADDRESS`.
    pub(crate) fn endpoint(text: &str) -> Endpoint {
        let parts: Vec<&str> = text[1..].splitn(4, ':').collect();
        let (name, state) = (parts[0].to_owned(), State::of_sign(text.as_bytes()[0]));
        let service = Service { name, port: parts[2].parse().unwrap(), tags: Tags::new(), state };
        Endpoint { id: parts[1].to_owned(), address: parts.get(3).map(|ip| ip.parse().unwrap()), service }
    }

    /// The lists of hosts, each with its endpoints separated by spaces.
    pub(crate) fn lists(hosts: &[(&str, &str)]) -> Lists {
        let list =
            |text: &str| List::new(text.split(' ').map(|one| endpoint(one).listed()).collect()).unwrap();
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
    fn instance_in_tag_and_catalog_counts_once() {
        for (listed, expected) in [
            ("!web:a:80", "web:a Ill"),
            ("!web:web:81", "web Ill"),
            ("!web:a:81", "web Well, web:a Ill"),
            ("!web:a:80:10.0.0.9", "web Well, web:a Ill"),
            ("!db:a:80", "web Well, db:a Ill"),
            ("+w_b:a:1 +web:a/b:2 +web:c:0 *web:d:3", "web Well, web:d Unknown"),
        ] {
            let tags = Tags::from([(SERVICES.into(), "+web:80".into())]);
            let all = outline(b"h", &tags, &lists(&[("h", listed)]));
            let all: Vec<String> =
                all.iter().map(|one| format!("{} {:?}", one.label(), one.service.state)).collect();
            assert_eq!(all.join(", "), expected);
        }
    }

    #[test]
    fn a_host_serves_if_any_of_its_instances_does() {
        let all = ["-web:a:1", "!web:b:2", "+web:c:3", "-db:d:4", "!db:e:5"].map(endpoint);
        assert_eq!(crate::model::service::write(&best(all.into())), "!db:5;+web:3");
    }
}
