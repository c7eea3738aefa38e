//! A user event reaches every node that is connected when it is fired and stays connected.
//!
//! Gossip misses a few nodes, and push/pulls make up for it within a time limit. Two things hide an event on purpose: a
//! join that ignores old events, and a later event of the same name, if both may be coalesced.

use std::collections::{BTreeMap, BTreeSet};

use super::once::Identity;
use super::{Checker, Scene, Verdict};
use crate::network::HostId;
use crate::world::{Deed, Sight};
use villein_core::command::Command;
use villein_core::io::Action;
use villein_core::member::Event;
use villein_core::text::Text;
use villein_core::time::Instant;

#[derive(Debug, Default)]
pub(super) struct Dissemination {
    /// Events whose time limit has not passed yet.
    spreading: BTreeMap<Identity, Spread>,
    known: BTreeSet<Identity>,
    /// Number of different events with each name.
    names: BTreeMap<Text, usize>,
    judged: u64,
}

/// Event that still spreads, and the nodes that do not have it yet.
#[derive(Debug)]
struct Spread {
    began: Instant,
    /// Nodes without the event, each with the time since which its process runs.
    missing: BTreeMap<HostId, Instant>,
    may_be_merged: bool,
}

impl Checker for Dissemination {
    rule!("an event reaches all who stay connected");

    fn see(&mut self, scene: &Scene<'_>, sight: &Sight<'_>) -> Verdict {
        match sight {
            Sight::Deed(Deed::Tell(host, _, Command::Join { ignore_old: true, .. })) => {
                for spread in self.spreading.values_mut() {
                    spread.missing.remove(host);
                }
            }
            Sight::Action(host, Action::Event(Event::User { ltime, name, payload, coalesce })) => {
                let identity = (*ltime, name.clone(), payload.clone());
                if self.known.insert(identity.clone()) {
                    *self.names.entry(name.clone()).or_default() += 1;
                    self.begin(scene, *host, identity.clone());
                }
                if let Some(spread) = self.spreading.get_mut(&identity) {
                    spread.missing.remove(host);
                    spread.may_be_merged |= coalesce;
                    if spread.missing.is_empty() {
                        self.judged += 1;
                        self.spreading.remove(&identity);
                    }
                }
            }
            Sight::Handled(_) if !self.spreading.is_empty() => return self.look(scene),
            _ => {}
        }
        Ok(())
    }

    fn conclude(&mut self, scene: &Scene<'_>) -> Verdict {
        // Events are left only if this comes before their time is over.
        self.spreading.iter().try_for_each(|(identity, spread)| self.check(scene, identity, spread))
    }
}

impl Dissemination {
    /// Begins to follow an event. The first node that delivers it is its origin.
    fn begin(&mut self, scene: &Scene<'_>, origin: HostId, identity: Identity) {
        if !scene.is_settled(origin) || scene.past.only(scene.world.host(origin).name()).is_none() {
            return;
        }
        // If two hosts have the same name, each is known to only some of the nodes.
        let is_connected = |host: &HostId| {
            scene.is_settled(*host)
                && scene.past.only(scene.world.host(*host).name()).is_some()
                && scene.understand_each_other(origin, *host)
        };
        let missing = scene.running().filter(is_connected);
        let missing = missing.map(|host| (host, scene.world.host(host).since())).collect();
        let spread = Spread { began: scene.world.now(), missing, may_be_merged: false };
        self.spreading.insert(identity, spread);
    }

    fn look(&mut self, scene: &Scene<'_>) -> Verdict {
        let (now, time) = (scene.world.now(), scene.past.bounds().event());
        let is_over = |_: &Identity, spread: &mut Spread| spread.began + time <= now;
        for (identity, spread) in self.spreading.extract_if(.., is_over).collect::<Vec<_>>() {
            self.judged += u64::from(!self.is_excused(scene, &identity.1, &spread));
            self.check(scene, &identity, &spread)?;
        }
        Ok(())
    }

    fn is_excused(&self, scene: &Scene<'_>, name: &Text, spread: &Spread) -> bool {
        let is_hidden = spread.may_be_merged && self.names[name] > 1;
        is_hidden || scene.past.troubled() >= spread.began
    }

    fn check(&self, scene: &Scene<'_>, (ltime, name, _): &Identity, spread: &Spread) -> Verdict {
        let stayed = |(host, since): &(&HostId, &Instant)| {
            let host = scene.world.host(**host);
            host.since() == **since && host.is_well() && !host.is_leaving()
        };
        let missing: Vec<&HostId> = spread.missing.iter().filter(stayed).map(|(host, _)| host).collect();
        if missing.is_empty() || self.is_excused(scene, name, spread) {
            return Ok(());
        }
        Err(format!("'{name}' of time {ltime} has not reached {missing:?}"))
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{Trial, event};
    use super::*;

    #[test]
    fn lost_event_is_detected() {
        let mut trial = Trial::new(&["a", "b", "c"]);
        trial.pass(trial.past.bounds().agreement());
        let mut rule = Dissemination::default();
        let deliver = |trial: &Trial, rule: &mut Dissemination, host: usize, ltime| {
            trial.see(rule, &Sight::Action(trial.hosts[host], &Action::Event(&event(ltime, "x")))).unwrap();
        };
        (0..3).for_each(|host| deliver(&trial, &mut rule, host, 1));
        (0..2).for_each(|host| deliver(&trial, &mut rule, host, 2));
        assert_eq!(trial.see(&mut rule, &Sight::Handled(trial.hosts[0])), Ok(()));
        trial.pass(trial.past.bounds().event());
        assert!(trial.see(&mut rule, &Sight::Handled(trial.hosts[0])).is_err());
        assert_eq!(rule.judged(), 2);
    }

    #[test]
    fn ignored_old_events_are_not_missed() {
        let mut trial = Trial::new(&["a", "b"]);
        trial.pass(trial.past.bounds().agreement());
        let mut rule = Dissemination::default();
        trial.see(&mut rule, &Sight::Action(trial.hosts[0], &Action::Event(&event(1, "x")))).unwrap();
        let join = Command::Join { addrs: Vec::new(), ignore_old: true };
        let id = villein_core::command::CommandId(1);
        trial.see(&mut rule, &Sight::Deed(&Deed::Tell(trial.hosts[1], id, join))).unwrap();
        trial.pass(trial.past.bounds().event());
        assert_eq!(trial.see(&mut rule, &Sight::Handled(trial.hosts[0])), Ok(()));
        assert_eq!(rule.judged(), 1);
    }
}
