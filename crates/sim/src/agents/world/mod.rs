//! The driver of simulated agents: time, the network, connections between agents, and disks.
//!
//! Everything else that an agent meets, such as children, clients and its configuration, belongs to an [`Environment`]. The
//! random worlds have one, and the scenario tests of the `agent` crate have another.
//!
//! Invariant: an agent gets no input that was meant for an earlier one on its host.

#[cfg(feature = "store")]
mod replicas;
mod storage;
mod streams;

pub use self::storage::DISK_FULL;

use self::storage::DiskJob;
use self::streams::Streams;
use crate::agenda::Agenda;
use crate::disk::Disk;
use crate::network::{HostId, Latency, Network};
use crate::seed::Seed;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::path::Path;
use villein_agent::Agent;
use villein_agent::io::{Action, Input, Outbox, SyncTarget};
use villein_core::rng::Rng;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::io::preflight::{Preflight, StoredRefusal};
use villein_model::io::{
    ChildId, ChildStatus, Clock, Conn, ConnEvent, Contents, FileContents, FileOp, Socket,
};

/// Bytes of the headers of Ethernet, IP and UDP.
const DATAGRAM_HEADERS: u64 = 42;

/// Time of day at which each world begins: 2026-11-22 20:08:16 UTC.
pub(super) const EPOCH: i64 = 1_795_378_096;

/// Inputs of one agent at one instant that mean that it spins.
const SPIN: u32 = 100_000;

/// Half the round trip of a slow link.
const SLOW_LINK_DELAY: Duration = Duration::from_millis(200);

/// What runs on the hosts beside their agents.
pub trait Environment: Sized {
    /// Its state on one host.
    type Host;
    /// Something that it has planned with [`World::plan`].
    type Event;

    /// Whether it may change an agent or its exit status directly, so that each run must ask all agents for their deadlines.
    const CHANGES_AGENTS: bool = true;

    /// Handles an event whose time has come.
    fn on_event(world: &mut World<Self>, event: Self::Event);

    /// Performs an action of an agent, or passes it on to [`World::perform`].
    fn perform(world: &mut World<Self>, host: HostId, action: Action<'_>);

    /// Whether a message reaches its agent.
    fn admits(_: &mut World<Self>, _: HostId, _: &Message) -> bool {
        true
    }

    /// Sees an input and the resulting actions, before they are performed.
    fn observe(_: &mut World<Self>, _: HostId, _: Input<'_>, _: &Outbox) {
        // Most environments judge by what the actions do.
    }
}

/// Hosts with agents, on one network and one clock.
pub struct World<E: Environment> {
    /// The present time.
    pub now: Instant,
    /// The hosts, by their [index](HostId::index).
    pub hosts: Vec<Host<E::Host>>,
    /// The environment's state that belongs to no host.
    pub env: E,
    /// The network between the hosts.
    pub network: Network,
    /// Randomness for what happens on the hosts.
    pub rng: Rng,
    /// Number of inputs that agents have had.
    pub(super) inputs: u64,
    /// Longest time that a quick local job takes, such as a write.
    quick: Duration,
    agenda: Agenda<Event<E::Event>>,
    /// The next tick of each agent.
    ticks: BTreeSet<(Instant, HostId)>,
    /// The host that was last added with each address.
    routes: BTreeMap<SocketAddr, HostId>,
    streams: Streams,
}

/// A host, which outlives its agents. It dereferences to the environment's part.
pub struct Host<L> {
    /// Its agent, or the last one that has run.
    pub agent: Agent,
    /// Exit status of that agent; `None` while it runs.
    pub exit: Option<u8>,
    /// Gossip address.
    pub addr: SocketAddr,
    /// Seconds by which its time of day is ahead.
    pub clock_ahead: i64,
    /// The snapshot file.
    pub snapshot: Disk,
    /// Contents of the events file.
    pub events: Vec<u8>,
    /// All other files, by their paths.
    pub files: BTreeMap<String, Text>,
    /// Those of them on which a process has a lock.
    pub locked: BTreeSet<String>,
    /// The files that every user can read.
    pub public: BTreeSet<String>,
    unsynced: BTreeMap<String, storage::Unsynced>,
    pub(super) id: HostId,
    /// Whether it is on. If so, it refuses packets while no agent runs.
    pub has_power: bool,
    /// Extra time that each write of the store's log takes.
    pub log_delay: Duration,
    /// Until then every write fails.
    pub(super) full_until: Instant,
    /// Paths that begin with this cannot be written until then.
    pub(super) unwritable: (String, Instant),
    /// When each other host has last sent data on a connection that this one had opened.
    pub(super) answered: BTreeMap<HostId, Instant>,
    /// The first such time since this was cleared.
    pub(super) first_answered: BTreeMap<HostId, Instant>,
    /// Whether a firewall drops the connections that others open.
    pub is_firewalled: bool,
    /// Bytes that it has sent, with the headers of their packets.
    pub(super) sent_bytes: u64,
    /// Until then operations on files take up to a second.
    pub(super) slow_until: Instant,
    /// Until then none ends.
    pub hung_until: Instant,
    /// Until then no sync of the snapshot or the events file returns. Writes still reach the page cache.
    pub syncs_hung_until: Instant,
    /// Until then each write of the log takes seconds.
    pub(super) slow_syncs_until: Instant,
    /// Until then its replica handles nothing.
    pub(super) replica_frozen_until: Instant,
    /// Until then its packets have [`SLOW_LINK_DELAY`], and its streams little bandwidth.
    pub(super) slow_link_until: Instant,
    pub(super) run: Run,
    local: L,
}

/// One run of an agent.
#[derive(Default)]
pub(super) struct Run {
    /// Number of the runs before it on its host.
    pub(super) number: u64,
    pub(super) started: Instant,
    pub(super) frozen_until: Instant,
    pub(super) frozen_since: Instant,
    /// Until then the disk hangs, if it does at the start.
    pub(super) first_hung_until: Instant,
    tick: Option<Instant>,
    /// The last instant with an input, and the number of inputs at it.
    busy: (Instant, u32),
    /// Operations on files that are not done yet, in their order, and the time at which the last one will be.
    disk_jobs: VecDeque<DiskJob>,
    pub(super) disk_idle: Instant,
    /// The first write to an unwritable path, and its time.
    pub(super) denied: Option<(String, Instant)>,
    /// Whether a write to the events file has failed since it was last replaced.
    has_lost_events: bool,
    #[cfg(feature = "store")]
    replica: Option<replicas::Process>,
}

enum Event<E> {
    /// Something for the run with this number.
    Message(HostId, u64, Message),
    Datagram {
        from: HostId,
        to: HostId,
        bytes: Vec<u8>,
    },
    Segment(usize),
    Retransmit(usize),
    #[cfg(feature = "store")]
    Replica(HostId, replicas::Due),
    Environment(E),
}

/// Something that an agent handles unless it is frozen.
pub enum Message {
    /// An input that borrows nothing.
    Input(Input<'static>),
    /// A gossip packet from this address.
    Datagram(SocketAddr, Vec<u8>),
    /// Bytes on a connection.
    Data(Conn, Vec<u8>),
    /// A child has exited with this output.
    Exited(ChildId, ChildStatus, Vec<u8>),
    /// The oldest operation on a file is done.
    DiskDone,
    /// A sync that has had to wait for the disk may be done. The agent has asked for an answer if it has a target.
    SyncDue(Option<SyncTarget>),
}

impl From<Input<'static>> for Message {
    fn from(input: Input<'static>) -> Message {
        Message::Input(input)
    }
}

impl<L> Deref for Host<L> {
    type Target = L;

    fn deref(&self) -> &L {
        &self.local
    }
}

impl<L> DerefMut for Host<L> {
    fn deref_mut(&mut self) -> &mut L {
        &mut self.local
    }
}

impl<E: Environment> World<E> {
    /// Creates a world without hosts, with the delays of a LAN and of real disks.
    pub fn new(env: E, seed: &Seed) -> World<E> {
        World {
            now: Instant::ORIGIN,
            hosts: Vec::new(),
            env,
            network: Network::new(seed, Latency::LAN),
            rng: seed.rng("hosts"),
            inputs: 0,
            quick: Duration::from_millis(20),
            agenda: Agenda::default(),
            ticks: BTreeSet::new(),
            routes: BTreeMap::new(),
            streams: Streams::default(),
        }
    }

    /// Creates a world in which packets and disks take no time.
    pub fn without_delays(env: E) -> World<E> {
        let seed = Seed::new("");
        let network = Network::new(&seed, Latency::exactly(Duration::ZERO));
        World { network, quick: Duration::ZERO, ..World::new(env, &seed) }
    }

    /// Adds a host with an agent that has had no input yet.
    pub fn add(&mut self, agent: Agent, addr: SocketAddr, local: E::Host) -> HostId {
        let id = self.network.add(0);
        self.routes.insert(addr, id);
        self.hosts.push(Host {
            agent,
            exit: None,
            addr,
            clock_ahead: 0,
            snapshot: Disk::default(),
            events: Vec::new(),
            files: BTreeMap::new(),
            locked: BTreeSet::new(),
            public: BTreeSet::new(),
            unsynced: BTreeMap::new(),
            id,
            has_power: true,
            log_delay: Duration::ZERO,
            full_until: Instant::ORIGIN,
            slow_until: Instant::ORIGIN,
            hung_until: Instant::ORIGIN,
            syncs_hung_until: Instant::ORIGIN,
            slow_syncs_until: Instant::ORIGIN,
            replica_frozen_until: Instant::ORIGIN,
            slow_link_until: Instant::ORIGIN,
            unwritable: Default::default(),
            answered: BTreeMap::new(),
            first_answered: BTreeMap::new(),
            is_firewalled: false,
            sent_bytes: 0,
            run: Run::default(),
            local,
        });
        id
    }

    /// Gives a host its next agent, which has had no input yet.
    pub fn replace_agent(&mut self, id: HostId, agent: Agent) {
        let (now, host) = (self.now, &mut self.hosts[id.index()]);
        (host.agent, host.exit) = (agent, None);
        host.run = Run {
            number: host.run.number + 1,
            started: now,
            frozen_until: now,
            first_hung_until: host.hung_until,
            ..Run::default()
        };
    }

    /// Ends the agent of a host. Its connections close, and its children run on.
    pub fn end_agent(&mut self, id: HostId, status: u8) {
        let host = &mut self.hosts[id.index()];
        host.exit = Some(status);
        host.run.disk_jobs.clear();
        self.schedule_tick(id);
        self.close_streams(id);
    }

    /// The host at this index.
    pub fn id(&self, index: usize) -> HostId {
        self.hosts[index].id
    }

    /// The host that has this gossip address.
    pub fn host_at(&self, addr: SocketAddr) -> Option<HostId> {
        self.routes.get(&addr).copied()
    }

    /// The clocks of a host.
    pub fn clock(&self, host: HostId) -> Clock {
        let elapsed = self.now.since(Instant::ORIGIN).as_secs() as i64;
        Clock {
            now: self.now,
            unix_seconds: EPOCH + elapsed + self.hosts[host.index()].clock_ahead,
            offset_seconds: 0,
        }
    }

    /// A random time for a quick local job.
    pub(super) fn quick(&mut self) -> Duration {
        self.rng.duration_below(self.quick)
    }

    /// Plans an event of the environment.
    pub fn plan(&mut self, delay: Duration, event: E::Event) {
        self.agenda.plan(self.now + delay, Event::Environment(event));
    }

    /// Puts back the event of the environment that is being handled, for a later time.
    pub(super) fn postpone(&mut self, until: Instant, event: E::Event) {
        self.agenda.postpone(until, Event::Environment(event));
    }

    /// Advances the time. At equal times, messages come before ticks.
    pub fn run_until(&mut self, end: Instant) {
        for index in (0..self.hosts.len()).filter(|_| E::CHANGES_AGENTS) {
            self.schedule_tick(self.id(index));
        }
        loop {
            let tick = self.ticks.first().copied().filter(|(time, _)| *time <= end);
            if let Some((time, event)) = self.agenda.take(tick.map_or(end, |(time, _)| time.max(self.now))) {
                self.now = self.now.max(time);
                self.on_event(event);
            } else if let Some((time, host)) = tick {
                self.now = self.now.max(time);
                self.give(host, Input::Tick);
            } else {
                break;
            }
        }
        self.now = end;
    }

    /// Delivers everything that is due now, without any tick.
    pub fn settle(&mut self) {
        while let Some((_, event)) = self.agenda.take(self.now) {
            self.on_event(event);
        }
    }

    fn on_event(&mut self, event: Event<E::Event>) {
        match event {
            Event::Message(host, number, message) => {
                let Host { run, exit, .. } = &self.hosts[host.index()];
                if run.number != number {
                    return;
                }
                if exit.is_none() && self.now < run.frozen_until {
                    self.agenda.postpone(run.frozen_until, Event::Message(host, number, message));
                } else {
                    self.deliver(host, message);
                }
            }
            Event::Datagram { from, to, bytes } => self.on_datagram(from, to, bytes),
            Event::Segment(end) => self.on_segment(end),
            Event::Retransmit(end) => self.transmit(end),
            #[cfg(feature = "store")]
            Event::Replica(host, due) => self.on_replica_due(host, due),
            Event::Environment(event) => E::on_event(self, event),
        }
    }

    /// Gives the present agent of a host a message after a delay.
    pub fn post(&mut self, host: HostId, delay: Duration, message: impl Into<Message>) {
        let number = self.hosts[host.index()].run.number;
        self.agenda.plan(self.now + delay, Event::Message(host, number, message.into()));
    }

    /// Gives the present agent of a host a message now, or when it thaws.
    pub(super) fn deliver(&mut self, id: HostId, message: Message) {
        let host = &self.hosts[id.index()];
        if host.exit.is_none() && self.now < host.run.frozen_until {
            return self.post(id, host.run.frozen_until.since(self.now), message);
        }
        if host.exit.is_some() || !E::admits(self, id, &message) {
            return;
        }
        match message {
            Message::Input(input) => self.give(id, input),
            Message::Datagram(from, bytes) => {
                self.give(id, Input::Datagram { socket: Socket::Gossip, from, bytes: &bytes });
            }
            Message::Data(conn, bytes) => self.give(id, Input::Conn { conn, event: ConnEvent::Data(&bytes) }),
            Message::Exited(child, status, output) => {
                let output_total = output.len() as u64;
                self.give(id, Input::ChildExited { id: child, status, output: &output, output_total });
            }
            Message::DiskDone => self.finish_disk_job(id),
            Message::SyncDue(target) => self.finish_sync(id, target),
        }
    }

    /// Gives an agent an input, unless it has exited, and performs its actions.
    pub fn give(&mut self, id: HostId, input: Input<'_>) {
        let host = &self.hosts[id.index()];
        let has_log =
            || host.agent.store_log().is_some_and(|log| host.files.contains_key(&log.display().to_string()));
        if matches!(input, Input::Started) && has_log() {
            self.give(id, Input::StoreLogFound);
        }
        if matches!(input, Input::Started)
            && let Some(found) = self.stored_refusal(id)
        {
            self.give(id, Input::RefusalFound(found.into()));
        }
        let (clock, mut out) = (self.clock(id), Outbox::new());
        let Host { agent, exit: None, run, .. } = &mut self.hosts[id.index()] else { return };
        run.busy = (clock.now, if run.busy.0 == clock.now { run.busy.1 + 1 } else { 0 });
        assert!(run.busy.1 < SPIN, "the agent of host {} spins", id.index());
        self.inputs += 1;
        agent.begin(clock, input.clone(), &mut out);
        agent.finish(&mut out);
        self.schedule_tick(id);
        E::observe(self, id, input, &out);
        for action in out.actions() {
            assert_eq!(self.hosts[id.index()].exit, None, "nothing follows an exit: {action:?}");
            E::perform(self, id, action);
        }
        if self.hosts[id.index()].exit.is_some() {
            self.schedule_tick(id);
        }
    }

    fn stored_refusal(&self, id: HostId) -> Option<StoredRefusal> {
        let host = &self.hosts[id.index()];
        let read = |path: &Path| Some(FileContents(host.files.get(&path.display().to_string())?.to_vec()));
        let file = read(&host.agent.refusal_file()?)?;

        let templates = host.agent.templates();
        let templates =
            templates.filter_map(|path| Some((path.display().to_string().into_bytes(), read(path)?)));
        Some(StoredRefusal { file, templates: templates.collect() })
    }

    /// Suspends the agent of a host.
    pub fn freeze(&mut self, id: HostId, time: Duration) {
        let run = &mut self.hosts[id.index()].run;
        if run.frozen_until <= self.now {
            run.frozen_since = self.now;
        }
        run.frozen_until = run.frozen_until.max(self.now + time);
        self.schedule_tick(id);
    }

    fn schedule_tick(&mut self, id: HostId) {
        let Host { agent, exit, run, .. } = &mut self.hosts[id.index()];
        let tick =
            agent.deadline().filter(|_| exit.is_none()).map(|due| due.max(run.frozen_until).max(self.now));
        if run.tick != tick {
            if let Some(earlier) = std::mem::replace(&mut run.tick, tick) {
                self.ticks.remove(&(earlier, id));
            }
            self.ticks.extend(tick.map(|tick| (tick, id)));
        }
    }

    /// Performs an action on the gossip network or on the disk. All others are the environment's.
    pub fn perform(&mut self, host: HostId, action: Action<'_>) {
        match action {
            Action::Send { socket: Socket::Gossip, to, bytes } => self.send(host, to, bytes),
            Action::Conn { conn: Conn::Gossip(id), op } => self.on_stream(host, id, op),
            Action::Store(op) => self.store(host, op),
            Action::Keep(op) => self.keep(host, op),
            // The answer must follow the failures of earlier writes, which take up to this long.
            Action::Sync(target) => self.post(host, self.quick, Message::SyncDue(Some(target))),
            Action::Save { id, path, bytes } => self.begin_disk_job(host, DiskJob::save(id, path, bytes)),
            Action::AppendFile { id, path, tail } => {
                self.begin_disk_job(host, DiskJob::append(id, path, tail));
            }
            Action::File { id, path, op } | Action::FileAs { id, path, op, .. } => {
                self.begin_disk_job(host, DiskJob::file(id, path, op));
            }
            Action::OverwriteFile { id, path, change } => {
                let op = FileOp::Replace {
                    old: Some(Contents(&change.old.0)),
                    new: Contents(&change.new.0),
                    mode: 0,
                };
                self.begin_disk_job(host, DiskJob::file(id, path, op));
            }
            // It takes time, so that changes arrive meanwhile.
            Action::Render { id, job } => {
                let delay = self.quick();
                self.post(host, delay, Input::Rendered { id, output: job.run() });
            }
            Action::Preflight(request) => {
                let preflight =
                    Preflight { files: request.given.clone().unwrap_or_default(), ..Preflight::default() };
                self.post(host, Duration::ZERO, Input::Preflighted(Ok(preflight).into()));
            }
            Action::Review(_) => self.post(host, Duration::ZERO, Input::Reviewed(Box::default())),
            // No container mounts a file.
            Action::Observe { id, .. } => {
                self.post(host, Duration::ZERO, Input::Observed { id, observation: Box::default() });
            }
            Action::FindMounts(_) => self.post(host, Duration::ZERO, Input::Mounts(Box::default())),
            #[cfg(feature = "store")]
            Action::StartReplica(_) | Action::WriteReplica(_) | Action::StopReplica => {
                self.perform_on_replica(host, action);
            }
            Action::ListDirectory(directory) => self.list_directory(host, directory),
            Action::Exit(status) => {
                self.flush_disk_jobs(host);
                self.end_agent(host, status);
            }
            _ => unreachable!("the environment must perform {action:?}"),
        }
    }

    /// Sends a packet to a gossip port.
    pub(super) fn send(&mut self, from: HostId, to: SocketAddr, bytes: &[u8]) {
        self.hosts[from.index()].sent_bytes += DATAGRAM_HEADERS + bytes.len() as u64;
        let Some(to) = self.host_at(to) else { return };
        let delay = if self.has_slow_link(from, to) { SLOW_LINK_DELAY } else { Duration::ZERO };
        for arrival in self.network.send(self.now, from, to, bytes.len()).arrivals.into_iter().flatten() {
            self.agenda.plan(arrival + delay, Event::Datagram { from, to, bytes: bytes.to_vec() });
        }
    }

    fn has_slow_link(&self, from: HostId, to: HostId) -> bool {
        [from, to].iter().any(|host| self.now < self.hosts[host.index()].slow_link_until)
    }

    fn on_datagram(&mut self, from: HostId, to: HostId, bytes: Vec<u8>) {
        let Host { exit, has_power, addr, .. } = self.hosts[to.index()];
        if exit.is_none() {
            self.deliver(to, Message::Datagram(self.hosts[from.index()].addr, bytes));
        } else if has_power && let [Some(arrival), _] = self.network.send(self.now, to, from, 0).arrivals {
            self.post(from, arrival.since(self.now), Input::Refused { by: addr });
        }
    }
}

/// Without the store, no host has a replica.
#[cfg(all(feature = "tools", not(feature = "store")))]
#[expect(clippy::unused_self, reason = "the methods of `replicas` need it")]
impl<E: Environment> World<E> {
    pub(super) fn kill_replica(&mut self, _: HostId) {
        // There is nothing to kill.
    }

    pub(super) fn log_position(&self, _: HostId, _: &str) -> Option<villein_core::store::Position> {
        None
    }

    pub(super) fn store_leader(&self) -> Option<HostId> {
        None
    }
}
