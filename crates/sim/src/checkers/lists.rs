//! An application can keep a correct list of the members from the member events alone. Each event changes the list, and
//! in the end it holds all present members with their addresses and tags. Who had failed or was away before the process
//! started is known from an earlier list. A member that has left may still fail, if it has said that it comes back.
//!
//! Events are coalesced for a short time, so the list may be late, but it is never wrong for good.

use super::{Checker, PerHost, Scene, Verdict};
use crate::world::Sight;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use villein_core::io::Action;
use villein_core::member::{Event, Member, MemberEventKind, Tags};
use villein_core::snapshot::Restored;
use villein_core::text::Text;

/// Address of a member, and its tags.
type Place = (SocketAddr, Tags);

/// Members as the application of a node knows them; `None` for a failed one, which stays in the list because the
/// application may still be told that it left.
type List = BTreeMap<Text, Option<Place>>;

#[derive(Debug, Default)]
pub(super) struct Lists {
    lists: PerHost<List>,
    judged: u64,
}

fn place(member: &Member) -> Place {
    (member.socket_addr(), member.tags.clone())
}

/// Applies an event to a list, and returns whether the event fits what the list said before.
fn hear(list: &mut List, kind: MemberEventKind, member: &Member) -> bool {
    let before = list.remove(&member.name);
    let was_here = matches!(before, Some(Some(_)));
    let now = match kind {
        MemberEventKind::Join | MemberEventKind::Update => Some(Some(place(member))),
        MemberEventKind::Failed => Some(None),
        MemberEventKind::Leave | MemberEventKind::Reap => None,
    };
    list.extend(now.map(|now| (member.name.clone(), now)));
    match kind {
        MemberEventKind::Join | MemberEventKind::Reap => !was_here,
        MemberEventKind::Update | MemberEventKind::Failed => was_here,
        MemberEventKind::Leave => before.is_some(),
    }
}

impl Checker for Lists {
    rule!("events make a list of the members");

    fn on_acquainted(&mut self, scene: &Scene<'_>) {
        let members = scene.running().filter_map(|host| Some(scene.world.node(host)?.local_member()));
        let all: List = members.map(|member| (member.name.clone(), Some(place(&member)))).collect();
        for host in scene.running() {
            self.lists.of(host).clone_from(&all);
        }
    }

    fn see(&mut self, scene: &Scene<'_>, sight: &Sight<'_>) -> Verdict {
        match sight {
            Sight::Started(host) => {
                let Restored { failed, away, .. } = scene.restored(*host);
                *self.lists.of(*host) =
                    failed.into_iter().chain(away).map(|(name, _)| (name, None)).collect();
            }
            Sight::Action(host, Action::Event(Event::Members { kind, members })) => {
                let list = self.lists.of(*host);
                let odd = members.iter().find(|member| {
                    let is_overdue =
                        *kind == MemberEventKind::Failed && scene.is_overdue(*host, &member.name);
                    !hear(list, *kind, member) && !is_overdue
                });
                return odd.map_or(Ok(()), |odd| {
                    let known = list.get(&odd.name);
                    Err(format!("{host:?} reports {} for {odd:?}, after reporting {known:?}", kind.name()))
                });
            }
            _ => {}
        }
        Ok(())
    }

    fn conclude(&mut self, scene: &Scene<'_>) -> Verdict {
        for host in scene.running() {
            let Some(node) = scene.world.node(host) else { continue };
            let here = || node.members().filter(|member| member.status.is_here());
            let list = self.lists.of(host);
            let listed = || list.iter().filter_map(|(name, place)| Some((name, place.as_ref()?)));
            self.judged += 1;

            // Both are sorted by name.
            let mut rest = listed();
            let is_next = |member: Member| {
                rest.next().is_some_and(|(name, (addr, tags))| {
                    (name, *addr, tags) == (&member.name, member.socket_addr(), &member.tags)
                })
            };
            if !here().all(is_next) || rest.next().is_some() {
                let reported: Vec<_> = listed().map(|(name, place)| (name.clone(), place.clone())).collect();
                let members: Vec<_> = here().map(|member| (member.name.clone(), place(&member))).collect();
                let wrong: Vec<_> = reported.iter().filter(|entry| !members.contains(entry)).collect();
                let missing: Vec<_> = members.iter().filter(|entry| !reported.contains(entry)).collect();
                return Err(format!(
                    "{host:?} has wrongly reported {wrong:?}, and has not reported {missing:?}"
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::Trial;
    use super::*;

    #[test]
    fn event_without_list_change_is_detected() {
        let (trial, mut rule) = (Trial::new(&["a"]), Lists::default());
        let members = vec![trial.world.node(trial.hosts[0]).unwrap().local_member()];
        let mut tell = |kind| {
            let event = Event::Members { kind, members: members.clone() };
            trial.see(&mut rule, &Sight::Action(trial.hosts[0], &Action::Event(&event)))
        };
        for (kind, is_right) in [
            (MemberEventKind::Update, false),
            (MemberEventKind::Leave, true),
            (MemberEventKind::Leave, false),
            (MemberEventKind::Failed, false),
            (MemberEventKind::Leave, true),
            (MemberEventKind::Join, true),
            (MemberEventKind::Join, false),
            (MemberEventKind::Update, true),
            (MemberEventKind::Update, true),
            (MemberEventKind::Failed, true),
            (MemberEventKind::Failed, false),
            (MemberEventKind::Leave, true),
            (MemberEventKind::Reap, true),
            (MemberEventKind::Join, true),
            (MemberEventKind::Reap, false),
        ] {
            assert_eq!(tell(kind).is_ok(), is_right, "{kind:?}");
        }
    }

    #[test]
    fn missing_member_is_detected() {
        let (trial, mut rule) = (Trial::new(&["a", "b"]), Lists::default());
        assert!(trial.conclude(&mut rule).is_err());
        for host in &trial.hosts {
            let members = trial.world.node(*host).unwrap().members().collect();
            let event = Event::Members { kind: MemberEventKind::Join, members };
            assert_eq!(trial.see(&mut rule, &Sight::Action(*host, &Action::Event(&event))), Ok(()));
        }
        assert_eq!(trial.conclude(&mut rule), Ok(()));
        assert_eq!(rule.judged(), 1 + 2);
    }
}
