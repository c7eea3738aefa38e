//! Decides which request of an entry is sent next.
//!
//! Requests wait in lanes: for each place, one for the quick requests and one for the slow ones. The lane with the fewest open
//! requests goes first, so neither a load balancer that drops packets nor a few sites that hang can starve the others.
//!
//! Invariant: at most [`SITE_REQUESTS`] are open, and at most [`SLOW_REQUESTS`] of those were slow the last time.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::site::Place;
use crate::features::health::Trial;
use villein_core::time::Instant;
use villein_model::limits::{SITE_HOSTS, SITE_REQUESTS};

/// Slow requests that are open at a time. The other places stay free for the sites that answer.
const SLOW_REQUESTS: usize = 12;

// A single site never waits: it has a request to its address, one to this host, and one to each host of its duty.
const _: () = assert!(SITE_HOSTS + 2 <= SLOW_REQUESTS && SLOW_REQUESTS < SITE_REQUESTS);

#[derive(Debug, Default)]
pub(super) struct Queue {
    /// No lane is empty.
    waiting: BTreeMap<Lane, BTreeSet<Waiting>>,
    pub(super) open: Vec<Open>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Lane {
    pub(super) place: Place,
    pub(super) is_slow: bool,
}

/// The order of the fields is the order in a lane.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Waiting {
    /// A request that has begun to fail goes first. Otherwise its verdict would take three passes over all sites.
    recent_failures: Reverse<u32>,
    since: Instant,
    site: String,
}

/// A request that has been sent.
#[derive(Debug)]
pub(super) struct Open {
    pub(super) site: String,
    pub(super) lane: Lane,
    pub(super) began: Instant,
    pub(super) trial: Trial,
}

impl Queue {
    /// `recent_failures` are those that have not led to a verdict yet.
    pub(super) fn push(&mut self, site: &str, lane: Lane, recent_failures: u32, now: Instant) {
        let request =
            Waiting { recent_failures: Reverse(recent_failures), since: now, site: site.to_owned() };
        self.waiting.entry(lane).or_default().insert(request);
    }

    /// Takes the site and the lane of the next request, if there is room for it.
    pub(super) fn pop(&mut self) -> Option<(String, Lane)> {
        if self.open.len() >= SITE_REQUESTS {
            return None;
        }

        let admits_slow = self.open.iter().filter(|open| open.lane.is_slow).count() < SLOW_REQUESTS;
        let lanes = self.waiting.iter().filter(|(lane, _)| admits_slow || !lane.is_slow);
        let (lane, _) = lanes.min_by_key(|(lane, waiting)| {
            let open = self.open.iter().filter(|open| open.lane == **lane).count();
            (open, waiting.first().map(|request| request.since))
        })?;

        let lane = lane.clone();
        let waiting = self.waiting.get_mut(&lane).expect("the lane was just found");
        let request = waiting.pop_first().expect("no lane is empty");
        if waiting.is_empty() {
            self.waiting.remove(&lane);
        }
        Some((request.site, lane))
    }

    /// Drops the waiting requests that are no longer wanted.
    pub(super) fn retain(&mut self, is_wanted: impl Fn(&str, &Place) -> bool) {
        self.waiting.retain(|lane, waiting| {
            waiting.retain(|request| is_wanted(&request.site, &lane.place));
            !waiting.is_empty()
        });
    }
}
