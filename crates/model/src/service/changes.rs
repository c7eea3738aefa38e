//! What has changed between two states of a host. Events, the history, generated files and the indexes of the Consul API all
//! derive from this one comparison.
//!
//! Invariant: applying the [events](Change::events) of a change to the old instances yields the new ones.

use super::{Health, Instance, Provider, SERVICES};
use crate::text::escape;
use std::net::SocketAddr;
use villein_core::text::Text;

/// Name of the event.
pub const EVENT: &str = "service-change";

/// The change of one host. A host that has left counts as absent.
#[derive(Debug)]
pub struct Change<'a> {
    pub name: &'a Text,
    pub before: Option<&'a Provider>,
    pub now: Option<&'a Provider>,
    /// An instance that moves to another address is removed and added.
    pub removed: Vec<Instance<'a>>,
    /// The instances that are new or differ, each after what it was.
    pub changed: Vec<(Option<Instance<'a>>, Instance<'a>)>,
}

impl<'a> Change<'a> {
    pub fn new(name: &'a Text, before: Option<&'a Provider>, now: Option<&'a Provider>) -> Change<'a> {
        let [before, now] = [before, now].map(|host| host.filter(|host| host.health != Health::Gone));
        let old = sorted(before.into_iter().flat_map(|host| host.instances_beyond(now)));
        let current = sorted(now.into_iter().flat_map(|host| host.instances_beyond(before)));
        Change::between(name, [before, now], [old, current])
    }

    /// The change as the Consul API sees it, if that is another one because the host has twins.
    pub fn of_twins(&self) -> Option<Change<'a>> {
        let hosts = [self.before, self.now];
        hosts.iter().flatten().any(|host| !host.twin_entries().is_empty()).then(|| {
            let instances = hosts.map(|host| sorted(host.into_iter().flat_map(Provider::consul_instances)));
            Change::between(self.name, hosts, instances)
        })
    }

    fn between(
        name: &'a Text,
        [before, now]: [Option<&'a Provider>; 2],
        [old, current]: [Vec<Instance<'a>>; 2],
    ) -> Change<'a> {
        let (mut old, mut removed, mut changed) = (old.into_iter().peekable(), Vec::new(), Vec::new());
        for new in current {
            removed.extend(std::iter::from_fn(|| old.next_if(|old| key(*old) < key(new))));
            let same = old.next_if(|old| key(*old) == key(new));
            if same.is_none_or(|same| same.health != new.health || same.entry != new.entry) {
                changed.push((same, new));
            }
        }
        removed.extend(old);
        // The tag has no IDs, so an instance seems to get another one when it moves between tag and list.
        removed.retain(|old| {
            let is_from_tag = |one: Instance<'_>| one.provider.is_from_tag(one.entry);
            !changed.iter().any(|(_, new)| new.is_at(*old) && (is_from_tag(*old) || is_from_tag(*new)))
        });
        Change { name, before, now, removed, changed }
    }

    /// Whether the host itself has changed, which all of its instances show.
    pub fn is_of_host(&self) -> bool {
        let [Some(before), Some(now)] = [self.before, self.now].map(|host| host.map(|host| &host.member))
        else {
            return self.before.is_some() || self.now.is_some();
        };
        let [old_tags, new_tags] =
            [before, now].map(|host| host.tags.iter().filter(|(name, _)| **name != SERVICES));
        (before.addr.ip(), before.status) != (now.addr.ip(), now.status) || old_tags.ne(new_tags)
    }

    /// Whether the warning of a host check has begun or ended. Only the Consul API shows it.
    pub fn is_of_host_warning(&self) -> bool {
        self.before.is_some_and(Provider::has_warning) != self.now.is_some_and(Provider::has_warning)
    }

    /// Whether the host or an instance must no longer get traffic.
    pub fn is_bad_news(&self) -> bool {
        let serves = |host: Option<&Provider>| host.is_some_and(|host| host.health.gets_traffic());
        let stopped = self.changed.iter().filter(|(_, new)| !new.health.gets_traffic());
        let mut lost = stopped.filter_map(|(old, _)| old.as_ref()).chain(&self.removed);
        serves(self.before) && !serves(self.now) || lost.any(|old| old.health.gets_traffic())
    }

    /// The events for the removed instances.
    pub fn gone(&self) -> impl Iterator<Item = Instance<'a>> {
        self.removed.iter().filter(|old| old.is_backend()).map(|old| old.gone())
    }

    /// What listeners are told: first the instances that are gone, then those with a new health or new tags of their own.
    pub fn events(&self) -> impl Iterator<Item = Instance<'a>> {
        let visible = self.changed.iter().filter(|(old, new)| {
            new.is_backend() && old.is_none_or(|old| old.health != new.health || !old.is_defined_as(*new))
        });
        self.gone().chain(visible.map(|(_, new)| *new))
    }
}

fn sorted<'a>(instances: impl Iterator<Item = Instance<'a>>) -> Vec<Instance<'a>> {
    let mut all: Vec<_> = instances.collect();
    all.sort_by_cached_key(|one| key(*one));
    all
}

/// A listener may keep its list by any of these, as text, so a new spelling makes a new instance.
fn key(one: Instance<'_>) -> (&[u8], &str, SocketAddr, Option<(Option<String>, u16)>) {
    (one.raw_id(), one.service().0, one.addr(), one.target())
}

/// Standard input of a handler: host, address, service, port and state, with tabs between them. The instances must be routable.
pub fn lines(events: &[Instance<'_>]) -> Vec<u8> {
    let line = |one: &Instance<'_>| {
        let (host, addr) = (escape::line(&one.host().name).replace('\t', "\\t"), one.addr());
        format!("{host}\t{}\t{}\t{}\t{}\n", addr.ip(), one.service(), addr.port(), one.health.value())
    };
    events.iter().map(line).collect::<String>().into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::testing::{provider, shown};
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    #[test]
    fn service_change_names_only_what_differs() {
        for (before, now, events, is_bad) in [
            (("+web:80", "+db:a:1"), ("+web:80", "+db:a:1"), "", false),
            (("+web:80", "+db:a:1 +db:b:2"), ("+web:80", "!db:b:2"), "db:a gone, db:b unhealthy", true),
            (("!web:80", ""), ("+web:80", "?db:a:1"), "db:a starting, web healthy", false),
            (("+web:80", ""), ("+web:81", ""), "web gone, web healthy", true),
            (("+web:80", ""), ("+web:80:v:2", ""), "web healthy", false),
            (("+web:80", ""), ("", "+web:web:80"), "", false),
            (("+web:80", ""), ("+web:80", "+web:a:80"), "web:a healthy", false),
            (("", "+web:a:80"), ("+web:80", ""), "web healthy", false),
            (("", "+web:a:80"), ("", "?web:b:80"), "web:a gone, web:b starting", true),
        ] {
            let [before, now] = [before, now].map(|(tag, listed)| provider(tag, listed));
            let change = Change::new(&now.member.name, Some(&before), Some(&now));
            assert_eq!((&*shown(change.events()), change.is_bad_news()), (events, is_bad));
            assert!(!change.is_of_host());
        }
    }

    fn host() -> impl Strategy<Value = Provider> {
        ("([+!-](web|Web|db):[1-4];){0,2}", "([+!](web|Web|db):(a|web):[12] )?([+-](web|db):(b|db):[34])?")
            .prop_map(|(tag, listed)| provider(&tag, &listed))
    }

    proptest! {
        #[test]
        fn service_change_that_skips_equal_entries_matches_a_comparison_of_all(
            before in host(),
            mut now in host(),
            has_failed: bool,
            has_moved: bool,
        ) {
            if has_failed {
                now.health = Health::Failed;
            }
            if has_moved {
                now.member.addr = now.member.addr.with_ip([10, 9, 9, 9].into());
            }

            let all = [sorted(before.all_instances()), sorted(now.all_instances())];
            let expected = Change::between(&now.member.name, [Some(&before), Some(&now)], all);
            let change = Change::new(&now.member.name, Some(&before), Some(&now));
            prop_assert_eq!(format!("{change:?}"), format!("{expected:?}"));
        }

        #[test]
        fn service_events_turn_the_old_instances_into_the_new(before in host(), now in host()) {
            let row = |one: Instance<'_>| ((one.service().to_string(), one.addr()), one.health);
            let change = Change::new(&now.member.name, Some(&before), Some(&now));
            let mut known = BTreeMap::new();
            known.extend(before.instances().chain(change.events()).map(row));
            known.retain(|_, health| *health != Health::Gone);
            prop_assert_eq!(known, now.instances().map(row).collect());
        }
    }
}
