//! What happens to the hosts of an election, and what must hold meanwhile. Each episode begins at rest, and ends with its faults.

use super::serving::BACKEND;
use super::{LOOK, PATIENCE, REUNION, Rule, Trial, Verdict};
use crate::agents::partial::{Partial, Victim};
use crate::agents::plan::{Operation, Scope, Step, name};
use crate::agents::site::Event;
use crate::agents::site::machine::DUTY;
use crate::network::{Change, HostId, Transport};
use villein_core::time::Duration;
use villein_rpc::Request;
use villein_rpc::duties::{MoveDuty, Moved};
use villein_rpc::request::StatusOf;
use villein_rpc::response::Status;

/// Time in which the package's unit restarts an agent.
pub(super) const RESTART: Duration = Duration::from_millis(550);

/// Time that a change of leaders takes once it is due.
pub(super) const HANDOVER: Duration = Duration::from_millis(1500);

#[derive(Clone, Copy, Debug)]
pub(super) enum Episode {
    /// A restart, a crash, load, a hung disk or lost TCP.
    Harmless,
    /// Up to four faults that overlap.
    Faults,
    /// All hosts but one lose power.
    LastHost,
    BootTogether,
    /// The cable of the leader's only network is pulled.
    PulledCable,
    /// The leader hears nobody, and nobody hears it.
    Partition,
    /// Random directions between hosts are cut.
    OneWay,
    /// A standby boots behind a firewall that drops UDP.
    DeafBoot,
    Drain,
    Move,
    /// Only the leader's guard stands still.
    HungGuard,
    /// All machines stand still for about the same time.
    AllPause,
    /// All other hosts die while one reboots.
    DeathDuringReboot,
    /// All hosts shut down in turn, and only one starts.
    ShutDownInTurn,
    /// A host's backend fails, and recovers after all other hosts have died.
    BackendRecoversAlone,
    /// A host drops the duty, which it may have offered with a quorum, and dies.
    Withdrawal,
    /// All hosts switch to a quorum, and back.
    SwitchQuorum,
}

impl Episode {
    pub(super) const ALL: [Episode; 20] = [
        Episode::Harmless,
        Episode::Faults,
        Episode::Faults,
        Episode::Faults,
        Episode::Faults,
        Episode::LastHost,
        Episode::BootTogether,
        Episode::PulledCable,
        Episode::Partition,
        Episode::OneWay,
        Episode::DeafBoot,
        Episode::Drain,
        Episode::Move,
        Episode::HungGuard,
        Episode::AllPause,
        Episode::DeathDuringReboot,
        Episode::ShutDownInTurn,
        Episode::BackendRecoversAlone,
        Episode::Withdrawal,
        Episode::SwitchQuorum,
    ];

    pub(super) fn counter(self) -> String {
        format!("episode {self:?}")
    }
}

impl Trial<'_> {
    pub(super) fn play(&mut self, episode: Episode, leader: HostId) -> Verdict {
        let (hosts, any, time) = (self.world.hosts.len(), self.any_host(), self.lease_time * 2);
        let standby = HostId(((leader.index() + 1 + self.rng.below(hosts - 1)) % hosts) as u32);
        match episode {
            Episode::Harmless => {
                let [busy, disk, tcp] = [Partial::BusyHost, Partial::HungDisk, Partial::LostTcp]
                    .map(|partial| Operation::Partial(partial, Victim::Host, time));
                let operation =
                    self.pick([Operation::Restart(RESTART), Operation::Kill(RESTART), busy, disk, tcp]);
                self.operate(any, operation);
                self.stay_put(time)
            }
            Episode::Faults => self.overlap_faults(leader),
            Episode::LastHost => {
                self.ids()
                    .filter(|id| *id != any)
                    .for_each(|id| self.operate(id, Operation::PowerLoss(time * 3)));
                self.await_leader(self.lease_time + LOOK * 4, |_| true)?;
                self.stay_put(time * 2)?;
                self.pass(time)
            }
            Episode::BootTogether => self.boot_together(time),
            Episode::PulledCable if self.has_addresses => {
                let time = self.rng.duration_below(time * 3);
                self.unplug(leader, time);
                self.operate(leader, Operation::Isolate(time));
                self.pass(time)
            }
            Episode::DeafBoot if self.has_addresses => {
                self.operate(standby, Operation::PowerLoss(HANDOVER));
                self.world.network.change(&Change::Block(standby, Transport::Udp, self.world.now + time * 2));
                self.stay_put(time * 2)
            }
            Episode::Partition | Episode::PulledCable => self.partition(leader),
            Episode::OneWay | Episode::DeafBoot => self.cut_directions(),
            Episode::Drain => {
                self.operate(leader, Operation::Drain(Scope::Host, time.as_secs()));
                self.await_leader(HANDOVER, |id| id != leader)?;
                self.pass(time + HANDOVER)
            }
            Episode::Move => {
                let request = MoveDuty { name: DUTY.into(), to: name(standby).into() };
                let moved: Moved = self.call(any, &Request::MoveDuty(request))?;
                self.await_leader(LOOK * 2, |id| moved.to == *name(id) && id == standby)?;
                self.stay_put(time)
            }
            Episode::HungGuard => {
                self.world.hosts[leader.index()].work.frozen_until = self.world.now + Duration::from_secs(20);
                if !self.has_command {
                    self.await_leader(time + Duration::from_secs(5), |id| id != leader)?;
                }
                self.await_status(any, "its guard does not respond")?;
                self.pass(self.world.hosts[leader.index()].work.frozen_until.since(self.world.now))
            }
            Episode::AllPause => self.pause_all(),
            Episode::DeathDuringReboot => self.die_during_reboot(any),
            Episode::ShutDownInTurn => self.shut_down_in_turn(any),
            Episode::BackendRecoversAlone => self.recover_backend_alone(any),
            Episode::SwitchQuorum => self.switch_quorum(),
            Episode::Withdrawal => self.withdraw(any),
        }
    }

    fn boot_together(&mut self, time: Duration) -> Verdict {
        let how = self.pick([Operation::PowerLoss, Operation::Reboot, Operation::Wipe]);
        let spread = self.pick([LOOK, time]);
        for id in self.ids() {
            let pause = time + self.rng.duration_below(spread);
            self.operate(id, how(pause));
        }

        self.pass(time + spread)?;
        self.await_agents()
    }

    fn pause_all(&mut self) -> Verdict {
        let shortest = self.rng.duration_below(self.lease_time * 2);
        let spread = self.pick([LOOK, LOOK * 10]);
        let drops_packets = self.pick([false, true]);
        for id in self.ids() {
            let time = shortest + self.rng.duration_below(spread);
            self.stall(id, time);
            if drops_packets {
                self.world.network.change(&Change::Block(id, Transport::Udp, self.world.now + time));
            }
        }

        // The old leader may need a moment to notice that its lease is over.
        self.pass(shortest + spread + HANDOVER)
    }

    fn overlap_faults(&mut self, leader: HostId) -> Verdict {
        let mut end = self.world.now;
        for _ in 0..=self.rng.below(4) {
            let (any, time) = (self.any_host(), self.rng.duration_below(self.lease_time * 3));
            let (host, until) = (self.pick([any, any, leader]), self.world.now + time);
            match self.rng.below(13) {
                0 if self.has_addresses => self.unplug(host, time),
                1 => self.stall(host, time),
                2 => {
                    self.operate(host, Operation::Isolate(time));
                    self.excuse(time);
                }
                3 => self.change_priority(host),
                _ => {
                    let operation = self.pick([
                        Operation::PowerLoss(time),
                        Operation::Reboot(time),
                        Operation::Wipe(time),
                        Operation::Stop(time),
                        Operation::Restart(time),
                        Operation::Kill(time),
                        Operation::Freeze(time),
                        Operation::Outage(Scope::Host, time),
                        Operation::Outage(BACKEND, time),
                    ]);
                    self.operate(host, operation);
                }
            }
            end = end.max(until);
            let longest = self.pick([LOOK, self.lease_time * 2]);
            let pause = self.rng.duration_below(longest);
            self.pass(pause)?;
        }
        self.pass(end.since(self.world.now))?;
        self.await_agents()
    }

    /// Freezes all processes of a host. Its addresses expire, but its command runs again for a moment.
    fn stall(&mut self, host: HostId, time: Duration) {
        let (until, work) = (self.world.now + time, &mut self.world.hosts[host.index()].work);
        work.frozen_until = work.frozen_until.max(until);
        self.operate(host, Operation::Freeze(time));
        if self.has_command {
            self.excuse(time);
        }
    }

    fn partition(&mut self, leader: HostId) -> Verdict {
        let (electing, lasting) = (self.lease_time + HANDOVER, self.rng.duration_below(PATIENCE / 2));
        self.operate(leader, Operation::Isolate(electing + lasting));
        self.excuse(electing + lasting);
        self.pass(electing)?;
        self.stay_put(lasting)?;
        if self.active().len() != 2 {
            return Err((Rule::HasLeader, format!("two sides have the leaders {:?}", self.active())));
        }
        let healed = self.world.now;
        self.stay_put(REUNION)?;
        let winner = self.await_leader(Duration::ZERO, |id| id == leader)?;
        if self.has_addresses && self.world.hosts[winner.index()].work.announced < healed {
            return Err((Rule::HasLeader, "the winner has not announced its addresses".to_owned()));
        }
        self.await_status(winner, "on both")
    }

    fn cut_directions(&mut self) -> Verdict {
        let (electing, lasting) = (self.lease_time * 5, PATIENCE / 3);
        for _ in 0..self.world.hosts.len() {
            let (from, to) = (self.any_host(), self.any_host());
            if from != to {
                self.operate(from, Operation::Cut(to, electing + lasting));
            }
        }
        self.excuse(electing + lasting);
        self.pass(electing)?;
        self.stay_put(lasting)?;
        if self.active().is_empty() {
            return Err((Rule::HasLeader, "no side has a leader".to_owned()));
        }
        Ok(())
    }

    fn await_status(&mut self, host: HostId, words: &str) -> Verdict {
        let end = self.world.now + PATIENCE;
        while self.world.now < end {
            let status: Status = self.call(host, &Request::Status(StatusOf::default()))?;
            if format!("{status:?}").contains(words) {
                return Ok(());
            }
            self.pass(REUNION)?;
        }
        Err((Rule::IsKnown, format!("the status on {} does not say '{words}'", name(host))))
    }

    /// A stop takes its time before its pause begins.
    pub(super) fn await_agents(&mut self) -> Verdict {
        let end = self.world.now + PATIENCE;
        let is_awaited = |trial: &Self, id: HostId| {
            !trial.world.hosts[id.index()].is_retired && trial.world.working(id).is_none()
        };
        while self.world.now < end && self.ids().any(|id| is_awaited(self, id)) {
            self.pass(LOOK)?;
        }
        Ok(())
    }

    fn unplug(&mut self, host: HostId, time: Duration) {
        self.world.trace(host, format_args!("loses its carrier for {time:?}"));
        self.world.set_carrier(host, false);
        self.world.plan(time, Event::PlugIn(host));
    }

    fn excuse(&mut self, time: Duration) {
        self.excused_until = self.excused_until.max(self.world.now + time + REUNION);
    }

    fn any_host(&mut self) -> HostId {
        HostId(self.rng.below(self.world.hosts.len()) as u32)
    }

    pub(super) fn operate(&mut self, host: HostId, operation: Operation) {
        if matches!(operation, Operation::Wipe(_)) {
            self.obligations[host.index()].has_state = false;
        }
        self.world.operate(Step { number: 0, at: self.world.now, host, operation });
    }
}
