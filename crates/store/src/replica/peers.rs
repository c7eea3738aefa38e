//! The packets that a replica exchanges with the others.

use super::{Action, CATCH_UP, Replica};
use crate::wire::{Packet, Part};
use raft::eraftpb::{Message, MessageType};
use raft::{ProgressState, SnapshotStatus};
use villein_core::internal::store::{ReplicaId, SEATS, ToAgent, encode};
use villein_core::text::Text;
use villein_core::time::Instant;

impl Replica {
    /// An error means that the log has lost entries.
    pub(super) fn on_packet(&mut self, now: Instant, host: Text, bytes: &[u8]) -> Result<(), &'static str> {
        match Packet::decode(bytes) {
            Some(Packet::Step(step)) => return self.on_message(now, host, step.into_message()),
            Some(Packet::Received(part)) => self.transfers.on_received(part, now),
            Some(Packet::Part(part @ Part { from, to, term, .. }, bytes))
                if to == self.header.id && term >= self.node.raft.term =>
            {
                self.offered = self.transfers.on_part(part, &bytes, now);
                if let Some(state) = &self.offered {
                    let (msg_type, snapshot) = (MessageType::MsgSnapshot, Some(state.into()).into());
                    return self.on_message(
                        now,
                        host,
                        Message { msg_type, to, from, term, snapshot, ..Message::default() },
                    );
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn on_message(&mut self, now: Instant, host: Text, message: Message) -> Result<(), &'static str> {
        let (is_current, last) = (message.term >= self.node.raft.term, self.log().position().1);
        match message.msg_type {
            _ if message.to != self.header.id => return Ok(()),
            MessageType::MsgHeartbeat if is_current && message.commit > last => {
                return Err("the log lacks entries that it had stored, so it was set aside");
            }
            MessageType::MsgTimeoutNow if !self.may_campaign() => return Ok(()),
            _ => {}
        }
        if self.senders.len() >= SEATS {
            self.senders.clear();
        }
        self.senders.insert(message.from, host);
        if let Some((_, reconfiguration)) = &mut self.reconfiguration
            && matches!(message.msg_type, MessageType::MsgHeartbeatResponse | MessageType::MsgAppendResponse)
        {
            reconfiguration.on_answer(message.from, now);
            self.lag.on_answer(message.from);
        }
        // The engine refuses the responses of replicas that were removed.
        let _ = self.node.step(message);
        Ok(())
    }

    pub(super) fn send(&mut self, now: Instant, message: &Message, out: &mut Vec<Action>) {
        if let Some(packet) = Packet::of(message) {
            let output =
                if message.msg_type == MessageType::MsgAppend { ToAgent::Append } else { ToAgent::Log };
            out.extend(self.address(message.to, &packet, output));
        } else if let Some(state) = &self.node.store().state
            && (message.msg_type, message.term) == (MessageType::MsgSnapshot, self.node.raft.term)
        {
            // The state may be newer than the one that the engine has chosen, which does no harm.
            self.transfers.begin((message.from, message.to, message.term), state, now);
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
            out.extend(self.address(to, &packet, ToAgent::Log));
        }
    }

    fn address(&self, to: ReplicaId, packet: &Packet, output: fn(Text, Text) -> ToAgent) -> Option<Action> {
        let seat = self.list().and_then(|list| list.seat(to));
        let host = seat.map(|seat| &seat.name).or(self.senders.get(&to))?;
        Some(Action::ToAgent(output(host.clone(), encode(packet).into())))
    }
}
