//! Within one incarnation, other nodes see a node first as alive, then as suspect, then as dead or left, and never in
//! the opposite direction.

use super::{Change, Checker, Scene, Verdict};
use villein_core::member::State;

#[derive(Debug, Default)]
pub(super) struct Succession {
    judged: u64,
}

impl Checker for Succession {
    rule!("within an incarnation: alive, suspect, dead or left");

    fn weigh(&mut self, scene: &Scene<'_>, change: &Change<'_>) -> Verdict {
        let Change { of, about, before: Some(before), after: Some(after) } = change else { return Ok(()) };
        // Another node with the same name and its own address may follow.
        if before.incarnation != after.incarnation || scene.past.only(about).is_none() {
            return Ok(());
        }
        self.judged += 1;
        let is_legal = match before.state {
            State::Alive => true,
            State::Suspect => matches!(after.state, State::Dead | State::Left),
            State::Dead | State::Left => false,
        };
        if is_legal {
            Ok(())
        } else {
            Err(format!("{of:?} had {before:?} for {about}, and now has {after:?}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::Trial;
    use super::*;
    use villein_core::member::State::{Alive, Dead, Left, Suspect};

    #[test]
    fn state_regression_is_detected() {
        let (trial, mut rule) = (Trial::new(&["a", "b"]), Succession::default());
        let mut step = |before, after| trial.weigh(&mut rule, "b", Some((before, 3)), Some((after, 3)));
        for (before, after) in
            [(Alive, Suspect), (Alive, Dead), (Alive, Left), (Suspect, Dead), (Suspect, Left)]
        {
            assert_eq!(step(before, after), Ok(()));
        }
        for (before, after) in [(Suspect, Alive), (Dead, Alive), (Dead, Suspect), (Left, Alive), (Dead, Left)]
        {
            assert!(step(before, after).is_err(), "{before:?} to {after:?}");
        }
        assert_eq!(trial.weigh(&mut rule, "b", Some((Dead, 3)), Some((Alive, 4))), Ok(()));
        assert_eq!(rule.judged(), 10);
    }
}
