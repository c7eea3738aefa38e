//! The requests of `villein drain`. The command and the simulator share them.

use crate::request::{Drain, DrainService, Heed, Request};
use crate::text::Text;

/// What is drained.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// The agent's host.
    Host,
    /// One of its services.
    Service(Text),
    /// The host, until its next boot.
    Shutdown,
}

/// A drain, or the end of one. A client sends [`change`](DrainOrder::change), and if that succeeds,
/// [`barrier`](DrainOrder::barrier).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DrainOrder {
    /// What is drained.
    pub target: Target,
    /// Whether the drain ends.
    pub off: bool,
    /// Time after which it ends by itself; 0 for never.
    pub seconds: u64,
    /// Longest wait for the members.
    pub timeout_ns: u64,
}

impl DrainOrder {
    /// The request that puts the order in force.
    pub fn change(&self) -> Request {
        let (off, seconds) = (self.off, self.seconds);
        match &self.target {
            Target::Host => Request::Drain(Drain { off, seconds }),
            Target::Service(name) => Request::DrainService(DrainService { name: name.clone(), off, seconds }),
            Target::Shutdown => Request::Retire,
        }
    }

    /// The request that waits until all members have applied it.
    pub fn barrier(&self) -> Heed {
        let service = if let Target::Service(name) = &self.target { name.clone() } else { Text::default() };
        // At a shutdown, the end of duties may have to wait for the end of this command.
        let duties = !self.off && self.target == Target::Host;
        Heed { service, work: self.off, duties, timeout: self.timeout_ns }
    }
}
