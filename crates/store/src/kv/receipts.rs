//! The outcomes of recent writes, so that a repeated one gets the same answer.
//!
//! Invariant: no write is applied twice, however late a copy arrives. One whose receipt may be forgotten is not applied.

use super::Ticket;
use crate::digest;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use villein_core::store::kv::{Error, Found, Write};

/// Weight of all receipts, which is enough for a write from each host of the largest cluster many times; and of one.
pub(super) const TOTAL: usize = 8 << 20;
const SINGLE: usize = 64 << 10;

/// Weight of a receipt without its items, and of an agent's record.
const OVERHEAD: usize = 128;

type Receipt = Result<Found, Error>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Receipts {
    /// By run ID.
    agents: BTreeMap<u64, Agent>,
    outcomes: BTreeMap<Ticket, Receipt>,
    weight: usize,
    /// Writes up to this index may be forgotten.
    horizon: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Agent {
    /// The agent waits for no write with a lower number, so those have no receipt.
    floor: u64,
    /// Index of its last write.
    last_write: u64,
}

impl Receipts {
    /// Continues in a new log. A write from before it may have been applied, seen and lost.
    pub(crate) fn restart(&mut self, index: u64) {
        self.horizon = index;
    }

    pub(crate) fn digest(&self, seed: u64) -> u64 {
        digest::of_numbers(&[self.horizon, self.weight as u64, self.outcomes.len() as u64], seed)
    }

    /// Calls `apply` if the entry with this index is the first with its ticket.
    pub(crate) fn once(
        &mut self,
        ticket: Ticket,
        write: &Write,
        index: u64,
        apply: impl FnOnce() -> Receipt,
    ) -> Receipt {
        if let Some(receipt) = self.outcomes.get(&ticket) {
            return receipt.clone();
        }
        // In both cases an earlier copy may have been applied, and its receipt dropped.
        let known_floor = self.agents.get(&ticket.run).map(|agent| agent.floor);
        let began_before_horizon = write.after < self.horizon;
        let is_below_floor = known_floor.is_some_and(|floor| ticket.number < floor);
        if began_before_horizon || is_below_floor {
            return Err(Error::Unknown);
        }

        let floor = known_floor.unwrap_or(0).max(write.floor);
        self.agents.insert(ticket.run, Agent { floor, last_write: index });
        let finished = self.outcomes.extract_if(Ticket { number: floor, ..ticket }.earlier(), |_, _| true);
        let freed = finished.map(|(_, receipt)| weight(&receipt)).sum();

        let outcome = apply();
        let receipt = if weight(&outcome) <= SINGLE { outcome.clone() } else { Err(Error::Unknown) };
        let added = weight(&receipt) + if known_floor.is_none() { OVERHEAD } else { 0 };
        self.weight = self.weight.saturating_sub(freed).saturating_add(added);
        let earlier = self.outcomes.insert(ticket, receipt);
        assert!(earlier.is_none(), "a write is applied once");
        while self.weight > TOTAL {
            self.forget_older_half();
        }
        outcome
    }

    fn forget_older_half(&mut self) {
        let mut indexes: Vec<u64> = self.agents.values().map(|agent| agent.last_write).collect();
        let (_, median, _) = indexes.select_nth_unstable((self.agents.len() - 1) / 2);
        self.horizon = self.horizon.max(*median);
        self.agents.retain(|_, agent| agent.last_write > self.horizon);
        self.outcomes.retain(|ticket, _| self.agents.contains_key(&ticket.run));
        self.weight = self.agents.len() * OVERHEAD + self.outcomes.values().map(weight).sum::<usize>();
    }
}

fn weight(receipt: &Receipt) -> usize {
    OVERHEAD + receipt.as_ref().map_or(0, Found::weight)
}
