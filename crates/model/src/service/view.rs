//! The instances of the whole cluster. Files, DNS, HTTP, the Consul API, `status` and events all read them here.
//!
//! It holds one [`Provider`] for each host that has an instance, and the hosts and the [`Counts`] of each service.
//!
//! Invariant: a change of one host, or a lookup of one service, visits no other.

use super::counts::Counts;
use super::{Health, Instance, Provider, ServiceName};
use crate::records;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use villein_core::catalog::Lists;
use villein_core::limits::VERIFIED_MEMBERS;
use villein_core::member::Member;
use villein_core::text::Text;
use villein_rpc::response;

/// All hosts with instances. A clone is a snapshot: it shares all parts, and a change copies only the tables that it alters.
#[derive(Clone, Debug, Default)]
pub struct Services {
    providers: Arc<BTreeMap<Text, Arc<Provider>>>,
    /// The hosts that have announced each service, by its name in lower case. No set is empty.
    hosts: Arc<BTreeMap<Vec<u8>, Arc<BTreeSet<Text>>>>,
    counts: Arc<Counts>,
    revision: u64,
}

impl Services {
    /// The view of these members.
    pub fn new(members: impl IntoIterator<Item = Member>, lists: &Lists) -> Services {
        let mut services = Services::default();
        for member in members {
            let name = member.name.clone();
            services.replace(&name, Some(&Arc::new(Provider::new(member, lists.get(&name)))));
        }
        services
    }

    /// The view of a client that has fetched these members.
    pub fn of_records<'a>(
        members: impl IntoIterator<Item = &'a response::Member>,
        lists: &Lists,
    ) -> Services {
        Services::new(members.into_iter().map(records::to_member), lists)
    }

    /// Sets the state of a host, and returns the previous one.
    pub fn replace(&mut self, name: &Text, now: Option<&Arc<Provider>>) -> Option<Arc<Provider>> {
        let providers = Arc::make_mut(&mut self.providers);
        let before = match now.filter(|now| !now.is_empty()) {
            Some(now) => providers.insert(name.clone(), now.clone()),
            None => providers.remove(name),
        };

        self.revision += 1;
        self.reindex(name, before.as_deref(), now.map(|now| &**now));
        Arc::make_mut(&mut self.counts).replace(before.as_deref(), now.map(|now| &**now));
        before
    }

    fn reindex(&mut self, name: &Text, before: Option<&Provider>, now: Option<&Provider>) {
        for service in before.map_or_default(|host| host.services_beyond(now)) {
            let index = Arc::make_mut(&mut self.hosts);
            let key = service.0.as_bytes().to_ascii_lowercase();
            let hosts = Arc::make_mut(index.get_mut(&key).expect("every announced service is indexed"));
            hosts.remove(name);
            if hosts.is_empty() {
                index.remove(&key);
            }
        }

        for service in now.map_or_default(|host| host.services_beyond(before)) {
            let index = Arc::make_mut(&mut self.hosts);
            let hosts = index.entry(service.0.as_bytes().to_ascii_lowercase()).or_default();
            Arc::make_mut(hosts).insert(name.clone());
        }
    }

    /// A number that grows with every change.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The number of backends of each service.
    pub fn counts(&self) -> &Counts {
        debug_assert!(
            self.providers.len() > VERIFIED_MEMBERS || {
                let mut rebuilt = Counts::default();
                self.providers().for_each(|host| rebuilt.replace(None, Some(host)));
                rebuilt == *self.counts
            },
            "the counts follow the providers"
        );
        &self.counts
    }

    /// The hosts that have announced this service, sorted by name. They may have left, or their instances may have no port.
    pub fn providers_of<'a>(&'a self, service: &[u8]) -> impl Iterator<Item = &'a Arc<Provider>> + use<'a> {
        let hosts = self.hosts.get(&service.to_ascii_lowercase()).map(|hosts| &**hosts);
        debug_assert!(
            self.providers.len() > VERIFIED_MEMBERS || {
                let has_it = |host: &&Arc<Provider>| host.entries().any(|one| one.service().is(service));
                self.providers().filter(has_it).map(|host| &host.member.name).eq(hosts.into_iter().flatten())
            },
            "the index follows the providers"
        );
        hosts.into_iter().flatten().map(|host| &self.providers[host])
    }

    /// The names of all announced services in lower case, each with the number of its hosts that have not left.
    pub fn host_counts(&self) -> BTreeMap<&[u8], usize> {
        let mut counts: BTreeMap<_, _> =
            self.hosts.iter().map(|(name, hosts)| (&name[..], hosts.len())).collect();
        let left = self.providers().filter(|host| host.health == Health::Gone);
        for service in left.flat_map(|host| host.services_beyond(None)) {
            let key = service.0.as_bytes().to_ascii_lowercase();
            *counts.get_mut(&key[..]).expect("every announced service is indexed") -= 1;
        }
        counts
    }

    /// The services that have instances but no [backend](Instance::is_backend), each as its first host spells it.
    pub fn without_backends(&self) -> Vec<&str> {
        let mut names = Vec::new();
        for key in self.hosts.keys() {
            if str::from_utf8(key).is_ok_and(|name| self.counts.get(name).is_some()) {
                continue;
            }
            let mut instances = self.providers_of(key).flat_map(|host| host.all_instances());
            names.extend(instances.find(|one| one.service().is(key)).map(|one| one.service().0));
        }
        names
    }

    /// The [backends](Instance::is_backend) of one service, sorted by host.
    pub fn named<'a>(&'a self, service: &[u8]) -> impl Iterator<Item = Instance<'a>> {
        self.providers_of(service)
            .flat_map(|host| host.instances())
            .filter(move |one| one.service().is(service))
    }

    /// The host with this name, if it has announced an instance.
    pub fn provider(&self, name: &[u8]) -> Option<&Arc<Provider>> {
        self.providers.get(name)
    }

    /// All such hosts, sorted by name.
    pub fn providers(&self) -> impl Iterator<Item = &Arc<Provider>> {
        self.providers.values()
    }

    /// The backends of one host.
    pub fn on<'a>(&'a self, name: &[u8]) -> impl Iterator<Item = Instance<'a>> + use<'a> {
        self.provider(name).into_iter().flat_map(|provider| provider.instances())
    }

    /// The same, with those that have no port.
    pub fn all_on<'a>(&'a self, name: &[u8]) -> impl Iterator<Item = Instance<'a>> + use<'a> {
        self.provider(name).into_iter().flat_map(|provider| provider.all_instances())
    }

    /// All backends, sorted by host.
    pub fn all(&self) -> impl Iterator<Item = Instance<'_>> {
        self.providers().flat_map(|provider| provider.instances())
    }

    /// The instances of these services, or of all if none is named, sorted by service and host.
    pub fn of(&self, names: &[Text]) -> Vec<Instance<'_>> {
        if !names.is_empty() {
            let names: BTreeSet<_> = names.iter().map(|name| ServiceName(name.as_bytes())).collect();
            return names.iter().flat_map(|name| self.named(name.0)).collect();
        }
        let mut all: Vec<_> = self.all().collect();
        all.sort_by_key(|one| one.service());
        all
    }
}
