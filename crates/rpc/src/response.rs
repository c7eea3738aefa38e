//! Answers of an agent: response headers, reply bodies and the records of subscriptions (rpc.md 3 to 6).
//!
//! Decides fields and encoding in both directions. Does not decide which reply belongs to which request: the protocol
//! does not mark the type of a reply, and a reader knows from its own `Seq` what to expect. The encoding of a message
//! depends only on its value, so members and maps keep their order.

use crate::decode;
pub use crate::doctor::{Finding, NOT_EXAMINED};
use crate::encode::{Fields, Put, record};
pub use crate::exec::{ExecEnd, ExecRecord};
pub use crate::lease::{
    Duties, Duty, DutyAddresses, Held, Holder, LeaseRecord, Parting, Stuck, Voter, VoterState,
};
pub use crate::status::{
    HostHealth, JobStatus, SiteStatus, Status, StatusFault, StatusItem, StatusList, UnreachableBackends,
    site_health, verdict,
};
use crate::table::records;
use crate::text::Text;
pub use crate::why::{Account, Trace};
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
    /// Beginning of the refusal for a client that may not make a request.
    pub const PERMISSION_DENIED: &str = "permission denied: ";

    /// Refusals that an agent sends without reading the body of the request. No body follows them, not even for
    /// commands whose answer otherwise has a body with an error.
    pub const WITHOUT_BODY: [&str; 3] = [AUTHENTICATION_REQUIRED, HANDSHAKE_REQUIRED, UNSUPPORTED_COMMAND];
}

records! {
    derive(Debug, Eq);

    /// Header of every reply and every record.
    pub struct ResponseHeader {
        /// `Seq` of the request.
        pub seq: u64 = "Seq",
        /// Error text; empty for success.
        pub error: Text = "Error",
    }

    /// One member (rpc.md 6.4).
    pub struct Member {
        /// Name, unique in the cluster.
        pub name: Text = "Name",
        /// 4 bytes of IPv4, 16 bytes of IPv6, or 16 bytes of IPv4 mapped into IPv6; see [`Member::ip`].
        pub addr: Vec<u8> = "Addr",
        /// Port on which the member gossips.
        pub port: u16 = "Port",
        /// Tags of the member.
        pub tags: TextMap = "Tags",
        /// `none`, `alive`, `leaving`, `left` or `failed`.
        pub status: Text = "Status",
        /// Lowest gossip version understood.
        pub protocol_min: u8 = "ProtocolMin",
        /// Highest gossip version understood.
        pub protocol_max: u8 = "ProtocolMax",
        /// Gossip version spoken.
        pub protocol_cur: u8 = "ProtocolCur",
        /// Lowest Serf version understood.
        pub delegate_min: u8 = "DelegateMin",
        /// Highest Serf version understood.
        pub delegate_max: u8 = "DelegateMax",
        /// Serf version spoken.
        pub delegate_cur: u8 = "DelegateCur",
    }

    /// Members, and the reason why some may be missing. Serf's agents never send a reason, and Serf's clients ignore it.
    pub struct Listing {
        /// Members that match the filter.
        pub members: Vec<Member> = "Members",
        /// Empty, or one of the constants in [`incomplete`].
        pub incomplete: Text = "Incomplete" unless "",
    }

    /// Body of the reply to `join`.
    #[derive(Copy)]
    pub struct Joined {
        /// Number of addresses at which an agent answered.
        pub num: i32 = "Num",
    }

    /// Body of the reply to the four key commands (rpc.md 6.13).
    pub struct KeyReport {
        /// Errors and notes by member.
        pub messages: TextMap = "Messages",
        /// Number of members that have each key, by key in base64; `None` except for `list-keys`.
        pub keys: Option<BTreeMap<Text, u64>> = "Keys",
        /// Number of members that got the command.
        pub num_nodes: u64 = "NumNodes",
        /// Number of members that reported an error.
        pub num_err: u64 = "NumErr",
        /// Number of members that answered.
        pub num_resp: u64 = "NumResp",
    }

    /// A member event after coalescing (rpc.md 5.1).
    pub struct MemberEvent {
        /// Kind of event: `member-join`, `member-leave`, `member-failed`, `member-update` or `member-reap`.
        pub event: Text = "Event",
        /// Members of the event, in their present state.
        pub members: Vec<Member> = "Members",
    }

    /// A user event as a stream delivers it.
    pub struct UserEvent {
        /// Lamport time of the event.
        pub ltime: u64 = "LTime",
        /// Name of the event.
        pub name: Text = "Name",
        /// Payload of the event.
        pub payload: Option<Vec<u8>> = "Payload",
        /// Whether the event may have replaced earlier events of the same name.
        pub coalesce: bool = "Coalesce",
    }

    /// A query as a stream delivers it.
    pub struct QueryEvent {
        /// Number for `respond`, unique on this connection.
        pub id: u64 = "ID",
        /// Lamport time of the query.
        pub ltime: u64 = "LTime",
        /// Name of the query.
        pub name: Text = "Name",
        /// Payload of the query.
        pub payload: Option<Vec<u8>> = "Payload",
    }
}

records! {
    derive(Debug);

    /// Body of the reply to `get-coordinate`.
    pub struct Located {
        /// The coordinate; all zero and without a vector if the member is unknown.
        pub coord: Coordinate = "Coord",
        /// Whether the member has a coordinate.
        pub ok: bool = "Ok",
    }

    /// Network coordinate. All numbers are in seconds, except `error`, which has no unit.
    pub struct Coordinate {
        /// Correction of the estimate by recent measurements.
        pub adjustment: f64 = "Adjustment",
        /// Uncertainty of the estimate: 1.5 means that nothing is known, 0 means certain.
        pub error: f64 = "Error",
        /// Part of the latency that does not depend on the other node.
        pub height: f64 = "Height",
        /// Position as 8 numbers; empty if unknown.
        pub vec: Vec<f64> = "Vec",
    }
}

/// Declares [`Reply`]: `Variant(Body),`.
macro_rules! replies {
    ($($(#[doc = $doc:literal])+ $name:ident($body:ty),)+) => {
        /// The body that follows the header of a response.
        #[derive(Clone, Debug, PartialEq)]
        pub enum Reply {
            /// Reply to `members` and `members-filtered`.
            Members(Vec<Member>),
            $($(#[doc = $doc])+ $name($body),)+
        }

        impl Reply {
            /// Appends the body.
            pub fn encode(&self, out: &mut Vec<u8>) {
                match self {
                    Reply::Members(members) => record!(out, { "Members" => members }),
                    $(Reply::$name(body) => body.put(out),)+
                }
            }
        }
    };
}

replies! {
    /// Reply to `members-filtered` of an agent that cannot know all members.
    Listing(Listing),
    /// Reply to `join`, even with an error.
    Joined(Joined),
    /// Reply to the key commands, even with an error.
    Keys(KeyReport),
    /// Reply to `stats`.
    Stats(Stats),
    /// Reply to `get-coordinate`.
    Coordinate(Located),
    /// Reply to `doctor`, `audit`, `heed` and `await-drain`, and to `why` without a name.
    Findings(Vec<Finding>),
    /// Reply to `duties`.
    Duties(Duties),
    /// Reply to `why`.
    Account(Account),
    /// Reply to `status`.
    Status(Status),
    /// Reply to `instances`.
    Instances(crate::instances::Instances),
    /// Reply to `move-duty`.
    Moved(crate::duties::Moved),
    /// Reply to `voters`.
    Voters(crate::voters::Voters),
    /// Reply to `change-voters`.
    VotersChanged(crate::voters::VotersChanged),
    /// Reply to `token`.
    Token(crate::enrollment::Token),
    /// Reply to `config`.
    Config(crate::config::Configuration),
    /// Reply to `reload`.
    Reload(crate::reload::ReloadReport),
    /// Interim reply to `reload`.
    ReloadProgress(crate::reload::Progress),
    /// Reply to `kv`.
    Kv(crate::kv::KvReply),
    /// Reply to `state`.
    State(crate::watch::AgentState),
    /// Reply to `margin`.
    Margin(crate::voters::Margin),
    /// Reply to `expel`.
    Expelled(crate::expel::Expelled),
    /// Reply to `jobs`.
    Jobs(crate::jobs::Jobs),
    /// Reply to `run-job`.
    JobRun(crate::jobs::JobRun),
}

/// Reasons why an agent cannot know all members.
pub mod incomplete {
    /// The agent is leaving the cluster, or has left it.
    pub const LEAVING: &str = "leaving";
    /// The agent is configured to join a cluster, and has not joined yet.
    pub const ALONE: &str = "alone";
    /// The agent has just started, and some previously known members have not responded yet.
    pub const AWAITING: &str = "awaiting";
    /// The agent is configured to join a cluster, and appears to be its first member.
    pub const FIRST: &str = "first";
    /// The agent appears to be partitioned, so it may list live members as failed.
    pub const CUT_OFF: &str = "cut off";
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
    /// From `lock`: the state of the lease.
    Lease(LeaseRecord),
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
        /// Whether the payload was truncated.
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
        self.put(out);
    }

    /// Decodes one object.
    pub fn decode(object: &[u8]) -> Result<ResponseHeader, DecodeError> {
        decode::record(object)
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

/// The body of an answer that has none.
impl FromReply for () {
    fn from_reply(_: &[u8]) -> Result<(), DecodeError> {
        Ok(())
    }
}

impl FromReply for Stats {
    fn from_reply(object: &[u8]) -> Result<Stats, DecodeError> {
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
            Record::Members(body) => body.put(out),
            Record::User(body) => body.put_with(Some(("Event", &"user")), out),
            Record::Query(body) => body.put_with(Some(("Event", &"query")), out),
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
            return Ok(Record::Exec(ExecRecord::read(&any.exec, any.bytes, any.skipped, any.status)));
        }
        if !any.lease.is_empty() {
            return Ok(Record::Lease(LeaseRecord::read(
                &any.lease,
                any.why,
                any.taken,
                decode::record(object)?,
            )));
        }
        let AnyRecord { from, payload, truncated: is_cut, .. } = any;
        let answer = |answer| Record::Answer(QueryRecord::Answer(answer));
        Ok(match (any.event.as_bytes(), any.kind.as_bytes()) {
            (b"", b"ack") => answer(QueryAnswer::Ack { from }),
            (b"", b"response") => answer(QueryAnswer::Response { from, payload, is_cut }),
            (b"", b"failure") => {
                answer(QueryAnswer::Failure { from, why: payload.unwrap_or_default().into() })
            }
            (b"", b"done") => Record::Answer(QueryRecord::Done),
            (b"", _) => return Err(DecodeError(format!("a record of unknown type {:?}", any.kind))),
            (b"user", _) => Record::User(decode::record(object)?),
            (b"query", _) => Record::Query(decode::record(object)?),
            _ => Record::Members(decode::record(object)?),
        })
    }
}

records! {
    derive(Debug);

    /// Fields that tell the kind of a record, and those of the records that have no type of their own.
    struct AnyRecord {
        event: Text = "Event",
        kind: Text = "Type",
        log: Option<Text> = "Log",
        from: Text = "From",
        payload: Option<Vec<u8>> = "Payload",
        truncated: bool = "Truncated",
        exec: Text = "Exec",
        bytes: Vec<u8> = "Bytes",
        skipped: u64 = "Skipped",
        status: i32 = "Status",
        lease: Text = "Lease",
        why: Text = "Why",
        taken: bool = "Taken",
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
