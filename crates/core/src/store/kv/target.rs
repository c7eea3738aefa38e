//! The replica to which an agent sends its requests: the leader if it answers, or else the most advanced one that does. While all
//! requests may be stale, it is the agent's favourite if that is current, so that the voters share the load.
//!
//! The choice only affects speed and staleness. A replica that wrongly believes that it leads gets no confirmation from a quorum.

use super::message::{Answers, ReplicaDetails};
use super::request::{Error, Usage};
use crate::text::Text;
use crate::time::{Duration, Instant};

/// Wait for an answer after which all replicas are asked who leads, and after which any of them is a better choice.
const SLOW: Duration = Duration::from_millis(200);
const SILENT: Duration = Duration::from_millis(700);

/// Age of the last answer from which on it explains no failure. An agent that waits asks at least once a second.
const RECENT: Duration = Duration::from_secs(2);

/// Age of the last answer from which on nothing is sent on its basis.
const OUTDATED: Duration = Duration::from_secs(5);

/// Which replicas can serve the open requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Need {
    #[default]
    Leader,
    Current,
}

#[derive(Debug)]
pub(super) struct Target {
    pub(super) host: Text,
    pub(super) leads: Option<u64>,
    pub(super) applied: u64,
    pub(super) details: ReplicaDetails,
    heard_at: Instant,
    /// The first message since then.
    pub(super) asked_at: Option<Instant>,
}

impl Target {
    pub(super) fn new(host: &Text, answers: &Answers, now: Instant) -> Target {
        Target {
            host: host.clone(),
            leads: answers.leads,
            applied: answers.applied,
            details: answers.details,
            heard_at: now,
            asked_at: None,
        }
    }

    pub(super) fn yields_to(
        &self,
        other: &Target,
        need: Need,
        favourite: Option<&Text>,
        now: Instant,
    ) -> bool {
        let is_better = match need {
            Need::Current if self.serves(need) => other.serves(need) && Some(&other.host) == favourite,
            Need::Current if other.serves(need) => true,
            Need::Current | Need::Leader => (self.leads, self.applied) < (other.leads, other.applied),
        };
        self.host == other.host || self.has_waited(SILENT, now) || is_better
    }

    pub(super) fn serves(&self, need: Need) -> bool {
        self.leads.is_some() || need == Need::Current && self.details.is_current
    }

    pub(super) fn is_outdated(&self, now: Instant) -> bool {
        now.since(self.heard_at) >= OUTDATED
    }

    /// Whether there is no reason to look for another one.
    pub(super) fn is_good(&self, need: Need, now: Instant) -> bool {
        self.serves(need) && !self.has_waited(SLOW, now)
    }

    /// How full the store is, if this replica leads and has just said so.
    pub(super) fn usage(&self, now: Instant) -> Option<Usage> {
        (self.leads.is_some() && now.since(self.heard_at) < RECENT).then_some(self.details.usage)
    }

    /// Why a request has had no outcome.
    pub(super) fn failure(&self, need: Need, now: Instant) -> Error {
        match self.leads {
            _ if now.since(self.heard_at) >= RECENT => Error::Unreachable,
            _ if need == Need::Current && self.serves(need) => Error::Undelivered,
            Some(_) => Error::LeaderStalled,
            None if self.details.follows => Error::LeaderUnreachable,
            None => Error::NoLeader,
        }
    }

    fn has_waited(&self, time: Duration, now: Instant) -> bool {
        self.asked_at.is_some_and(|at| now.since(at) >= time)
    }
}
