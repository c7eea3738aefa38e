//! What an agent and the guard of a duty or a job exchange beyond the lease: settings, orders and the guard's status.
//!
//! A guard outlives upgrades of its agent, so these values travel as JSON. Invariant: fields are only added,
//! each with a default.

use super::{Nanos, Wishes};
use crate::entry::http_check::HttpCheck;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use villein_core::text::Text;
use villein_model::floating::AddressGroup;
use villein_model::io::tls::Validity;
use villein_model::jobs::Outcome;
use villein_rpc::Request;
use villein_rpc::duties::GuardReport;
use villein_rpc::jobs::JobReport;

/// The variable with a guard's [`DutySpec`].
pub const DUTY: &str = "VILLEIN_GUARD_DUTY";

/// The [`GuardStatus::revision`] of a guard that knows all settings and orders here.
pub const REVISION: u32 = 2;

/// What the guard of a duty gets at its start, in addition to its [`GuardSpec`](super::GuardSpec).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct DutySpec {
    /// Fingerprint of the keys that cannot change while the work runs.
    pub work: u64,
    /// Whether there is no `run` and no `start`.
    pub has_no_command: bool,
    /// Whether the duty has `"quorum": false`.
    pub has_no_quorum: bool,
    /// The addresses and routes.
    pub group: AddressGroup,
    /// The first settings.
    pub settings: GuardSettings,
}

impl DutySpec {
    /// Reads the value of [`DUTY`].
    pub fn decode(value: &[u8]) -> Option<DutySpec> {
        serde_json::from_slice(value).ok()
    }
}

/// The settings that can change while the work runs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[expect(missing_docs, reason = "most fields are the keys of a duty")]
pub struct GuardSettings {
    /// Fingerprint of all keys. The agent recognises an outdated guard by it.
    pub fingerprint: u64,
    pub priority: i32,
    pub take_back: bool,
    pub take_back_after: Option<Nanos>,
    pub grace: Nanos,
    pub ends_in: Nanos,
    pub check: Option<CheckMethod>,
    pub leader_check: Option<CheckMethod>,
    pub every: Nanos,
    pub timeout: Nanos,
    pub failures: u32,
    pub successes: u32,
    pub may_fail: bool,
    pub standby: Option<CheckMethod>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub start_after_overlap: bool,
}

impl GuardSettings {
    /// The settings of `villein lock`, which has one interval for its check, and acts on each result.
    pub fn of_lock(wishes: &Wishes, check: &[u8]) -> GuardSettings {
        let every = wishes.check.unwrap_or_default();
        GuardSettings {
            take_back: wishes.takes_back,
            grace: wishes.grace,
            ends_in: wishes.ends_in,
            check: wishes.check.map(|_| CheckMethod::Command(check.to_vec())),
            every,
            timeout: every,
            ..GuardSettings::default()
        }
    }
}

/// How a guard runs a check.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variant describes its fields")]
pub enum CheckMethod {
    /// A command line that must succeed.
    Command(Vec<u8>),
    /// A TCP connection. For HTTP, `request` is sent on it, and `http` evaluates the response.
    Connect { host: String, port: u16, request: String, http: Option<HttpCheck>, tls: Option<Tls> },
}

/// How a check verifies its server.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Tls {
    /// The name or address that the certificate must have.
    pub name: String,
    /// Whether any certificate will do.
    pub skip_verify: bool,
}

/// An order of the agent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum GuardOrder {
    /// Use these settings from now on.
    Configure(Box<GuardSettings>),
    /// An operator moves the duty to this host.
    Claim,
    /// Whether to find out if another host answers for the addresses. Like the next two, only for a duty without a quorum.
    Probe(bool),
    /// Another host leads too, and goes on. Remove the addresses without waiting for the commands.
    Yield,
    /// Announce the addresses again.
    Announce,
    /// The leader has changed. If another host leads, find out whether its addresses answer.
    Observe(bool),
    /// These terms of other hosts have ended.
    Ended(Vec<EndedTerm>),
    /// An operator has reloaded the agent, and may have repaired a command that has failed.
    Reloaded,
    /// Send the status again, to show that the guard runs.
    Ping,
    /// The answer to a [`RunReport`].
    Run(RunOrder),
}

/// What the guard of a job says of its run: after each change, and to each new agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunReport {
    /// The fencing token of its lease.
    pub lease: u64,
    pub stage: RunStage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunStage {
    /// It has the lease, and waits for [`RunOrder::Start`] or [`RunOrder::Skip`].
    Claiming,
    Running,
    /// Nothing runs any more. It waits for [`RunOrder::Stored`].
    Ended(Outcome),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunOrder {
    /// The store has the claim.
    Start,
    /// No run is due, or this host takes none.
    Skip,
    /// The store has the outcome.
    Stored,
}

impl RunReport {
    /// The request that reports it for the job of this name.
    pub fn request(self, name: Text) -> Request {
        Request::JobReport(JobReport { name, report: encode(&self).into() })
    }
}

/// A term without a quorum that its host no longer claims.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedTerm {
    /// The number of the term.
    pub number: u64,
    /// Whether its `stop` is known to have finished. A host that has crashed runs it when it returns.
    pub has_stopped: bool,
}

/// What a guard reports in addition to its `lock-state`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GuardStatus {
    /// See [`DutySpec::work`]. It is 0 for `hold-address`, which only reports conflicts.
    pub work: u64,
    /// Whether the work needs no time to stop, and so continues until just before the lease expires.
    pub stops_at_once: bool,
    /// Whether the guard requests or holds the lease because of [`GuardOrder::Claim`].
    pub is_claimed: bool,
    /// Why the guard gives up the lease, unless the agent has asked for that.
    pub release_reason: Option<String>,
    /// How a check with `may_fail` fails.
    pub degraded: Option<String>,
    /// The addresses for which another host answers, with its MAC address.
    pub conflicts: Vec<(IpAddr, [u8; 6])>,
    /// The same for one address that this host does not hold, during [`GuardOrder::Probe`].
    pub occupied: Option<(IpAddr, [u8; 6])>,
    /// See [`DutySpec::has_no_quorum`].
    pub has_no_quorum: bool,
    /// Number of grants and renewals that the guard has read, which shows that it runs.
    pub grants: Option<u64>,
    /// Says which settings and orders the guard knows.
    pub revision: u32,
    /// The addresses that have stopped answering, during [`GuardOrder::Observe`].
    pub unreachable: Vec<IpAddr>,
    /// The number of the lease under which the work has finished starting.
    pub started: Option<u64>,
    /// The runs of a check with `may_fail` that have passed since its last failure.
    #[serde(skip_serializing_if = "is_zero")]
    pub passes: u32,
    /// Of the certificates that its checks have seen, the one that expires first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate: Option<Validity>,
    /// Whether it reports a failure only because it waits before it preempts again.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub only_awaits_retry: bool,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_zero(count: &u32) -> bool {
    *count == 0
}

impl GuardStatus {
    /// Whether the guard knows all settings and orders. Any other one keeps its lease, and is replaced when its settings change.
    pub fn is_current(&self) -> bool {
        self.revision >= REVISION
    }

    /// The request that reports this for a duty.
    pub fn request(&self, name: Text) -> Request {
        Request::GuardReport(GuardReport { name, status: encode(self).into() })
    }
}

/// The JSON form of one of these values.
pub fn encode(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("it has no map")
}
