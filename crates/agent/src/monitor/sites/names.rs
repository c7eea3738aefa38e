//! The sites that the instances of the cluster name in one tag.
//!
//! Invariant: a change of one host visits no other.

use std::collections::{BTreeMap, BTreeSet};

use villein_core::text::Text;
use villein_core::time::Instant;
use villein_model::service::changes::Change;
use villein_model::service::sites::{SiteName, Sites};
use villein_model::service::{Provider, Services};

#[derive(Debug)]
pub(super) struct Names {
    tag: Text,
    all: BTreeMap<SiteName, Named>,
}

#[derive(Debug)]
struct Named {
    /// The hosts whose instances have the name. It is never empty.
    hosts: BTreeSet<Text>,
    grace_until: Instant,
}

impl Names {
    /// The sites that exist already have no grace period.
    pub(super) fn new(tag: Text, services: &Services, now: Instant) -> Names {
        let mut names = Names { tag, all: BTreeMap::new() };
        for host in services.providers() {
            names.replace(&host.member.name, None, Some(&**host), now);
        }
        names
    }

    /// Returns whether a name has appeared or gone.
    pub(super) fn on_change(&mut self, change: &Change<'_>, grace_until: Instant) -> bool {
        self.replace(change.name, change.before, change.now, grace_until)
    }

    pub(super) fn count(&self) -> usize {
        self.all.len()
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// All names in their order, each with the end of its grace period.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&SiteName, Instant)> {
        self.all.iter().map(|(name, named)| (name, named.grace_until))
    }

    /// The services whose instances have this name.
    pub(super) fn services(&self, name: &str, services: &Services) -> BTreeSet<String> {
        let Some((name, named)) = self.get(name) else { return BTreeSet::new() };
        let hosts = named.hosts.iter().filter_map(|host| services.provider(host)).map(|host| &**host);

        let instances = Sites::of(hosts, &self.tag).named.remove(name).unwrap_or_default();
        instances.iter().map(|one| one.service().to_string()).collect()
    }

    fn get(&self, name: &str) -> Option<(&SiteName, &Named)> {
        let found = self.all.get_key_value(&SiteName::parse(name.as_bytes())?);
        found.filter(|(known, _)| known.as_str() == name)
    }

    fn replace(
        &mut self,
        host: &Text,
        before: Option<&Provider>,
        after: Option<&Provider>,
        grace_until: Instant,
    ) -> bool {
        let old: BTreeSet<SiteName> = Sites::of(before, &self.tag).named.into_keys().collect();
        let new: BTreeSet<SiteName> = Sites::of(after, &self.tag).named.into_keys().collect();
        let mut has_changed = false;

        for name in old.difference(&new) {
            let Some(named) = self.all.get_mut(name) else { continue };
            named.hosts.remove(host);
            if named.hosts.is_empty() {
                self.all.remove(name);
                has_changed = true;
            }
        }

        for name in new {
            let named = self.all.entry(name).or_insert(Named { hosts: BTreeSet::new(), grace_until });
            has_changed |= named.hosts.is_empty();
            named.hosts.insert(host.clone());
        }
        has_changed
    }
}
