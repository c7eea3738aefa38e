//! After a change, each member makes sure that its neighbour has it too (catalog.md 5).
//!
//! A member that has missed a delta cannot know that, so the sender's side must insist. Neighbours form a ring: whichever
//! members have missed a change, one of them is the neighbour of a member that has it. Invariant: a change causes at most
//! [`CATALOG_FOLLOW_UPS`] rounds.

use super::message::WantsReply;
use super::{Action, Catalog};
use crate::limits::{CATALOG_DIGEST, CATALOG_FOLLOW_UP, CATALOG_FOLLOW_UPS};
use crate::text::Text;
use crate::time::Instant;

/// Rounds that a differing digest uses up. It costs a comparison, and lasts for as long as the two disagree about members.
const DIFFERENCE_ROUNDS: u32 = 8;

/// Exists while the neighbour is not known to have all changes.
#[derive(Debug)]
pub(super) struct FollowUp {
    pub(super) due: Instant,
    rounds_left: u32,
    is_unanswered: bool,
}

impl Catalog {
    /// Plans a follow-up for the time when a delta should have reached everyone.
    pub(super) fn follow_up(&mut self) {
        let due = self.now + CATALOG_FOLLOW_UP + self.rng.duration_below(CATALOG_FOLLOW_UP);
        self.follow_up_at(due);
    }

    pub(super) fn follow_up_at(&mut self, due: Instant) {
        let open = self.follow_up.get_or_insert(FollowUp { due, rounds_left: 0, is_unanswered: false });
        (open.due, open.rounds_left) = (open.due.min(due), CATALOG_FOLLOW_UPS);
        if self.repair.is_synced {
            self.repair.next_digest.get_or_insert(due + CATALOG_DIGEST);
        }
    }

    pub(super) fn on_follow_up_tick(&mut self, out: &mut Vec<Action>) {
        let Some(open) = self.follow_up.take_if(|open| open.due <= self.now) else { return };
        let Some(neighbour) = self.peers.neighbour().filter(|_| open.rounds_left > 0) else { return };
        self.send_digest(neighbour.addr, WantsReply::Always, out);
        // The neighbour may be down, and this member the only one that has the change.
        if open.is_unanswered {
            for to in self.peers.sample(1, &mut self.rng).into_iter().filter(|to| *to != neighbour.addr) {
                self.send_digest(to, WantsReply::IfDifferent, out);
            }
        }
        let (due, rounds_left) = (self.now + CATALOG_FOLLOW_UP, open.rounds_left - 1);
        self.follow_up = Some(FollowUp { due, rounds_left, is_unanswered: true });
    }

    /// Ends the follow-up if this peer is the neighbour, and has the same lists.
    pub(super) fn note_digest(&mut self, peer: &Text, is_same: bool) {
        if self.peers.neighbour().is_none_or(|neighbour| neighbour.name != *peer) {
            return;
        }
        if is_same {
            self.follow_up = None;
        } else if let Some(open) = self.follow_up.as_mut().filter(|open| open.is_unanswered) {
            (open.rounds_left, open.is_unanswered) =
                (open.rounds_left.saturating_sub(DIFFERENCE_ROUNDS), false);
        }
    }
}
