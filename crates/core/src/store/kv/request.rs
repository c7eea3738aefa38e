//! What a client asks of the store, and what it gets. Keys are UTF-8, and values are bytes.

use super::limits;
use crate::store::LogVersion;
use crate::text::Text;
use crate::time::Duration;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Upper bound of the bytes that the numbers of an operation or an item take in a message.
const OVERHEAD: usize = 80;

pub type SessionId = u128;

/// Clients that asked the same at the same time share one result.
pub type Outcome = Result<Arc<Found>, Error>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    Read(Read, Option<Block>),
    Write(Change),
    /// Finds the session, unless it has ended.
    Renew(SessionId),
}

/// Delays a read until its result changes or has a higher index than this, but no longer than `wait`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Block {
    pub index: u64,
    pub wait: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Read {
    pub query: Query,
    /// Any replica may answer, without a quorum.
    pub is_stale: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Query {
    Get(Scope),
    /// The keys with a prefix, without their values. Each ends at its first separator after the prefix.
    Names {
        prefix: Text,
        separator: Text,
    },
    Session(SessionId),
    /// A transaction that only reads.
    Transaction(Vec<Op>),
}

/// A part of the store that has an index, and can be watched.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Scope {
    Key(Text),
    Tree(Text),
    Sessions,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    Transaction(Vec<Op>),
    /// The store gives it its ID and its index.
    CreateSession(Box<Session>),
    DestroySession(SessionId),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Op {
    pub verb: Verb,
    pub key: Text,
    pub value: Text,
    pub flags: u64,
}

/// An index is that of the key's last change, or 0 for a key that must not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Verb {
    Set,
    Cas(u64),
    Lock(SessionId),
    Unlock(SessionId),
    Delete,
    DeleteCas(u64),
    DeleteTree,
    Get,
    GetOrEmpty,
    GetTree,
    CheckIndex(u64),
    CheckSession(SessionId),
    CheckNotExists,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub value: Text,
    pub flags: u64,
    pub create_index: u64,
    pub modify_index: u64,
    /// How often the key was locked.
    pub lock_index: u64,
    /// Few keys are locked, so the others do not pay for the room.
    pub session: Option<Box<SessionId>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    pub id: SessionId,
    pub name: Text,
    pub node: Text,
    /// Without one, the session ends with its host.
    pub ttl: Option<Duration>,
    /// Time after its end in which its keys cannot be locked.
    pub lock_delay: Duration,
    /// Whether its end deletes its keys, instead of releasing them.
    pub deletes: bool,
    pub index: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Item {
    Key(Text, Entry),
    Session(Box<Session>),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Found {
    /// The last change within the scope.
    pub index: u64,
    /// The last entry of the log that the result reflects.
    pub applied: u64,
    pub items: Vec<Item>,
}

/// Unless a variant says otherwise, nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Error {
    NoStore,
    /// Replicas answer, and none of them knows a leader.
    NoLeader,
    /// The write may have been applied, or may still be.
    Unknown,
    /// A key is empty, or is not UTF-8.
    InvalidKey,
    Exceeds(Limit),
    /// The operation with this number cannot be applied.
    Conflict(u8, Conflict),
    /// The request needs a version of the log that not all replicas are known to support.
    NotUpgraded,
    /// The agent has not reached its cluster, so it does not know whether there is a store.
    NotJoined,
    /// No replica answers.
    Unreachable,
    /// A replica follows a leader, but that one does not answer.
    LeaderUnreachable,
    /// The leader answers, but has not completed the request.
    LeaderStalled,
    /// The write has been applied, but its client has no room for the values that it has read.
    ResultDropped,
    /// A replica that could serve the read answers, but its result has not arrived.
    Undelivered,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Limit {
    /// Or a session's name.
    Key,
    Value,
    Transaction,
    Operations,
    Result,
    Keys,
    Bytes,
    Sessions,
    Ttl,
    Watches,
    Requests,
    /// Responses that clients have not read.
    Unread,
    /// The part of the store that tokens may fill.
    Reserve,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Conflict {
    Missing,
    Exists,
    Modified,
    NoSession,
    Locked,
    Delayed,
    NotHeld,
}

/// How full the store is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    pub keys: usize,
    pub bytes: usize,
    pub sessions: usize,
}

impl Request {
    /// A read if the operations change nothing.
    pub fn transaction(ops: Vec<Op>, is_stale: bool) -> Request {
        if ops.iter().any(|op| op.verb.writes()) {
            Request::Write(Change::Transaction(ops))
        } else {
            Request::Read(Read { query: Query::Transaction(ops), is_stale }, None)
        }
    }
}

impl Query {
    pub fn scope(&self) -> Scope {
        match self {
            Query::Get(scope) => scope.clone(),
            Query::Names { prefix, .. } => Scope::Tree(prefix.clone()),
            Query::Session(_) => Scope::Sessions,
            Query::Transaction(ops) => Scope::Tree(common_prefix(ops).into()),
        }
    }

    pub fn check(&self) -> Result<(), Error> {
        match self {
            Query::Get(scope) => scope.check(),
            Query::Names { prefix, separator } => {
                within(prefix.len().max(separator.len()), limits::KEY, Limit::Key)
            }
            Query::Session(_) => Ok(()),
            Query::Transaction(ops) => check(ops),
        }
    }

    pub(super) fn log_version(&self) -> LogVersion {
        match self {
            Query::Get(scope) => scope.log_version(),
            Query::Names { prefix, separator } => {
                LogVersion::for_key(prefix).max(LogVersion::for_key(separator))
            }
            Query::Session(_) => LogVersion::FIRST,
            Query::Transaction(ops) => log_version(ops),
        }
    }

    pub fn weight(&self) -> usize {
        match self {
            Query::Get(scope) => scope.weight(),
            Query::Names { prefix, separator } => OVERHEAD + prefix.len() + separator.len(),
            Query::Session(_) => OVERHEAD,
            Query::Transaction(ops) => ops.iter().map(Op::weight).sum(),
        }
    }
}

impl Scope {
    pub fn check(&self) -> Result<(), Error> {
        match self {
            Scope::Key(key) if key.is_empty() || str::from_utf8(key).is_err() => Err(Error::InvalidKey),
            Scope::Key(key) | Scope::Tree(key) => within(key.len(), limits::KEY, Limit::Key),
            Scope::Sessions => Ok(()),
        }
    }

    /// The key or the prefix.
    fn key(&self) -> &[u8] {
        match self {
            Scope::Key(key) | Scope::Tree(key) => key,
            Scope::Sessions => &[],
        }
    }

    pub(super) fn log_version(&self) -> LogVersion {
        LogVersion::for_key(self.key())
    }

    pub(super) fn weight(&self) -> usize {
        OVERHEAD + self.key().len()
    }
}

impl Change {
    pub fn check(&self) -> Result<(), Error> {
        match self {
            Change::Transaction(ops) => check(ops),
            Change::CreateSession(session) if session.ttl.is_some_and(|ttl| !limits::TTL.contains(&ttl)) => {
                Err(Error::Exceeds(Limit::Ttl))
            }
            Change::CreateSession(session) => {
                within(session.name.len().max(session.node.len()), limits::SHORT_KEY, Limit::Key)
            }
            Change::DestroySession(_) => Ok(()),
        }
    }

    /// The lowest version of the log that can have it as an entry.
    pub fn log_version(&self) -> LogVersion {
        match self {
            Change::Transaction(ops) => log_version(ops),
            Change::CreateSession(_) | Change::DestroySession(_) => LogVersion::FIRST,
        }
    }

    /// An upper bound of its bytes in a message.
    pub fn weight(&self) -> usize {
        match self {
            Change::Transaction(ops) => ops.iter().map(Op::weight).sum(),
            Change::CreateSession(session) => session.weight(),
            Change::DestroySession(_) => OVERHEAD,
        }
    }
}

impl Op {
    /// An operation without a value and flags.
    pub fn new(verb: Verb, key: Text) -> Op {
        Op { verb, key, value: Text::default(), flags: 0 }
    }

    pub fn scope(&self) -> Scope {
        let is_tree = matches!(self.verb, Verb::DeleteTree | Verb::GetTree);
        if is_tree { Scope::Tree(self.key.clone()) } else { Scope::Key(self.key.clone()) }
    }

    fn weight(&self) -> usize {
        OVERHEAD + self.key.len() + self.value.len()
    }
}

impl Verb {
    pub fn writes(self) -> bool {
        self < Verb::Get
    }
}

impl Session {
    fn weight(&self) -> usize {
        OVERHEAD + self.name.len() + self.node.len()
    }
}

impl Item {
    /// An upper bound of its bytes in a message.
    pub fn weight(&self) -> usize {
        match self {
            Item::Key(key, entry) => OVERHEAD + key.len() + entry.value.len(),
            Item::Session(session) => session.weight(),
        }
    }
}

impl Found {
    /// The weight of a result with the whole store, and the other operations of a transaction.
    pub const HEAVIEST: usize = limits::BYTES + limits::KEYS * OVERHEAD + limits::TRANSACTION;

    pub fn entries(&self) -> impl Iterator<Item = (&Text, &Entry)> {
        self.items
            .iter()
            .filter_map(|item| if let Item::Key(key, entry) = item { Some((key, entry)) } else { None })
    }

    pub fn sessions(&self) -> impl Iterator<Item = &Session> {
        self.items
            .iter()
            .filter_map(|item| if let Item::Session(session) = item { Some(&**session) } else { None })
    }

    pub fn weight(&self) -> usize {
        self.items.iter().map(Item::weight).sum()
    }
}

fn check(ops: &[Op]) -> Result<(), Error> {
    within(ops.len(), limits::OPERATIONS, Limit::Operations)?;
    for op in ops {
        op.scope().check()?;
        within(op.value.len(), limits::VALUE, Limit::Value)?;
    }
    within(ops.iter().map(|op| op.key.len() + op.value.len()).sum(), limits::TRANSACTION, Limit::Transaction)
}

fn common_prefix(ops: &[Op]) -> &[u8] {
    let common = ops.iter().map(|op| &op.key[..]).reduce(|common, key| {
        &common[..common.iter().zip(key).take_while(|(one, other)| one == other).count()]
    });
    common.unwrap_or_default()
}

fn log_version(ops: &[Op]) -> LogVersion {
    ops.iter().map(|op| LogVersion::for_key(&op.key)).max().unwrap_or_default()
}

fn within(size: usize, most: usize, limit: Limit) -> Result<(), Error> {
    if size <= most { Ok(()) } else { Err(Error::Exceeds(limit)) }
}
