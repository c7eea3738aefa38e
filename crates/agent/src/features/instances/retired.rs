//! The services that this host declares as removed on purpose, so that no `status` reports them as vanished.
//!
//! Invariant: a declaration ends as soon as the service is found to have an instance, so it never hides a later outage.

use std::collections::BTreeMap;

use crate::cx::Cx;
use crate::cx::effect::{Effect, ListPart};
use crate::limits::CATALOG_SEARCH;
use villein_core::time::{Duration, Instant};
use villein_model::marker::Marker;
use villein_model::service::retirement::Retirement;

/// Services that one host can declare as removed on purpose, and for how long: a little longer than others miss them.
const RETIRED: (usize, Duration) = (128, Duration::from_mins(11));

/// By the name in lower case, each with the uptime at which it began.
pub(super) type Declarations = BTreeMap<String, (Retirement, Duration)>;

#[derive(Debug, Default)]
pub(super) struct Retired {
    pub(super) all: Declarations,
    next_search: Instant,
}

/// The earliest time to search the whole catalog again.
pub(super) fn next_search(cx: &Cx<'_>) -> Instant {
    cx.clock.now + CATALOG_SEARCH.0 + CATALOG_SEARCH.1 * cx.lists.total().instances as u32
}

impl Retired {
    pub(super) fn restore(&mut self, mut stored: Declarations, cx: &mut Cx<'_>) {
        stored.retain(|name, (_, since)| {
            villein_model::service::is_name(name.as_bytes()) && *since <= cx.uptime()
        });
        self.all = stored;
        if !self.all.is_empty() {
            self.announce(cx);
        }
    }

    pub(super) fn add(&mut self, service: &str, kind: Retirement, cx: &mut Cx<'_>) {
        self.all.insert(service.to_ascii_lowercase(), (kind, cx.uptime()));
        if self.all.len() > RETIRED.0 {
            let oldest = self.all.iter().min_by_key(|(_, (_, since))| since).map(|(name, _)| name.clone());
            self.all.remove(&oldest.unwrap_or_default());
        }
        self.announce(cx);
    }

    /// Ends a declaration at once. The search of the catalog could miss a registration that is soon removed again.
    pub(super) fn remove(&mut self, service: &str, cx: &mut Cx<'_>) {
        if self.all.remove(&service.to_ascii_lowercase()).is_some() {
            self.announce(cx);
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        (!self.all.is_empty()).then_some(self.next_search)
    }

    /// Returns whether a declaration has ended.
    pub(super) fn on_tick(&mut self, cx: &mut Cx<'_>) -> bool {
        if self.deadline().is_none_or(|due| due > cx.clock.now) {
            return false;
        }
        self.next_search = next_search(cx);
        let is_offered =
            |name: &str| cx.stale_services().is_none() && cx.services.counts().get(name).is_some();
        let before = self.all.len();
        self.all.retain(|name, (_, since)| match cx.uptime().saturating_sub(*since) {
            // The view may still have the instance that has just been stopped.
            age if age < CATALOG_SEARCH.0 => true,
            age => age < RETIRED.1 && !is_offered(name),
        });
        if self.all.len() < before {
            self.announce(cx);
        }
        self.all.len() < before
    }

    fn announce(&self, cx: &mut Cx<'_>) {
        let markers =
            self.all.iter().map(|(name, (why, _))| Marker::Retired { service: name.clone(), why: *why });
        cx.emit(Effect::Announce(ListPart::Retired(markers.collect())));
    }
}
