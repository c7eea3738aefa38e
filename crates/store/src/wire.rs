//! Messages between replicas, and the conversion of our types to the engine's.
//!
//! Invariant: the engine's protobuf parser gets no byte from a peer or a disk. A command travels in an entry's `context`,
//! which the engine does not read.

use crate::state::{Command, Entry, State};
use raft::eraftpb::{self, EntryType, Message, MessageType, Snapshot};
use serde::{Deserialize, Serialize};
use villein_core::limits;
use villein_core::store::kv::{Answers, Asks};
use villein_core::store::{ListVersion, Position, Progress, Refusal, ReplicaId, Request, encode};
use villein_core::text::Text;

/// The kinds that are sent, by their number on the wire. The engine forwards no proposals and reads itself.
const KINDS: [MessageType; 9] = [
    MessageType::MsgAppend,
    MessageType::MsgAppendResponse,
    MessageType::MsgHeartbeat,
    MessageType::MsgHeartbeatResponse,
    MessageType::MsgRequestPreVote,
    MessageType::MsgRequestPreVoteResponse,
    MessageType::MsgRequestVote,
    MessageType::MsgRequestVoteResponse,
    MessageType::MsgTimeoutNow,
];

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Packet {
    Step(Step),
    /// The bytes of a snapshot from this part's offset on.
    Part(Part, Text),
    /// Its receiver has all bytes before that offset.
    Received(Part),
    /// From a follower to the leader. A replica of release 0.5 drops this and all further kinds.
    Forward(Relayed<Asks>),
    /// From the leader to that follower.
    Return(Relayed<Answers>),
    /// The same two for the request of an operator.
    ForwardRequest(Relayed<Numbered<Request>>),
    ReturnResponse(Relayed<Numbered<Result<Progress, Refusal>>>),
    /// From a follower to the leader.
    Digest(Addressed<Digest>),
    /// From the leader to a follower whose contents differ from its own.
    Differs(Addressed<Remedy>),
}

/// A request or its response, with the number of its command and the version of its sender's list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Numbered<T> {
    pub(crate) number: u64,
    pub(crate) version: ListVersion,
    pub(crate) body: T,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Addressed<T> {
    pub(crate) from: ReplicaId,
    pub(crate) to: ReplicaId,
    pub(crate) term: u64,
    pub(crate) body: T,
}

/// The digest of a replica's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest {
    /// The last entry that the state reflects.
    pub(crate) applied: Position,
    pub(crate) method: u8,
    pub(crate) value: u64,
    /// The replica knows that its contents differ from this leader's, and takes no snapshot of them.
    pub(crate) is_known_to_differ: bool,
}

/// What a replica that differs is to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Remedy {
    Report,
    /// A majority of the voters agrees with the leader. It sets its log aside, and copies theirs.
    Rebuild,
}

/// A message of an agent or for it, on its way between two replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Relayed<T> {
    pub(crate) from: ReplicaId,
    pub(crate) to: ReplicaId,
    pub(crate) term: u64,
    /// The agent's host.
    pub(crate) host: Text,
    pub(crate) body: T,
}

/// A place in the snapshot that one replica sends to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    pub(crate) from: ReplicaId,
    pub(crate) to: ReplicaId,
    pub(crate) term: u64,
    pub(crate) index: u64,
    pub(crate) length: usize,
    pub(crate) offset: usize,
}

/// A message of the engine. Its fields have the meaning of those in `eraftpb::Message`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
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
}

impl Packet {
    /// Returns `None` for a packet that is malformed or contradicts itself.
    pub fn decode(bytes: &[u8]) -> Option<Packet> {
        let packet: Packet = postcard::from_bytes(bytes).ok()?;
        let Addressed { from, to, term, .. } = packet.address();
        // The engine adds to terms and indexes, and takes a message with term 0 or from itself for a local one.
        let has_valid_term = (1..1 << 63).contains(&term);
        let is_from_peer = from != raft::INVALID_ID && from != to;
        let has_valid_body = match &packet {
            Packet::Step(Step { kind, index, entries, .. }) => {
                usize::from(*kind) < KINDS.len() && *index < 1 << 63 && Entry::are_valid(entries, *index)
            }
            Packet::Part(part, _) | Packet::Received(part) => part.index < 1 << 63,
            Packet::Forward(Relayed { host, .. })
            | Packet::Return(Relayed { host, .. })
            | Packet::ForwardRequest(Relayed { host, .. })
            | Packet::ReturnResponse(Relayed { host, .. }) => host.len() <= limits::NAME,
            Packet::Digest(_) | Packet::Differs(_) => true,
        };
        let is_valid = has_valid_term && is_from_peer && has_valid_body;
        is_valid.then_some(packet)
    }

    pub(crate) fn address(&self) -> Addressed<()> {
        let (Packet::Step(Step { from, to, term, .. })
        | Packet::Part(Part { from, to, term, .. }, _)
        | Packet::Received(Part { from, to, term, .. })
        | Packet::Forward(Relayed { from, to, term, .. })
        | Packet::Return(Relayed { from, to, term, .. })
        | Packet::ForwardRequest(Relayed { from, to, term, .. })
        | Packet::ReturnResponse(Relayed { from, to, term, .. })
        | Packet::Digest(Addressed { from, to, term, .. })
        | Packet::Differs(Addressed { from, to, term, .. })) = *self;
        Addressed { from, to, term, body: () }
    }

    /// Returns `None` for a kind that is not sent.
    pub(crate) fn of(message: &Message) -> Option<Packet> {
        let &Message { from, to, term, log_term, index, commit, commit_term, .. } = message;
        Some(Packet::Step(Step {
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
        }))
    }
}

impl Step {
    pub(crate) fn into_message(self) -> Message {
        let Step { from, to, term, log_term, index, commit, commit_term, .. } = self;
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
            ..Message::default()
        }
    }
}

impl From<&Entry> for eraftpb::Entry {
    fn from(&Entry { index, term, ref command }: &Entry) -> eraftpb::Entry {
        // The type makes the engine apply one list before it accepts the next, and before it campaigns.
        let entry_type = match command {
            Command::Configure(_) => EntryType::EntryConfChange,
            _ => EntryType::EntryNormal,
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
            [] => Command::Noop,
            bytes => postcard::from_bytes(bytes).expect("this process has encoded it"),
        };
        Entry { index: entry.index, term: entry.term, command }
    }
}

/// The engine gets only the place and the members. The state itself travels in parts.
impl From<&State> for Snapshot {
    fn from(state: &State) -> Snapshot {
        let mut snapshot = Snapshot::default();
        let metadata = snapshot.mut_metadata();
        metadata.index = state.index;
        metadata.term = state.term;
        metadata.set_conf_state(state.members());
        snapshot
    }
}
