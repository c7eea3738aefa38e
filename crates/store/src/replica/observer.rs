//! Times the leader's entries, to tell whether the store works and which replicas do (store.md 12).

use std::collections::BTreeMap;

use super::{Action, Replica};
use crate::kv::probe;
use crate::log::Log;
use raft::{Raft, StateRole};
use villein_core::store::{Observation, ReplicaId, Replication, Role, Seat, ToAgent};
use villein_core::time::{Duration, Instant};

/// Pause between two reports of an unchanged observation.
const REPEAT: Duration = Duration::from_secs(5);

/// What a leader has seen in its term.
#[derive(Debug)]
pub(super) struct Observer {
    term: u64,
    appended: Sample,
    applied: Sample,
    commit: Awaited,
    replicas: BTreeMap<ReplicaId, Awaited>,
    changing_since: Option<Instant>,
    reported: Option<(Box<Observation>, Instant)>,
}

/// An index, and when it was reached.
#[derive(Clone, Copy, Debug)]
struct Sample {
    index: u64,
    at: Instant,
}

/// The entry that something is waited for to reach. Timing one at a time is enough to find what has stopped.
#[derive(Clone, Copy, Debug, Default)]
struct Awaited(Option<Sample>);

impl Sample {
    fn follow(&mut self, index: u64, now: Instant) {
        if index != self.index {
            *self = Sample { index, at: now };
        }
    }
}

impl Awaited {
    fn follow(&mut self, reached: u64, last: u64, now: Instant) {
        self.0.take_if(|awaited| awaited.index <= reached);
        if reached < last {
            self.0.get_or_insert(Sample { index: last, at: now });
        }
    }

    fn time(self, now: Instant) -> Duration {
        self.0.map_or(Duration::ZERO, |awaited| now.since(awaited.at))
    }
}

impl Observer {
    fn new(term: u64, now: Instant) -> Observer {
        let start = Sample { index: 0, at: now };
        Observer {
            term,
            appended: start,
            applied: start,
            commit: Awaited::default(),
            replicas: BTreeMap::new(),
            changing_since: None,
            reported: None,
        }
    }

    fn follow(&mut self, raft: &Raft<Log>, is_changing: bool, now: Instant) {
        let (last, applied) = (raft.raft_log.last_index(), raft.store().applied());
        self.appended.follow(last, now);
        self.applied.follow(applied, now);
        self.commit.follow(applied, last, now);
        self.replicas.retain(|id, _| raft.prs().get(*id).is_some());
        for (id, progress) in raft.prs().iter() {
            self.replicas.entry(*id).or_default().follow(progress.matched, last, now);
        }
        self.changing_since = is_changing.then(|| self.changing_since.unwrap_or(now));
    }
}

impl Replica {
    /// Follows the log at each tick, and has an idle one prove that it still works.
    pub(super) fn observe(&mut self, now: Instant, out: &mut Vec<Action>) {
        let raft = &self.node.raft;
        let leads = raft.state == StateRole::Leader;
        self.observer.take_if(|observer| !leads || observer.term != raft.term);
        let Some(reconfiguration) = self.reconfiguration.as_ref().filter(|_| leads) else { return };
        let observer = self.observer.get_or_insert_with(|| Observer::new(raft.term, now));
        observer.follow(raft, reconfiguration.awaits_hosts(), now);
        if now.since(observer.appended.at) >= Observation::PROBE_PAUSE && observer.commit.0.is_none() {
            probe(&mut self.node);
        }
        let Some((observation, observer)) = self.observation(now).zip(self.observer.as_mut()) else { return };
        let is_news = |(old, at): &(Box<Observation>, Instant)| {
            old.differs_from(&observation) || now.since(*at) >= REPEAT
        };
        if observer.reported.as_ref().is_none_or(is_news) {
            observer.reported = Some((observation.clone(), now));
            out.push(Action::ToAgent(ToAgent::Observed(observation)));
        }
    }

    /// `None` unless this replica has led for a tick.
    pub(super) fn observation(&self, now: Instant) -> Option<Box<Observation>> {
        let observer = self.observer.as_ref().filter(|observer| observer.term == self.node.raft.term)?;
        let (state, reconfiguration) = (self.log().state.as_ref()?, self.reconfiguration.as_ref()?);
        let replication = |seat: &Seat| Replication {
            id: seat.id,
            answers: reconfiguration.is_up(seat, now),
            lag: observer.replicas.get(&seat.id).map_or(Duration::ZERO, |awaited| awaited.time(now)),
        };
        let seats = state.list.seats.iter().filter(|seat| seat.role != Role::Survivor);
        Some(Box::new(Observation {
            committed: now.since(observer.applied.at),
            waiting: observer.commit.time(now),
            replicas: seats.map(replication).collect(),
            changing: observer.changing_since.map(|since| now.since(since)),
            usage: state.data.usage(),
        }))
    }

    /// A voter that answers the leader, but does not keep up.
    pub(super) fn lagging_voter(&self) -> Option<ReplicaId> {
        let (observation, _) = self.observer.as_ref()?.reported.as_ref()?;
        let voters = self.node.raft.prs().conf().voters();
        let is_lagging = |one: &&Replication| one.answers && !one.works() && voters.contains(one.id);
        observation.replicas.iter().find(is_lagging).map(|replica| replica.id)
    }
}
