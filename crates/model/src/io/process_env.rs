//! The process environment of an agent, which is constant during a run, and the states it reports to its service manager.

use serde::{Deserialize, Serialize};
use villein_core::text::Text;
use villein_core::time::Duration;

/// Environment of an agent's process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessEnv {
    /// Identifies this run of the host's kernel; empty if it is not known.
    pub boot: String,
    /// Path prefix of this agent's files in the runtime directory, which last until reboot: the directory, and a name
    /// that is unique on this machine. Empty if the directory is not usable.
    pub run_files: Text,
    /// Service of systemd that the process belongs to.
    pub service: Option<Service>,
    /// Whether all other processes are killed at the end of this one: it is the first process of a container.
    pub is_first: bool,
}

/// Service of systemd.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    /// Name of its unit.
    pub unit: String,
    /// Whether the unit is one of a user, not of the system.
    pub is_of_user: bool,
}

/// State of this process, for the service manager that started it (`sd_notify(3)`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum ServiceState {
    /// The process has started, or has read its configuration again.
    Ready,
    /// The process begins to read its configuration again.
    Reloading,
    /// The process begins to stop.
    Stopping {
        /// Whether the agent leaves the cluster first.
        leaves: bool,
    },
    /// The service manager should wait at least this long, from now, for the process to end.
    Patience(Duration),
    /// Numbers of the members that the agent knows.
    Members {
        /// Members that are alive, including this one.
        alive: usize,
        /// Members that failed.
        failed: usize,
    },
    /// The agent is working: a keepalive for the watchdog.
    Watchdog,
    /// The process exits because another member has the same name.
    NameLost,
    /// The process begins to stop, and first ends the duties of this host.
    Clearing,
}
