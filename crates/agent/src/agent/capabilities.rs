//! What the driver of an agent can do. Only a program that builds its agent with [`Agent::new`](super::Agent::new), or the
//! recording of an earlier release, lacks anything.
//!
//! Features and operations never see this value: the agent lowers their limits, and withholds inputs and actions.

use crate::config::{PortQuery, Settings};
use crate::io::Outbox;
use villein_core::internal::catalog::Size;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Capabilities {
    /// Whether the agent has a catalog, and so registrations and containers, with their state files.
    pub(crate) catalog: bool,
    /// Whether it also replicates the leaders of duties, and can have a store. A recording of release 0.4 has no answers for that.
    pub(crate) leaders: bool,
    /// Whether it reads the state file of signed `exec`. Recordings up to release 0.6 have no answer for that.
    pub(crate) key_history: bool,
    /// Whether it announces standbys, splits alerts, stores a leader's heartbeats, and writes files while it is isolated. The
    /// further operations would shift the IDs that recordings up to release 0.6 answer.
    pub(crate) further_ids: bool,
    /// Whether the driver performs all actions, and not only the frozen ones.
    pub(crate) all_actions: bool,
}

impl Capabilities {
    pub(crate) const ALL: Capabilities = Capabilities {
        catalog: true,
        leaders: true,
        key_history: true,
        further_ids: true,
        all_actions: true,
    };
    pub(crate) const FROZEN: Capabilities = Capabilities {
        catalog: false,
        leaders: false,
        key_history: false,
        further_ids: true,
        all_actions: false,
    };

    /// Sets the settings that depend on the driver.
    pub(super) fn configure(self, settings: &mut Settings) {
        settings.catalog_room = if self.catalog { Size::HOST } else { Size::default() };
        settings.announces_standbys = self.further_ids;
        settings.splits_alerts = self.further_ids;
        settings.spares_disk = self.further_ids && self.all_actions;
        settings.stores_heartbeats = self.further_ids;
        settings.skips_unaffected_files = self.further_ids;
        settings.port_query = if self.all_actions { PortQuery::Shared } else { PortQuery::PerPort };
    }

    /// Removes the actions that the driver does not know. Nothing waits for the answer to one of them.
    pub(super) fn filter(self, out: &mut Outbox) {
        if !self.all_actions {
            out.retain(|action| action.split().is_ok());
        }
    }
}
