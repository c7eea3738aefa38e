//! Errands: work that one part of the agent leaves for another.
//!
//! The agent carries them out in order before its next input, so no part calls another one.

use crate::cx::fanout::Survey;
use crate::cx::ids::CallOwner;
use crate::model::drain::Drained;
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
pub(crate) enum Errand {
    /// Give the node a command; the reply goes to the waiter.
    Command(Waiter, Command),
    /// Resolve and contact these addresses.
    Join { purpose: Purpose, texts: Vec<Text>, replay: bool },
    /// Handle the end of a join.
    JoinEnded(Ended),
    /// Change the tags of this node, after writing them to the tags file if there is one. The reply goes to the waiter.
    ChangeTags(Waiter, TagChange),
    /// Do something about the work of this host.
    Work(WorkErrand),
    /// Have another host run a command for this client.
    Exec(Ticket, request::Exec),
    /// End the command of this client, or give its lease back.
    Stop(Ticket),
    /// Tell a client what its command printed, or how it ended. More follows in the call, if there is one, when the
    /// client has room.
    TellExec(Ticket, Vec<ExecRecord>, Option<StreamId>),
    /// Ask for the next part of an output.
    GoOnExec(StreamId),
    /// Forget the commands and leases of a client that has disconnected.
    Forget(u64),
    /// Do something about leases.
    Lease(LeaseErrand),
    /// Say whether the cluster is well.
    Status(StatusErrand),
    /// Tell a client what was found out for it.
    TellFound(Ticket, Body),
    /// Find out why this node was called failed, for this client.
    Why(Ticket, Text),
    /// Ask other agents.
    Survey(Box<Survey>),
    /// Give the answers of other agents to the part that has asked.
    Surveyed(Box<Survey>),
    /// Write the next changed file.
    KeepNext,
    /// Give the waiter this reply to a command that was not sent to the node.
    Reply(Waiter, Reply),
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
    LeaveFor(Ticket),
    /// Ask for more time for all leases, because the agent may end soon.
    Extend,
    /// Do the last things, and end the process with this status.
    Close(u8),
    /// End the duties of this host before the agent ends, or leave them to the next agent.
    Depart(Departure),
    /// End all work that needs the cluster, because the agent goes.
    Withdraw,
    /// Answer the client whose leave is over.
    Left(Ticket, Result<(), String>),
}

/// Work about whether this host takes work.
#[derive(Clone, Debug)]
pub(crate) enum WorkErrand {
    /// Drain it, or end that, and answer the client.
    Drain(Ticket, Option<Drained>),
    /// The same for one of its services.
    DrainService(Ticket, Text, Option<Drained>),
    /// Tell the client why that is not possible.
    Refuse(Ticket, String),
    /// Take it out until the next boot, and answer the client.
    Retire(Ticket),
    /// Answer the client when all members have followed.
    Heed(Ticket, request::Heed),
}

/// Work about leases.
#[derive(Debug)]
pub(crate) enum LeaseErrand {
    /// Get a lease for this client.
    Lock(Ticket, request::Lock),
    /// Take note of what this guard says of itself.
    State(Ticket, request::LockState),
    /// Tell the guards of this lease that nothing runs any more, for this client.
    Ended(Ticket, Text),
    /// Tell a client what has become of its lease.
    Tell(Ticket, LeaseRecord),
    /// List the leases for this client.
    List(Ticket),
}

/// Receiver of the reply to a command.
#[derive(Debug)]
pub(crate) enum Waiter {
    /// The join with this number.
    Join(u64),
    /// The life cycle, which waits until the members know that this agent comes back.
    Absence,
    /// The life cycle, which waits for the end of the leave.
    Leave,
    /// The client for whom another host is called.
    Exec(Ticket),
    /// The doctor, who calls another agent.
    Doctor(DoctorCall),
    /// The lease with this number, for the packet that gives it back.
    Farewell(WantId),
    /// The survey with this number, which calls this member.
    Survey(u64, Text),
    /// The part that asks this member whether it has followed.
    Heed(Text),
    /// None: the outcome makes no difference.
    Nobody,
    /// The operator, who asked for a reload of the configuration.
    Reload,
    /// The part that says whether this host takes work.
    Work,
    /// An HTTP client, by its connection.
    Http(u64),
    /// A client.
    Rpc(Ticket, RequestKind),
    /// The log, for a handler's answer to a query: the name of the query and the size of the answer in bytes.
    Script(Text, u64),
}

impl Waiter {
    /// Part that gets the news of a call which this waiter has begun.
    pub(crate) fn call_owner(&self) -> Option<CallOwner> {
        match self {
            Waiter::Exec(_) => Some(CallOwner::Exec),
            Waiter::Doctor(_) => Some(CallOwner::Doctor),
            Waiter::Survey(..) => Some(CallOwner::Survey),
            Waiter::Heed(_) => Some(CallOwner::Heed),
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
pub(crate) struct Ticket {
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
pub(crate) enum Purpose {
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
    Rpc(Ticket),
    /// Multicast discovery.
    Discovery,
}

/// The end of a join.
#[derive(Debug)]
pub(crate) struct Ended {
    pub(crate) purpose: Purpose,
    /// Number of addresses that answered, or the error text of agent.md 5.3.
    pub(crate) result: Result<usize, String>,
    /// Addresses, as they were written, at which a node answered.
    pub(crate) reached: Vec<Text>,
    /// Whether there were others, at which none did.
    pub(crate) missed: bool,
    /// Whether this node itself had no room for the attempt.
    pub(crate) refused: bool,
}
