//! Commands that drain the agent's host and return it to service.

use super::{Client, RpcError};
use crate::request::{Drain, DrainService, Heed, Request};
use crate::response::Finding;
use std::time::Duration;

impl Client {
    /// Drains the agent's host or ends its drain. Returns once the agent has announced the change.
    pub fn drain(&mut self, drain: Drain) -> Result<(), RpcError> {
        self.call(&Request::Drain(drain), None)
    }

    /// The same for one service of the host.
    pub fn drain_service(&mut self, drain: DrainService) -> Result<(), RpcError> {
        self.call(&Request::DrainService(drain), None)
    }

    /// Waits until all members have applied the host's drain state. Returns what is still blocking at the timeout.
    pub fn heed(&mut self, heed: Heed) -> Result<Vec<Finding>, RpcError> {
        let more = Duration::from_nanos(heed.timeout);
        self.call(&Request::Heed(heed), self.reply_timeout.map(|limit| limit.saturating_add(more)))
    }

    /// Drains the host until its next boot, because the machine is shutting down.
    pub fn retire(&mut self) -> Result<(), RpcError> {
        self.call(&Request::Retire, None)
    }
}
