//! What clients get from a leader: each host has a backend, a generated load balancer and DNS.
//!
//! Invariant: what a host owes follows from the kernels, the backends and the operations, never from what an agent believes.

use super::{Rule, Trial, Verdict};
use crate::agents::plan::{Scope, Service, host_named, name};
use crate::agents::site::machine::{SERVICES_TEMPLATE, TEMPLATE, proxy_file};
use crate::host::addr;
use crate::network::{HostId, Transport};
use serde_json::{Value, json};
use villein_core::time::{Duration, Instant};

pub(super) const BACKEND: Scope = Scope::Service(Service::Web);

/// Time for a check of the backend, a new file and a reload, even if the agent restarts meanwhile.
pub(super) const SERVED_WITHIN: Duration = Duration::from_secs(8);

/// Time in which a leader believes the failure of its only peer.
pub(super) const RESOLVED_WITHIN: Duration = Duration::from_secs(15);

/// Time between two requests of the clients.
const REQUEST_INTERVAL: Duration = Duration::from_millis(500);

const SERVED: &str = "client served";
const SERVED_ALONE: &str = "client served by the last host";
const RESOLVED: &str = "name resolved";
const RESOLVED_ALONE: &str = "name resolved by the last host";
pub(super) const COUNTERS: [&str; 4] = [SERVED, SERVED_ALONE, RESOLVED, RESOLVED_ALONE];

/// What one host owes its clients.
#[derive(Clone, Default)]
pub(super) struct Obligations {
    /// Whether the cluster has been at rest since the host got its disk. A host without state owes nothing.
    pub(super) has_state: bool,
    /// Whether an operator has told it that all other hosts are gone.
    pub(super) has_forced_others_out: bool,
    /// The last times at which the load balancer and DNS have answered, or did not have to.
    served_at: Instant,
    resolved_at: Instant,
}

impl Trial<'_> {
    /// The `files` entry of one of the two shipped examples for HAProxy and services.
    pub(super) fn draw_load_balancer(&mut self) -> Value {
        let mut file = json!({
            "path": proxy_file(Service::Web), "template": SERVICES_TEMPLATE.0, "keep_last": true, "reload": "reload",
        });

        // The leader's own backend is enough for the default `at_least`, so that excuses nothing.
        if self.pick([false, false, true]) {
            file["template"] = TEMPLATE.0.into();
            file["service"] = Service::Web.name().into();
        }
        file
    }

    /// Sends requests to each leader, also to both sides of a partition.
    pub(super) fn check_clients(&mut self) -> Verdict {
        if self.world.now < self.next_request {
            return Ok(());
        }
        self.next_request = self.world.now + REQUEST_INTERVAL;

        let leaders = self.active();
        for id in self.ids() {
            // A drain needs no exemption, because a drained host gives the duty up within the bounds.
            let must_serve = leaders.contains(&id)
                && self.has_healthy_backend(id)
                && self.obligations[id.index()].has_state;
            self.check_load_balancer(id, must_serve)?;
            self.check_dns(id, must_serve)?;
        }
        Ok(())
    }

    fn check_load_balancer(&mut self, id: HostId, must_serve: bool) -> Verdict {
        let is_served = must_serve && self.servers(id).any(|server| self.reaches_backend(id, server));
        if is_served {
            self.world.count(if self.is_alone(id) { SERVED_ALONE } else { SERVED }.to_owned());
        }

        let served_at = &mut self.obligations[id.index()].served_at;
        if is_served || !must_serve {
            *served_at = self.world.now;
        }
        if self.world.now.since(*served_at) <= SERVED_WITHIN {
            return Ok(());
        }

        let servers: Vec<String> = self.servers(id).map(name).collect();
        let what = format!(
            "{} leads with a healthy backend, but answers 503: its servers are {servers:?}",
            name(id)
        );
        Err((Rule::Serves, what))
    }

    fn check_dns(&mut self, id: HostId, must_serve: bool) -> Verdict {
        // A host that misses several others may be the partitioned one, and then its DNS rightly refuses.
        let can_conclude = self.world.hosts.len() == 2 || self.obligations[id.index()].has_forced_others_out;
        let must_resolve = must_serve && can_conclude && self.world.working(id).is_some();
        let is_resolved = must_resolve && self.resolves_own_backend(id);
        if is_resolved {
            self.world.count(if self.is_alone(id) { RESOLVED_ALONE } else { RESOLVED }.to_owned());
        }

        let resolved_at = &mut self.obligations[id.index()].resolved_at;
        if is_resolved || !must_resolve {
            *resolved_at = self.world.now;
        }
        if self.world.now.since(*resolved_at) <= RESOLVED_WITHIN {
            return Ok(());
        }
        Err((Rule::Resolves, format!("{} leads, but its DNS does not give its healthy backend", name(id))))
    }

    pub(super) fn resolves_own_backend(&mut self, id: HostId) -> bool {
        self.world.look_up(id, "web.service").contains(&addr(id).ip())
    }

    /// Whether the load balancer and the DNS of a host have the backends of all hosts.
    pub(super) fn lists_all_backends(&mut self, id: HostId) -> bool {
        let hosts = self.world.hosts.len();
        self.servers(id).count() == hosts && self.world.look_up(id, "web.service").len() == hosts
    }

    /// The hosts in the file that a load balancer has loaded. Like HAProxy, it tries them until one answers.
    fn servers(&self, id: HostId) -> impl Iterator<Item = HostId> {
        let loaded = self.world.hosts[id.index()].loaded.get(&Service::Web);
        loaded.into_iter().flatten().map(|server| host_named(server))
    }

    fn reaches_backend(&self, id: HostId, server: HostId) -> bool {
        let is_open = |from, to| self.world.network.is_open(self.world.now, from, to, Transport::Tcp);
        self.has_healthy_backend(server) && (id == server || is_open(id, server) && is_open(server, id))
    }

    fn has_healthy_backend(&self, id: HostId) -> bool {
        let host = &self.world.hosts[id.index()];
        host.has_power && host.down_since(BACKEND, self.world.now).is_none()
    }

    fn is_alone(&self, id: HostId) -> bool {
        self.others(id).all(|other| !self.world.hosts[other.index()].has_power)
    }
}
