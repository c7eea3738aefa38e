//! Starts, restarts and retires this host's replica.
//!
//! The replica draws its own ID, so files that were lost can never come back under the old one. Invariant: an ID is given up
//! voluntarily only while the list lacks it. The leader promotes no replica whose agent has not stored its seat.

use super::{Action, Cx, Link, Note};
use crate::backoff::Backoff;
use crate::store::{Body, Open, Phase, Role, Seat, Status, ToAgent, ToReplica, UnownedLog, VoterList};
use crate::time::{Duration, Instant};

/// Time for which a replica without a seat waits for one.
const INVITATION: Duration = Duration::from_secs(10);

/// Pause before a replica that has failed starts again.
const RESTART_BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(16));

/// Failures in a row after which a replica that no list needs is given up without removing its files.
const FAILURES_MAX: u32 = 2;

/// Time after which a replica's earlier failures are forgotten.
const STEADY: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Supervisor {
    process: Process,
    /// The last start, or the earliest next one.
    start_at: Instant,
    invited_until: Option<Instant>,
    failures: Option<Failures>,
    leaderless_since: Option<Instant>,
    founding: Option<Founding>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Process {
    #[default]
    Stopped,
    Starting,
    Running(Status),
    Stopping,
}

/// The replica's failures in a row.
#[derive(Debug, Default)]
struct Failures {
    count: u32,
    last_reason: String,
}

/// The first list of a log that this host is to begin.
#[derive(Debug)]
struct Founding {
    list: VoterList,
    /// Whether the replica has been asked to begin it.
    is_sent: bool,
}

impl Supervisor {
    pub(super) fn invite(&mut self, now: Instant) {
        self.invited_until = Some(now + INVITATION);
    }

    pub(super) fn on_exit(&mut self, why: &str, cx: &mut Cx<'_>) {
        // The next replica shows whether the log was begun.
        self.founding.take_if(|founding| founding.is_sent);
        self.leaderless_since = None;
        if std::mem::take(&mut self.process) == Process::Stopping {
            return;
        }
        let Failures { count, last_reason } = self.failures.take().unwrap_or_default();
        if count == 0 || last_reason != why {
            cx.out.push(Action::Note(Note::ReplicaFailed(why.to_owned())));
        }
        self.start_at = cx.now + RESTART_BACKOFF.nth(count);
        self.failures = Some(Failures { count: count.saturating_add(1), last_reason: why.to_owned() });
    }
}

impl Link {
    /// The replica's status, while it runs on the log of this host's list.
    pub fn replica(&self) -> Option<Status> {
        let Process::Running(status) = self.supervisor.process else { return None };
        (self.version()?.log == status.log).then_some(status)
    }

    /// Why the replica has failed, until it has run for a while again.
    pub fn replica_failure(&self) -> Option<&str> {
        self.supervisor.failures.as_ref().map(|failures| failures.last_reason.as_str())
    }

    /// Since when the replica has had a seat but no leader.
    pub fn leaderless_since(&self) -> Option<Instant> {
        self.seat().and(self.supervisor.leaderless_since)
    }

    /// Whether this host may be about to publish a log.
    pub(super) fn is_founding(&self) -> bool {
        self.begins_log() || self.is_opening_log()
    }

    /// Whether an `init` or a recovery runs here, or has chosen this host as the founder.
    pub(super) fn begins_log(&self) -> bool {
        self.supervisor.founding.is_some() || self.coordinates()
    }

    /// Whether the replica has yet to report a log that no list accounts for.
    pub(super) fn is_opening_log(&self) -> bool {
        let is_empty = matches!(self.supervisor.process, Process::Running(status) if !status.has_entries());
        // A replica may have begun a log before the agent's last run ended.
        let may_have_unpublished_log = self.state.id.is_some() && !is_empty && self.list().is_none();
        let may_have_unowned_log = self.state.id.is_none() && self.supervisor.process == Process::Starting;
        may_have_unpublished_log || may_have_unowned_log
    }

    /// Drops the message unless the replica runs on the log of this host's list.
    pub(super) fn send_to_replica(&self, message: ToReplica, cx: &mut Cx<'_>) {
        if self.replica().is_some() {
            cx.out.push(Action::ToReplica(message.into()));
        }
    }

    pub(super) fn begin_founding(&mut self, mut list: VoterList, cx: &Cx<'_>) {
        if self.supervisor.founding.is_none() && self.is_next_log(&list) {
            // No other replica can have this ID, however often the request was repeated.
            list.version.log.nonce = self.rng.u64() as u32;
            self.supervisor.founding = Some(Founding { list, is_sent: false });
            self.supervisor.invite(cx.now);
        }
    }

    fn is_next_log(&self, list: &VoterList) -> bool {
        let new = list.version.log;
        self.version().map_or(new.epoch == 0, |own| own.log.store == new.store && own.log.epoch < new.epoch)
    }

    pub(super) fn on_replica_message(&mut self, message: ToAgent, cx: &mut Cx<'_>) {
        match message {
            ToAgent::SetAside(why) => {
                self.unowned = None;
                cx.out.push(Action::Note(Note::SetAside(why)));
            }
            _ if self.supervisor.process == Process::Stopping => {}
            ToAgent::Status(status) => self.on_status(status, cx),
            ToAgent::List(list) => self.accept(list, cx),
            ToAgent::Unowned(log) => self.on_unowned(log, cx.now),
            ToAgent::Diverged(other) => self.on_diverged(other, cx),
            ToAgent::Upgraded(version) => cx.out.push(Action::Note(Note::Upgraded(version))),
            ToAgent::Observed(observation) => self.leadership.on_observed(observation, cx.now),
            // Its messages would carry the version of a list from another log.
            _ if self.replica().is_none() => {}
            ToAgent::Packet { to, bytes } => self.send(&to, Body::Log(bytes), cx),
            ToAgent::OrderedPacket { to, bytes } => {
                cx.out.push(Action::SendInOrder { to, bytes: self.seal(Body::Log(bytes)) });
            }
            ToAgent::Answers { to, answers } => self.send_answers(to, answers, cx),
            ToAgent::Poll { to, poll } => self.send(&to, Body::Poll(poll), cx),
            ToAgent::Response { to, number, result } => self.send(&to, Body::Response(number, result), cx),
        }
    }

    fn on_status(&mut self, status: Status, cx: &mut Cx<'_>) {
        self.unowned.take_if(|_| status.has_entries());
        let supervisor = &mut self.supervisor;
        if supervisor.process == Process::Starting {
            // Its list, which follows, may be newer than the agent's.
            supervisor.invite(cx.now);
        }
        supervisor.process = Process::Running(status);
        supervisor.leaderless_since = match status.leader {
            Some(_) => None,
            None => supervisor.leaderless_since.or(Some(cx.now)),
        };
        if self.state.id != Some(status.id) {
            self.state.id = Some(status.id);
            cx.out.push(Action::Changed);
        }
    }

    pub(super) fn supervise(&mut self, cx: &mut Cx<'_>) {
        self.expire_invitation(cx.now);
        let log = self.version().map(|version| version.log);
        let is_needed = self.seat().is_some()
            || self.supervisor.invited_until.is_some()
            || self.supervisor.founding.is_some()
            || self.unowned_log().is_some();
        // Its successor's disk may be the only other one with the last writes, and the maintenance may be that of the whole site.
        let keeps_log = cx.local.is_drained || self.shuts_down();
        // A replica that is not needed starts only to remove its files. Without a list, it may have founded the store.
        let is_hopeless =
            |failures: &Failures| failures.count > FAILURES_MAX && log.is_some() || self.state.id.is_none();
        match self.supervisor.process {
            Process::Stopped if !is_needed && self.supervisor.failures.as_ref().is_some_and(is_hopeless) => {
                self.retire(cx);
            }
            Process::Stopped if self.start_deadline().is_some_and(|due| due <= cx.now) => {
                self.unowned = None;
                self.supervisor.process = Process::Starting;
                self.supervisor.start_at = cx.now;
                let shared =
                    self.list().filter(|list| list.has_several_log_voters()).map(|list| list.version);
                let (name, seed) = (self.config.name.clone(), self.rng.seed());
                let open = Open { name, id: self.state.id, log, shared, seed };
                cx.out.push(Action::StartReplica(open));
            }
            Process::Running(status) if log.is_some_and(|log| log.excludes(status.log)) => {
                // The next one sets the files aside.
                self.supervisor.process = Process::Stopping;
                cx.out.push(Action::StopReplica);
            }
            Process::Running(status) if !(is_needed || keeps_log && status.has_entries()) => {
                if self.unowned.take().is_some() {
                    cx.out.push(Action::Note(Note::SetAside(UnownedLog::REASON.to_owned())));
                }
                self.supervisor.process = Process::Stopping;
                cx.out.push(Action::ToReplica(ToReplica::Discard.into()));
                self.retire(cx);
            }
            Process::Running(status) => {
                if cx.now.since(self.supervisor.start_at) >= STEADY {
                    self.supervisor.failures = None;
                }
                self.send_first_list(status, cx);
            }
            Process::Stopped | Process::Starting | Process::Stopping => {}
        }
    }

    /// Ends an invitation whose time is over, and a founding that has not begun by then or has been overtaken.
    fn expire_invitation(&mut self, now: Instant) {
        let has_expired = self.supervisor.invited_until.take_if(|until| *until <= now).is_some();
        let Some(founding) = &self.supervisor.founding else { return };
        let is_too_late = has_expired && !founding.is_sent;
        if is_too_late || !self.is_next_log(&founding.list) {
            self.supervisor.founding = None;
        }
    }

    /// Has the replica begin the log that this host is to found, if there is one.
    fn send_first_list(&mut self, status: Status, cx: &mut Cx<'_>) {
        // The last replica has begun a log before it died, and the list is about to arrive.
        if status.has_entries() && self.replica().is_none() {
            return;
        }
        // After a crash, a log whose ID the agent has not stored would be set aside.
        if self.saved.id != Some(status.id) {
            return;
        }
        let Some(founding) = self.supervisor.founding.as_mut().filter(|founding| !founding.is_sent) else {
            return;
        };
        let seat = Seat::new(self.config.name.clone(), status.id, cx.local.addr, Role::Voter);
        // In the other phases, other hosts may still grant leases.
        founding.list.seats.push(Seat { votes: founding.list.phase == Phase::Stable, ..seat });
        founding.list.leader = status.id;
        founding.is_sent = true;
        let list = founding.list.clone();
        debug_assert!(
            self.is_next_log(&list),
            "a host founds only the first log, or a later epoch of its own store"
        );
        cx.out.push(Action::ToReplica(ToReplica::Found(list).into()));
    }

    fn retire(&mut self, cx: &mut Cx<'_>) {
        debug_assert!(self.seat().is_none(), "an ID is given up only while the list lacks it");
        self.state.id = None;
        self.supervisor.failures = None;
        cx.out.push(Action::Changed);
    }

    fn start_deadline(&self) -> Option<Instant> {
        let is_wanted = self.state.id.is_some() || self.supervisor.invited_until.is_some();
        (is_wanted && self.supervisor.process == Process::Stopped).then_some(self.supervisor.start_at)
    }

    pub(super) fn supervisor_deadline(&self) -> Option<Instant> {
        crate::time::earlier(self.start_deadline(), self.supervisor.invited_until)
    }
}
