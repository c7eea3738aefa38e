//! Whether anything on this host acts on the members and their instances, and so needs time to follow a drain or a leave.
//!
//! Invariant: whatever may be a consumer counts as one. A needless pause costs a second, and a missing one costs requests.

use super::Agent;
use villein_core::time::Duration;

/// Time for which an HTTP client counts after it was last heard. It may poll, or look up a backend for each request.
const HTTP_CLIENT_RECENT: Duration = Duration::from_mins(2);

impl Agent {
    /// Whether the agent stays for the whole delay after its leave, even if all members have confirmed that.
    pub(super) fn needs_leave_delay(&self) -> bool {
        // Other hosts' load balancers need time to drop these instances, which may end with the agent, as in a container.
        let has_instances = self.services.on(self.node.name()).next().is_some();
        let withdraws_instances = has_instances && !self.is_restarting && self.node.others_live();

        // Local consumers finish their work meanwhile, and Serf always stays for that time.
        withdraws_instances || self.has_consumers() || self.settings.is_serf
    }

    pub(super) fn has_consumers(&self) -> bool {
        let settings = &self.settings;
        let is_configured = settings.is_embedded
            || settings.dns_zone.is_some()
            || !settings.dynamic.files.is_empty()
            || !settings.dynamic.handlers.is_empty()
            // A standby has to take over, and the clients of a floating address have to follow it.
            || !settings.dynamic.duties.is_empty();

        is_configured
            || self.http_heard_at.is_some_and(|at| self.clock.now.since(at) < HTTP_CLIENT_RECENT)
            || !self.parts.discovery.readers.is_empty()
            || self.consul.has_watchers()
            || self.http.has_watchers()
            || self.rpc.has_watchers()
    }
}
