//! The list of the records, monitors and operations, and the little that the agent decides across them.

use crate::cx::Cx;
use crate::cx::part::{Input, Part};
use crate::cx::state_file::StateFile;
use crate::features::Features;
use crate::monitor::backends::Backends;
use crate::monitor::local_state::LocalState;
use crate::monitor::sites::Sites;
use crate::ops::alerts::Alerts;
use crate::ops::doctor::Doctor;
use crate::ops::drain::{Consumers, DrainBarrier};
use crate::ops::reload::Reloads;
use crate::ops::security::Security;
use crate::ops::status::StatusCollector;
use crate::ops::why::Why;
use crate::records::catalog_file::CatalogFile;
use crate::records::catch_up::CatchUp;
use crate::records::departures::Departures;
use crate::records::discovery::Discovery;
use crate::records::history_file::StoredHistory;
use crate::records::own_list::OwnList;
use crate::records::queued_departures::QueuedDepartures;
use crate::records::service_events::ServiceEvents;
use crate::records::stored_changes::StoredChanges;
use villein_config::{Settings, Sources};
use villein_core::time::{Instant, earliest};
use villein_model::io::Clock;
use villein_model::service::changes::Change;

/// Generates what is the same for all parts from the list of them. The header names the variables that `peers` may use.
macro_rules! parts {
    (
        new($settings:ident, $sources:ident, $seeds:ident);
        peers($parts:ident, $features:ident);
        $($field:ident: $name:ident = $new:expr, peers: $peers:expr;)+
    ) => {
        /// All parts above the features.
        #[derive(Debug)]
        pub(super) struct Parts {
            $(pub(super) $field: $name,)+
        }

        /// Identifies a part.
        #[derive(Clone, Copy, Debug)]
        pub(super) enum PartId {
            $($name,)+
        }

        impl Parts {
            pub(super) fn new($settings: &Settings, $sources: &Sources, $seeds: &Seeds) -> Parts {
                Parts { $($field: $new,)+ }
            }

            /// Gives one part an input.
            #[inline(always)]
            pub(super) fn send(
                &mut self,
                id: PartId,
                input: Input<'_>,
                $features: &mut Features,
                $sources: &Sources,
                cx: &mut Cx<'_>,
            ) {
                let $parts = self;
                match id {
                    $(PartId::$name => $parts.$field.handle(input, $peers, cx),)+
                }
            }

            /// Gives all parts an input, in the order of the list.
            #[inline(always)]
            pub(super) fn broadcast(&mut self, input: Input<'_>, features: &mut Features, sources: &Sources, cx: &mut Cx<'_>) {
                $(self.send(PartId::$name, input, features, sources, cx);)+
            }

            /// When the first part needs a tick at the latest.
            #[inline]
            pub(super) fn deadline(&self) -> Option<Instant> {
                earliest([self.has_service_events().then_some(Instant::ORIGIN), $(self.$field.deadline(),)+])
            }
        }
    };
}

/// Makes the [`View`](crate::view::View). A method cannot, because its user borrows another part at the same time.
macro_rules! view_of {
    ($parts:expr, $features:expr) => {
        crate::view::View {
            features: $features,
            history: &$parts.history.changes,
            journal: &$parts.history.journal,
            local: &$parts.local,
            departures: &$parts.departures,
            own_list: &$parts.own_list,
            sites: &$parts.sites,
            backends: &$parts.backends,
        }
    };
}

pub(super) use view_of;

// Each part sees what those before it have done with the same input. The drain barrier is last, because it waits for others.
parts! {
    new(settings, sources, seeds);
    peers(parts, features);

    service_events: ServiceEvents = ServiceEvents::default(), peers: ();
    own_list: OwnList = OwnList::default(), peers: ();
    queued_departures: QueuedDepartures = QueuedDepartures::default(),
        peers: (features.handlers.report(), &parts.catalog_file, &mut parts.service_events);
    catch_up: CatchUp = CatchUp::default(), peers: &mut parts.service_events;
    catalog_file: CatalogFile = CatalogFile::default(), peers: &mut parts.service_events;
    security: Security = Security::default(), peers: (sources, view_of!(parts, features));
    history: StoredHistory = StoredHistory::new(settings.node.name.clone()), peers: ();
    discovery: Discovery = Discovery::new(seeds.index), peers: ();
    local: LocalState = LocalState::new(sources), peers: ();
    sites: Sites = Sites::default(), peers: (&*features, &mut parts.history);
    backends: Backends = Backends::default(), peers: features.files.report();
    departures: Departures = Departures::default(), peers: ();
    doctor: Doctor = Doctor::new(seeds.doctor), peers: ();
    why: Why = Why::new(seeds.why), peers: view_of!(parts, features);
    status: StatusCollector = StatusCollector::default(), peers: (&mut parts.doctor, view_of!(parts, features));
    alerts: Alerts = Alerts::default(), peers: (&mut parts.status, view_of!(parts, features));
    stored_changes: StoredChanges = StoredChanges::default(), peers: ();
    reloads: Reloads = Reloads::default(), peers: view_of!(parts, features);
    drain: DrainBarrier = DrainBarrier::default(),
        peers: Consumers {
            features,
            discovery: &mut parts.discovery,
            catalog_file: &mut parts.catalog_file,
            are_changes_stored: parts.stored_changes.are_stored(),
        };
}

/// Seeds for the parts that need randomness.
#[derive(Debug)]
pub(super) struct Seeds {
    pub(super) doctor: [u8; 32],
    pub(super) why: [u8; 32],
    pub(super) index: [u8; 32],
}

impl Parts {
    /// Gives a change of the view of services to the parts that follow it.
    pub(super) fn on_change(&mut self, change: &Change<'_>, is_own: bool, clock: Clock) {
        self.service_events.on_change(change);
        self.alerts.candidates.on_change(change);
        self.drain.on_host_changed(change.name);
        self.sites.on_change(change, self.service_events.is_ready(), clock.now);
        self.discovery.index.on_change(change, clock.unix_seconds);
        if is_own && change.changed.iter().any(|(old, _)| old.is_none()) {
            self.departures.on_own_instance_added();
        }
        // What an agent loads at its start has not changed then.
        if self.service_events.is_ready() {
            self.history.changes.on_change(change, clock.now);
        } else if is_own {
            // Departures usually come from the events, but an agent that has not joined has none for its own list.
            for instance in change.gone() {
                self.departures.on_gone(instance.service().0, change.name, clock.now);
            }
        }
    }

    /// Whether `service-change` events are due. They wait for the files that say what listeners know.
    #[inline]
    pub(super) fn has_service_events(&self) -> bool {
        self.service_events.has_backlog() && self.catch_up.is_read() && self.catalog_file.is_read()
    }

    /// Whether listeners have been told of every instance that there is.
    pub(super) fn has_reported_services(&self) -> bool {
        self.service_events.is_ready() && !self.service_events.has_backlog()
    }

    /// Whether the state files have every instance of which listeners have been told.
    pub(super) fn has_saved_services(&self, cx: &Cx<'_>) -> bool {
        let unsaved = &self.service_events.unsaved;
        unsaved.tags.is_empty()
            && unsaved.lists.is_empty()
            && !self.catalog_file.is_outdated()
            && !self.catch_up.has_lost_changes()
            && !StateFile::Members.is_behind(cx)
            && !StateFile::Catalog.is_behind(cx)
    }
}
