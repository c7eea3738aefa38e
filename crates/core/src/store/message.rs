//! Messages between agents about the store (store.md 6).
//!
//! Each carries the version of its sender's list, so any contact shows who is behind. All may be lost, repeated or reordered.

use super::kv::{self, Answers, Asks};
use super::list::{ListVersion, ReplicaId, VoterList};
use super::pipe::{Status, UnownedLog};
use super::{Leadership, LogVersion, Observation, appended};
use crate::lease::managed::LeaseStatus;
use crate::limits;
use crate::text::Text;
use crate::time::Duration;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Envelope {
    pub from: Text,
    pub version: Option<ListVersion>,
    pub body: Body,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Body {
    /// Only the version. A receiver with a newer list sends it.
    Hello,
    List(
        VoterList,
        #[serde(deserialize_with = "appended::or_default", skip_serializing_if = "appended::is_default")]
        Leadership,
    ),
    /// From one replica to another.
    Log(Text),
    /// From the log's leader, which gets a `HostReport`.
    Poll(Poll),
    HostReport(HostReport),
    /// From the agent that runs `init` or `recover`, with the number of that command.
    ReportRequest(u64),
    ReportResponse(u64, HostReport),
    /// Has the agent with this run ID begin a new log with this list.
    Found(u64, VoterList),
    /// To the log's leader, with the number of the command.
    Request(u64, Request),
    Response(u64, Result<Progress, Refusal>),
    /// About keys and sessions: from any agent to a replica, and back.
    Asks(Asks),
    Answers(Answers),
    /// Has an agent that reports a divergence forget it. It answers like a `ReportRequest`.
    Dismiss(u64),
    /// Only to an agent that [takes parts](Asks::takes_parts).
    Part(Part),
}

/// A piece of the encoding of [`Answers`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// The same number in all parts of one message.
    pub message: u64,
    pub index: u8,
    pub count: u8,
    pub bytes: Text,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Poll {
    /// The receiver is to run a replica.
    pub invites: bool,
    /// The receiver wants to give up its vote, but has no successor.
    pub keeps: bool,
}

/// What an agent reports of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostReport {
    /// A random number that the agent draws when it starts.
    pub run: u64,
    /// The replica ID and the list that are on its disk.
    pub id: Option<ReplicaId>,
    pub stored: Option<ListVersion>,
    /// The fingerprint of that list, if its voter uses it too.
    pub confirms: Option<u64>,
    /// Set while that replica runs.
    pub replica: Option<Status>,
    pub lease_status: LeaseStatus,
    pub is_eligible: bool,
    /// The host is not expected back after a shutdown.
    pub is_ephemeral: bool,
    /// It is drained or about to exit, so it should not lead.
    pub yields: bool,
    /// It takes part in an `init` or a recovery, or has traces of an earlier store. Release 0.5 founds no log then.
    pub is_founding: bool,
    /// When it first knew of the store, in seconds since 1970.
    pub since: i64,
    /// Set until it knows of a store.
    pub static_list: Option<StaticList>,
    #[serde(deserialize_with = "appended::or_default", skip_serializing_if = "appended::is_default")]
    pub details: HostDetails,
}

/// The default is right for release 0.5, which sends none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostDetails {
    /// The highest version of the log that its release supports.
    pub supports: LogVersion,
    /// It reports a divergence, or would after a restart.
    pub has_divergence: bool,
    /// Its host is shutting down, or its agent is leaving.
    pub is_departing: bool,
    /// It sets [`HostReport::is_founding`] only for the two fields below.
    pub consents_to_recovery: bool,
    /// The store that its join token names, until it has a list.
    pub token_store: Option<u64>,
    pub unowned_log: Option<Box<UnownedLog>>,
    /// It has not finished the migration to encryption.
    pub accepts_plaintext: bool,
}

/// The settings `lease_voters`, sorted, and `lease_time`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StaticList {
    pub voters: Vec<Text>,
    pub lease_time: Duration,
}

/// What an operator asks of the log's leader. Repeating one changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    Describe,
    /// Sets the voters, sorted by name. Without names the leader chooses three.
    Pin(Vec<Text>),
    /// Replaces a voter now. If no host can, there are fewer voters afterwards.
    Evict(Text),
    /// Asks for the [`Margin`] without the sender, which is in maintenance. Release 0.5 ignores this and the following ones.
    Margin,
    /// The same before the maintenance begins. For a few seconds, the leader acts as if it had.
    Reserve(Intent),
    /// Ends such a reservation.
    Release,
}

/// What a host is about to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Intent {
    /// That does not concern its vote. The reservation only orders it among the others.
    DrainServices,
    Drain,
    Leave,
}

/// How the quorum fares without one host, and without all others that are in maintenance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Margin {
    Holds,
    /// It will hold once a vote is handed over, or once a voter that has just started is ready.
    Pending,
    /// It needs this host, and no other can take the vote.
    Needed,
}

/// What only the log's leader knows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The replicas that do not answer, and for how long.
    pub silent: Vec<(ReplicaId, Duration)>,
    pub step: Option<Step>,
    #[serde(deserialize_with = "appended::or_default", skip_serializing_if = "appended::is_default")]
    pub details: ProgressDetails,
}

/// The default is right for release 0.5, which sends none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProgressDetails {
    pub log_version: LogVersion,
    /// Set if the request has asked for it.
    pub margin: Option<Margin>,
    /// For a reservation, the hosts that have an earlier one.
    pub earlier: Vec<Text>,
    /// Set in the answer to [`Request::Describe`].
    pub observation: Option<Box<Observation>>,
}

/// What a change of voters waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// These hosts, to catch up and end their abstention.
    Preparing(Vec<Text>),
    /// These old voters, to confirm the list.
    Confirming(Vec<Text>),
    /// Earlier grants, which end after this time.
    Expiring(Duration),
}

/// Why a command has changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    NoStore,
    /// This host has a token of a store that it has not reached.
    Invited,
    /// This host cannot vote.
    Ineligible(Text),
    /// These hosts do not answer.
    Unreachable(Vec<Text>),
    /// These two hosts have different static lists.
    ListsDiffer(Text, Text),
    /// This host takes part in another `init` or recovery.
    Busy(Text),
    /// The replica to evict still answers.
    Answers(Text),
    /// There is nothing to recover.
    HasQuorum,
    /// The voters are not 1, 3, 5 or 7 different names.
    Count,
    /// These hosts have not stored a dismissal. Others may have.
    Unsaved(Vec<Text>),
    /// This host has a log without an owner, which an `init` would pass over.
    UnownedLog(Text),
    /// This host has the token of a store that no member knows.
    LostStore(Text),
    /// This host has not finished the migration to encryption.
    AcceptsPlaintext(Text),
    /// Only so many members are eligible. It is never sent.
    TooFew(usize),
    /// This host has reported no log that a recovery could continue. It is never sent.
    NoCopy(Text),
}

impl Envelope {
    /// Returns `None` for a message that is malformed or beyond the limits.
    pub fn decode(bytes: &[u8]) -> Option<Envelope> {
        let envelope: Envelope = postcard::from_bytes(bytes).ok()?;
        let is_valid = match &envelope.body {
            Body::List(_, Leadership::Held(observation)) if !observation.is_valid() => false,
            Body::List(list, _) => list.is_valid() && envelope.version == Some(list.version),
            Body::Found(_, list) => list.is_valid(),
            Body::Part(Part { index, count, bytes, .. }) => {
                index < count
                    && usize::from(*count) <= kv::limits::PARTS
                    && bytes.len() <= kv::limits::DATAGRAM
            }
            Body::HostReport(report) | Body::ReportResponse(_, report) => {
                let has_valid_log = report.details.unowned_log.as_ref().is_none_or(|log| log.is_valid());
                report.lease_status.is_valid() && report.id != Some(0) && has_valid_log
            }
            _ => true,
        };
        (is_valid && envelope.from.len() <= limits::NAME).then_some(envelope)
    }
}
