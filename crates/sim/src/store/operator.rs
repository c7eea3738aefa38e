//! The operator: runs the commands, and keeps the promise that a recovery asks for.

use std::collections::BTreeSet;

use super::agent::AgentEvent;
use super::faults::Fault;
use super::rules::{Check, describe};
use super::world::{Machine, Scheduled, Service, World, address};
use villein_core::store::{Command, Host, Link, Outcome, Phase, Request, Role, Seat, VoterList};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

#[derive(Default)]
pub(super) struct Operator {
    /// When the last pin or join has taken effect, in a gentle world.
    pub(super) quiet_at: Instant,
    /// The last change of the list, or death.
    pub(super) changed_at: Instant,
    /// Names of the hosts that were removed by force, or rebuilt.
    pub(super) evicted: Vec<Text>,
    pub(super) has_dead_voter: bool,
    pub(super) has_pinned_one: bool,
    /// No remaining host knows the last epoch, or none may vote. The world ends there.
    pub(super) is_beyond_limits: bool,
    recover_at: Instant,
    /// The source that the present recovery has asked for.
    source: Option<Text>,
}

impl Machine {
    pub(super) fn votes_statically(&self) -> bool {
        self.config.static_voters.contains(&self.config.name)
            && !self.stored().list.is_some_and(|list| list.is_in_force())
    }
}

impl World {
    /// Runs `init` until there is a store, and then starts the hosts that wait.
    pub(super) fn operate(&mut self) {
        let Some(list) = self.oracle.newest() else { return self.init() };
        let (log, phase) = (list.version.log, list.phase);
        for at in 0..self.machines.len() {
            match self.machines[at].service {
                Service::Planned => self.machines[at].config.token_store = Some(log.store),
                Service::Fenced if phase == Phase::Stable && self.oracle.epoch == (log.epoch, true) => {
                    self.oracle.count(Check::OldVoterReturns);
                }
                _ => continue,
            }
            self.machines[at].service = Service::Active;
            self.operator.quiet_at = self.operator.quiet_at.max(self.now + Duration::from_secs(3));
            self.plan_within(2000, Scheduled::Boot(at));
        }
    }

    fn init(&mut self) {
        let members = self.choose(|machine| machine.service == Service::Active);
        let host = |at: &usize| {
            let name = self.machines[*at].config.name.clone();
            Host { name, addr: address(*at), zone: Text::default(), is_alive: true }
        };
        let hosts: Vec<Host> = members.iter().map(host).collect();
        self.oracle.count(if hosts.len() == 1 { Check::LoneInit } else { Check::ClusterInit });
        // Commands that overlap all refuse, so most attempts wait for the last one.
        let count = if self.strikes(Fault::DoubleInit, 3) { 2 } else { usize::from(self.rng.below(2) == 0) };
        for at in members.into_iter().take(count) {
            let due = self.within(400);
            self.notify(at, due, AgentEvent::Command(Command::Init(hosts.clone())));
            if self.rng.below(6) == 0 {
                self.plan_fault(800, at);
            }
        }
    }

    pub(super) fn ask(&mut self, at: usize, request: Request) {
        self.trace(at, || format!("asks {request:?}"));
        match &request {
            Request::Evict(name) => self.operator.evicted.push(name.clone()),
            _ => self.operator.quiet_at = self.operator.quiet_at.max(self.now + Duration::from_secs(4)),
        }
        self.notify(at, self.now, AgentEvent::Command(Command::Ask(request)));
    }

    pub(super) fn pin(&mut self, at: usize) {
        let hosts = self.choose(|machine| machine.service == Service::Active && machine.config.may_vote);
        let count = [1, 3, 3, 3, 5, 7][self.rng.below(6)].min(hosts.len().saturating_sub(1) | 1);
        let names: BTreeSet<Text> =
            hosts.iter().take(count).map(|at| self.machines[*at].config.name.clone()).collect();
        self.operator.has_pinned_one |= count == 1;
        self.ask(at, Request::Pin(names.into_iter().collect()));
    }

    /// Asks for a recovery on a host that knows the newest epoch.
    pub(super) fn recover(&mut self) {
        let log = |machine: &Machine| Some(machine.link()?.list()?.version.log);
        let newest = self.machines.iter().filter_map(log).max();
        let hosts = self.choose(|machine| {
            machine.service == Service::Active && newest.is_some() && log(machine) == newest
        });
        if let Some(at) = hosts.first().filter(|_| self.now >= self.operator.recover_at) {
            self.operator.source = None;
            self.run_recovery(*at, None);
        }
    }

    fn run_recovery(&mut self, at: usize, confirmed: Option<Vec<Text>>) {
        self.operator.recover_at = self.now + Duration::from_secs(if self.now < self.end { 0 } else { 5 });
        let hosts = self.agent(at).hosts().into_iter().filter(|host| host.is_alive).collect();
        let source = self.operator.source.clone();
        self.notify(at, self.now, AgentEvent::Command(Command::Recover { hosts, confirmed, source }));
    }

    pub(super) fn on_outcome(&mut self, at: usize, outcome: Outcome) {
        self.trace(at, || format!("{outcome:?}"));
        match outcome {
            Outcome::Unconfirmed(recovery) => self.run_recovery(at, Some(recovery.lost)),
            Outcome::Conflict(conflict) => {
                self.operator.source = Some(conflict.newer.unwrap_or(conflict.best).host);
                self.run_recovery(at, None);
            }
            _ => {}
        }
    }

    /// Turns off the voters that a recovery has not reached, at the last moment. One may return with its disk, and the
    /// others return wiped.
    pub(super) fn on_founding(&mut self, founder: usize, list: &VoterList) {
        self.trace(founder, || format!("founds {}", describe(list)));
        if self.rng.below(3) == 0 {
            self.plan_fault(15, founder);
        }
        let (epoch, oracle) = (list.version.log.epoch, &mut self.oracle);
        oracle.epoch = (epoch.max(oracle.epoch.0), epoch == 0 || epoch > oracle.epoch.0);
        if epoch == 0 {
            return;
        }
        let has_granted =
            |known: &VoterList| known.version.log.epoch >= epoch && known.phase == Phase::Stable;
        self.operator.is_beyond_limits |= oracle.lists.values().any(has_granted);
        let mut may_return = oracle.epoch == (1, true);
        self.end_clients();
        for at in self.choose(|machine| !matches!(machine.service, Service::Gone | Service::Planned)) {
            let machine = &self.machines[at];
            let is_reached =
                list.seats.iter().any(|seat| seat.role == Role::Survivor && seat.addr == address(at));
            let has_id = machine.stored().id.or(machine.link().and_then(Link::id)).is_some();
            if at == founder
                || machine.service == Service::Active
                    && (is_reached || !has_id && !machine.votes_statically())
            {
                continue;
            }
            self.trace(at, || "is turned off".to_owned());
            if machine.service != Service::Active {
                self.shut_down(at, Service::Gone);
            } else if !self.may_decide_alone(machine) && std::mem::take(&mut may_return) {
                self.shut_down(at, Service::Fenced);
            } else {
                self.damage(Fault::WipeDisk, at);
                self.plan_within(5000, Scheduled::Boot(at));
            }
        }
    }

    fn may_decide_alone(&self, machine: &Machine) -> bool {
        let stored = machine.stored();
        let is_own = |seat: &Seat| Some(seat.id) == stored.id;
        let mut lists = self
            .oracle
            .lists
            .values()
            .filter(|list| Some(list.version) >= stored.list.as_ref().map(|own| own.version));
        machine.votes_statically()
            || lists.any(|list| list.log_spare(is_own).or(list.lease_spare(is_own)).is_some())
    }
}
