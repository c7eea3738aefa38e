//! Errands: work that one part of the agent leaves for another.
//!
//! The agent carries them out in order before its next input, so no part calls another one.

use crate::cx::fanout::FanOut;
use crate::cx::ids::CallOwner;
use crate::model::drain::Drain;
use crate::model::shutdown::Departure;
use crate::model::tags::TagChange;
use crate::ops::status::StatusErrand;
use villein_core::command::{Command, Reply};
use villein_core::io::StreamId;
use villein_core::lease::WantId;
use villein_core::text::Text;
use villein_rpc::response::{ExecRecord, LeaseRecord};
use villein_rpc::{Reply as Body, request};

/// Work that one part leaves for another.
#[derive(Debug)]
pub(crate) enum Effect {
    /// Give the node a command; the reply goes to the waiter.
    Command(ReplyTo, Command),
    /// Resolve and contact these addresses.
    Join { purpose: JoinPurpose, texts: Vec<Text>, replay: bool },
    /// Handle the end of a join.
    JoinEnded(JoinOutcome),
    /// Change the tags of this node, after writing them to the tags file if there is one. The reply goes to the waiter.
    ChangeTags(ReplyTo, TagChange),
    /// Do something about the work of this host.
    Work(WorkErrand),
    /// Have another host run a command for this client.
    Exec(RequestId, request::Exec),
    /// End the command of this client, or give its lease back.
    Stop(RequestId),
    /// Tell a client what its command printed, or how it ended. More follows in the call, if there is one, when the
    /// client has room.
    TellExec(RequestId, Vec<ExecRecord>, Option<StreamId>),
    /// Ask for the next part of an output.
    GoOnExec(StreamId),
    /// Forget the commands and leases of a client that has disconnected.
    Forget(u64),
    /// Do something about leases.
    Lease(LeaseErrand),
    /// Say whether the cluster is well.
    Status(StatusErrand),
    /// Tell a client what was found out for it.
    TellFound(RequestId, Body),
    /// Find out why this node was called failed, for this client.
    Why(RequestId, Text),
    /// Ask other agents.
    Survey(Box<FanOut>),
    /// Give the answers of other agents to the part that has asked.
    Surveyed(Box<FanOut>),
    /// Write the next changed file.
    PersistNext,
    /// Give the waiter this reply to a command that was not sent to the node.
    Reply(ReplyTo, Reply),
    /// Do what follows the start.
    Running,
    /// Read the configuration again.
    Reload,
    /// Report that the reload is done, or will not be done.
    Reloaded,
    /// Do something about the end of the agent.
    End(EndErrand),
    /// End the process.
    Exit(u8),
}

/// Work about the end of the agent.
#[derive(Debug)]
pub(crate) enum EndErrand {
    /// End the agent for this client, which is answered when the node has left.
    LeaveFor(RequestId),
    /// Ask for more time for all leases, because the agent may end soon.
    Extend,
    /// Do the last things, and end the process with this status.
    Close(u8),
    /// End the duties of this host before the agent ends, or leave them to the next agent.
    Depart(Departure),
    /// End all work that needs the cluster, because the agent goes.
    Withdraw,
    /// Answer the client whose leave is over.
    Left(RequestId, Result<(), String>),
}

/// Work about whether this host takes work.
#[derive(Clone, Debug)]
pub(crate) enum WorkErrand {
    /// Drain it, or end that, and answer the client.
    Drain(RequestId, Option<Drain>),
    /// The same for one of its services.
    DrainService(RequestId, Text, Option<Drain>),
    /// Tell the client why that is not possible.
    Refuse(RequestId, String),
    /// Take it out until the next boot, and answer the client.
    Retire(RequestId),
    /// Answer the client when all members have followed.
    Heed(RequestId, request::Heed),
}

/// Work about leases.
#[derive(Debug)]
pub(crate) enum LeaseErrand {
    /// Get a lease for this client.
    Lock(RequestId, request::Lock),
    /// Take note of what this guard says of itself.
    State(RequestId, request::LockState),
    /// Tell the guards of this lease that nothing runs any more, for this client.
    Ended(RequestId, Text),
    /// Tell a client what has become of its lease.
    Tell(RequestId, LeaseRecord),
    /// List the leases for this client.
    List(RequestId),
}

/// Receiver of the reply to a command.
#[derive(Debug)]
pub(crate) enum ReplyTo {
    /// The join with this number.
    Join(u64),
    /// The life cycle, which waits until the members know that this agent comes back.
    Absence,
    /// The life cycle, which waits for the end of the leave.
    Leave,
    /// The client for whom another host is called.
    Exec(RequestId),
    /// The doctor, who calls another agent.
    Doctor(DoctorCall),
    /// The lease with this number, for the packet that gives it back.
    Farewell(WantId),
    /// The survey with this number, which calls this member.
    FanOut(u64, Text),
    /// The part that asks this member whether it has followed.
    Drain(Text),
    /// None: the outcome makes no difference.
    Nobody,
    /// The operator, who asked for a reload of the configuration.
    Reload,
    /// The part that says whether this host takes work.
    Health,
    /// An HTTP client, by its connection.
    Http(u64),
    /// A client.
    Rpc(RequestId, RequestKind),
    /// The log, for a handler's answer to a query: the name of the query and the size of the answer in bytes.
    Script(Text, u64),
}

impl ReplyTo {
    /// Part that gets the news of a call which this waiter has begun.
    pub(crate) fn call_owner(&self) -> Option<CallOwner> {
        match self {
            ReplyTo::Exec(_) => Some(CallOwner::Exec),
            ReplyTo::Doctor(_) => Some(CallOwner::Doctor),
            ReplyTo::FanOut(..) => Some(CallOwner::FanOut),
            ReplyTo::Drain(_) => Some(CallOwner::Drain),
            _ => None,
        }
    }
}

/// Purpose of a call of the doctor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DoctorCall {
    /// Asks the other end of the test with this number, directly or over another member.
    Test(u64),
    /// Shows the agent that began this test that a connection can be made.
    Greeting(u64),
    /// Passes a question on; the answer goes back in this call.
    PassOn(StreamId),
}

/// A request that is not answered yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RequestId {
    pub(crate) conn: u64,
    pub(crate) seq: u64,
}

/// Kind of request that waits for the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestKind {
    /// `event`.
    Event,
    /// `force-leave` or `tags`, whose answer holds only an error.
    Plain,
    /// `query`.
    Query,
    /// `respond`.
    Respond,
    /// `install-key`, `use-key` or `remove-key`.
    KeyChange,
    /// `list-keys`.
    KeyList,
}

/// Origin and purpose of a join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JoinPurpose {
    /// `start_join` of the configuration; a failure ends the agent.
    Start,
    /// `retry_join` of the configuration; it is retried in the background.
    Retry,
    /// An attempt between the first ones of `retry_join`, for hosts that start together. Only its success is told.
    Early,
    /// A check of seeds that may be cut off from this node. Only addresses without a live member are contacted. Unless
    /// the node is alone, only a random part of these is.
    Healing {
        /// Random number that selects the addresses.
        draw: u64,
    },
    /// A client's request.
    Rpc(RequestId),
    /// Multicast discovery.
    Discovery,
}

/// The end of a join.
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
