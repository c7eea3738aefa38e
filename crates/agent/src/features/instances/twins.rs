//! Which registrations at one address and port stay side by side as [twins](crate::model::service::twin), and which are replaced.
//!
//! Invariants: the registrations of one instance have the same service, address and port. None is replaced without a record
//! for `doctor`, unless both have come from `villein register`.

use super::Instances;
use super::admission::{has_room, own_size, place};
use super::registration::Registration;
use crate::cx::Cx;
use crate::limits::REPLACED;
use crate::model::service::endpoint::native_id;
use crate::model::service::twin::Twin;
use villein_core::note::Level;
use villein_core::time::Instant;
use villein_sorted::internal::{SortedMap, StableSort};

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
    /// The new one came through the Consul API, without `exact_registrations`.
    SamePlace,
    /// The new one came from `villein register`, for which twins are one instance.
    SameInstance,
    /// Consul would move the check, and leave a twin that is always healthy.
    SameCheck,
    HostFull,
}

impl Cause {
    /// Continues a sentence about the replaced registration.
    pub(crate) fn text(self) -> &'static str {
        match self {
            Cause::SamePlace | Cause::SameInstance => "which had the same service, address and port",
            Cause::SameCheck => "which had the same service, address and port, and a check with the same ID",
            Cause::HostFull => {
                "the oldest with the same service, address and port, because the host is at its limit"
            }
        }
    }
}

impl Instances {
    /// Gives a new registration its instance. Returns the IDs of the others that it replaces.
    pub(super) fn assign_instance(&self, new: &mut Registration, cx: &Cx<'_>) -> SortedMap<String, Cause> {
        let id = new.endpoint().id.clone();
        let is_at_same_place = |old: &&Registration| {
            old.endpoint().service.port == new.endpoint().service.port
                && place(old.endpoint(), cx) == place(new.endpoint(), cx)
        };
        let previous = self.registrations.get(&id).filter(is_at_same_place);
        let others = || self.registrations.values().filter(|old| old.endpoint().id != id);
        // Any number of workers without a port can run on one host.
        let neighbours: Vec<_> =
            others().filter(|old| old.endpoint().service.port > 0).filter(is_at_same_place).collect();

        if previous.is_none() && !(new.sent.is_some() && cx.settings.dynamic.has_exact_registrations) {
            new.twin = Twin::first(&id);
            let cause = if new.sent.is_some() { Cause::SamePlace } else { Cause::SameInstance };
            let replaced = neighbours.into_iter().chain(others().filter(|old| old.twin.instance == id));
            return replaced.map(|old| (old.endpoint().id.clone(), cause)).collect();
        }

        let latest = neighbours.iter().map(|old| &old.twin).max_by_key(|twin| twin.order);
        new.twin = match (previous, latest) {
            (Some(previous), _) => previous.twin.clone(),
            (None, Some(latest)) => Twin { order: latest.order.saturating_add(1), ..latest.clone() },
            (None, None) => Twin::first(&self.free_instance_id(&id)),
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

    /// An ID for the instance of this registration. Its own is taken if it has moved away from twins, which keep that ID.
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

    /// Removes the oldest twins of a registration that has just been inserted, until it fits on this host.
    pub(super) fn make_room(&mut self, id: &str, cx: &Cx<'_>) -> Vec<Registration> {
        let instance = self.registrations[id].twin.instance.clone();
        let twins =
            self.registrations.iter().filter(|(other, old)| *other != id && old.twin.instance == instance);
        let mut twins: Vec<_> = twins.map(|(other, old)| (old.twin.order, other.clone())).collect();
        if twins.is_empty() && instance == id {
            return Vec::new();
        }
        twins.stable_sort();

        let mut size = self.admission.demand(&self.candidates(cx), id, cx);
        let mut removed = Vec::new();
        for (_, oldest) in twins {
            if has_room(size, cx) {
                return removed;
            }
            let old = self.registrations.remove(&oldest).expect("it has just been listed");
            size = size - own_size(&old.rule(true, cx));
            removed.push(old);
        }

        // Under its own ID, it needs one entry of the list instead of two.
        if !has_room(size, cx) {
            let alone = Twin::first(&self.free_instance_id(id));
            self.registrations.get_mut(id).expect("it has been inserted").twin = alone;
        }
        removed
    }

    /// Separates twins that have come apart, as they do if the host has changed its address and only one of them named it.
    pub(super) fn separate_moved_twins(&mut self, cx: &Cx<'_>) {
        let mut places = SortedMap::new();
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
        if self.replacements.len() == REPLACED {
            self.replacements.remove(0);
        }
        self.replacements.push(Replacement {
            old: old_id.clone(),
            new: new.to_owned(),
            cause,
            at: cx.clock.now,
        });
    }
}
