//! Finds replicas whose contents differ after the same entry, as after a restore from different backups (store.md 9).
//!
//! Each follower sends the digest of its state, and the leader compares it with its own at that index. Nothing tells which of two
//! copies is the better one. Invariant: a replica is rebuilt only if a majority of the voters agrees with the leader and no other
//! replica is missing, and its log is kept.

use std::collections::BTreeMap;

use super::fitness::{Fault, is_quorum};
use super::{Action, Replica};
use crate::digest::METHOD;
use crate::log::Log;
use crate::state::State;
use crate::wire::{Addressed, Digest, Packet, Remedy};
use raft::{Raft, StateRole, Storage};
use villein_core::store::{Position, ReplicaId, Role, Seat, ToAgent};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

/// Pause between two digests of a follower, and between two reports of a difference. A leader that was deposed without knowing it
/// may lack committed entries, so the first report also waits this long, by which time it has stepped down.
const INTERVAL: Duration = Duration::from_secs(2);

/// Time for which a comparison counts. One digest may be lost.
const FRESH: Duration = Duration::from_secs(5);

/// What a replica has found in one term.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    term: u64,
    /// On a follower: when it sends its next digest, and whether it differs from the leader.
    send_at: Instant,
    differs_from_leader: bool,
    /// On the leader: the last agreement with each follower, and the followers that have differed.
    agreements: BTreeMap<ReplicaId, Observation>,
    differences: BTreeMap<ReplicaId, Difference>,
}

#[derive(Clone, Copy, Debug)]
struct Observation {
    index: u64,
    at: Instant,
}

#[derive(Debug)]
struct Difference {
    /// Voters that agree with the leader only before this index prove nothing.
    index: u64,
    seen_at: Instant,
    report_at: Instant,
    is_reported: bool,
}

impl Comparison {
    /// Comes before every other call.
    pub(super) fn follow(&mut self, term: u64) {
        if term != self.term {
            *self = Comparison { term, ..Comparison::default() };
        }
    }

    /// The process has been paused, so it may have been deposed long ago.
    pub(super) fn on_stall(&mut self) {
        self.differences.clear();
    }

    /// On the leader: this follower has committed something else up to this index.
    pub(super) fn on_difference(&mut self, id: ReplicaId, index: u64, log: &Log, now: Instant) {
        let index = index.min(log.applied());
        let first = Difference { index, seen_at: now, report_at: now + INTERVAL, is_reported: false };
        self.differences.entry(id).or_insert(first).seen_at = now;
    }

    /// Whether a snapshot would overwrite contents that the leader lacks.
    pub(super) fn differs(&self, id: ReplicaId) -> bool {
        self.differences.contains_key(&id)
    }

    fn on_digest(&mut self, id: ReplicaId, digest: Digest, log: &Log, now: Instant) {
        let Position { term, index } = digest.applied;
        // A leader has every committed entry.
        let has_other_entry = index > log.position().index || log.term(index).is_ok_and(|own| own != term);
        let own = log.digest(index).filter(|_| digest.method == METHOD);
        if digest.is_known_to_differ || has_other_entry || own.is_some_and(|own| own != digest.value) {
            self.on_difference(id, index, log, now);
        } else if own.is_some() {
            self.agreements.insert(id, Observation { index, at: now });
        }
    }

    /// The followers that still differ, and whose next report is due. Each comes with whether it has had one.
    fn take_due(&mut self, now: Instant) -> Vec<(ReplicaId, bool)> {
        let due = self
            .differences
            .iter_mut()
            .filter(|(_, one)| one.report_at <= now && now.since(one.seen_at) < FRESH);
        let take = |(id, one): (&ReplicaId, &mut Difference)| {
            one.report_at = now + INTERVAL;
            (*id, std::mem::replace(&mut one.is_reported, true))
        };
        due.map(take).collect()
    }

    /// Whether the leader and the voters that agree with it are a majority against this replica.
    fn is_outvoted(&self, id: ReplicaId, raft: &Raft<Log>, now: Instant) -> bool {
        let is_proof = |agreement: &Observation| {
            agreement.index >= self.differences[&id].index && now.since(agreement.at) < FRESH
        };
        let agrees = |voter| {
            voter == raft.id || !self.differs(voter) && self.agreements.get(&voter).is_some_and(is_proof)
        };
        is_quorum(raft, agrees)
    }
}

impl Replica {
    pub(super) fn compare(&mut self, now: Instant, out: &mut Vec<Action>) {
        let raft = &self.node.raft;
        self.comparison.follow(raft.term);
        if raft.state == StateRole::Leader {
            let is_member = |id: &ReplicaId| raft.prs().get(*id).is_some();
            self.comparison.agreements.retain(|id, _| is_member(id));
            // A replica may lose its seat before its first report is due, and would then remove its log.
            let awaits_report = |one: &Difference| !one.is_reported && now.since(one.seen_at) < FRESH;
            self.comparison.differences.retain(|id, one| is_member(id) || awaits_report(one));
            self.handle_differences(now, out);
        } else if raft.leader_id != raft::INVALID_ID && self.comparison.send_at <= now {
            self.comparison.send_at = now + INTERVAL;
            let Some(state) = &self.log().state else { return };
            let digest = Digest {
                applied: Position { term: state.term, index: state.index },
                method: METHOD,
                value: state.digest(),
                is_known_to_differ: self.comparison.differs_from_leader,
            };
            self.send_packet(
                raft.leader_id,
                &Packet::Digest(self.addressed(raft.leader_id, digest)),
                false,
                out,
            );
        }
    }

    pub(super) fn on_digest(&mut self, now: Instant, Addressed { from, to, term, body }: Addressed<Digest>) {
        let raft = &self.node.raft;
        self.comparison.follow(raft.term);
        if raft.state == StateRole::Leader
            && to == raft.id
            && term == raft.term
            && raft.prs().get(from).is_some()
        {
            self.comparison.on_digest(from, body, raft.store(), now);
        }
    }

    /// An error means that the log is to be set aside.
    pub(super) fn on_differs(
        &mut self,
        host: Text,
        packet: Addressed<Remedy>,
        out: &mut Vec<Action>,
    ) -> Result<(), &'static str> {
        if packet.to != self.header.id || packet.term != self.node.raft.term {
            return Ok(());
        }
        self.differ_from_leader(host, out);
        match packet.body {
            Remedy::Report => Ok(()),
            Remedy::Rebuild => {
                Err("its contents differ from those of a majority of the voters, so its log was set aside")
            }
        }
    }

    /// Whether a snapshot of the leader on this host may replace the state. The leader has no digest for a follower that is so
    /// far behind, but the keys can still show that they have another history.
    pub(super) fn accepts_snapshot(&mut self, snapshot: &State, host: &Text, out: &mut Vec<Action>) -> bool {
        self.comparison.follow(self.node.raft.term);
        if self.log().state.as_ref().is_some_and(|state| state.contradicts(snapshot)) {
            self.differ_from_leader(host.clone(), out);
        }
        !self.comparison.differs_from_leader
    }

    fn differ_from_leader(&mut self, host: Text, out: &mut Vec<Action>) {
        self.comparison.follow(self.node.raft.term);
        self.comparison.differs_from_leader = true;
        self.has_differed = true;

        out.push(Action::ToAgent(ToAgent::Diverged(host)));
    }

    fn handle_differences(&mut self, now: Instant, out: &mut Vec<Action>) {
        let due = self.comparison.take_due(now);
        for &(id, is_reported) in &due {
            let Some(host) = self.host_of(id) else { continue };
            out.push(Action::ToAgent(ToAgent::Diverged(host.clone())));
            // Both agents have had time to store the first report.
            let remedy =
                if is_reported && self.may_rebuild(id, now) { Remedy::Rebuild } else { Remedy::Report };
            self.send_packet(id, &Packet::Differs(self.addressed(id, remedy)), false, out);
        }
        // Only a leader can find out whether the others agree. If all differ, the leadership goes round only once.
        let is_reported = |id| self.comparison.differences.get(&id).is_some_and(|one| one.is_reported);
        let successor =
            due.iter().map(|(id, _)| *id).find(|id| self.node.raft.prs().conf().voters().contains(*id));
        if let Some(successor) = successor
            && is_quorum(&self.node.raft, is_reported)
            && !std::mem::replace(&mut self.has_given_way_to_majority, true)
        {
            self.give_way(Fault::Minority, successor, now, out);
        }
    }

    /// The seat of a replica that is being rebuilt is silent until its successor votes, so the next one waits for that.
    fn may_rebuild(&self, id: ReplicaId, now: Instant) -> bool {
        let (Some(list), Some(reconfiguration)) = (self.list(), &self.reconfiguration) else { return false };
        let is_in_place =
            |seat: &Seat| seat.id == id || seat.role == Role::Voter && reconfiguration.is_up(seat, now);
        let is_learner = list.seat(id).is_some_and(|seat| seat.role == Role::Learner);
        let is_next = is_learner || self.comparison.differences.keys().next() == Some(&id);
        is_next && list.seats.iter().all(is_in_place) && self.comparison.is_outvoted(id, &self.node.raft, now)
    }

    fn addressed<T>(&self, to: ReplicaId, body: T) -> Addressed<T> {
        Addressed { from: self.header.id, to, term: self.node.raft.term, body }
    }
}
