//! Answers of an agent: response headers, reply bodies and the records of subscriptions (rpc.md 3 to 6).
//!
//! Decides fields and encoding in both directions. Does not decide which reply belongs to which request: the protocol
//! does not mark the type of a reply, and a reader knows from its own `Seq` what to expect. The encoding of a message
//! depends only on its value, so members and maps keep their order.

use crate::any_record::AnyRecord;
use crate::decode::{self, bytes, flag, or_default};
pub use crate::doctor::Finding;
use crate::encode::{self, Put, record};
pub use crate::exec::{ExecEnd, ExecRecord};
pub use crate::lease::{Duties, Duty, Held, Holder, LeaseRecord, Parting, Stuck, Voter, VoterState};
use crate::text::Text;
pub use crate::why::{Account, Trace};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

/// Map of text to text, for tags or messages.
pub type TextMap = BTreeMap<Text, Text>;

/// The sections of `stats`, each text to text (rpc.md 6.19).
pub type Stats = BTreeMap<Text, TextMap>;

/// Error texts of the session itself, which clients know (rpc.md 3.3).
pub mod refusal {
    /// Any command before a successful `handshake`; then the connection is closed.
    pub const HANDSHAKE_REQUIRED: &str = "Handshake required";
    /// A `handshake` with a version other than 1.
    pub const UNSUPPORTED_VERSION: &str = "Unsupported IPC version";
    /// A second `handshake`.
    pub const HANDSHAKE_ALREADY_PERFORMED: &str = "Handshake already performed";
    /// Any command but `handshake` and `auth` before a successful `auth`, when a token is configured.
    pub const AUTHENTICATION_REQUIRED: &str = "Authentication required";
    /// A wrong token, or any token when none is configured.
    pub const INVALID_TOKEN: &str = "Invalid authentication token";
    /// A command that does not exist; then the connection is closed.
    pub const UNSUPPORTED_COMMAND: &str = "Unsupported command";
    /// A `stream` with an unknown word in its filter list.
    pub const INVALID_EVENT_FILTER: &str = "Invalid event filter";
    /// A `stream` whose `Seq` already streams.
    pub const STREAM_EXISTS: &str = "Stream with given sequence exists";
    /// A second `monitor` on a connection.
    pub const MONITOR_EXISTS: &str = "Monitor already exists";

    /// Refusals that an agent sends without reading the body of the request. No body follows them, not even for
    /// commands whose answer otherwise has a body with an error.
    pub const WITHOUT_BODY: [&str; 3] = [AUTHENTICATION_REQUIRED, HANDSHAKE_REQUIRED, UNSUPPORTED_COMMAND];
}

/// Header of every reply and every record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ResponseHeader {
    /// `Seq` of the request.
    #[serde(deserialize_with = "or_default")]
    pub seq: u64,
    /// Error text; empty for success.
    #[serde(deserialize_with = "or_default")]
    pub error: Text,
}

/// The body that follows the header of a response.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// Answer to `members` and `members-filtered`.
    Members(Vec<Member>),
    /// Answer to `members-filtered` of an agent that cannot know all members.
    Listing(Listing),
    /// Answer to `join`, even with an error.
    Joined(Joined),
    /// Answer to the key commands, even with an error.
    Keys(KeyReport),
    /// Answer to `stats`.
    Stats(Stats),
    /// Answer to `get-coordinate`.
    Coordinate(Located),
    /// Answer to `doctor`, and to `why` without a member.
    Findings(Vec<Finding>),
    /// Answer to `duties`.
    Duties(Duties),
    /// Answer to `why`.
    Account(Account),
}

/// One member (rpc.md 6.4).
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Member {
    /// Name, unique in the cluster.
    #[serde(deserialize_with = "or_default")]
    pub name: Text,
    /// 4 bytes of IPv4, 16 bytes of IPv6, or 16 bytes of IPv4 mapped into IPv6; see [`Member::ip`].
    #[serde(deserialize_with = "bytes")]
    pub addr: Vec<u8>,
    /// Port on which the member gossips.
    #[serde(deserialize_with = "or_default")]
    pub port: u16,
    /// Tags of the member.
    #[serde(deserialize_with = "or_default")]
    pub tags: TextMap,
    /// `none`, `alive`, `leaving`, `left` or `failed`.
    #[serde(deserialize_with = "or_default")]
    pub status: Text,
    /// Lowest gossip version understood.
    #[serde(deserialize_with = "or_default")]
    pub protocol_min: u8,
    /// Highest gossip version understood.
    #[serde(deserialize_with = "or_default")]
    pub protocol_max: u8,
    /// Gossip version spoken.
    #[serde(deserialize_with = "or_default")]
    pub protocol_cur: u8,
    /// Lowest Serf version understood.
    #[serde(deserialize_with = "or_default")]
    pub delegate_min: u8,
    /// Highest Serf version understood.
    #[serde(deserialize_with = "or_default")]
    pub delegate_max: u8,
    /// Serf version spoken.
    #[serde(deserialize_with = "or_default")]
    pub delegate_cur: u8,
}

/// Members, and the reason why some may be missing. Serf's agents never send a reason, and Serf's clients ignore it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Listing {
    /// Members that match the filter.
    #[serde(deserialize_with = "or_default")]
    pub members: Vec<Member>,
    /// Empty, or one of the constants in [`incomplete`].
    #[serde(deserialize_with = "or_default")]
    pub incomplete: Text,
}

/// Reasons why an agent cannot know all members.
pub mod incomplete {
    /// The agent is leaving the cluster, or has left it.
    pub const LEAVING: &str = "leaving";
    /// The agent is to join others, and has not found any yet.
    pub const ALONE: &str = "alone";
    /// The agent has just started, and some members of before have not answered yet.
    pub const AWAITING: &str = "awaiting";
    /// The agent is to join others, and seems to be the first of its cluster.
    pub const FIRST: &str = "first";
    /// The agent seems to be cut off from its cluster, so it may take others for failed that are not.
    pub const CUT_OFF: &str = "cut off";
}

/// Body of the reply to `join`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Joined {
    /// Number of addresses at which an agent answered.
    #[serde(deserialize_with = "or_default")]
    pub num: i32,
}

/// Body of the reply to the four key commands (rpc.md 6.13).
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct KeyReport {
    /// Errors and notes by member.
    #[serde(deserialize_with = "or_default")]
    pub messages: TextMap,
    /// Number of members that have each key, by key in base64; `None` except for `list-keys`.
    pub keys: Option<BTreeMap<Text, u64>>,
    /// Number of members that got the command.
    #[serde(deserialize_with = "or_default")]
    pub num_nodes: u64,
    /// Number of members that reported an error.
    #[serde(deserialize_with = "or_default")]
    pub num_err: u64,
    /// Number of members that answered.
    #[serde(deserialize_with = "or_default")]
    pub num_resp: u64,
}

/// Body of the reply to `get-coordinate`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Located {
    /// The coordinate; all zero and without a vector if the member is unknown.
    #[serde(deserialize_with = "or_default")]
    pub coord: Coordinate,
    /// Whether the member has a coordinate.
    #[serde(deserialize_with = "flag")]
    pub ok: bool,
}

/// Network coordinate. All numbers are in seconds, except `error`, which has no unit.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Coordinate {
    /// Correction of the estimate by recent measurements.
    #[serde(deserialize_with = "or_default")]
    pub adjustment: f64,
    /// Uncertainty of the estimate: 1.5 means that nothing is known, 0 means certain.
    #[serde(deserialize_with = "or_default")]
    pub error: f64,
    /// Part of the latency that does not depend on the other node.
    #[serde(deserialize_with = "or_default")]
    pub height: f64,
    /// Position as 8 numbers; empty if unknown.
    #[serde(deserialize_with = "or_default")]
    pub vec: Vec<f64>,
}

/// Body of a record of a subscription or of a running query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// From `stream`: a member event.
    Members(MemberEvent),
    /// From `stream`: a user event.
    User(UserEvent),
    /// From `stream`: a query that can be answered with `respond`.
    Query(QueryEvent),
    /// From `monitor`: a log line without its newline.
    Log(Text),
    /// From `query`: an answer, or the end.
    Answer(QueryRecord),
    /// From `exec`: a part of what the command prints, or its end.
    Exec(ExecRecord),
    /// From `lock`: what has become of the lease.
    Lease(LeaseRecord),
}

/// A member event after coalescing (rpc.md 5.1).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberEvent {
    /// Kind of event: `member-join`, `member-leave`, `member-failed`, `member-update` or `member-reap`.
    pub event: Text,
    /// Members of the event, in their present state.
    pub members: Vec<Member>,
}

/// A user event as a stream delivers it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserEvent {
    /// Lamport time of the event.
    pub ltime: u64,
    /// Name of the event.
    pub name: Text,
    /// Payload of the event.
    pub payload: Option<Vec<u8>>,
    /// Whether the event may have replaced earlier events of the same name.
    pub coalesce: bool,
}

/// A query as a stream delivers it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueryEvent {
    /// Number for `respond`, unique on this connection.
    pub id: u64,
    /// Lamport time of the query.
    pub ltime: u64,
    /// Name of the query.
    pub name: Text,
    /// Payload of the query.
    pub payload: Option<Vec<u8>>,
}

/// A record of a running query (rpc.md 5.4).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueryRecord {
    /// An answer of a member.
    Answer(QueryAnswer),
    /// The time is over; nothing more comes.
    Done,
}

/// Answer of a member to a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueryAnswer {
    /// The member confirms that it got the query.
    Ack {
        /// The member.
        from: Text,
    },
    /// The answer.
    Response {
        /// The member.
        from: Text,
        /// Payload of the answer.
        payload: Option<Vec<u8>>,
        /// Whether the payload was cut, so that this is only its beginning.
        is_cut: bool,
    },
    /// There is no answer, because the member's handler failed. Only clients that ask for it get this.
    Failure {
        /// The member.
        from: Text,
        /// The reason, for people.
        why: Text,
    },
}

/// Error of a decoder, for the log. It is always caused by invalid data of the sender.
#[derive(Debug)]
pub struct DecodeError(String);

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for DecodeError {}

impl From<rmp_serde::decode::Error> for DecodeError {
    fn from(error: rmp_serde::decode::Error) -> DecodeError {
        DecodeError(error.to_string())
    }
}

impl ResponseHeader {
    /// The header of a success.
    pub fn ok(seq: u64) -> ResponseHeader {
        ResponseHeader { seq, error: Text::default() }
    }

    /// The header of a failure.
    pub fn error(seq: u64, error: impl Into<Text>) -> ResponseHeader {
        ResponseHeader { seq, error: error.into() }
    }

    /// Appends the header.
    pub fn encode(&self, out: &mut Vec<u8>) {
        record!(out, { "Error" => self.error, "Seq" => self.seq });
    }

    /// Decodes one object.
    pub fn decode(object: &[u8]) -> Result<ResponseHeader, DecodeError> {
        decode::record(object)
    }
}

impl Reply {
    /// Appends the body.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Reply::Members(members) => put_members(members, out),
            Reply::Listing(listing) if listing.incomplete.is_empty() => put_members(&listing.members, out),
            Reply::Listing(listing) => record!(out, {
                "Incomplete" => listing.incomplete,
                "Members" => MemberList(&listing.members),
            }),
            Reply::Joined(joined) => record!(out, { "Num" => joined.num }),
            Reply::Keys(report) => record!(out, {
                "Keys" => report.keys,
                "Messages" => report.messages,
                "NumErr" => report.num_err,
                "NumNodes" => report.num_nodes,
                "NumResp" => report.num_resp,
            }),
            Reply::Stats(stats) => stats.put(out),
            Reply::Findings(findings) => encode::list(out, findings),
            Reply::Duties(duties) => duties.put(out),
            Reply::Account(account) => account.put_body(out),
            Reply::Coordinate(located) => record!(out, { "Coord" => located.coord, "Ok" => located.ok }),
        }
    }
}

/// A reply body that a client expects, decoded from one object.
pub trait FromReply: Sized {
    /// Decodes one object.
    fn from_reply(object: &[u8]) -> Result<Self, DecodeError>;
}

impl FromReply for Vec<Member> {
    fn from_reply(object: &[u8]) -> Result<Vec<Member>, DecodeError> {
        Ok(Listing::from_reply(object)?.members)
    }
}

impl FromReply for Listing {
    fn from_reply(object: &[u8]) -> Result<Listing, DecodeError> {
        decode::record(object)
    }
}

impl FromReply for Joined {
    fn from_reply(object: &[u8]) -> Result<Joined, DecodeError> {
        decode::record(object)
    }
}

impl FromReply for KeyReport {
    fn from_reply(object: &[u8]) -> Result<KeyReport, DecodeError> {
        decode::record(object)
    }
}

impl FromReply for Stats {
    fn from_reply(object: &[u8]) -> Result<Stats, DecodeError> {
        decode::record(object)
    }
}

impl FromReply for Located {
    fn from_reply(object: &[u8]) -> Result<Located, DecodeError> {
        decode::record(object)
    }
}

impl Member {
    /// IP address of the member; `None` if it has neither 4 nor 16 bytes. IPv4 mapped into IPv6 becomes IPv4.
    pub fn ip(&self) -> Option<IpAddr> {
        if let Ok(v4) = <[u8; 4]>::try_from(&self.addr[..]) {
            return Some(IpAddr::from(v4));
        }
        let v6 = <[u8; 16]>::try_from(&self.addr[..]).ok()?;
        Some(IpAddr::from(v6).to_canonical())
    }
}

impl Record {
    /// Appends the body, which follows a [`ResponseHeader`] with the `Seq` of the subscription.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Record::Members(body) => record!(out, {
                "Event" => body.event,
                "Members" => MemberList(&body.members),
            }),
            Record::User(body) => record!(out, {
                "Coalesce" => body.coalesce,
                "Event" => "user",
                "LTime" => body.ltime,
                "Name" => body.name,
                "Payload" => body.payload,
            }),
            Record::Query(body) => record!(out, {
                "Event" => "query",
                "ID" => body.id,
                "LTime" => body.ltime,
                "Name" => body.name,
                "Payload" => body.payload,
            }),
            Record::Log(line) => record!(out, { "Log" => line }),
            Record::Answer(record) => record.encode(out),
            Record::Exec(record) => record.encode(out),
            Record::Lease(record) => record.encode(out),
        }
    }

    /// Decodes one object. Its kind follows from the fields that are present, because records have no other mark.
    pub fn decode(object: &[u8]) -> Result<Record, DecodeError> {
        let any: AnyRecord = decode::record(object)?;
        if let Some(line) = any.log {
            return Ok(Record::Log(line));
        }
        if !any.exec.is_empty() {
            let bytes = any.bytes.unwrap_or_default();
            return Ok(Record::Exec(ExecRecord::read(&any.exec, bytes, any.skipped, any.status)));
        }
        if !any.lease.is_empty() {
            let held = Held {
                number: any.number,
                stop: any.stop,
                until: any.until,
                farewell: any.farewell,
                life: any.life,
                place: any.place,
                ballot: any.ballot,
                voters: any.voters,
                boot: any.boot,
                clock: any.clock,
                folder: any.folder,
            };
            return Ok(Record::Lease(LeaseRecord::read(&any.lease, any.why, any.taken, held)));
        }
        match (any.event.as_bytes(), any.kind.as_bytes()) {
            (b"", b"ack") => Ok(Record::Answer(QueryRecord::Answer(QueryAnswer::Ack { from: any.from }))),
            (b"", b"response") => Ok(Record::Answer(QueryRecord::Answer(QueryAnswer::Response {
                from: any.from,
                payload: any.payload,
                is_cut: any.truncated,
            }))),
            (b"", b"failure") => Ok(Record::Answer(QueryRecord::Answer(QueryAnswer::Failure {
                from: any.from,
                why: any.payload.unwrap_or_default().into(),
            }))),
            (b"", b"done") => Ok(Record::Answer(QueryRecord::Done)),
            (b"", _) => Err(DecodeError(format!("a record of unknown type {:?}", any.kind))),
            (b"user", _) => Ok(Record::User(UserEvent {
                ltime: any.ltime,
                name: any.name,
                payload: any.payload,
                coalesce: any.coalesce,
            })),
            (b"query", _) => Ok(Record::Query(QueryEvent {
                id: any.id,
                ltime: any.ltime,
                name: any.name,
                payload: any.payload,
            })),
            _ => Ok(Record::Members(MemberEvent { event: any.event, members: any.members })),
        }
    }
}

impl QueryAnswer {
    /// The member that answers.
    pub fn from(&self) -> &Text {
        match self {
            QueryAnswer::Ack { from }
            | QueryAnswer::Response { from, .. }
            | QueryAnswer::Failure { from, .. } => from,
        }
    }
}

impl QueryRecord {
    fn encode(&self, out: &mut Vec<u8>) {
        const NONE: &Option<Vec<u8>> = &None;
        let nobody = Text::default();
        let (from, payload, kind) = match self {
            QueryRecord::Answer(QueryAnswer::Ack { from }) => (from, NONE, "ack"),
            QueryRecord::Answer(QueryAnswer::Response { from, payload, is_cut: true }) => {
                // Other answers have exactly the fields that they have in Serf.
                return record!(out, {
                    "From" => from,
                    "Payload" => payload,
                    "Truncated" => true,
                    "Type" => "response",
                });
            }
            QueryRecord::Answer(QueryAnswer::Response { from, payload, .. }) => (from, payload, "response"),
            QueryRecord::Answer(QueryAnswer::Failure { from, why }) => {
                return record!(out, { "From" => from, "Payload" => Some(why.to_vec()), "Type" => "failure" });
            }
            QueryRecord::Done => (&nobody, NONE, "done"),
        };
        record!(out, { "From" => from, "Payload" => payload, "Type" => kind });
    }
}

struct MemberList<'a>(&'a [Member]);

impl Put for MemberList<'_> {
    fn put(&self, out: &mut Vec<u8>) {
        encode::list(out, self.0);
    }
}

fn put_members(members: &[Member], out: &mut Vec<u8>) {
    record!(out, { "Members" => MemberList(members) });
}

impl Put for Member {
    fn put(&self, out: &mut Vec<u8>) {
        record!(out, {
            "Addr" => self.addr[..],
            "DelegateCur" => self.delegate_cur,
            "DelegateMax" => self.delegate_max,
            "DelegateMin" => self.delegate_min,
            "Name" => self.name,
            "Port" => self.port,
            "ProtocolCur" => self.protocol_cur,
            "ProtocolMax" => self.protocol_max,
            "ProtocolMin" => self.protocol_min,
            "Status" => self.status,
            "Tags" => self.tags,
        });
    }
}

impl Put for Coordinate {
    fn put(&self, out: &mut Vec<u8>) {
        record!(out, {
            "Adjustment" => self.adjustment,
            "Error" => self.error,
            "Height" => self.height,
            "Vec" => self.vec,
        });
    }
}
