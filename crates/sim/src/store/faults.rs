//! What happens to a world. Each world draws a subset of the kinds, and stays within the limits of store.md 4.

use super::agent::AgentEvent;
use super::disk::Directory;
use super::rules::{Check, voters};
use super::world::{Cut, Files, Machine, Scheduled, Service, World, name};
use villein_core::rng::Rng;
use villein_core::store::{DepartureKind, Phase, Request, Seat, Stored, VoterList};
use villein_core::time::{Duration, Instant};

/// Machines in a world, with clones and twins.
const MACHINES: usize = 10;

/// Time in which a drained voter has handed its vote on.
const DRAIN_HANDOVER: Duration = Duration::from_secs(15);

listed! {
    /// The kinds up to `Death` occur in gentle worlds too. Those from `HungDisk` on also end a world, as a partial failure
    /// that lasts; the last three do only that.
    enum Fault {
        Drift, NonVoter, Ephemeral, DoubleInit, Away, Zone, Pin, Auto, Drain, Leave, ForceLeave, Death,
        Loss, Duplication, Reordering, SlowReplica, Partition, OneWay, IsolateHolder, Restart, Crash, Freeze, PowerLoss,
        Blackout, KillReplica, FreezeReplica, SlowDisk, FailingDisk, BitFlip, WipeLog, WipeVoterFile, WipeDisk, Clone,
        Twin, Recover, HungDisk, LostTcp, CutLink, SlowSyncs, SlowLink, Restore,
    }
}

/// A bug in the driver, which shows that the rules find its like in the product.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PlantedBug {
    AcknowledgeBeforeSync,
    RenameBeforeSync,
    KeepIdAfterWipe,
    IgnoreEarlierGrants,
    UnconfirmedRead,
}

impl Fault {
    pub(super) fn draw(is_gentle: bool, rng: &mut Rng) -> Vec<Fault> {
        let rarity = if is_gentle { 2 } else { 2 + rng.below(4) };
        let is_drawn = |fault: &Fault| match fault {
            Fault::Away => rng.below(25) == 0,
            Fault::Pin => rng.below(2) == 0,
            _ => rng.below(rarity) == 0 && (!is_gentle || *fault <= Fault::Death),
        };
        let mut faults: Vec<Fault> = Fault::ALL.iter().copied().filter(is_drawn).collect();
        if faults.contains(&Fault::Away) {
            faults
                .retain(|fault| ![Fault::Pin, Fault::Leave, Fault::ForceLeave, Fault::Death].contains(fault));
        }
        faults
    }

    /// Whether it strikes at one time, instead of being a property of the world.
    fn is_event(self) -> bool {
        self > Fault::Away && self <= Fault::CutLink && !(Fault::Loss..=Fault::SlowReplica).contains(&self)
    }

    pub(super) fn is_partial(self) -> bool {
        self >= Fault::HungDisk
    }
}

impl Machine {
    pub(super) fn stored(&self) -> Stored {
        self.files.voter.as_deref().and_then(Stored::decode).unwrap_or_default()
    }
}

impl World {
    /// Whether a fault of this world strikes now, which it does once in so many times.
    pub(super) fn strikes(&mut self, fault: Fault, once_in: usize) -> bool {
        let strikes = self.now < self.end && self.faults.contains(&fault) && self.rng.below(once_in) == 0;
        self.struck.extend(strikes.then_some(fault));
        strikes
    }

    pub(super) fn plan_faults(&mut self) {
        if self.faults.contains(&Fault::Away) {
            self.agenda
                .plan(self.now + self.end.since(self.now) * 9 / 10, Scheduled::Strike(Fault::Death, 0));
        }
        for _ in 0..4 + self.rng.below(if self.is_gentle { 12 } else { 24 }) {
            let at = self.rng.below(1 << 16);
            self.plan_fault(self.end.since(self.now).as_millis() as u64, at);
        }
    }

    pub(super) fn plan_fault(&mut self, millis: u64, at: usize) {
        let events: Vec<Fault> = self.faults.iter().copied().filter(|fault| fault.is_event()).collect();
        if !events.is_empty() {
            let fault = events[self.rng.below(events.len())];
            self.plan_within(millis, Scheduled::Strike(fault, at));
        }
    }

    /// Most steps of a change take milliseconds, so faults at random times would miss them.
    pub(super) fn disturb_change(&mut self, leader: usize, list: &VoterList) {
        self.operator.changed_at = self.now;
        if list.phase == Phase::Joint && self.strikes(Fault::IsolateHolder, 2) {
            self.agenda.plan(self.now, Scheduled::Strike(Fault::IsolateHolder, leader));
        }
        if self.rng.below(8) == 0 {
            let at = [leader, self.rng.below(1 << 16)][self.rng.below(2)];
            self.plan_fault(15, at);
        }
    }

    pub(super) fn strike(&mut self, fault: Fault, at: usize) {
        let at = at % self.machines.len();
        if self.now >= self.end || self.machines[at].agent.is_none() || !self.allows(fault, at) {
            return;
        }
        let longest = [500, 4000, 12_000][self.rng.below(3)];
        let (now, until) = (self.now, self.within(longest).min(self.end));
        self.trace(at, || format!("{fault:?} ({:.3?})", until.since(now)));
        self.struck.insert(fault);
        let machine = &mut self.machines[at];
        match fault {
            Fault::Zone => {
                machine.zone = self.rng.below(3);
                self.gossip(now, 300);
            }
            Fault::Pin => self.pin(at),
            Fault::Auto => self.ask(at, Request::Pin(Vec::new())),
            Fault::Drain => {
                self.set_drained(at, !self.machines[at].is_drained);
                self.operator.quiet_at = self.operator.quiet_at.max(now + DRAIN_HANDOVER);
            }
            Fault::Leave => self.notify(at, now, AgentEvent::Depart(DepartureKind::ForGood)),
            Fault::Restart => {
                let kind = [DepartureKind::Restart, DepartureKind::Shutdown][self.rng.below(2)];
                self.notify(at, now, AgentEvent::Depart(kind));
            }
            Fault::ForceLeave => {
                let down = self.choose(|machine| machine.agent.is_none()).pop().unwrap_or(at);
                self.ask(at, Request::Evict(self.machines[down].config.name.clone()));
            }
            Fault::Death => {
                (self.operator.has_dead_voter, self.operator.changed_at) = (true, now);
                self.shut_down(at, Service::Gone);
            }
            Fault::Partition | Fault::OneWay | Fault::IsolateHolder => self.partition(fault, at, until),
            Fault::Crash => self.kill(at),
            Fault::PowerLoss => self.cut_power(at),
            Fault::Blackout => {
                for other in 0..self.machines.len() {
                    self.cut_power(other);
                    self.plan_within(longest.min(4000), Scheduled::Boot(other));
                }
            }
            Fault::Freeze | Fault::FreezeReplica => {
                let agent = machine
                    .agent
                    .as_mut()
                    .filter(|_| fault == Fault::Freeze)
                    .map(|agent| &mut agent.frozen_until);
                let replica = machine.replica.as_mut().map(|process| &mut process.frozen_until);
                // A longer freeze would reorder what already waits.
                agent.into_iter().chain(replica).filter(|end| **end < now).for_each(|end| *end = until);
                if fault == Fault::Freeze {
                    self.freeze_guard(at, until);
                }
            }
            Fault::KillReplica => self.end_replica(at, "it was killed"),
            Fault::SlowDisk => machine.slow_until = until,
            Fault::FailingDisk => machine.failing_until = until,
            Fault::HungDisk => machine.hung_until = until,
            Fault::LostTcp => machine.lacks_tcp_until = until,
            Fault::CutLink => self.cut_direction(at, until),
            Fault::Clone | Fault::Twin => self.duplicate(fault, at),
            Fault::Recover => self.split_and_recover(at),
            _ => self.damage(fault, at),
        }
        if self.machines[at].agent.is_none() {
            self.agenda.plan(until, Scheduled::Boot(at));
        }
    }

    fn cut_direction(&mut self, at: usize, until: Instant) {
        let other = self.rng.below(self.machines.len());
        self.cuts.push(Cut { from: 1 << at, to: 1 << other & !(1 << at), until });
        // With the other direction cut too, each may have taken the other for failed.
        self.notify(at, until, AgentEvent::Gossip);
        self.notify(other, until, AgentEvent::Gossip);
    }

    fn allows(&self, fault: Fault, at: usize) -> bool {
        let newest = self.oracle.newest();
        let remembers = |(other, machine): (usize, &Machine)| {
            other != at
                && machine.service == Service::Active
                && machine.is_eligible()
                && machine
                    .stored()
                    .list
                    .is_some_and(|list| Some(list.version.log) == newest.map(|list| list.version.log))
        };
        let has_heir = || self.machines.iter().enumerate().any(remembers);
        let is_leaving =
            |machine: &Machine| machine.agent.as_ref().is_some_and(|agent| agent.leaving_since.is_some());
        match fault {
            // The rule for handovers must know whether there is a successor.
            Fault::Pin | Fault::Auto | Fault::Drain if self.is_gentle => {
                !self.machines.iter().any(is_leaving)
            }
            Fault::Leave if self.is_gentle => {
                has_heir() && self.operator.quiet_at < self.now && newest.is_some_and(VoterList::is_in_force)
            }
            Fault::Death if self.is_gentle => has_heir() && self.tolerates_death(),
            Fault::Leave | Fault::Death | Fault::WipeLog | Fault::BitFlip | Fault::WipeVoterFile => {
                has_heir()
            }
            Fault::Clone => newest.is_some() && self.machines.len() < MACHINES,
            Fault::WipeDisk | Fault::Twin => {
                has_heir()
                    && !self.has_static_voter()
                    && self.machines.len() < MACHINES
                    && self.machines[at].service == Service::Active
            }
            _ => true,
        }
    }

    /// Whether a host may still vote under the static list, which does not allow for rebuilt voters.
    fn has_static_voter(&self) -> bool {
        self.machines.iter().any(|machine| machine.service != Service::Gone && machine.votes_statically())
    }

    /// Whether all quorums, also those to come, outlast the death of any one host.
    pub(super) fn tolerates_death(&self) -> bool {
        let all = |_: &Seat| true;
        let is_robust =
            |list: &VoterList| voters(list) >= 3 && list.lease_spare(all).min(list.log_spare(all)) > Some(0);
        !self.operator.has_dead_voter
            && !self.operator.has_pinned_one
            && self.oracle.newest().is_some_and(is_robust)
            // A list that only the leader knows does not replace the one before it.
            && self.machines.iter().filter_map(|machine| machine.link()?.list()).all(is_robust)
    }

    fn partition(&mut self, fault: Fault, at: usize, until: Instant) {
        let side = match fault {
            Fault::IsolateHolder => 1 << self.address_owners().chain(self.holders(0)).next().unwrap_or(at),
            _ => [1 << at, !(1 << at), self.rng.u64(), self.rng.u64()][self.rng.below(4)],
        };
        self.cuts.push(Cut { from: side, to: !side, until });
        if fault != Fault::OneWay {
            self.cuts.push(Cut { from: !side, to: side, until });
        }
        self.trace(at, || format!("one side is {:010b}", side % (1 << MACHINES)));
        self.gossip(self.now, 4000);
        self.gossip(until, 1000);
    }

    /// Most recoveries would be refused without a partition.
    fn split_and_recover(&mut self, at: usize) {
        if self.rng.below(2) == 0 {
            let until = self.within(30_000).min(self.end);
            self.partition(Fault::Partition, at, until);
        }
        self.recover();
    }

    pub(super) fn cut_power(&mut self, at: usize) {
        self.kill(at);
        let machine = &mut self.machines[at];
        (machine.memory, machine.grips, machine.guard) = Default::default();
        let (is_torn, is_undone) = machine.files.store.lose_power(&mut self.rng);
        self.oracle.count_if(Check::TornWrite, is_torn);
        self.oracle.count_if(Check::LostRename, is_undone);
    }

    pub(super) fn shut_down(&mut self, at: usize, service: Service) {
        self.cut_power(at);
        self.machines[at].service = service;
    }

    pub(super) fn damage(&mut self, fault: Fault, at: usize) {
        let oracle = &mut self.oracle;
        oracle.destroyed.extend(oracle.homes.iter().filter(|(_, home)| **home == at).map(|(id, _)| *id));
        let is_log = fault == Fault::WipeLog || fault == Fault::BitFlip && self.rng.below(3) > 0;
        if is_log && self.rng.below(2) == 0 {
            self.end_replica(at, "it was killed");
        } else {
            self.cut_power(at);
        }
        let Machine { files, config, .. } = &mut self.machines[at];
        match (fault, &mut files.voter) {
            (Fault::WipeLog, _) if self.options.bug == Some(PlantedBug::KeepIdAfterWipe) => {
                files.store.roll_back();
            }
            (Fault::WipeLog, _) => files.store = Directory::default(),
            (Fault::BitFlip, _) if is_log => files.store.flip_bit(&mut self.rng),
            (Fault::BitFlip, Some(file)) => {
                let byte = self.rng.below(file.len());
                file[byte] ^= 1 << self.rng.below(8);
            }
            (Fault::WipeDisk, _) => (*files, config.static_voters) = (Files::default(), Vec::new()),
            _ => {
                (files.voter, config.token_store) =
                    (None, self.oracle.newest().map(|list| list.version.log.store));
            }
        }
    }

    /// A clone has the disk of its original, and a twin has the name.
    fn duplicate(&mut self, fault: Fault, at: usize) {
        let new = self.add_machine(name(self.machines.len()));
        if fault == Fault::Clone {
            self.machines[new].files = self.machines[at].files.clone();
            self.cut_power(new);
        } else {
            self.machines[new].config.name = self.machines[at].config.name.clone();
            self.machines[at].service = Service::Superseded;
            self.operator.evicted.push(self.machines[at].config.name.clone());
            // Otherwise all members would stay with the old machine.
            let (side, until) = ((self.rng.u64() | 1 << at) & !(1 << new), self.within(15_000).min(self.end));
            self.cuts.extend([Cut { from: side, to: !side, until }, Cut { from: !side, to: side, until }]);
            self.gossip(until, 1000);
        }
    }
}
