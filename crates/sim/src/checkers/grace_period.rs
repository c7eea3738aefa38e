//! A member that falls silent is not called failed before its time: a process that is frozen, or a host that has lost its
//! power, has the time that all nodes forgive; a process that was killed has the time to start again.
//!
//! The rule is applied only if the network was calm, and nobody suspected the member, when it fell silent.

use std::collections::BTreeMap;

use super::{Change, Checker, Scene, Verdict};
use crate::host::Drift;
use crate::world::{Deed, Sight};
use villein_core::member::State;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

/// Time for which a host must refuse everything before its process counts as gone.
const REFUSAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct GracePeriod {
    /// Members that are silent, each with the time from which on it may be called failed.
    silent: BTreeMap<Text, Instant>,
    /// Last time at which a fault of the network was at work.
    stormy: Instant,
    judged: u64,
}

impl Checker for GracePeriod {
    rule!("a short silence is forgiven");

    fn see(&mut self, scene: &Scene<'_>, sight: &Sight<'_>) -> Verdict {
        let now = scene.world.now();
        if !scene.world.network().is_calm(now) {
            self.stormy = now;
            self.silent.clear();
        }
        let Sight::Deed(Deed::Pause(host) | Deed::Unplug(host, _) | Deed::Kill(host)) = sight else {
            if let Sight::Started(host) | Sight::Deed(Deed::Resume(host)) = sight {
                self.silent.remove(scene.world.host(*host).name());
            }
            return Ok(());
        };
        let (name, way) = (scene.world.host(*host).name(), scene.world.network().longest_way());
        // Once a frozen process is killed, its host refuses everything.
        if matches!(sight, Sight::Deed(Deed::Kill(_)))
            && scene.world.host(*host).is_paused()
            && let Some(until) = self.silent.get_mut(name)
        {
            *until = (now + REFUSAL.saturating_sub(way)).min(*until);
        }
        let is_trusted = |other| scene.opinion(other, name).is_none_or(|known| known.state == State::Alive);
        let was_healthy = scene.world.host(*host).is_well() && scene.past.only(name).is_some();
        if !was_healthy || self.stormy + scene.past.bounds().probe() > now || !scene.running().all(is_trusted)
        {
            return Ok(());
        }
        let configs = scene.running().filter_map(|other| Some((other, scene.past.config(other)?)));
        let least = configs.map(|(other, config)| {
            let Drift(drift) = scene.world.host(other).drift;
            config.profile.failure_after.mul_f64(1.0 - f64::from(drift.unsigned_abs()) * 2e-6)
        });
        let forgiven = least.min().unwrap_or_default();
        let time = if matches!(sight, Sight::Deed(Deed::Kill(_))) { forgiven.min(REFUSAL) } else { forgiven };
        // A ping that is under way goes unanswered too.
        self.silent.insert(name.clone(), now + time.saturating_sub(way));
        Ok(())
    }

    fn weigh(&mut self, scene: &Scene<'_>, change: &Change<'_>) -> Verdict {
        if change.after.is_none_or(|after| after.state != State::Dead) {
            return Ok(());
        }
        let Some(until) = self.silent.get(change.about) else { return Ok(()) };
        self.judged += 1;
        let now = scene.world.now();
        if now < *until {
            let early = until.since(now);
            return Err(format!("{:?} marked {} as failed {early:?} too early", change.of, change.about));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::Trial;
    use super::*;
    use villein_core::member::State::{Dead, Suspect};

    #[test]
    fn premature_failure_is_detected() {
        let (mut trial, mut rule) = (Trial::new(&["a", "b", "c", "d"]), GracePeriod::default());
        trial.pass(trial.past.bounds().probe());
        let dies = |trial: &Trial, rule: &mut GracePeriod, name| {
            trial.weigh(rule, name, Some((Suspect, 1)), Some((Dead, 1)))
        };
        let deeds =
            [Deed::Pause(trial.hosts[1]), Deed::Unplug(trial.hosts[2], 0), Deed::Kill(trial.hosts[3])];
        for deed in &deeds {
            trial.see(&mut rule, &Sight::Deed(deed)).unwrap();
        }
        for (millis, too_early) in [(900, ["b", "c", "d"].as_slice()), (200, &["b", "c"]), (1500, &[])] {
            trial.pass(Duration::from_millis(millis));
            for name in ["b", "c", "d"] {
                assert_eq!(
                    dies(&trial, &mut rule, name).is_err(),
                    too_early.contains(&name),
                    "{millis} {name}"
                );
            }
        }
        trial.see(&mut rule, &Sight::Deed(&Deed::Resume(trial.hosts[1]))).unwrap();
        assert_eq!((dies(&trial, &mut rule, "b"), rule.judged()), (Ok(()), 9));
    }

    #[test]
    fn frozen_process_that_is_killed_has_only_the_time_to_start_again() {
        let (mut trial, mut rule) = (Trial::new(&["a", "b"]), GracePeriod::default());
        trial.pass(trial.past.bounds().probe());
        trial.see(&mut rule, &Sight::Deed(&Deed::Pause(trial.hosts[1]))).unwrap();
        trial.world.act(Deed::Pause(trial.hosts[1]));
        trial.pass(Duration::from_millis(100));
        trial.see(&mut rule, &Sight::Deed(&Deed::Kill(trial.hosts[1]))).unwrap();
        for (millis, is_too_early) in [(900, true), (200, false)] {
            trial.pass(Duration::from_millis(millis));
            let verdict = trial.weigh(&mut rule, "b", Some((Suspect, 1)), Some((Dead, 1)));
            assert_eq!(verdict.is_err(), is_too_early, "{millis}");
        }
    }
}
