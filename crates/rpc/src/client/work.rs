//! Commands that drain the agent's host and return it to service.

use super::{Client, RpcError};
use crate::drain::AwaitDrain;
use crate::request::{Drain, DrainService, Request};
use crate::response::Finding;
use std::time::Duration;

impl Client {
    /// Drains the agent's host or ends its drain. Returns once the agent has announced the change.
    pub fn drain(&mut self, drain: Drain) -> Result<(), RpcError> {
        self.call_within(&Request::Drain(drain), None)
    }

    /// The same for one service of the host.
    pub fn drain_service(&mut self, drain: DrainService) -> Result<(), RpcError> {
        self.call_within(&Request::DrainService(drain), None)
    }

    /// Waits until all members have applied the host's drain state. Returns what is still blocking at the timeout, and
    /// notes, which are no failure. Those with the weight `note` name readers that the drain has stopped waiting for. See
    /// [`unasked`](crate::drain::unasked) for the others.
    pub fn await_drain(&mut self, barrier: AwaitDrain) -> Result<Vec<Finding>, RpcError> {
        let more = Duration::from_nanos(barrier.timeout);
        self.call_within(
            &Request::AwaitDrain(barrier),
            self.reply_timeout.map(|limit| limit.saturating_add(more)),
        )
    }

    /// Drains the host until its next boot, because the machine is shutting down.
    pub fn retire(&mut self) -> Result<(), RpcError> {
        self.call_within(&Request::Retire, None)
    }
}
