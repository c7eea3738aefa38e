//! The instances of the whole cluster. Files, DNS, HTTP, the Consul API, `status` and events all read them here.
//!
//! It holds one [`Provider`] for each host that has an instance, and nothing for each instance of the catalog.

use super::{Instance, Provider};
use crate::model::records;
use std::collections::BTreeMap;
use std::sync::Arc;
use villein_core::internal::catalog::Lists;
use villein_core::member::Member;
use villein_core::text::Text;
use villein_rpc::response;
use villein_sorted::internal::StableSort;

/// All hosts with instances.
#[derive(Clone, Debug, Default)]
pub struct Services(BTreeMap<Text, Arc<Provider>>);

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
    pub(crate) fn replace(&mut self, name: &Text, now: Option<&Arc<Provider>>) -> Option<Arc<Provider>> {
        match now.filter(|now| !now.is_empty()) {
            Some(now) => self.0.insert(name.clone(), now.clone()),
            None => self.0.remove(name),
        }
    }

    /// The host with this name, if it has announced an instance.
    pub fn provider(&self, name: &[u8]) -> Option<&Arc<Provider>> {
        self.0.get(name)
    }

    /// All such hosts, sorted by name.
    pub(crate) fn providers(&self) -> impl Iterator<Item = &Arc<Provider>> {
        self.0.values()
    }

    /// The routable instances of one host.
    pub fn on<'a>(&'a self, name: &[u8]) -> impl Iterator<Item = Instance<'a>> + use<'a> {
        self.provider(name).into_iter().flat_map(|provider| provider.instances())
    }

    /// All routable instances, sorted by host.
    pub fn all(&self) -> impl Iterator<Item = Instance<'_>> {
        self.providers().flat_map(|provider| provider.instances())
    }

    /// The instances of these services, or of all if none is named, sorted by service and host.
    pub fn of(&self, names: &[Text]) -> Vec<Instance<'_>> {
        let is_named =
            |one: &Instance<'_>| names.is_empty() || names.iter().any(|name| one.service().is(name));
        let mut all: Vec<_> = self.all().filter(is_named).collect();
        all.stable_sort_by_key(|one| one.service());
        all
    }
}
