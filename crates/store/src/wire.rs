//! Messages between replicas, and the conversion of our types to the engine's.
//!
//! Invariant: the engine's protobuf parser gets no byte from a peer or a disk. A command travels in an entry's `context`,
//! which the engine does not read.

use crate::state::{Command, Entry, State};
use raft::eraftpb::{self, EntryType, Message, MessageType, Snapshot};
use serde::{Deserialize, Serialize};
use villein_core::internal::store::{ReplicaId, encode};

/// The kinds that are sent, by their number on the wire. Proposals and reads are never forwarded.
const KINDS: [MessageType; 10] = [
    MessageType::MsgAppend,
    MessageType::MsgAppendResponse,
    MessageType::MsgHeartbeat,
    MessageType::MsgHeartbeatResponse,
    MessageType::MsgRequestPreVote,
    MessageType::MsgRequestPreVoteResponse,
    MessageType::MsgRequestVote,
    MessageType::MsgRequestVoteResponse,
    MessageType::MsgSnapshot,
    MessageType::MsgTimeoutNow,
];

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Packet {
    kind: u8,
    from: ReplicaId,
    to: ReplicaId,
    term: u64,
    log_term: u64,
    index: u64,
    commit: u64,
    commit_term: u64,
    /// Set in a refusal: the index from which to try again.
    reject: Option<u64>,
    context: Vec<u8>,
    entries: Vec<Entry>,
    snapshot: Option<State>,
}

impl Packet {
    /// Returns `None` for a packet that is malformed or contradicts itself.
    pub fn decode(bytes: &[u8]) -> Option<Packet> {
        let packet: Packet = postcard::from_bytes(bytes).ok()?;
        let is_snapshot = *KINDS.get(usize::from(packet.kind))? == MessageType::MsgSnapshot;
        let is_valid = (1..1 << 63).contains(&packet.term)
            && packet.index < 1 << 63
            && ![0, packet.to].contains(&packet.from)
            && Entry::are_valid(&packet.entries, packet.index)
            && packet.snapshot.as_ref().map_or(!is_snapshot, |state| is_snapshot && state.is_valid());
        is_valid.then_some(packet)
    }

    /// Returns `None` for a kind that is not sent.
    pub(crate) fn of(message: &Message) -> Option<Packet> {
        let &Message { from, to, term, log_term, index, commit, commit_term, .. } = message;
        Some(Packet {
            kind: KINDS.iter().position(|kind| *kind == message.msg_type)? as u8,
            from,
            to,
            term,
            log_term,
            index,
            commit,
            commit_term,
            reject: message.reject.then_some(message.reject_hint),
            context: message.context.to_vec(),
            entries: message.entries.iter().map(Into::into).collect(),
            snapshot: message.snapshot.as_ref().map(Into::into),
        })
    }

    pub(crate) fn into_message(self) -> Message {
        let Packet { from, to, term, log_term, index, commit, commit_term, .. } = self;
        Message {
            msg_type: KINDS[usize::from(self.kind)],
            from,
            to,
            term,
            log_term,
            index,
            commit,
            commit_term,
            reject: self.reject.is_some(),
            reject_hint: self.reject.unwrap_or(0),
            context: self.context.into(),
            entries: self.entries.iter().map(Into::into).collect(),
            snapshot: self.snapshot.as_ref().map(Snapshot::from).into(),
            ..Message::default()
        }
    }
}

impl From<&Entry> for eraftpb::Entry {
    fn from(&Entry { index, term, ref command }: &Entry) -> eraftpb::Entry {
        // The type makes the engine apply one list before it accepts the next, and before it campaigns.
        let entry_type = match command {
            Command::Nothing => EntryType::EntryNormal,
            Command::Configure(_) => EntryType::EntryConfChange,
        };
        eraftpb::Entry {
            entry_type,
            term,
            index,
            context: encode(command).into(),
            ..eraftpb::Entry::default()
        }
    }
}

impl From<&eraftpb::Entry> for Entry {
    fn from(entry: &eraftpb::Entry) -> Entry {
        let command = match &entry.context[..] {
            [] => Command::Nothing,
            bytes => postcard::from_bytes(bytes).expect("this process has encoded it"),
        };
        Entry { index: entry.index, term: entry.term, command }
    }
}

impl From<&State> for Snapshot {
    fn from(state: &State) -> Snapshot {
        let mut snapshot = Snapshot { data: encode(state).into(), ..Snapshot::default() };
        let metadata = snapshot.mut_metadata();
        (metadata.index, metadata.term) = (state.index, state.term);
        metadata.set_conf_state(state.members());
        snapshot
    }
}

impl From<&Snapshot> for State {
    fn from(snapshot: &Snapshot) -> State {
        postcard::from_bytes(&snapshot.data).expect("this process has encoded it")
    }
}
