//! The three Lamport clocks of a node never go back. This holds while it runs, and after a restart compared with its
//! snapshot.

use super::{Checker, PerHost, Scene, Verdict};
use crate::network::HostId;
use crate::world::Sight;
use villein_core::Node;

#[derive(Debug, Default)]
pub(super) struct Clocks {
    shown: PerHost<[u64; 3]>,
    judged: u64,
}

impl Checker for Clocks {
    rule!("Lamport clocks never fall");

    fn see(&mut self, scene: &Scene<'_>, sight: &Sight<'_>) -> Verdict {
        match sight {
            Sight::Started(host) => {
                let kept = scene.restored(*host);
                // A clock is one past the highest time that was seen.
                let least = [kept.clock, kept.event_clock, kept.query_clock].map(|time| time + 1);
                *self.shown.of(*host) = least;
                self.look(scene, *host)
            }
            Sight::Handled(host) => self.look(scene, *host),
            _ => Ok(()),
        }
    }
}

impl Clocks {
    fn look(&mut self, scene: &Scene<'_>, host: HostId) -> Verdict {
        let Some(stats) = scene.world.node(host).map(Node::stats) else { return Ok(()) };
        let before = self.shown.of(host);
        let now = [stats.member_time, stats.event_time, stats.query_time];
        self.judged += 1;
        if now.iter().zip(&*before).any(|(now, before)| now < before) {
            return Err(format!("the clocks of {host:?} went from {before:?} to {now:?}"));
        }
        *before = now;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::Trial;
    use super::*;
    use crate::world::Deed;

    #[test]
    fn clock_reset_is_detected() {
        let mut trial = Trial::with(&["a", "b"], |config| config.snapshot = true);
        let (mut rule, host) = (Clocks::default(), trial.hosts[1]);
        trial.fire(0, "one");
        trial.fire(0, "two");
        assert_eq!(trial.see(&mut rule, &Sight::Handled(host)), Ok(()));
        trial.world.act(Deed::Kill(host));
        trial.world.act(Deed::Start(host));
        trial.pass(std::time::Duration::ZERO);
        assert_eq!(trial.see(&mut rule, &Sight::Started(host)), Ok(()));
        // The loss of a disk is no fault of the node. But this rule is not told of it here, so the clocks seem to go
        // back.
        for deed in [Deed::Kill(host), Deed::LoseDisk(host), Deed::Start(host)] {
            trial.world.act(deed);
        }
        trial.pass(std::time::Duration::ZERO);
        assert!(trial.see(&mut rule, &Sight::Handled(host)).is_err());
        assert_eq!(rule.judged(), 3);
    }
}
