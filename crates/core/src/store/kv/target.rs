//! The replica to which an agent sends its requests: the leader if it answers, or else the most advanced one that does.
//!
//! The choice only affects speed. A replica that wrongly believes that it leads gets no confirmation from a quorum.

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

    pub(super) fn yields_to(&self, other: &Target, now: Instant) -> bool {
        self.host == other.host
            || self.has_waited(SILENT, now)
            || (self.leads, self.applied) < (other.leads, other.applied)
    }

    pub(super) fn is_outdated(&self, now: Instant) -> bool {
        now.since(self.heard_at) >= OUTDATED
    }

    /// Whether there is no reason to look for another one.
    pub(super) fn is_good(&self, now: Instant) -> bool {
        self.leads.is_some() && !self.has_waited(SLOW, now)
    }

    /// How full the store is, if this replica leads and has just said so.
    pub(super) fn usage(&self, now: Instant) -> Option<Usage> {
        (self.leads.is_some() && now.since(self.heard_at) < RECENT).then_some(self.details.usage)
    }

    /// Why a request has had no outcome.
    pub(super) fn failure(&self, now: Instant) -> Error {
        match self.leads {
            _ if now.since(self.heard_at) >= RECENT => Error::Unreachable,
            Some(_) => Error::LeaderStalled,
            None if self.details.follows => Error::LeaderUnreachable,
            None => Error::NoLeader,
        }
    }

    fn has_waited(&self, time: Duration, now: Instant) -> bool {
        self.asked_at.is_some_and(|at| now.since(at) >= time)
    }
}
