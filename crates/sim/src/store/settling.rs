//! The end of a world: the faults are over, and the cluster must return to its proper state.
//!
//! The operator helps only where the manual asks for that: with a lost quorum, and with a voter that is gone for good.

use std::collections::BTreeSet;

use super::agent::AgentEvent;
use super::faults::Fault;
use super::rules::{Check, describe, voters};
use super::world::{Machine, Service, World};
use villein_core::store::{Link, Phase, Request, Role, Seat, VoterList};
use villein_core::text::Text;
use villein_core::time::Duration;

const STEP: Duration = Duration::from_secs(1);

/// Steps that a cluster may take. A host that was passed over waits a minute, and so does one that missed a list.
const STEPS: u32 = 150;

/// Further steps if the operator leaves a dead voter to the leader, whose clock may be slow.
const ABSENCE: u32 = 700;

impl Machine {
    fn votes(&self, list: &VoterList) -> bool {
        self.link().and_then(|link| list.seat(link.id()?)).is_some_and(|seat| seat.votes)
    }

    /// Whether it may keep a vote, or get one.
    pub(super) fn is_candidate(&self, list: &VoterList) -> bool {
        let has_vote = list.seats.iter().any(|seat| seat.votes && seat.name == self.config.name);
        self.is_eligible() && (has_vote || !self.is_drained)
    }
}

impl World {
    pub(super) fn settle(&mut self) {
        self.trace(0, || "the faults end".to_owned());
        for at in self.choose(|machine| machine.service == Service::Superseded) {
            self.shut_down(at, Service::Gone);
        }
        let is_patient = self.faults.contains(&Fault::Away);
        let (mut token, mut problem) = (None, "");
        for step in 0..STEPS + if is_patient { ABSENCE } else { 0 } {
            if !self.advance(STEP) {
                return;
            }
            self.operate();
            problem = match self.repair(is_patient).and_then(|list| self.inspect(&list)) {
                Err(problem) => problem,
                Ok(()) if token.is_some_and(|token| token < self.oracle.tokens[0][0]) => {
                    self.struck.extend(is_patient.then_some(Fault::Away));
                    self.oracle.count_if(Check::ReplacedAfterAbsence, step > STEPS);
                    self.oracle.count(Check::Settled);
                    self.settle_address();
                    self.settle_clients();
                    self.check_idle();
                    return self.fail_partially();
                }
                Ok(()) => {
                    token = Some(self.oracle.tokens[0][0]);
                    self.move_duty();
                    "no lease is granted"
                }
            };
        }
        let list = self.known_list().map_or_default(describe);
        self.oracle.check(Check::Settled, false, || format!("{problem}: {list}"));
    }

    fn move_duty(&mut self) {
        let holder = self.holders(0).find_map(|at| Some((at, self.machines[at].agent.as_ref()?.wants[0])));
        if let Some((at, id)) = holder {
            self.notify(at, self.now, AgentEvent::Release(id));
        }
    }

    fn links(&self) -> impl Iterator<Item = &Link> {
        self.machines.iter().filter_map(Machine::link)
    }

    fn known_list(&self) -> Option<&VoterList> {
        self.links().filter_map(Link::list).max_by_key(|list| list.version)
    }

    fn running(&self, name: &Text) -> Option<&Machine> {
        self.machines.iter().find(|machine| machine.config.name == *name && machine.agent.is_some())
    }

    fn is_present(&self, seat: &Seat) -> bool {
        self.running(&seat.name)
            .and_then(Machine::link)
            .is_some_and(|link| seat.role == Role::Survivor || link.id() == Some(seat.id))
    }

    fn has_lost_quorum(&self, list: &VoterList) -> bool {
        let is_present = |seat: &Seat| self.is_present(seat);
        let has_leases = match list.phase {
            Phase::Stable | Phase::Joint => list.lease_spare(is_present).is_some(),
            Phase::Adopting => {
                list.pins.iter().all(|pin| self.running(pin).is_some_and(Machine::is_eligible))
            }
            Phase::Recovering(_) => list.seats.iter().all(is_present),
        };
        // Replicas go by the lists that they know to be committed.
        let applied = self.machines.iter().filter_map(|machine| machine.replica.as_ref()?.published).max();
        let mut lists = applied.map(|version| &self.oracle.lists[&version]).into_iter().chain([list]);
        !has_leases || lists.any(|list| list.log_spare(is_present).is_none())
    }

    /// Does what only an operator can. Returns the newest list once the rest is up to the cluster.
    fn repair(&mut self, is_patient: bool) -> Result<VoterList, &'static str> {
        if self.oracle.lists.is_empty() {
            return Err("there is no store");
        }
        if self.machines.iter().any(|machine| machine.service == Service::Active && machine.agent.is_none()) {
            return Err("a host is down");
        }
        let (Some(list), Some(at)) = (self.known_list().cloned(), self.choose(Machine::is_eligible).pop())
        else {
            self.operator.is_beyond_limits = !self.machines.iter().any(Machine::is_eligible)
                || self.links().all(|link| link.id().is_none() || link.unowned_log().is_some());
            return Err("no host knows the store");
        };
        if self.has_lost_quorum(&list) {
            self.recover();
            return Err("the quorum is lost");
        }
        if list.pins.iter().any(|pin| !self.running(pin).is_some_and(Machine::is_eligible)) {
            self.ask(at, Request::Pin(Vec::new()));
            return Err("a pinned voter is gone");
        }
        for pin in
            self.choose(|machine| list.pins.contains(&machine.config.name) && !machine.is_candidate(&list))
        {
            self.set_drained(pin, false);
        }
        for seat in list.seats.iter().filter(|seat| !is_patient && !seat.is_evicted) {
            if self.running(&seat.name).is_none() {
                self.ask(at, Request::Evict(seat.name.clone()));
            }
        }
        Ok(list)
    }

    fn inspect(&self, list: &VoterList) -> Result<(), &'static str> {
        let require = |holds: bool, problem| holds.then_some(()).ok_or(problem);
        // A shutdown waits while another voter abstains. Its exit would be a second fault in the last act.
        let is_exiting = |machine: &Machine| machine.agent.as_ref().is_some_and(|agent| agent.is_exiting);
        require(!self.machines.iter().any(is_exiting), "an agent has not exited")?;

        let has_seat = |machine: &&Machine| machine.link().and_then(|link| list.seat(link.id()?)).is_some();
        let running = self.machines.iter().filter(|machine| machine.agent.is_some());
        let (replicas, others): (Vec<&Machine>, Vec<&Machine>) = running.partition(has_seat);
        let (seated, learners): (Vec<&Machine>, Vec<&Machine>) =
            replicas.iter().partition(|machine| machine.votes(list));
        let eligible: Vec<&Machine> =
            self.machines.iter().filter(|machine| machine.is_candidate(list)).collect();
        let in_service: Vec<&Machine> =
            eligible.iter().copied().filter(|machine| !machine.is_drained).collect();
        let (count, size) = (voters(list), usize::from(list.size));
        let leader = seated
            .iter()
            .find(|machine| machine.link().is_some_and(Link::leads))
            .ok_or("there is no leader")?;
        require(list.phase == Phase::Stable, "a change does not end")?;
        require(list.seats.iter().all(|seat| seat.votes == (seat.role == Role::Voter)), "a role is wrong")?;
        let has_second_host =
            self.machines.iter().any(|machine| machine.is_eligible() && !machine.votes(list));
        let needs_copy = count == 1 && list.pins.is_empty();
        require(list.seats.len() <= count + usize::from(needs_copy), "a seat is surplus")?;
        require(!(needs_copy && has_second_host && learners.is_empty()), "no second host has a copy")?;
        require(seated.len() >= count.min(eligible.len()), "a voter is not replaced")?;
        if list.pins.is_empty() {
            let least = in_service.len().min(size).saturating_sub(1) | 1;
            require(count % 2 == 1 && (least..=size).contains(&count), "the number of voters is wrong")?;
            let zones = |machines: &[&Machine]| {
                machines.iter().map(|machine| machine.zone).collect::<BTreeSet<_>>().len()
            };
            let is_spread = zones(&seated) >= zones(&in_service).min(count);
            require(is_spread || eligible.iter().any(|machine| machine.is_ephemeral), "a zone has no voter")?;
            let has_spare = in_service.iter().any(|machine| !machine.is_ephemeral && !machine.votes(list));
            require(
                !has_spare || seated.iter().all(|machine| !machine.is_drained),
                "a drained host keeps its vote",
            )?;
        } else {
            let is_pinned = list.seats.iter().all(|seat| list.pins.contains(&seat.name));
            require(is_pinned && count == list.pins.len(), "the voters are not the pinned ones")?;
        }
        require(
            !leader.is_drained || seated.iter().all(|machine| machine.is_drained),
            "a drained host leads",
        )?;
        let is_current = |machine: &&Machine| {
            machine.replica.as_ref().is_some_and(|process| process.published == Some(list.version))
        };
        require(replicas.iter().all(is_current), "a replica is behind")?;
        require(self.links().all(|link| link.list() == Some(list)), "a host has an old list")?;
        require(
            others.iter().all(|machine| machine.replica.is_none() || machine.is_drained),
            "a replica is surplus",
        )
    }

    fn check_idle(&mut self) {
        let is_busy =
            |world: &World| world.links().any(|link| link.id().is_none() && link.deadline().is_some());
        // A command may still wait for its timeout.
        let is_idle = (0..20).any(|_| !is_busy(self) || !self.advance(STEP));
        self.oracle
            .check(Check::Idle, is_idle, || "a host without a replica or a client has a timer".to_owned());
    }
}
