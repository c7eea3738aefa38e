//! Whether this host can use the store, going by what it hears from the voters, and by the outcomes of its clients' requests.

use villein_core::store::Link;
use villein_core::store::kv::{Error, Outcome};
use villein_core::time::{Duration, Instant};

/// Time for which a failed request shows that this host cannot use the store, unless a later one succeeds.
const STORE_FAILURE_MEMORY: Duration = Duration::from_secs(15);

/// Silence of all voters that is a problem. Each announces its list once a minute, and two of those may be lost.
const STORE_UNHEARD: Duration = Duration::from_secs(190);

/// Time within which a host that knows of a store gets its list of voters.
const STORE_UNKNOWN: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub(super) struct Reach {
    /// The last message of a host with a replica, or the start.
    heard_at: Instant,
    failing: Option<Failing>,
}

#[derive(Clone, Copy, Debug)]
struct Failing {
    since: Instant,
    last: Instant,
    error: Error,
    /// A read proves nothing about writes.
    includes_write: bool,
}

/// Why this host cannot use the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// It knows that there is one, but has never got its list of voters.
    NoList,
    Unheard,
    RequestsFail(Error),
}

impl Reach {
    pub(super) fn on_heard(&mut self, now: Instant) {
        self.heard_at = now;
    }

    /// A new list has been committed, so what has failed before is past.
    pub(super) fn on_list(&mut self, now: Instant) {
        *self = Reach { heard_at: now, failing: None };
    }

    pub(super) fn on_outcome(&mut self, outcome: &Outcome, is_read: bool, now: Instant) {
        match outcome {
            Err(
                error @ (Error::Unreachable
                | Error::NoLeader
                | Error::LeaderUnreachable
                | Error::LeaderStalled
                | Error::Undelivered
                | Error::Unknown),
            ) => {
                let earlier = self.recent(now);
                self.failing = Some(Failing {
                    since: earlier.map_or(now, |failing| failing.since),
                    last: now,
                    error: *error,
                    includes_write: !is_read || earlier.is_some_and(|failing| failing.includes_write),
                });
            }
            Err(Error::Conflict(..)) | Ok(_) => {
                self.failing.take_if(|failing| !(is_read && failing.includes_write));
            }
            Err(_) => {}
        }
    }

    fn recent(&self, now: Instant) -> Option<Failing> {
        self.failing.filter(|failing| now.since(failing.last) < STORE_FAILURE_MEMORY)
    }

    /// The obstacle, and since when it is known. A single failure may be the end of an outage that is over.
    pub(super) fn obstacle(&self, link: &Link, now: Instant) -> Option<(Obstacle, Instant)> {
        let silence = now.since(self.heard_at);
        match (link.list(), self.recent(now)) {
            (None, _) if link.allows_static_list() || silence < STORE_UNKNOWN => None,
            (None, _) => Some((Obstacle::NoList, self.heard_at)),
            (Some(_), Some(Failing { since, last, error, .. })) if since < last => {
                Some((Obstacle::RequestsFail(error), since))
            }
            // A replica knows by itself whether it has a leader.
            (Some(_), _) => (link.id().is_none() && silence >= STORE_UNHEARD)
                .then_some((Obstacle::Unheard, self.heard_at)),
        }
    }
}
