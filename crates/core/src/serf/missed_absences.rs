//! A node that has just been restarted has missed the absences that began while it was down. Gossip may tell it that such a
//! member has left or failed before a state tells it why.
//!
//! So for a while it keeps the members that the membership layer loses. The invariant: each of them comes back, or goes when
//! that time is over.

use std::collections::BTreeSet;

use super::entry::Phase;
use super::{Due, Serf};
use crate::cx::Cx;
use crate::identity::Identity;
use crate::member::Status;
use crate::text::Text;
use crate::time::Instant;

/// Probe intervals after its first state in which a node learns, by comparing, what that state lacked.
const COMPARING: u32 = 2;

#[derive(Debug, Default)]
pub(super) struct MissedAbsences {
    /// End of the time in which words may still be on their way.
    pub(super) until: Instant,
    /// Members that have gone in that time.
    kept: BTreeSet<Text>,
}

impl Serf {
    /// Handles a member that the membership layer has lost.
    pub(super) fn on_lost(&mut self, node: &Identity, cx: &mut Cx<'_>) {
        let name = node.name();
        self.resume_restart(name, cx.now);

        let may_be_absent = cx.now < self.missed_absences.until
            && node.versions().know_absences()
            && *name != *self.home.name;
        if may_be_absent && self.members.plain(name).is_here() && !self.members.phase(name).is_open() {
            self.missed_absences.kept.insert(name.into());
            self.timers.set(Due::MissedAbsences, self.missed_absences.until);
        } else {
            self.on_gone(name, cx);
        }
    }

    /// Stops keeping a member that is back. At another address it is another process, before which the first one goes.
    pub(super) fn on_found(&mut self, node: &Identity, cx: &mut Cx<'_>) {
        let has_moved = |(known, _): (&Identity, _)| known.socket_addr() != node.socket_addr();
        if self.missed_absences.kept.remove(node.name())
            && self.members.get(node.name()).is_some_and(has_moved)
        {
            self.on_gone(node.name(), cx);
        }
    }

    /// Shows at once that a member leaves or is gone, because an operator removes it. No word can change that.
    pub(super) fn stop_awaiting_word(&mut self, name: &[u8], cx: &mut Cx<'_>) {
        let is_weighed = cx.now < self.missed_absences.until
            && (self.members.phase(name), self.members.plain(name)) == (Phase::Back, Status::Leaving);
        if is_weighed {
            self.changing(name, cx, |serf, cx| serf.members.set_phase(name, Phase::None, cx.now));
        }
        if self.missed_absences.kept.remove(name) {
            self.on_gone(name, cx);
        }
    }

    /// Takes note that a state has arrived.
    pub(super) fn catch_up(&mut self, now: Instant) {
        let soon = now + self.settings.probe_interval.saturating_mul(COMPARING);
        self.missed_absences.until = self.missed_absences.until.min(soon);
        if !self.missed_absences.kept.is_empty() {
            self.timers.set(Due::MissedAbsences, self.missed_absences.until);
        }
    }

    pub(super) fn on_missed_absences_due(&mut self, cx: &mut Cx<'_>) {
        for name in std::mem::take(&mut self.missed_absences.kept) {
            self.on_gone(&name, cx);
        }
    }
}
