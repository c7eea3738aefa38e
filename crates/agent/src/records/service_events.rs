//! What listeners know of services, and the `service-change` events that bring them up to date with the view.
//!
//! A new agent reports every instance once, and those that have gone since its predecessor reported them. `SNAPSHOT.members`
//! and `SNAPSHOT.catalog` store what that was. Until the view is ready, only the tags of members that have responded count.
//!
//! Invariant: applying the events of all runs in order yields the instances of the view.

use crate::cx::Cx;
use crate::cx::part::Part;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use villein_core::text::Text;
use villein_model::https;
use villein_model::service::changes::Change;
use villein_model::service::{Instance, Provider, Services, State};

/// Instances that are reported to listeners in one turn, so that a start among 100,000 does not stall the agent.
const CATALOG_REPORTED: usize = 500;

#[derive(Debug, Default)]
pub(crate) struct ServiceEvents {
    /// The hosts as this run has last reported them. At rest, these are the view's own.
    reported: BTreeMap<Text, Arc<Provider>>,
    /// What earlier runs have reported of each host, by the files that store it.
    inherited: BTreeMap<Text, Vec<(Provider, Audience)>>,
    /// The hosts that may differ from that.
    backlog: BTreeSet<Text>,
    /// Whether the view has been ready at some time. A later partition does not stop events.
    is_ready: bool,
    pub(crate) unsaved: Unsaved,
}

/// Which parts of [`ServiceEvents::known`] have changed since their files last asked.
#[derive(Debug, Default)]
pub(crate) struct Unsaved {
    pub(crate) tags: UnsavedHosts,
    pub(crate) lists: UnsavedHosts,
    /// Whether the files must keep an instance that has gone; see [`queued_departures`](super::queued_departures).
    pub(crate) must_wait: bool,
}

impl Unsaved {
    /// Whether there is a change that a power loss must not undo.
    pub(crate) fn is_urgent(&self) -> bool {
        [&self.tags, &self.lists].iter().any(|hosts| hosts.has_arrival || hosts.has_drain)
    }
}

#[derive(Debug, Default)]
pub(crate) struct UnsavedHosts {
    pub(crate) names: BTreeSet<Text>,
    /// Whether an instance is new. If a power loss dropped it from the file, a handler would never hear that it is gone.
    pub(super) has_arrival: bool,
    pub(super) has_drain: bool,
}

impl UnsavedHosts {
    pub(crate) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    fn add(&mut self, change: &Change<'_>) {
        self.names.insert(change.name.clone());
        for (old, new) in &change.changed {
            self.has_arrival |= old.is_none();
            self.has_drain |= new.state() == State::Drained;
        }
    }
}

/// The listeners that an event is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Audience {
    All,
    /// The clients of streams, which may have read the members of the snapshot.
    Streams,
}

/// The states of one host between which listeners get events.
#[derive(Debug)]
pub(crate) struct Update {
    name: Text,
    inherited: Vec<(Provider, Audience)>,
    before: Option<Arc<Provider>>,
    now: Option<Arc<Provider>>,
}

impl ServiceEvents {
    pub(super) fn inherit(&mut self, host: Provider, audience: Audience) {
        if !host.is_empty() {
            self.backlog.insert(host.member.name.clone());
            let all = self.inherited.entry(host.member.name.clone()).or_default();
            all.push((host, audience));
            // An instance that is gone is reported from the first that has it, and only a list has its ID.
            all.sort_by_key(|(host, audience)| (host.list().is_none(), *audience != Audience::All));
        }
    }

    pub(crate) fn on_change(&mut self, change: &Change<'_>) {
        let has_instances = [change.before, change.now].into_iter().flatten().any(|host| !host.is_empty());
        if has_instances || self.inherited.contains_key(change.name) {
            self.backlog.insert(change.name.clone());
        }
    }

    #[inline]
    pub(crate) fn on_ready(&mut self, services: &Services) {
        if !std::mem::replace(&mut self.is_ready, true) {
            let hosts = services.providers().map(|host| &host.member.name);
            self.backlog.extend(hosts.chain(self.inherited.keys()).cloned());
        }
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.is_ready
    }

    pub(crate) fn has_backlog(&self) -> bool {
        !self.backlog.is_empty()
    }

    /// The hosts of which listeners may know instances. A name can be repeated.
    pub(crate) fn hosts(&self) -> impl Iterator<Item = &Text> {
        self.inherited.keys().chain(self.reported.keys())
    }

    /// The states of a host that listeners know, the newest last. At most one has a list.
    pub(crate) fn known<'a>(&'a self, name: &Text) -> impl Iterator<Item = &'a Provider> + use<'a> {
        let inherited = self.inherited.get(name).into_iter().flatten();
        let inherited = inherited.filter(|(_, audience)| *audience == Audience::All).map(|(host, _)| host);
        inherited.chain(self.reported.get(name).map(|host| &**host))
    }

    /// Takes as much of the backlog as one turn may report. The caller must [`report`](ServiceEvents::report) each update.
    pub(crate) fn take_updates(&mut self, cx: &Cx<'_>) -> Vec<Update> {
        let (mut updates, mut work) = (Vec::new(), 0);
        while work < CATALOG_REPORTED
            && let Some(name) = self.backlog.pop_first()
        {
            if self.is_ready || self.has_responded(&name, cx) {
                let update = self.update(name, cx);
                work += 1 + update.old().chain(update.now.as_deref()).map(Provider::len).sum::<usize>();
                updates.push(update);
            }
        }
        updates
    }

    /// Returns the events of an update in order, and marks the files that it outdates.
    pub(crate) fn report<'a>(&mut self, update: &'a Update) -> Vec<(Instance<'a>, Audience)> {
        let change = Change::new(&update.name, update.before.as_deref(), update.now.as_deref());
        if update.changes(Provider::tag) {
            self.unsaved.tags.add(&change);
        }
        if update.changes(Provider::list) {
            self.unsaved.lists.add(&change);
        }
        update.events(&change)
    }

    /// Whether this run knows more of a member than the snapshot does.
    fn has_responded(&self, name: &Text, cx: &Cx<'_>) -> bool {
        self.reported.contains_key(name)
            || !cx.node.awaits(name) && cx.node.member(name).is_some_and(|member| member.status.is_here())
    }

    fn update(&mut self, name: Text, cx: &Cx<'_>) -> Update {
        // Only reported hosts are stored, and a failed host must keep its scheme when this agent restarts.
        let is_kept =
            |host: &Provider| host.instances().next().is_some() || https::ports(host).next().is_some();
        let mut now = cx.services.provider(&name).filter(|host| is_kept(host)).cloned();
        let mut inherited = self.inherited.remove(&name).unwrap_or_default();
        if !self.is_ready {
            now = now.map(|host| Arc::new(host.without_list()));
            self.inherited
                .insert(name.clone(), inherited.extract_if(.., |(host, _)| host.list().is_some()).collect());
        }

        let before = match now.clone().filter(|host| !host.is_empty()) {
            Some(host) => self.reported.insert(name.clone(), host),
            None => self.reported.remove(&name),
        };
        Update { name, inherited, before, now }
    }
}

impl Part for ServiceEvents {
    type Peers<'a> = ();
}

impl Update {
    fn events<'a>(&'a self, change: &Change<'a>) -> Vec<(Instance<'a>, Audience)> {
        let mut events: Vec<(Instance<'_>, Audience)> = Vec::new();
        for (host, audience) in &self.inherited {
            for gone in Change::new(&self.name, Some(host), self.now.as_deref()).gone() {
                // What this run has reported at that place has replaced it.
                let reported = self.before.iter().flat_map(|host| host.instances());
                if !events.iter().map(|(earlier, _)| *earlier).chain(reported).any(|other| other.is_at(gone))
                {
                    events.push((gone, *audience));
                }
            }
        }
        // A listener that ignores case takes a `gone` in an earlier spelling for that of the present instance.
        let is_hit = |one: &Instance<'_>| {
            events.iter().any(|(gone, _)| gone.addr() == one.addr() && gone.service() == one.service())
                && !change.events().any(|event| event.is_at(*one))
        };
        let present = self.now.iter().flat_map(|host| host.instances()).take_while(|_| !events.is_empty());
        let repeated: Vec<_> = present.filter(is_hit).collect();
        events.extend(change.events().chain(repeated).map(|event| (event, Audience::All)));
        events
    }

    fn old(&self) -> impl Iterator<Item = &Provider> {
        let inherited = self.inherited.iter().filter(|(_, audience)| *audience == Audience::All);
        inherited.map(|(host, _)| host).chain(self.before.as_deref())
    }

    /// Whether a file that stores this part of the host, and its address, is outdated.
    fn changes<T: PartialEq>(&self, part: fn(&Provider) -> Option<&T>) -> bool {
        let stored = |host| part(host).map(|part| (part, host.member.addr.ip()));
        self.old().find_map(stored) != self.now.as_deref().and_then(stored)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein_model::service::testing::{provider, shown};

    #[test]
    fn late_gone_is_never_the_last_event_of_a_present_instance() {
        for (listed, before, now, expected) in [
            ("-web:web:80", "-web:80", "-web:80", ""),
            ("-web:web:80", "-WEB:80", "-WEB:80", "web gone, WEB drained"),
            ("-web:web:80", "-WEB:80", "+WEB:80", "web gone, WEB healthy"),
            ("-web:web:81", "-WEB:80", "-WEB:80", "web gone"),
        ] {
            let [before, now] = [before, now].map(|tag| Some(Arc::new(provider(tag, ""))));
            let inherited = vec![(provider("", listed), Audience::All)];
            let update = Update { name: "h".into(), inherited, before, now };
            let events = ServiceEvents::default().report(&update);
            assert_eq!(shown(events.into_iter().map(|(event, _)| event)), expected);
        }
    }
}
