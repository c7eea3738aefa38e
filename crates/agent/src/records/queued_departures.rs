//! Keeps an instance that has gone in the state files until a power loss can no longer hide that from its handlers.
//!
//! The next agent reports `gone` for what those files have, and runs the events of the events file. So an instance may leave
//! the former only when its handlers have run, or the latter is synced. Most handlers finish soon, which costs no sync.
//!
//! Invariant: while [`QueuedDepartures::are_safe`] is false, `SNAPSHOT.catalog` and `SNAPSHOT.members` do not change.

use super::catalog_file::CatalogFile;
use super::service_events::ServiceEvents;
use crate::cx::Cx;
use crate::cx::part::{Input, Part};
use crate::features::handlers;
use crate::io::SyncTarget;
use villein_core::time::{Duration, Instant};

/// Time in which handlers can finish with a departure, which saves a sync of the events file. The state files wait as long.
const DEPARTURE_SYNC_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct QueuedDepartures {
    /// The number of events with `gone` so far, and of those that a power loss cannot drop.
    reported: u64,
    safe: u64,
    /// The number that the sync under way covers.
    syncing: Option<u64>,
    /// When to stop waiting for the handlers, and to sync instead.
    sync_at: Option<Instant>,
}

impl QueuedDepartures {
    /// Takes note of an event with `gone` that handlers have been given.
    pub(crate) fn on_reported(&mut self, cx: &Cx<'_>) {
        self.reported += 1;
        self.sync_at.get_or_insert(cx.clock.now + DEPARTURE_SYNC_DELAY);
    }

    fn are_safe(&self) -> bool {
        self.safe == self.reported
    }

    /// `is_urgent` says whether the state files have a change that must not wait for handlers.
    #[inline]
    fn on_tick(&mut self, handlers: handlers::Report<'_>, is_urgent: bool, cx: &mut Cx<'_>) {
        if self.are_safe() {
            return;
        }

        if !handlers.has_stored_service_events() {
            self.safe = self.reported;
            self.sync_at = None;
        } else if self.syncing.is_none() && (is_urgent || self.sync_at.is_some_and(|at| at <= cx.clock.now)) {
            self.syncing = Some(self.reported);
            self.sync_at = None;
            cx.out.sync(SyncTarget::Events);
        }
    }

    /// If the sync has failed, the events are lost to the next agent anyway, and `status` says so.
    pub(crate) fn on_synced(&mut self) {
        self.safe = self.safe.max(self.syncing.take().unwrap_or_default());
        debug_assert!(self.are_safe() || self.sync_at.is_some(), "a later departure has its own timer");
    }
}

impl Part for QueuedDepartures {
    type Peers<'a> = (handlers::Report<'a>, &'a CatalogFile, &'a mut ServiceEvents);

    #[inline]
    fn handle(
        &mut self,
        input: Input<'_>,
        (handlers, catalog_file, events): Self::Peers<'_>,
        cx: &mut Cx<'_>,
    ) {
        if let Input::Tick = input {
            let is_urgent = catalog_file.is_urgent() || events.unsaved.is_urgent();
            self.on_tick(handlers, is_urgent, cx);
            events.unsaved.must_wait = !self.are_safe();
        }
    }

    fn deadline(&self) -> Option<Instant> {
        self.sync_at.filter(|_| self.syncing.is_none())
    }
}
