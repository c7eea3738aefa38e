//! The voters, their quorums, and the durations that follow from the lease time.
//!
//! Invariant: a lease on the slowest allowed clock ends no later than its grant on the fastest one (leases.md 1 and 2).

use super::VoterSet;
use crate::limits;
use crate::text::Text;
use crate::time::Duration;
use std::fmt;
use xxhash_rust::xxh64::xxh64;

/// Percent by which the clocks of two hosts may be too slow or too fast. A time server that corrects a clock lets it run up
/// to 8.3 % faster or slower for a while.
const DRIFT: u32 = 10;

/// Shortest and longest time for which a lease is granted.
pub const TIMES: [Duration; 2] = [Duration::from_secs(1), Duration::from_hours(1)];

/// Settings that all agents must have alike, and the name of this one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Terms {
    pub(super) own: Text,
    /// Sorted by name, so that the order of the configuration means nothing.
    pub(super) voters: Vec<Text>,
    pub(super) time: Duration,
    pub(super) fingerprint: u64,
    /// The fingerprint in each voter's responses. Under a managed list it includes the voter's replica ID.
    pub(super) reply_fingerprints: Vec<u64>,
    /// The new and the old voters. They differ only in a joint list.
    pub(super) sides: [VoterSet; 2],
    /// The index of this host in `voters`, if it votes.
    pub(super) own_index: Option<usize>,
    /// What the next run must share for this one's grants to count: the static list, or the replica ID.
    pub(super) identity: u64,
    pub(super) is_managed: bool,
}

/// Why a list of voters is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TermsError {
    /// There must be 1, 3, 5 or 7 voters, or none.
    Count(usize),
    /// This name is listed twice.
    Twice(Text),
    /// The lease time is outside of [`TIMES`].
    Time(Duration),
}

impl fmt::Display for TermsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TermsError::Count(count) => write!(f, "there must be 1, 3, 5 or 7 voters, not {count}"),
            TermsError::Twice(name) => write!(f, "the voter '{name}' is listed twice"),
            TermsError::Time(time) => write!(f, "the lease time must be between 1 s and 1 h, not {time:?}"),
        }
    }
}

impl std::error::Error for TermsError {}

impl Terms {
    /// Terms under which the agent `own` asks these voters, and votes if it is one of them. All agents have the same
    /// voters and the same lease time. Without voters there are no leases.
    pub fn new(own: Text, mut voters: Vec<Text>, time: Duration) -> Result<Terms, TermsError> {
        voters.sort();
        if let Some(pair) = voters.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(TermsError::Twice(pair[0].clone()));
        }
        let is_even = !voters.is_empty() && voters.len().is_multiple_of(2);
        if is_even || voters.len() > limits::LEASE_VOTERS {
            return Err(TermsError::Count(voters.len()));
        }
        if time < TIMES[0] || time > TIMES[1] {
            return Err(TermsError::Time(time));
        }
        let fingerprint = voters.iter().fold(time.as_nanos() as u64, |sum, name| xxh64(name, sum));
        let all: VoterSet = (1 << voters.len()) - 1;
        Ok(Terms {
            time,
            fingerprint,
            reply_fingerprints: vec![fingerprint; voters.len()],
            sides: [all, all],
            own_index: voters.iter().position(|voter| *voter == own),
            identity: fingerprint,
            is_managed: false,
            own,
            voters,
        })
    }

    /// Fingerprint of the voters and the lease time.
    pub fn list(&self) -> u64 {
        self.fingerprint
    }

    /// Time for which a voter is bound to a lease whose holder needs `ends_in` to end its work, on the voter's clock. It is
    /// not shorter than the lease on any clock that keeps to the allowed drift.
    pub fn grant(&self, ends_in: Duration) -> Duration {
        self.time * (100 + DRIFT) / 100 + ends_in * 5 / 4
    }

    /// Time for which a lease is held, on the holder's clock, beside the time that its work needs to end.
    pub fn hold(&self) -> Duration {
        self.time * (100 - DRIFT) / 100
    }

    /// Whether a grant with this stop time outlasts a lease of this duration, if the voter's clock is as fast as allowed
    /// and the holder's as slow.
    pub(super) fn grant_outlasts(&self, lease: Duration, ends_in: Duration) -> bool {
        // The durations are rounded down to whole nanoseconds.
        let grant = self.grant(ends_in) + Duration::from_nanos(2);
        lease * (100 + DRIFT) <= grant * (100 - DRIFT)
    }

    /// Whether these voters are a majority of both sides. So during a change of voters, a quorum overlaps each quorum of
    /// the list before and of the list after.
    pub(super) fn is_quorum(&self, voters: VoterSet) -> bool {
        self.sides.iter().all(|side| is_majority(voters, *side))
    }

    /// Whether these voters overlap every quorum by being a majority of one side.
    pub(super) fn is_majority_of_either_side(&self, voters: VoterSet) -> bool {
        self.sides.iter().any(|side| is_majority(voters, *side))
    }

    pub(super) fn all(&self) -> VoterSet {
        self.sides[0] | self.sides[1]
    }

    /// Time after which a holder renews. A packet that is lost once does no harm.
    pub(super) fn renewal_interval(&self) -> Duration {
        self.time * 3 / 10
    }

    /// Time after the last extension at which a holder that gets no more time begins to stop.
    pub(super) fn stop_after(&self) -> Duration {
        self.hold().saturating_sub(self.grace())
    }

    /// Time that a holder has to stop before its lease expires, in addition to what its work is known to need.
    pub fn grace(&self) -> Duration {
        self.time * 3 / 10
    }

    /// Time for which a host far back in the queue does not ask.
    pub(super) fn rest(&self) -> Duration {
        self.time * 12
    }

    /// Time after which a voter that has not responded is asked again.
    pub(super) fn resend_interval(&self) -> Duration {
        (self.time / 8).min(Duration::from_millis(250))
    }

    pub(super) fn index_of(&self, name: &[u8]) -> Option<usize> {
        self.voters.iter().position(|voter| voter[..] == *name)
    }

    /// The voter for which a response counts. The name is not enough: a host that was rebuilt has forgotten its grants.
    pub(super) fn index_of_responder(&self, name: &[u8], fingerprint: u64) -> Option<usize> {
        let mut voters = self.voters.iter().zip(&self.reply_fingerprints);
        voters.position(|(voter, expected)| **voter == *name && *expected == fingerprint)
    }

    /// The fingerprint in this host's responses.
    pub(super) fn own_reply_fingerprint(&self) -> u64 {
        self.own_index.map_or(self.fingerprint, |index| self.reply_fingerprints[index])
    }
}

fn is_majority(voters: VoterSet, side: VoterSet) -> bool {
    (voters & side).count_ones() > side.count_ones() / 2
}
