//! Requests of a client: the commands with their bodies (rpc.md 3.1 and 6).
//!
//! Decides names, fields, their order in the array form (the order of declaration here) and their encoding. Does not
//! decide what a command does or whether it is allowed. A well-formed value without a meaning, such as version 9 or an
//! unknown log level, is decoded, and the agent refuses it with an error text.

use crate::decode;
use crate::encode::Put;
pub use crate::lease::{Ability, Ended, LockState, Resume};
use crate::response::DecodeError;
pub use crate::status::StatusOf;
use crate::table::records;
use crate::text::Text;
use std::collections::BTreeMap;
use std::fmt;

/// The only version of the protocol (rpc.md 6.1).
pub const VERSION: i32 = 1;

/// What follows the header of a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplyShape {
    /// Nothing.
    Header,
    /// A body, unless there is an error.
    Body,
    /// A body, also with an error, unless the agent refused the request without reading it (rpc.md 3.3).
    BodyWithError,
}

/// Declares [`Request`]: `Variant(Body) = "name" => form of the answer`.
macro_rules! requests {
    ($($(#[doc = $doc:literal])+ $name:ident $(($body:ty))? = $command:literal => $shape:ident,)+) => {
        /// Request of a client.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum Request {
            $($(#[doc = $doc])+ $name $(($body))?,)+
            /// A command that does not exist, with its name. The agent refuses it with `Unsupported command` and closes
            /// the connection.
            Unknown(Text),
        }

        impl Request {
            /// The names of all commands.
            pub const COMMANDS: &[&str] = &[$($command),+];

            /// Name of the command in the protocol.
            pub fn command(&self) -> &[u8] {
                match self {
                    $(Self::$name { .. } => $command.as_bytes(),)+
                    Self::Unknown(name) => name,
                }
            }

            /// Appends the header and, for commands that have one, the body.
            pub fn encode(&self, seq: u64, out: &mut Vec<u8>) {
                RequestHeader { command: self.command().into(), seq }.put(out);
                $($(if let Self::$name(body) = self {
                    <$body>::put(body, out);
                })?)+
            }

            /// What follows the header of the answer.
            pub(crate) fn reply_shape(&self) -> ReplyShape {
                match self {
                    $(Self::$name { .. } => ReplyShape::$shape,)+
                    Self::Unknown(_) => ReplyShape::Header,
                }
            }

            /// Decodes a request; `None` if the command has a body and there is none yet. An unknown command is complete,
            /// because nothing says whether a body follows.
            pub(crate) fn decode(command: &Text, body: Option<&[u8]>) -> Result<Option<Self>, DecodeError> {
                Ok(Some(match str::from_utf8(command) {
                    $(Ok($command) => Self::$name $((match body {
                        Some(body) => decode::record::<$body>(body)?,
                        None => return Ok(None),
                    }))?,)+
                    _ => Self::Unknown(command.clone()),
                }))
            }
        }
    };
}

requests! {
    /// `handshake`: the first request of a connection.
    Handshake(Handshake) = "handshake" => Header,
    /// `auth`: the token, if the agent requires one.
    Auth(Auth) = "auth" => Header,
    /// `event`: send a user event.
    Event(UserEvent) = "event" => Header,
    /// `members`: all members.
    Members = "members" => Body,
    /// `members-filtered`: the members that match.
    MembersFiltered(MemberFilter) = "members-filtered" => BodyWithError,
    /// `join`: contact other agents.
    Join(Join) = "join" => BodyWithError,
    /// `force-leave`: declare a failed member gone.
    ForceLeave(ForceLeave) = "force-leave" => Header,
    /// `leave`: leave the cluster and exit.
    Leave = "leave" => Header,
    /// `tags`: change the agent's own tags.
    Tags(TagChange) = "tags" => Header,
    /// `drain`: drain the agent's host, or end its drain. Not supported by Serf.
    Drain(Drain) = "drain" => Header,
    /// `drain-service`: the same for one service.
    DrainService(DrainService) = "drain-service" => Header,
    /// `heed`: wait until all members have applied the host's drain state. Not supported by Serf.
    Heed(Heed) = "heed" => Body,
    /// `retire`: drain the host until its next boot, because it is shutting down. Not supported by Serf.
    Retire = "retire" => Header,
    /// `exec`: run a command on another host. Not supported by Serf.
    Exec(Exec) = "exec" => Header,
    /// `doctor`: run diagnostics. Not supported by Serf.
    Doctor(Doctor) = "doctor" => Body,
    /// `lock`: acquire a lease. Not supported by Serf.
    Lock(Lock) = "lock" => Header,
    /// `lock-state`: report a guard's state. Not supported by Serf.
    LockState(LockState) = "lock-state" => Header,
    /// `ended`: confirm that the work under a lease has stopped. Not supported by Serf.
    Ended(Ended) = "ended" => Header,
    /// `duties`: list the leases. Not supported by Serf.
    Duties = "duties" => Body,
    /// `why`: explain why a member was marked as failed. Not supported by Serf.
    Why(Why) = "why" => Body,
    /// `status`: report cluster health. Not supported by Serf.
    Status(StatusOf) = "status" => Body,
    /// `stream`: subscribe to events.
    Stream(Stream) = "stream" => Header,
    /// `monitor`: subscribe to log lines.
    Monitor(Monitor) = "monitor" => Header,
    /// `stop`: end a subscription.
    Stop(Stop) = "stop" => Header,
    /// `install-key`: add an encryption key on all members.
    InstallKey(Key) = "install-key" => BodyWithError,
    /// `use-key`: change the primary key on all members.
    UseKey(Key) = "use-key" => BodyWithError,
    /// `remove-key`: remove a key on all members.
    RemoveKey(Key) = "remove-key" => BodyWithError,
    /// `list-keys`: list the installed keys with the number of members that have each.
    ListKeys = "list-keys" => BodyWithError,
    /// `query`: send a query to the cluster.
    Query(Query) = "query" => Header,
    /// `respond`: answer a query that arrived on a stream.
    Respond(Respond) = "respond" => Header,
    /// `stats`: the agent's statistics.
    Stats = "stats" => Body,
    /// `get-coordinate`: the network coordinate of a member.
    GetCoordinate(CoordinateOf) = "get-coordinate" => Body,
    /// `instances`: all members, and the instances that their tags do not carry.
    Instances(crate::instances::InstancesOf) = "instances" => Body,
    /// `register`: add or replace an instance on the agent's host.
    Register(crate::instances::Register) = "register" => Header,
    /// `deregister`: remove such an instance.
    Deregister(crate::instances::Deregister) = "deregister" => Header,
    /// `await-drain`: like `heed`, but the reply also has notes, which are no failure.
    AwaitDrain(crate::drain::AwaitDrain) = "await-drain" => Body,
    /// `guard-status`: the guard of a duty reports its status. The agent's orders follow as lines, like those of `monitor`.
    GuardReport(crate::duties::GuardReport) = "guard-status" => Header,
    /// `watch`: subscribe to all that a program follows, at once and without gaps.
    Watch = "watch" => Header,
    /// `resolve`: the instances of services, wherever they travel, with the state that decides about traffic.
    Resolve(crate::instances::InstancesOf) = "resolve" => Body,
    /// `move-duty`: hand a duty to a standby, and wait until that host leads.
    MoveDuty(crate::duties::MoveDuty) = "move-duty" => Body,
    /// `dismiss`: declare that a service has vanished on purpose.
    Dismiss(crate::instances::Dismiss) = "dismiss" => Header,
    /// `voters`: the voters, and the progress of their change.
    Voters = "voters" => Body,
    /// `change-voters`: create the store, choose its voters, or recover its quorum.
    ChangeVoters(crate::voters::ChangeVoters) = "change-voters" => Body,
    /// `kv`: read or write keys. Later requests do not wait for its reply.
    Kv(crate::kv::KvRequest) = "kv" => Body,
    /// `state`: whether the agent's view is complete, as soon as that differs from what the client knows.
    State(crate::watch::AgentState) = "state" => Body,
    /// `ack`: the client still runs. From the first one on, its leases are renewed only while it answers each renewal.
    Ack = "ack" => Header,
    /// `token`: a join token for the agent's cluster.
    Token = "token" => Body,
    /// `join-token`: store a join token, and restart if that is needed to use it.
    JoinToken(crate::enrollment::Token) = "join-token" => Header,
    /// `encrypt`: have a lone agent without encryption store this key and restart.
    Encrypt(Key) = "encrypt" => Header,
    /// `reset`: leave the cluster, discard its state and restart.
    Reset = "reset" => Header,
    /// `drain-with-reason`: begin or renew a drain, and record why.
    DrainWithReason(crate::drain::DrainWithReason) = "drain-with-reason" => Header,
    /// `margin`: whether the quorum would hold without this host, and without all others that are drained or away.
    Margin(crate::voters::MarginFor) = "margin" => Body,
    /// `exec-signed`: like `exec`, for a client that can sign. The target's nonce follows as a line, like those of `monitor`.
    ExecSigned(Exec) = "exec-signed" => Header,
    /// `exec-proof`: the signature for that nonce.
    ExecProof(ExecProof) = "exec-proof" => Header,
    /// `expel`: take a step of replacing a compromised key on this host.
    Expel(crate::expel::Expel) = "expel" => Body,
    /// `dismiss-moves`: declare that the recent failovers of a duty were no fault.
    DismissMoves(crate::duties::DismissMoves) = "dismiss-moves" => Header,
    /// `notify-test`: run this host's handlers of `problem` with a test message.
    NotifyTest = "notify-test" => Header,
    /// `config`: the settings in effect, with their sources.
    Config = "config" => Body,
    /// `audit`: what is exposed on these hosts, for `doctor -security`.
    Audit(Doctor) = "audit" => Body,
    /// `reload`: the effect of the configuration on disk, and unless that is harmful, a reload.
    Reload(crate::reload::Reload) = "reload" => Body,
    /// `jobs`: the jobs that Villein starts, with their last runs.
    Jobs = "jobs" => Body,
    /// `run-job`: start a job now, and wait until one of its hosts has claimed the run.
    RunJob(crate::jobs::RunJob) = "run-job" => Body,
    /// `job-report`: the guard of a job reports the stage of its run. The agent's orders follow as with `guard-status`.
    JobReport(crate::jobs::JobReport) = "job-report" => Header,
}

records! {
    derive(Debug, Eq);

    /// Header of every request.
    pub struct RequestHeader {
        /// Name of the command, as it was received; empty if it was missing.
        pub command: Text = "Command",
        /// Number that the client chose, copied into every answer; 0 if it was missing.
        pub seq: u64 = "Seq",
    }

    /// Body of `handshake`.
    pub struct Handshake {
        /// The version that the client speaks: [`VERSION`].
        pub version: i32 = "Version",
    }

    /// Body of `event`.
    pub struct UserEvent {
        /// Name of the event: any bytes, or none.
        pub name: Text = "Name",
        /// Payload; `None` if the client sent none, which differs from an empty one.
        pub payload: Option<Vec<u8>> = "Payload",
        /// Whether receivers may combine several events of this name and keep only the last one.
        pub coalesce: bool = "Coalesce",
    }

    /// Body of `members-filtered`: regular expressions, anchored at both ends by the agent (rpc.md 6.5).
    pub struct MemberFilter {
        /// Expressions by tag. All must match; a missing tag counts as empty.
        pub tags: BTreeMap<Text, Text> = "Tags",
        /// Expression for the status; empty matches all.
        pub status: Text = "Status",
        /// Expression for the name; empty matches all.
        pub name: Text = "Name",
    }

    /// Body of `join`.
    pub struct Join {
        /// Addresses, each `host`, `host:port` or `name/host:port`.
        pub existing: Vec<Text> = "Existing",
        /// Whether user events from before the join are delivered.
        pub replay: bool = "Replay",
    }

    /// Body of `force-leave`.
    pub struct ForceLeave {
        /// The member's name.
        pub node: Text = "Node",
        /// Whether the member is forgotten at once instead of after the reap time.
        pub prune: bool = "Prune",
    }

    /// Body of `tags`: deletions first, then additions (rpc.md 6.9).
    pub struct TagChange {
        /// Tags to set.
        pub tags: BTreeMap<Text, Text> = "Tags",
        /// Names of tags to delete.
        pub delete_tags: Vec<Text> = "DeleteTags",
    }

    /// Body of `drain`.
    #[derive(Copy)]
    pub struct Drain {
        /// Whether to end the drain.
        pub off: bool = "Off",
        /// Time after which the drain ends automatically; 0 for never.
        pub seconds: u64 = "Seconds",
    }

    /// Body of `drain-service`.
    pub struct DrainService {
        /// Name of the service.
        pub name: Text = "Name",
        /// Whether to end the drain.
        pub off: bool = "Off",
        /// Time after which the drain ends automatically; 0 for never.
        pub seconds: u64 = "Seconds",
        /// Whether another change follows at once, with which this one is announced.
        pub has_more: bool = "More" unless false,
    }

    /// Body of `heed`. The reply lists what is still blocking at the timeout.
    pub struct Heed {
        /// Name of the service; empty for the host.
        pub service: Text = "Service",
        /// True to wait until the host is in service, false to wait until it is drained.
        pub work: bool = "Work",
        /// Whether to wait for the end of its duties as well.
        pub duties: bool = "Duties",
        /// Timeout in nanoseconds.
        pub timeout: u64 = "Timeout",
    }

    /// Body of `exec`. Records with the `Seq` of the request tell what the command prints, and how it ends; `stop` ends the
    /// command.
    pub struct Exec {
        /// Name of the member that runs the command.
        pub node: Text = "Node",
        /// The program and its arguments.
        pub command: Vec<Text> = "Command",
        /// Standard input of the command.
        pub input: Option<Vec<u8>> = "Input",
        /// Name of the requesting user, for the log of the other host.
        pub user: Text = "User",
    }

    /// Body of `exec-proof`.
    pub struct ExecProof {
        /// The `Seq` of the `exec-signed` request.
        pub exec: u64 = "Exec",
        /// The selector and the signature (exec.md 3). The agent forwards them unread.
        pub proof: Vec<u8> = "Proof",
    }

    /// Body of `doctor`.
    pub struct Doctor {
        /// Names of the members to test; an empty list means all.
        pub nodes: Vec<Text> = "Nodes",
        /// Whether it is enough to know that nothing is blocked. The agent then asks no host for its problems, and need
        /// not count lost packets. `audit` ignores it.
        pub only_reachability: bool = "OnlyReachability" unless false,
    }

    /// Body of `lock`. Records with the `Seq` of the request report the state of the lease, and `stop` releases it. If
    /// the connection closes first, the lease expires.
    pub struct Lock {
        /// Name of the lease.
        pub name: Text = "Name",
        /// Number of hosts that may hold it together.
        pub at_most: u8 = "AtMost",
        /// Of the hosts that wait, those with the highest priority come first.
        pub priority: i32 = "Priority",
        /// Whether to preempt a holder with a lower priority.
        pub take_back: bool = "TakeBack",
        /// Whether to wait until the lease is available.
        pub wait: bool = "Wait",
        /// Nanoseconds that the work needs to stop. The lease is longer by this much.
        pub ends_in: u64 = "EndsIn",
        /// Fingerprint of the duty as configured; 0 if the lease is for no duty of the configuration.
        pub duty: u64 = "Duty",
        /// The lease, if the client has it already from an earlier agent of this host.
        pub resume: Option<Resume> = "Resume",
    }

    /// Body of `why`.
    pub struct Why {
        /// Name of the member; if it is empty, the answer names the members that stand out.
        pub node: Text = "Node",
    }

    /// Body of `stream`.
    pub struct Stream {
        /// Filter list, separated by commas; empty means everything (rpc.md 5.1).
        pub filter: Text = "Type",
    }

    /// Body of `monitor`.
    pub struct Monitor {
        /// Lowest level of lines to send; its name may be in any case (rpc.md 5.2).
        pub log_level: Text = "LogLevel",
    }

    /// Body of `stop`.
    pub struct Stop {
        /// The `Seq` of the subscription.
        pub stop: u64 = "Stop",
    }

    /// Body of `query`.
    pub struct Query {
        /// Names of the members that get the query; an empty list means all.
        pub filter_nodes: Vec<Text> = "FilterNodes",
        /// Regular expressions by tag, not anchored; all must match.
        pub filter_tags: BTreeMap<Text, Text> = "FilterTags",
        /// Whether members confirm that they got the query.
        pub request_ack: bool = "RequestAck",
        /// Number of other members that relay each answer.
        pub relay_factor: u8 = "RelayFactor",
        /// Time limit in nanoseconds; with 0 the agent computes it from the size of the cluster.
        pub timeout: i64 = "Timeout",
        /// Name of the query.
        pub name: Text = "Name",
        /// Payload; `None` if the client sent none.
        pub payload: Option<Vec<u8>> = "Payload",
        /// Whether the client reads records in order, so that the end may follow the last answer at once. Serf's client
        /// does not send this field, and loses answers that it has not printed when the end arrives.
        pub in_order: bool = "InOrder" unless false,
        /// Whether the client wants to hear of members whose handler failed. Serf's client does not know such records.
        pub failures: bool = "Failures" unless false,
    }

    /// Body of `respond`.
    pub struct Respond {
        /// The `ID` of the query record.
        pub id: u64 = "ID",
        /// The answer; a missing one counts as empty.
        pub payload: Option<Vec<u8>> = "Payload",
    }

    /// Body of `get-coordinate`.
    pub struct CoordinateOf {
        /// The member's name.
        pub node: Text = "Node",
    }
}

records! {
    derive(Eq);

    /// Body of `auth`. Its `Debug` does not show the token.
    pub struct Auth {
        /// The token; the agent must compare it in constant time.
        pub auth_key: Text = "AuthKey",
    }

    /// Body of `install-key`, `use-key` and `remove-key`. Its `Debug` does not show the key.
    pub struct Key {
        /// The key in base64.
        pub key: Text = "Key",
    }
}

impl fmt::Debug for Auth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Auth").finish_non_exhaustive()
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Key").finish_non_exhaustive()
    }
}
