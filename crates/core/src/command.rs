//! Commands of the operator to a node, and the replies.
//!
//! Every command gets exactly one [`Reply`], with the id that the driver gave the command. The reply comes at once or
//! when the work is done.

use crate::exchange_error::ExchangeError;
use crate::io::StreamId;
use crate::member::{QueryKey, Tags};
use crate::text::{Secret, Text};
use crate::time::Duration;
use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};

/// Identifies a command until its reply; chosen by the driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CommandId(pub u64);

/// One command of the operator.
#[derive(Clone, Debug, PartialEq)]
pub enum Command {
    /// Exchange states (push/pull) with each address (gossip.md 13.14). Reply: [`Reply::Joined`].
    Join {
        /// Resolved addresses; each is tried.
        addrs: Vec<SocketAddr>,
        /// Whether user events from before the join are not delivered.
        ignore_old: bool,
    },
    /// Leave gracefully (gossip.md 13.15). Reply: [`Reply::Done`] when the cluster has been told.
    Leave,
    /// Declare a failed member as left (gossip.md 13.16). Reply: [`Reply::Done`].
    ForceLeave {
        /// Name of the member.
        name: Text,
        /// Whether to forget the member at once.
        prune: bool,
    },
    /// Fire a custom event (gossip.md 13.9). Reply: [`Reply::Done`].
    UserEvent {
        /// Any bytes.
        name: Text,
        /// Any bytes.
        payload: Option<Box<[u8]>>,
        /// Whether receivers may merge events of this name.
        coalesce: bool,
    },
    /// Send a query (gossip.md 13.10). Reply: [`Reply::QueryStarted`]; then come events with the key of the query,
    /// until `QueryDone`.
    Query(QueryParams),
    /// End a query of this node before its time. Reply: [`Reply::Done`]; if the query was still running, `QueryDone`
    /// comes first.
    EndQuery(QueryKey),
    /// Answer a query that was delivered as an event. Reply: [`Reply::Done`].
    Respond {
        /// The query.
        key: QueryKey,
        /// The answer.
        payload: Box<[u8]>,
    },
    /// Answer a query that was delivered as an event with the output of a program. If the node that asked does not
    /// accept so much, it gets the beginning, and is told that there was more. Reply: [`Reply::Done`], or
    /// [`Reply::Cut`].
    RespondWithOutput {
        /// The query.
        key: QueryKey,
        /// The whole output, or its beginning.
        output: Box<[u8]>,
        /// Length of the whole output, in bytes.
        length: u64,
    },
    /// Tell the node that asked that the program for its query has failed, if it wants to know. Reply: [`Reply::Done`].
    RespondFailed {
        /// The query.
        key: QueryKey,
        /// The reason, for people.
        why: Text,
    },
    /// Replace the tags of this node. Reply: [`Reply::Done`] when the update has been gossiped.
    SetTags(Tags),
    /// List or change the keys of every live member (gossip.md 13.11). Reply: [`Reply::Keys`] when all have answered or
    /// the time is over.
    Keys(KeyRequest),
    /// Report whether the keyring of [`Event::KeyringChanged`](crate::member::Event::KeyringChanged) was saved. Reply:
    /// [`Reply::Done`].
    KeyringKept {
        /// Token of the event.
        token: u64,
        /// Error text for the asking node and for the log, if the keyring was not saved.
        result: Result<(), String>,
    },
    /// Keep these join addresses in the snapshot, as they were typed, so that they are known after a restart. Reply:
    /// [`Reply::Done`].
    RememberSeeds(Vec<Text>),
    /// Keep in the snapshot why this node takes no work, so that it is known after a restart; an empty text says that it
    /// does. Reply: [`Reply::Done`].
    RememberDrained(Text),
    /// The same for a text that has the same drains as the last one. If both are long, only their difference is written, which
    /// release 0.9 does not read. Reply: [`Reply::Done`].
    AmendDrained(Text),
    /// Call the application of another node, and say something first. Both nodes must speak the native dialect. Reply:
    /// [`Reply::Calling`]; then come events with the ID of the call.
    Call {
        /// Gossip address of the node.
        to: SocketAddr,
        /// The first message, not empty.
        body: Box<[u8]>,
    },
    /// Say something in a call. Reply: [`Reply::Done`], even if the call is over.
    Say {
        /// The call.
        call: StreamId,
        /// The message, not empty.
        body: Box<[u8]>,
    },
    /// End a call when everything has been said. No more events come for it. Reply: [`Reply::Done`].
    HangUp(StreamId),
    /// Say something to the application of another node in a datagram, which may get lost. The node must speak
    /// the native dialect. Reply: [`Reply::Done`].
    Tell {
        /// Gossip address of the node.
        to: SocketAddr,
        /// The message.
        body: Box<[u8]>,
    },
    /// Make the datagram of such a message, and send nothing. Whoever has it can say this in the name of this node, once
    /// the node is gone. Reply: [`Reply::Sealed`].
    Seal {
        /// The message.
        body: Box<[u8]>,
    },
    /// Write everything worth keeping into the snapshot, because no more input will come. Reply: [`Reply::Done`].
    Stop,
    /// Announce this node at another address, because its host has moved. Reply: [`Reply::Done`].
    Move(IpAddr),
    /// Tell the members that understand it that this node goes and is to come back. It may then [leave](Command::Leave)
    /// or just [stop](Command::Stop); either way its snapshot keeps the cluster. Reply: [`Reply::Done`] when they have
    /// confirmed it, or after a probe timeout.
    AnnounceAbsence(Outage),
    /// Keep in the snapshot what the driver says of tags that were set by command; an empty text for none. Reply:
    /// [`Reply::Done`].
    RememberTags(Text),
    /// Like [`Join`](Command::Join), for addresses that nobody has named just now: where a node of another cluster has taken
    /// the place of one that answered before, it is left alone.
    JoinSeeds {
        /// Resolved addresses; each is tried.
        addrs: Vec<SocketAddr>,
        /// Whether user events from before the join are not delivered.
        ignore_old: bool,
    },
}

/// Reason for an absence of this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outage {
    /// The next process starts within `RESTART`.
    Restart,
    /// The host shuts down, and counts as failed if it is not back within this time.
    Shutdown(Duration),
}

/// An operation on the keys of the cluster. The bytes of a key may have any length; each member checks it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyRequest {
    /// List all keys.
    List,
    /// Accept this key too.
    Install(Secret),
    /// Encrypt with this key.
    Use(Secret),
    /// Stop accepting this key.
    Remove(Secret),
}

/// Results of a key operation. A member that did not answer is in neither map of keys.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct KeyReport {
    /// Number of live members, which were all asked.
    pub nodes: usize,
    /// Number of members that answered.
    pub responses: usize,
    /// Number of answers that report a failure.
    pub failures: usize,
    /// Messages of members, by member name: the reason for a failure, or that a list is cut short.
    pub messages: BTreeMap<Text, Text>,
    /// Live members that did not answer.
    pub silent: Vec<Text>,
    /// For a list: each key in base64, with the number of members that have it.
    pub keys: BTreeMap<String, usize>,
    /// For a list: each primary key in base64, with the number of members that encrypt with it.
    pub primary_keys: BTreeMap<String, usize>,
}

/// Shows the number of keys, but no key.
impl fmt::Debug for KeyReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyReport")
            .field("nodes", &self.nodes)
            .field("responses", &self.responses)
            .field("failures", &self.failures)
            .field("messages", &self.messages)
            .field("silent", &self.silent)
            .field("keys", &self.keys.len())
            .field("primary_keys", &self.primary_keys.len())
            .finish()
    }
}

/// Parameters of a query.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct QueryParams {
    /// Any bytes.
    pub name: Text,
    /// Any bytes.
    pub payload: Option<Box<[u8]>>,
    /// Names of the nodes that should act; empty for all.
    pub nodes: Vec<Text>,
    /// Filters by tag: (tag, expression). Only nodes whose tag matches the unanchored expression act.
    pub tags: Vec<(Text, Text)>,
    /// Whether acting nodes acknowledge receipt.
    pub ack: bool,
    /// Number of members that relay each response.
    pub relay_factor: u8,
    /// Time for answers; `None` computes it from the size of the cluster.
    pub timeout: Option<Duration>,
    /// Time between the last response and the end of the query, if the timeout allows it.
    pub linger: Duration,
    /// Whether nodes whose program fails should say so, with `QueryFailed`.
    pub failures: bool,
}

/// Result of a command.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// The command is done.
    Done,
    /// The command was refused or failed. Nothing was changed unless the error says so.
    Failed(CommandError),
    /// Every address was tried. The join worked if `contacted` is not 0.
    Joined {
        /// Number of addresses that answered.
        contacted: usize,
        /// Errors of the other addresses, in the order of the command.
        failures: Vec<(SocketAddr, ExchangeError)>,
    },
    /// The answer was too long, so the node that asked gets only its beginning.
    Cut {
        /// Number of bytes that are sent.
        sent: usize,
    },
    /// The query has been started.
    QueryStarted {
        /// Identifies the query in events.
        key: QueryKey,
    },
    /// Results of a key operation.
    Keys(Box<KeyReport>),
    /// The datagram.
    Sealed(Box<[u8]>),
    /// The call has begun.
    Calling {
        /// Identifies the call in events.
        call: StreamId,
    },
}

/// Size of a message, with its parts, so that an operator sees what to shorten: `name 1 + payload 482 + encoding 30 =
/// 513 bytes`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Size {
    /// Parts that the operator chose: name and length in bytes.
    pub parts: Vec<(&'static str, usize)>,
    /// Length of the whole message, in bytes. The bytes that belong to no part are the encoding.
    pub total: usize,
}

impl Size {
    /// Size of a message that consists of these parts and their encoding.
    pub fn new(parts: impl Into<Vec<(&'static str, usize)>>, total: usize) -> Size {
        Size { parts: parts.into(), total }
    }

    /// Size of tags that take `total` bytes when they are announced. Before protocol 3, only the role is announced.
    pub fn of_tags(tags: &Tags, total: usize) -> Size {
        let names: usize = tags.keys().map(|name| name.len()).sum();
        let values: usize = tags.values().map(|value| value.len()).sum();
        if names + values < total {
            Size::new([("names", names), ("values", values)], total)
        } else {
            Size::new([("role", total)], total)
        }
    }
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let chosen: usize = self.parts.iter().map(|(_, bytes)| bytes).sum();
        let encoding = self.total.saturating_sub(chosen);
        let parts = self.parts.iter().copied().chain((encoding > 0).then_some(("encoding", encoding)));
        for (number, (name, bytes)) in parts.enumerate() {
            let plus = if number == 0 { "" } else { " + " };
            write!(f, "{plus}{name} {bytes}")?;
        }
        write!(f, " = {} bytes", self.total)
    }
}

/// Reasons for refusing a command. Serf's clients know the texts (rpc.md 6). Where the arithmetic behind a limit is
/// useful, it follows the known text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommandError {
    /// A join was requested after a leave began.
    JoinAfterLeave,
    /// The force-leave was not gossiped in time.
    RemovalTimedOut,
    /// The force-leave names a member that is alive and that this node may not remove.
    MemberAlive(Text),
    /// Name and payload are longer than the configured limit.
    EventTooLong {
        /// In bytes.
        limit: usize,
        /// Size of name and payload.
        size: Size,
    },
    /// The encoded event is longer than the configured limit.
    EncodedEventTooLong {
        /// In bytes.
        limit: usize,
        /// Size of the encoded event.
        size: Size,
    },
    /// The event is too long for a member that speaks only the dialect of Serf.
    NotForAll {
        /// The error that applies while there is such a member.
        refusal: Box<CommandError>,
        /// Name of that member.
        node: Text,
    },
    /// The encoded query is longer than the configured limit.
    QueryTooLong {
        /// In bytes.
        limit: usize,
        /// Size of the encoded query.
        size: Size,
    },
    /// The message is within the limits, but no gossip packet has room for it. It would reach other nodes late or never
    /// (gossip.md 20.3).
    FitsNoPacket {
        /// Kind of the message.
        what: &'static str,
        /// Size of the encoded message.
        size: Size,
        /// Room in a packet, in bytes.
        room: usize,
    },
    /// The query has more filters than this number.
    TooManyFilters(usize),
    /// The name begins with the reserved prefix.
    ReservedQueryName,
    /// The configured protocol version is below 4.
    NotSupported,
    /// This node has already answered the query.
    AlreadyResponded,
    /// The query's deadline is past.
    PastDeadline,
    /// No such query is waiting for an answer.
    UnknownQuery,
    /// The encoded response is longer than the configured limit.
    ResponseTooLong {
        /// In bytes.
        limit: usize,
        /// Size of the encoded response.
        size: Size,
    },
    /// The encoded tags are longer than an announcement may be.
    TagsTooLong {
        /// In bytes.
        limit: usize,
        /// Size of the encoded tags.
        size: Size,
    },
    /// A change of tags was requested after a leave began, when no other node would hear of it.
    TagsAfterLeave,
    /// The tags could not be written to their file, and were not changed. Holds the error text for the operator.
    TagsNotKept(String),
    /// This node has reached the last incarnation number, so other nodes would ignore a change.
    LastIncarnation,
    /// The tag update was not gossiped in time.
    UpdateTimedOut,
    /// There would be so many keys that Serf's agents crash when they are asked to list them.
    TooManyKeys(usize),
    /// The largest allowed number of commands of this kind is already under way.
    Busy,
}

impl fmt::Display for CommandError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::JoinAfterLeave => f.write_str("Serf can't Join after Leave or Shutdown"),
            Self::RemovalTimedOut => f.write_str("timed out broadcasting node removal"),
            Self::MemberAlive(name) => {
                write!(
                    f,
                    "member '{name}' is alive: run 'villein leave' on it, or stop its agent first; if it is restarting, force it to leave without -prune first"
                )
            }
            Self::EventTooLong { limit, size } => {
                write!(f, "user event exceeds configured limit of {limit} bytes before encoding ({size})")
            }
            Self::EncodedEventTooLong { limit, size } => {
                write!(
                    f,
                    "encoded user event exceeds configured limit of {limit} bytes after encoding ({size})"
                )
            }
            Self::NotForAll { refusal, node } => {
                write!(
                    f,
                    "{refusal}; a larger one requires the native dialect, which member {node} does not support"
                )
            }
            Self::QueryTooLong { limit, size } => write!(f, "query exceeds limit of {limit} bytes ({size})"),
            Self::FitsNoPacket { what, size, room } => {
                let excess = size.total.saturating_sub(*room);
                write!(f, "{what} fits into no gossip packet ({size}, room for {room}): ")?;
                write!(f, "shorten it by {excess} bytes, or send the place where to fetch the rest")
            }
            Self::TooManyFilters(limit) => write!(f, "query has more than {limit} filters"),
            Self::ReservedQueryName => f.write_str("Queries cannot contain the '_serf_' prefix"),
            Self::NotSupported => f.write_str("Feature not supported"),
            Self::AlreadyResponded => f.write_str("response already sent"),
            Self::PastDeadline => f.write_str("response is past the deadline"),
            Self::UnknownQuery => f.write_str("No pending queries matching ID"),
            Self::ResponseTooLong { limit, size } => {
                write!(f, "response exceeds limit of {limit} bytes ({size})")
            }
            Self::TagsTooLong { limit, size } => {
                write!(f, "Encoded length of tags exceeds limit of {limit} bytes ({size})")
            }
            Self::TagsAfterLeave => f.write_str("Serf can't change tags after Leave or Shutdown"),
            Self::TagsNotKept(why) => f.write_str(why),
            Self::LastIncarnation => {
                f.write_str(
                    "this node has reached the highest incarnation number, so other members ignore its updates: ",
                )?;
                f.write_str("restart it under a different name")
            }
            Self::UpdateTimedOut => f.write_str("timeout waiting for update broadcast"),
            Self::TooManyKeys(count) => {
                write!(
                    f,
                    "a list of {count} keys fits into no answer, and agents of Serf 0.9.4 die when asked "
                )?;
                f.write_str("for it: first remove keys that are no longer used")
            }
            Self::Busy => f.write_str("too many requests of this kind are in progress"),
        }
    }
}

impl std::error::Error for CommandError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_is_shown_as_a_sum_of_parts() {
        let parts = [("name", 1), ("payload", 482)];
        assert_eq!(Size::new(parts, 513).to_string(), "name 1 + payload 482 + encoding 30 = 513 bytes");
        assert_eq!(Size::new(parts, 483).to_string(), "name 1 + payload 482 = 483 bytes");
        let tags = Tags::from([("role".into(), "x".repeat(600).into()), ("dc".into(), "eu".into())]);
        assert_eq!(Size::of_tags(&tags, 620).to_string(), "names 6 + values 602 + encoding 12 = 620 bytes");
        assert_eq!(Size::of_tags(&tags, 600).to_string(), "role 600 = 600 bytes");
    }

    /// Clients and scripts look for the words that Serf has for it (rpc.md 6).
    #[test]
    fn error_messages_keep_their_prefixes() {
        let size = || Size::new([("name", 1), ("payload", 2000)], 2034);
        #[rustfmt::skip]
        let rows = [
            (
                CommandError::EventTooLong { limit: 512, size: size() },
                "user event exceeds configured limit of 512 bytes before encoding (name 1 ",
            ),
            (
                CommandError::EncodedEventTooLong { limit: 512, size: size() },
                "encoded user event exceeds configured limit of 512 bytes after encoding (name 1 ",
            ),
            (
                CommandError::QueryTooLong { limit: 1024, size: size() },
                "query exceeds limit of 1024 bytes (name 1 ",
            ),
            (
                CommandError::ResponseTooLong { limit: 1024, size: size() },
                "response exceeds limit of 1024 bytes (name 1 ",
            ),
            (
                CommandError::TagsTooLong { limit: 512, size: size() },
                "Encoded length of tags exceeds limit of 512 bytes (name 1 ",
            ),
            (
                CommandError::FitsNoPacket { what: "user event", size: size(), room: 1395 },
                "user event fits into no gossip packet (name 1 + payload 2000 + encoding 33 = 2034 bytes, room for \
                 1395): shorten it by 639 bytes,",
            ),
        ];
        for (error, beginning) in rows {
            assert!(error.to_string().starts_with(beginning), "{error}");
        }
    }

    #[test]
    fn key_report_hides_the_keys() {
        let secret = "5K9OtfP7efFrNKe5WCQvXvnaXJ5cWP0SvXiwe0kkjM4=";
        let counts = || BTreeMap::from([(secret.to_owned(), 3)]);
        let report = KeyReport { keys: counts(), primary_keys: counts(), ..KeyReport::default() };
        let shown = format!("{:?}", Reply::Keys(Box::new(report)));
        assert!(shown.contains("keys: 1") && !shown.contains(secret), "{shown}");
    }
}
