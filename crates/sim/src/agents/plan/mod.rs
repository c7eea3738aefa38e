//! What a seed decides before a world runs: its hosts, and the operations on them.

mod aims;
mod draw;
mod features;
mod jobs;
mod operation;
mod saved;

pub use self::features::{Features, KeyChange, Payload, Reloads, Template};
pub(super) use self::features::{KEY_HOLDERS, MIRRORED, SECRETS, TWIN_PORTS, TWINS};
pub(super) use self::jobs::SKEW;
pub use self::jobs::Zones;
pub(super) use self::operation::Kind;
pub use self::operation::Operation;

use super::incident::Incident;
use super::planted::Fault;
use super::rules::Rule;
use crate::network::HostId;
use crate::seed::Seed;
use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use std::fmt;
use villein_core::time::{Duration, Instant};

/// Time of the first operation. The cluster has formed by then.
pub(super) const FIRST_STEP: Instant = Instant::from_nanos(8_000_000_000);

/// The first hosts vote, offer the duty, and are the addresses that all join.
pub(super) const VOTERS: u32 = 3;

/// The service of containers, and of most registrations.
pub(super) const APP: &str = "app";

/// A registered service that no generated file names.
pub(super) const BATCH: &str = "batch";

/// Containers, and registrations, that a host may have.
pub(super) const SLOTS: u8 = 3;

/// Further slots of registrations: an application that repeats a registration with a TTL, one that reports to a TTL check,
/// and the instance of [`BATCH`].
pub const RENEWING: u8 = SLOTS;
pub const REPORTING: u8 = SLOTS + 1;
pub(super) const BATCH_SLOT: u8 = SLOTS + 2;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Plan {
    pub seed: Seed,
    pub roles: Vec<Role>,
    /// `at_least` of the generated files.
    pub at_least: usize,
    pub has_duty: bool,
    /// Set if the cluster is encrypted, and has had `villein init`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<Store>,
    /// Whether hosts have Docker, and load balancers a file for the service [`APP`].
    pub has_instances: bool,
    /// Whether the script of `exec` drains and restarts the web service. Otherwise it only takes time.
    pub deploy_drains: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incident: Option<Incident>,
    #[serde(default)]
    pub features: Features,
    #[serde(default)]
    pub ending: Ending,
    #[serde(skip)]
    pub steps: Vec<Step>,
    #[serde(skip)]
    pub planted: Option<Fault>,
    /// The only rule that is checked, so that no other one can hide it; `None` for all.
    #[serde(skip)]
    pub only_rule: Option<Rule>,
    /// Whether the world records the settings and commands that it uses.
    #[serde(skip)]
    pub records_usage: bool,
}

/// How long a world goes on after its last operation. Quiet time costs as much to simulate as any other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
pub enum Ending {
    /// It ends once it has recovered from its last fault
    Brief,
    /// It first stays quiet, and ends with alerts, restarts, a last drain and its incident
    #[default]
    Full,
}

/// What becomes of the managed voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
pub enum Store {
    /// Any host may vote, clients use keys, and a lost quorum is recovered at the end
    Managed,
    /// Every voter dies for good before the first operation
    Lost,
}

/// What a host is configured for.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Role {
    pub is_proxy: bool,
    pub services: Vec<Service>,
    pub has_check: bool,
    pub has_tags_file: bool,
    /// Whether it has handlers, a client of `/v1/events`, and DNS.
    pub has_listeners: bool,
    /// Whether it serves DNS, HTTP and the Consul API.
    pub has_apis: bool,
    /// Such a host is only a member: it is never drained.
    pub speaks_serf: bool,
    pub readers: Vec<ReaderRole>,
    /// Whether it has the scheduled job, in a world that has one.
    pub has_job: bool,
}

/// Without the alias, serde would borrow the name from its input.
pub(super) type ServiceName = &'static str;

/// A client of the Consul API on a load balancer.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ReaderRole {
    /// `web` or [`APP`].
    #[serde(deserialize_with = "saved::service_name")]
    pub service: ServiceName,
    /// Time between the requests of a poller; `None` for a watcher.
    pub interval: Option<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Service {
    Web,
    Db,
}

/// A host as a whole, or one of its services.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Scope {
    Host,
    Service(Service),
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Step {
    /// Position in the plan before it was shrunk, from 1.
    pub number: usize,
    pub at: Instant,
    pub host: HostId,
    pub operation: Operation,
}

impl Plan {
    /// A plan without operations and optional features.
    pub(super) fn new(seed: Seed, roles: Vec<Role>) -> Plan {
        Plan {
            seed,
            roles,
            at_least: 0,
            has_duty: false,
            store: None,
            has_instances: false,
            deploy_drains: false,
            incident: None,
            features: Features::default(),
            ending: Ending::Full,
            steps: Vec::new(),
            planted: None,
            only_rule: None,
            records_usage: false,
        }
    }

    /// Time at which the last fault is over.
    pub(super) fn faults_end(&self) -> Instant {
        self.steps.iter().map(|step| step.at + step.operation.length()).fold(FIRST_STEP, Instant::max)
    }
}

impl Service {
    pub(super) const ALL: [Service; 2] = [Service::Web, Service::Db];

    pub(super) fn name(self) -> &'static str {
        match self {
            Service::Web => "web",
            Service::Db => "db",
        }
    }

    pub(super) fn port(self) -> u16 {
        match self {
            Service::Web => 80,
            Service::Db => 5432,
        }
    }
}

impl Scope {
    pub(super) const ALL: [Scope; 3] =
        [Scope::Host, Scope::Service(Service::Web), Scope::Service(Service::Db)];

    pub(super) fn covers(self, service: Service) -> bool {
        self == Scope::Host || self == Scope::Service(service)
    }
}

/// Node name of a host.
pub(super) fn name(host: HostId) -> String {
    format!("h{}", host.index())
}

/// The host with this node name.
pub(super) fn host_named(name: &str) -> HostId {
    HostId(name[1..].parse().expect("agents name only the hosts of their world"))
}

/// A point in time as the trace shows it.
pub(super) fn time(at: Instant) -> String {
    format!("{:.3}s", at.since(Instant::ORIGIN).as_secs_f64())
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} #{} {:.1?}", time(self.at), name(self.host), self.number, self.operation)
    }
}
