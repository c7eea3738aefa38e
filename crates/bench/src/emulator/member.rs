//! The true state of an emulated member, with which the agent's view is compared.

use super::PORT;
use super::catalog::{Datagram, Edit, Stamp};
use std::net::IpAddr;
use villein_core::catalog::{Definition, Instance};
use villein_core::member::Tags;
use villein_core::wire::Dialect;
use villein_core::wire::message::{Alive, PushNode};
use villein_core::wire::serf::encode_meta;

/// Number of members, from the first on, whose first container is an instance of `db`. They fit in one DNS answer.
pub(crate) const DATABASES: usize = 20;

/// Number of services among all other containers.
pub(crate) const APPLICATIONS: usize = 200;

const HEALTHY: u8 = b'+';
const UNHEALTHY: u8 = b'!';

/// A list's first version is a time of day in milliseconds.
const FIRST_VERSION: u64 = 1_700_000_000_000;

const SERF_PROTOCOL: u8 = 5;

/// The port of each configured service.
const SERVICE_PORT: u16 = 8080;

/// A host with some containers and one configured service.
#[derive(Clone)]
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) tags: Tags,
    pub(crate) is_up: bool,
    /// Whether its configured service is `web`, as on every tenth host.
    pub(crate) is_web: bool,
    pub(super) incarnation: u32,
    pub(super) containers: Vec<Instance>,
    pub(super) stamp: Stamp,
    /// The name of its configured service.
    service: String,
    octets: [u8; 4],
    /// The encoded tags.
    meta: Vec<u8>,
    versions: [u8; 6],
}

impl Member {
    pub(crate) fn new(number: usize, containers: usize, dialect: Dialect) -> Member {
        let labels: Tags = [("version".into(), "1.4.2".into())].into();
        let container = |slot: usize| {
            let service = if slot == 0 && number < DATABASES {
                "db".to_owned()
            } else {
                format!("app{}", (number + slot) % APPLICATIONS)
            };
            Instance {
                id: format!("c{slot:02}-{service}-{number}").into(),
                definition: Definition::new(service.as_bytes(), &labels),
                address: None,
                port: 30_000 + slot as u16,
                state: HEALTHY,
            }
        };
        let containers: Vec<Instance> = (0..containers).map(container).collect();

        let is_web = number.is_multiple_of(10);
        let service = if is_web { "web".to_owned() } else { format!("svc{}", number % 100) };
        let mut member = Member {
            // The names are scrambled, because appending to a sorted table is cheaper than inserting.
            name: format!("host-{:08x}", (number as u32).wrapping_mul(2_654_435_761)),
            tags: [("role".into(), "app".into()), ("zone".into(), ["a", "b", "c"][number % 3].into())].into(),
            is_up: false,
            is_web,
            incarnation: 1,
            stamp: Stamp::new(FIRST_VERSION, &containers),
            containers,
            service,
            octets: [127, 78, (number / 250) as u8, (number % 250 + 1) as u8],
            meta: Vec::new(),
            // These are the versions of Serf, and of Villein 0.6.
            versions: [1, if dialect == Dialect::Serf { 5 } else { 10 }, 2, 2, 5, SERF_PROTOCOL],
        };
        member.set_tag("villein_services", format!("+{}:{SERVICE_PORT}", member.service));
        member
    }

    pub(crate) fn ip(&self) -> IpAddr {
        self.octets.into()
    }

    /// The service and the port of each of its instances.
    pub(crate) fn instances(&self) -> Vec<(String, u16)> {
        let of_container =
            |one: &Instance| (String::from_utf8_lossy(one.definition.service()).into_owned(), one.port);
        self.containers.iter().map(of_container).chain([(self.service.clone(), SERVICE_PORT)]).collect()
    }

    /// Number of its instances that are in service, including the configured one.
    pub(crate) fn healthy_instances(&self) -> usize {
        if self.is_up { 1 + self.containers.iter().filter(|one| one.state == HEALTHY).count() } else { 0 }
    }

    pub(super) fn set_tag(&mut self, name: &str, value: String) {
        self.tags.insert(name.into(), value.into());
        self.meta.clear();
        encode_meta(&self.tags, SERF_PROTOCOL, &mut self.meta);
    }

    /// Makes the first healthy container unhealthy. If there is none, the first container recovers.
    pub(super) fn change_container(&mut self) -> Datagram {
        let healthy = self.containers.iter().position(|one| one.state == HEALTHY);
        let container = &mut self.containers[healthy.unwrap_or(0)];
        container.state = if healthy.is_some() { UNHEALTHY } else { HEALTHY };
        let edits = vec![Edit::State(container.id.clone(), container.state)];

        self.stamp = Stamp::new(self.stamp.version + 1, &self.containers);
        Datagram::Delta { owner: self.name.as_str().into(), stamp: self.stamp, is_whole: false, edits }
    }

    /// Replaces each container by one with another ID and port.
    pub(super) fn redeploy(&mut self) -> Datagram {
        for container in &mut self.containers {
            // The IDs keep their order and their length.
            let mut id = container.id.to_vec();
            id[0] += 1;
            container.id = id.into();
            container.port += 100;
        }
        self.stamp = Stamp::new(self.stamp.version + 1, &self.containers);
        self.whole_list()
    }

    pub(super) fn whole_list(&self) -> Datagram {
        // A host that has never had a list publishes none.
        let stamp = if self.containers.is_empty() { Stamp::new(0, &[]) } else { self.stamp };
        let edits = self.containers.iter().cloned().map(Edit::Put).collect();
        Datagram::Delta { owner: self.name.as_str().into(), stamp, is_whole: true, edits }
    }

    pub(super) fn alive(&self) -> Alive<'_> {
        Alive {
            incarnation: self.incarnation,
            node: self.name.as_bytes(),
            addr: &self.octets,
            port: PORT,
            meta: &self.meta,
            vsn: &self.versions,
        }
    }

    pub(super) fn push_node(&self) -> PushNode<'_> {
        let Alive { incarnation, node, addr, port, meta, vsn } = self.alive();
        PushNode { incarnation, name: node, addr, port, meta, state: 0, vsn }
    }
}
