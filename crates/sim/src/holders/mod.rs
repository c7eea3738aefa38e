//! The hosts that hold leases, for every kind of world: what they rely on, and whether the voters stand behind that.
//!
//! The rule *a quorum's grants outlast each lease* says that the voters which are free to give a live lease's slot to a rival
//! never form a quorum. It needs no rival, so it finds a lost grant even if nobody asks at that moment. Each world knows its
//! own quorums; this module says which voters are free.

#[cfg(feature = "store")]
pub(crate) mod guard;

use crate::host::Drift;
use villein_core::lease::{Leases, grant_end, grants_free_slots};
use villein_core::time::{Duration, Instant};

/// A lease on the slowest clock ends exactly with its grant on the fastest, and each conversion rounds by a nanosecond.
const ROUNDING: Duration = Duration::from_nanos(10);

/// A lease that a host relies on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Claim<'a> {
    pub(crate) name: &'a [u8],
    pub(crate) holder: &'a [u8],
    pub(crate) token: u64,
    /// Its end, in the time of the world.
    pub(crate) until: Instant,
}

impl Claim<'_> {
    pub(crate) fn is_live(&self, now: Instant) -> bool {
        now + ROUNDING < self.until
    }

    /// Whether this voter could grant the slot to a rival before the lease ends. One that abstains is judged afterwards,
    /// because it may still hear of the lease.
    pub(crate) fn leaves_free(&self, voter: &Leases, drift: Drift, now: Instant) -> bool {
        let end = grant_end(voter, self.name, self.holder, self.token);
        let is_bound = end.is_some_and(|end| drift.world(end) + ROUNDING >= self.until);
        !is_bound && grants_free_slots(voter, drift.local(now))
    }

    /// Describes a violation of the rule.
    pub(crate) fn lapse(&self, now: Instant) -> String {
        let [name, holder] = [self.name, self.holder].map(String::from_utf8_lossy);
        let left = self.until.since(now);
        format!("{holder} relies on '{name}' for {left:.3?} more, but a quorum is not bound for that long")
    }
}
