//! The members that a drain waits for, and the calls to them.
//!
//! Invariants: members are called in the order in which they became due, and a call that lasts makes way for those that wait. So
//! every member is asked, however many hang. Only a change of the member list visits all of them.

use super::Blocker;
use crate::cx::Cx;
use crate::limits::DRAIN_RETRY;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use villein_core::command::Reply;
use villein_core::io::StreamId;
use villein_core::member::{CallNews, MemberHead, Status};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::peer::{PeerMessage, trailer};

/// Members that are asked at the same time whether they have followed a drain. The calls of commands need room too.
const DRAIN_CALLS: usize = 64;

/// Time after which a member's first call, and each later one, makes way for a member that waits for its own.
const DRAIN_TURNS: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(10)];

/// Time that members have to follow a drain who cannot say when they have: agents of Serf and of older releases. Gossip
/// takes some milliseconds, and their files follow after a second.
const DRAIN_UNCONFIRMED: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct Roster {
    /// The members that have changed since they were last followed; `None` before the first time.
    changed: Option<BTreeSet<Text>>,
    others: BTreeMap<Text, Other>,
    /// Those that have not applied the change.
    behind: BTreeSet<Text>,
    /// The same by their steps.
    unknown: BTreeSet<Text>,
    unsupported: BTreeSet<(Instant, Text)>,
    waiting: BTreeSet<(Instant, Text)>,
    /// Those in a call, each with the end of its turn.
    called: BTreeMap<Text, Instant>,
    /// Whether a member has been counted as done without saying that it has no consumer.
    has_consumers: bool,
    /// Whether a member of release 0.9 or earlier has confirmed. It does so before it has the list of a host that returns.
    has_outdated: bool,
}

#[derive(Debug)]
struct Other {
    to: SocketAddr,
    step: Step,
    was_called: bool,
    /// What hinders it, or did when it was given up on.
    why: Blocker,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// Its version is unknown, because only the snapshot or another member has told of it.
    Unknown,
    /// It cannot say, and counts as done at this time.
    Unsupported(Instant),
    /// It is to be called from this time on.
    Waiting(Instant),
    Calling,
    Asked(StreamId),
    Applied,
}

impl Roster {
    pub(super) fn has_consumers(&self) -> bool {
        self.has_consumers
    }

    pub(super) fn has_outdated(&self) -> bool {
        self.has_outdated
    }

    /// Whether a member can confirm; `None` if it is not among those that are waited for.
    pub(super) fn can_confirm(&self, name: &Text) -> Option<bool> {
        self.others.get(name).map(|other| !matches!(other.step, Step::Unsupported(_)))
    }

    /// Takes a member out of the sets of its present step, and ends its call.
    fn leave_step(&mut self, name: &Text, cx: &mut Cx<'_>) {
        let Some(other) = self.others.get(name) else { return };
        match other.step {
            Step::Unknown => _ = self.unknown.remove(name),
            Step::Unsupported(until) => _ = self.unsupported.remove(&(until, name.clone())),
            Step::Waiting(at) => _ = self.waiting.remove(&(at, name.clone())),
            Step::Asked(call) => cx.hang_up(call),
            Step::Calling | Step::Applied => {}
        }
        self.called.remove(name);
    }

    fn set_step(&mut self, name: &Text, step: Step, cx: &mut Cx<'_>) {
        self.leave_step(name, cx);
        let Some(other) = self.others.get_mut(name) else { return };
        other.step = step;
        match step {
            Step::Unsupported(until) => _ = self.unsupported.insert((until, name.clone())),
            Step::Waiting(at) => _ = self.waiting.insert((at, name.clone())),
            Step::Applied => _ = self.behind.remove(name),
            Step::Calling => {
                let turn = DRAIN_TURNS[usize::from(std::mem::replace(&mut other.was_called, true))];
                self.called.insert(name.clone(), cx.clock.now + turn);
            }
            Step::Unknown | Step::Asked(_) => unreachable!("no member is moved to {step:?}"),
        }
    }

    pub(super) fn on_host_changed(&mut self, name: &Text) {
        if let Some(changed) = &mut self.changed {
            changed.insert(name.clone());
        }
    }

    /// Adds the members that have come, and drops those that are gone: they get the state of all members when they return.
    pub(super) fn follow_members(&mut self, cx: &mut Cx<'_>) {
        let (node, now) = (cx.node, cx.clock.now);
        let is_other = |member: &MemberHead<'_>| member.status == Status::Alive && member.name != node.name();
        let live = || MemberHead::all(node).filter(is_other).map(|member| Text::from(member.name));

        for name in self.changed.replace(BTreeSet::new()).unwrap_or_else(|| live().collect()) {
            match MemberHead::named(node, &name).filter(is_other) {
                Some(member) => self.add(name, member.addr),
                None => self.remove(&name, cx),
            }
        }
        debug_assert!(
            !node.verifies_views() || live().eq(self.others.keys().cloned()),
            "the roster follows the members"
        );

        for name in self.unknown.clone() {
            if MemberHead::named(node, &name).is_some_and(|member| member.versions.is_agent()) {
                self.set_step(&name, Step::Waiting(now), cx);
            } else if !node.awaits(&name) && node.absence(&name).is_none() {
                self.set_step(&name, Step::Unsupported(now + DRAIN_UNCONFIRMED), cx);
            }
        }
        while self.unsupported.first().is_some_and(|(until, _)| *until <= now)
            && let Some((_, name)) = self.unsupported.pop_first()
        {
            self.behind.remove(&name);
            self.has_consumers = true;
        }
    }

    fn add(&mut self, name: Text, to: SocketAddr) {
        if let Some(other) = self.others.get_mut(&name) {
            other.to = to;
            return;
        }

        self.behind.insert(name.clone());
        self.unknown.insert(name.clone());
        let why = Blocker::Agent("has not responded yet".to_owned());
        self.others.insert(name, Other { to, step: Step::Unknown, was_called: false, why });
    }

    fn remove(&mut self, name: &Text, cx: &mut Cx<'_>) {
        self.leave_step(name, cx);
        self.behind.remove(name);
        self.others.remove(name);
    }

    /// The next member to call, if one is due and there is room. [`on_calling`](Roster::on_calling) must follow.
    pub(super) fn next_call(&mut self, cx: &mut Cx<'_>) -> Option<(Text, SocketAddr)> {
        let now = cx.clock.now;
        let (_, name) = self.waiting.first().filter(|(at, _)| *at <= now)?.clone();
        if self.called.len() >= DRAIN_CALLS {
            let slow = self.called.iter().find(|(_, until)| **until <= now)?.0.clone();
            self.set_step(&slow, Step::Waiting(now + DRAIN_RETRY), cx);
        }
        self.set_step(&name, Step::Calling, cx);
        let to = self.others[&name].to;
        Some((name, to))
    }

    /// Returns whether the call is still wanted.
    pub(super) fn on_calling(&mut self, name: &Text, reply: &Reply, cx: &mut Cx<'_>) -> bool {
        let Some(other) = self.others.get_mut(name).filter(|other| other.step == Step::Calling) else {
            return false;
        };
        match reply {
            Reply::Calling { call } => other.step = Step::Asked(*call),
            _ => self.set_step(name, Step::Waiting(cx.clock.now + DRAIN_RETRY), cx),
        }
        true
    }

    /// Does nothing if the call is not one of these.
    pub(super) fn on_call(&mut self, call: StreamId, news: &CallNews, cx: &mut Cx<'_>) {
        let Some(name) =
            self.called.keys().find(|name| self.others[*name].step == Step::Asked(call)).cloned()
        else {
            return;
        };
        let (step, why) = match progress(news) {
            Some(Some(blocker)) => (None, blocker),
            Some(None) => {
                let lacks_consumers = match news {
                    CallNews::Heard { body, .. } => trailer::lacks_consumers(body),
                    CallNews::Lost(_) => None,
                };
                self.has_consumers |= lacks_consumers != Some(true);
                self.has_outdated |= lacks_consumers.is_none();
                (Some(Step::Applied), Blocker::Agent(String::new()))
            }
            None => (
                Some(Step::Waiting(cx.clock.now + DRAIN_RETRY)),
                Blocker::Agent("is not responding".to_owned()),
            ),
        };
        self.others.get_mut(&name).expect("it was called").why = why;
        if let Some(step) = step {
            self.set_step(&name, step, cx);
        }
    }

    /// Counts the members as done that only wait for their readers.
    pub(super) fn give_up_on_readers(&mut self, cx: &mut Cx<'_>) {
        let only_has_readers = |name: &&Text| {
            matches!(&self.others[*name], Other { step: Step::Asked(_), why: Blocker::Readers(_), .. })
        };
        for name in self.called.keys().filter(only_has_readers).cloned().collect::<Vec<_>>() {
            self.set_step(&name, Step::Applied, cx);
            self.has_consumers = true;
        }
    }

    /// The members that have not applied the change, each with the reason.
    pub(super) fn blockers(&self) -> impl Iterator<Item = (Text, String)> {
        self.behind.iter().map(|name| {
            let why = match &self.others[name] {
                Other { step: Step::Waiting(_), was_called: false, .. } => "has not been asked yet",
                other => other.why.text(),
            };
            (name.clone(), why.to_owned())
        })
    }

    /// The members whose readers were given up on, each with the text that names them.
    pub(super) fn late_readers(&self) -> impl Iterator<Item = (&Text, &String)> {
        self.others.iter().filter_map(|(name, other)| match (other.step, &other.why) {
            (Step::Applied, Blocker::Readers(who)) => Some((name, who)),
            _ => None,
        })
    }

    /// Time at which something changes although nobody says anything.
    pub(super) fn next_poll(&self, now: Instant) -> Option<Instant> {
        let room_at = self.called.values().min().copied().filter(|_| self.called.len() >= DRAIN_CALLS);
        let call_at = self.waiting.first().map(|(at, _)| room_at.map_or(*at, |room_at| room_at.max(*at)));
        call_at
            .into_iter()
            .chain(self.unsupported.first().map(|(until, _)| *until))
            .filter(|at| *at > now)
            .min()
    }

    pub(super) fn hang_up(&self, cx: &mut Cx<'_>) {
        for name in self.called.keys() {
            if let Step::Asked(call) = self.others[name].step {
                cx.hang_up(call);
            }
        }
    }
}

/// What a member says that blocks it; `None` if the call has failed.
#[expect(clippy::option_option, reason = "the inner one is that of the message")]
fn progress(news: &CallNews) -> Option<Option<Blocker>> {
    let CallNews::Heard { body, .. } = news else { return None };
    let PeerMessage::DrainProgress(blocker) = PeerMessage::decode(body)? else { return None };
    let readers = trailer::awaited_readers(body);
    Some(blocker.map(|why| readers.map_or_else(|| Blocker::Agent(why.to_owned()), Blocker::Readers)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cx::testing::TestCx;
    use villein_config::testing::config;

    #[test]
    fn member_has_consumers_unless_its_confirmation_denies_it() {
        let (name, call, to) =
            (Text::from("a"), StreamId::dialed(0), SocketAddr::from(([10, 0, 0, 2], 7946)));
        let confirmation = PeerMessage::DrainProgress(None);
        // The first is what release 0.9 sends.
        for (body, has_consumers, has_outdated) in [
            (confirmation.encode(), true, true),
            (trailer::with_lacks_consumers(&confirmation, false), true, false),
            (trailer::with_lacks_consumers(&confirmation, true), false, false),
        ] {
            let (mut test, mut roster) = (TestCx::new(config()), Roster::default());
            roster.add(name.clone(), to);
            roster.set_step(&name, Step::Calling, &mut test.cx());
            assert!(roster.on_calling(&name, &Reply::Calling { call }, &mut test.cx()));

            roster.on_call(call, &CallNews::Heard { from: to, body, is_sealed: false }, &mut test.cx());
            assert_eq!((roster.blockers().count(), roster.has_consumers()), (0, has_consumers));
            assert_eq!(roster.has_outdated(), has_outdated);
        }
    }

    #[test]
    fn members_that_hang_keep_no_other_from_being_asked() {
        let (mut test, mut roster) = (TestCx::new(config()), Roster::default());
        let names: Vec<Text> = (0..3 * DRAIN_CALLS).map(|number| format!("{number:03}").into()).collect();
        let to = SocketAddr::from(([10, 0, 0, 2], 7946));
        for name in &names {
            roster.add(name.clone(), to);
            roster.set_step(name, Step::Waiting(Instant::ORIGIN), &mut test.cx());
        }
        let mut asked = Vec::new();
        for round in 1..=3 {
            while let Some((name, _)) = roster.next_call(&mut test.cx()) {
                let call = StreamId::dialed(asked.len() as u64);
                assert!(roster.on_calling(&name, &Reply::Calling { call }, &mut test.cx()));
                asked.push(name);
            }
            assert_eq!(asked, names[..round * DRAIN_CALLS]);
            let unasked = roster.blockers().filter(|(_, why)| why == "has not been asked yet");
            assert_eq!(unasked.count(), names.len() - asked.len());
            assert_eq!(roster.next_poll(test.clock.now), Some(test.clock.now + DRAIN_TURNS[0]));
            test.advance(DRAIN_TURNS[0]);
        }
    }
}
