//! The members and instances as clients see them, with the index of the last change of each resource.
//!
//! Indexes are local to this agent. They count on from the time of day in microseconds, so they grow across restarts.
//! Invariant: the index of a [`Topic`] changes whenever its content does, and that of a service at no other time.

use crate::cx::Cx;
use crate::limits::{INDEX_EMPTY_SERVICES, INDEX_PAUSE_PER_MEMBER};
use crate::model::service::endpoint::{self, Endpoint};
use crate::model::service::{SERVICES, State};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use villein_core::internal::catalog::List;
use villein_core::text::Text;
use villein_core::time::Instant;
use villein_rpc::response::Member;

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

#[derive(Debug)]
pub(crate) struct Index {
    /// The highest index so far; 0 before the first [`refresh`](Index::refresh).
    last: u64,
    /// Microseconds that stand in for the fraction of the second, so that two runs within one second differ.
    offset: u64,
    /// The index of every topic that is not in `indexes`.
    floor: u64,
    indexes: BTreeMap<Topic, u64>,
    /// Sorted by name.
    members: Arc<[Member]>,
    lists: BTreeMap<Text, Arc<List>>,
    /// The hosts of each service, by its name in lower case.
    hosts: BTreeMap<String, BTreeSet<Text>>,
    /// The counters of the node and of the catalog at the last refresh.
    seen: [Option<u64>; 2],
    next_refresh: Instant,
    changed: Changed,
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
            offset: 1 + u64::from(u32::from_le_bytes([seed[0], seed[1], seed[2], seed[3]])) % 900_000,
            floor: 0,
            indexes: BTreeMap::new(),
            members: Arc::default(),
            lists: BTreeMap::new(),
            hosts: BTreeMap::new(),
            seen: [None; 2],
            next_refresh: Instant::ORIGIN,
            changed: Changed::default(),
        }
    }

    pub(crate) fn of(&self, topic: &Topic) -> u64 {
        self.indexes.get(topic).copied().unwrap_or(self.floor)
    }

    pub(crate) fn last(&self) -> u64 {
        self.last
    }

    /// Time at which watchers need a refresh or a look at its result, given the counters of the node and of the catalog.
    pub(crate) fn deadline(&self, counters: [u64; 2]) -> Option<Instant> {
        let has_news = self.changed.has_all || !self.changed.topics.is_empty();
        has_news.then_some(Instant::ORIGIN).or((self.seen != counters.map(Some)).then_some(self.next_refresh))
    }

    pub(crate) fn take_changed(&mut self) -> Changed {
        std::mem::take(&mut self.changed)
    }

    /// The members that have not left, sorted by name.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.status != "left")
    }

    pub(crate) fn node(&self, name: &[u8]) -> Option<&Member> {
        find(&self.members, name)
    }

    /// The members that have an instance of this service.
    pub(crate) fn hosts_of(&self, service: &str) -> impl Iterator<Item = &Member> {
        self.hosts.get(service).into_iter().flatten().filter_map(|name| self.node(name))
    }

    /// The instances of a member: those of one service, or all.
    pub(crate) fn endpoints(&self, member: &Member, service: Option<&str>) -> Vec<Endpoint> {
        let is_wanted =
            |name: &[u8]| service.is_none_or(|wanted| name.eq_ignore_ascii_case(wanted.as_bytes()));
        endpoint::with_list(member, self.lists.get(&member.name).map(|list| &**list), is_wanted)
    }

    /// Catches up with the node and the catalog.
    pub(crate) fn refresh(&mut self, cx: &mut Cx<'_>) {
        let now = [cx.node.changes(), cx.lists.changes()].map(Some);
        let before = std::mem::replace(&mut self.seen, now);
        if before == now {
            return;
        }
        let members =
            if before[0] == now[0] { self.members.clone() } else { cx.member_cache.records(cx.node) };
        let old_members = std::mem::replace(&mut self.members, members);
        let mut names = differing(&old_members, &self.members);
        names.extend(
            cx.lists.iter().map(|(name, _)| name).filter(|name| !self.lists.contains_key(*name)).cloned(),
        );
        let is_replaced =
            |(name, old): &(&Text, &Arc<List>)| cx.lists.get(name).is_none_or(|new| !Arc::ptr_eq(old, new));
        names.extend(self.lists.iter().filter(is_replaced).map(|(name, _)| name.clone()));

        let mut topics = BTreeSet::new();
        for name in names {
            let old = find(&old_members, &name).map(|member| (member, self.endpoints(member, None)));
            match cx.lists.get(&name) {
                Some(list) => self.lists.insert(name.clone(), list.clone()),
                None => self.lists.remove(&name),
            };
            self.compare(&name, old, &mut topics);
        }
        self.advance(topics, cx.clock.unix_seconds);
        self.next_refresh = cx.clock.now + INDEX_PAUSE_PER_MEMBER * self.members.len() as u32;
    }

    /// Adds the topics in which a host differs from what it was, and updates the hosts of its services.
    fn compare(&mut self, name: &Text, old: Option<(&Member, Vec<Endpoint>)>, topics: &mut BTreeSet<Topic>) {
        let (old_member, old) = old.unzip();
        let new_member = find(&self.members, name);
        let is_same_node = old_member.map(as_node) == new_member.map(as_node);
        let [old, new] = [old, new_member.map(|member| self.endpoints(member, None))].map(by_service);
        if !is_same_node {
            topics.extend([Topic::Nodes, Topic::Catalog, Topic::All]);
        }
        for service in old.keys().chain(new.keys()) {
            let [before, now] = [&old, &new].map(|all| all.get(service));
            if !is_same_node || before != now {
                topics.extend([Topic::Service(service.clone()), Topic::All]);
            }
            if before.map(|all| without_health(all)) != now.map(|all| without_health(all)) {
                topics.insert(Topic::Catalog);
            }
            let hosts = self.hosts.entry(service.clone()).or_default();
            if now.is_some() {
                hosts.insert(name.clone());
            } else {
                hosts.remove(name);
            }
            if hosts.is_empty() {
                self.hosts.remove(service);
            }
        }
    }

    /// Gives these topics a new index.
    fn advance(&mut self, topics: BTreeSet<Topic>, unix_seconds: i64) {
        let today = u64::try_from(unix_seconds).unwrap_or(0).saturating_mul(1_000_000);
        self.last = (self.last + 1).max(today.saturating_add(self.offset));
        self.indexes.extend(topics.iter().map(|topic| (topic.clone(), self.last)));
        if self.floor == 0 || self.indexes.len() > self.hosts.len() + INDEX_EMPTY_SERVICES {
            self.indexes
                .retain(|topic, _| !matches!(topic, Topic::Service(name) if !self.hosts.contains_key(name)));
            (self.floor, self.changed) = (self.last, Changed { has_all: true, topics: BTreeSet::new() });
        } else {
            self.changed.topics.extend(topics);
        }
    }
}

/// The member with this name, unless it has left.
fn find<'a>(members: &'a [Member], name: &[u8]) -> Option<&'a Member> {
    let at = members.binary_search_by(|member| member.name[..].cmp(name)).ok()?;
    Some(&members[at]).filter(|member| member.status != "left")
}

/// The names of the members that differ between two sorted lists.
fn differing(old: &Arc<[Member]>, new: &Arc<[Member]>) -> BTreeSet<Text> {
    if Arc::ptr_eq(old, new) {
        return BTreeSet::new();
    }
    let changed = new.iter().filter(|member| find(old, &member.name) != Some(member));
    let gone = old.iter().filter(|member| find(new, &member.name).is_none());
    changed.chain(gone).map(|member| member.name.clone()).collect()
}

/// What every instance on a member shows of it.
fn as_node(member: &Member) -> (&[u8], &Text, Vec<(&Text, &Text)>) {
    (&member.addr, &member.status, member.tags.iter().filter(|(name, _)| **name != *SERVICES).collect())
}

fn by_service(endpoints: Option<Vec<Endpoint>>) -> BTreeMap<String, Vec<Endpoint>> {
    let mut services = BTreeMap::<_, Vec<_>>::new();
    for endpoint in endpoints.into_iter().flatten() {
        services.entry(endpoint.service.name.to_ascii_lowercase()).or_default().push(endpoint);
    }
    services
}

fn without_health(endpoints: &[Endpoint]) -> Vec<Endpoint> {
    let mut all = endpoints.to_vec();
    for endpoint in &mut all {
        endpoint.service.state = State::Unknown;
    }
    all
}
