//! What an application stores in the node's snapshot, and when that is synced.

use super::Node;
use crate::snapshot::{Record, Standing};
use crate::text::Text;
use crate::time::{Instant, earliest};

impl Node {
    /// Whether the last write of the node's snapshot has failed, so that the next node would not know what this one does.
    pub fn is_snapshot_behind(&self) -> bool {
        self.serf.is_snapshot_behind()
    }

    /// Stores the application's conclusion in the node's snapshot.
    pub fn record_standing(&mut self, standing: Standing, now: Instant) {
        self.due = earliest([self.due, self.serf.record_for_application(Record::Standing(standing), now)]);
    }

    /// Stores one of the [`file_stamps`](crate::snapshot::Snapshot::file_stamps), or removes it if it is empty.
    pub fn record_file_stamp(&mut self, file: u64, stamp: Text, now: Instant) {
        self.due =
            earliest([self.due, self.serf.record_for_application(Record::FileStamp(file, stamp), now)]);
    }

    /// Has the node mark the members of its snapshot that have not answered as failed, at its next tick.
    pub fn give_up_awaited(&mut self, now: Instant) {
        self.serf.end_patience(now);
        self.due = earliest([self.due, Some(now)]);
    }

    /// Has a later leave end as soon as every member is known to have it, without its [delay](crate::config::Config::leave_propagate_delay).
    pub fn hurry_leave(&mut self) {
        self.serf.hurry_leave();
    }

    /// Has the node sync its snapshot without the usual pause, so that what it knows now outlasts a power failure.
    pub fn hurry_snapshot(&mut self, now: Instant) {
        self.due = earliest([self.due, self.serf.hurry_snapshot(now)]);
    }
}
