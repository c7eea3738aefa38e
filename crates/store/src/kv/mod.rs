//! Keys and sessions (store.md 7).
//!
//! `data`, `transaction` and `receipts` are replicated, and read no clock. `service` answers agents, with `watchers`,
//! `large_reads`, `outbox` and the leader's `timers`, none of which is replicated.

mod data;
mod large_reads;
mod outbox;
mod receipts;
mod service;
mod timers;
mod transaction;
mod watchers;

pub(crate) use self::data::Data;
pub(crate) use self::receipts::Receipts;
pub(crate) use self::service::{Service, UpgradeRequest, probe};

use serde::{Deserialize, Serialize};

/// Identifies a question of an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Ticket {
    /// The random number that the agent has drawn at its start.
    pub(crate) run: u64,
    /// Counts the questions of that run.
    pub(crate) number: u64,
}

impl Ticket {
    const MIN: Ticket = Ticket { run: 0, number: 0 };
    const MAX: Ticket = Ticket { run: u64::MAX, number: u64::MAX };

    /// The earlier tickets of the same run.
    fn earlier(self) -> std::ops::Range<Ticket> {
        Ticket { number: 0, ..self }..self
    }
}

#[cfg(test)]
mod tests;
