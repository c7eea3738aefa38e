//! Decides whether another host has stopped the duty since this host ran `start` (elections.md 4).
//!
//! The agent names the terms that have ended, and the guard remembers them, because only the guard lasts as long as the work.
//! Invariant: a restart of the agent neither loses a repetition of `start` nor causes one for a term that is known.

use std::collections::VecDeque;
use villein_config::guard::protocol::EndedTerm;

/// Several times as many terms as an agent names at once.
const REMEMBERED: usize = 256;

#[derive(Clone, Debug, Default)]
pub(super) struct Overlaps {
    /// The oldest is first.
    known: VecDeque<EndedTerm>,
    has_new_end: bool,
}

impl Overlaps {
    pub(super) fn record(&mut self, terms: Vec<EndedTerm>) {
        for term in terms {
            let is_known =
                self.known.contains(&term) || self.known.contains(&EndedTerm { has_stopped: true, ..term });
            if is_known {
                continue;
            }

            if self.known.len() == REMEMBERED {
                self.known.pop_front();
            }
            self.known.push_back(term);
            self.has_new_end = true;
        }
    }

    /// `start` begins, and so follows every end that is known.
    pub(super) fn on_start(&mut self) {
        self.has_new_end = false;
    }

    pub(super) fn may_have_undone_start(&self) -> bool {
        self.has_new_end
    }
}
