//! The driver of all agents: it gives them their inputs and performs their actions on the simulated hosts.
//!
//! It judges nothing. Invariant: an agent gets no input that was meant for an earlier one on its host.

use super::client::Client;
use super::host::{Child, DISK_FULL, Host, Job};
#[cfg(test)]
use super::plan::Defect;
use super::plan::{Plan, Scope, Service, Step, name, time};
use super::run::Coverage;
use super::streams::Streams;
use super::truth::Truth;
use crate::agenda::Agenda;
use crate::host::{addr, at};
use crate::network::{HostId, Latency, Network};
use crate::say;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::SocketAddr;
use std::path::PathBuf;
use villein_agent::Agent;
use villein_agent::io::{
    self, Action, ChildId, ChildStatus, Clock, Conn, ConnEvent, Contents, FileId, FileOp, Input, Outbox,
    OwnedFileOp, Printed, Probe, ProcessEnv, SaveId, Socket,
};
use villein_core::rng::Rng;
use villein_core::snapshot::Restored;
use villein_core::time::{Duration, Instant};

/// Time of day at which each world begins.
const EPOCH: i64 = 1_800_000_000;

/// Longest time that a quick local job takes, such as a write or a check.
const QUICK: Duration = Duration::from_millis(20);

/// Inputs at one instant that mean that an agent spins.
const SPIN: u32 = 10_000;

pub(super) const UNIT: &str = "villein.service";

pub(super) struct World<'a> {
    pub(super) plan: &'a Plan,
    pub(super) now: Instant,
    pub(super) agenda: Agenda<Event>,
    pub(super) network: Network,
    pub(super) hosts: Vec<Host>,
    /// The agent of each host, if one runs.
    pub(super) processes: Vec<Option<Process>>,
    pub(super) streams: Streams,
    /// Commands that wait for an agent, by the number of their connection.
    pub(super) clients: BTreeMap<u64, Client>,
    pub(super) truth: Truth,
    /// Hosts whose agent has exited although nothing asked it to, with the exit status.
    pub(super) crashes: Vec<(HostId, u8)>,
    pub(super) rng: Rng,
    pub(super) coverage: Coverage,
    pub(super) inputs: u64,
    inputs_now: u32,
    last_number: u64,
    is_traced: bool,
}

/// One run of an agent.
pub(super) struct Process {
    pub(super) agent: Agent,
    pub(super) number: u64,
    pub(super) started: Instant,
    pub(super) frozen_until: Instant,
    /// Time of its last SIGHUP.
    pub(super) reloaded: Instant,
    /// Why it is asked to end, if it is.
    pub(super) ending: Option<Ending>,
    tick: Option<Instant>,
    /// Time at which its last operation on a file is done. They keep their order.
    disk_idle: Instant,
}

#[derive(Clone, Copy)]
pub(super) struct Ending {
    /// The line of `systemctl list-jobs` that says what happens.
    pub(super) job: &'static str,
    pub(super) is_shutdown: bool,
    /// Time from the exit to the next start.
    pub(super) pause: Duration,
}

pub(super) enum Event {
    Step(Step),
    Start(HostId),
    /// Something for the agent with this number.
    Message(HostId, u64, Message),
    Datagram {
        from: HostId,
        to: HostId,
        bytes: Vec<u8>,
    },
    Segment(usize),
    Retransmit(usize),
    ChildEnds(HostId, (u64, ChildId)),
}

/// Something that an agent handles unless it is frozen.
pub(super) enum Message {
    Input(Input<'static>),
    Tick,
    Datagram(SocketAddr, Vec<u8>),
    Data(Conn, Vec<u8>),
    File(FileId, PathBuf, OwnedFileOp),
    Save(SaveId, PathBuf, Vec<u8>),
}

impl From<Input<'static>> for Message {
    fn from(input: Input<'static>) -> Message {
        Message::Input(input)
    }
}

impl<'a> World<'a> {
    /// Creates a world whose hosts are about to boot.
    pub(super) fn new(plan: &'a Plan, is_traced: bool) -> World<'a> {
        let (mut network, mut agenda) = (Network::new(&plan.seed, Latency::LAN), Agenda::default());
        let hosts: Vec<Host> =
            plan.roles.iter().map(|role| Host::new(network.add(0), role.clone(), plan.at_least)).collect();
        for host in &hosts {
            agenda.plan(Instant::ORIGIN + QUICK * host.id.0, Event::Start(host.id));
        }
        for step in &plan.steps {
            agenda.plan(step.at, Event::Step(*step));
        }
        World {
            plan,
            now: Instant::ORIGIN,
            agenda,
            network,
            processes: hosts.iter().map(|_| None).collect(),
            hosts,
            streams: Streams::default(),
            clients: BTreeMap::new(),
            truth: Truth::default(),
            crashes: Vec::new(),
            rng: plan.seed.rng("hosts"),
            coverage: Coverage::new(),
            inputs: 0,
            inputs_now: 0,
            last_number: 0,
            is_traced,
        }
    }

    pub(super) fn run_until(&mut self, end: Instant) {
        while let Some((time, event)) = self.agenda.take(end) {
            if time > self.now {
                (self.now, self.inputs_now) = (time, 0);
            }
            match event {
                Event::Step(step) => self.operate(step),
                Event::Start(host) => self.start(host),
                Event::Message(host, number, message) => {
                    if self.process(host).is_some_and(|process| process.number == number) {
                        self.deliver(host, message);
                    }
                }
                Event::Datagram { from, to, bytes } => self.on_datagram(from, to, bytes),
                Event::Segment(end) => self.on_segment(end),
                Event::Retransmit(end) => self.transmit(end),
                Event::ChildEnds(host, child) => self.finish_child(host, child),
            }
        }
        self.now = end;
    }

    pub(super) fn process(&self, host: HostId) -> Option<&Process> {
        self.processes[host.index()].as_ref()
    }

    /// The agent of a host, unless it is frozen or has been asked to end.
    pub(super) fn working(&self, host: HostId) -> Option<&Process> {
        self.process(host).filter(|process| process.frozen_until <= self.now && process.ending.is_none())
    }

    /// A number that nothing else in this world has.
    pub(super) fn new_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    pub(super) fn count(&mut self, name: String) {
        *self.coverage.entry(name).or_default() += 1;
    }

    pub(super) fn trace(&self, host: HostId, text: impl Display) {
        if self.is_traced {
            say::line(format_args!("{:>9} {} {text}", time(self.now), name(host)));
        }
    }

    #[cfg(test)]
    pub(super) fn has(&self, defect: Defect) -> bool {
        self.plan.defect == Some(defect)
    }

    /// Boots the host if it is off, and starts an agent.
    fn start(&mut self, id: HostId) {
        if self.process(id).is_some() {
            return;
        }
        self.trace(id, "starts");
        #[cfg(test)]
        if self.has(Defect::ForgetfulDisk) {
            self.hosts[id.index()].wipe();
        }
        let (number, now) = (self.new_number(), self.now);
        let host = &mut self.hosts[id.index()];
        if host.boot.is_none() {
            host.load();
        }
        let boot = host.boot.get_or_insert(number).to_string();
        let restored = Restored::parse(host.snapshot.bytes(), true);
        self.truth.on_configured(host);
        self.processes[id.index()] = Some(Process {
            agent: Agent::new(host.config(), self.rng.seed(), restored, now),
            number,
            started: now,
            frozen_until: now,
            reloaded: now,
            ending: None,
            tick: None,
            disk_idle: now,
        });
        let service = Some(io::Service { unit: UNIT.to_owned(), is_of_user: false });
        self.give(id, Input::Surroundings(ProcessEnv { boot, service, ..ProcessEnv::default() }));
        self.give(id, Input::Started);
        self.give(id, Input::Boottime { ahead: Duration::ZERO });
        if let Some(process) = &self.processes[id.index()] {
            self.truth.on_started(id, process.agent.node());
        }
    }

    /// Ends the agent of a host, if it has one. Its children run on.
    pub(super) fn end_process(&mut self, host: HostId) {
        self.processes[host.index()] = None;
        self.close_streams(host);
        self.disconnect_clients(host);
    }

    /// Gives the present agent of a host a message after a delay.
    pub(super) fn post(&mut self, host: HostId, delay: Duration, message: impl Into<Message>) {
        if let Some(process) = self.process(host) {
            self.agenda.plan(self.now + delay, Event::Message(host, process.number, message.into()));
        }
    }

    /// Gives the present agent of a host a message now, or when it thaws.
    pub(super) fn deliver(&mut self, host: HostId, message: Message) {
        let now = self.now;
        let Some(process) = &mut self.processes[host.index()] else { return };
        if now < process.frozen_until {
            let delay = process.frozen_until.since(now);
            return self.post(host, delay, message);
        }
        match message {
            Message::Input(input) => self.give(host, input),
            // A tick that an earlier one has replaced is dropped.
            Message::Tick => {
                if process.tick.take_if(|tick| *tick <= now).is_some() {
                    self.give(host, Input::Tick);
                }
            }
            Message::Datagram(from, bytes) => {
                self.give(host, Input::Datagram { socket: Socket::Gossip, from, bytes: &bytes });
            }
            Message::Data(conn, bytes) => {
                self.give(host, Input::Conn { conn, event: ConnEvent::Data(&bytes) });
            }
            Message::File(id, path, op) => {
                let result = self.hosts[host.index()].perform(&path, op.op(), now);
                self.give(host, Input::File { id, result });
            }
            Message::Save(id, path, bytes) => {
                let result = self.hosts[host.index()].perform(&path, FileOp::Keep(Contents(&bytes)), now);
                self.give(host, Input::Saved { id, result: result.map(drop) });
            }
        }
    }

    pub(super) fn give(&mut self, host: HostId, input: Input<'_>) {
        let (now, mut out) = (self.now, Outbox::new());
        let Some(process) = &mut self.processes[host.index()] else { return };
        (self.inputs, self.inputs_now) = (self.inputs + 1, self.inputs_now + 1);
        assert!(self.inputs_now < SPIN, "the agent of {} spins", name(host));
        let unix_seconds = EPOCH + now.since(Instant::ORIGIN).as_secs() as i64;
        process.agent.handle(Clock { now, unix_seconds, offset_seconds: 0 }, input, &mut out);
        let deadline = process.agent.deadline().map(|deadline| deadline.max(now));
        if let Some(deadline) = deadline.filter(|deadline| process.tick.is_none_or(|tick| *deadline < tick)) {
            process.tick = Some(deadline);
            self.post(host, deadline.since(now), Message::Tick);
        }
        for action in out.actions() {
            self.perform(host, action);
        }
    }

    fn perform(&mut self, host: HostId, action: Action<'_>) {
        let quick = self.rng.duration_below(QUICK);
        match action {
            Action::Send { socket: Socket::Gossip, to, bytes } => {
                let Some(to) = at(to) else { return };
                for arrival in
                    self.network.send(self.now, host, to, bytes.len()).arrivals.into_iter().flatten()
                {
                    self.agenda.plan(arrival, Event::Datagram { from: host, to, bytes: bytes.to_vec() });
                }
            }
            Action::Conn { conn: Conn::Gossip(id), op } => self.on_stream(host, id, op),
            Action::Conn { conn: Conn::Rpc(conn), op } => self.on_client(host, conn, op),
            Action::Resolve { id, host: ip, port, .. } => {
                let found = SocketAddr::new(ip.parse().expect("the configuration has only addresses"), port);
                self.post(host, quick, Input::Resolved { id, result: Ok(vec![found].into()) });
            }
            Action::Store(op) => {
                let Host { snapshot, full_until, .. } = &mut self.hosts[host.index()];
                snapshot.set_full(self.now < *full_until);
                if !snapshot.perform(op) {
                    self.post(host, quick, Input::StoreFailed { why: DISK_FULL });
                }
            }
            Action::Save { id, path, bytes } => {
                self.on_disk(host, Message::Save(id, path.into(), bytes.0.to_vec()));
            }
            Action::File { id, path, op } => {
                self.on_disk(host, Message::File(id, path.into(), OwnedFileOp::of(op)));
            }
            Action::ReadConfig(_) => {
                let files = vec![self.hosts[host.index()].config_file()];
                self.truth.on_configured(&self.hosts[host.index()]);
                self.post(host, Duration::ZERO, Input::ConfigRead(Ok(files.into())));
            }
            Action::Spawn { id, spawn } => self.spawn(host, id, &spawn.command),
            Action::Kill { id, .. } => self.kill_child(host, id),
            Action::Probe { id, probe: &Probe::Listeners { port } } => self.probe(host, id, port),
            // The only program is the question to systemd.
            Action::Run { id, .. } => {
                let job =
                    self.process(host).and_then(|process| process.ending).map_or("", |ending| ending.job);
                let output = Printed { first: job.as_bytes(), last: &[], total: job.len() as u64 };
                let (status, errors) = (ChildStatus::Exited(0), Printed::default());
                self.post(host, quick, Input::ProgramEnded { id, status, output, errors });
            }
            Action::Print(bytes) | Action::PrintError(bytes) => {
                for line in String::from_utf8_lossy(bytes).lines().filter(|_| self.is_traced) {
                    self.trace(host, line.find('[').map_or(line, |level| &line[level..]));
                }
            }
            Action::Exit(status) => self.on_exit(host, status),
            _ => unreachable!("no setting of this world leads to {action:?}"),
        }
    }

    fn on_datagram(&mut self, from: HostId, to: HostId, bytes: Vec<u8>) {
        if self.process(to).is_some() {
            self.deliver(to, Message::Datagram(addr(from), bytes));
        } else if self.hosts[to.index()].boot.is_some()
            && let [Some(arrival), _] = self.network.send(self.now, to, from, 0).arrivals
        {
            self.post(from, arrival.since(self.now), Input::Refused { by: addr(to) });
        }
    }

    fn on_disk(&mut self, host: HostId, work: Message) {
        let is_slow = self.now < self.hosts[host.index()].slow_until;
        let time = self.rng.duration_below(if is_slow { Duration::from_secs(1) } else { QUICK });
        let process = self.processes[host.index()].as_mut().expect("it has acted");
        process.disk_idle = process.disk_idle.max(self.now) + time;
        let delay = process.disk_idle.since(self.now);
        self.post(host, delay, work);
    }

    fn probe(&mut self, host: HostId, id: ChildId, port: u16) {
        let service =
            Service::ALL.into_iter().find(|service| service.port() == port).expect("it is configured");
        let is_up = self.hosts[host.index()].down_since(Scope::Service(service), self.now).is_none();
        #[cfg(test)]
        let is_up = is_up || self.has(Defect::BlindProbe);
        let (output, delay) = (if is_up { "0.0.0.0\n" } else { "" }, self.rng.duration_below(QUICK));
        let status = ChildStatus::Exited(0);
        self.post(host, delay, Input::ChildExited { id, status, output: output.as_bytes(), output_total: 0 });
    }

    fn spawn(&mut self, id: HostId, child: ChildId, command: &[u8]) {
        let key = (self.process(id).expect("it has acted").number, child);
        let host = &mut self.hosts[id.index()];
        let job = host.job(command, self.now);
        host.children.insert(key, Child { began: self.now, job });
        let longest = match job {
            Job::Check if self.now < host.hangs_until => return,
            Job::Check => QUICK,
            Job::Reload { fails: false } => Duration::from_millis(300),
            Job::Reload { fails: true } => Duration::from_secs(6),
        };
        self.agenda.plan(self.now + self.rng.duration_below(longest), Event::ChildEnds(id, key));
    }

    fn finish_child(&mut self, id: HostId, key: (u64, ChildId)) {
        let Some(child) = self.hosts[id.index()].children.get(&key) else { return };
        let has_failed = match child.job {
            Job::Check => self.hosts[id.index()].down_since(Scope::Host, self.now).is_some(),
            Job::Reload { fails: true } => true,
            #[cfg(test)]
            Job::Reload { .. } if self.has(Defect::FakeReload) && self.now > super::plan::FIRST_STEP => false,
            Job::Reload { fails: false } => {
                self.hosts[id.index()].load();
                self.trace(id, format_args!("the balancer has loaded {:?}", self.hosts[id.index()].loaded));
                false
            }
        };
        self.reap(id, key, ChildStatus::Exited(has_failed.into()));
    }

    fn kill_child(&mut self, host: HostId, child: ChildId) {
        #[cfg(test)]
        if self.has(Defect::DeafChildren) {
            return;
        }
        self.reap(host, (self.process(host).expect("it has acted").number, child), ChildStatus::Signaled(15));
    }

    fn reap(&mut self, host: HostId, key @ (number, id): (u64, ChildId), status: ChildStatus) {
        if self.hosts[host.index()].children.remove(&key).is_some() {
            let input = Input::ChildExited { id, status, output: &[], output_total: 0 };
            self.agenda.plan(self.now, Event::Message(host, number, input.into()));
        }
    }
}
