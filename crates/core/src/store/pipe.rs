//! What an agent and its replica exchange.
//!
//! Both are the same binary, but recordings contain these frames. So the order of variants and fields must not change.

use super::kv::{Answers, Asks, Usage};
use super::list::{ListVersion, LogId, ReplicaId, VoterList};
use super::message::{HostReport, Poll, Progress, Refusal, Request};
use super::{LogVersion, Observation};
use crate::lease::TIMES;
use crate::limits;
use crate::text::Text;
use crate::time::Duration;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// Bytes of a frame: the hosts of the largest cluster fit many times.
const FRAME: usize = 64 << 20;

/// The first frame to a replica. It does not use a log that does not match.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Open {
    pub name: Text,
    pub id: Option<ReplicaId>,
    /// The newest log that the agent knows.
    pub log: Option<LogId>,
    /// The version of the agent's list, if the log has several voters in it.
    pub shared: Option<ListVersion>,
    pub seed: [u8; 32],
}

/// A member that understands the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Host {
    pub name: Text,
    pub addr: SocketAddr,
    pub zone: Text,
    pub is_alive: bool,
}

/// The new state of one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostChange {
    pub name: Text,
    /// `None` if it is not among the hosts.
    pub host: Option<Host>,
    pub in_maintenance: bool,
}

/// From an agent to its replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToReplica {
    /// Begin a new log with this list, and keep what else the old one has.
    Found(VoterList),
    /// Remove the files and exit. A log without an owner is set aside instead.
    Discard,
    /// A message of the replica on this host.
    Packet {
        from: Text,
        bytes: Text,
    },
    Asks {
        from: Text,
        asks: Asks,
    },
    Hosts(Vec<Host>),
    HostReport {
        from: Text,
        report: HostReport,
    },
    /// It changes something only if `version` is current, so that a late copy cannot undo a later request.
    Request {
        from: Text,
        number: u64,
        version: ListVersion,
        request: Request,
    },
    /// The members that are drained, shutting down, away or gone. There are none until this says so.
    Maintenance(Vec<Text>),
    /// Updates both `Hosts` and `Maintenance`.
    HostChanges(Vec<HostChange>),
}

/// From a replica to its agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToAgent {
    /// Comes at the start, after each change, and every few seconds. If it has entries, they and its ID are on the disk.
    Status(Status),
    List(VoterList),
    /// A message for the replica on this host.
    Packet {
        to: Text,
        bytes: Text,
    },
    /// The same, but it is wasted if it overtakes an earlier one.
    OrderedPacket {
        to: Text,
        bytes: Text,
    },
    Answers {
        to: Text,
        answers: Answers,
    },
    Poll {
        to: Text,
        poll: Poll,
    },
    Response {
        to: Text,
        number: u64,
        result: Result<Progress, Refusal>,
    },
    /// The replica has set its files aside, for this reason.
    SetAside(String),
    /// The replica's contents differ from those of the one on this host. It is repeated while they do.
    Diverged(Text),
    /// The log has this version from now on.
    Upgraded(LogVersion),
    /// Precedes the first status. The replica leaves that log alone until it gets a seat, founds a log, or is discarded.
    Unowned(Box<UnownedLog>),
    /// Comes from the leader, after each change that matters, and every few seconds.
    Observed(Box<Observation>),
}

/// An intact log whose identity no replica may use, because its host was renamed, cloned or restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnownedLog {
    /// Name of the host that has written it.
    pub owner: Text,
    pub log: LogId,
    pub position: Position,
    /// Time of its last write, in seconds since 1970.
    pub modified: Option<i64>,
    pub keys: usize,
    /// These are from its last voter list.
    pub lease_time: Duration,
    pub floor: u64,
    pub first_token: u64,
    pub size: u8,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    pub id: ReplicaId,
    pub log: LogId,
    /// The last entry; zero without any.
    pub position: Position,
    pub leader: Option<ReplicaId>,
    pub usage: Usage,
    /// Set on the leader: a voter that answers, but is seconds behind.
    pub lagging: Option<ReplicaId>,
}

/// Identifies an entry. The greater one is the more up to date, as in a Raft election.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    pub term: u64,
    pub index: u64,
}

impl UnownedLog {
    /// Why such a log is set aside.
    pub const REASON: &str = "it has another name or identity, and the store works without it";

    /// Whether the report of a peer is within the limits.
    pub(super) fn is_valid(&self) -> bool {
        self.owner.len() <= limits::NAME
            && self.floor.max(self.position.index) < 1 << 62
            && (TIMES[0]..=TIMES[1]).contains(&self.lease_time)
            && usize::from(self.size) <= limits::LEASE_VOTERS
    }
}

impl Status {
    /// Whether the replica has a copy of the log, however old.
    pub fn has_entries(self) -> bool {
        self.position.index > 0
    }

    pub fn leads(self) -> bool {
        self.leader == Some(self.id)
    }
}

/// A value with its length before it.
pub fn frame(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = vec![0; size_of::<u32>()];
    crate::wire::native::append(value, &mut bytes);
    let (length, body) = bytes.split_at_mut(size_of::<u32>());
    length.copy_from_slice(&(body.len() as u32).to_le_bytes());
    bytes
}

/// Splits a stream into frames.
#[derive(Debug, Default)]
pub struct Frames {
    bytes: Vec<u8>,
    taken: usize,
}

impl Frames {
    pub fn push(&mut self, bytes: &[u8]) {
        self.bytes.drain(..std::mem::take(&mut self.taken));
        self.bytes.extend_from_slice(bytes);
    }

    /// The next value, once it is complete. After an error the stream is useless.
    pub fn pop<T: DeserializeOwned>(&mut self) -> Result<Option<T>, &'static str> {
        let Some((length, rest)) = self.bytes[self.taken..].split_first_chunk() else { return Ok(None) };
        let length = u32::from_le_bytes(*length) as usize;
        if length > FRAME {
            return Err("a frame is too long");
        }
        let Some(body) = rest.get(..length) else { return Ok(None) };
        self.taken += size_of::<u32>() + length;
        postcard::from_bytes(body).map(Some).map_err(|_| "a frame is malformed")
    }
}
