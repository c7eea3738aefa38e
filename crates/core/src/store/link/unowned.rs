//! Keeps a log without an owner ready for a recovery, until a leader shows that the store works without it (store.md 11).

use super::{Cx, Link};
use crate::store::{Body, Request, UnownedLog};
use crate::time::{Duration, Instant};

/// Pause between two searches for a leader.
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Unowned {
    pub(super) log: Box<UnownedLog>,
    since: Instant,
    /// `None` once a leader has answered.
    ask_at: Option<Instant>,
}

impl Link {
    /// A log without an owner that may be the only way back to the keys, and since when this agent has known it.
    pub fn unowned_log(&self) -> Option<(&UnownedLog, Instant)> {
        let unowned = self.unowned.as_ref().filter(|unowned| unowned.ask_at.is_some())?;
        Some((&unowned.log, unowned.since))
    }

    pub(super) fn on_unowned(&mut self, log: Box<UnownedLog>, now: Instant) {
        self.unowned = Some(Unowned { log, since: now, ask_at: Some(now) });
    }

    pub(super) fn leader_number(&self) -> u64 {
        self.run.wrapping_add(1)
    }

    pub(super) fn unowned_deadline(&self) -> Option<Instant> {
        self.list().and(self.unowned.as_ref()?.ask_at)
    }

    pub(super) fn ask_for_leader(&mut self, cx: &mut Cx<'_>) {
        if self.unowned_deadline().is_some_and(|due| due <= cx.now)
            && let Some(unowned) = &mut self.unowned
        {
            unowned.ask_at = Some(cx.now + PAUSE);
            self.send_to_leader(&Body::Request(self.leader_number(), Request::Describe), cx);
        }
    }

    pub(super) fn on_leader_found(&mut self) {
        if let Some(unowned) = &mut self.unowned {
            unowned.ask_at = None;
        }
    }
}
