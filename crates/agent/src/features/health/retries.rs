//! The extra runs of a check that has never passed, after pauses of 1, 2, 4 s and so on. At a boot, the agent is often up
//! before the service, which would otherwise stay out for a whole interval.
//!
//! Invariant: extra runs lie between the regular ones, and end with the first success.

use villein_core::time::{Duration, Instant};
use villein_model::limits::CHECK_FIRST_RETRY;

#[derive(Debug)]
pub(super) struct Retries {
    /// The pause after the next failure; `None` once the extra runs are over.
    pause: Option<Duration>,
    due: Option<Instant>,
}

impl Retries {
    pub(super) const NEW: Retries = Retries { pause: Some(CHECK_FIRST_RETRY), due: None };
    pub(super) const OVER: Retries = Retries { pause: None, due: None };

    /// The time of the next run of either kind.
    pub(super) fn next_run(&self, regular: Instant) -> Instant {
        self.due.map_or(regular, |due| due.min(regular))
    }

    pub(super) fn on_start(&mut self) {
        self.due = None;
    }

    pub(super) fn on_failure(&mut self, interval: Duration, now: Instant) {
        let pause = self.pause.filter(|pause| *pause < interval);
        self.due = pause.map(|pause| now + pause);
        self.pause = pause.map(|pause| pause * 2);
    }
}
