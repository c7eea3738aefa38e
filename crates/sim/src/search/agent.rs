//! What an agent does between its guard, its disk, the network, and the production `Leases` or `Election`.
//!
//! It follows `features/duties` of the real agent. A write to the disk takes no time, and never fails.

use super::network::Packet;
use super::setups::{LEASE_TIME, NAMES, Voters, index_of};
use super::world::World;
use crate::holders::guard::Request;
use villein_config::guard::protocol::GuardOrder;
use villein_core::election::{self, Bid, Cause, Election, LeaseNumber};
use villein_core::lease::{Action, Input, Leases, Past, Terms, expect_stop_time};
use villein_core::store::{adopt, resume_leases};
use villein_core::text::Text;
use villein_core::time::Instant;
use villein_core::wire::native;
use villein_guard::{self as guard, GuardInput};
use villein_rpc::response::{Held, LeaseRecord, Parting};

#[derive(Clone)]
pub(super) struct Agent {
    machine: Machine,
    /// The machine's deadline, in the time of the world. The search asks for it far more often than it changes.
    due: Instant,
}

#[derive(Clone)]
enum Machine {
    Leases(Box<Leases>),
    Election(Box<Election>),
}

#[derive(Clone)]
pub(super) enum AgentInput {
    Tick,
    Packet(Packet),
    Guard(Request),
}

impl Agent {
    pub(super) fn leases(&self) -> Option<&Leases> {
        match &self.machine {
            Machine::Leases(leases) => Some(leases),
            Machine::Election(_) => None,
        }
    }
}

impl World {
    pub(super) fn agent_deadline(&self, at: usize) -> Instant {
        match &self.hosts[at].boot.agent {
            Some(agent) if !self.is_frozen(at) => agent.due,
            _ => Instant::NEVER,
        }
    }

    /// Ends an agent in order: it asks for more time, and writes down its grants.
    pub(super) fn stop_agent(&mut self, at: usize) {
        self.give_leases(at, Input::Extend);
        self.give_election(at, election::Input::Leave);
        self.give_election(at, election::Input::Extend);
        let boot = &mut self.hosts[at].boot;
        if let Some(Agent { machine: Machine::Leases(leases), .. }) = boot.agent.take() {
            boot.memory = leases.memory().unwrap_or_default();
        }
    }

    /// Ends the agent of a host, if it has one, and starts the next.
    pub(super) fn replace_agent(&mut self, at: usize) {
        self.hosts[at].boot.agent = None;
        self.hosts[at].boot.guard.on_agent_lost();
        self.on_replica_lost(at);
        self.oracle.on_restart(at, self.now);
        self.settle();
        self.start_agent(at);
    }

    fn start_agent(&mut self, at: usize) {
        let mut seed = [0; 32];
        seed[..8].copy_from_slice(&self.new_id().to_le_bytes());
        let (name, now, clock) = (Text::from(NAMES[at]), self.clock(at), self.time_of_day());
        let all = self.names();

        let host = &mut self.hosts[at];
        let (boot, memory) = (host.boot.id.to_le_bytes(), std::mem::take(&mut host.boot.memory));
        let disk = &host.disk;
        let past = Past { bound: disk.bound, clock, longest: disk.longest, boot: &boot, memory: &memory };
        let mut machine = match (self.setup.voters, &disk.list) {
            (Voters::None, _) => Machine::Election(Election::new(name, LEASE_TIME, seed, now).into()),
            (Voters::Static, _) => {
                let terms = Terms::new(name, all.clone(), LEASE_TIME).expect("the list is valid");
                Machine::Leases(Leases::new(terms, seed, past, now).into())
            }
            (_, Some(list)) => {
                Machine::Leases(resume_leases(name, (list, disk.replica), seed, past, now).into())
            }
            (_, None) => return,
        };
        if let Machine::Leases(leases) = &mut machine {
            expect_stop_time(leases, self.setup.ends_in);
        }
        host.boot.agent = Some(Agent { machine, due: self.now });
        host.boot.guard.on_agent_ready();

        self.give_leases(at, Input::Tick);
        self.give_election(at, election::Input::Hosts(&all));
    }

    /// Has the agent follow the list and the replica ID on its disk.
    pub(super) fn update_leases(&mut self, at: usize) {
        let now = self.clock(at);
        let host = &mut self.hosts[at];
        let (Some(Agent { machine: Machine::Leases(leases), .. }), Some(list)) =
            (&mut host.boot.agent, &host.disk.list)
        else {
            return self.start_agent(at);
        };
        let mut actions = Vec::new();
        adopt(leases, now, (list, host.disk.replica), &mut actions);
        self.on_lease_actions(at, actions);
    }

    pub(super) fn thaw_agent(&mut self, at: usize) {
        self.hosts[at].boot.frozen_since = None;
        for input in std::mem::take(&mut self.hosts[at].boot.backlog) {
            self.give_agent(at, input);
        }
    }

    pub(super) fn give_agent(&mut self, at: usize, input: AgentInput) {
        if self.is_frozen(at) {
            return self.hosts[at].boot.backlog.push(input);
        }
        match input {
            AgentInput::Tick => {
                self.give_leases(at, Input::Tick);
                self.give_election(at, election::Input::Tick);
            }
            AgentInput::Packet(Packet { from, bytes, .. }) if self.setup.has_quorum() => {
                self.give_leases(at, Input::Message { from: NAMES[from].as_bytes(), bytes: &bytes });
            }
            AgentInput::Packet(Packet { from, bytes, .. }) => {
                let advert = postcard::from_bytes(&bytes).expect("a pair sends only adverts");
                self.give_election(at, election::Input::Advert(NAMES[from].as_bytes(), advert));
            }
            AgentInput::Guard(request) => self.serve_guard(at, &request),
        }
    }

    fn serve_guard(&mut self, at: usize, request: &Request) {
        if let Some(input) = request.lease_input() {
            self.give_leases(at, input);
        }
        if let Some(input) = election_input(request) {
            self.give_election(at, input);
        }

        let boot = &mut self.hosts[at].boot;
        match *request {
            Request::GiveBack(id) => boot.guard.on_released(id),
            Request::Exited(_) if boot.agent.is_some() => boot.guard.replace(),
            _ => {}
        }
    }

    fn give_leases(&mut self, at: usize, input: Input<'_>) {
        let now = self.clock(at);
        let Some(Agent { machine: Machine::Leases(leases), .. }) = &mut self.hosts[at].boot.agent else {
            return;
        };
        let mut actions = Vec::new();
        leases.handle(now, input, &mut actions);
        self.on_lease_actions(at, actions);
    }

    fn on_lease_actions(&mut self, at: usize, actions: Vec<Action>) {
        for action in actions {
            match action {
                Action::Send { to, bytes } => self.send(at, &to, bytes),
                Action::Spread(bytes) => {
                    for to in self.others(at) {
                        self.network.send(self.now, at, to, bytes[..].into());
                    }
                }
                Action::Save(bound) => {
                    self.hosts[at].disk.bound = bound;
                    self.give_leases(at, Input::Saved(bound));
                }
                Action::SaveTime(longest) => {
                    self.hosts[at].disk.longest = longest;
                    self.give_leases(at, Input::SavedTime(longest));
                }
                Action::Event(id, event) => {
                    self.trace(|| format!("the agent on {}: {event:?}", NAMES[at]));
                    let others = self.other_names(at);
                    let boot = &mut self.hosts[at].boot;
                    if let Some(Agent { machine: Machine::Leases(leases), .. }) = &mut boot.agent {
                        boot.guard.on_event(id, &event, leases, &others);
                    }
                }
            }
        }
        if let Some(Agent { machine: Machine::Leases(leases), due }) = &mut self.hosts[at].boot.agent {
            *due = self.setup.clocks[at].world(leases.deadline());
        }
    }

    fn give_election(&mut self, at: usize, input: election::Input<'_>) {
        let Some(Agent { machine: Machine::Election(election), due }) = &mut self.hosts[at].boot.agent else {
            return;
        };
        let (drift, mut actions) = (self.setup.clocks[at], Vec::new());
        election.handle(drift.local(self.now), input, &mut actions);
        *due = drift.world(election.deadline());

        for action in actions {
            match action {
                election::Action::Send(to, advert) => self.send(at, &to, encode(&advert)),
                election::Action::Lead(lease, stop) => self.lead(at, lease, stop),
                election::Action::Stop(cause) => {
                    self.trace(|| format!("the agent on {} stops leading: {cause:?}", NAMES[at]));
                    let guard = &mut self.hosts[at].boot.guard;
                    guard.push(guard::Input::Lease(LeaseRecord::End(Text::default())));
                    if matches!(cause, Cause::Outranked(..)) {
                        guard.push(GuardInput::Order(GuardOrder::Yield));
                    }
                }
                election::Action::Dial | election::Action::Announce => {}
            }
        }
    }

    /// Gives the guard the lease of a term.
    fn lead(&mut self, at: usize, lease: election::Lease, stop: Instant) {
        self.trace(|| format!("the agent on {}: {lease:?}", NAMES[at]));
        let others = self.other_names(at);
        let boot = &mut self.hosts[at].boot;
        let Some(Agent { machine: Machine::Election(election), .. }) = &boot.agent else { return };
        if boot.guard.want().is_none() {
            return;
        }
        let packet = encode(&election.release_advert(lease.term));
        boot.guard.push(guard::Input::Lease(LeaseRecord::Held(Held {
            number: lease.term,
            life: lease.since.as_nanos(),
            place: LeaseNumber::ELECTED_SLOT,
            stop: stop.as_nanos(),
            until: lease.until.as_nanos(),
            farewell: others.into_iter().map(|to| Parting { packet: packet.clone(), to }).collect(),
            ..Held::default()
        })));
    }

    pub(super) fn send(&mut self, at: usize, to: &[u8], bytes: Vec<u8>) {
        self.network.send(self.now, at, index_of(to), bytes.into());
    }

    fn names(&self) -> Vec<Text> {
        self.setup.hosts().map(|at| NAMES[at].into()).collect()
    }

    fn other_names(&self, at: usize) -> Vec<Text> {
        self.others(at).map(|other| NAMES[other].into()).collect()
    }
}

fn election_input(request: &Request) -> Option<election::Input<'static>> {
    Some(match request {
        Request::Want { want, grip, .. } => {
            let bid = Bid { priority: want.priority, preempts: want.takes_back, ends_in: want.ends_in };
            match grip {
                None => election::Input::Want(bid),
                Some(grip) => {
                    let since = Instant::from_nanos(grip.life);
                    election::Input::Resume(
                        bid,
                        election::Lease { term: grip.number, since, until: grip.until },
                    )
                }
            }
        }
        Request::GiveBack(_) => election::Input::Release,
        Request::Exited(Some(_)) => election::Input::Abandon,
        Request::Exited(None) | Request::Farewell(_) => return None,
    })
}

fn encode(advert: &election::Advert) -> Vec<u8> {
    let mut bytes = Vec::new();
    native::append(advert, &mut bytes);
    bytes
}
