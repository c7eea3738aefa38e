//! Carries out what the engine has decided: stores entries, sends messages, and applies what is committed.
//!
//! Invariant: no vote and no acknowledgement leaves before the disk has everything that preceded it. Heartbeats overtake a write,
//! so a slow disk causes no election. So do the entries of a leader whose term is stored, so that all disks work at once.

use super::writes::{Batch, Begun, Extent};
use super::{Action, Replica};
use crate::log::HardState;
use crate::state::Command;
use raft::eraftpb::{self, ConfChange, ConfChangeType, EntryType, Message, MessageType};
use raft::{Ready, StateRole, Storage};
use villein_core::store::{Role, ToAgent};
use villein_core::time::Instant;

impl Replica {
    /// Takes all that the engine has to do, and keeps the disk busy with it.
    pub(super) fn advance(&mut self, now: Instant, out: &mut Vec<Action>) {
        loop {
            self.service.advance(&mut self.node, now);
            while self.node.has_ready() {
                self.take_ready(now, out);
                self.service.advance(&mut self.node, now);
            }
            match self.writes.begin(&self.header, self.node.store(), self.log_bytes, &mut self.rng, now) {
                Some(Begun::Writing(ops)) => out.push(Action::Disk(ops)),
                Some(Begun::Complete(batch)) => self.release(now, batch, out),
                None => return,
            }
        }
    }

    /// Releases what has waited for a batch.
    pub(super) fn release(&mut self, now: Instant, batch: Batch, out: &mut Vec<Action>) {
        self.node.on_persist_ready(batch.ready);
        self.report_applied();
        for message in batch.messages {
            self.send(now, &message, out);
        }
    }

    /// A snapshot counts as applied only once it is on the disk.
    fn report_applied(&mut self) {
        let applied = self.log().applied();
        if applied <= self.node.raft.raft_log.persisted {
            self.node.advance_apply_to(applied);
        }
    }

    fn take_ready(&mut self, now: Instant, out: &mut Vec<Action>) {
        let mut ready = self.node.ready();
        self.store(&ready, out);
        for mut message in ready.take_messages().into_iter().chain(ready.take_persisted_messages()) {
            // With the term of the entry, the leader can tell whether this replica has acknowledged one of another history.
            if message.msg_type == MessageType::MsgAppendResponse && !message.reject {
                message.log_term = self.log().term(message.index).unwrap_or(0);
            }
            if message.msg_type == MessageType::MsgHeartbeat {
                message.index = self.node.raft.raft_log.committed;
            }
            if self.may_overtake_writes(&message) {
                self.send(now, &message, out);
            } else {
                self.writes.hold(message);
            }
        }
        for state in ready.read_states() {
            self.service.on_confirmed(state);
        }
        let committed = ready.take_committed_entries();
        self.node.advance_append_async(ready);
        for entry in committed {
            self.apply(&entry, now, out);
        }
        self.report_applied();
    }

    /// Changes the log in memory, and notes what the disk lacks.
    fn store(&mut self, ready: &Ready, out: &mut Vec<Action>) {
        let before = self.log().hard_state;
        if !ready.snapshot().is_empty() {
            self.node.mut_store().install(self.offered.take().expect("the engine was offered a snapshot"));
            self.service.on_replaced();
            self.writes.require(Extent::WholeFile);
            self.publish(out);
        }
        if let Some(first) = ready.entries().first() {
            self.writes.require(Extent::Entries(first.index));
            self.node.mut_store().append(ready.entries().iter().map(Into::into).collect());
        }
        if let Some(&eraftpb::HardState { term, vote, commit, .. }) = ready.hs() {
            let after = HardState { term, vote, commit };
            assert!(after.may_follow(before), "term and commit index only rise, and a term has one vote");
            // The commit of a write can wait for the next batch. That of a list decides who votes after a restart.
            if !after.has_same_vote(self.log().hard_state) || self.commits_a_list(commit) {
                self.writes.require(Extent::HardState);
            }
            self.node.mut_store().hard_state = after;
        }
        self.writes.add_ready(ready.number(), self.log().hard_state.term);
    }

    fn commits_a_list(&self, commit: u64) -> bool {
        let uncommitted = self.log().since(self.log().hard_state.commit + 1);
        let mut committed = uncommitted.iter().take_while(|entry| entry.index <= commit);
        committed.any(|entry| matches!(entry.command, Command::Configure(_)))
    }

    /// Whether a message promises nothing about this replica's disk.
    fn may_overtake_writes(&self, message: &Message) -> bool {
        match message.msg_type {
            MessageType::MsgHeartbeat | MessageType::MsgHeartbeatResponse | MessageType::MsgTimeoutNow => {
                true
            }
            // A leader that forgot its term in a crash could send other entries with the same term and index.
            MessageType::MsgAppend => message.term == self.writes.synced_term(),
            _ => false,
        }
    }

    fn apply(&mut self, entry: &eraftpb::Entry, now: Instant, out: &mut Vec<Action>) {
        assert!(entry.index <= self.log().hard_state.commit, "only committed entries are applied");
        assert_eq!(entry.index, self.log().applied() + 1, "the engine and the state apply the same entry");
        if entry.entry_type == EntryType::EntryConfChange {
            self.apply_list(entry.index, out);
        } else {
            let version = self.log().version();
            let applied = self.node.mut_store().apply_next().expect("a committed entry is in the log");
            self.service.on_applied(entry.index, applied, now);
            if self.log().version() != version {
                out.push(Action::ToAgent(ToAgent::Upgraded(self.log().version())));
            }
        }
    }

    fn apply_list(&mut self, index: u64, out: &mut Vec<Action>) {
        let before = self.list().cloned().expect("entries follow a snapshot");
        self.node.mut_store().apply(index);
        let Some(after) = self.list().filter(|list| list.version != before.version) else { return };
        if let Some(&node_id) = before.changed_roles(after).first() {
            let change_type = match after.seat(node_id).map(|seat| seat.role) {
                Some(Role::Voter) => ConfChangeType::AddNode,
                Some(_) => ConfChangeType::AddLearnerNode,
                None => ConfChangeType::RemoveNode,
            };
            let change = ConfChange { change_type, node_id, ..ConfChange::default() };
            self.node.apply_conf_change(&change).expect("a list has a voter");
        }
        // A leader can inherit its own demotion from the previous one, and the engine would let it go on.
        let raft = &mut self.node.raft;
        if !raft.promotable() && raft.state != StateRole::Follower {
            raft.become_follower(raft.term, raft::INVALID_ID);
        }
        self.publish(out);
    }
}
