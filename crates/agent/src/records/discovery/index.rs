//! The index of the last change of each resource that clients can watch.
//!
//! Indexes are local to this agent. They count on from the time of day, so they grow across restarts.
//! Invariant: the index of a [`Topic`] changes whenever its content does, and that of a service otherwise only
//! during an expulsion.

use super::entries::Entries;
use crate::cx::Cx;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use villein_core::member::{MemberHead, Status};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::out_of_service::OutOfService;
use villein_model::service::changes::Change;
use villein_model::service::check_state::CheckState;
use villein_model::service::{Health, Instance, Provider};

/// Services without instances whose index is remembered. Beyond that, the watchers of all of them wake once.
const INDEX_EMPTY_SERVICES: usize = 4096;

/// Pause for each member between two comparisons of the member list, so that a mass failure does not stall the agent.
const INDEX_PAUSE_PER_MEMBER: Duration = Duration::from_micros(20);

/// Indexes per second, and the last second that counts. They stay below 10^14, because Lua prints only 14 digits.
const PER_SECOND: u64 = 10_000;
const LAST_SECOND: u64 = 9_000_000_000;

/// A resource with an index of its own.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Topic {
    /// The instances of a service, and their hosts. Its name is in lower case.
    Service(String),
    /// Which instances there are, whatever their health.
    Catalog,
    /// The members.
    Nodes,
    /// Everything.
    All,
}

impl Topic {
    pub(crate) fn service(name: &str) -> Topic {
        Topic::Service(name.to_ascii_lowercase())
    }
}

#[derive(Debug)]
pub(crate) struct Index {
    /// The highest index so far; 0 until it is [activated](Index::activate).
    last: u64,
    /// Stands in for the fraction of the second, so that two runs within one second differ.
    offset: u64,
    /// The index of every topic that is not in `indexes`.
    floor: u64,
    indexes: BTreeMap<Topic, u64>,
    /// The number of hosts of each service that has any.
    hosts: BTreeMap<Topic, usize>,
    /// The names of members that have capitals, each after its lower case. Consul finds a node in any case.
    capitalised: BTreeSet<(Text, Text)>,
    /// The hosts with a check that does not pass. This host may be missing, because the view lacks its single checks.
    not_passing: BTreeSet<Text>,
    /// The earliest time at which watchers are woken again.
    next_wake: Instant,
    changed: Changed,
    pub(crate) entries: Entries,
}

/// The topics whose watchers have to look again.
#[derive(Debug, Default)]
pub(crate) struct Changed {
    pub(crate) topics: BTreeSet<Topic>,
    pub(crate) has_all: bool,
}

impl Index {
    pub(super) fn new(seed: [u8; 32]) -> Index {
        Index {
            last: 0,
            offset: 1 + u64::from(u32::from_le_bytes([seed[0], seed[1], seed[2], seed[3]]))
                % (PER_SECOND * 9 / 10),
            floor: 0,
            indexes: BTreeMap::new(),
            hosts: BTreeMap::new(),
            capitalised: BTreeSet::new(),
            not_passing: BTreeSet::new(),
            next_wake: Instant::ORIGIN,
            changed: Changed::default(),
            entries: Entries::default(),
        }
    }

    pub(crate) fn of(&self, topic: &Topic) -> u64 {
        self.indexes.get(topic).copied().unwrap_or(self.floor)
    }

    pub(crate) fn last(&self) -> u64 {
        self.last
    }

    /// Time at which watchers have to look at a change.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        (self.changed.has_all || !self.changed.topics.is_empty()).then_some(self.next_wake)
    }

    pub(crate) fn take_changed(&mut self, cx: &Cx<'_>) -> Changed {
        if self.deadline().is_some() {
            self.next_wake = cx.clock.now + INDEX_PAUSE_PER_MEMBER * cx.node.live_nodes() as u32;
        }
        std::mem::take(&mut self.changed)
    }

    /// A member whose name has capitals, and differs from this one only in case.
    pub(crate) fn with_capitals(&self, name: &[u8]) -> Option<&Text> {
        let mut following =
            self.capitalised.range((Text::from(name.to_ascii_lowercase()), Text::default())..);
        following.next().map(|(_, found)| found).filter(|found| found.eq_ignore_ascii_case(name))
    }

    /// The hosts that can have a check with a warning or a critical one, sorted by name.
    pub(crate) fn not_passing<'a>(&'a self, own_name: &'a [u8]) -> BTreeSet<&'a [u8]> {
        self.not_passing.iter().map(|name| &**name).chain([own_name]).collect()
    }

    /// Begins to follow changes. An agent without clients does not pay for that.
    pub(crate) fn activate(&mut self, cx: &Cx<'_>) {
        if self.last == 0 {
            self.hosts = host_counts(cx);
            self.capitalised = capitalised(cx);
            self.not_passing = not_passing(cx);
            self.advance_all(cx.clock.unix_seconds);
            self.entries.first = self.last;
        }
        debug_assert!(
            !cx.node.verifies_views() || self.hosts == host_counts(cx),
            "the services of the index follow the hosts"
        );
        debug_assert!(
            !cx.node.verifies_views()
                || self
                    .not_passing
                    .symmetric_difference(&not_passing(cx))
                    .all(|name| **name == *cx.node.name()),
            "the index knows the hosts with a check that does not pass"
        );
    }

    pub(crate) fn on_change(&mut self, change: &Change<'_>, unix_seconds: i64) {
        if self.last == 0 {
            return;
        }
        let of_twins = change.of_twins();
        let change = of_twins.as_ref().unwrap_or(change);

        if let Some(key) = capitalised_key(change.name) {
            if change.now.is_some() {
                self.capitalised.insert(key);
            } else {
                self.capitalised.remove(&key);
            }
        }

        if change.now.is_none_or(is_passing) {
            self.not_passing.remove(change.name);
        } else {
            self.not_passing.insert(change.name.clone());
        }

        for service in change.before.map_or_default(|host| host.services_beyond(change.now)) {
            let topic = Topic::service(service.0);
            let hosts = self.hosts.remove(&topic).unwrap_or(0);
            if hosts > 1 {
                self.hosts.insert(topic, hosts - 1);
            }
        }
        for service in change.now.map_or_default(|host| host.services_beyond(change.before)) {
            *self.hosts.entry(Topic::service(service.0)).or_default() += 1;
        }

        let offered = || change.now.into_iter().flat_map(Provider::all_instances).map(Instance::service);
        let differing = change.removed.iter().chain(change.changed.iter().map(|(_, new)| new));
        let mut services: BTreeSet<_> = differing.map(|one| one.service()).collect();
        let mut topics = BTreeSet::new();
        if change.is_of_host() {
            services.extend(offered());
            topics.extend([Topic::Nodes, Topic::Catalog]);
        } else if !change.removed.is_empty()
            || change.changed.iter().any(|(old, new)| old.is_none_or(|old| !old.is_defined_as(*new)))
        {
            topics.insert(Topic::Catalog);
        }
        // The health of each instance includes the checks of its host, even if no instance has changed.
        if change.is_of_host_warning() {
            services.extend(offered());
            topics.insert(Topic::All);
        }
        topics.extend(services.iter().map(|service| Topic::service(service.0)));
        if !topics.is_empty() {
            topics.insert(Topic::All);
            self.advance(topics, unix_seconds);
            self.entries.on_change(change, self.last);
        }
    }

    /// Takes the states of this host's single checks.
    pub(crate) fn on_checks(&mut self, states: &[Arc<CheckState>], unix_seconds: i64) {
        let changed = self.entries.changed_checks(states);
        if self.last > 0 {
            let services = changed.iter().flat_map(|one| self.entries.services_of(one));
            let topics =
                services.filter(|name| !name.is_empty()).map(Topic::service).chain([Topic::All]).collect();
            self.advance(topics, unix_seconds);
        }
        self.entries.on_checks(changed, self.last);
    }

    /// An expelled host is in no response. That changes so rarely that all watchers may look again.
    pub(crate) fn on_barred_changed(&mut self, unix_seconds: i64) {
        if self.last > 0 {
            self.advance_all(unix_seconds);
        }
    }

    fn advance_all(&mut self, unix_seconds: i64) {
        let topics = self.hosts.keys().cloned().chain([Topic::Nodes, Topic::Catalog, Topic::All]);
        self.advance(topics.collect(), unix_seconds);
    }

    /// Gives these topics a new index.
    fn advance(&mut self, topics: BTreeSet<Topic>, unix_seconds: i64) {
        let today = u64::try_from(unix_seconds).unwrap_or(0).min(LAST_SECOND) * PER_SECOND;
        self.last = (self.last + 1).max(today.saturating_add(self.offset));
        self.indexes.extend(topics.iter().map(|topic| (topic.clone(), self.last)));
        if self.floor == 0 || self.indexes.len() > self.hosts.len() + INDEX_EMPTY_SERVICES {
            self.indexes
                .retain(|topic, _| !matches!(topic, Topic::Service(_)) || self.hosts.contains_key(topic));
            (self.floor, self.changed) = (self.last, Changed { has_all: true, topics: BTreeSet::new() });
        } else {
            self.changed.topics.extend(topics);
        }
    }
}

/// The state of a member. Consul's nodes include the hosts without an instance, which the view of services lacks.
pub(crate) fn host_named(name: &[u8], cx: &Cx<'_>) -> Option<Arc<Provider>> {
    match cx.services.provider(name) {
        Some(host) => Some(host.clone()),
        None => Some(Arc::new(Provider::new(cx.node.member(name)?, None))),
    }
}

/// Whether all checks pass that other hosts show for this one.
fn is_passing(host: &Provider) -> bool {
    host.member.status == Status::Alive
        && OutOfService::of(&host.member.tags).is_none()
        && !host.has_warning()
        && host.consul_instances().all(Instance::is_passing)
}

fn not_passing(cx: &Cx<'_>) -> BTreeSet<Text> {
    let hosts = MemberHead::all(cx.node).filter_map(|member| host_named(member.name, cx));
    hosts
        .filter(|host| host.health != Health::Gone && !is_passing(host))
        .map(|host| host.member.name.clone())
        .collect()
}

fn host_counts(cx: &Cx<'_>) -> BTreeMap<Topic, usize> {
    let offered = cx.services.host_counts().into_iter().filter(|(_, hosts)| *hosts > 0);
    offered.map(|(name, hosts)| (Topic::service(&String::from_utf8_lossy(name)), hosts)).collect()
}

fn capitalised(cx: &Cx<'_>) -> BTreeSet<(Text, Text)> {
    let listed = MemberHead::all(cx.node).filter(|member| member.status != Status::Left);
    listed.filter_map(|member| capitalised_key(member.name)).collect()
}

fn capitalised_key(name: &[u8]) -> Option<(Text, Text)> {
    name.iter().any(u8::is_ascii_uppercase).then(|| (name.to_ascii_lowercase().into(), name.into()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cx::testing::TestCx;
    use villein_config::testing::config;
    use villein_model::service::testing::provider;

    #[test]
    fn index_has_the_name_and_the_services_of_a_host_until_it_is_gone() {
        let mut index = Index::new([0; 32]);
        index.activate(&TestCx::new(config()).cx());
        let name = Text::from("Web1");
        let host = provider("+web:80", "+WEB:a:81");

        index.on_change(&Change::new(&name, None, Some(&host)), 0);
        assert_eq!([index.with_capitals(b"wEB1"), index.with_capitals(b"web")], [Some(&name), None]);
        assert_eq!(index.hosts, BTreeMap::from([(Topic::service("web"), 1)]));

        index.on_change(&Change::new(&name, Some(&host), None), 0);
        assert!(index.with_capitals(b"web1").is_none() && index.hosts.is_empty());
    }

    #[test]
    fn index_lists_a_host_only_while_one_of_its_checks_does_not_pass() {
        let mut index = Index::new([0; 32]);
        index.activate(&TestCx::new(config()).cx());
        let name = Text::from("web1");
        let passing = provider("", "+web:a:80 +web:b:81");
        let failing = provider("", "+web:a:80 !web:b:81");

        let mut before = None;
        for (now, is_listed) in [
            (Some(&passing), false),
            (Some(&failing), true),
            (Some(&passing), false),
            (Some(&failing), true),
            (None, false),
        ] {
            index.on_change(&Change::new(&name, before, now), 0);
            assert_eq!(index.not_passing(b"own").contains(&*name), is_listed);
            before = now;
        }
    }
}
