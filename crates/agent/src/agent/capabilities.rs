//! What the driver of an agent can do. Only a program that builds its agent with [`Agent::new`](super::Agent::new), or the
//! recording of an earlier release, lacks anything.
//!
//! Features and operations never see this value: the agent lowers their limits, and withholds inputs and actions.

use crate::config::entry::check::Method;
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
        settings.allows_further_ids = self.further_ids;
        settings.spares_disk = self.further_ids && self.all_actions;
        settings.port_query = if self.all_actions { PortQuery::Shared } else { PortQuery::PerPort };
        self.configure_checks(settings);
    }

    /// Keeps the methods and schedules of checks that recordings up to release 0.6 answer. A reload needs it again.
    pub(super) fn configure_checks(self, settings: &mut Settings) {
        let is_current = self.further_ids && self.catalog;
        settings.retries_new_checks = is_current;
        if is_current {
            return;
        }

        let of_services = settings.dynamic.services.iter_mut().flat_map(|service| &mut service.checks);
        for rule in settings.dynamic.checks.iter_mut().chain(of_services) {
            if let Some(command) = rule.former_command.take() {
                rule.method = Method::Command(command);
            }
        }
    }

    /// Removes the actions that the driver does not know. Nothing waits for the answer to one of them.
    pub(super) fn filter(self, out: &mut Outbox) {
        if !self.all_actions {
            out.retain(|action| action.split().is_ok());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_of_an_old_recording_keep_their_command_and_schedule() {
        let mut settings = Settings::of_json(r#"{"services": [{"name": "a", "port": 1, "check": "none"}]}"#);
        Capabilities::ALL.configure(&mut settings);
        assert_eq!(settings.dynamic.services[0].checks[0].method, Method::Nothing);

        Capabilities { further_ids: false, ..Capabilities::ALL }.configure(&mut settings);
        assert_eq!(settings.dynamic.services[0].checks[0].method, Method::Command("none".into()));
        assert!(!settings.retries_new_checks);
    }
}
