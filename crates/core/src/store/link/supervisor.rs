//! Starts, restarts and retires this host's replica.
//!
//! The replica draws its own ID, so files that were lost can never come back under the old one. Invariant: an ID is given up
//! voluntarily only while the list lacks it. The leader promotes no replica whose agent has not stored its seat.

use super::{Action, Cx, Link, Note};
use crate::store::{Body, Open, Phase, Role, Seat, Status, ToAgent, ToReplica, VoterList};
use crate::time::{Duration, Instant};

/// Time for which a replica without a seat waits for one.
const INVITATION: Duration = Duration::from_secs(10);

/// Shortest and longest pause before a replica that has failed starts again.
const BACKOFF: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(16)];

/// Time after which a replica's earlier failures are forgotten.
const STEADY: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Supervisor {
    process: Process,
    /// The last start, or the earliest next one.
    start_at: Instant,
    invited_until: Option<Instant>,
    /// Failures in a row, and the reason for the last one.
    failures: Option<(u32, String)>,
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

/// The first list of a log that this host is to begin.
#[derive(Debug)]
struct Founding {
    list: VoterList,
    is_ordered: bool,
}

impl Supervisor {
    pub(super) fn invite(&mut self, now: Instant) {
        self.invited_until = Some(now + INVITATION);
    }

    pub(super) fn on_exit(&mut self, why: &str, cx: &mut Cx<'_>) {
        // The next replica shows whether the log was begun.
        self.founding.take_if(|founding| founding.is_ordered);
        self.leaderless_since = None;
        if std::mem::take(&mut self.process) == Process::Stopping {
            return;
        }
        let (count, earlier) = self.failures.take().unwrap_or_default();
        if count == 0 || earlier != why {
            cx.out.push(Action::Note(Note::ReplicaFailed(why.to_owned())));
        }
        self.start_at = cx.now + (BACKOFF[0] * (1 << count.min(8))).min(BACKOFF[1]);
        self.failures = Some((count.saturating_add(1), why.to_owned()));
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
        self.supervisor.failures.as_ref().map(|(_, why)| why.as_str())
    }

    /// Since when the replica has had a seat but no leader.
    pub fn leaderless_since(&self) -> Option<Instant> {
        self.seat().and(self.supervisor.leaderless_since)
    }

    /// Whether this host may be about to publish a new log.
    pub(super) fn is_founding(&self) -> bool {
        let is_empty = matches!(self.supervisor.process, Process::Running(status) if status.position.1 == 0);
        let is_unknown = self.state.id.is_some() && !is_empty;
        self.supervisor.founding.is_some() || self.coordinates() || is_unknown && self.list().is_none()
    }

    pub(super) fn order(&self, order: ToReplica, cx: &mut Cx<'_>) {
        if self.replica().is_some() {
            cx.out.push(Action::ToReplica(order.into()));
        }
    }

    pub(super) fn begin_founding(&mut self, mut list: VoterList, cx: &Cx<'_>) {
        if self.supervisor.founding.is_none() && self.is_next_log(&list) {
            // No other replica can have this ID, however often the request was repeated.
            list.version.log.nonce = self.rng.u64() as u32;
            self.supervisor.founding = Some(Founding { list, is_ordered: false });
            self.supervisor.invite(cx.now);
        }
    }

    fn is_next_log(&self, list: &VoterList) -> bool {
        let new = list.version.log;
        self.version().map_or(new.epoch == 0, |own| own.log.store == new.store && own.log.epoch < new.epoch)
    }

    pub(super) fn on_replica_message(&mut self, output: ToAgent, cx: &mut Cx<'_>) {
        match output {
            _ if self.supervisor.process == Process::Stopping => {}
            ToAgent::Status(status) => {
                let supervisor = &mut self.supervisor;
                if std::mem::replace(&mut supervisor.process, Process::Running(status)) == Process::Starting {
                    // Its list, which follows, may be newer than the agent's.
                    supervisor.invite(cx.now);
                }
                supervisor.leaderless_since =
                    supervisor.leaderless_since.or(Some(cx.now)).filter(|_| status.leader.is_none());
                if self.state.id.replace(status.id) != Some(status.id) {
                    cx.out.push(Action::Changed);
                }
            }
            ToAgent::List(list) => self.accept(list, cx),
            ToAgent::SetAside(why) => cx.out.push(Action::Note(Note::SetAside(why))),
            _ if self.replica().is_none() => {}
            ToAgent::Log(to, bytes) => self.send(&to, Body::Log(bytes), cx),
            ToAgent::Append(to, bytes) => {
                cx.out.push(Action::SendInOrder { to, bytes: self.seal(Body::Log(bytes)) });
            }
            ToAgent::Answers(to, answers) => self.send(&to, Body::Answers(answers), cx),
            ToAgent::Poll(to, poll) => self.send(&to, Body::Poll(poll), cx),
            ToAgent::Response(to, number, result) => self.send(&to, Body::Response(number, result), cx),
        }
    }

    pub(super) fn supervise(&mut self, cx: &mut Cx<'_>) {
        let has_expired = self.supervisor.invited_until.take_if(|until| *until <= cx.now).is_some();
        if self
            .supervisor
            .founding
            .as_ref()
            .is_some_and(|founding| has_expired && !founding.is_ordered || !self.is_next_log(&founding.list))
        {
            self.supervisor.founding = None;
        }
        let log = self.version().map(|version| version.log);
        let is_idle = self.seat().is_none()
            && self.supervisor.invited_until.is_none()
            && self.supervisor.founding.is_none();
        match self.supervisor.process {
            Process::Stopped
                if is_idle
                    && self
                        .supervisor
                        .failures
                        .as_ref()
                        .is_some_and(|(count, _)| *count > 2 || self.state.id.is_none()) =>
            {
                self.retire(cx);
            }
            Process::Stopped if self.start_deadline().is_some_and(|due| due <= cx.now) => {
                (self.supervisor.process, self.supervisor.start_at) = (Process::Starting, cx.now);
                let (name, id) = (self.config.name.clone(), self.state.id);
                cx.out.push(Action::StartReplica(Open { name, id, log, seed: self.rng.seed() }));
            }
            Process::Running(status) if log.is_some_and(|log| log.excludes(status.log)) => {
                // The next one sets the files aside.
                self.supervisor.process = Process::Stopping;
                cx.out.push(Action::StopReplica);
            }
            Process::Running(_) if is_idle => {
                self.supervisor.process = Process::Stopping;
                cx.out.push(Action::ToReplica(ToReplica::Discard.into()));
                self.retire(cx);
            }
            Process::Running(status) => {
                self.supervisor.failures.take_if(|_| cx.now.since(self.supervisor.start_at) >= STEADY);
                self.order_founding(status, cx);
            }
            Process::Stopped | Process::Starting | Process::Stopping => {}
        }
    }

    fn order_founding(&mut self, Status { id, position, .. }: Status, cx: &mut Cx<'_>) {
        // The last replica has begun a log before it died, and the list is about to arrive.
        if position.1 > 0 && self.replica().is_none() {
            return;
        }
        if let Some(Founding { list, is_ordered: is_ordered @ false }) = &mut self.supervisor.founding
            && self.saved.id == Some(id)
        {
            let seat = Seat::new(self.config.name.clone(), id, cx.local.addr, Role::Voter);
            list.seats.push(Seat { votes: list.phase == Phase::Stable, ..seat });
            (list.leader, *is_ordered) = (id, true);
            cx.out.push(Action::ToReplica(ToReplica::Found(list.clone()).into()));
        }
    }

    fn retire(&mut self, cx: &mut Cx<'_>) {
        (self.state.id, self.supervisor.failures) = (None, None);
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
