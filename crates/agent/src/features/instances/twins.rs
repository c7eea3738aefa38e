//! Which registrations at one address and port stay side by side as [twins](villein_model::service::twin), and which are replaced.
//!
//! Invariants: the registrations of one instance have the same service, address and port. No instance has the ID of a
//! registration outside it, so an ID has one meaning. None is replaced without a record for `doctor`, unless both have come from
//! `villein register`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Instances;
use super::admission::{has_room, place};
use super::registration::Registration;
use crate::cx::Cx;
use crate::cx::effect::Effect;
use crate::limits::REPLACED;
use villein_core::note::Level;
use villein_core::time::Instant;
use villein_model::service::check_state::CheckState;
use villein_model::service::endpoint::native_id;
use villein_model::service::twin::Twin;

/// A registration that another one has removed.
#[derive(Clone, Debug)]
pub(crate) struct Replacement {
    pub(crate) old: String,
    pub(crate) new: String,
    pub(crate) cause: Cause,
    pub(crate) at: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The new one came from `villein register`, for which twins are one instance.
    SameInstance,
    /// Consul would move the check, and leave a twin that is always healthy.
    SameCheck,
    /// The host is at its limit, and the old one fails, or has the same tags as a later one.
    Abandoned,
    /// The host is at its limit, and the old one may well be in use.
    HostFull,
}

impl Cause {
    /// Continues a sentence about the replaced registration.
    pub(crate) fn text(self) -> &'static str {
        match self {
            Cause::SameInstance => "which had the same service, address and port",
            Cause::SameCheck => "which had the same service, address and port, and a check with the same ID",
            Cause::Abandoned => {
                "an abandoned one with the same service, address and port, because the host is at its limit"
            }
            Cause::HostFull => {
                "the oldest with the same service, address and port, because the host is at its limit"
            }
        }
    }
}

impl Instances {
    /// Gives a new registration its instance. Returns the IDs of the others that it replaces.
    pub(super) fn assign_instance(&self, new: &mut Registration, cx: &Cx<'_>) -> BTreeMap<String, Cause> {
        let id = new.endpoint().id.clone();
        let is_at_same_place = |old: &&Registration| have_same_place(old, new, cx);
        let previous = self.registrations.get(&id).filter(is_at_same_place);
        let others = || self.registrations.values().filter(|old| old.endpoint().id != id);
        // Any number of workers without a port can run on one host.
        let neighbours: Vec<_> =
            others().filter(|old| old.endpoint().service.port > 0).filter(is_at_same_place).collect();

        if previous.is_none() && new.sent.is_none() {
            new.twin = Twin::first(&id);
            return neighbours
                .into_iter()
                .map(|old| (old.endpoint().id.clone(), Cause::SameInstance))
                .collect();
        }

        let latest = neighbours.iter().map(|old| &old.twin).max_by_key(|twin| twin.order);
        new.twin = match (previous, latest) {
            (Some(previous), _) => previous.twin.clone(),
            (None, Some(latest)) => Twin { order: latest.order.saturating_add(1), ..latest.clone() },
            (None, None) => Twin::first(&id),
        };
        let shares_check = |old: &&Registration| {
            old.checks.iter().any(|one| new.checks.iter().any(|own| own.spec.id == one.spec.id))
        };
        neighbours
            .into_iter()
            .filter(shares_check)
            .map(|old| (old.endpoint().id.clone(), Cause::SameCheck))
            .collect()
    }

    /// Takes the ID of a registration that is about to be inserted from the twins that have it at another place. Returns the
    /// ID that their instance has now.
    pub(super) fn release_id(&mut self, new: &Registration, cx: &Cx<'_>) -> Option<String> {
        let id = &new.endpoint().id;
        let heir =
            self.oldest_twin(id).filter(|oldest| !have_same_place(oldest, new, cx))?.endpoint().id.clone();
        self.rename_instances(&[(id.clone(), heir.clone())].into());
        Some(heir)
    }

    /// Establishes the invariants for what the previous agent has stored. In release 0.8, twins have kept the ID of a
    /// registration that had moved away.
    pub(super) fn settle_stored_twins(&mut self, cx: &mut Cx<'_>) {
        self.separate_moved_twins(cx);

        let elsewhere = self.registrations.iter().filter(|(id, one)| one.twin.instance != **id);
        let new_ids: BTreeMap<_, _> = elsewhere
            .filter_map(|(id, _)| Some((id.clone(), self.oldest_twin(id)?.endpoint().id.clone())))
            .collect();
        if !new_ids.is_empty() {
            self.rename_instances(&new_ids);
            cx.emit(Effect::Renamed(new_ids));
        }
    }

    fn oldest_twin(&self, instance: &str) -> Option<&Registration> {
        let twins = self.registrations.values().filter(|one| one.twin.instance == instance);
        twins.min_by_key(|one| one.twin.order)
    }

    pub(super) fn rename_instances(&mut self, new_ids: &BTreeMap<String, String>) {
        for one in self.registrations.values_mut() {
            if let Some(new) = new_ids.get(&one.twin.instance) {
                one.twin.instance.clone_from(new);
                one.on_changed();
            }
        }
    }

    /// An ID for the instance of a registration that is separated from its twins, which may still have its own.
    fn free_instance_id(&self, id: &str) -> String {
        let is_free = |instance: &String| {
            self.registrations.iter().all(|(other, old)| other == id || old.twin.instance != *instance)
        };
        let derived = (1..=self.registrations.len()).map(|number| native_id(&format!("{id}/{number}")));
        [id.to_owned()]
            .into_iter()
            .chain(derived)
            .find(is_free)
            .expect("there are more candidates than instances")
    }

    /// Removes twins of a registration that has just been inserted, until it fits on this host.
    pub(super) fn make_room(&mut self, id: &str, cx: &Cx<'_>) -> Vec<(Registration, Cause)> {
        let instance = &self.registrations[id].twin.instance;
        let has_twins =
            self.registrations.iter().any(|(other, old)| other != id && old.twin.instance == *instance);
        if !has_twins && instance == id {
            return Vec::new();
        }

        let candidates = self.candidates(cx);
        let mut size = self.admission.demand(&candidates, id, cx);
        let mut removed = Vec::new();
        if has_room(size, cx) {
            return removed;
        }
        for (twin, cause) in self.dispensable_twins(id) {
            let mut old = self.registrations.remove(&twin).expect("it has just been listed");
            size = size - old.footprint(true, cx).own_size;
            removed.push((old, cause));
            if has_room(size, cx) {
                return removed;
            }
        }

        // Under its own ID, it needs one entry of the list instead of two.
        let new = self.registrations.get_mut(id).expect("it has been inserted");
        new.twin = Twin::first(id);
        new.on_changed();
        removed
    }

    /// The twins of a new registration in the order in which they give way to it, each kind from the oldest. Those that a later
    /// twin repeats come before those that fail, because a failing target may still be wanted.
    fn dispensable_twins(&self, id: &str) -> Vec<(String, Cause)> {
        let new = &self.registrations[id];
        let mut twins: Vec<_> =
            self.registrations.values().filter(|one| one.twin.instance == new.twin.instance).collect();
        twins.retain(|one| one.endpoint().id != id);
        twins.sort_by_key(|one| one.twin.order);

        let mut later_tags = BTreeSet::from([new.client_tags()]);
        let (mut repeated, mut failing, mut in_use) = (Vec::new(), Vec::new(), Vec::new());
        for one in twins.into_iter().rev() {
            let id = one.endpoint().id.clone();
            if !later_tags.insert(one.client_tags()) {
                repeated.push((id, Cause::Abandoned));
            } else if self.failing.contains(&id) {
                failing.push((id, Cause::Abandoned));
            } else {
                in_use.push((id, Cause::HostFull));
            }
        }
        [repeated, failing, in_use].into_iter().flat_map(|kind| kind.into_iter().rev()).collect()
    }

    /// Takes note of the instances that fail. A check that awaits its first result says nothing, as in a burst of registrations.
    pub(super) fn note_failures(&mut self, states: &[Arc<CheckState>]) {
        self.failing =
            states.iter().filter(|state| state.has_failed()).map(|state| state.instance.clone()).collect();
    }

    /// Separates twins that have come apart, as they do if the host has changed its address and only one of them named it.
    fn separate_moved_twins(&mut self, cx: &Cx<'_>) {
        let mut places = BTreeMap::new();
        let mut moved = Vec::new();
        for (id, one) in &self.registrations {
            let own = place(one.endpoint(), cx);
            if *places.entry(one.twin.instance.clone()).or_insert_with(|| own.clone()) != own {
                moved.push(id.clone());
            }
        }

        for id in moved {
            let mut one = self.registrations.remove(&id).expect("it has just been listed");
            let own = place(one.endpoint(), cx);
            let neighbour = self
                .registrations
                .values()
                .find(|other| other.twin.instance != one.twin.instance && place(other.endpoint(), cx) == own);
            one.twin.instance =
                neighbour.map_or_else(|| self.free_instance_id(&id), |other| other.twin.instance.clone());
            one.on_changed();
            self.registrations.insert(id, one);
        }
    }

    pub(super) fn record_replacement(
        &mut self,
        old: &Registration,
        new: &str,
        cause: Cause,
        cx: &mut Cx<'_>,
    ) {
        let old_id = &old.endpoint().id;
        cx.log(Level::Info, "agent", &format!("registration {new} replaces {old_id}, {}", cause.text()));

        // Whoever uses `villein register` expects this.
        if cause == Cause::SameInstance && old.sent.is_none() {
            return;
        }
        // Each cause has its own room, so that harmless replacements cannot end a warning.
        let mut alike = self.replacements.iter().enumerate().filter(|(_, one)| one.cause == cause);
        if let Some((oldest, _)) = alike.next()
            && 1 + alike.count() == REPLACED
        {
            self.replacements.remove(oldest);
        }
        self.replacements.push(Replacement {
            old: old_id.clone(),
            new: new.to_owned(),
            cause,
            at: cx.clock.now,
        });
    }
}

fn have_same_place(one: &Registration, other: &Registration, cx: &Cx<'_>) -> bool {
    one.endpoint().service.port == other.endpoint().service.port
        && place(one.endpoint(), cx) == place(other.endpoint(), cx)
}
