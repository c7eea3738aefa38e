//! The packets that a replica exchanges with the others.
//!
//! The engine trusts its peers, and panics if they contradict its log. So this file drops or reports such a message first.

use super::election::break_tie;
use super::fitness::is_long_heartbeat;
use super::repeats::Pace;
use super::{Action, CATCH_UP, Replica};
use crate::wire::{Packet, Part};
use raft::eraftpb::{Message, MessageType};
use raft::{ProgressState, SnapshotStatus, StateRole, Storage};
use villein_core::store::{ReplicaId, SEATS, ToAgent, encode};
use villein_core::text::Text;
use villein_core::time::Instant;

impl Replica {
    /// An error is the reason to set the log aside.
    pub(super) fn on_packet(
        &mut self,
        now: Instant,
        host: Text,
        bytes: &[u8],
        out: &mut Vec<Action>,
    ) -> Result<(), &'static str> {
        match Packet::decode(bytes) {
            Some(Packet::Step(step)) => return self.on_message(now, host, step.into_message()),
            Some(Packet::Received(part)) => self.transfers.on_received(part, now),
            Some(Packet::Part(part, bytes)) => return self.on_part(now, host, part, &bytes, out),
            Some(Packet::Forward(relayed)) => self.on_forwarded(now, relayed),
            Some(Packet::Return(relayed)) => self.on_returned(now, relayed, out),
            Some(Packet::ForwardRequest(relayed)) => self.on_forwarded_request(now, relayed, out),
            Some(Packet::ReturnResponse(relayed)) => self.on_returned_response(relayed, out),
            Some(Packet::Digest(digest)) => self.on_digest(now, digest),
            Some(Packet::Differs(remedy)) => return self.on_differs(host, remedy, out),
            None => {}
        }
        Ok(())
    }

    /// Gives the engine a snapshot once its last part has arrived.
    fn on_part(
        &mut self,
        now: Instant,
        host: Text,
        part: Part,
        bytes: &[u8],
        out: &mut Vec<Action>,
    ) -> Result<(), &'static str> {
        let Part { from, to, term, .. } = part;
        if to != self.header.id || term < self.node.raft.term {
            return Ok(());
        }
        let Some(state) = self.transfers.on_part(part, bytes, now) else { return Ok(()) };
        // A replica that has not reached this term learns of it from the next heartbeat, and the leader then tries again.
        if term > self.node.raft.term || !self.accepts_snapshot(&state, &host, out) {
            return Ok(());
        }
        let snapshot = Some((&state).into()).into();
        self.offered = Some(state);
        let message =
            Message { msg_type: MessageType::MsgSnapshot, to, from, term, snapshot, ..Message::default() };
        self.on_message(now, host, message)
    }

    fn on_message(&mut self, now: Instant, host: Text, message: Message) -> Result<(), &'static str> {
        let is_current = message.term >= self.node.raft.term;
        match message.msg_type {
            _ if message.to != self.header.id => return Ok(()),
            // A heartbeat's commit index is at most what this replica has acknowledged.
            MessageType::MsgHeartbeat if is_current && message.commit > self.log().position().index => {
                return Err("the log lacks entries that it had stored, so it was set aside");
            }
            // The engine takes term 0 for that of every entry that it lacks, and no leader's entries follow such a one.
            MessageType::MsgAppend if message.log_term == 0 => return Ok(()),
            MessageType::MsgTimeoutNow if !self.may_campaign() || self.election.is_reluctant(now) => {
                return Ok(());
            }
            MessageType::MsgAppendResponse
                if self.leads_in(message.term) && self.has_other_history(&message) =>
            {
                self.comparison.follow(message.term);
                self.comparison.on_difference(message.from, message.commit, self.node.store(), now);
                return Ok(());
            }
            MessageType::MsgAppendResponse if self.is_overtaken(&message) => return Ok(()),
            MessageType::MsgRequestPreVote => break_tie(&mut self.node.raft, &message),
            MessageType::MsgHeartbeat if is_long_heartbeat(&message) => self.election.be_willing(now),
            MessageType::MsgHeartbeatResponse if is_long_heartbeat(&message) => {
                self.repeats.on_long_response(&message);
            }
            _ => {}
        }
        if message.msg_type == MessageType::MsgHeartbeat && is_current {
            self.currency.on_heartbeat(message.index, self.log().applied(), now);
        }
        if self.senders.len() >= SEATS {
            self.senders.clear();
        }
        self.senders.insert(message.from, host);
        let is_response =
            matches!(message.msg_type, MessageType::MsgHeartbeatResponse | MessageType::MsgAppendResponse);
        if is_response && let Some(reconfiguration) = &mut self.reconfiguration {
            reconfiguration.on_answer(message.from, now);
        }
        let is_member = self.node.raft.prs().get(message.from).is_some();
        if is_response
            && is_member
            && let Some(fitness) = &mut self.fitness
        {
            fitness.on_response(&message, now);
        }
        // The engine refuses the responses of replicas that were removed.
        let _ = self.node.step(message);
        Ok(())
    }

    fn leads_in(&self, term: u64) -> bool {
        self.node.raft.state == StateRole::Leader && self.node.raft.term == term
    }

    /// Whether a later acknowledgement has overtaken a rejection. The engine would go back before that, perhaps as far as a snapshot.
    fn is_overtaken(&self, response: &Message) -> bool {
        let matched = self.node.raft.prs().get(response.from).map_or(0, |progress| progress.matched);
        response.reject && response.term == self.node.raft.term && response.reject_hint < matched
    }

    /// A follower acknowledges its commit index without comparing entries. That is wrong if it was restored from a later backup
    /// than the other voters, and has committed entries that they have never heard of.
    fn has_other_history(&self, response: &Message) -> bool {
        let (raft, log) = (&self.node.raft, self.log());
        // Only this leader can have committed an entry of its term.
        let has_committed_more = response.commit > raft.raft_log.committed
            && log.term(response.commit).is_ok_and(|term| term == raft.term);
        // Release 0.5 sends no term, and the term of a compacted entry is unknown. That entry is committed anyway.
        let has_other_term =
            response.log_term != 0 && log.term(response.index).is_ok_and(|term| term != response.log_term);
        !response.reject && (response.index > log.position().index || has_committed_more || has_other_term)
    }

    pub(super) fn send(&mut self, now: Instant, message: &Message, out: &mut Vec<Action>) {
        let commits_to_term = matches!(
            message.msg_type,
            MessageType::MsgAppend
                | MessageType::MsgAppendResponse
                | MessageType::MsgRequestVote
                | MessageType::MsgRequestVoteResponse
        );
        let is_durable = message.term <= self.writes.synced_term();
        assert!(
            is_durable || !commits_to_term,
            "votes, entries and acknowledgements wait until their term is synced"
        );

        let is_append = message.msg_type == MessageType::MsgAppend;
        match if is_append { self.repeats.pace(message, now) } else { Pace::Send } {
            Pace::Send => {}
            Pace::Drop => return,
            Pace::Probe(heartbeat) => return self.send(now, &heartbeat, out),
        }
        if let Some(packet) = Packet::of(message) {
            self.send_packet(message.to, &packet, is_append, out);
        } else if message.msg_type == MessageType::MsgSnapshot
            && message.term == self.node.raft.term
            && let Some(state) = &self.node.store().state
        {
            if self.comparison.differs(message.to) {
                return self.node.report_snapshot(message.to, SnapshotStatus::Failure);
            }
            // The state may be newer than the one that the engine has chosen, which does no harm.
            self.transfers.begin(message.from, message.to, message.term, state, now);
        }
    }

    pub(super) fn advance_transfers(&mut self, now: Instant, out: &mut Vec<Action>) {
        let raft = &self.node.raft;
        let is_wanted = |part: Part| {
            part.term == raft.term
                && raft.prs().get(part.to).is_some_and(|peer| peer.state == ProgressState::Snapshot)
        };
        for id in self.transfers.advance(self.part_bytes(), is_wanted, now) {
            // The engine then finds out what has arrived.
            self.node.report_snapshot(id, SnapshotStatus::Finish);
        }
        if self.transfers.is_sending() {
            self.keeps_entries_until = now + CATCH_UP;
        }
        for (to, packet) in std::mem::take(&mut self.transfers.out) {
            self.send_packet(to, &packet, false, out);
        }
    }

    pub(super) fn host_of(&self, id: ReplicaId) -> Option<&Text> {
        self.list().and_then(|list| list.seat(id)).map(|seat| &seat.name).or(self.senders.get(&id))
    }

    /// A packet for a replica whose host is unknown is dropped.
    pub(super) fn send_packet(
        &self,
        to: ReplicaId,
        packet: &Packet,
        is_ordered: bool,
        out: &mut Vec<Action>,
    ) {
        if let Some(host) = self.host_of(to) {
            let (to, bytes) = (host.clone(), encode(packet).into());
            let message =
                if is_ordered { ToAgent::OrderedPacket { to, bytes } } else { ToAgent::Packet { to, bytes } };
            out.push(Action::ToAgent(message));
        }
    }
}
