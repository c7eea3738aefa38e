//! Whether this leader can do its job. Heartbeats prove nothing, because they pass a hung disk and need no TCP.
//!
//! Invariant: a leader gives way only to a voter that answers, and only for a fault that is its own as far as it can
//! tell. So when all disks are slow, the leadership stays where it is.

use crate::log::Log;
use raft::Raft;
use raft::eraftpb::{Message, MessageType};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use villein_core::backoff::Backoff;
use villein_core::store::ReplicaId;
use villein_core::time::{Duration, Instant};

/// Time for which a fault must last. It covers a call in each direction at a round trip of 400 ms.
const PATIENCE: Duration = Duration::from_secs(3);

/// The patience grows if giving way for TCP does not help, because no voter has it.
const TCP_PATIENCE: Backoff = Backoff::new(PATIENCE, Duration::from_secs(384));

/// How many times longer than the others the leader's disk must take. On equal disks, an entry can wait for another write and then
/// need a rewrite of the file, with two syncs each.
const DISK_RATIO: u32 = 5;

/// Time without an applied entry, while one waits, after which the log has stalled.
const STALLED: Duration = Duration::from_millis(500);

/// Entries whose times are kept: the oldest, and the latest for longer than [`PATIENCE`]. Any of them may decide, because the
/// others may have been slow only with the first ones.
const SAMPLES: usize = 64;

/// Bytes that no datagram has room for. A follower sends the context of a heartbeat back, so one of this size tests TCP both ways.
const LONG: usize = 1500;

/// Pause between two long heartbeats, and the time for which an answer shows that a voter is up.
const TEST_PAUSE: Duration = Duration::from_secs(1);

/// Why a leader gives way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Disk,
    Tcp,
    /// The contents of most voters differ from its own.
    Minority,
}

/// What a leader has observed in its term.
#[derive(Debug)]
pub(super) struct Fitness {
    term: u64,
    unsynced: VecDeque<Unsynced>,
    applied: u64,
    /// When an entry was last applied, or none was waiting.
    progressed_at: Instant,
    answered_at: BTreeMap<ReplicaId, Instant>,
    test: Option<TcpTest>,
    /// The earliest time for a long heartbeat.
    test_at: Instant,
    /// When the engine has first given up the present transfer.
    transfer_overdue_at: Option<Instant>,
}

/// The times in a row that a replica has given way for TCP. It outlasts a term.
#[derive(Debug, Default)]
pub(super) struct TcpFailures {
    count: u32,
    /// The voters that were up meanwhile.
    voters: BTreeSet<ReplicaId>,
}

impl TcpFailures {
    /// Giving way has not helped so far, but it may if another voter has come up.
    fn on_voters(&mut self, up: impl Iterator<Item = ReplicaId>) {
        for id in up {
            if self.voters.insert(id) {
                self.count = 0;
            }
        }
    }
}

/// An entry that the leader's own disk lacks.
#[derive(Debug)]
struct Unsynced {
    index: u64,
    appended_at: Instant,
    /// When another voter had stored it all the same.
    stored_at: Option<Instant>,
}

#[derive(Debug)]
struct TcpTest {
    since: Instant,
    /// The followers that have not passed it, each with the last entry that it had stored before.
    pending: BTreeMap<ReplicaId, u64>,
    /// Whether something has failed for want of TCP. Otherwise the test can only end the backoff.
    has_cause: bool,
}

impl TcpTest {
    /// It names this test, because a late answer to an earlier one says nothing about the present.
    fn context(&self) -> Vec<u8> {
        long_context(self.since)
    }
}

/// The context of a heartbeat that needs TCP, and that was sent at this time or later.
pub(super) fn long_context(since: Instant) -> Vec<u8> {
    let mut context = since.as_nanos().to_le_bytes().to_vec();
    context.resize(LONG, 0);
    context
}

/// Whether a message of another replica has needed TCP.
pub(super) fn is_long_heartbeat(message: &Message) -> bool {
    message.context.len() >= LONG
}

impl Fitness {
    pub(super) fn new(raft: &Raft<Log>, now: Instant) -> Fitness {
        Fitness {
            term: raft.term,
            unsynced: VecDeque::new(),
            applied: raft.store().applied(),
            progressed_at: now,
            answered_at: BTreeMap::new(),
            test: None,
            test_at: now,
            transfer_overdue_at: None,
        }
    }

    pub(super) fn term(&self) -> u64 {
        self.term
    }

    /// Handles the response of a replica that is a member of the log.
    pub(super) fn on_response(&mut self, response: &Message, now: Instant) {
        self.answered_at.insert(response.from, now);
        if is_long_heartbeat(response)
            && let Some(test) = self.test.as_mut().filter(|test| *response.context == test.context())
        {
            test.pending.remove(&response.from);
        }
    }

    /// Whether entries wait, and none has been applied for a while. Renewals are not answered then.
    pub(super) fn has_stalled(&self, now: Instant) -> bool {
        now.since(self.progressed_at) >= STALLED
    }

    pub(super) fn doubt_tcp(&mut self, raft: &Raft<Log>, now: Instant) {
        self.begin_test(raft, now);
        if let Some(test) = &mut self.test {
            test.has_cause = true;
        }
    }

    /// Begins a test of TCP, unless one is under way or has just been passed. Tests need a reason, because each opens calls.
    fn begin_test(&mut self, raft: &Raft<Log>, now: Instant) {
        if self.test.is_none() && self.test_at <= now {
            let pending = followers(raft).map(|id| (id, matched(raft, id))).collect();
            self.test = Some(TcpTest { since: now, pending, has_cause: false });
        }
    }

    /// Returns the fault for which this leader should give way.
    pub(super) fn on_tick(
        &mut self,
        raft: &Raft<Log>,
        tcp_failures: &mut TcpFailures,
        now: Instant,
    ) -> Option<Fault> {
        self.answered_at.retain(|_, at| now.since(*at) < TEST_PAUSE);
        self.observe_log(raft, now);
        if self.has_stalled(now) {
            self.doubt_tcp(raft, now);
        } else if tcp_failures.count > 0 {
            // The backoff must not outlast its outage, or it would delay the reaction to the next one.
            self.begin_test(raft, now);
        }

        // One is enough: it may reach voters that this leader does not.
        let has_successor = self.successor(raft).is_some();
        // Of two voters, the other one could neither be elected nor commit without this disk.
        if self.is_disk_behind(now) && has_successor && is_quorum(raft, |id| id != raft.id) {
            return Some(Fault::Disk);
        }
        let test = self.test.as_mut()?;
        tcp_failures.on_voters(followers(raft).filter(|id| self.answered_at.contains_key(id)));
        let patience = TCP_PATIENCE.nth(tcp_failures.count);
        let is_overdue = now.since(test.since) >= patience;
        if is_overdue {
            // On a slow link, the long heartbeats queue behind long entries, which prove the same.
            test.pending.retain(|id, before| !has_long_entry(raft.store(), *before, matched(raft, *id)));
        }
        if is_quorum(raft, |id| !test.pending.contains_key(&id)) {
            *tcp_failures = TcpFailures::default();
            self.test = None;
        } else if is_overdue {
            // Without an answer to its datagrams either, the leader has lost its quorum, and the engine ends its term.
            let has_cause = test.has_cause;
            self.test = None;
            if has_cause && has_successor {
                tcp_failures.count += 1;
                return Some(Fault::Tcp);
            }
        }
        None
    }

    /// Whether to go on with a transfer that the engine has given up. A successor that has fallen silent may be syncing its own
    /// vote, and one more entry here would cost it the election. `own_sync` is the time that this disk takes.
    pub(super) fn awaits_successor(
        &mut self,
        raft: &Raft<Log>,
        successor: ReplicaId,
        own_sync: Duration,
        now: Instant,
    ) -> bool {
        let since = self.transfer_overdue_at.take().unwrap_or(now);
        let answers =
            |id| id == raft.id || self.answered_at.get(&id).is_some_and(|at| now.since(*at) < STALLED);
        let may_be_syncing = now.since(since) + STALLED < own_sync.min(PATIENCE) * 2;
        // Without a quorum, waiting delays no write.
        let waits = !answers(successor) && (may_be_syncing || !is_quorum(raft, answers));
        self.transfer_overdue_at = waits.then_some(since);
        waits
    }

    /// The heartbeats of a test that are due.
    pub(super) fn long_heartbeats(&mut self, raft: &Raft<Log>, now: Instant) -> Vec<Message> {
        let Some(test) = self.test.as_ref().filter(|_| self.test_at <= now) else { return Vec::new() };
        self.test_at = now + TEST_PAUSE;
        let heartbeat = |&to: &ReplicaId| Message {
            msg_type: MessageType::MsgHeartbeat,
            from: raft.id,
            to,
            term: raft.term,
            context: test.context().into(),
            ..Message::default()
        };
        test.pending.keys().map(heartbeat).collect()
    }

    /// The voter that is up and has stored the most. No other that is up can refuse to vote for it.
    pub(super) fn successor(&self, raft: &Raft<Log>) -> Option<ReplicaId> {
        followers(raft).filter(|id| self.answered_at.contains_key(id)).max_by_key(|id| matched(raft, *id))
    }

    fn observe_log(&mut self, raft: &Raft<Log>, now: Instant) {
        let log = &raft.raft_log;
        let applied = raft.store().applied();
        if applied != self.applied || applied == log.last_index() {
            self.applied = applied;
            self.progressed_at = now;
        }
        self.unsynced.retain(|entry| entry.index > log.persisted);
        let sampled = self.unsynced.back().map_or(log.persisted, |entry| entry.index);
        if sampled < log.last_index() {
            self.unsynced.push_back(Unsynced { index: sampled + 1, appended_at: now, stored_at: None });
            if sampled + 1 < log.last_index() {
                self.unsynced.push_back(Unsynced {
                    index: log.last_index(),
                    appended_at: now,
                    stored_at: None,
                });
            }
        }
        while self.unsynced.len() > SAMPLES {
            self.unsynced.remove(1);
        }
        let stored = followers(raft).map(|id| matched(raft, id)).max().unwrap_or(0);
        for entry in self.unsynced.iter_mut().filter(|entry| entry.index <= stored) {
            entry.stored_at.get_or_insert(now);
        }
    }

    /// Whether another voter has stored an entry long ago that this disk still lacks.
    fn is_disk_behind(&self, now: Instant) -> bool {
        self.unsynced.iter().any(|&Unsynced { appended_at, stored_at, .. }| {
            let others_took = stored_at.map(|at| at.since(appended_at));
            others_took.is_some_and(|took| now.since(appended_at) >= PATIENCE.max(took * DISK_RATIO))
        })
    }
}

/// The voters of the log other than this one, in a fixed order.
fn followers(raft: &Raft<Log>) -> impl Iterator<Item = ReplicaId> {
    voters(raft).into_iter().filter(|id| *id != raft.id)
}

fn voters(raft: &Raft<Log>) -> Vec<ReplicaId> {
    raft.store().state.as_ref().map_or_default(|state| state.members().voters)
}

pub(super) fn is_quorum(raft: &Raft<Log>, is_included: impl Fn(ReplicaId) -> bool) -> bool {
    let voters = voters(raft);
    voters.iter().filter(|id| is_included(**id)).count() > voters.len() / 2
}

fn matched(raft: &Raft<Log>, id: ReplicaId) -> u64 {
    raft.prs().get(id).map_or(0, |progress| progress.matched)
}

/// Whether an entry after `before` and up to `last` is too long for a datagram.
fn has_long_entry(log: &Log, before: u64, last: u64) -> bool {
    let mut entries = log.since(before + 1).iter().take_while(|entry| entry.index <= last);
    entries.any(|entry| entry.weight() >= 2 * LONG)
}
