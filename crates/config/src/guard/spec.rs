//! The parameters of a guard, given at its start by the agent for a duty or a job, or by the foreground process of `villein lock`.
//!
//! The name of the lease and the command are on its command line, where people look for them. The rest is one record in its
//! environment, which other users cannot read. Both ends are the same binary, so the record needs no version.

use super::{Nanos, Wishes};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde::{Deserialize, Serialize};
use villein_core::text::Text;
use villein_core::wire::native;
use villein_rpc::request::{Lock, Resume};
use villein_rpc::response::Held;

/// First argument of a guard. The name of the lease follows, and then the command if there is one.
pub const GUARD: &str = "lock-guard";

/// The environment variable with the [`GuardSpec`].
pub const ORDER: &str = "VILLEIN_GUARD_ORDER";

/// The parameters of a guard. It holds a token, so it has no `Debug`.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct GuardSpec {
    /// Fingerprint of the duty as configured; 0 for `villein lock`.
    pub duty: u64,
    /// Whether to stop what a dead guard has left, and nothing more.
    pub only_clears: bool,
    /// Whether to wait until the lease is available.
    pub waits: bool,
    /// Whether nothing is logged when another host has the lease.
    pub is_quiet: bool,
    /// Whether a holder of lower priority is preempted.
    pub takes_back: bool,
    /// Number of hosts that may hold the lease together.
    pub at_most: u8,
    /// Of the hosts that wait, those with the highest priority come first.
    pub priority: i32,
    /// Command line that begins what the lease is for, instead of a command that runs all the time.
    pub start: Option<Text>,
    /// Command line that ends it.
    pub stop: Option<Text>,
    /// Command line that must succeed before it begins.
    pub fence: Option<Text>,
    /// Command line that fails where this host must not hold the lease.
    pub check: Option<Text>,
    /// Time between two checks, and the longest time for each.
    pub check_interval: Nanos,
    /// Time between SIGTERM and SIGKILL.
    pub grace: Nanos,
    /// Time by which the lease is longer, because what runs under it needs that to stop.
    pub ends_in: Nanos,
    /// Shortest time for which the lease is kept.
    pub at_least: Nanos,
    /// File that is there while nothing of the duty runs.
    pub mark: Option<Text>,
    /// Beginning of the paths of files that need not outlive the boot.
    pub folder: Option<Text>,
    /// Address of the agent, unless the environment names it.
    pub rpc_addr: Option<Text>,
    /// Token for the agent, unless the environment has it.
    pub token: Option<Text>,
    /// Descriptor of a file in which the front keeps the lease for the next guard.
    pub notes: Option<i32>,
    /// Descriptor of the pipe from the front.
    pub front: Option<i32>,
    /// Whether this is a run of a scheduled job.
    pub is_job: bool,
    /// Time after which the command of a job is stopped.
    pub timeout: Option<Nanos>,
    /// The user who runs that command; `None` for the guard's own.
    pub user: Option<Text>,
}

impl GuardSpec {
    /// Value of [`ORDER`].
    pub fn encode(&self) -> String {
        let mut bytes = Vec::new();
        native::append(self, &mut bytes);
        BASE64_STANDARD.encode(bytes)
    }

    /// Reads that value.
    pub fn decode(value: &[u8]) -> Option<GuardSpec> {
        postcard::from_bytes(&BASE64_STANDARD.decode(value).ok()?).ok()
    }

    /// The part that the guard decides with.
    pub fn wishes(&self) -> Wishes {
        let GuardSpec { only_clears, waits, is_quiet, takes_back, grace, ends_in, at_least, .. } = *self;
        Wishes {
            is_duty: self.duty != 0,
            is_job: self.is_job,
            timeout: self.timeout,
            has_stop: self.stop.is_some(),
            has_fence: self.fence.is_some(),
            serves: self.start.is_some(),
            check: self.check.as_ref().map(|_| self.check_interval),
            only_clears,
            waits,
            is_quiet,
            takes_back,
            grace,
            ends_in,
            at_least,
        }
    }

    /// The part of a request that continues this lease with the next agent.
    pub fn resume(held: &Held) -> Resume {
        let Held { number, life, place, ballot, until, .. } = *held;
        Resume { number, life, place, ballot, until, voters: held.voters.clone() }
    }

    /// Request for the lease of this name.
    pub fn request(&self, name: Text) -> Lock {
        let GuardSpec { at_most, priority, takes_back: take_back, waits: wait, ends_in, duty, .. } = *self;
        Lock { name, at_most, priority, take_back, wait, ends_in, duty, resume: None }
    }
}
