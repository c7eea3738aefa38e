//! The index of the last change of each node, instance and check. Clients such as `consul watch` compare whole responses.
//!
//! Invariant: the index of an entry changes only with that entry. One that has never changed costs no memory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use villein_core::text::Text;
use villein_model::out_of_service::OutOfService;
use villein_model::service::changes::Change;
use villein_model::service::check_state::CheckState;
use villein_model::service::{Instance, State};
use villein_model::tags::is_reserved;
use xxhash_rust::xxh64::xxh64;

#[derive(Debug, Default)]
pub(crate) struct Entries {
    /// The index of everything that has not changed since the first request.
    pub(super) first: u64,
    /// By host, and by the fingerprint of a [`Part`].
    hosts: BTreeMap<Text, Arc<BTreeMap<u64, u64>>>,
    /// The checks of this host with their indexes, by the ID of their instance.
    own: Arc<BTreeMap<String, Vec<(Arc<CheckState>, u64)>>>,
}

/// An entry that belongs to a host. Instances are named by their IDs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Part<'a> {
    Node,
    Liveness,
    NodeMaintenance,
    NodeWarning,
    Instance(&'a str),
    Verdict(&'a str),
    Maintenance(&'a str),
}

/// An instance of this host whose checks differ. It has none any more if it has gone.
#[derive(Debug)]
pub(super) struct ChangedChecks<'a> {
    instance: String,
    now: &'a [Arc<CheckState>],
}

impl Part<'_> {
    fn key(self) -> u64 {
        match self {
            Part::Node => 0,
            Part::Liveness => 1,
            Part::NodeMaintenance => 2,
            Part::NodeWarning => 3,
            Part::Instance(id) => xxh64(id.as_bytes(), 0),
            Part::Verdict(id) => xxh64(id.as_bytes(), 1),
            Part::Maintenance(id) => xxh64(id.as_bytes(), 2),
        }
    }
}

impl Entries {
    /// The present entries of these hosts. They share their memory until a host changes.
    pub(crate) fn snapshot<'a>(&self, hosts: impl Iterator<Item = &'a Text>) -> Entries {
        let hosts = hosts.filter_map(|host| Some((host.clone(), self.hosts.get(host)?.clone()))).collect();
        Entries { first: self.first, hosts, own: self.own.clone() }
    }

    pub(crate) fn of(&self, host: &Text, part: Part<'_>) -> u64 {
        self.hosts.get(host).and_then(|parts| parts.get(&part.key())).copied().unwrap_or(self.first)
    }

    /// The checks of an instance on this host, or with an empty ID those of the host, each with its index.
    pub(crate) fn own_checks(&self, instance: &str) -> impl Iterator<Item = (&CheckState, u64)> + use<'_> {
        self.own.get(instance).into_iter().flatten().map(|(state, index)| (&**state, self.first.max(*index)))
    }

    pub(super) fn on_change(&mut self, change: &Change<'_>, index: u64) {
        let Some(now) = change.now.map(|host| &host.member) else {
            return drop(self.hosts.remove(change.name));
        };
        let parts = Arc::make_mut(self.hosts.entry(change.name.clone()).or_default());
        for id in change.removed.iter().map(|old| old.id()) {
            for part in [Part::Instance(id), Part::Verdict(id), Part::Maintenance(id)] {
                parts.remove(&part.key());
            }
        }
        let mut mark = |part: Part<'_>, differs: bool| parts.extend(differs.then(|| (part.key(), index)));
        let before = change.before.map(|host| &host.member);
        mark(
            Part::Node,
            before.is_none_or(|old| {
                let [old_tags, new_tags] =
                    [old, now].map(|host| host.tags.iter().filter(|(name, _)| !is_reserved(name)));
                old.addr.ip() != now.addr.ip() || old_tags.ne(new_tags)
            }),
        );
        mark(Part::Liveness, before.is_none_or(|old| old.status != now.status));
        mark(
            Part::NodeMaintenance,
            before.is_none_or(|old| OutOfService::of(&old.tags) != OutOfService::of(&now.tags)),
        );
        mark(Part::NodeWarning, change.is_of_host_warning());
        for (old, new) in &change.changed {
            // A check shows the tags of its instance, so its index is at least that of the instance.
            mark(Part::Instance(new.id()), old.is_none_or(|old| !old.is_defined_as(*new)));
            let Some(old) =
                old.filter(|old| old.state() != new.state() || old.definition() != new.definition())
            else {
                continue;
            };
            let is_drained = |one: Instance<'_>| one.state() == State::Drained;
            mark(Part::Verdict(new.id()), old.endpoint().verdict() != new.endpoint().verdict());
            mark(Part::Maintenance(new.id()), is_drained(*new) && !is_drained(old));
        }
    }

    fn find(&self, state: &CheckState) -> Option<&(Arc<CheckState>, u64)> {
        self.own.get(&state.instance)?.iter().find(|(old, _)| old.is_like(state))
    }

    /// The instances that have other checks now. The states of one instance follow each other.
    pub(super) fn changed_checks<'a>(&self, states: &'a [Arc<CheckState>]) -> Vec<ChangedChecks<'a>> {
        let mut changed = Vec::new();
        let mut remaining = 0;
        for now in states.chunk_by(|one, other| one.instance == other.instance) {
            let instance = &now[0].instance;
            let before = self.own.get(instance).map_or_default(Vec::as_slice);
            remaining += usize::from(!before.is_empty());
            if before.len() != now.len() || before.iter().zip(now).any(|((old, _), new)| !old.is_like(new)) {
                changed.push(ChangedChecks { instance: instance.clone(), now });
            }
        }

        if remaining < self.own.len() {
            let present: BTreeSet<&String> = states.iter().map(|state| &state.instance).collect();
            let gone = self.own.keys().filter(|instance| !present.contains(instance));
            changed.extend(gone.map(|instance| ChangedChecks { instance: instance.clone(), now: &[] }));
        }
        changed
    }

    /// The services that an instance belongs to before and after its change.
    pub(super) fn services_of<'a>(&'a self, changed: &'a ChangedChecks<'a>) -> impl Iterator<Item = &'a str> {
        let before = self.own_checks(&changed.instance).map(|(state, _)| state);
        before.chain(changed.now.iter().map(|state| &**state)).map(|state| &*state.service)
    }

    pub(super) fn on_checks(&mut self, changed: Vec<ChangedChecks<'_>>, index: u64) {
        for ChangedChecks { instance, now } in changed {
            let indexed =
                |state: &Arc<CheckState>| self.find(state).cloned().unwrap_or_else(|| (state.clone(), index));
            let checks: Vec<_> = now.iter().map(indexed).collect();

            let own = Arc::make_mut(&mut self.own);
            if checks.is_empty() {
                own.remove(&instance);
            } else {
                own.insert(instance, checks);
            }
        }
    }
}
