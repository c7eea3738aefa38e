//! The number of backends of each service, by health. `status` and the metrics read it instead of the instances.
//!
//! A backend that [several hosts declare](super::external) counts once. Invariant: a service has an entry exactly while it has a backend.

use std::collections::BTreeMap;

use super::external::Place;
use super::{Health, Instance, Provider, ServiceName};

/// The counts of all services, by their names in lower case.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts(BTreeMap<String, ServiceCount>);

/// The instances of one service.
#[derive(Clone, Debug, Default)]
pub struct ServiceCount {
    /// Whether any instance has been in another state than starting, since the service has had instances.
    has_had_result: bool,
    by_health: [usize; Health::PRESENT.len()],
    /// The health of each declaration of the backends that have a place, sorted. Only the first one is in `by_health`.
    by_place: BTreeMap<Place, Vec<Health>>,
    /// Sorted. Nearly every service has only one spelling.
    by_spelling: Vec<(String, usize)>,
}

impl Counts {
    /// All services, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = &ServiceCount> {
        self.0.values()
    }

    /// The service with this name, in any case.
    pub fn get(&self, service: &str) -> Option<&ServiceCount> {
        self.0.get(&service.to_ascii_lowercase())
    }

    /// Follows the change of one host.
    pub(super) fn replace(&mut self, before: Option<&Provider>, now: Option<&Provider>) {
        let old = before.into_iter().flat_map(|host| host.instances_beyond(now));
        let current = now.into_iter().flat_map(|host| host.instances_beyond(before));

        let mut old = old.filter(|one| one.is_backend()).peekable();
        for new in current.filter(|one| one.is_backend()) {
            // If the health of the host has changed, its instances keep their positions.
            let same = old.next_if(|old| old.service().0 == new.service().0);
            match same {
                Some(same) if same.health == new.health && same.place() == new.place() => {}
                Some(same) if same.place().is_some() || new.place().is_some() => {
                    self.add(new);
                    self.remove(same);
                }
                Some(same) => {
                    let count = self.entry(new);
                    count.by_health[same.health as usize] -= 1;
                    count.by_health[new.health as usize] += 1;
                    count.has_had_result |= new.health != Health::Starting;
                }
                None => self.add(new),
            }
        }
        old.for_each(|one| self.remove(one));
    }

    fn entry(&mut self, one: Instance<'_>) -> &mut ServiceCount {
        self.0.entry(one.service().0.to_ascii_lowercase()).or_default()
    }

    fn add(&mut self, one: Instance<'_>) {
        let count = self.entry(one);
        match one.place() {
            Some(place) => count.change_declarations(place, |all| all.push(one.health)),
            None => count.by_health[one.health as usize] += 1,
        }
        count.has_had_result |= one.health != Health::Starting;
        match count.find_spelling(one) {
            Ok(at) => count.by_spelling[at].1 += 1,
            Err(at) => count.by_spelling.insert(at, (one.service().0.to_owned(), 1)),
        }
    }

    fn remove(&mut self, one: Instance<'_>) {
        let count = self.entry(one);
        let at = count.find_spelling(one).expect("every instance is counted");
        match one.place() {
            Some(place) => count.change_declarations(place, |all| {
                all.remove(all.binary_search(&one.health).expect("every declaration is counted"));
            }),
            None => count.by_health[one.health as usize] -= 1,
        }
        count.by_spelling[at].1 -= 1;
        count.by_spelling.retain(|(_, uses)| *uses > 0);
        if count.total() == 0 {
            self.0.remove(&one.service().0.to_ascii_lowercase());
        }
    }
}

impl ServiceCount {
    /// The spelling that [`ServiceName::entry`] would choose.
    pub fn name(&self) -> ServiceName<&str> {
        ServiceName(&self.by_spelling.last().expect("a counted service has an instance").0)
    }

    pub fn count(&self, health: Health) -> usize {
        self.by_health.get(health as usize).copied().unwrap_or(0)
    }

    pub fn total(&self) -> usize {
        self.by_health.iter().sum()
    }

    /// Whether all its instances still await the first result of their checks.
    pub fn is_new(&self) -> bool {
        !self.has_had_result
    }

    /// Its name, as each of its hosts spells it.
    pub fn spellings(&self) -> impl Iterator<Item = &str> {
        self.by_spelling.iter().map(|(spelling, _)| spelling.as_str())
    }

    pub fn has_several_spellings(&self) -> bool {
        self.by_spelling.len() > 1
    }

    fn change_declarations(&mut self, place: Place, change: impl FnOnce(&mut Vec<Health>)) {
        let mut all = self.by_place.remove(&place).unwrap_or_default();
        if let Some(best) = all.first() {
            self.by_health[*best as usize] -= 1;
        }

        change(&mut all);
        all.sort_unstable();
        if let Some(best) = all.first() {
            self.by_health[*best as usize] += 1;
            self.by_place.insert(place, all);
        }
    }

    fn find_spelling(&self, one: Instance<'_>) -> Result<usize, usize> {
        self.by_spelling.binary_search_by(|(spelling, _)| spelling.as_str().cmp(one.service().0))
    }
}

/// Compares only the present, because counts that are built from scratch have no past.
impl PartialEq for ServiceCount {
    fn eq(&self, other: &ServiceCount) -> bool {
        self.by_health == other.by_health
            && self.by_place == other.by_place
            && self.by_spelling == other.by_spelling
    }
}

impl Eq for ServiceCount {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::Services;
    use crate::service::testing::provider;
    use proptest::prelude::*;
    use std::sync::Arc;

    proptest! {
        #[test]
        fn service_counts_after_any_changes_match_the_instances(
            changes in proptest::collection::vec(("[a-c]", "([+!-](web|Web|db):[1-4];){0,3}", 0..3_usize), 1..20),
        ) {
            let mut services = Services::default();
            for (name, tag, health) in changes {
                let mut host = provider(&tag, "");
                host.health = [Health::Healthy, Health::Failed, Health::Gone][health];
                services.replace(&name.into(), Some(&Arc::new(host)));

                let mut expected = BTreeMap::<_, [usize; 6]>::new();
                for one in services.all() {
                    one.service().entry(&mut expected)[one.health as usize] += 1;
                }
                let counted = services.counts().iter().map(|one| (one.name().0, one.by_health));
                prop_assert!(counted.eq(expected.into_iter().map(|(name, counts)| (name.0, counts))));
            }
        }
    }
}
