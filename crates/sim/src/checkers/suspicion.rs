//! A suspicion that is not refuted ends between its shortest and its longest timeout, on the clock of the node that
//! suspects. Without a confirmation it ends only after the longest. It ends sooner only if enough nodes confirm it, and
//! the node itself has tested the suspect: it has pinged it often, or the suspect's host has refused everything.
//!
//! A node that did not run for a while extends its suspicions by that time and by the length of a probe.

use super::{Change, Checker, PerHost, Scene, Verdict};
use crate::bounds::{least_suspicion, longest_suspicion};
use crate::network::HostId;
use crate::world::Sight;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use villein_core::io::{Action, Input};
use villein_core::member::State;
use villein_core::note::Note;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

#[derive(Debug, Default)]
pub(super) struct Suspicions {
    watchers: PerHost<Suspecting>,
    judged: u64,
}

/// Suspicions of one node.
#[derive(Debug, Default)]
struct Suspecting {
    suspects: BTreeMap<Text, Suspicion>,
    /// Number of members that the node knew after its last input.
    nodes: usize,
    /// Number of members that it knows after the changes that have been weighed so far.
    weighed: usize,
    /// Address whose host refuses a datagram with the present input. The refusal may end a probe, and so begin the
    /// suspicion whose test it already belongs to.
    refuses: Option<SocketAddr>,
}

#[derive(Clone, Copy, Debug)]
struct Suspicion {
    /// Start of the suspicion. All times here are on the clock of the node.
    began: Instant,
    /// Time of the last new accusation, with which the timeout may have started again.
    renewed: Instant,
    /// Least and greatest number of members that were known at the start.
    nodes: (usize, usize),
    /// Time since the start in which the node did not run.
    pause: Duration,
    /// Datagrams that the node has sent to the suspect since.
    asked: u32,
    /// Time at which the suspect's host first refused one.
    refused: Option<Instant>,
}

/// Pings of a test, apart from the one with which it begins.
const PINGS: u32 = 4;

/// Time for which a host must refuse everything.
const REFUSAL: Duration = Duration::from_secs(1);

impl Checker for Suspicions {
    rule!("suspicions end in time");

    fn see(&mut self, scene: &Scene<'_>, sight: &Sight<'_>) -> Verdict {
        match sight {
            Sight::Started(host) => *self.watchers.of(*host) = Suspecting::default(),
            Sight::Action(host, Action::Note(Note::Overslept { late })) => {
                let Some(config) = scene.past.config(*host) else { return Ok(()) };
                for suspicion in self.watchers.of(*host).suspects.values_mut() {
                    suspicion.pause += *late + config.profile.probe_interval;
                }
            }
            Sight::Action(host, Action::Note(Note::SuspicionTimeout { node, confirmations })) => {
                return self.end(scene, *host, node, *confirmations);
            }
            Sight::Action(host, Action::Send { to, .. }) => {
                if let Some(suspicion) = self.about(scene, *host, *to) {
                    suspicion.asked += 1;
                }
            }
            Sight::Input(host, Input::Refused { by }) => {
                let now = scene.clock(*host);
                self.watchers.of(*host).refuses = Some(*by);
                if let Some(suspicion) = self.about(scene, *host, *by) {
                    suspicion.refused.get_or_insert(now);
                }
            }
            Sight::Handled(host) => return self.look(scene, *host),
            _ => {}
        }
        Ok(())
    }

    fn on_acquainted(&mut self, scene: &Scene<'_>) {
        let nodes = scene.running().count();
        for host in scene.running() {
            *self.watchers.of(host) = Suspecting { nodes, weighed: nodes, ..Suspecting::default() };
        }
    }

    fn weigh(&mut self, scene: &Scene<'_>, change: &Change<'_>) -> Verdict {
        let watcher = self.watchers.of(change.of);
        watcher.weighed += usize::from(change.before.is_none());
        watcher.weighed -= usize::from(change.after.is_none());
        if change.after.is_none_or(|after| after.state != State::Suspect) {
            watcher.suspects.remove(change.about);
            return Ok(());
        }
        let now = scene.clock(change.of);
        if let Some(suspicion) = watcher.suspects.get_mut(change.about) {
            suspicion.renewed = now;
            return Ok(());
        }
        let nodes = scene.world.node(change.of).map_or(0, |node| node.standings().count());
        let nodes = (watcher.nodes.min(nodes), watcher.nodes.max(nodes));
        let is_refused = watcher.refuses.is_some_and(|by| scene.names(by) == Some(change.about));
        let (pause, refused) = (Duration::ZERO, is_refused.then_some(now));
        let suspicion = Suspicion { began: now, renewed: now, nodes, pause, asked: 0, refused };
        watcher.suspects.insert(change.about.clone(), suspicion);
        Ok(())
    }
}

impl Suspicions {
    /// Suspicion that a node has of the member at this address.
    fn about(&mut self, scene: &Scene<'_>, host: HostId, addr: SocketAddr) -> Option<&mut Suspicion> {
        let suspects = &mut self.watchers.of(host).suspects;
        if suspects.is_empty() {
            return None;
        }
        suspects.get_mut(scene.names(addr)?)
    }

    /// Checks a suspicion that the node ends because of its timeout.
    fn end(&mut self, scene: &Scene<'_>, host: HostId, node: &Text, confirmations: u32) -> Verdict {
        let Some(config) = scene.past.config(host) else { return Ok(()) };
        self.judged += 1;
        let Some(suspicion) = self.watchers.of(host).suspects.get(node) else {
            return Err(format!("{host:?} marked {node} as failed without suspecting it"));
        };
        let profile = &config.profile;
        let mut least = least_suspicion(profile, suspicion.nodes.0);
        // With this number of confirmations the timeout is shortest. It is short from the start if there are not enough
        // other members to confirm it.
        let wanted = profile.suspicion_mult.saturating_sub(2) as usize;
        if confirmations == 0 && wanted > 0 && suspicion.nodes.0 >= wanted + 2 {
            least *= profile.suspicion_max_timeout_mult;
        }
        let lasted = scene.clock(host).since(suspicion.began);
        // If another host claims the name, a node that has tested the suspect needs no others.
        let is_contested = scene.past.only(node).is_none();
        let quorum = if is_contested { 0 } else { wanted.min(suspicion.nodes.0.saturating_sub(2)) };
        // Five pings divide the time, and nanoseconds have no fifths.
        let silence = profile.failure_after.saturating_sub(profile.probe_interval + Duration::from_nanos(5));
        let is_refused = suspicion.refused.is_some_and(|first| scene.clock(host).since(first) >= REFUSAL);
        let is_tested = (suspicion.asked >= PINGS && lasted >= silence) || is_refused;
        let is_proven = confirmations as usize >= quorum && is_tested && !profile.failure_after.is_zero();
        if lasted < least && !(config.native && is_proven) {
            return Err(format!(
                "{host:?} marked {node} as failed after {lasted:?} and {confirmations} confirmations; the \
                 minimum is {least:?}"
            ));
        }
        Ok(())
    }

    /// Checks whether any suspicion should have ended already.
    fn look(&mut self, scene: &Scene<'_>, host: HostId) -> Verdict {
        let watcher = self.watchers.of(host);
        watcher.nodes = watcher.weighed;
        watcher.refuses = None;
        if watcher.suspects.is_empty() {
            return Ok(());
        }
        let Some(config) = scene.past.config(host) else { return Ok(()) };
        for (name, suspicion) in &watcher.suspects {
            let lasted = scene.clock(host).since(suspicion.renewed);
            // A node does not report that it is late if the delay is shorter than a probe interval.
            let most = longest_suspicion(&config.profile, suspicion.nodes.1)
                + suspicion.pause
                + config.profile.probe_interval;
            if lasted > most {
                return Err(format!(
                    "{host:?} still suspects {name} after {lasted:?}; the maximum is {most:?}"
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::Trial;
    use super::*;
    use villein_core::member::State::{Alive, Suspect};

    #[test]
    fn short_and_endless_suspicions_are_detected() {
        let (mut trial, mut rule) = (Trial::new(&["a", "b", "c", "d"]), Suspicions::default());
        let host = trial.hosts[0];
        let timeout = |trial: &Trial, rule: &mut Suspicions, confirmations| {
            let note = Note::SuspicionTimeout { node: "b".into(), confirmations };
            trial.see(rule, &Sight::Action(host, &Action::Note(&note)))
        };
        assert!(timeout(&trial, &mut rule, 2).is_err(), "nobody was suspected");
        for name in ["a", "b", "c", "d"] {
            trial.weigh(&mut rule, name, None, Some((Alive, 1))).unwrap();
        }
        trial.see(&mut rule, &Sight::Handled(host)).unwrap();
        trial.weigh(&mut rule, "b", Some((Alive, 1)), Some((Suspect, 1))).unwrap();
        trial.pass(Duration::from_secs(2));
        assert!(timeout(&trial, &mut rule, 2).is_err());
        // The node has tested the suspect, if it has asked it often or has been refused for long.
        let (to, tested) = (crate::host::addr(trial.hosts[1]), rule.watchers.of(host).suspects.clone());
        trial.see(&mut rule, &Sight::Input(host, &Input::Refused { by: to })).unwrap();
        assert!(timeout(&trial, &mut rule, 2).is_err());
        trial.pass(Duration::from_millis(1000));
        assert_eq!(timeout(&trial, &mut rule, 2), Ok(()));
        assert!(timeout(&trial, &mut rule, 1).is_err());
        rule.watchers.of(host).suspects = tested;
        let suspicion = rule.watchers.of(host).suspects.values_mut().next().unwrap();
        suspicion.began = suspicion.began + Duration::from_secs(1);
        for sent in 0..PINGS {
            assert!(timeout(&trial, &mut rule, 2).is_err(), "{sent}");
            trial.see(&mut rule, &Sight::Action(host, &Action::Send { to, bytes: b"." })).unwrap();
        }
        assert_eq!(timeout(&trial, &mut rule, 2), Ok(()));
        let suspicion = rule.watchers.of(host).suspects.values_mut().next().unwrap();
        suspicion.asked = 0;
        trial.pass(Duration::from_secs(2));
        assert_eq!(timeout(&trial, &mut rule, 2), Ok(()));
        assert!(timeout(&trial, &mut rule, 0).is_err());
        trial.pass(Duration::from_secs(20));
        assert_eq!(timeout(&trial, &mut rule, 0), Ok(()));
        assert_eq!(trial.see(&mut rule, &Sight::Handled(host)), Ok(()));
        trial.pass(Duration::from_secs(10));
        assert!(trial.see(&mut rule, &Sight::Handled(host)).is_err());
        let late = Duration::from_secs(9);
        trial.see(&mut rule, &Sight::Action(host, &Action::Note(&Note::Overslept { late }))).unwrap();
        assert_eq!(trial.see(&mut rule, &Sight::Handled(host)), Ok(()));
        assert_eq!(rule.judged(), 13);
    }

    /// The refusal that ends a probe also begins the test of the new suspect.
    #[test]
    fn suspicion_after_refusal_counts() {
        let (mut trial, host) = (Trial::new(&["a", "b"]), HostId(0));
        for (by, is_allowed) in [(0, false), (1, true)] {
            let mut rule = Suspicions::default();
            for name in ["a", "b"] {
                trial.weigh(&mut rule, name, None, Some((Alive, 1))).unwrap();
            }
            trial.see(&mut rule, &Sight::Handled(host)).unwrap();
            let refused = Input::Refused { by: crate::host::addr(trial.hosts[by]) };
            trial.see(&mut rule, &Sight::Input(host, &refused)).unwrap();
            trial.weigh(&mut rule, "b", Some((Alive, 1)), Some((Suspect, 1))).unwrap();
            trial.see(&mut rule, &Sight::Handled(host)).unwrap();
            trial.pass(REFUSAL);
            let end = Note::SuspicionTimeout { node: "b".into(), confirmations: 0 };
            assert_eq!(trial.see(&mut rule, &Sight::Action(host, &Action::Note(&end))).is_ok(), is_allowed);
        }
    }
}
