//! A node considers itself alive until its operator asks it to leave.

use super::{Change, Checker, PerHost, Scene, Verdict};
use crate::world::{Deed, Sight};
use villein_core::command::Command;
use villein_core::member::State;

#[derive(Debug, Default)]
pub(super) struct SelfAlive {
    /// Whether an operator has told the host to leave.
    may_leave: PerHost<bool>,
    judged: u64,
}

impl Checker for SelfAlive {
    rule!("no node believes itself gone");

    fn see(&mut self, _: &Scene<'_>, sight: &Sight<'_>) -> Verdict {
        match sight {
            Sight::Started(host) => *self.may_leave.of(*host) = false,
            Sight::Deed(Deed::Leave(host) | Deed::Tell(host, _, Command::Leave)) => {
                *self.may_leave.of(*host) = true;
            }
            _ => {}
        }
        Ok(())
    }

    fn weigh(&mut self, scene: &Scene<'_>, change: &Change<'_>) -> Verdict {
        let Change { of, about, after, .. } = change;
        if scene.past.config(*of).is_none_or(|config| config.name != **about) {
            return Ok(());
        }
        self.judged += 1;
        match after.map(|after| after.state) {
            Some(State::Alive) => Ok(()),
            Some(State::Left) if *self.may_leave.of(*of) => Ok(()),
            _ => Err(format!("{about} has {after:?} for itself")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::Trial;
    use super::*;
    use villein_core::member::State::{Alive, Dead, Left, Suspect};

    #[test]
    fn self_suspicion_is_detected() {
        let (trial, mut rule) = (Trial::new(&["a", "b"]), SelfAlive::default());
        assert_eq!(trial.weigh(&mut rule, "a", None, Some((Alive, 1))), Ok(()));
        for state in [Suspect, Dead, Left] {
            assert!(trial.weigh(&mut rule, "a", Some((Alive, 1)), Some((state, 1))).is_err());
            assert_eq!(trial.weigh(&mut rule, "b", Some((Alive, 1)), Some((state, 1))), Ok(()));
        }
        assert!(trial.weigh(&mut rule, "a", Some((Alive, 1)), None).is_err());
        trial.see(&mut rule, &Sight::Deed(&Deed::Leave(trial.hosts[0]))).unwrap();
        assert_eq!(trial.weigh(&mut rule, "a", Some((Alive, 1)), Some((Left, 1))), Ok(()));
        assert!(trial.weigh(&mut rule, "a", Some((Left, 1)), Some((Dead, 1))).is_err());
        assert_eq!(rule.judged(), 7);
    }
}
