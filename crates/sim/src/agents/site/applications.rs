//! Applications that keep their own instance alive: one repeats a registration with a TTL, and one reports to a TTL check of
//! the Consul API. Neither deregisters when it dies.

use super::{Event, SiteWorld};
use crate::agents::plan::{APP, RENEWING, REPORTING};
use crate::agents::truth::instances::registered_port;
use crate::network::HostId;
use serde_json::json;
use villein_agent::api::consul::CONSUL_CONN;
use villein_core::time::Duration;

const RENEWAL: Duration = Duration::from_secs(2);

/// Seconds of the TTL of the registration, and of that of the check.
const REGISTRATION_TTL: u64 = 5;
const CHECK_TTL: u64 = 10;

impl SiteWorld<'_> {
    pub(super) fn run_application(&mut self, id: HostId, slot: u8) {
        if slot == RENEWING || self.hosts[id.index()].role.has_apis {
            let number = self.new_number();
            self.hosts[id.index()].applications.insert(slot, number);
            self.renew(id, slot, number);
        }
    }

    /// Starts the application with the TTL check if it has died and left its instance behind.
    pub(in crate::agents) fn restart_reporting(&mut self, id: HostId) {
        if self.env.truth.instances.is_registered(&self.hosts[id.index()], REPORTING).is_none() {
            self.run_application(id, REPORTING);
        }
    }

    pub(super) fn renew(&mut self, id: HostId, slot: u8, number: u64) {
        let host = &self.hosts[id.index()];
        if host.applications.get(&slot) != Some(&number) {
            return;
        }
        // A request waits for an agent that is frozen.
        let frozen_for = host.run.frozen_until.since(self.now);
        if host.exit.is_none() && !frozen_for.is_zero() {
            return self.plan(frozen_for + Duration::from_millis(1), Event::Renew(id, slot, number));
        }
        if slot == RENEWING {
            self.register(id, slot, Some(REGISTRATION_TTL));
        } else if host.exit.is_none() {
            self.report(id, slot);
        }
        self.plan(RENEWAL, Event::Renew(id, slot, number));
    }

    /// Passes the TTL check, and registers the instance if the agent does not know it.
    fn report(&mut self, id: HostId, slot: u8) {
        self.env.truth.instances.on_register(0, (id, slot), Some(CHECK_TTL), self.now);
        let pass = format!("PUT /v1/agent/check/pass/service:r{slot}");
        if let Some((404, _)) = self.request(id, CONSUL_CONN, &pass, "") {
            let body = json!({
                "Name": self.hosts[id.index()].spell(APP), "ID": format!("r{slot}"), "Port": registered_port(slot),
                "Check": {"TTL": format!("{CHECK_TTL}s"), "Status": "passing"},
            });
            self.request(id, CONSUL_CONN, "PUT /v1/agent/service/register", &body.to_string());
        }
    }
}
