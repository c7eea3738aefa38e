//! Answers the commands that span features, and sends alerts.
//!
//! - `status`, `doctor`, `why`, `config`, `reload` and `drain` (its barrier) answer the commands of those names.
//! - `security` answers `doctor -security`.
//! - `alerts` tells the handlers of `problem` what `status` finds.
//!
//! No feature knows of them. As with features, there is one list ([`Ops`]), which also holds the [records](crate::records). Each
//! part that has timers or a file has `handle(input, cx)` and `deadline()`. The agent routes requests and answers to their
//! owners itself.

pub(crate) mod alerts;
pub(crate) mod config;
pub(crate) mod doctor;
pub(crate) mod drain;
pub(crate) mod reload;
pub(crate) mod security;
pub mod status;
pub mod why;

use self::alerts::Alerts;
use self::doctor::Doctor;
use self::drain::{DrainBarrier, Parts};
use self::reload::Reloads;
use self::security::Security;
use self::status::StatusCollector;
use self::why::Why;
use crate::cx::Cx;
use crate::cx::state_file::StateFile;
use crate::features::Features;
use crate::cx::part::Input;
use crate::monitor::backends::Backends;
use crate::records::catalog_file::CatalogFile;
use crate::records::catch_up::CatchUp;
use crate::records::departures::Departures;
use crate::records::discovery::Discovery;
use crate::records::history::History;
use crate::records::history_file::HistoryFile;
use crate::records::journal::Journal;
use crate::monitor::local_state::LocalState;
use crate::records::own_list::OwnList;
use crate::records::queued_departures::QueuedDepartures;
use crate::records::service_events::ServiceEvents;
use crate::monitor::sites::Sites;
use crate::records::stored_changes::StoredChanges;
use villein_config::{Settings, Sources};
use villein_core::time::{Instant, earliest};
use villein_model::io::Clock;
use villein_model::service::changes::Change;

/// All operations and records.
#[derive(Debug)]
pub(crate) struct Ops {
    pub(crate) alerts: Alerts,
    pub(crate) catch_up: CatchUp,
    pub(crate) catalog_file: CatalogFile,
    pub(crate) doctor: Doctor,
    pub(crate) security: Security,
    pub(crate) history_file: HistoryFile,
    pub(crate) discovery: Discovery,
    pub(crate) local: LocalState,
    pub(crate) drain: DrainBarrier,
    pub(crate) reloads: Reloads,
    pub(crate) sites: Sites,
    pub(crate) backends: Backends,
    pub(crate) departures: Departures,
    pub(crate) queued_departures: QueuedDepartures,
    pub(crate) stored_changes: StoredChanges,

    pub(crate) status: StatusCollector,
    // These only answer requests, or record what they are given.
    pub(crate) why: Why,
    pub(crate) service_events: ServiceEvents,
    pub(crate) own_list: OwnList,
    pub(crate) history: History,
    pub(crate) journal: Journal,
}

/// Seeds for the operations that need randomness.
#[derive(Debug)]
pub(crate) struct Seeds {
    pub(crate) doctor: [u8; 32],
    pub(crate) why: [u8; 32],
    pub(crate) index: [u8; 32],
}

/// Makes the [`View`](crate::view::View). A method cannot, because its user borrows another operation at the same time.
macro_rules! view_of {
    ($ops:expr, $features:expr) => {
        crate::view::View {
            features: $features,
            history: &$ops.history,
            journal: &$ops.journal,
            local: &$ops.local,
            departures: &$ops.departures,
            own_list: &$ops.own_list,
            sites: &$ops.sites,
            backends: &$ops.backends,
        }
    };
}

pub(crate) use view_of;

impl Ops {
    pub(crate) fn new(settings: &Settings, sources: &Sources, seeds: &Seeds) -> Ops {
        Ops {
            alerts: Alerts::default(),
            catch_up: CatchUp::default(),
            catalog_file: CatalogFile::default(),
            doctor: Doctor::new(seeds.doctor),
            security: Security::default(),
            history_file: HistoryFile::default(),
            discovery: Discovery::new(seeds.index),
            local: LocalState::new(sources),
            drain: DrainBarrier::default(),
            reloads: Reloads::default(),
            sites: Sites::default(),
            backends: Backends::default(),
            status: StatusCollector::default(),
            why: Why::new(seeds.why),
            service_events: ServiceEvents::default(),
            own_list: OwnList::default(),
            history: History::default(),
            journal: Journal::new(settings.node.name.clone()),
            departures: Departures::default(),
            queued_departures: QueuedDepartures::default(),
            stored_changes: StoredChanges::default(),
        }
    }

    /// Gives all operations an input, each with the other parts that it works on.
    #[inline]
    pub(crate) fn handle(&mut self, input: Input, features: &mut Features, cx: &mut Cx<'_>) {
        if input == Input::Tick {
            let is_urgent = self.catalog_file.is_urgent() || self.service_events.unsaved.is_urgent();
            self.queued_departures.on_tick(features.handlers.report(), is_urgent, cx);
            self.service_events.unsaved.must_wait = !self.queued_departures.are_safe();
        }
        self.catch_up.handle(input, &mut self.service_events, cx);
        self.catalog_file.handle(input, &mut self.service_events, cx);
        self.security.handle(input, cx);
        self.history_file.handle(input, &self.history, &self.journal, cx);
        self.discovery.handle(input, cx);
        self.local.handle(input, cx);
        self.sites.handle(input, features, cx);
        self.backends.handle(input, features.files.report(), cx);
        self.departures.handle(input, cx);
        self.status.handle(input, &mut self.doctor, view_of!(self, features), cx);
        self.alerts.handle(input, &mut self.status, view_of!(self, features), cx);
        self.stored_changes.handle(input, cx);
        self.reloads.handle(input, view_of!(self, features), cx);
        let mut parts = Parts {
            features,
            discovery: &mut self.discovery,
            catalog_file: &mut self.catalog_file,
            are_changes_stored: self.stored_changes.are_stored(),
        };
        self.drain.handle(input, &mut parts, cx);
    }

    /// An input of the agent has been handled, and the features have not had their ticks yet.
    #[inline]
    pub(crate) fn before_ticks(&mut self, features: &Features, cx: &mut Cx<'_>) {
        self.doctor.on_tick(view_of!(self, features), cx);
    }

    /// Gives a change of the view of services to the operations that follow it.
    pub(crate) fn on_change(&mut self, change: &Change<'_>, is_own: bool, clock: Clock) {
        self.service_events.on_change(change);
        self.alerts.candidates.on_change(change);
        self.drain.on_host_changed(change.name);
        self.discovery.index.on_change(change, clock.unix_seconds);
        if is_own && change.changed.iter().any(|(old, _)| old.is_none()) {
            self.departures.on_own_instance_added();
        }
        // What an agent loads at its start has not changed then.
        if self.service_events.is_ready() {
            self.history.on_change(change, clock.now);
        } else if is_own {
            // Departures usually come from the events, but an agent that has not joined has none for its own list.
            let is_late = self.is_catching_up(clock.now);
            for instance in change.gone() {
                self.departures.on_gone(instance.service().0, change.name, is_late, clock.now);
            }
        }
    }

    /// Whether an instance that is found gone now may have gone long ago, while this agent was absent.
    pub(crate) fn is_catching_up(&self, now: Instant) -> bool {
        self.departures.is_catching_up(self.service_events.has_past(), now)
    }

    /// Whether `service-change` events are due. They wait for the files that say what listeners know.
    #[inline]
    pub(crate) fn has_service_events(&self) -> bool {
        self.service_events.has_backlog() && self.catch_up.is_read() && self.catalog_file.is_read()
    }

    /// Whether listeners have been told of every instance that there is.
    pub(crate) fn has_reported_services(&self) -> bool {
        self.service_events.is_ready() && !self.service_events.has_backlog()
    }

    /// Whether the state files have every instance of which listeners have been told.
    pub(crate) fn has_saved_services(&self, cx: &Cx<'_>) -> bool {
        let unsaved = &self.service_events.unsaved;
        unsaved.tags.is_empty()
            && unsaved.lists.is_empty()
            && !self.catalog_file.is_outdated()
            && !self.catch_up.has_lost_changes()
            && !StateFile::Members.is_behind(cx)
            && !StateFile::Catalog.is_behind(cx)
    }

    /// When the first operation needs a tick at the latest.
    #[inline]
    pub(crate) fn deadline(&self) -> Option<Instant> {
        earliest([
            self.has_service_events().then_some(Instant::ORIGIN),
            self.catalog_file.deadline(),
            self.doctor.deadline(),
            self.security.deadline(),
            self.history_file.deadline(&self.history),
            self.local.deadline(),
            self.sites.deadline(),
            self.backends.deadline(),
            self.departures.deadline(),
            self.queued_departures.deadline(),
            self.stored_changes.deadline(),
            self.status.deadline(),
            self.alerts.deadline(),
            self.drain.deadline(),
            self.reloads.deadline(),
        ])
    }
}
