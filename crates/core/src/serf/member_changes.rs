//! Changes of members that the application has not been told yet (gossip.md 13.8).
//!
//! While changes wait, each member concerned is kept as the application knows it. The delivery compares that with the
//! member table and reports the difference. Nothing is kept of other members, and nothing at all between deliveries.
//! The invariant: after a delivery the application knows which members are here, with their addresses and tags, and
//! which ones left or failed. So a list by names, a set of addresses and a count are all right.
//!
//! Only changes that have been undone are left out: a member went and is back as it was. A member that came and went is
//! reported, because the table still has it.
//!
//! Members that went are reported in one event of each kind, at the time of the last of them. Joins from before that
//! time are reported first, so that a list never has fewer members than there were. A member at the address of one that
//! went is always reported after it.

use super::members::{MemberSnapshot, Members};
use crate::identity::Identity;
use crate::io::Outbox;
use crate::member::{Event, MemberEventKind, Status};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// Members with changes that have not been reported.
#[derive(Clone, Debug, Default)]
pub(super) struct MemberChanges {
    /// Members as the application knows them. A member that it does not know is kept as it was when it came.
    known: BTreeMap<Identity, Known>,
    /// Number of changes so far.
    count: u32,
}

#[derive(Clone, Copy, Debug)]
struct Known {
    /// Status of the member as the application knows it.
    status: Status,
    /// Number of the member's last change.
    at: u32,
    /// Status after the member went, and the number of that change, if it was here before.
    went: Option<(Status, u32)>,
}

/// Events of one delivery, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Turn {
    /// Joins that need not follow other members.
    Come,
    Leave,
    Fail,
    Forget,
    /// Joins that must follow the members that went.
    Follow,
    Change,
}

impl Turn {
    const fn kind(self) -> MemberEventKind {
        match self {
            Turn::Come | Turn::Follow => MemberEventKind::Join,
            Turn::Leave => MemberEventKind::Leave,
            Turn::Fail => MemberEventKind::Failed,
            Turn::Forget => MemberEventKind::Reap,
            Turn::Change => MemberEventKind::Update,
        }
    }

    /// Event for a member that went and has this status now.
    fn of_gone(status: Status) -> Turn {
        if status == Status::Failed { Turn::Fail } else { Turn::Leave }
    }
}

impl MemberChanges {
    /// Records a change of a member; `before` is the member before the change. Its status is [`Status::None`] if it was
    /// not a member.
    pub(super) fn hold(&mut self, kind: MemberEventKind, before: MemberSnapshot) {
        self.count += 1;
        let MemberSnapshot { identity, status } = before;
        let known = self.known.entry(identity).or_insert(Known { status, at: 0, went: None });
        known.at = self.count;
        let now = match kind {
            MemberEventKind::Leave => Status::Left,
            MemberEventKind::Failed => Status::Failed,
            MemberEventKind::Join | MemberEventKind::Update | MemberEventKind::Reap => return,
        };
        // A failed member that is forced to leave does not go a second time.
        if status.is_here() || known.went.is_some() {
            known.went = Some((now, self.count));
        }
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &[u8]> {
        self.known.keys().map(Identity::name)
    }

    /// Whether a member that the application does not know yet has the address of another one that is still here.
    pub(super) fn has_heir(&self, members: &Members) -> bool {
        let new = self.known.iter().filter(|(_, known)| !known.status.is_here());
        let mut unseen: BTreeSet<SocketAddr> = new.map(|(identity, _)| identity.socket_addr()).collect();
        let mut here = members.at(&unseen).into_iter().filter(|(_, status)| status.is_here());
        here.any(|(identity, _)| !unseen.remove(&identity.socket_addr()))
    }

    /// Reports all differences to the application.
    pub(super) fn report(&mut self, members: &Members, out: &mut Outbox) {
        let MemberChanges { known, .. } = std::mem::take(self);
        let last_went = known.values().filter_map(|known| known.went).map(|(_, at)| at).max();
        let mut telling = PendingEvents::default();
        for (identity, known) in known {
            telling.weigh(identity, known, members);
        }
        telling.place_newcomers(last_went);
        telling.repeat(members);
        for (turn, members) in telling.turns {
            let members = members.iter().map(|(identity, status)| identity.member(*status)).collect();
            out.event(Event::Members { kind: turn.kind(), members });
        }
    }
}

/// A delivery that is being put together.
#[derive(Debug, Default)]
struct PendingEvents {
    turns: BTreeMap<Turn, BTreeMap<Identity, Status>>,
    /// Members that are here now and were not, with the numbers of their last changes.
    newcomers: Vec<(Identity, u32)>,
    /// Addresses of the members that went.
    left: BTreeSet<SocketAddr>,
}

impl PendingEvents {
    /// Compares a member as the application knows it with the member as it is now.
    fn weigh(&mut self, identity: Identity, known: Known, members: &Members) {
        let Known { status: before, at, went } = known;
        // Status after the member went, if it was here.
        let gone = went.map_or(before, |(status, _)| status);
        match members.get(identity.name()) {
            Some((now, status)) if status.is_here() => {
                if !before.is_here() {
                    self.newcomers.push((now.clone(), at));
                } else if now.socket_addr() != identity.socket_addr() {
                    self.put(Turn::of_gone(gone), identity, gone);
                    self.put(Turn::Follow, now.clone(), Status::Alive);
                } else if now.meta() != identity.meta() {
                    self.put(Turn::Change, now.clone(), Status::Alive);
                }
            }
            Some((now, status)) => {
                if before.is_here() {
                    // Lists have the member at the reported address, even if it has moved since.
                    self.put(Turn::of_gone(status), identity, status);
                } else if status != before {
                    if went.is_some() {
                        self.put(Turn::Come, now.clone(), Status::Alive);
                    }
                    self.put(Turn::of_gone(status), now.clone(), status);
                }
            }
            None if before == Status::None => {}
            None => {
                if before.is_here() {
                    self.put(Turn::of_gone(gone), identity.clone(), gone);
                }
                self.put(Turn::Forget, identity, gone);
            }
        }
    }

    fn put(&mut self, turn: Turn, identity: Identity, status: Status) {
        if matches!(turn, Turn::Leave | Turn::Fail | Turn::Forget) {
            self.left.insert(identity.socket_addr());
        }
        self.turns.entry(turn).or_default().insert(identity, status);
    }

    /// Decides where new members are reported. Those that came before the last member went are reported before it,
    /// unless they have the address of a member that went. Only the IP address counts, because handlers see no ports.
    fn place_newcomers(&mut self, last_went: Option<u32>) {
        for (identity, at) in std::mem::take(&mut self.newcomers) {
            let ip = identity.addr().ip();
            let same_host = self.left.range(SocketAddr::new(ip, 0)..).next();
            let is_free = same_host.is_none_or(|addr| addr.ip() != ip);
            let follows = self.left.is_empty() || !is_free || last_went < Some(at);
            self.put(if follows { Turn::Follow } else { Turn::Come }, identity, Status::Alive);
        }
    }

    /// Reports a member again if it shares its address with a member that went later. Lists of addresses lack it now.
    /// This happens when a member crashes and another one takes its place.
    fn repeat(&mut self, members: &Members) {
        let is_told = |turn: Turn, identity: &Identity| {
            self.turns.get(&turn).is_some_and(|members| members.contains_key(identity))
        };
        let here = members.at(&self.left).into_iter().filter(|(_, status)| status.is_here());
        let heirs = here
            .map(|(identity, _)| identity)
            .filter(|identity| !is_told(Turn::Follow, identity) && !is_told(Turn::Change, identity));
        for identity in heirs.cloned().collect::<Vec<Identity>>() {
            self.put(Turn::Change, identity, Status::Alive);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::Serf;
    use super::super::presence::Source;
    use super::super::tests::alone;
    use super::*;
    use crate::cx::Cx;
    use crate::io::Action;
    use crate::member::{Member, Tags, Versions, WireAddr};
    use crate::text::Text;
    use crate::time::Duration;
    use crate::wire::message::LeaveIntent;
    use crate::wire::serf::encode_meta;
    use proptest::prelude::*;
    use std::collections::{BTreeMap, BTreeSet};
    use std::net::IpAddr;

    /// A change of a member.
    #[derive(Clone, Copy, Debug)]
    enum Step {
        /// The membership layer finds the member at an address that ends in this number, with this tag.
        Come(u8, u8),
        /// The membership layer loses the member.
        Go,
        /// The member gets this tag.
        Tag(u8),
        /// The member announces that it leaves, or is forced to leave.
        Leave,
        /// The same as `Leave`, and the member must be forgotten.
        Prune,
    }

    fn identity(name: &str, host: u8, tag: u8) -> Identity {
        let tags = Tags::from([("v".into(), tag.to_string().as_str().into())]);
        let mut meta = Vec::new();
        encode_meta(&tags, 5, &mut meta);
        Identity::new(
            name.as_bytes(),
            WireAddr::from_ip([10, 0, 0, host].into()),
            7946,
            Versions::ours(5),
            &meta,
        )
    }

    /// Makes the change, if it is possible for the member as it is.
    fn take(serf: &mut Serf, name: &str, step: Step, cx: &mut Cx<'_>) {
        let known = serf.members.seen(name.as_bytes());
        let is_here = known.as_ref().is_some_and(|seen| seen.status.is_here());
        match (step, known) {
            (Step::Come(host, tag), _) if !is_here => serf.on_joined(&identity(name, host, tag), cx),
            (Step::Go, Some(_)) => serf.on_gone(name.as_bytes(), cx),
            (Step::Tag(tag), Some(seen)) if is_here => {
                let host = *seen.identity.addr_bytes().last().unwrap();
                serf.on_updated(&identity(name, host, tag), cx);
            }
            (Step::Leave | Step::Prune, Some(_)) => {
                let (ltime, prune) = (serf.members.clock.time(), matches!(step, Step::Prune));
                let intent = LeaveIntent { ltime, node: name.as_bytes(), prune };
                serf.on_leave_intent(&intent, Source::Message, cx);
            }
            _ => {}
        }
    }

    /// The member events of the next delivery.
    fn deliver(serf: &mut Serf, cx: &mut Cx<'_>) -> Vec<(MemberEventKind, Vec<Member>)> {
        cx.out.clear();
        // That is longer than the heir of an address waits.
        cx.now = cx.now + Duration::from_secs(10);
        serf.delivery.on_tick(&serf.members, cx.now, cx.out);
        assert_eq!(serf.delivery.deadline(), None);
        let told = |action| match action {
            Action::Event(Event::Members { kind, members }) => (*kind, members.clone()),
            other => panic!("nothing else is told: {other:?}"),
        };
        cx.out.actions().map(told).collect()
    }

    /// Checks deliveries. Each row has the changes before a delivery, and the expected events with their members and
    /// the ends of their addresses.
    fn check(rows: &[(&[(&str, Step)], &str)]) {
        alone(|serf, cx| {
            for (steps, expected) in rows {
                for (name, step) in *steps {
                    take(serf, name, *step, cx);
                }
                let words = |(kind, members): (MemberEventKind, Vec<Member>)| {
                    let members = members
                        .iter()
                        .map(|member| format!(" {}.{}", member.name, member.addr.as_bytes().last().unwrap()));
                    kind.name()["member-".len()..].to_owned() + &members.collect::<String>()
                };
                let told: Vec<String> = deliver(serf, cx).into_iter().map(words).collect();
                assert_eq!(told.join(", "), *expected, "{steps:?}");
            }
        });
    }

    use Step::{Come, Go, Leave, Prune, Tag};

    #[test]
    fn changes_that_cancel_out_are_omitted() {
        check(&[
            (
                &[("b", Come(2, 0)), ("a", Come(1, 0)), ("c", Come(3, 0)), ("c", Go), ("c", Come(3, 0))],
                "join a.1 b.2 c.3",
            ),
            (&[("b", Go), ("b", Come(2, 0)), ("a", Tag(1)), ("a", Tag(0))], ""),
            (&[("x", Come(9, 0)), ("x", Leave), ("x", Go), ("x", Prune)], ""),
            (&[("b", Go)], "failed b.2"),
            (&[("b", Come(2, 0)), ("b", Go)], ""),
            (&[("b", Leave)], "leave b.2"),
            (&[("b", Prune)], "reap b.2"),
        ]);
    }

    #[test]
    fn member_returning_with_a_new_identity_is_reported() {
        check(&[
            (&[("b", Come(2, 0)), ("c", Come(3, 0))], "join b.2 c.3"),
            // Both come back at other addresses, one of them at the former address of the other.
            (
                &[("b", Leave), ("b", Go), ("b", Come(12, 0)), ("c", Go), ("c", Come(2, 0))],
                "leave b.2, failed c.3, join b.12 c.2",
            ),
            (&[("c", Go), ("c", Come(2, 1))], "update c.2"),
            (&[("c", Go)], "failed c.2"),
            // The application has heard that the member failed, so it must hear that it is back, whatever has happened
            // since.
            (&[("c", Come(2, 1)), ("c", Tag(2))], "join c.2"),
            // The member moved, and is gone from its known address.
            (&[("c", Go), ("c", Come(5, 2)), ("c", Go)], "failed c.2"),
            (&[("c", Come(5, 2)), ("c", Leave), ("c", Go)], "join c.5, leave c.5"),
        ]);
    }

    #[test]
    fn changes_are_reported_in_order() {
        check(&[
            (&[("a", Come(1, 0)), ("b", Come(2, 0))], "join a.1 b.2"),
            (&[("c", Come(3, 0)), ("b", Leave), ("b", Go)], "join c.3, leave b.2"),
            (&[("a", Leave), ("a", Go), ("d", Come(4, 0))], "leave a.1, join d.4"),
            // A member that goes between two joins is reported between them.
            (
                &[("c", Go), ("e", Come(5, 0)), ("d", Go), ("f", Come(6, 0))],
                "join e.5, failed c.3 d.4, join f.6",
            ),
        ]);
    }

    #[test]
    fn address_is_vacated_before_it_is_reused() {
        check(&[
            (&[("b", Come(2, 0)), ("c", Come(3, 0))], "join b.2 c.3"),
            (
                &[("new", Come(2, 0)), ("c", Go), ("b", Go), ("a", Come(1, 0))],
                "failed b.2 c.3, join a.1 new.2",
            ),
            // The failure is noticed long after another one has come.
            (&[("newer", Come(2, 0))], "join newer.2"),
            (&[("new", Go)], "failed new.2, update newer.2"),
            (&[("new", Prune)], "reap new.2, update newer.2"),
        ]);
    }

    /// Three ways to keep a list with the help of the events.
    #[derive(Debug, Default)]
    struct Lists {
        members: BTreeMap<Text, Member>,
        addresses: BTreeSet<IpAddr>,
        count: usize,
        failed: BTreeSet<Text>,
    }

    impl Lists {
        fn hear(&mut self, kind: MemberEventKind, member: Member) {
            let (name, ip) = (member.name.clone(), member.addr.ip());
            // A forced leave of a failed member is the only leave that does not remove a member from the list.
            let is_forced = self.failed.remove(&name) && kind == MemberEventKind::Leave;
            match kind {
                MemberEventKind::Join => {
                    self.count += 1;
                    assert_eq!(self.members.insert(name, member), None);
                    self.addresses.insert(ip);
                }
                MemberEventKind::Update => {
                    self.members.insert(name, member).expect("only those who are here are updated");
                    self.addresses.insert(ip);
                }
                MemberEventKind::Leave | MemberEventKind::Failed => {
                    self.count -= usize::from(!is_forced);
                    assert_eq!(self.members.remove(&name).is_none(), is_forced);
                    self.addresses.remove(&ip);
                    if kind == MemberEventKind::Failed {
                        self.failed.insert(name);
                    }
                }
                MemberEventKind::Reap => {
                    assert_eq!(self.members.remove(&name), None);
                    self.addresses.remove(&ip);
                }
            }
        }
    }

    fn place(member: &Member) -> (&Text, WireAddr, &Tags) {
        (&member.name, member.addr, &member.tags)
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            4 => (1u8..5, 0u8..2).prop_map(|(host, tag)| Come(host, tag)),
            3 => Just(Go),
            1 => (0u8..2).prop_map(Tag),
            1 => Just(Leave),
            1 => Just(Prune),
        ]
    }

    proptest! {
        /// All lists are right after each delivery, whatever has happened.
        #[test]
        fn events_reproduce_the_member_list(
            rounds in prop::collection::vec(prop::collection::vec((0usize..4, step()), 0..8), 1..12),
        ) {
            alone(|serf, cx| {
                let mut lists = Lists::default();
                for (number, round) in rounds.iter().enumerate() {
                    for (who, step) in round {
                        take(serf, ["a", "b", "c", "d"][*who], *step, cx);
                    }
                    for (kind, members) in deliver(serf, cx) {
                        assert!(members.is_sorted_by(|one, other| one.name < other.name));
                        for member in members {
                            lists.hear(kind, member);
                        }
                    }
                    let here: Vec<Member> = serf.members().filter(|member| member.status.is_here()).collect();
                    let known: Vec<_> = lists.members.values().map(place).collect();
                    assert_eq!(known, here.iter().map(place).collect::<Vec<_>>(), "after round {number}");
                    let addresses: BTreeSet<IpAddr> = here.iter().map(|member| member.addr.ip()).collect();
                    assert_eq!((&lists.addresses, lists.count), (&addresses, here.len()), "after round {number}");
                }
            });
        }
    }
}
