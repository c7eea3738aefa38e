//! The requests that the Consul API has refused lately. Many clients swallow errors, so the agent shows them.
//!
//! Invariant: whatever clients send, memory and the log stay bounded.

use std::collections::BTreeSet;

use super::Cx;
use villein_core::note::Level;
use villein_core::time::{Duration, Instant};
use villein_model::limits::PROBLEM_TEXT;
use villein_model::text::escape;
use xxhash_rust::xxh64::xxh64;

/// Kinds of refused requests that `doctor` lists, and for how long.
const REFUSALS: usize = 12;
const REFUSAL_MEMORY: Duration = Duration::from_hours(1);

/// Kinds of refused requests that the log remembers having shown.
const REFUSALS_LOGGED: usize = 1024;

#[derive(Debug, Default)]
pub(crate) struct Refusals {
    /// The latest is last.
    recent: Vec<Refusal>,
    /// Fingerprints of the kinds that the log has.
    logged: BTreeSet<u64>,
}

/// The requests of one client to one route that were refused for one reason.
#[derive(Debug)]
pub(crate) struct Refusal {
    pub(crate) client: String,
    pub(crate) route: String,
    pub(crate) why: String,
    pub(crate) count: u64,
    pub(crate) last: Instant,
}

impl Refusals {
    pub(crate) fn recent(&self, now: Instant) -> impl Iterator<Item = &Refusal> {
        self.recent.iter().filter(move |one| now.since(one.last) < REFUSAL_MEMORY)
    }

    pub(crate) fn record(client: &str, route: &str, why: &str, cx: &mut Cx<'_>) {
        let [client, route, why] = [client, route, why].map(|text| {
            escape::line(&text.as_bytes()[..text.floor_char_boundary(PROBLEM_TEXT)]).into_owned()
        });
        let Refusals { recent, logged } = &mut cx.faults.refusals;
        let known =
            recent.iter().position(|one| (&one.client, &one.route, &one.why) == (&client, &route, &why));
        let count = known.map_or(0, |at| recent.remove(at).count) + 1;
        if recent.len() == REFUSALS {
            // A client with ever new reasons displaces only its own.
            recent.remove(
                recent.iter().position(|one| (&one.client, &one.route) == (&client, &route)).unwrap_or(0),
            );
        }
        let text = format!("the Consul API has refused {route} from {client}: {why}");
        let kind = xxh64(why.as_bytes(), xxh64(route.as_bytes(), 0));
        recent.push(Refusal { client, route, why, count, last: cx.clock.now });
        if logged.len() < REFUSALS_LOGGED && logged.insert(kind) {
            cx.log(Level::Warn, "agent", &text);
        } else if !logged.contains(&kind) {
            cx.log_sparingly("refused request", (Level::Warn, "agent"), &text);
        }
    }
}
