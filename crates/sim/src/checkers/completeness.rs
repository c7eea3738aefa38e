//! After a process has ended, most nodes soon count it as gone, and in the end all nodes do.
//!
//! The rule is applied only if no fault is at work from long before the end of the process until the last check.

use super::{Checker, Scene, Verdict};
use crate::world::Sight;
use villein_core::text::Text;
use villein_core::time::Instant;

#[derive(Debug, Default)]
pub(super) struct Completeness {
    ended: Vec<Ended>,
    judged: u64,
}

#[derive(Clone, Debug)]
struct Ended {
    name: Text,
    at: Instant,
    /// Whether the first check has passed, in which most nodes must count the process as gone.
    is_known: bool,
}

impl Checker for Completeness {
    rule!("who is gone is failed everywhere in time");

    fn see(&mut self, scene: &Scene<'_>, sight: &Sight<'_>) -> Verdict {
        let now = scene.world.now();
        match sight {
            Sight::Started(host) => {
                self.ended.retain(|ended| ended.name != *scene.world.host(*host).name());
            }
            Sight::Ended(host) => {
                let name = scene.world.host(*host).name();
                let is_calm = scene.past.has_recovered(Instant::ORIGIN, now);
                if is_calm && scene.past.only(name).is_some() {
                    self.ended.push(Ended { name: name.clone(), at: now, is_known: false });
                }
            }
            Sight::Handled(_) if !self.ended.is_empty() => return self.look(scene, now),
            _ => {}
        }
        Ok(())
    }
}

impl Completeness {
    fn look(&mut self, scene: &Scene<'_>, now: Instant) -> Verdict {
        let (soon, late) = (scene.past.bounds().detection(), scene.past.bounds().failure());
        self.ended.retain(|ended| scene.past.troubled() < ended.at);
        for ended in &mut self.ended {
            let is_last = ended.at + late <= now;
            if !is_last && (ended.is_known || now < ended.at + soon) {
                continue;
            }
            self.judged += 1;
            ended.is_known = true;
            let sees_it_alive =
                |host| scene.opinion(host, &ended.name).is_some_and(|opinion| opinion.state.is_live());
            let running = scene.running().count();
            let believers = scene.running().filter(|host| sees_it_alive(*host)).count();
            if 2 * believers > running || (is_last && believers > 0) {
                let since = now.since(ended.at);
                return Err(format!(
                    "{believers} of {running} nodes still consider {} alive, {since:?} after it stopped",
                    ended.name
                ));
            }
        }
        self.ended.retain(|ended| now < ended.at + late);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::Trial;
    use super::*;
    use crate::world::Deed;

    #[test]
    fn unnoticed_failure_is_detected() {
        let mut trial = Trial::new(&["a", "b", "c"]);
        trial.pass(trial.past.bounds().agreement());
        let handled = Sight::Handled(trial.hosts[0]);
        // Each of the two rules is told that a process has ended, but the first of these processes still runs.
        let (mut deceived, mut informed) = (Completeness::default(), Completeness::default());
        trial.see(&mut deceived, &Sight::Ended(trial.hosts[1])).unwrap();
        trial.see(&mut informed, &Sight::Ended(trial.hosts[2])).unwrap();
        trial.world.act(Deed::Kill(trial.hosts[2]));
        assert_eq!(trial.see(&mut deceived, &handled), Ok(()));
        trial.pass(trial.past.bounds().detection());
        assert!(trial.see(&mut deceived, &handled).is_err());
        assert_eq!(trial.see(&mut informed, &handled), Ok(()));
        trial.pass(trial.past.bounds().failure());
        assert!(trial.see(&mut deceived, &handled).is_err());
        assert_eq!(trial.see(&mut informed, &handled), Ok(()));
        assert_eq!((deceived.judged(), informed.judged()), (2, 1));
    }
}
