//! Without faults, no node counts a running member as dead, and not even a probe fails.
//!
//! A probe is judged if no fault was at work during it. A death is judged only after the cluster has had time to
//! recover from earlier faults, because until then an old belief may still do harm.

use super::{Change, Checker, PerHost, Scene, Verdict};
use crate::network::HostId;
use crate::world::Sight;
use villein_core::crypto::Keyring;
use villein_core::io::Action;
use villein_core::member::State;
use villein_core::note::Note;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

#[derive(Debug, Default)]
pub(super) struct Accuracy {
    /// Keyring of each process, and the time since which it has these keys. Before that it may not have understood
    /// others.
    keys: PerHost<(Option<Keyring>, Instant)>,
    judged: u64,
}

impl Checker for Accuracy {
    rule!("no false failure without loss or pauses");

    fn see(&mut self, scene: &Scene<'_>, sight: &Sight<'_>) -> Verdict {
        if let Sight::Handled(host) = sight {
            self.notice_keys(scene, *host);
        }
        let Sight::Action(host, Action::Note(Note::ProbeFailed { node } | Note::ProbeOnlyTcp { node })) =
            sight
        else {
            return Ok(());
        };
        let (now, probe) = (scene.world.now(), scene.past.bounds().probe());
        // The longest probe may have begun at the very instant at which a fault has ended, and have lost its ping to it.
        let is_calm = scene.past.is_calm_for(probe + Duration::from_nanos(1), now);
        if !scene.past.bounds().is_swift() || !is_calm {
            return Ok(());
        }
        self.judged += 1;
        match target(scene, node) {
            Some(target)
                if scene.world.host(target).since() + probe <= now
                    && [*host, target].iter().all(|host| self.keys.of(*host).1 + probe <= now)
                    && scene.understand_each_other(*host, target) =>
            {
                Err(format!("{host:?} got no ack from {node}"))
            }
            _ => Ok(()),
        }
    }

    fn weigh(&mut self, scene: &Scene<'_>, change: &Change<'_>) -> Verdict {
        let Change { of, about, after: Some(after), .. } = change else { return Ok(()) };
        if after.state != State::Dead || !scene.is_settled(*of) {
            return Ok(());
        }
        self.judged += 1;
        match target(scene, about) {
            Some(target) if scene.is_settled(target) && scene.understand_each_other(*of, target) => {
                Err(format!("{of:?} considers {about} dead"))
            }
            _ => Ok(()),
        }
    }
}

impl Accuracy {
    fn notice_keys(&mut self, scene: &Scene<'_>, host: HostId) {
        let (keys, since) = self.keys.of(host);
        let now = scene.world.node(host).and_then(|node| node.keyring());
        if keys.as_ref() != now {
            (*keys, *since) = (now.cloned(), scene.world.now());
        }
    }
}

/// Host of the member with this name, if exactly one host has ever had the name and its process is running and not
/// paused.
fn target(scene: &Scene<'_>, name: &Text) -> Option<HostId> {
    let host = scene.past.only(name)?;
    (scene.world.host(host).is_well() && scene.world.host(host).name() == name).then_some(host)
}

#[cfg(test)]
mod tests {
    use super::super::tests::Trial;
    use super::*;
    use crate::world::Deed;
    use villein_core::member::State::{Alive, Dead, Suspect};

    #[test]
    fn false_failure_is_detected() {
        let (mut trial, mut rule) = (Trial::new(&["a", "b", "c"]), Accuracy::default());
        let probe = |trial: &Trial, rule: &mut Accuracy, name: &str| {
            let note = Note::ProbeFailed { node: name.into() };
            trial.see(rule, &Sight::Action(trial.hosts[0], &Action::Note(&note)))
        };
        assert_eq!(probe(&trial, &mut rule, "b"), Ok(()), "it has just been started");
        trial.pass(trial.past.bounds().probe());
        assert!(probe(&trial, &mut rule, "b").is_err());
        assert_eq!(trial.weigh(&mut rule, "b", Some((Suspect, 1)), Some((Dead, 1))), Ok(()));
        trial.pass(trial.past.bounds().agreement());
        assert!(trial.weigh(&mut rule, "b", Some((Suspect, 1)), Some((Dead, 1))).is_err());
        assert_eq!(trial.weigh(&mut rule, "b", Some((Alive, 1)), Some((Suspect, 1))), Ok(()));
        trial.world.act(Deed::Kill(trial.hosts[1]));
        trial.pass(trial.past.bounds().probe());
        assert_eq!(probe(&trial, &mut rule, "b"), Ok(()));
        assert_eq!(trial.weigh(&mut rule, "b", Some((Suspect, 1)), Some((Dead, 1))), Ok(()));
        assert_eq!(rule.judged(), 4);
    }
}
