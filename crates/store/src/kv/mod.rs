//! Keys and sessions (store.md 7).
//!
//! `data`, `transaction` and `receipts` are replicated, and read no clock. `service` answers agents, with `watchers`,
//! `outbox` and the leader's `timers`, none of which is replicated.

mod data;
mod outbox;
mod receipts;
mod service;
mod timers;
mod transaction;
mod watchers;

pub(crate) use self::data::Data;
pub(crate) use self::receipts::Receipts;
pub(crate) use self::service::Service;

/// Identifies a question: the run of its agent, and its number there.
pub(crate) type Ticket = (u64, u64);

#[cfg(test)]
mod tests;
