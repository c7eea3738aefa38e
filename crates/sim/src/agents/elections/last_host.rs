//! Episodes that leave one host, whose load balancer may lack its own backend at that time.

use super::episodes::{HANDOVER, RESTART};
use super::serving::{BACKEND, RESOLVED_WITHIN};
use super::{LOOK, PATIENCE, REUNION, Rule, Trial, Verdict};
use crate::agents::plan::{Operation, name};
use crate::agents::site::Event;
use crate::network::HostId;
use villein_core::time::Duration;
use villein_rpc::Request;
use villein_rpc::request::ForceLeave;

/// Time in which a failed backend is out of all load balancers.
const REMOVAL: Duration = Duration::from_secs(5);

/// Time in which a restarted agent answers again. It is too short to reach the same conclusion anew.
const RECALL: Duration = Duration::from_secs(3);

const FORCED_OUT: &str = "last host forces the others out";
const RESTARTED: &str = "last host restarts its agent";
pub(super) const COUNTERS: [&str; 2] = [FORCED_OUT, RESTARTED];

impl Trial<'_> {
    pub(super) fn die_during_reboot(&mut self, survivor: HostId) -> Verdict {
        self.shut_down(survivor)?;
        self.others(survivor).for_each(|id| self.switch_off(id));

        self.switch_on(survivor);
        self.serve_alone(survivor)
    }

    pub(super) fn shut_down_in_turn(&mut self, survivor: HostId) -> Verdict {
        let mut order: Vec<HostId> = self.ids().collect();
        self.rng.shuffle(&mut order);
        for id in order {
            self.shut_down(id)?;
        }

        self.switch_on(survivor);
        self.serve_alone(survivor)
    }

    pub(super) fn recover_backend_alone(&mut self, survivor: HostId) -> Verdict {
        let rest_of_outage = self.rng.duration_below(REMOVAL * 2);
        self.operate(survivor, Operation::Outage(BACKEND, REMOVAL + rest_of_outage));
        self.pass(REMOVAL)?;

        self.others(survivor).for_each(|id| self.switch_off(id));
        if self.pick([false, true]) {
            let operation = self.pick([Operation::Restart, Operation::Kill, Operation::PowerLoss]);
            self.operate(survivor, operation(RESTART));
        }
        self.pass(rest_of_outage)?;
        self.serve_alone(survivor)
    }

    /// Leaves a host alone for longer than the bounds of its clients. Then the others return.
    fn serve_alone(&mut self, survivor: HostId) -> Verdict {
        self.await_leader(self.election_time(), |id| id == survivor)?;
        self.pass(RESOLVED_WITHIN + HANDOVER)?;

        let is_pair = self.world.hosts.len() == 2;
        let forces_out = !is_pair && self.pick([false, true]);
        if forces_out {
            self.force_others_out(survivor)?;
        }
        if (is_pair || forces_out) && self.pick([false, true]) {
            self.restart_alone(survivor)?;
        }

        self.obligations[survivor.index()].has_forced_others_out = false;
        self.others(survivor).for_each(|id| self.switch_on(id));
        self.await_agents()
    }

    fn force_others_out(&mut self, survivor: HostId) -> Verdict {
        self.world.count(FORCED_OUT.to_owned());
        let prune = self.pick([false, true]);
        self.world.trace(survivor, format_args!("OPERATION force-leave of all others, prune: {prune}"));
        for id in self.others(survivor) {
            self.request(survivor, &Request::ForceLeave(ForceLeave { node: name(id).into(), prune }))?;
        }

        self.obligations[survivor.index()].has_forced_others_out = true;
        self.pass(RESOLVED_WITHIN + HANDOVER)
    }

    fn restart_alone(&mut self, survivor: HostId) -> Verdict {
        self.world.count(RESTARTED.to_owned());
        let operation = self.pick([Operation::Restart, Operation::Kill]);
        self.operate(survivor, operation(RESTART));
        self.await_agents()?;
        self.pass(RECALL)?;

        if self.resolves_own_backend(survivor) {
            return Ok(());
        }
        Err((Rule::Resolves, format!("a restart has stopped the DNS of {}", name(survivor))))
    }

    /// Does what the package's two units do at a shutdown. The host stays off.
    fn shut_down(&mut self, id: HostId) -> Verdict {
        self.world.trace(id, "OPERATION drain -shutdown");
        self.request(id, &Request::Retire)?;
        let stop_of_services = self.rng.duration_below(REUNION);
        self.pass(stop_of_services)?;

        self.world.hosts[id.index()].is_retired = true;
        self.operate(id, Operation::Reboot(Duration::ZERO));
        let end = self.world.now + PATIENCE;
        while self.world.now < end && self.world.hosts[id.index()].has_power {
            self.pass(LOOK)?;
        }
        Ok(())
    }

    /// Cuts the power until [`Trial::switch_on`].
    pub(super) fn switch_off(&mut self, id: HostId) {
        self.world.hosts[id.index()].is_retired = true;
        self.operate(id, Operation::PowerLoss(Duration::ZERO));
    }

    pub(super) fn switch_on(&mut self, id: HostId) {
        self.world.hosts[id.index()].is_retired = false;
        self.world.plan(self.rng.duration_below(RESTART), Event::Start(id));
    }
}
