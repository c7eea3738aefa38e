//! Confirms an operator's drains and tags only when the snapshot has been synced with them.
//!
//! The snapshot's writer reports only failures, and a hung disk reports nothing. So this asks for a sync, and awaits its answer.
//!
//! Invariant: a change counts as stored only after a sync that began later, and before whose answer no write has failed.

use crate::cx::Cx;
use crate::cx::effect::Effect;
use crate::cx::faults::FailedFile;
use crate::cx::part::{Input, Part};
use crate::cx::request::{RequestId, Response};
use villein_core::time::{Duration, Instant};

/// Time after which a client hears that its drain or its tags are not stored. Many HTTP clients give up after 10 s.
const CHANGE_STORED: Duration = Duration::from_secs(8);

const NOT_STORED: &str =
    "the change is in effect, but the snapshot has not been saved, so an agent restart may undo it";

#[derive(Debug, Default)]
pub(crate) struct StoredChanges {
    /// The number of changes so far, and of those that are stored.
    changes: u64,
    stored: u64,
    /// The number of changes for which a sync has been tried.
    attempted: u64,
    sync: Option<OpenSync>,
    clients: Vec<Client>,
}

#[derive(Debug)]
struct OpenSync {
    /// The number of changes that it covers.
    changes: u64,
    has_failed: bool,
}

/// A client whose response waits for the disk.
#[derive(Debug)]
struct Client {
    id: RequestId,
    change: u64,
    until: Instant,
}

impl StoredChanges {
    /// Takes note of a change that the node has recorded.
    pub(crate) fn on_change(&mut self, cx: &Cx<'_>) {
        if cx.settings.snapshot_path.is_some() {
            self.changes += 1;
        }
    }

    /// Answers a client when the last change is stored, or when it has waited long enough since its request.
    pub(crate) fn respond_when_stored(&mut self, id: RequestId, requested_at: Instant, cx: &mut Cx<'_>) {
        if self.are_stored() {
            return cx.respond(id, Response::Done(Ok(())));
        }
        self.clients.push(Client { id, change: self.changes, until: requested_at + CHANGE_STORED });
    }

    pub(crate) fn are_stored(&self) -> bool {
        self.stored == self.changes
    }

    pub(crate) fn on_write_failed(&mut self) {
        if let Some(sync) = &mut self.sync {
            sync.has_failed = true;
        }
    }

    pub(crate) fn on_synced(&mut self, cx: &mut Cx<'_>) {
        let Some(OpenSync { changes, has_failed }) = self.sync.take() else { return };
        if !has_failed {
            debug_assert!(self.stored < changes && changes <= self.changes, "syncs end in order");
            self.stored = changes;
            cx.faults.on_written(FailedFile::Snapshot);
            self.respond(|client| client.change <= changes, &Ok(()), cx);
        } else if cx.node.is_snapshot_behind() {
            // Otherwise the node is already writing the file anew, which may succeed in time.
            self.respond(|client| client.change <= changes, &Err(NOT_STORED.to_owned()), cx);
        }
    }

    fn respond(&mut self, is_due: impl Fn(&Client) -> bool, result: &Result<(), String>, cx: &mut Cx<'_>) {
        for client in self.clients.extract_if(.., |client| is_due(client)) {
            cx.respond(client.id, Response::Done(result.clone()));
        }
    }
}

impl Part for StoredChanges {
    type Peers<'a> = ();

    #[inline(always)]
    fn handle(&mut self, input: Input<'_>, (): Self::Peers<'_>, cx: &mut Cx<'_>) {
        if !matches!(input, Input::Tick) || self.are_stored() {
            return;
        }

        // After a failure, the node waits before it writes again. Only a new change is worth an earlier attempt.
        let may_succeed = self.attempted < self.changes || !cx.node.is_snapshot_behind();
        if self.sync.is_none() && may_succeed {
            self.attempted = self.changes;
            self.sync = Some(OpenSync { changes: self.changes, has_failed: false });
            cx.emit(Effect::SyncSnapshot);
        }

        let now = cx.clock.now;
        self.respond(|client| client.until <= now, &Err(NOT_STORED.to_owned()), cx);
    }

    fn deadline(&self) -> Option<Instant> {
        // A change arrives with an effect, which may follow the last tick of its input.
        let unattempted = (self.sync.is_none() && self.attempted < self.changes).then_some(Instant::ORIGIN);
        self.clients.iter().map(|client| client.until).chain(unattempted).min()
    }
}
