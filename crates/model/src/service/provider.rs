//! A host with its instances, from both places in which they travel: its tag, and its list in the catalog.
//!
//! The tag carries one instance of each service from the configuration, without an ID or an address. The catalog carries
//! all others. Invariant: an instance that is in both appears once, as the catalog has it.

use super::endpoint::{self, Endpoint};
use super::{Health, Instance, SERVICES, ServiceName, State, job, twin};
use crate::marker::Marker;
use crate::traefik;
use std::collections::BTreeSet;
use std::sync::Arc;
use villein_core::catalog::{self, List};
use villein_core::member::Member;
use villein_core::text::Text;

/// One state of a host. It shares its list with the catalog.
#[derive(Clone, Debug)]
pub struct Provider {
    pub member: Member,
    pub health: Health,
    /// The entries of the tag that the list lacks.
    tagged: Box<[catalog::Instance]>,
    list: Option<Arc<List>>,
    /// Whether all entries are valid, as they are unless the host is faulty. Then no reader validates them again.
    is_valid: bool,
    /// Whether an entry has Traefik's labels, has the tag of a job, or is drained. `status` then skips the entries of most hosts.
    pub has_routes: bool,
    pub(super) has_job_tag: bool,
    pub has_drained: bool,
}

impl Provider {
    pub fn new(member: Member, list: Option<&Arc<List>>) -> Provider {
        let list = list.filter(|list| !list.instances().is_empty()).cloned();
        let tagged = tagged(&member).filter(|entry| listed_as(entry, list.as_deref()).is_none()).collect();
        let health = Health::of_host(member.status, &member.tags);
        Provider::of_entries(member, health, tagged, list)
    }

    fn of_entries(
        member: Member,
        health: Health,
        tagged: Box<[catalog::Instance]>,
        list: Option<Arc<List>>,
    ) -> Provider {
        let all = || tagged.iter().chain(list.iter().flat_map(|list| list.instances()));
        let has_routes = all().any(|entry| entry.definition.has_tag(traefik::ENABLE.as_bytes()));
        let has_job_tag = all().any(|entry| entry.definition.has_tag(job::TAG));
        let has_drained = all().any(|entry| State::of_sign(entry.state) == State::Drained);

        let host =
            Provider { member, health, tagged, list, is_valid: false, has_routes, has_job_tag, has_drained };
        let is_valid = host.entries().count() == host.len();
        Provider { is_valid, ..host }
    }

    /// The service of one of its entries; `None` if the entry is invalid.
    pub(super) fn service_of<'a>(&self, entry: &'a catalog::Instance) -> Option<&'a str> {
        if self.is_valid {
            return str::from_utf8(entry.definition.service()).ok();
        }
        endpoint::valid_service(entry)
    }

    /// What the tag alone says. The list contributes only IDs, so that no instance changes its identity later.
    #[must_use]
    pub fn without_list(&self) -> Provider {
        let identify = |entry: catalog::Instance| match listed_as(&entry, self.list.as_deref()) {
            Some(listed) => catalog::Instance { id: listed.id.clone(), ..entry },
            None => entry,
        };
        let tagged = tagged(&self.member).map(identify).collect();
        Provider::of_entries(self.member.clone(), self.health, tagged, None)
    }

    /// Its instances that are [backends](Instance::is_backend). A host that has left has none.
    pub fn instances(&self) -> impl Iterator<Item = Instance<'_>> {
        self.all_instances().filter(|one| one.is_backend())
    }

    /// The same, with those that have no port.
    pub fn all_instances(&self) -> impl Iterator<Item = Instance<'_>> {
        self.entries().take_while(|_| self.health != Health::Gone)
    }

    /// The same as the Consul API has them, where each [`twin`] is an instance of its own.
    pub fn consul_instances(&self) -> impl Iterator<Item = Instance<'_>> {
        let all_twins = self.twin_entries();
        self.all_instances().flat_map(move |one| {
            let mut twins = one.twins(all_twins).peekable();
            twins.peek().is_none().then_some(one).into_iter().chain(twins)
        })
    }

    /// Whether it says that one of its host checks has a warning.
    pub fn has_warning(&self) -> bool {
        self.list.as_ref().is_some_and(|list| Marker::has_host_warning(list))
    }

    pub(super) fn twin_entries(&self) -> &[catalog::Instance] {
        self.list.as_deref().map_or_default(twin::all_in)
    }

    /// Those of [`all_instances`](Provider::all_instances) whose entries pass a test. It saves reading the others.
    pub fn instances_where(
        &self,
        test: impl Fn(&catalog::Instance) -> bool,
    ) -> impl Iterator<Item = Instance<'_>> {
        let listed = self.list.iter().flat_map(|list| list.instances());
        let entries =
            self.tagged.iter().chain(listed).filter(move |entry| self.health != Health::Gone && test(entry));
        entries.filter_map(|entry| Instance::new(self, entry))
    }

    /// The routable instances that it has announced last, even if it has left since.
    pub fn announced(&self) -> impl Iterator<Item = Instance<'_>> {
        self.entries().filter(|one| one.is_routable())
    }

    /// The same, with the backends that have a DNS name.
    pub fn announced_backends(&self) -> impl Iterator<Item = Instance<'_>> {
        self.entries().filter(|one| one.is_backend())
    }

    /// Its [`instances`](Provider::instances), each with its position for [`at`](Provider::at).
    pub fn positions(&self) -> impl Iterator<Item = (usize, Instance<'_>)> {
        (0..self.len()).filter_map(|position| Some((position, self.at(position)?)))
    }

    /// The backend at this position, for those who cannot keep a borrow.
    pub fn at(&self, position: usize) -> Option<Instance<'_>> {
        let listed = || self.list.as_ref()?.instances().get(position - self.tagged.len());
        let one = Instance::new(self, self.tagged.get(position).or_else(listed)?)?;
        (one.is_backend() && self.health != Health::Gone).then_some(one)
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = Instance<'_>> {
        let listed = self.list.iter().flat_map(|list| list.instances());
        self.tagged.iter().chain(listed).filter_map(|entry| Instance::new(self, entry))
    }

    /// Its entries, without those that `other` has unchanged in the same list or in an equal tag.
    fn entries_beyond<'a>(&'a self, other: Option<&'a Provider>) -> impl Iterator<Item = Instance<'a>> {
        let has_same_tag = other.is_some_and(|other| other.tagged == self.tagged);
        let tagged = if has_same_tag { &[][..] } else { &self.tagged[..] };

        let other_list = other.and_then(|other| other.list.as_deref());
        let listed = self.list.iter().flat_map(move |list| list.beyond(other_list));
        tagged.iter().chain(listed).filter_map(|entry| Instance::new(self, entry))
    }

    /// Those of [`all_instances`](Provider::all_instances) that can differ in `other`, which is another state of this host. An
    /// instance that is left out here is also left out in the opposite direction.
    pub(super) fn instances_beyond<'a>(
        &'a self,
        other: Option<&'a Provider>,
    ) -> impl Iterator<Item = Instance<'a>> {
        // Each instance shows the health and the address of its host.
        let other = other
            .filter(|other| other.health == self.health && other.member.addr.ip() == self.member.addr.ip());
        self.entries_beyond(other).take_while(|_| self.health != Health::Gone)
    }

    /// The services that it has announced, and `other` has not.
    pub fn services_beyond<'a>(&'a self, other: Option<&'a Provider>) -> BTreeSet<ServiceName<&'a str>> {
        let mut services: BTreeSet<_> = self.entries_beyond(other).map(Instance::service).collect();
        let mut others = other.into_iter().flat_map(Provider::entries);
        while !services.is_empty()
            && let Some(one) = others.next()
        {
            services.remove(&one.service());
        }
        services
    }

    /// What it has announced last of the services whose names `is_wanted` accepts.
    pub fn entries_of(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<&catalog::Instance> {
        self.entries().filter(|one| is_wanted(one.service().0)).map(|one| one.entry).collect()
    }

    /// The number of its entries, valid or not.
    pub fn len(&self) -> usize {
        self.tagged.len() + self.list.as_ref().map_or(0, |list| list.instances().len())
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Its list, for the file that stores it.
    pub fn list(&self) -> Option<&Arc<List>> {
        self.list.as_ref()
    }

    /// Its tag, for the file that stores it.
    pub fn tag(&self) -> Option<&Text> {
        self.member.tags.get(SERVICES.as_bytes())
    }

    pub(super) fn is_from_tag(&self, entry: &catalog::Instance) -> bool {
        self.tagged.contains(entry)
    }
}

fn tagged(member: &Member) -> impl Iterator<Item = catalog::Instance> {
    super::of(&member.tags).into_iter().map(|service| Endpoint::from(service).listed())
}

/// The entry of the list that is the same instance as this entry of the tag.
fn listed_as<'a>(tagged: &catalog::Instance, list: Option<&'a List>) -> Option<&'a catalog::Instance> {
    list?.instances().iter().find(|listed| {
        (listed.id == tagged.id || listed.address.is_none() && listed.port == tagged.port)
            && endpoint::valid_service(listed).is_some_and(|name| ServiceName(name).is(&tagged.id))
    })
}

#[cfg(test)]
mod tests {
    use crate::service::testing::{provider, shown};

    #[test]
    fn instance_in_tag_and_catalog_counts_once() {
        for (listed, expected) in [
            ("!web:a:80", "web:a unhealthy"),
            ("!Web:a:80", "Web:a unhealthy"),
            ("!web:web:81", "web unhealthy"),
            ("!web:a:81", "web healthy, web:a unhealthy"),
            ("!web:a:80:10.0.0.9", "web healthy, web:a unhealthy"),
            ("!db:a:80", "web healthy, db:a unhealthy"),
            ("+w/b:a:1 +web:a/b:2 +web:c:0 *web:d:3", "web healthy, web:d starting"),
        ] {
            let host = provider("+web:80", listed);
            assert_eq!(shown(host.instances()), expected);
            assert_eq!(shown(host.positions().map(|(_, one)| one)), expected);
        }
    }

    #[test]
    fn provider_without_list_keeps_ids_and_the_states_of_the_tag() {
        let host = provider("!web:80;+db:1", "+web:a:80 +web:b:81").without_list();
        assert_eq!(shown(host.instances()), "web:a unhealthy, db healthy");
    }
}
