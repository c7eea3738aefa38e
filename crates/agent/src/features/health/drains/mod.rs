//! The drains of this host's services and instances.
//!
//! The drain of a service also covers instances that appear later, so that containers can be replaced during it. A drain
//! waits for a target that is absent, within [`ABSENT_DRAIN`] and [`ABSENT_DRAINS`].
//!
//! Invariant: otherwise a drain ends only by a request, by its timer, or because its target was deliberately removed: from
//! the configuration, by a deregistration, or with its container.

mod registrations;

use std::collections::{BTreeMap, BTreeSet};

use super::saved::{Author, Origin, SavedDrain, SavedService};
use super::timer::{Now, Timer};
use villein_config::entry::service::{ServiceRule, Source};
use villein_core::time::Duration;
use villein_model::drain::{Drain, DrainKind, DrainReason, INSTANCE_MARK, Removal};
use villein_model::service::ServiceName;

/// Time for which the drain of an absent instance or service waits for its return. It covers a working day of maintenance.
const ABSENT_DRAIN: Duration = Duration::from_hours(24);

/// Drains of absent instances, and separately of absent services: as many as a host can lose at once.
const ABSENT_DRAINS: usize = 256;

/// Precedes the name of a service in the snapshot if its drain outlasts its instances.
const LASTING: char = '*';

/// Drains by their targets. A target is the name of a service, or [`INSTANCE_MARK`] and the ID of an instance.
#[derive(Debug, Default)]
pub(super) struct Drains {
    services: BTreeMap<ServiceName, ServiceDrain>,
    instances: BTreeMap<String, SavedDrain>,
}

#[derive(Debug, Default)]
struct ServiceDrain {
    saved: SavedDrain,
    /// Whether the service has had a container or a registration.
    is_lasting: bool,
    /// The name as its instances spell it. Releases before 0.5 need a drain for each.
    spellings: BTreeSet<String>,
}

/// Why a drain has ended by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expiry {
    TimeOver,
    AbsentTooLong,
    TooManyAbsent,
}

/// Whether a target means this instance.
pub(super) fn covers(target: &str, rule: &ServiceRule) -> bool {
    match target.strip_prefix(INSTANCE_MARK) {
        Some(id) => rule.drain_ids().any(|one| one == id),
        None => rule.drained_with().any(|one| ServiceName(target).is(&one.service.name)),
    }
}

/// Whether a drain of this kind takes the instance out of service.
pub(super) fn applies(target: &str, kind: DrainKind, rule: &ServiceRule) -> bool {
    match kind {
        DrainKind::OneRegistration => target.strip_prefix(INSTANCE_MARK) == Some(&rule.endpoint.id),
        DrainKind::Ordinary | DrainKind::ByLoopback => covers(target, rule),
    }
}

impl Drains {
    pub(super) fn restored(saved: &[SavedService]) -> Drains {
        let mut drains = Drains::default();
        for (target, saved) in saved.iter().filter_map(|saved| Some((&saved.name, saved.drain.clone()?))) {
            if let Some(id) = target.strip_prefix(INSTANCE_MARK) {
                drains.instances.insert(id.to_owned(), saved);
                continue;
            }
            let name = target.trim_start_matches(LASTING);
            let service = drains.services.entry(key(name)).or_default();
            // An older release may have drained two spellings for different times.
            let end = |saved: &SavedDrain| saved.drain.until.unwrap_or(i64::MAX);
            if service.spellings.is_empty() || end(&saved) > end(&service.saved) {
                service.saved = saved;
            }
            service.is_lasting |= target.starts_with(LASTING);
            service.spellings.insert(name.to_owned());
        }
        drains
    }

    /// Adds the drains to the results of checks, for the next agent.
    pub(super) fn save(&self, saved: &mut Vec<SavedService>) {
        for (name, drain) in self.iter().chain(self.lasting()) {
            match saved.iter_mut().find(|saved| saved.name == name) {
                Some(saved) => saved.drain = Some(drain),
                None => saved.push(SavedService { name, drain: Some(drain), result: None }),
            }
        }
    }

    /// Takes from a backup what the snapshot's author could not keep. Whatever else the snapshot lacks was ended there.
    pub(super) fn recover(&mut self, backup: Drains, author: Author, configured: &[ServiceRule]) {
        for (id, saved) in backup.instances {
            let is_wanted = match self.instances.get(&id) {
                // The backup has more details of the same drain.
                Some(known) => (known.drain, known.since) == (saved.drain, saved.since),
                None => author == Author::Unknown || saved.absence.is_some(),
            };
            self.instances.extend(is_wanted.then_some((id, saved)));
        }
        for (name, service) in backup.services {
            if let Some(known) = self.services.get_mut(&name) {
                known.is_lasting = true;
            } else if author == Author::Unknown
                && !configured.iter().any(|rule| name.is(&rule.endpoint.service.name))
            {
                self.services.insert(name, service);
            }
        }
    }

    pub(super) fn has(&self, target: &str) -> bool {
        self.kind(target).is_some()
    }

    /// The kind of the drain with this target, if there is one.
    pub(super) fn kind(&self, target: &str) -> Option<DrainKind> {
        match target.strip_prefix(INSTANCE_MARK) {
            Some(id) => Some(self.instances.get(id)?.kind),
            None if self.services.is_empty() => None,
            None => Some(self.services.get(&key(target))?.saved.kind),
        }
    }

    pub(super) fn cover(&self, rule: &ServiceRule) -> bool {
        let is_alone =
            |id: &str| self.instances.get(id).map(|saved| saved.kind == DrainKind::OneRegistration);
        is_alone(&rule.endpoint.id) == Some(true)
            || rule.drain_ids().any(|id| is_alone(id) == Some(false))
            || rule.drained_with().any(|one| self.has(&one.service.name))
    }

    /// Begins or changes a drain. The request has called it `named`, which may be any twin of `target`.
    /// [`follow`](Drains::follow) must come next.
    pub(super) fn set(
        &mut self,
        target: &str,
        named: &str,
        drain: Drain,
        reason: &DrainReason,
        kind: DrainKind,
        now: Now,
    ) {
        // The maintenance of one registration must not put its twins back in service.
        let kind = if kind == DrainKind::OneRegistration { self.kind(target).unwrap_or(kind) } else { kind };
        let new = SavedDrain::new(now);
        let saved = if let Some(id) = target.strip_prefix(INSTANCE_MARK) {
            let mut followed = self.instances.get(id).map_or_default(|known| known.followed(id));
            followed.insert(named.trim_start_matches(INSTANCE_MARK).to_owned());

            let saved = self.instances.entry(id.to_owned()).or_insert(new);
            saved.set_followed(id, followed);
            saved
        } else {
            &mut self
                .services
                .entry(key(target))
                .or_insert(ServiceDrain { saved: new, ..ServiceDrain::default() })
                .saved
        };
        *saved = std::mem::take(saved).renewed(drain, reason, kind, now);
    }

    pub(super) fn end(&mut self, target: &str) {
        match target.strip_prefix(INSTANCE_MARK) {
            Some(id) => drop(self.instances.remove(id)),
            None => drop(self.services.remove(&key(target))),
        }
    }

    pub(super) fn on_removed(&mut self, removal: &Removal) {
        self.instances.retain(|id, saved| match (removal, saved.origin) {
            (Removal::Registration(removed), Origin::Other) => id != removed || saved.absence.is_none(),
            (Removal::Container(removed), Origin::Container((container, _))) => container != *removed,
            _ => true,
        });
    }

    /// Matches the drains with the instances. `complete` has the time once more than the configuration is known.
    pub(super) fn follow<'a>(
        &mut self,
        rules: &(impl Iterator<Item = &'a ServiceRule> + Clone),
        complete: Option<Now>,
    ) {
        let absence =
            |saved: &SavedDrain| saved.absence.or(complete.map(|now| Timer::after(ABSENT_DRAIN, now)));
        self.services.retain(|name, service| {
            let own: Vec<_> = rules.clone().filter(|rule| name.is(&rule.endpoint.service.name)).collect();
            service.is_lasting |= own.iter().any(|rule| rule.source != Source::File);
            if complete.is_some() && !own.is_empty() {
                service.spellings.clear();
            }
            service.spellings.extend(own.iter().map(|rule| rule.endpoint.service.name.clone()));
            service.saved.absence = absence(&service.saved).filter(|_| own.is_empty());
            service.is_lasting || !own.is_empty()
        });
        let follow = |(id, saved): (String, SavedDrain)| {
            let id_of = |rule: &'a ServiceRule| match saved.kind {
                DrainKind::OneRegistration => &*rule.endpoint.id,
                DrainKind::Ordinary | DrainKind::ByLoopback => rule.instance_id(),
            };
            let namesake = rules.clone().find(|rule| id_of(rule) == id);
            let own = match saved.origin {
                Origin::Container(_) => rules.clone().find(|rule| origin(rule) == saved.origin),
                Origin::File | Origin::Other => namesake,
            };
            if let Some(rule) = own {
                return Some((
                    id_of(rule).to_owned(),
                    SavedDrain { origin: origin(rule), absence: None, ..saved },
                ));
            }
            let id = match saved.origin {
                Origin::File => return None,
                // It may have been renamed, so its drain waits under an ID that no instance can have.
                Origin::Container((container, index)) if namesake.is_some() => {
                    format!("{id}~{container:x}.{index}")
                }
                _ => id,
            };
            Some((id, SavedDrain { absence: absence(&saved), ..saved }))
        };
        let mut followed: Vec<_> =
            std::mem::take(&mut self.instances).into_iter().filter_map(follow).collect();
        // A renamed container may meet a drain of its new ID. The later end counts.
        followed.sort_by_key(|(_, saved)| saved.drain.until.unwrap_or(i64::MAX));
        self.instances.extend(followed);

        if complete.is_some() {
            self.follow_registrations(rules);
        }
    }

    /// Runs all timers, and ends the drains that have expired. Returns their targets, and the time until the next one.
    pub(super) fn expire(&mut self, now: Now) -> (Vec<(String, Expiry)>, Option<Duration>) {
        let services = self.services.iter_mut().map(|(name, service)| (name.to_string(), &mut service.saved));
        let mut timers = advance(services, now);
        timers.extend(advance(self.instances.iter_mut().map(|(id, saved)| (target_of(id), saved)), now));
        let mut expired = Vec::new();
        for (_, target, why) in timers.extract_if(.., |(left, ..)| left.is_zero()) {
            self.end(&target);
            expired.push((target, why));
        }
        (expired, timers.into_iter().map(|(left, ..)| left).min())
    }

    /// All drains by their targets, and those of services under each spelling.
    pub(super) fn iter(&self) -> impl Iterator<Item = (String, SavedDrain)> {
        self.of_instances().chain(self.services.values().flat_map(ServiceDrain::spelled))
    }

    fn of_instances(&self) -> impl Iterator<Item = (String, SavedDrain)> {
        self.instances.iter().map(|(id, saved)| (target_of(id), saved.clone()))
    }

    fn lasting(&self) -> impl Iterator<Item = (String, SavedDrain)> {
        let all = self.services.values().filter(|service| service.is_lasting).flat_map(ServiceDrain::spelled);
        all.map(|(name, saved)| (format!("{LASTING}{name}"), saved))
    }
}

impl ServiceDrain {
    fn spelled(&self) -> impl Iterator<Item = (String, SavedDrain)> {
        self.spellings.iter().map(|name| (name.clone(), self.saved.clone()))
    }
}

/// Advances the timers of one kind of drains. Returns the time that each has left, with its target and its meaning.
fn advance<'a>(
    drains: impl Iterator<Item = (String, &'a mut SavedDrain)>,
    now: Now,
) -> Vec<(Duration, String, Expiry)> {
    let (mut timers, mut absent) = (Vec::new(), Vec::new());
    for (target, saved) in drains {
        timers.extend(saved.advance(now).map(|left| (left, target.clone(), Expiry::TimeOver)));
        absent.extend(saved.absence.as_mut().map(|timer| (timer.advance(now), target)));
    }
    absent.sort();
    let excess = absent.drain(..absent.len().saturating_sub(ABSENT_DRAINS));
    timers.extend(excess.map(|(_, target)| (Duration::ZERO, target, Expiry::TooManyAbsent)));
    timers.extend(absent.into_iter().map(|(left, target)| (left, target, Expiry::AbsentTooLong)));
    timers
}

pub(super) fn target_of(id: &str) -> String {
    format!("{INSTANCE_MARK}{id}")
}

fn key(name: &str) -> ServiceName {
    ServiceName(name.to_owned())
}

fn origin(rule: &ServiceRule) -> Origin {
    match rule.source {
        Source::File => Origin::File,
        Source::Container { identity, .. } => Origin::Container(identity),
        Source::Registration => Origin::Other,
    }
}

#[cfg(test)]
mod tests;
