//! The states of a member follow each other in order. It joins, may be updated while it is present, fails or leaves,
//! and is then forgotten or joins again. One that has left fails only if it has said that it comes back. A process that
//! starts knows from its snapshot who had failed or was away, and may learn in silence that others have left.
//!
//! The changes are read from the notes, which come at once. Events for the application are coalesced; see
//! [`lists`](super::lists).

use std::collections::{BTreeMap, BTreeSet};

use super::{Checker, PerHost, Scene, Verdict};
use crate::world::Sight;
use villein_core::io::Action;
use villein_core::note::Note;
use villein_core::snapshot::Restored;
use villein_core::text::Text;

#[derive(Debug, Default)]
pub(super) struct Transitions {
    members: PerHost<BTreeMap<Text, Stage>>,
    /// Members that the snapshot of each process has as away.
    away: PerHost<BTreeSet<Text>>,
    judged: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Here,
    Failed,
    Left,
}

/// Name of the member, the states from which the change is allowed, and the new state; `None` means no member.
type Step<'a> = (&'a Text, &'static [Option<Stage>], Option<Stage>);

/// Change of a member that a note reports.
fn step(note: &Note) -> Option<Step<'_>> {
    use Stage::{Failed, Here, Left};
    Some(match note {
        Note::MemberJoined { name, .. } => (name, &[None, Some(Failed), Some(Left)], Some(Here)),
        Note::MemberUpdated { name } => (name, &[Some(Here)], Some(Here)),
        Note::MemberFailed { name, .. } => (name, &[Some(Here)], Some(Failed)),
        Note::MemberLeft { name, .. } => (name, &[Some(Here)], Some(Left)),
        Note::MemberForcedLeft { name, .. } => (name, &[Some(Failed)], Some(Left)),
        Note::MemberReaped { name } | Note::MemberForcedReaped { name, .. } => {
            (name, &[Some(Failed), Some(Left)], None)
        }
        _ => return None,
    })
}

impl Checker for Transitions {
    rule!("members come and go in order");

    fn on_acquainted(&mut self, scene: &Scene<'_>) {
        let all: BTreeMap<Text, Stage> =
            scene.running().map(|host| (scene.world.host(host).name().clone(), Stage::Here)).collect();
        for host in scene.running() {
            self.members.of(host).clone_from(&all);
        }
    }

    fn see(&mut self, scene: &Scene<'_>, sight: &Sight<'_>) -> Verdict {
        match sight {
            Sight::Started(host) => {
                let Restored { alive, failed, away, .. } = scene.restored(*host);
                *self.away.of(*host) = away.iter().map(|(name, _)| name.clone()).collect();
                let gone = [(failed, Stage::Failed), (alive, Stage::Left), (away, Stage::Left)];
                let gone = gone
                    .into_iter()
                    .flat_map(|(all, stage)| all.into_iter().map(move |(name, _)| (name, stage)));
                *self.members.of(*host) = gone.collect();
            }
            Sight::Action(host, Action::Note(note)) => {
                let Some((name, from, to)) = step(note) else { return Ok(()) };
                self.judged += 1;
                let members = self.members.of(*host);
                let stage = members.remove(name);
                if let Some(to) = to {
                    members.insert(name.clone(), to);
                }
                let is_overdue =
                    (stage, to) == (Some(Stage::Left), Some(Stage::Failed)) && scene.is_overdue(*host, name);
                // A host that was away may be overdue when the process starts.
                let was_overdue = stage == Some(Stage::Left)
                    && matches!(note, Note::MemberForcedLeft { .. })
                    && self.away.of(*host).remove(name);
                if !from.contains(&stage) && !is_overdue && !was_overdue {
                    return Err(format!("{host:?} reports '{note}' for a member that was {stage:?}"));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::Trial;
    use super::*;
    use std::net::{IpAddr, Ipv4Addr};

    #[test]
    fn out_of_order_transition_is_detected() {
        let (trial, mut rule) = (Trial::new(&["a"]), Transitions::default());
        let (host, name, ip) = (trial.hosts[0], Text::from("b"), IpAddr::V4(Ipv4Addr::LOCALHOST));
        let joined = Note::MemberJoined { name: name.clone(), ip };
        let failed = Note::MemberFailed { name: name.clone(), ip };
        let left = Note::MemberLeft { name: name.clone(), ip };
        let forced = Note::MemberForcedLeft { name: name.clone(), ip };
        let (updated, reaped) = (Note::MemberUpdated { name: name.clone() }, Note::MemberReaped { name });
        let mut say = |notes: &[&Note]| {
            trial.see(&mut rule, &Sight::Started(host)).unwrap();
            let mut said =
                notes.iter().map(|note| trial.see(&mut rule, &Sight::Action(host, &Action::Note(note))));
            said.find(Result::is_err)
        };
        assert_eq!(
            say(&[&joined, &updated, &failed, &joined, &failed, &forced, &reaped, &joined, &left]),
            None
        );
        for wrong in [
            &[&updated][..],
            &[&failed],
            &[&joined, &joined],
            &[&joined, &reaped],
            &[&joined, &forced],
            &[&joined, &failed, &updated],
            &[&joined, &left, &failed],
            &[&joined, &left, &reaped, &reaped],
        ] {
            assert!(say(wrong).is_some(), "{wrong:?}");
        }
        assert_eq!(rule.judged(), 9 + 1 + 1 + 2 + 2 + 2 + 3 + 3 + 4);
    }
}
