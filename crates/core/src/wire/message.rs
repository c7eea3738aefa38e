//! Messages between nodes, independent of any encoding.
//!
//! Every type borrows from the packet from which it was decoded. Byte strings of other nodes (address, metadata,
//! version vector) are kept unchanged, because they must be passed on unchanged (gossip.md 3.7). An absent byte string
//! is the same as an empty one, except for payloads, where the difference is visible on the wire.
//!
//! The native dialect encodes the types as they are declared. So a new field or a different order of fields or variants
//! makes a new dialect.

#![expect(clippy::ref_option_ref, reason = "serde hands fields over by reference")]

mod absence;

pub use self::absence::{Absent, Absentees, Cause};
use crate::limits;
use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::marker::PhantomData;
use xxhash_rust::xxh64::xxh64;

/// Serializes a byte string in one piece. Without this, serde treats a slice as a list of numbers, which is slower.
fn in_one_piece<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

/// Deserializes a list of at most `LIMIT` elements. Elements take far more space in memory than in a message, and
/// compression makes the message even smaller.
fn at_most<'de, const LIMIT: usize, T, D>(deserializer: D) -> Result<Vec<T>, D::Error>
where
    T: Deserialize<'de>,
    D: Deserializer<'de>,
{
    struct Bounded<const LIMIT: usize, T>(PhantomData<T>);
    impl<'de, const LIMIT: usize, T: Deserialize<'de>> Visitor<'de> for Bounded<LIMIT, T> {
        type Value = Vec<T>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            write!(f, "at most {LIMIT} elements")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Vec<T>, A::Error> {
            let mut list = Vec::new();
            while let Some(element) = elements.next_element()? {
                if list.len() == LIMIT {
                    return Err(A::Error::invalid_length(LIMIT + 1, &self));
                }
                list.push(element);
            }
            Ok(list)
        }
    }
    deserializer.deserialize_seq(Bounded::<LIMIT, T>(PhantomData))
}

/// Does the same for an optional byte string.
fn perhaps_in_one_piece<S: Serializer>(bytes: &Option<&[u8]>, serializer: S) -> Result<S::Ok, S::Error> {
    struct Piece<'a>(&'a [u8]);
    impl Serialize for Piece<'_> {
        fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            in_one_piece(self.0, serializer)
        }
    }
    bytes.map(Piece).serialize(serializer)
}

/// A message between the membership layers of two nodes, as carried by a datagram (gossip.md 3.1).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Message<'a> {
    /// Asks whether the receiver is alive.
    Ping(#[serde(borrow)] Ping<'a>),
    /// Asks the receiver to probe another node.
    IndirectPing(#[serde(borrow)] IndirectPing<'a>),
    /// Answers a probe: the probed node is alive.
    Ack(#[serde(borrow)] Ack<'a>),
    /// Answers an indirect probe: the other node did not answer.
    Nack(Nack),
    /// Says that the sender suspects a node to have failed.
    Suspect(#[serde(borrow)] Accusation<'a>),
    /// Says that a node is alive, with its attributes.
    Alive(#[serde(borrow)] Alive<'a>),
    /// Says that a node failed or, if `from == node`, left.
    Dead(#[serde(borrow)] Accusation<'a>),
    /// Message of the Serf layer, in Serf's dialect.
    User(#[serde(serialize_with = "in_one_piece")] &'a [u8]),
    /// Message of the Serf layer, in the native dialect.
    Serf(#[serde(borrow)] SerfMessage<'a>),
    /// Words for the application of another node. Nobody passes them on, and Serf's dialect has no such message.
    Tell(#[serde(serialize_with = "in_one_piece")] &'a [u8]),
}

/// Direct probe (gossip.md 3.2).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Ping<'a> {
    /// Sequence number, which the prober chooses.
    pub seq: u32,
    /// Name of the node that the prober wants to reach; may be empty.
    #[serde(serialize_with = "in_one_piece")]
    pub node: &'a [u8],
    /// Address for the answer.
    #[serde(borrow)]
    pub source: Source<'a>,
    /// Knowledge of the prober; only in the native dialect.
    pub view: View,
}

/// Summary of what a node knows, so that two nodes can see whether they know the same. All numbers are zero in messages
/// that have none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct View {
    /// Fingerprint of the live nodes and of the last claim about each.
    pub members: u32,
    /// Time of the event clock.
    pub event_ltime: u64,
    /// Fingerprint of the events of the last 64 Lamport times.
    pub events: u32,
}

/// Address of the prober as the prober knows it. All fields are empty in old packets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Source<'a> {
    /// Address of 4 or 16 bytes, or empty.
    pub addr: &'a [u8],
    /// Gossip port; 0 if absent.
    pub port: u16,
    /// Name of the prober, or empty.
    pub node: &'a [u8],
}

/// Request to probe a third node (gossip.md 3.2).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct IndirectPing<'a> {
    /// Sequence number, which the requester chooses.
    pub seq: u32,
    /// Address of the node to probe: 4 or 16 bytes.
    pub target: &'a [u8],
    /// Gossip port of the node to probe; 0 means the receiver's own port.
    pub port: u16,
    /// Name of the node to probe.
    pub node: &'a [u8],
    /// Whether the requester wants a nack if no ack comes.
    pub nack: bool,
    /// Address for the answer.
    #[serde(borrow)]
    pub source: Source<'a>,
}

/// Answer to a probe (gossip.md 3.2).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Ack<'a> {
    /// Sequence number of the probe.
    pub seq: u32,
    /// Coordinate of the answering node (gossip.md 14.6), if it has one.
    #[serde(borrow, serialize_with = "perhaps_in_one_piece")]
    pub payload: Option<&'a [u8]>,
    /// Knowledge of the answering node; only in the native dialect.
    pub view: View,
}

/// Report of a relay that the probed node did not answer within the probe timeout (gossip.md 3.2).
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Nack {
    /// Sequence number of the indirect probe.
    pub seq: u32,
}

/// Body of suspect and dead messages (gossip.md 3.3).
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Accusation<'a> {
    /// Incarnation of the accused node to which this refers.
    pub incarnation: u32,
    /// Name of the accused node.
    pub node: &'a [u8],
    /// Name of the accusing node.
    pub from: &'a [u8],
}

/// The accusation in the native dialect. A node that leaves accuses itself; then `from` is absent and the name is sent
/// only once.
#[derive(Serialize, Deserialize)]
struct NativeAccusation<'a> {
    incarnation: u32,
    node: &'a [u8],
    #[serde(borrow)]
    from: Option<&'a [u8]>,
}

impl Serialize for Accusation<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Accusation { incarnation, node, from } = *self;
        NativeAccusation { incarnation, node, from: (from != node).then_some(from) }.serialize(serializer)
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Accusation<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Accusation<'a>, D::Error> {
        let NativeAccusation { incarnation, node, from } = NativeAccusation::deserialize(deserializer)?;
        Ok(Accusation { incarnation, node, from: from.unwrap_or(node) })
    }
}

/// Claim of a node about itself (gossip.md 3.4).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Alive<'a> {
    /// Incarnation, which grows with every change and refutation.
    pub incarnation: u32,
    /// Name of the node.
    pub node: &'a [u8],
    /// Address of 4 or 16 bytes.
    pub addr: &'a [u8],
    /// Gossip port; 0 means the receiver's own port.
    pub port: u16,
    /// Encoded tags, at most 512 bytes.
    pub meta: &'a [u8],
    /// Version vector of six bytes (gossip.md 3.6).
    pub vsn: &'a [u8],
}

/// Message on a stream between the membership layers (gossip.md 5).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum StreamMessage<'a> {
    /// Complete state of a node.
    PushPull(#[serde(borrow)] PushPull<'a>),
    /// Message of the Serf layer.
    User(#[serde(serialize_with = "in_one_piece")] &'a [u8]),
    /// Probe over TCP.
    Ping(#[serde(borrow)] Ping<'a>),
    /// Answer to a probe over TCP.
    Ack(#[serde(borrow)] Ack<'a>),
    /// Report that the peer could not read the message.
    Err(&'a [u8]),
    /// Opens a comparison of what two nodes know. Only the native dialect has this and the next message.
    Summary(Summary),
    /// Answers a summary with what differs; also the reply to that answer.
    Difference(#[serde(borrow)] Difference<'a>),
    /// A message in a call between the applications of two nodes.
    Call(#[serde(borrow)] Words<'a>),
}

/// A piece of one side's words in a call.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Words<'a> {
    /// Number that the receiver has issued; empty in the first message of the side that calls.
    pub to: &'a [u8],
    /// Number that the sender issues; empty except in its first message.
    pub from: &'a [u8],
    /// Place of this message among those of the sender, counted from 1.
    pub count: u32,
    /// For the application; empty in a sign of life.
    #[serde(serialize_with = "in_one_piece")]
    pub body: &'a [u8],
}

impl Words<'_> {
    /// Bytes of the number that each side issues.
    pub const NUMBER: usize = 12;
}

/// Checksums of what a node knows, by groups of names.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Summary {
    /// One checksum for each group.
    #[serde(deserialize_with = "at_most::<{ limits::GROUPS }, _, _>")]
    pub groups: Vec<u32>,
    /// Shows whether the recent events are the same.
    pub view: View,
    /// Shows which events differ.
    pub events: EventSums,
}

/// Checksums of the events that a node remembers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct EventSums {
    /// Lamport time before which the node accepts no events.
    pub from: u64,
    /// One checksum for each part of the memory. Zeros at the end are left out.
    #[serde(deserialize_with = "at_most::<{ EventSums::PARTS }, _, _>")]
    pub parts: Vec<u32>,
}

impl EventSums {
    /// Number of parts. Each sixteenth of the Lamport times has one part for short events and one for long ones, so
    /// that a missing short event does not cause the long ones to be sent again.
    pub const PARTS: usize = 32;

    /// Bytes of payload from which an event counts as long.
    const LONG: usize = 1024;

    /// Part to which an event with `payload` bytes belongs.
    pub fn part(ltime: u64, payload: usize) -> usize {
        let times = EventSums::PARTS / 2;
        let part = ltime as usize % limits::EVENT_BUFFER / (limits::EVENT_BUFFER / times);
        if payload >= EventSums::LONG { times + part } else { part }
    }

    /// Whether two memories differ in this part.
    pub fn differ(&self, other: &EventSums, part: usize) -> bool {
        self.parts.get(part).unwrap_or(&0) != other.parts.get(part).unwrap_or(&0)
    }
}

/// State of a node in the groups in which two nodes differ.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Difference<'a> {
    /// Numbers of these groups, in ascending order.
    #[serde(deserialize_with = "at_most::<{ limits::GROUPS }, _, _>")]
    pub groups: Vec<u32>,
    /// Checksums of the remembered events, if the events differ as well.
    pub events: Option<EventSums>,
    /// Nodes of these groups. The user state holds their intents, and the events that the other node lacks.
    #[serde(borrow)]
    pub state: PushPull<'a>,
}

/// Complete state of a node (gossip.md 5.4).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PushPull<'a> {
    /// Whether this is part of a join.
    pub join: bool,
    /// All entries of the node table, including the sender's own.
    #[serde(borrow, deserialize_with = "at_most::<{ limits::LIST }, _, _>")]
    pub nodes: Vec<PushNode<'a>>,
    /// State of the Serf layer (gossip.md 13.13).
    #[serde(serialize_with = "in_one_piece")]
    pub user_state: &'a [u8],
}

/// Entry of a node table.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PushNode<'a> {
    /// Incarnation, which grows with every change and refutation.
    pub incarnation: u32,
    /// Name of the node.
    pub name: &'a [u8],
    /// Address of 4 or 16 bytes.
    pub addr: &'a [u8],
    /// Gossip port; 0 means the receiver's own port.
    pub port: u16,
    /// Encoded tags.
    pub meta: &'a [u8],
    /// State: 0 alive, 1 suspect, 2 dead, 3 left. Entries with any other value are ignored.
    pub state: i64,
    /// Version vector of six bytes (gossip.md 3.6).
    pub vsn: &'a [u8],
}

/// Message between the Serf layers of two nodes (gossip.md 13.1).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum SerfMessage<'a> {
    /// A node is about to leave, or must be forgotten.
    Leave(#[serde(borrow)] LeaveIntent<'a>),
    /// A node has joined.
    Join(#[serde(borrow)] JoinIntent<'a>),
    /// Clocks, intents and recent events. It occurs only as the user state of a push/pull.
    PushPull(#[serde(borrow)] SerfState<'a>),
    /// User event.
    UserEvent(#[serde(borrow)] UserEvent<'a>),
    /// Query to the members that its filters select.
    Query(#[serde(borrow)] Query<'a>),
    /// An ack or an answer to a query.
    Response(#[serde(borrow)] Response<'a>),
    /// Asks the receiver to pass the inner message on to an address.
    Relay(#[serde(borrow)] Relay<'a>),
    /// Announces an event that is too long for a packet. Serf's dialect has no such message.
    Offer(Offer),
    /// Asks for an announced event.
    Fetch(#[serde(borrow)] Fetch<'a>),
    /// The sender goes, and is to come back. Nobody passes this on, and Serf's dialect has no such message.
    Absent(#[serde(borrow)] Absent<'a>),
    /// Confirms such a message: its Lamport time, and the name of the member that has heard it.
    Noted(#[serde(borrow)] JoinIntent<'a>),
    /// Stands for an event that the receiver gets from others. Nobody passes this on, and Serf's dialect has no such message.
    Mention(Offer),
}

/// Intent to leave (gossip.md 13.2, type 0).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LeaveIntent<'a> {
    /// Time of the member clock.
    pub ltime: u64,
    /// Name of the leaving node.
    pub node: &'a [u8],
    /// Whether the node must be forgotten at once.
    pub prune: bool,
}

/// Intent to join (gossip.md 13.2, type 1).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct JoinIntent<'a> {
    /// Time of the member clock.
    pub ltime: u64,
    /// Name of the joining node.
    pub node: &'a [u8],
}

/// State of the Serf layer (gossip.md 13.13).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SerfState<'a> {
    /// Time of the member clock.
    pub ltime: u64,
    /// Time of the event clock.
    pub event_ltime: u64,
    /// Time of the query clock.
    pub query_ltime: u64,
    /// Name of each member, with the Lamport time of its last accepted intent.
    #[serde(borrow)]
    pub status_ltimes: Vec<(&'a [u8], u64)>,
    /// Names of the members that have left and are not reaped yet.
    #[serde(borrow)]
    pub left_members: Vec<&'a [u8]>,
    /// Non-empty slots of the event buffer, in order.
    #[serde(borrow)]
    pub events: Vec<EventSlot<'a>>,
}

/// Events of one Lamport time.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct EventSlot<'a> {
    /// Time of the event clock.
    pub ltime: u64,
    /// Name and payload of each event.
    #[serde(borrow)]
    pub events: Vec<(&'a [u8], Option<&'a [u8]>)>,
}

/// User event (gossip.md 13.2, type 3).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct UserEvent<'a> {
    /// Time of the event clock.
    pub ltime: u64,
    /// Name, which the user chooses.
    #[serde(serialize_with = "in_one_piece")]
    pub name: &'a [u8],
    /// Payload, which the user chooses.
    #[serde(borrow, serialize_with = "perhaps_in_one_piece")]
    pub payload: Option<&'a [u8]>,
    /// Whether receivers may coalesce events of the same name.
    pub coalesce: bool,
}

/// Announcement of an event that is too long for a packet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Offer {
    /// Time of the event clock.
    pub ltime: u64,
    /// Fingerprint of the event: the lower half of the xxh64 of its payload, seeded with the xxh64 of its name, which
    /// is seeded with the Lamport time.
    pub print: u32,
}

impl Offer {
    /// Creates a message that announces no event. A node that has found an older cluster sends it to the members that
    /// it was with before. It tells them that events before this Lamport time are older than their own membership, if
    /// they learn of them by a push/pull. Releases that do not know this message ask for the event, and no node has it.
    pub fn past(ltime: u64) -> Offer {
        Offer { ltime, print: 0 }
    }

    /// Creates the announcement of an event.
    pub fn of(event: &UserEvent<'_>) -> Offer {
        let print = xxh64(event.payload.unwrap_or_default(), xxh64(event.name, event.ltime)) as u32;
        Offer { ltime: event.ltime, print }
    }
}

/// Request for an announced event.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Fetch<'a> {
    /// Lamport time of the event.
    pub ltime: u64,
    /// Fingerprint of the event.
    pub print: u32,
    /// Name of the asking member; the event is sent to the address of this member.
    pub node: &'a [u8],
}

/// Query (gossip.md 13.2, type 4).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Query<'a> {
    /// Time of the query clock.
    pub ltime: u64,
    /// Random number. Together with `ltime` it identifies the query.
    pub id: u32,
    /// Address of the originator: 4 or 16 bytes.
    pub addr: &'a [u8],
    /// Gossip port of the originator.
    pub port: u16,
    /// Name of the originator; empty in old packets.
    pub source_node: &'a [u8],
    /// Encoded filters; see [`Filter`].
    #[serde(borrow)]
    pub filters: Vec<&'a [u8]>,
    /// Flags; see [`flags`].
    pub flags: u32,
    /// Number of members that relay each response.
    pub relay_factor: u8,
    /// Nanoseconds in which members may respond, from the receipt of the query.
    pub timeout_ns: i64,
    /// Name, which the user chooses.
    pub name: &'a [u8],
    /// Payload, which the user chooses.
    #[serde(borrow)]
    pub payload: Option<&'a [u8]>,
}

/// Flags of queries and responses (gossip.md 13.2).
pub mod flags {
    /// In a query: acknowledge receipt. In a response: this is an acknowledgement.
    pub const ACK: u32 = 1;
    /// The receiver must not pass this query on.
    pub const NO_BROADCAST: u32 = 2;
    /// In a response: the payload is only the beginning of a longer answer. Only nodes with the native dialect set this
    /// flag, and only in responses to each other.
    pub const CUT: u32 = 1 << 16;
    /// In a query: the asking node wants to hear of programs that fail instead of answering. Nodes of Serf ignore this. A
    /// higher bit would make the query longer.
    pub const FAILURES: u32 = 1 << 6;
    /// In a response: there is no answer, and the payload says why. Only who asks for that gets it.
    pub const FAILED: u32 = 1 << 18;
}

/// Condition for the nodes that must act on a query (gossip.md 13.10).
#[derive(Clone, Debug, PartialEq)]
pub enum Filter<'a> {
    /// The name of the node is one of these.
    Nodes(Vec<&'a [u8]>),
    /// The expression matches any part of the tag's value. A missing tag counts as empty.
    Tag {
        /// Name of the tag.
        tag: &'a [u8],
        /// RE2 syntax, unanchored.
        expr: &'a [u8],
    },
}

/// Response to a query (gossip.md 13.2, type 5).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Response<'a> {
    /// Lamport time of the query.
    pub ltime: u64,
    /// Random number of the query.
    pub id: u32,
    /// Name of the responding member.
    pub from: &'a [u8],
    /// Flags; see [`flags`].
    pub flags: u32,
    /// The answer; absent in acks.
    #[serde(borrow)]
    pub payload: Option<&'a [u8]>,
}

/// Message for a third node (gossip.md 13.2, type 9).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Relay<'a> {
    /// IP address of the final destination: 4 or 16 bytes.
    pub addr: &'a [u8],
    /// Port of the final destination.
    pub port: u16,
    /// Name of the final destination; may be empty.
    pub name: &'a [u8],
    /// Complete Serf message, which is passed on unchanged.
    pub inner: &'a [u8],
}

/// Record of the member with a certain name, as a node knows it (gossip.md 13.2, type 6).
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ConflictRecord<'a> {
    /// Address of 4 or 16 bytes.
    pub addr: &'a [u8],
    /// Gossip port.
    pub port: u16,
    /// Name of the member.
    pub name: &'a [u8],
    /// Status: 0 none, 1 alive, 2 leaving, 3 left, 4 failed.
    pub status: i64,
    /// Version vector: memberlist min, max, current, Serf min, max, current.
    pub vsn: [u8; 6],
    /// Tags of the member.
    pub tags: Vec<(&'a [u8], &'a [u8])>,
}

/// Response to a key query (gossip.md 13.2, type 8).
#[derive(Clone, Debug, Default, PartialEq)]
pub struct KeyResponse<'a> {
    /// Whether the operation succeeded.
    pub result: bool,
    /// Reason for a failure, or a remark.
    pub message: &'a [u8],
    /// Keys in base64, the primary key first; `None` except in responses to a list query.
    pub keys: Option<Vec<&'a [u8]>>,
    /// Primary key in base64; empty except in responses to a list query.
    pub primary_key: &'a [u8],
}
