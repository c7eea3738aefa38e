//! Effects: what a feature asks the agent to do inside the process.
//!
//! The agent applies them in order before its next input, so no feature calls another one. What must happen outside the
//! process is an [`Action`](crate::io::Action) instead.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::fanout::FanOut;
use super::file_stamps::FileKey;
use super::ids::CallOwner;
use super::request::{
    InstanceChange, KvAnswer, KvAsk, KvClient, Maintenance, Request, RequestId, RequestKind, Response,
};
use villein_config::entry::check::CheckRule;
use villein_config::entry::service::ServiceRule;
use villein_config::generation::Generation;
use villein_config::lists::Verdict;
use villein_core::catalog::List;
use villein_core::command::{Command, Reply};
use villein_core::crypto::Keyring;
use villein_core::io::StreamId;
use villein_core::lease::WantId;
use villein_core::text::Text;
use villein_core::time::Instant;
use villein_model::drain::Removal;
use villein_model::io::preflight::Preflight;
use villein_model::io::{ConfigFile, Conn};
use villein_model::marker::Marker;
use villein_model::service::check_state::CheckState;
use villein_model::shutdown::Departure;
use villein_model::tags::TagChange;
use villein_model::voters::Voters;

/// Something that the agent does on behalf of a feature, an operation or a client.
#[derive(Debug)]
pub(crate) enum Effect {
    /// Give the node a command.
    Command(ReplyTo, Command),
    /// Deliver this reply to a command that never reached the node.
    Reply(ReplyTo, Reply),
    /// Route a client's request to whoever serves it.
    Request(Box<Request>),
    /// Send a response to a client.
    Respond(RequestId, Response),
    /// Release the commands and leases of a client that has disconnected.
    Disconnected(Conn),
    /// A client has lost its access. All that it has begun ends, except for its leases.
    Revoked(Conn),
    /// Fetch more output of a remote command, because its client has room again.
    ResumeOutput(StreamId),
    /// Change the tags of this node, after writing them to the tags file if there is one.
    ChangeTags(ReplyTo, TagChange),
    /// Change the health tags at once. The tags file follows, because bad news must not wait for a disk.
    PublishHealth(ReplyTo, TagChange),
    /// Change a registration for a client.
    ChangeInstance(RequestId, InstanceChange),
    /// Begin or end a drain for a client of the Consul API.
    Maintenance(RequestId, Maintenance),
    /// These are the registrations and containers of this host now.
    Discovered(Vec<Arc<ServiceRule>>),
    /// These are the checks of the host that clients have registered now.
    HostChecks(Vec<CheckRule>),
    /// These are the states of single checks now.
    CheckStates(Vec<Arc<CheckState>>),
    /// Instances that are gone were removed on purpose.
    Removed(Removal),
    /// Stored instances have got new IDs, here by their old ones. It precedes the first [`Effect::Discovered`].
    Renamed(BTreeMap<String, String>),
    /// An operator removes the last instances of these services with the reload that follows.
    RetireServices(Vec<String>),
    /// A client's reload has passed its preview, so these files are to take effect.
    ApplyConfig(Box<Preflight>, Generation),
    /// Replaces the entries of generated files until the next reload, because the last one has failed.
    RestoreFiles(Box<Restoration>),
    /// A client has asked to apply files that cannot be loaded.
    RejectConfig,
    /// `villein reload` has refused the files, because they would do harm.
    RefuseConfig(Box<Verdict>),
    /// The files that SIGHUP has read are to take effect, wholly or in part.
    ApplySignal(Box<SignalStep>),
    /// A `villein reload` that has waited for those may begin.
    ResumeReload,
    /// The generated files are to follow the present state at once, because a reload waits for them.
    RefreshFiles,
    /// Reads the list of the files that the agent has written. An agent without files has had no use for it so far.
    ReadManifest,
    /// A part of this host's list in the catalog has changed.
    Announce(ListPart),
    /// The instances that other hosts know of this one have ended with the previous boot.
    WithdrawInstances,
    /// What the node knows of its members must outlast a power failure.
    HurrySnapshot,
    /// The same for the instances in the catalog.
    HurryCatalog,
    /// Store the stamp of a generated file in the snapshot, or remove it if it is empty.
    RecordFileStamp(FileKey, Text),
    /// Write the snapshot now, and have the driver answer when it is synced.
    SyncSnapshot,
    /// A preview of a generated file needs the addresses of these DNS names.
    ResolveForPreview(std::collections::BTreeSet<String>),
    /// A generated file that a TLS listener uses has new contents.
    TlsFileWritten(std::path::PathBuf),
    /// Contact the seeds now, because this host is about to take a duty without having heard its leader.
    DialSeeds,
    /// These are the voters now.
    Voters(Box<Voters>),
    /// Replace the client's request for keys or sessions.
    AskStore(KvClient, Option<Box<KvAsk>>),
    /// Give it the outcome.
    StoreAnswered(KvClient, KvAnswer),
    /// Ask the store's leader whether it works.
    InspectStore,
    /// Give `status` the result; `None` if this agent could not ask.
    StoreInspected(Option<Box<villein_rpc::voters::Voters>>),
    /// Record how a handler of `problem` has ended: its program, and the reason if it has failed.
    HandlerEnded(String, Option<String>),
    /// The members of the snapshot that have not answered count as failed.
    GiveUpAwaited,
    /// The next agent must know this conclusion.
    RecordStanding(villein_core::snapshot::Standing),
    /// Seal the node against these hosts, or end its seal.
    Seal(Option<Vec<Text>>),
    /// These hosts have been expelled, and have not come back with the new key.
    Bar(Vec<Text>),
    /// Replace the node's keys by these, which are stored.
    ReplaceKeyring(Keyring),
    /// The enrollment now names this keyring file.
    UseKeyringFile(std::path::PathBuf),
    /// Write the next queued change of the tags or the keyring.
    PersistNext,
    /// Resolve and contact these addresses.
    Join { purpose: JoinPurpose, texts: Vec<Text>, replay: bool },
    /// Handle the outcome of a join.
    JoinEnded(JoinOutcome),
    /// What each text of a [`JoinPurpose::Bootstrap`] stands for. A failed lookup gives no address.
    SeedsResolved(Vec<(Text, Vec<std::net::SocketAddr>)>),
    /// Start asking other agents.
    FanOut(Box<FanOut>),
    /// Give the answers of other agents to the owner of the fan-out.
    FanOutEnded(Box<FanOut>),
    /// Take the whole agent to the next step of its life cycle.
    Transition(Transition),
}

/// A step in the life cycle of the agent.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Transition {
    /// The start join is over: start the features.
    Running,
    /// Read the configuration again.
    Reload,
    /// The reload is complete, or was refused.
    Reloaded,
    /// A signal has arrived and the agent may exit soon: extend its leases.
    Signaled,
    /// Stop the duties of this host, or leave them running for the next agent.
    Depart(Departure),
    /// Stop the features, because the agent is about to leave its cluster.
    Stop,
    /// Store the last state, then exit with this status.
    Close(u8),
    /// Exit with this status. No effect follows.
    Exit(u8),
}

/// Receiver of the node's reply to a command.
#[derive(Debug)]
pub(crate) enum ReplyTo {
    /// The outcome makes no difference.
    Nobody,
    /// A client.
    Client(RequestId, RequestKind),
    /// The join with this number.
    Join(u64),
    /// The life cycle, which has announced a restart or a reboot.
    Absence,
    /// The life cycle, which waits for the end of the leave.
    Leave,
    /// A reload that changes tags.
    Reload,
    /// The health feature, which publishes its tags.
    Health,
    /// A client whose drain, or end of a drain, is in force, with the time of its request.
    Drained(RequestId, Instant),
    /// A client that has changed the tags, with the time of its request.
    Tagged(RequestId, Instant),
    /// A handler's answer to a query: the name of the query and the size of the answer in bytes.
    Script(Text, u64),
    /// The `exec` request for which another host is called.
    Exec(RequestId),
    /// The lease with this number, for the packet that releases it.
    Farewell(WantId),
    /// `doctor`, which calls another agent.
    Doctor(DoctorCall),
    /// The fan-out with this number, which calls this member.
    FanOut(u64, Text),
    /// The store, which calls another agent with a long message.
    Store(std::net::SocketAddr),
    /// The drain barrier, which calls this member.
    Drain { service: Text, member: Text },
}

impl ReplyTo {
    /// Owner of the call that the command has opened, if it is one that opens calls.
    pub(crate) fn call_owner(&self) -> Option<CallOwner> {
        match self {
            ReplyTo::Exec(_) => Some(CallOwner::Exec),
            ReplyTo::Doctor(_) => Some(CallOwner::Doctor),
            ReplyTo::Store(_) => Some(CallOwner::Store),
            ReplyTo::FanOut(..) => Some(CallOwner::FanOut),
            ReplyTo::Drain { .. } => Some(CallOwner::Drain),
            _ => None,
        }
    }
}

/// Purpose of a call of `doctor`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DoctorCall {
    /// Asks the other end of the test with this number, directly or through another member.
    Test(u64),
    /// Shows the agent that began this test that a connection can be made.
    Greeting(u64),
    /// Forwards a question; the answer goes back in this call.
    PassOn(StreamId),
}

/// Origin and purpose of a join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JoinPurpose {
    /// `start_join` of the configuration; a failure stops the agent.
    Start,
    /// `retry_join` of the configuration; it is retried in the background.
    Retry,
    /// An attempt between the first ones of `retry_join`, for hosts that start together. Only its success is logged.
    Early,
    /// A check of seeds that may be partitioned from this node. Only addresses without a live member are contacted. Unless
    /// the node is alone, only a random part of these is.
    Healing {
        /// Random number that selects the addresses.
        draw: u64,
    },
    /// The same before there is a store, to find out which members have the join addresses.
    Bootstrap { draw: u64 },
    /// A client's request.
    Rpc(RequestId),
    /// Multicast discovery.
    Discovery,
}

/// Outcome of a join.
#[derive(Debug)]
pub(crate) struct JoinOutcome {
    pub(crate) purpose: JoinPurpose,
    /// Number of addresses that answered, or the error text of agent.md 5.3.
    pub(crate) result: Result<usize, String>,
    /// Addresses, as they were written, at which a node answered.
    pub(crate) reached: Vec<Text>,
    /// Whether there were others, at which none did.
    pub(crate) missed: bool,
    /// Whether this node itself had no room for the attempt.
    pub(crate) refused: bool,
}

/// The new state of one part of this host's list.
#[derive(Debug)]
pub(crate) enum ListPart {
    /// They are sent again after each reload, because the settings decide most markers.
    Instances(List),
    /// The markers of lost standbys and of removed hosts.
    Standbys(Vec<Marker>),
    /// Those of the services that this host declares as removed on purpose.
    Retired(Vec<Marker>),
    /// Whether a check of the host has a warning.
    HostWarning(bool),
    /// The markers of the instances with `may_fail`.
    MayFail(Vec<Marker>),
}

/// Settings that SIGHUP has read. They take two steps if the verdict on their lists is slow.
#[derive(Debug)]
pub(crate) struct SignalStep {
    pub(crate) files: Vec<ConfigFile>,
    /// `None` while both lists wait for it.
    pub(crate) verdict: Option<Verdict>,
    /// The first step ends the reload for the service manager, and for a stop that waits for it.
    pub(crate) is_first: bool,
}

/// The generated files that a rollback puts into effect.
#[derive(Debug)]
pub(crate) struct Restoration {
    pub(crate) generation: Generation,
    /// Those whose change is taken back, as their paths are shown.
    pub(crate) paths: Vec<String>,
}
