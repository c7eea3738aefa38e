//! The incarnation that a node knows of a member never falls.
//!
//! A name that several hosts have had is exempt: after a member has left or been dead for long, another host may take
//! its name and begin with a low incarnation.

use super::{Change, Checker, Scene, Verdict};

#[derive(Debug, Default)]
pub(super) struct Incarnations {
    judged: u64,
}

impl Checker for Incarnations {
    rule!("incarnations never fall");

    fn weigh(&mut self, scene: &Scene<'_>, change: &Change<'_>) -> Verdict {
        let Change { of, about, before: Some(before), after: Some(after) } = change else { return Ok(()) };
        if scene.past.only(about).is_none() {
            return Ok(());
        }
        self.judged += 1;
        if after.incarnation < before.incarnation {
            return Err(format!("{of:?} had {before:?} for {about}, and now has {after:?}"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::Trial;
    use super::*;
    use villein_core::member::State::{Alive, Left, Suspect};

    #[test]
    fn lower_incarnation_is_detected() {
        let (trial, mut rule) = (Trial::new(&["a", "b", "c", "c"]), Incarnations::default());
        assert_eq!(trial.weigh(&mut rule, "b", Some((Suspect, 5)), Some((Alive, 6))), Ok(()));
        assert_eq!(trial.weigh(&mut rule, "b", Some((Left, 5)), None), Ok(()));
        assert_eq!(trial.weigh(&mut rule, "c", Some((Left, 5)), Some((Alive, 1))), Ok(()));
        assert!(trial.weigh(&mut rule, "b", Some((Alive, 6)), Some((Suspect, 5))).is_err());
        assert_eq!(rule.judged(), 2);
    }
}
