//! What can happen in a world with leases.

use super::faults::Fault;
use villein_core::lease::{Receipt, WantId};
use villein_core::time::Duration;
use villein_guard::{GuardInput, Job};
use villein_rpc::response::LeaseRecord;

/// Something that happens at its time.
#[derive(Clone, Debug)]
pub(super) enum Scheduled {
    Packet {
        from: usize,
        to: usize,
        bytes: Vec<u8>,
    },
    Alarm(usize),
    Saved {
        host: usize,
        life: u64,
        bound: u64,
    },
    SavedTime {
        host: usize,
        life: u64,
        time: Duration,
    },
    Want {
        host: usize,
        life: u64,
        goal: usize,
    },
    GiveBack {
        host: usize,
        life: u64,
        id: WantId,
    },
    Ended {
        host: usize,
        receipt: Receipt,
    },
    Kill {
        host: usize,
        has_power: bool,
        loses_disk: bool,
    },
    Start(usize),
    Pause(usize),
    Resume(usize),
    /// The operator changes the list of a host, or of all of them once nobody votes by the old one.
    Configure {
        host: usize,
        list: usize,
    },
    ChangeList,
    /// A fault strikes the processes of these hosts, one bit for each.
    Strike(Fault, u32),
    /// Something may change in the kernel of this host, whether or not its processes run.
    Kernel(usize),
    StartGuard(usize),
    Guard {
        host: usize,
        id: u64,
        news: Box<News>,
    },
}

/// News for a guard.
#[derive(Clone, Debug)]
pub(super) enum News {
    Input(GuardInput),
    /// The agent answers this request.
    Record(WantId, LeaseRecord),
    /// The process with this number ends with this status.
    Ended(Job, u64, u8),
}

impl Scheduled {
    /// The host whose agent handles it; one that stands still does so later.
    pub(super) fn of(&self) -> Option<usize> {
        match self {
            Scheduled::Packet { to: host, .. }
            | Scheduled::StartGuard(host)
            | Scheduled::Guard { host, .. }
            | Scheduled::Alarm(host)
            | Scheduled::Saved { host, .. }
            | Scheduled::SavedTime { host, .. }
            | Scheduled::Want { host, .. }
            | Scheduled::GiveBack { host, .. }
            | Scheduled::Ended { host, .. }
            | Scheduled::Configure { host, .. } => Some(*host),
            _ => None,
        }
    }
}
