//! A node that has missed a leave intent wrongly reports the member as failed (native.md 10).
//!
//! Probes do not reveal that, because their views omit the members that are gone. Periodic exchanges would take minutes. So a
//! node that has a reason to doubt its failures compares with a few members in turn: some may have restarted, and forgotten the leave.
//!
//! The invariant: a failure alone starts no comparison here, or each one would cost every member several.

use super::{Due, Serf};
use crate::cx::Cx;
use crate::limits;
use crate::member::Status;
use crate::swim::{State, Swim};
use crate::time::Instant;

/// Members that are asked after each doubt.
const ASKED: usize = 5;

#[derive(Debug, Default)]
pub(super) struct MissedLeaves {
    remaining: usize,
    /// Selects the next member to ask.
    turn: Option<usize>,
}

impl Serf {
    /// Handles a member that is about to go with this `state` of the membership layer. One that left has sent an intent before.
    pub(super) fn check_for_missed_leave(&mut self, name: &[u8], state: State, now: Instant) {
        if state != State::Left || !self.settings.knows_absences {
            return;
        }

        // The intent may have overtaken a refutation of the member. No comparison would help, because it is no news.
        self.members.resume_leave(name, now);
        if matches!(self.members.plain(name), Status::Alive | Status::Failed) {
            self.doubt_failures(now);
        }
    }

    /// Each doubt postpones the comparisons. They would be large while the members are still returning after a partition.
    pub(super) fn doubt_failures(&mut self, now: Instant) {
        if self.settings.knows_absences {
            self.missed_leaves.remaining = ASKED;
            self.timers.set(Due::MissedLeaves, now + self.settings.probe_interval);
        }
    }

    pub(super) fn on_missed_leaves_due(&mut self, swim: &mut Swim, cx: &mut Cx<'_>) {
        // The time runs on without a failed member too, because `missed_absences` may still hold one back.
        if self.members.failed().len() > 0 && self.leaving.is_here() {
            let turn = self.missed_leaves.turn.get_or_insert_with(|| cx.rng.below(limits::NODES));
            *turn += 1;
            swim.compare_in_turn(*turn, cx);
        }

        self.missed_leaves.remaining -= 1;
        if self.missed_leaves.remaining > 0 {
            self.timers.set(Due::MissedLeaves, cx.now + self.settings.probe_interval);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::presence::Source;
    use super::super::tests::alone;
    use super::*;
    use crate::identity::Identity;
    use crate::member::{Versions, WireAddr};
    use crate::wire::message::{JoinIntent, LeaveIntent};

    /// The status of a member that has failed, is reported as left, is found again, and then goes with this state.
    fn final_status(joins: bool, state: State) -> Status {
        alone(|serf, cx| {
            let node = b"b";
            let addr = WireAddr::from_ip([127, 0, 0, 2].into());
            let member = Identity::new(node, addr, 7946, Versions::ours(5), Identity::NO_TAGS);
            serf.on_joined(&member, cx);
            serf.on_lost(&member, cx);
            serf.on_leave_intent(&LeaveIntent { ltime: 5, node, prune: false }, Source::State, cx);
            serf.on_joined(&member, cx);
            if joins {
                serf.on_join_intent(&JoinIntent { ltime: 7, node }, Source::Message, cx);
            }

            serf.check_for_missed_leave(node, state, cx.now);
            assert_eq!(serf.members.status(node), Status::Alive);
            serf.on_lost(&member, cx);
            serf.members.status(node)
        })
    }

    #[test]
    fn leave_that_overtook_a_refutation_counts_when_the_member_announces_its_death() {
        assert_eq!(final_status(false, State::Left), Status::Left);
        assert_eq!(final_status(false, State::Dead), Status::Failed);
        assert_eq!(final_status(true, State::Left), Status::Failed);
    }
}
