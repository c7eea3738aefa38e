//! Commands that drain the agent's host and return it to service.

use super::{Client, RpcError};
use crate::request::{Drain, DrainService, Heed, Request};
use crate::response::Finding;
use std::time::Duration;

impl Client {
    /// Says whether the agent's host takes work. Returns when the agent has told the cluster.
    pub fn drain(&mut self, drain: Drain) -> Result<(), RpcError> {
        self.call(&Request::Drain(drain), None)
    }

    /// The same for one service of the host.
    pub fn drain_service(&mut self, drain: DrainService) -> Result<(), RpcError> {
        self.call(&Request::DrainService(drain), None)
    }

    /// Waits until all members have followed whether the agent's host takes work. Returns what still hinders that when the
    /// time is over.
    pub fn heed(&mut self, heed: Heed) -> Result<Vec<Finding>, RpcError> {
        let more = Duration::from_nanos(heed.timeout);
        self.call(&Request::Heed(heed), self.reply_timeout.map(|limit| limit.saturating_add(more)))
    }

    /// Says that the machine shuts down: its host takes no work until the next boot.
    pub fn retire(&mut self) -> Result<(), RpcError> {
        self.call(&Request::Retire, None)
    }
}
