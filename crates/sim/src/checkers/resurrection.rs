//! A node that counts a member as gone counts it as alive again only at a higher incarnation than any at which it knew
//! the member. This holds until the node forgets the member.

use std::collections::BTreeMap;

use super::{Change, Checker, PerHost, Scene, Verdict};
use crate::world::Sight;
use villein_core::text::Text;

#[derive(Debug, Default)]
pub(super) struct Resurrection {
    /// For each observing node, the highest incarnation that it has known of each member that it counts as gone.
    gone: PerHost<BTreeMap<Text, u32>>,
    judged: u64,
}

impl Checker for Resurrection {
    rule!("nobody rises again without a higher incarnation");

    fn see(&mut self, _: &Scene<'_>, sight: &Sight<'_>) -> Verdict {
        if let Sight::Started(host) = sight {
            self.gone.of(*host).clear();
        }
        Ok(())
    }

    fn weigh(&mut self, scene: &Scene<'_>, change: &Change<'_>) -> Verdict {
        let Change { of, about, before, after } = change;
        let gone = self.gone.of(*of);
        let Some(after) = after else {
            gone.remove(*about);
            return Ok(());
        };
        let highest = gone.remove(*about);
        if !after.state.is_live() {
            let known = before.map_or(0, |before| before.incarnation);
            gone.insert((*about).clone(), highest.unwrap_or(0).max(known).max(after.incarnation));
            return Ok(());
        }
        let Some(highest) = highest.filter(|_| scene.past.only(about).is_some()) else { return Ok(()) };
        self.judged += 1;
        if after.incarnation <= highest {
            return Err(format!(
                "{of:?} considered {about} gone at incarnation {highest}, and now has {after:?}"
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::Trial;
    use super::*;
    use villein_core::member::State::{Alive, Dead, Suspect};

    #[test]
    fn return_without_higher_incarnation_is_detected() {
        let (trial, mut rule) = (Trial::new(&["a", "b"]), Resurrection::default());
        let mut weigh = |before, after| trial.weigh(&mut rule, "b", before, after);
        assert_eq!(weigh(Some((Suspect, 5)), Some((Dead, 5))), Ok(()));
        assert_eq!(weigh(Some((Dead, 5)), Some((Alive, 6))), Ok(()));
        assert_eq!(weigh(Some((Alive, 7)), Some((Dead, 7))), Ok(()));
        // The rule remembers the highest incarnation, even if a fault makes the node accept a lower one.
        assert_eq!(weigh(Some((Dead, 7)), Some((Dead, 3))), Ok(()));
        assert!(weigh(Some((Dead, 3)), Some((Alive, 4))).is_err());
        assert_eq!(weigh(Some((Dead, 7)), None), Ok(()));
        assert_eq!(weigh(None, Some((Alive, 1))), Ok(()));
        assert_eq!(rule.judged(), 2);
    }
}
