//! What features need from each other while this agent reaches no cluster.

use super::Agent;
use crate::features::duties::LeaseState;
use crate::features::{cluster, files};
use crate::io::Outbox;

/// That state, as it was last passed on. All of it is false while the agent is with its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Isolation {
    knows_own_instances: bool,
    leads_without_quorum: bool,
    presumes_failure: bool,
}

impl Agent {
    #[inline]
    pub(super) fn isolation(&self) -> Isolation {
        let cluster = self.features.cluster.report();
        let is_isolated = cluster.incomplete.is_some();
        Isolation {
            knows_own_instances: is_isolated && self.knows_own_instances(),
            leads_without_quorum: is_isolated && self.leads_without_quorum(),
            presumes_failure: cluster.presumes_failure,
        }
    }

    pub(super) fn propagate_isolation(&mut self, now: Isolation, out: &mut Outbox) {
        self.send(files::Input::KnowsOwnInstances(now.knows_own_instances), out);
        self.send(files::Input::PresumesFailure(now.presumes_failure), out);
        self.send(cluster::Input::LeadsWithoutQuorum(now.leads_without_quorum), out);
    }

    fn knows_own_instances(&self) -> bool {
        self.catalog.has_own_list() && self.parts.catalog_file.is_read()
    }

    fn leads_without_quorum(&self) -> bool {
        let leases = self.features.duties.report().leases();
        self.settings
            .dynamic
            .duties_without_quorum()
            .any(|duty| matches!(leases.get(duty), Some(LeaseState::Held(_))))
    }
}
