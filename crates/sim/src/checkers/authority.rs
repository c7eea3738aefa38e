//! Only a node itself raises its incarnation: an incarnation that others know of it was once its own.

use std::collections::BTreeMap;

use super::{Change, Checker, Scene, Verdict};
use villein_core::text::Text;

#[derive(Debug, Default)]
pub(super) struct Authority {
    /// Highest incarnation that a process of this name ever had.
    highest: BTreeMap<Text, u32>,
    judged: u64,
}

impl Checker for Authority {
    rule!("only the subject raises its incarnation");

    fn weigh(&mut self, scene: &Scene<'_>, change: &Change<'_>) -> Verdict {
        let Change { of, about, after: Some(after), .. } = change else { return Ok(()) };
        if scene.past.config(*of).is_some_and(|config| config.name == **about) {
            let highest = self.highest.entry((*about).clone()).or_default();
            *highest = after.incarnation.max(*highest);
            return Ok(());
        }
        self.judged += 1;
        match self.highest.get(*about) {
            Some(highest) if after.incarnation <= *highest => Ok(()),
            Some(highest) => Err(format!(
                "{of:?} has {after:?} for {about}, whose own incarnation never exceeded {highest}"
            )),
            None => Err(format!("{of:?} has {after:?} for {about}, which never existed")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::Trial;
    use super::*;
    use villein_core::member::State::{Alive, Suspect};

    #[test]
    fn foreign_incarnation_is_detected() {
        let (trial, mut rule) = (Trial::new(&["a", "b"]), Authority::default());
        assert!(trial.weigh(&mut rule, "b", None, Some((Alive, 1))).is_err());
        assert_eq!(trial.weigh_of(1, &mut rule, "b", None, Some((Alive, 2))), Ok(()));
        assert_eq!(trial.weigh(&mut rule, "b", None, Some((Alive, 1))), Ok(()));
        assert_eq!(trial.weigh(&mut rule, "b", Some((Alive, 1)), Some((Suspect, 2))), Ok(()));
        assert!(trial.weigh(&mut rule, "b", Some((Alive, 1)), Some((Suspect, 3))).is_err());
        assert_eq!(rule.judged(), 4);
    }
}
