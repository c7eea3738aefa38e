//! Writes the snapshot file (gossip.md 15.2 to 15.4).
//!
//! Lines are gathered for half a second and appended together. The file is rewritten when most of it is outdated, when
//! it was damaged at the start, and after a failure. [`snapshot`](crate::snapshot) decides which lines there are and
//! what they mean. The invariant: the file and the waiting lines together say the same as `known`, or the file is about
//! to be rewritten. Whatever waits has a deadline, so that an idle node does not wake.

use super::Serf;
use super::members::MemberSnapshot;
use crate::config::Config;
use crate::cx::Cx;
use crate::identity::Identity;
use crate::io::{Outbox, StoreOp};
use crate::limits;
use crate::member::{MemberEventKind, Status};
use crate::note::Note;
use crate::snapshot::owner::Owner;
use crate::snapshot::standing::Standing;
use crate::snapshot::{Details, Edit, Known, Record, Snapshot};
use crate::text::Text;
use crate::time::{Duration, Instant, earlier};
use crate::wire::message::Offer;
use std::net::{IpAddr, SocketAddr};

/// Time for which lines are gathered. Serf's agent takes as long, but forgets to write the last ones.
const FLUSH_DELAY: Duration = Duration::from_millis(500);

/// The same after a user event. An agent that is killed before this write runs the event again. Without any delay the write
/// would race with that of the handlers' queue, and a kill between the two would lose the event.
const EVENT_FLUSH_DELAY: Duration = Duration::from_millis(10);

/// Time between two syncs. A crash of the agent loses nothing that was written; only a loss of power does. A hard disk
/// can bear one sync in five seconds, and the loss of so much data only causes some events to be delivered twice.
const SYNC_INTERVAL: Duration = Duration::from_secs(5);

/// Time between two attempts to rewrite the file after a failure, and between two notes about failures
/// (gossip.md 15.2).
const RECOVERY_INTERVAL: Duration = Duration::from_secs(30);

/// Bytes of the longest text about drains that is always written whole. A sync costs the disk a page, however short the line.
const SHORT_DRAINED: usize = 1024;

/// The snapshot file as this node knows it.
#[derive(Clone, Debug)]
pub(super) struct SnapshotWriter {
    /// Whether this node has a snapshot file.
    on: bool,
    rejoin_after_leave: bool,
    /// Name of this node, whose tags are in its configuration.
    home: Text,
    /// A leave has begun, so nothing but clocks is recorded.
    left: bool,
    known: Known,
    /// The present clocks; `known` has them as they were written.
    clock: u64,
    event_clock: u64,
    query_clock: u64,
    /// User events that the application has not had yet, because they may be merged with later ones.
    held: Vec<Offer>,
    /// Lines that wait to be written.
    pending: Vec<u8>,
    /// Length of the file in bytes. `least_length` is its length after the last rewrite.
    length: u64,
    least_length: u64,
    /// The file must be rewritten, because nothing can be appended to it.
    rewrite: bool,
    flush_at: Option<Instant>,
    sync_at: Option<Instant>,
    synced: Option<Instant>,
    rewritten: Option<Instant>,
    complained: Option<Instant>,
}

impl SnapshotWriter {
    pub(super) fn new(config: &Config, snapshot: &Snapshot, now: Instant) -> SnapshotWriter {
        let (known, restored) = (Known::from(snapshot), &snapshot.restored);
        let mut writer = SnapshotWriter {
            on: config.snapshot,
            rejoin_after_leave: config.rejoin_after_leave,
            home: config.name.clone(),
            left: false,
            clock: known.clock,
            event_clock: known.event_clock,
            query_clock: known.query_clock,
            known,
            held: Vec::new(),
            pending: Vec::new(),
            length: restored.length,
            least_length: 0,
            rewrite: false,
            flush_at: None,
            sync_at: None,
            synced: None,
            rewritten: None,
            complained: None,
        };
        if writer.on && (restored.torn || writer.is_too_long()) {
            writer.rewrite = true;
            writer.flush_at = Some(now);
        }
        if let Some(owner) = &snapshot.claimant {
            writer.on_owner(owner.clone(), now);
        }
        writer
    }

    fn on_owner(&mut self, owner: Owner, now: Instant) {
        if self.on && self.known.owner.as_ref() != Some(&owner) {
            self.put(Record::Owner(owner)).expect("an owner is always possible");
            self.flush_at.get_or_insert(now);
        }
    }

    /// Records that this node has another address, so that a later rename does not make it look like a copy.
    pub(super) fn on_moved(&mut self, ip: IpAddr, now: Instant) {
        if let Some(mut owner) = self.known.owner.clone() {
            owner.addr.set_ip(ip);
            self.on_owner(owner, now);
        }
    }

    /// Time of the next write.
    pub(super) fn deadline(&self) -> Option<Instant> {
        earlier(self.flush_at, self.sync_at)
    }

    /// Writes what is due.
    pub(super) fn on_tick(&mut self, now: Instant, out: &mut Outbox) {
        if self.flush_at.is_some_and(|at| at <= now) {
            self.flush(now, out);
        }
        if self.sync_at.is_some_and(|at| at <= now) {
            self.sync(now, out);
        }
    }

    /// Records a change of a member.
    pub(super) fn on_member(&mut self, kind: MemberEventKind, node: &Identity, cx: &mut Cx<'_>) {
        let (name, addr) = (Text::from(node.name()), node.socket_addr());
        match kind {
            MemberEventKind::Join => self.record(Record::Alive(name.clone(), addr), cx),
            MemberEventKind::Update => {}
            MemberEventKind::Failed => self.gone(node, Record::Failed, cx),
            MemberEventKind::Leave | MemberEventKind::Reap => return self.forget(name, cx),
        }
        self.tags(node, cx);
    }

    /// Records the absence of a member, or that it has none, as far as the file does not say so yet.
    pub(super) fn on_absence(&mut self, seen: &MemberSnapshot, absence: Option<Details>, cx: &mut Cx<'_>) {
        let announced = absence.as_ref().map_or(0, |absence| absence.announced);
        if self.known.announced(seen.identity.name()).unwrap_or(0) == announced {
            return;
        }
        if seen.status == Status::Left {
            if absence.is_none() {
                return self.forget(seen.name(), cx);
            }
            self.gone(&seen.identity, Record::Away, cx);
            self.tags(&seen.identity, cx);
        }
        if self.known.has_member(seen.identity.name()) {
            absence.unwrap_or_default().of_absence(&seen.name()).for_each(|record| self.record(record, cx));
        }
    }

    /// Records that a member has gone now, and may come back. For Serf's agent it is just gone.
    fn gone(&mut self, node: &Identity, record: fn(Text, SocketAddr) -> Record, cx: &mut Cx<'_>) {
        let name = Text::from(node.name());
        self.forget(name.clone(), cx);
        self.record(record(name.clone(), node.socket_addr()), cx);
        if cx.date > 0 {
            // The date tells whether the failure was doubted, so it must not precede the doubt if the clock is set back.
            let doubted_since =
                if let Standing::Doubting { since } = self.known.standing { since } else { 0 };
            self.record(Record::Since(name, cx.date.max(doubted_since)), cx);
        }
    }

    fn tags(&mut self, node: &Identity, cx: &mut Cx<'_>) {
        let meta = if node.meta() == Identity::NO_TAGS { &[][..] } else { node.meta() };
        if self.known.meta(node.name()) != meta && *self.home != *node.name() {
            self.record(Record::Tags(node.name().into(), meta.into()), cx);
        }
    }

    /// Records that nobody need look for this member.
    pub(super) fn forget(&mut self, name: Text, cx: &mut Cx<'_>) {
        if self.known.has_member(&name) {
            self.record(Record::NotAlive(name), cx);
        }
    }

    /// Takes note of a user event on its way to the application.
    pub(super) fn on_event(&mut self, event: impl FnOnce() -> Offer) {
        if self.keeps_clocks() {
            self.held.push(event());
        }
    }

    /// Records the events that the application has had: all before the first one that still waits to be merged.
    pub(super) fn on_delivered(&mut self, first_held: impl FnOnce() -> Option<u64>, now: Instant) {
        if self.held.is_empty() {
            return;
        }
        let first_held = first_held().unwrap_or(u64::MAX);
        let mut held = std::mem::take(&mut self.held);
        for event in held.extract_if(.., |event| event.ltime < first_held) {
            self.record_events(Record::Delivered(event), now);
        }
        self.held = held;
    }

    /// Records that the events before this time are older than this node's membership.
    pub(super) fn on_events_skipped(&mut self, ltime: u64, now: Instant) {
        if ltime > 1 {
            self.record_events(Record::DeliveredBefore(ltime), now);
        }
    }

    fn record_events(&mut self, record: Record, now: Instant) {
        if self.keeps_clocks() && self.put(record).is_ok() {
            self.event_clock = self.known.delivered.last();
            self.await_flush(now);
            // After a failure, the next attempt is not earlier.
            self.flush_at =
                self.flush_at.map(|at| if self.rewrite { at } else { at.min(now + EVENT_FLUSH_DELAY) });
        }
    }

    /// Records the time of a query that this node must answer, perhaps an internal one.
    pub(super) fn on_query(&mut self, ltime: u64, now: Instant) {
        if self.keeps_clocks() && ltime > self.query_clock {
            self.query_clock = ltime;
            self.await_flush(now);
        }
    }

    /// Whether the times of events and queries are recorded. A node that comes back after its leave would deliver those
    /// again that arrived during it.
    pub(super) fn keeps_clocks(&self) -> bool {
        self.on && (!self.left || self.rejoin_after_leave)
    }

    /// Records the member clock. It shows `time`, which is one more than the last time seen.
    pub(super) fn on_member_time(&mut self, time: u64, now: Instant) {
        if self.on && time > self.clock.saturating_add(1) {
            self.clock = time - 1;
            self.await_flush(now);
        }
    }

    /// Records addresses that were joined, as they were typed.
    pub(super) fn on_seeds(&mut self, seeds: Vec<Text>, cx: &mut Cx<'_>) {
        for seed in seeds {
            if !self.known.has_seed(&seed) {
                self.record(Record::Seed(seed), cx);
            }
        }
    }

    /// Records who has answered at an address that was joined.
    pub(super) fn on_answered(&mut self, name: Text, addr: SocketAddr, cx: &mut Cx<'_>) {
        self.record(Record::Answered(name, addr), cx);
    }

    /// Records why this node takes no work, or that it does.
    pub(super) fn on_drained(&mut self, why: Text, cx: &mut Cx<'_>) {
        if self.known.drained != why {
            self.record_at_once(Record::Drained(why), cx);
        }
    }

    /// The same for a text with unchanged drains. It has a part for each instance of this host, and usually differs in one.
    pub(super) fn on_drained_amended(&mut self, why: Text, cx: &mut Cx<'_>) {
        if self.known.drained.len().min(why.len()) <= SHORT_DRAINED {
            self.on_drained(why, cx);
        } else if self.known.drained != why {
            self.record_at_once(Record::DrainedEdit(Edit::between(&self.known.drained, &why)), cx);
        }
    }

    /// Records the tags of this node that were set by command.
    pub(super) fn on_own_tags(&mut self, tags: Text, cx: &mut Cx<'_>) {
        if self.known.own_tags != tags {
            self.record_at_once(Record::OwnTags(tags), cx);
        }
    }

    /// Records a command of the operator, who may kill the agent or cut the power next.
    fn record_at_once(&mut self, record: Record, cx: &mut Cx<'_>) {
        self.record(record, cx);
        self.hurry(cx.now);
    }

    /// Has all that is recorded written and synced at the next tick.
    fn hurry(&mut self, now: Instant) {
        self.flush_at = self.flush_at.map(|_| now);
        (self.sync_at, self.synced) = (self.sync_at.map(|_| now), None);
    }

    /// Records that this node leaves. From now on the file is that of a node that no longer knows the cluster, unless
    /// the node is configured to come back.
    pub(super) fn on_leave(&mut self, now: Instant, out: &mut Outbox) {
        if !self.on || self.left {
            return;
        }
        if self.rewrite {
            // The disk may have room for one line even if it has none for a new file.
            self.pending.push(b'\n');
        } else {
            self.flush(now, out);
        }
        self.left = true;
        Record::Leave.write(&mut self.pending);
        if !self.rejoin_after_leave {
            self.known.apply(Record::Leave).expect("a leave is always possible");
            (self.event_clock, self.query_clock) = (0, 0);
        }
        self.append(now, out);
        self.sync(now, out);
    }

    /// Writes everything that waits, because the node stops.
    pub(super) fn on_stop(&mut self, now: Instant, out: &mut Outbox) {
        // A long text may end in edits, which a downgrade would lose.
        if self.on && self.known.drained.len() > SHORT_DRAINED {
            self.put(Record::Drained(self.known.drained.clone())).expect("a drain is always possible");
        }
        self.flush(now, out);
        if self.sync_at.is_some() {
            self.sync(now, out);
        }
    }

    /// Handles a failed write. `known` includes the lines that wait, and those that could not be written.
    pub(super) fn on_failed(&mut self, why: &str, cx: &mut Cx<'_>) {
        if self.complained.is_none_or(|at| cx.now.since(at) >= RECOVERY_INTERVAL) {
            self.complained = Some(cx.now);
            cx.note(Note::SnapshotFailed { why: why.to_owned() });
        }
        if self.on {
            self.pending.clear();
            self.sync_at = None;
            self.rewrite = true;
            self.flush_at = Some(self.rewritten.map_or(cx.now, |at| at + RECOVERY_INTERVAL));
        }
    }

    fn record(&mut self, record: Record, cx: &mut Cx<'_>) {
        if !self.on || self.left {
            return;
        }
        let was_key_unshared = self.known.unshared_key.is_some();
        if let Err(note) = self.put(record) {
            return cx.note(note);
        }
        if self.pending.len() > limits::SNAPSHOT_PENDING {
            self.flush_at = Some(cx.now);
        }
        self.await_flush(cx.now);

        // Until the first member is on the disk, a start after a crash could replace the cluster's key.
        if was_key_unshared && self.known.unshared_key.is_none() {
            self.hurry(cx.now);
        }
    }

    /// Applies a record, and has its line wait for the next flush.
    fn put(&mut self, record: Record) -> Result<(), Note> {
        let gathered = self.pending.len();
        if !self.rewrite {
            record.write(&mut self.pending);
        }
        self.known.apply(record).inspect_err(|_| self.pending.truncate(gathered))
    }

    fn await_flush(&mut self, now: Instant) {
        self.flush_at.get_or_insert(now + FLUSH_DELAY);
    }

    fn flush(&mut self, now: Instant, out: &mut Outbox) {
        self.flush_at = None;
        self.write_clocks();
        if self.rewrite || self.is_too_long() {
            self.replace(now, out);
        } else if !self.pending.is_empty() {
            self.append(now, out);
        }
    }

    /// Adds lines for the clocks that have moved.
    fn write_clocks(&mut self) {
        let (known, lines) = (&mut self.known, &mut self.pending);
        let mut catch_up = |written: &mut u64, time: u64, record: fn(u64) -> Record| {
            if time > *written {
                record(time).write(lines);
                *written = time;
            }
        };
        catch_up(&mut known.clock, self.clock, Record::Clock);
        catch_up(&mut known.event_clock, self.event_clock, Record::EventClock);
        catch_up(&mut known.query_clock, self.query_clock, Record::QueryClock);
    }

    fn append(&mut self, now: Instant, out: &mut Outbox) {
        out.store(StoreOp::Append(&self.pending));
        self.length += self.pending.len() as u64;
        self.pending.clear();
        self.sync_at.get_or_insert(self.synced.map_or(now, |at| at + SYNC_INTERVAL));
    }

    fn sync(&mut self, now: Instant, out: &mut Outbox) {
        out.store(StoreOp::Sync);
        self.synced = Some(now);
        self.sync_at = None;
    }

    /// Rewrites the file. The new file has no `leave`, like that of Serf's agent. If this node is not to come back, the
    /// file names no members.
    fn replace(&mut self, now: Instant, out: &mut Outbox) {
        self.pending.clear();
        self.known.write(&mut self.pending);
        out.store(StoreOp::Replace(&self.pending));
        self.length = self.pending.len() as u64;
        self.least_length = self.length;
        self.pending.clear();
        self.rewrite = false;
        self.rewritten = Some(now);
        self.synced = Some(now);
        self.sync_at = None;
    }

    /// Whether most of the file is outdated. A file that is long because it has much current data is not rewritten for
    /// each new line.
    fn is_too_long(&self) -> bool {
        let length = self.length.saturating_add(self.pending.len() as u64);
        length > limits::SNAPSHOT.max(self.least_length.saturating_mul(2))
            && length > self.known.alive() as u64 * limits::SNAPSHOT_PER_MEMBER
    }
}

impl Serf {
    pub(crate) fn is_snapshot_behind(&self) -> bool {
        self.snapshot.rewrite
    }

    /// Returns the time of the next write.
    pub(crate) fn hurry_snapshot(&mut self, now: Instant) -> Option<Instant> {
        self.snapshot.hurry(now);
        self.snapshot.deadline()
    }

    /// Stores a record of the application. Returns the time of the next write.
    pub(crate) fn record_for_application(&mut self, record: Record, now: Instant) -> Option<Instant> {
        let writer = &mut self.snapshot;
        if writer.on && !writer.left {
            writer.put(record).expect("the application's records are always possible");
            writer.await_flush(now);
        }
        writer.deadline()
    }

    pub(super) fn record_delivered(&mut self, now: Instant) {
        self.snapshot.on_delivered(|| self.delivery.first_held(), now);
    }

    /// Handles a failed write to the snapshot.
    pub(crate) fn on_store_failed(&mut self, why: &str, cx: &mut Cx<'_>) {
        self.snapshot.on_failed(why, cx);
    }
}
