//! What happens to this host's duties and leases when its agent exits.
//!
//! On a restart the jobs keep running: their leases are renewed, and the voter saves its grants. Otherwise the jobs are
//! stopped first, and the agent renews the leases meanwhile. Invariant: the agent waits at most [`CLEARING`], or
//! [`CLEARING_STUCK`] for a guard that cannot stop its job. Jobs that may still be running then are logged, and their leases
//! expire.

use std::collections::{BTreeMap, BTreeSet};

use super::Duties;
use crate::cx::Cx;
use villein_core::note::Level;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_core::{election, lease};
use villein_model::shutdown::{Departure, Ending};
use villein_model::text::escape;
use villein_rpc::response::LeaseRecord;

/// Longest time that a stopping agent waits for the jobs under its leases. Large databases need minutes to stop; a
/// shutdown of the host must not hang for ever.
const CLEARING: Duration = Duration::from_mins(10);

/// Time for which a stopping agent waits for jobs that cannot be stopped. Most reasons are over by then, or stay.
const CLEARING_STUCK: Duration = Duration::from_mins(1);

/// End of the agent, as far as its duties are concerned.
#[derive(Debug)]
pub(super) struct Shutdown {
    /// Time at which the agent waits no longer.
    until: Instant,
    /// Leases whose work cannot be ended, and since when.
    stuck: BTreeMap<Text, Instant>,
    /// Time of the last look.
    looked: Instant,
    is_over: bool,
}

impl Duties {
    /// Asks for more time for all leases: the agent may end soon.
    pub(super) fn extend(&mut self, cx: &mut Cx<'_>) {
        self.drive(lease::Input::Extend, cx);
        self.drive_elections(election::Input::Extend, cx);
    }

    /// Ends all that is done under leases, or leaves it to the next agent: this one is about to end.
    pub(super) fn depart(&mut self, Departure { ending, spares_others }: Departure, cx: &mut Cx<'_>) {
        // Without a run directory the next agent would not find the guards.
        let goes_on =
            ending == Ending::Restart && spares_others && !cx.settings.process_env.run_files.is_empty();
        let (until, looked) = (cx.clock.now + CLEARING, cx.clock.now);
        self.shutdown = Some(Shutdown { until, stuck: BTreeMap::new(), looked, is_over: goes_on });
        self.drive_elections(election::Input::Leave, cx);
        if goes_on {
            return self.supervisor.leave();
        }
        self.supervisor.stop(cx);
        for client in self.clients.values() {
            super::notify(&mut self.states, client, LeaseRecord::End(super::STOPS.into()), cx);
        }
        self.poll_shutdown(cx);
    }

    /// Does the last things before the agent ends. From now on this voter answers nobody, so that what it writes down is
    /// all that it has granted.
    pub(super) fn close(&mut self, cx: &mut Cx<'_>) {
        self.extend(cx);
        self.leaders.close(cx);
        if let Some(memory) = self.leases.take().and_then(lease::Leases::memory) {
            self.storage.leave(&memory, cx);
        }
    }

    /// Whether the agent has been told to end, and need not wait for anything here.
    pub(super) fn is_stopped(&self) -> bool {
        self.shutdown.as_ref().is_some_and(|clearing| clearing.is_over) && !self.leaders.is_announcing()
    }

    /// Time at which the agent stops waiting for something.
    pub(super) fn shutdown_deadline(&self) -> Option<Instant> {
        let clearing = self.shutdown.as_ref().filter(|clearing| !clearing.is_over)?;
        let given_up = clearing.stuck.values().map(|since| *since + CLEARING_STUCK);
        given_up.filter(|at| *at > clearing.looked).chain([clearing.until]).min()
    }

    /// Looks whether something may still run.
    pub(super) fn poll_shutdown(&mut self, cx: &mut Cx<'_>) {
        let now = cx.clock.now;
        let Some(clearing) = self.shutdown.as_mut().filter(|clearing| !clearing.is_over) else { return };
        let held = self.clients.values().filter(|client| client.held.is_some()).map(|client| &client.name);
        let left: BTreeSet<Text> = held.chain(self.supervisor.left()).cloned().collect();
        let stuck: BTreeSet<&Text> = self.guards.stuck().collect();
        clearing.stuck.retain(|name, _| stuck.contains(name));
        for name in stuck {
            clearing.stuck.entry(name.clone()).or_insert(now);
        }
        clearing.looked = now;
        let is_given_up =
            |name: &Text| clearing.stuck.get(name).is_some_and(|since| *since + CLEARING_STUCK <= now);
        clearing.is_over = clearing.until <= now || left.iter().all(is_given_up);
        if clearing.is_over && !left.is_empty() {
            let names: Vec<_> = left.iter().map(|name| escape::line(name)).collect();
            let text =
                format!("may still be running on this host: {}; the lease will expire", names.join(", "));
            cx.log(Level::Err, "agent", &text);
        }
    }
}
