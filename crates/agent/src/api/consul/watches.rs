//! The blocking queries for what only this agent knows: `event/list`, and `agent/service/ID` with a `hash`.
//!
//! Neither has a topic in the catalog's index, and both work while the agent is partitioned. Invariant: they are compared again
//! only after an event or a change of this host's instances.

use std::collections::{BTreeMap, BTreeSet};

use super::events::Events;
use super::{Sources, local};
use crate::api::http::response::Response;
use crate::cx::Cx;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

#[derive(Debug, Default)]
pub(super) struct Watches {
    /// By their connections, each with its timeout.
    waiting: BTreeMap<u64, (Watch, Instant)>,
    by_timeout: BTreeSet<(Instant, u64)>,
    /// When something has happened that they may wait for.
    changed_at: Option<Instant>,
}

/// A request that may block.
#[derive(Debug)]
pub(super) struct Watch {
    pub(super) subject: Subject,
    pub(super) wait: Duration,
    pub(super) is_pretty: bool,
    pub(super) has_body: bool,
}

/// What it asks for, with the version that its client has.
#[derive(Debug)]
pub(super) enum Subject {
    /// The events with this name, or all if it is empty.
    Events {
        name: Text,
        index: Option<u64>,
    },
    Service {
        id: String,
        hash: Option<Text>,
    },
}

impl Watch {
    /// Whether its client has the present state.
    pub(super) fn is_current(&self, events: &Events, from: &Sources<'_>, cx: &Cx<'_>) -> bool {
        match &self.subject {
            Subject::Events { name, index } => *index == Some(events.index(name)),
            Subject::Service { id, hash: Some(known) } => {
                local::hashed_service(id, from, cx).is_ok_and(|service| *known == *service.hash)
            }
            Subject::Service { hash: None, .. } => false,
        }
    }

    pub(super) fn response(&self, events: &Events, from: &Sources<'_>, cx: &Cx<'_>) -> Response {
        match &self.subject {
            Subject::Events { name, .. } => events.list(name, self.is_pretty),
            Subject::Service { id, .. } => match local::hashed_service(id, from, cx) {
                Ok(service) => service.response(self.is_pretty),
                Err(refusal) => refusal,
            },
        }
    }
}

impl Watches {
    pub(super) fn contains(&self, conn: u64) -> bool {
        self.waiting.contains_key(&conn)
    }

    pub(super) fn insert(&mut self, conn: u64, watch: Watch, now: Instant) {
        let until = now + watch.wait;
        self.by_timeout.insert((until, conn));
        self.waiting.insert(conn, (watch, until));
    }

    pub(super) fn remove(&mut self, conn: u64) -> Option<Watch> {
        let (watch, until) = self.waiting.remove(&conn)?;
        self.by_timeout.remove(&(until, conn));
        Some(watch)
    }

    pub(super) fn on_change(&mut self, now: Instant) {
        if !self.waiting.is_empty() {
            self.changed_at = Some(now);
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.changed_at.or(self.by_timeout.first().map(|(until, _)| *until))
    }

    /// Removes those whose subject has changed or whose time is over.
    pub(super) fn take_due(&mut self, events: &Events, from: &Sources<'_>, cx: &Cx<'_>) -> Vec<(u64, Watch)> {
        let mut due: Vec<u64> =
            self.by_timeout.range(..=(cx.clock.now, u64::MAX)).map(|(_, conn)| *conn).collect();
        if self.changed_at.take().is_some() {
            let outdated = self.waiting.iter().filter(|(_, (watch, _))| !watch.is_current(events, from, cx));
            due.extend(outdated.map(|(conn, _)| *conn));
        }
        due.into_iter().filter_map(|conn| Some((conn, self.remove(conn)?))).collect()
    }
}
