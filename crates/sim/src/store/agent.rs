//! What an agent does around its `Link`: the voter file, the member list and the packets. `holder` drives its leases.

use std::collections::BTreeMap;

use super::faults::PlantedBug;
use super::replica::ReplicaEvent;
use super::world::{Scheduled, Service, World, address};
use crate::holders::guard;
use villein_core::lease::{self, Leases, WantId};
use villein_core::store::{
    Action, Command, DepartureKind, Envelope, Host, Input, Link, Local, ToAgent, ToReplica, kv, lease_status,
    uses_other_list,
};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

pub(super) struct Agent {
    pub(super) pid: u64,
    pub(super) link: Link,
    pub(super) leases: Option<Leases>,
    pub(super) wants: [WantId; 2],
    pub(super) frozen_until: Instant,
    pub(super) leaving_since: Option<Instant>,
    /// Whether it has been asked to exit, for any reason.
    pub(super) is_exiting: bool,
    members: BTreeMap<Text, Member>,
    /// Whether the link leads, and has the present members.
    has_hosts: bool,
    /// The machine whose packet is being handled.
    sender: Option<usize>,
    saving: Option<Vec<u8>>,
    tick_at: Instant,
}

#[derive(Clone, Copy, PartialEq)]
struct Member {
    machine: usize,
    pid: u64,
    zone: usize,
    is_alive: bool,
    is_drained: bool,
}

pub(super) enum AgentEvent {
    Packet {
        from: usize,
        is_lease: bool,
        bytes: Vec<u8>,
    },
    Tick,
    /// The member list catches up with the truth.
    Gossip,
    ToAgent(ToAgent),
    ReplicaExited(String),
    Saved,
    SavedBound(u64),
    SavedLongest(Duration),
    Release(WantId),
    Guard(guard::Request),
    Command(Command),
    /// Makes a request for keys or sessions, or cancels it.
    Request(u64, Option<kv::Request>),
    Depart(DepartureKind),
}

impl Agent {
    pub(super) fn hosts(&self) -> Vec<Host> {
        let host = |(name, member): (&Text, &Member)| Host {
            name: name.clone(),
            addr: address(member.machine),
            zone: member.zone.to_string().into(),
            is_alive: member.is_alive,
        };
        self.members.iter().map(host).collect()
    }
}

impl World {
    pub(super) fn agent(&mut self, at: usize) -> &mut Agent {
        self.machines[at].agent.as_mut().expect("the agent runs")
    }

    pub(super) fn notify(&mut self, at: usize, due: Instant, event: AgentEvent) {
        if let Some(agent) = &self.machines[at].agent {
            self.agenda.plan(due, Scheduled::Agent(at, agent.pid, event));
        }
    }

    pub(super) fn boot(&mut self, at: usize) {
        let (pid, now) = (self.new_id(), self.clock(at));
        let machine = &mut self.machines[at];
        if machine.agent.is_some() || !matches!(machine.service, Service::Active | Service::Superseded) {
            return;
        }
        let own =
            Member { machine: at, pid, zone: machine.zone, is_alive: true, is_drained: machine.is_drained };
        machine.agent = Some(Agent {
            pid,
            link: Link::new(machine.config.clone(), self.rng.seed(), machine.files.voter.as_deref(), now),
            leases: None,
            wants: [0; 2],
            frozen_until: self.now,
            leaving_since: None,
            is_exiting: false,
            members: [(machine.config.name.clone(), own)].into(),
            has_hosts: false,
            sender: None,
            saving: None,
            tick_at: Instant::NEVER,
        });
        let machine = &self.machines[at];
        let traits = (machine.config.may_vote, machine.is_ephemeral, machine.zone);
        self.trace(at, || format!("starts; may vote, ephemeral, zone: {traits:?}"));
        self.update_leases(at);
        self.machines[at].memory.clear();
        if self.machines[at].files.store.log().is_some() {
            self.give_link(at, Input::LogFound);
        }
        self.gossip(self.now, 300);
        self.cuts.retain(|cut| self.now < cut.until);
        for cut in 0..self.cuts.len() {
            self.notify(at, self.cuts[cut].until, AgentEvent::Gossip);
        }
        self.finish_event(at);
    }

    /// Ends the agent, and with it the replica.
    pub(super) fn kill(&mut self, at: usize) {
        let machine = &mut self.machines[at];
        let Some(agent) = machine.agent.take() else { return };
        machine.replica = None;
        if agent.saving.is_some() && self.rng.below(2) == 0 {
            machine.files.voter = agent.saving;
        }
        self.notify_guard(at, guard::Guard::on_agent_lost);
        self.trace(at, || "is down".to_owned());
        self.gossip(self.now, 4000);
    }

    /// Has all agents see a change within so many milliseconds after it.
    pub(super) fn gossip(&mut self, changed: Instant, millis: u64) {
        for at in 0..self.machines.len() {
            let due = self.within(millis) + changed.since(self.now);
            self.notify(at, due, AgentEvent::Gossip);
        }
    }

    pub(super) fn set_drained(&mut self, at: usize, is_drained: bool) {
        self.machines[at].is_drained = is_drained;
        self.gossip(self.now, 300);
    }

    fn update_members(&mut self, at: usize) {
        let old = self.agent(at).members.clone();
        let mut members = old.clone();
        for member in members.values_mut() {
            member.is_alive = false;
        }
        for (other, machine) in self.machines.iter().enumerate() {
            let name = &machine.config.name;
            // A live member keeps its name against a twin.
            let keeps = old.get(name).is_some_and(|member| member.machine == other);
            if let Some(agent) = &machine.agent
                && (self.reaches(at, other) || self.reaches(other, at))
                && (keeps || !members.get(name).is_some_and(|member| member.is_alive))
            {
                members.insert(
                    name.clone(),
                    Member {
                        machine: other,
                        pid: agent.pid,
                        zone: machine.zone,
                        is_alive: true,
                        is_drained: machine.is_drained,
                    },
                );
            }
        }
        let agent = self.agent(at);
        agent.has_hosts &= members == old;
        agent.members.clone_from(&members);
        for (name, member) in members {
            if member.is_alive && !old.get(&name).is_some_and(|old| old.is_alive && old.pid == member.pid) {
                self.give_link(at, Input::Joined(&name));
                self.give_leases(at, lease::Input::Joined(&name));
            }
        }
    }

    pub(super) fn on_agent_event(&mut self, at: usize, pid: u64, event: AgentEvent) {
        let Some(agent) = self.machines[at].agent.as_mut().filter(|agent| agent.pid == pid) else { return };
        match event {
            _ if self.now < agent.frozen_until => {
                return self.agenda.postpone(agent.frozen_until, Scheduled::Agent(at, pid, event));
            }
            AgentEvent::Tick if self.now < agent.tick_at => return,
            AgentEvent::Tick => {
                agent.tick_at = Instant::NEVER;
                if agent.link.deadline().is_some_and(|due| due <= self.clock(at)) {
                    self.give_link(at, Input::Tick);
                }
                self.give_leases(at, lease::Input::Tick);
                self.check_grants();
            }
            AgentEvent::Packet { from, is_lease, bytes } => self.on_packet(at, from, is_lease, &bytes),
            AgentEvent::Gossip => self.update_members(at),
            AgentEvent::ToAgent(output) => self.give_link(at, Input::FromReplica(output)),
            AgentEvent::ReplicaExited(why) => self.give_link(at, Input::ReplicaExited(&why)),
            AgentEvent::Saved => {
                let (file, fails) = (agent.saving.take(), self.write_fails(at));
                if !fails || self.rng.below(2) == 0 {
                    self.machines[at].files.voter = file;
                }
                self.give_link(at, Input::Saved(!fails));
            }
            AgentEvent::SavedBound(bound) => {
                if !self.write_fails(at) {
                    self.machines[at].files.bound = bound;
                }
                self.give_leases(at, lease::Input::Saved(self.machines[at].files.bound));
            }
            AgentEvent::SavedLongest(longest) => {
                if !self.write_fails(at) {
                    self.machines[at].files.longest = longest;
                }
                self.give_leases(at, lease::Input::SavedTime(self.machines[at].files.longest));
            }
            AgentEvent::Release(id) => self.release(at, id),
            AgentEvent::Guard(request) => self.serve_guard(at, &request),
            AgentEvent::Command(command) => self.give_link(at, Input::Command(0, command)),
            AgentEvent::Request(id, Some(request)) => self.give_link(at, Input::Request(id, request)),
            AgentEvent::Request(id, None) => self.give_link(at, Input::Cancel(id)),
            AgentEvent::Depart(_) if agent.leaving_since.is_some() => {}
            AgentEvent::Depart(kind) => {
                agent.is_exiting = true;
                agent.leaving_since = (kind == DepartureKind::ForGood).then_some(self.now);
                self.give_link(at, Input::Depart(kind));
            }
        }
        self.finish_event(at);
    }

    fn on_packet(&mut self, at: usize, from: usize, is_lease: bool, bytes: &[u8]) {
        self.agent(at).sender = Some(from);
        if is_lease {
            let from = self.machines[from].config.name.clone();
            if self.agent(at).leases.as_ref().is_some_and(|leases| uses_other_list(leases, bytes)) {
                self.give_link(at, Input::Meet(&from));
            }
            self.give_leases(at, lease::Input::Message { from: &from, bytes });
        } else {
            self.give_link(at, Input::Message(Envelope::decode(bytes).expect("a link sends valid messages")));
        }
        self.agent(at).sender = None;
    }

    fn finish_event(&mut self, at: usize) {
        let agent = self.agent(at);
        if !std::mem::replace(&mut agent.has_hosts, agent.link.leads()) && agent.has_hosts {
            let hosts = agent.hosts();
            let drained = agent.members.iter().filter(|(_, member)| member.is_drained);
            let drained = drained.map(|(name, _)| name.clone()).collect();
            self.give_link(at, Input::Maintenance(drained));
            self.give_link(at, Input::Hosts(hosts));
        }
        let (drift, agent) = (self.machines[at].drift, self.agent(at));
        if agent.link.may_exit() {
            return self.exit(at);
        }
        let leases = agent.leases.as_ref().map_or(Instant::NEVER, Leases::deadline);
        let due = drift.world(agent.link.deadline().map_or(leases, |link| link.min(leases)));
        if due < agent.tick_at {
            agent.tick_at = due;
            self.notify(at, due, AgentEvent::Tick);
        }
    }

    fn exit(&mut self, at: usize) {
        if let Some(since) = self.agent(at).leaving_since {
            self.check_handover(at, since);
            self.machines[at].service = Service::Gone;
        }
        self.machines[at].memory = self.agent(at).leases.take().and_then(Leases::memory).unwrap_or_default();
        self.kill(at);
        self.plan_within(300, Scheduled::Boot(at));
    }

    fn give_link(&mut self, at: usize, input: Input<'_>) {
        let (now, mut out) = (self.clock(at), Vec::new());
        let mut local = Local {
            addr: address(at),
            unix_seconds: self.unix_time().as_secs() as i64,
            is_ephemeral: self.machines[at].is_ephemeral,
            is_drained: self.machines[at].is_drained,
            lease_status: self.agent(at).leases.as_ref().map_or_default(|leases| lease_status(leases, now)),
        };
        if self.options.bug == Some(PlantedBug::IgnoreEarlierGrants) {
            local.lease_status.earlier = Duration::ZERO;
        }
        self.agent(at).link.handle(now, input, &local, &mut out);
        for action in out {
            match action {
                Action::Answered(id, outcome) => self.on_answered(at, id, &outcome),
                Action::Send { to, bytes } | Action::SendInOrder { to, bytes } => {
                    self.send(at, &to, false, bytes);
                }
                Action::SendAnswers { to, messages, .. } => {
                    for bytes in messages {
                        self.send(at, &to, false, bytes);
                    }
                }
                Action::Broadcast(bytes) => self.broadcast(at, false, &bytes),
                Action::Save(file) => {
                    assert!(self.agent(at).saving.replace(file).is_none(), "writes do not overlap");
                    let due = self.sync_end(at);
                    self.notify(at, due, AgentEvent::Saved);
                }
                Action::Changed => self.update_leases(at),
                Action::StartReplica(open) => self.start_replica(at, open),
                Action::ToReplica(order) => {
                    if let ToReplica::Found(list) = &*order {
                        self.on_founding(at, list);
                    }
                    self.pipe(at, ReplicaEvent::ToReplica(order));
                }
                Action::StopReplica => self.pipe(at, ReplicaEvent::Close),
                Action::Done(_, outcome) => self.on_outcome(at, outcome),
                Action::Note(note) => self.trace(at, || format!("{note:?}")),
            }
        }
    }

    pub(super) fn send(&mut self, at: usize, name: &Text, is_lease: bool, bytes: Vec<u8>) {
        let Some(agent) = &self.machines[at].agent else { return };
        let member = agent.members.get(name).map(|member| member.machine);
        let seat =
            || Some(agent.link.list()?.seats.iter().rfind(|seat| seat.name == *name)?.addr.port().into());
        let sender = || agent.sender.filter(|sender| self.machines[*sender].config.name == *name);
        if let Some(to) = member.or_else(seat).or_else(sender).filter(|to| *to != at) {
            self.transmit(at, to, is_lease, bytes);
        }
    }

    pub(super) fn broadcast(&mut self, at: usize, is_lease: bool, bytes: &[u8]) {
        let others = self.agent(at).members.values().filter(|member| member.is_alive && member.machine != at);
        for to in others.map(|member| member.machine).collect::<Vec<_>>() {
            self.transmit(at, to, is_lease, bytes.to_vec());
        }
    }
}
