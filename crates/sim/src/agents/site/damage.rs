//! Operations after which an agent knows less than its files or the other hosts do.

use super::listeners::{Folded, Watcher};
use super::machine::{SNAPSHOT, proxy_file};
use super::{Event, SiteWorld};
use crate::agents::plan::{Operation, Service, Step, host_named};
use crate::agents::planted::Fault;
use crate::agents::truth::Removal;
use crate::network::HostId;
use villein_core::member::Status;
use villein_core::time::Duration;
use villein_rpc::Request;
use villein_rpc::request::ForceLeave;

/// Time from an isolation to the operator's `force-leave`. The host has given up all others by then.
const OPERATOR_DELAY: Duration = Duration::from_secs(20);

/// Time for which the isolation goes on after that. The gossip of the removals ends in it, so only states tell of them later.
pub(in crate::agents) const REMOVAL_GOSSIP: Duration = Duration::from_secs(20);

/// The whole of that isolation.
pub(in crate::agents) const FORCE_LEAVE_ISOLATION: Duration =
    OPERATOR_DELAY.saturating_add(REMOVAL_GOSSIP.saturating_mul(2));

impl SiteWorld<'_> {
    /// A power failure loses `SNAPSHOT.catalog`, and the host stays isolated for a while after its boot.
    pub(super) fn boot_alone(&mut self, id: HostId, pause: Duration, alone: Duration) {
        self.operate_now(id, Operation::PowerLoss(pause));
        self.operate_now(id, Operation::Isolate(pause + alone));
        let host = &mut self.hosts[id.index()];
        host.files.remove(&format!("{SNAPSHOT}.catalog"));
        // A load balancer without files has none to protect, and gets them from what its snapshot still has.
        let has_files = host.files.contains_key(&proxy_file(Service::Web));
        host.history.run_without_catalog = has_files.then_some(host.run.number + 1);

        // Only that file says which instances they were told of, so they must start their lists anew, as after a wipe.
        host.handled = Folded::default();
        host.watcher = Watcher::default();
    }

    pub(super) fn isolate_for_force_leave(&mut self, id: HostId) {
        self.operate_now(id, Operation::Isolate(FORCE_LEAVE_ISOLATION));
        self.plan(OPERATOR_DELAY, Event::ForceLeave(id));
    }

    /// Removes all failed members, as `doctor` advises the last host.
    pub(super) fn force_leave_failed(&mut self, id: HostId) {
        let Some(host) = self.working(id) else { return };
        let failed = host.agent.node().members().filter(|member| member.status == Status::Failed);
        for node in failed.map(|member| member.name).collect::<Vec<_>>() {
            let (run, removed) = (self.hosts[id.index()].run.number, host_named(&node.to_string()));
            self.env.truth.forced_leaves.push(Removal { on: id, run, removed, at: self.now });
            let request = Request::ForceLeave(ForceLeave { node, prune: false });
            self.send_unawaited(id, &request);
            if self.has(Fault::BelievedRemovals) {
                self.send_unawaited(HostId(u32::from(id.0 == 0)), &request);
            }
        }
    }

    fn operate_now(&mut self, host: HostId, operation: Operation) {
        self.operate(Step { number: 0, at: self.now, host, operation });
    }
}
