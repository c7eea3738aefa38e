//! Messages between two agents, for `exec`, `doctor`, `why`, `status`, leases and the drain barrier.
//!
//! The encoding is postcard, which is positional: new variants go last, and a new field needs a new message or a [`trailer`].

pub mod trailer;

use crate::alerts::Exchange;
use crate::exposure::Exposure;
use crate::expulsion::Progress;
use crate::io::{ChildStatus, raw};
use crate::leaders::Term;
use crate::outages::Outages;
use crate::problem::{Acceptance, Problem, ReleasedProblem};
use crate::report_codec::Entry;
use crate::report_details::ReportDetails;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use villein_core::election::Advert;
use villein_core::text::Text;
use villein_core::wire::native;

/// A message in a call.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum PeerMessage<'a> {
    /// Run this command. The first message of the agent that asks.
    Run(#[serde(borrow)] Request<'a>),
    /// End the command.
    Stop,
    /// Send the next part of the output.
    Continue,
    /// The command is not run, for this reason.
    Refused(&'a str),
    /// A part of the output. Without an end, more follows when the agent that asks says so.
    Output {
        /// Pieces in their order.
        #[serde(borrow)]
        pieces: Vec<Piece<'a>>,
        /// How the command ended, if this is all of its output.
        end: Option<ChildStatus>,
    },
    /// Test the network between the two agents, and say what is wrong on your side.
    Examine(#[serde(borrow)] Examine<'a>),
    /// Pass a question on to this node, and its answer back.
    PassOn {
        /// Name of the node.
        node: &'a [u8],
        /// The question.
        question: Examine<'a>,
    },
    /// The answer to such a question.
    Examined(Examined),
    /// Shows that a connection can be made, for the test with this number.
    Greet(u64),
    /// A message about leases, in a datagram.
    Lease {
        /// Name of the node that sends it.
        from: &'a [u8],
        /// The message (`villein_core::lease`).
        #[serde(serialize_with = "raw")]
        message: &'a [u8],
    },
    /// Neither sent nor answered. It keeps the positions of the later messages.
    ListLeases,
    /// The answer to [`ListDuties`](PeerMessage::ListDuties) from a node that does not vote.
    Leases(Option<KnownLeases>),
    /// Say what you saw and heard of failures of this node.
    Recall {
        /// Name of the node.
        node: &'a [u8],
    },
    /// The answer to such a question.
    Recalled(Recalled),
    /// Say when your files and your names have followed what this node says of its work.
    /// A [`trailer::DrainScope`] follows.
    AwaitDrain {
        /// Name of the node.
        node: &'a [u8],
        /// Why it is out of service; `None` if it is in service.
        out: Option<&'a [u8]>,
        /// The tag with its services.
        services: Option<&'a [u8]>,
    },
    /// What still hinders that; `None` when it is done.
    DrainProgress(Option<&'a str>),
    /// Duties of a host, in a datagram to a voter.
    Offers {
        /// Name of the host.
        from: &'a [u8],
        /// Checksum of all its offers. Datagrams with the same one add up.
        sum: u32,
        /// Some of them.
        offers: Vec<Offer>,
    },
    /// Tell what you know of leases and offers, as a voter.
    ListDuties,
    /// The answer of a voter, with the host of each offer. Other nodes answer with [`Leases`](PeerMessage::Leases).
    Duties(KnownLeases, Vec<(Text, Offer)>),
    /// Say what is wrong on your host.
    Report {
        /// Whether the state of all checks, files and duties is wanted too.
        has_details: bool,
    },
    /// The answer to that.
    Reported(Box<ReleasedReport>),
    /// A request of the catalog, or its response.
    Catalog(#[serde(serialize_with = "raw")] &'a [u8]),
    /// Asks for the failed hosts and vanished services. Only for members whose report has a digest of them as its trailer.
    ListOutages,
    /// The answer to that.
    Outages(Outages),
    /// Terms of duties: changes in a datagram, or all in a call and in its answer.
    Terms(Vec<Term>),
    /// The digest of all terms that this member knows, in a datagram.
    TermsDigest { from: &'a [u8], digest: u32 },
    /// Asks this member to take over a duty.
    Claim { node: &'a [u8], duty: &'a [u8] },
    /// The answer: the seconds that the leader may take to stop, or why the member is no standby.
    Claimed(Result<u32, String>),
    /// A message about the store that fits no datagram. A receiver without room for more hangs up.
    Store(#[serde(serialize_with = "raw")] &'a [u8]),
    /// So many more bytes of such messages have arrived.
    StoreAck(usize),
    /// The command runs only with a signature that covers this nonce. Only for callers that [can sign](trailer::can_sign).
    Challenge([u8; 32]),
    /// The answer to that (exec.md 3).
    Proof(#[serde(serialize_with = "raw")] &'a [u8]),
    /// Say how far you are in replacing the key.
    AskReplacement,
    /// The answer to that, and whether this host is a voter that cannot grant a lease yet.
    Replacement(Progress, bool),
    /// The alerts of one notifying host, and in the answer those of the other. Only for members with the same handlers.
    Alerts(Box<Exchange>),
    /// The state of a host in the election of a duty, in a datagram. Like the next one, only for members that offer that duty
    /// without a quorum.
    Advert { from: &'a [u8], duty: &'a [u8], advert: Advert },
    /// This host offers the duty with a quorum, or has ceased to.
    QuorumOffer { from: &'a [u8], duty: &'a [u8], is_withdrawn: bool },
    /// Asks whether this duty has finished starting. A host that [cannot report that](trailer::reports_start) hangs up.
    AskStarted(&'a [u8]),
    /// The answer: the number of the lease under which it has.
    Started(Option<u64>),
    /// Asks this node what is exposed on its host.
    Audit { node: &'a [u8] },
    /// The answer to that.
    Audited(Vec<Exposure>),
    /// Connect to these backends now, if your files list them. Only for members whose report says that they probe backends.
    ProbeBackends(Vec<SocketAddr>),
    /// The answer: those that have not accepted a connection.
    UnreachableBackends(Vec<SocketAddr>),
}

/// A duty in the configuration of a host, or a lock that is stuck there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    pub name: Text,
    /// Why the host cannot do it or end it; empty if it can.
    pub why: Text,
    /// Whether the host keeps it until an operator helps.
    pub is_stuck: bool,
}

/// Knowledge of a voter about all leases.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownLeases {
    /// Fingerprint of its list of voters.
    pub list: u64,
    /// Whether it has just started and does not vote yet.
    pub abstains: bool,
    pub leases: Vec<KnownLease>,
}

/// Knowledge of a voter about a lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownLease {
    pub name: Text,
    /// Holders, each with the number of its lease and the seconds since it began.
    pub holders: Vec<(Text, u64, u64)>,
    /// Hosts that wait, the next one first.
    pub waiting: Vec<Text>,
}

/// Observations of an agent about a node's failures.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recalled {
    /// Number of times that the node was marked as failed in the last day.
    pub failures: u32,
    /// Names of nodes, what they saw, and how many milliseconds ago.
    pub traces: Vec<(Vec<u8>, Observation, u64)>,
}

/// Something that a node sees of a member, or hears of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Observation {
    /// The last packet from it.
    Heard,
    /// It answers no pings, over other members neither, and makes no connection.
    Silent,
    /// Its host says that nothing listens at its address.
    Refusing,
    /// It answers over TCP only.
    OnlyTcp,
    /// It answers only over other members.
    Relayed,
    /// Gossip says that the node suspects it; only that node knows the evidence.
    Accused,
    /// Another member's state says that it is gone.
    Told,
    /// The node marks it as failed.
    CalledFailed,
    /// It says itself that it is there.
    Back,
}

impl Observation {
    /// Whether the node suspects the member or marks it as failed.
    pub fn accuses(self) -> bool {
        matches!(
            self,
            Observation::Silent
                | Observation::Refusing
                | Observation::Accused
                | Observation::Told
                | Observation::CalledFailed
        )
    }

    /// Whether the node found it out itself.
    pub fn is_found(self) -> bool {
        matches!(
            self,
            Observation::Silent | Observation::Refusing | Observation::OnlyTcp | Observation::Relayed
        )
    }

    /// Word for programs.
    pub fn kind(self) -> &'static str {
        match self {
            Observation::Heard => "heard",
            Observation::Silent => "silent",
            Observation::Refusing => "refusing",
            Observation::OnlyTcp => "only-tcp",
            Observation::Relayed => "relayed",
            Observation::Accused => "accused",
            Observation::Told => "told",
            Observation::CalledFailed => "failed",
            Observation::Back => "back",
        }
    }

    /// Rest of a sentence that begins with the name of the node.
    pub fn describe(self) -> &'static str {
        match self {
            Observation::Heard => "received the last packet from it",
            Observation::Silent => "suspected it: no response to direct, indirect or TCP pings",
            Observation::Refusing => "suspected it: its host is up, but the gossip port is closed",
            Observation::OnlyTcp => "reached it over TCP, but not over UDP",
            Observation::Relayed => "reached it only through other members",
            Observation::Accused => "suspected it",
            Observation::Told => "learned from another member that it was down",
            Observation::CalledFailed => "marked it as failed",
            Observation::Back => "announced that it was alive",
        }
    }
}

/// Question of an agent that looks for what is wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Examine<'a> {
    /// Name of the node that is asked.
    pub node: &'a [u8],
    /// Name of the node that asks, and is to get packets too.
    pub from: &'a [u8],
    /// Number of the test, which its packets carry.
    pub test: u64,
}

/// How a test is run. It follows [`PeerMessage::Examine`] as a [`trailer`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExamKind {
    /// Counts lost packets, at a pace that suits a slow link even if many members are tested at once.
    #[default]
    Slow,
    /// Counts lost packets while an operator waits.
    Fast,
    /// Finds only what is blocked. The pace is slow, but the first packets that arrive are enough.
    Reachability,
}

/// Test results of the other agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Examined {
    /// Packets that arrived, and the address from which they came.
    pub got: Got,
    /// Why no connection could be made to the agent that asks.
    pub unconnected: Option<String>,
    /// Time of day there, in seconds since 1970.
    pub unix_seconds: i64,
    /// Faults of its own host, each with the remedy.
    pub own: Vec<(String, String)>,
}

/// Packets of a test that have arrived.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Got {
    pub small: u8,
    pub large: u8,
    /// Highest number of a small packet that has arrived. So many were sent at least.
    pub last: u8,
    pub from: Option<SocketAddr>,
}

/// A command that another agent is to run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Request<'a> {
    /// Name of the node that is meant; another one may have its address now.
    pub node: &'a [u8],
    /// Name of the node that asks.
    pub from: &'a [u8],
    /// User who asks, as the client says.
    pub user: &'a [u8],
    /// The program and its arguments.
    pub command: Vec<&'a [u8]>,
    /// Standard input of the command.
    #[serde(serialize_with = "raw")]
    pub input: &'a [u8],
}

/// Successive bytes of an output.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Piece<'a> {
    /// Whether they belong to standard error.
    pub is_error: bool,
    /// Bytes before these that were left out.
    pub skipped: u64,
    #[serde(serialize_with = "raw")]
    pub bytes: &'a [u8],
}

impl PeerMessage<'_> {
    pub fn encode(&self) -> Box<[u8]> {
        let mut bytes = Vec::new();
        native::append(self, &mut bytes);
        bytes.into()
    }

    /// Decodes a message; `None` if it is none that this release knows.
    pub fn decode(bytes: &[u8]) -> Option<PeerMessage<'_>> {
        postcard::from_bytes(bytes).ok()
    }
}

/// The report of an agent about its host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostReport {
    pub version: String,
    /// Its time of day, in seconds since 1970.
    pub unix_seconds: i64,
    pub problems: Vec<Problem>,
    /// The warnings that it accepts for the whole cluster.
    pub accepted: Vec<Acceptance>,
    /// For how long its agent has run; `None` if that is unknown, or more than a day.
    pub uptime_seconds: Option<u64>,
    /// Seconds since it was drained.
    pub drained: Option<u64>,
    /// The same for each of its services that is drained.
    pub drained_services: Vec<(String, u64)>,
    /// Its knowledge as a voter, and the offers of hosts.
    pub voter: Option<(KnownLeases, Vec<(Text, Offer)>)>,
    pub details: ReportDetails,
}

/// The part of a [`HostReport`] that its message carries. The rest travels in the [`trailer`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleasedReport {
    version: String,
    unix_seconds: i64,
    pub problems: Vec<ReleasedProblem>,
    drained: Option<u64>,
    drained_services: Vec<(String, u64)>,
    pub voter: Option<(KnownLeases, Vec<(Text, Offer)>)>,
    details: Vec<Entry>,
}
