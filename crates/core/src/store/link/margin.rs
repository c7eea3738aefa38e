//! Keeps asking the leader whether the quorum holds without this host, while a drain or a shutdown waits for that (store.md 10).

use super::departure::LEADER_SILENCE;
use super::{Cx, Link};
use crate::store::{Body, Margin, Request};
use crate::time::{Duration, Instant};

/// Pause between two questions.
const PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct MarginWatch {
    /// `None` while nothing waits.
    ask_at: Option<Instant>,
    answer: Option<Margin>,
    /// The last answer, or the beginning.
    heard_at: Instant,
}

impl MarginWatch {
    pub(super) fn set(&mut self, is_wanted: bool, now: Instant) {
        if is_wanted != self.ask_at.is_some() {
            *self = MarginWatch { ask_at: is_wanted.then_some(now), answer: None, heard_at: now };
        }
    }

    pub(super) fn on_answer(&mut self, answer: Option<Margin>, now: Instant) {
        if self.ask_at.is_some() {
            self.answer = answer;
            self.heard_at = now;
        }
    }

    pub(super) fn last(&self) -> Option<Margin> {
        self.answer
    }

    /// Until when another answer may come. A leader of release 0.5 gives none.
    pub(super) fn patience(&self) -> Instant {
        self.heard_at + LEADER_SILENCE
    }
}

impl Link {
    /// The leader's last answer. Without one, `seems_to_hold` says whether the member list shows a quorum without this host.
    pub fn margin(&self, seems_to_hold: bool, now: Instant) -> Margin {
        let is_patient = now < self.margin.patience();
        match self.margin.answer {
            Some(answer) if is_patient => answer,
            _ if seems_to_hold => Margin::Holds,
            _ if is_patient && self.seat().is_some() => Margin::Pending,
            _ => Margin::Needed,
        }
    }

    /// Whether the leader is being asked, and has not said how things stand.
    pub fn awaits_margin(&self) -> bool {
        self.margin_deadline().is_some() && self.margin.answer.is_none()
    }

    pub(super) fn margin_number(&self) -> u64 {
        self.run
    }

    pub(super) fn margin_deadline(&self) -> Option<Instant> {
        self.margin.ask_at.filter(|_| self.seat().is_some())
    }

    pub(super) fn ask_for_margin(&mut self, cx: &mut Cx<'_>) {
        if self.margin_deadline().is_some_and(|due| due <= cx.now) {
            self.margin.ask_at = Some(cx.now + PAUSE);
            self.send_to_leader(&Body::Request(self.margin_number(), Request::Margin), cx);
        }
    }
}
