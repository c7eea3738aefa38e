//! A host that returns makes the majority report no member that it can reach.
//!
//! The rule needs a world in which the absence of a minority is the only fault. Serf's agents do not keep it, so the absent
//! hosts must not behave like them. One in the majority suspects whomever a returning host holds for dead, and nothing tells
//! it if gossip has not brought it the refutation. That verdict of its own is excused, but not a node that adopts it.

use super::{Change, Checker, Scene, Verdict};
use crate::network::HostId;
use crate::world::Sight;
use villein_core::io::Action;
use villein_core::member::State;
use villein_core::note::Note;
use villein_core::text::Text;

#[derive(Debug)]
pub(crate) struct Returns {
    /// The hosts that run and reach each other all the time.
    majority: Vec<HostId>,
    /// The member whose suspicion has just run out on a host that behaves like Serf's agent.
    excused: Option<Text>,
    judged: u64,
}

impl Returns {
    pub(crate) fn new(majority: Vec<HostId>) -> Returns {
        Returns { majority, excused: None, judged: 0 }
    }

    fn applies(&self, scene: &Scene<'_>, host: HostId, about: &Text) -> bool {
        self.excused.as_ref() != Some(about)
            && self.majority.contains(&host)
            && scene.past.only(about).is_some_and(|one| self.majority.contains(&one))
    }
}

impl Checker for Returns {
    rule!("no returning host makes the majority report a member that it can reach");

    /// The Serf layer can also learn of a failure from the state of another node.
    fn see(&mut self, scene: &Scene<'_>, sight: &Sight<'_>) -> Verdict {
        match sight {
            Sight::Action(host, Action::Note(Note::SuspicionTimeout { node, .. }))
                if scene.past.config(*host).is_some_and(|config| !config.native)
                    && has_missed_refutation(scene, *host, node) =>
            {
                self.excused = Some(node.clone());
                Ok(())
            }
            Sight::Handled(_) => {
                self.excused = None;
                Ok(())
            }
            Sight::Action(host, Action::Note(Note::MemberFailed { name, .. }))
                if self.applies(scene, *host, name) =>
            {
                Err(format!("{host:?} reports {name} as failed"))
            }
            _ => Ok(()),
        }
    }

    fn weigh(&mut self, scene: &Scene<'_>, change: &Change<'_>) -> Verdict {
        let Change { of, about, before: Some(_), after: Some(after) } = change else { return Ok(()) };
        if !self.applies(scene, *of, about) {
            return Ok(());
        }
        self.judged += 1;
        if after.state.is_live() {
            return Ok(());
        }
        Err(format!("{of:?} considers {about} {}", if after.state == State::Dead { "dead" } else { "left" }))
    }
}

/// Whether a host knows a member at an earlier incarnation than the member's own.
fn has_missed_refutation(scene: &Scene<'_>, host: HostId, about: &Text) -> bool {
    let own = scene.past.only(about).and_then(|member| scene.opinion(member, about));
    scene.opinion(host, about).zip(own).is_some_and(|(known, own)| known.incarnation < own.incarnation)
}

#[cfg(test)]
mod tests {
    use super::super::tests::Trial;
    use super::*;
    use villein_core::member::State::{Alive, Dead, Suspect};

    #[test]
    fn death_within_the_majority_is_detected() {
        let trial = Trial::new(&["a", "b", "c"]);
        let mut rule = Returns::new(trial.hosts[..2].to_vec());
        assert_eq!(trial.weigh(&mut rule, "b", Some((Alive, 1)), Some((Suspect, 1))), Ok(()));
        assert!(trial.weigh(&mut rule, "b", Some((Alive, 1)), Some((Dead, 1))).is_err());
        assert_eq!(trial.weigh(&mut rule, "c", Some((Alive, 1)), Some((Dead, 1))), Ok(()));
        assert_eq!(trial.weigh_of(2, &mut rule, "b", Some((Alive, 1)), Some((Dead, 1))), Ok(()));
        assert_eq!(rule.judged(), 2);
    }
}
