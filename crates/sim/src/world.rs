//! Nodes, their hosts, and the network between them, driven by one agenda.
//!
//! The world is a driver like that of the agent: it gives each node one input at a time through its public interface
//! and performs the actions in their order. Each operation of an operator and each fault is a [`Deed`] with its own
//! time. Everything follows from the seed, the hosts and the deeds. The world does not decide what should happen:
//! scenarios and campaigns plan the deeds, and [watchers](Watcher) judge the results.

use crate::agenda::Agenda;
use crate::alarms::Alarms;
use crate::connections::{ConnId, Connections, Next, Side};
use crate::disk::Disk;
use crate::host::{self, Drift, Host};
use crate::network::{Change, HostId, Latency, Network};
use crate::seed::{Seed, draw_key};
use std::net::SocketAddr;
use villein_core::Node;
use villein_core::command::{Command, CommandId, Outage, Reply};
use villein_core::config::Config;
use villein_core::io::{Action, Input, Outbox};
use villein_core::member::Event;
use villein_core::rng::Rng;
use villein_core::snapshot::Snapshot;
use villein_core::time::{Duration, Instant};

/// Time that the application of a host takes to answer a query.
const THINKING: Duration = Duration::from_millis(5);

/// Date at which a world begins, in seconds since 1970. All hosts know it, however fast their clocks run.
const DATE: u64 = 1_800_000_000;

/// Bytes of the message that nothing listens at a port (ICMP).
const REFUSAL: usize = 56;

/// Operation or fault that changes the world.
#[derive(Clone, Debug, PartialEq)]
pub enum Deed {
    /// The process of a host starts, with the snapshot from its disk.
    Start(HostId),
    /// The process is killed without a message to the cluster. Its kernel closes its connections.
    Kill(HostId),
    /// The host loses its power. Its disk loses the data that was not synced, except for this number of bytes.
    Unplug(HostId, usize),
    /// The process leaves the cluster, and ends when the leave is complete.
    Leave(HostId),
    /// The process says that it comes back, and ends; the next one starts by itself.
    Return(HostId, Return),
    /// The process is suspended. Packets and commands for it wait.
    Pause(HostId),
    /// The suspended process continues.
    Resume(HostId),
    /// An operator sends a command to a process.
    Tell(HostId, CommandId, Command),
    /// The disk of a host becomes full (true), or has room again (false).
    FillDisk(HostId, bool),
    /// The disk of a host is replaced by an empty one.
    LoseDisk(HostId),
    /// The network changes.
    Network(Change),
}

/// Course of a restart or a reboot.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Return {
    /// The reason. During a shutdown the host has no power.
    pub outage: Outage,
    /// Whether the process leaves before it ends.
    pub leaves: bool,
    /// Time between its end and the start of the next one.
    pub pause: Duration,
}

/// Observation of a [`Watcher`].
#[derive(Debug)]
pub enum Sight<'a> {
    /// A deed is about to be performed.
    Deed(&'a Deed),
    /// A process has started, and has not had an input yet.
    Started(HostId),
    /// A node is about to handle this input.
    Input(HostId, &'a Input<'a>),
    /// A node has returned this action; it is not performed yet.
    Action(HostId, &'a Action<'a>),
    /// A node has handled an input, and its actions have been performed.
    Handled(HostId),
    /// The process has ended.
    Ended(HostId),
}

/// Observer of a world. It changes nothing.
pub trait Watcher {
    /// Whether the watcher needs calls at all; without it the world skips them.
    const IS_AWAKE: bool = true;

    /// Receives an observation. `world` is in the state of that moment.
    fn see(&mut self, world: &World, sight: &Sight<'_>);
}

/// Watcher that observes nothing.
impl Watcher for () {
    const IS_AWAKE: bool = false;
    fn see(&mut self, _: &World, _: &Sight<'_>) {}
}

impl<A: Watcher, B: Watcher> Watcher for (A, B) {
    const IS_AWAKE: bool = A::IS_AWAKE || B::IS_AWAKE;
    fn see(&mut self, world: &World, sight: &Sight<'_>) {
        self.0.see(world, sight);
        self.1.see(world, sight);
    }
}

/// Passes each observation to all watchers of the list.
impl<W: Watcher> Watcher for Vec<W> {
    const IS_AWAKE: bool = W::IS_AWAKE;
    fn see(&mut self, world: &World, sight: &Sight<'_>) {
        for watcher in self {
            watcher.see(world, sight);
        }
    }
}

impl<W: Watcher> Watcher for &mut W {
    const IS_AWAKE: bool = W::IS_AWAKE;
    fn see(&mut self, world: &World, sight: &Sight<'_>) {
        (**self).see(world, sight);
    }
}

/// Entry of the agenda: an event that is planned.
#[derive(Debug)]
pub(crate) enum Scheduled {
    Tick(HostId),
    Datagram {
        to: HostId,
        from: HostId,
        bytes: Vec<u8>,
    },
    /// The kernel of a host without a process answers a datagram: nothing listens there.
    Refusal {
        to: HostId,
        by: HostId,
    },
    /// The process of a host accepts a connection.
    Call(ConnId),
    /// The next piece that this side sent arrives at the other side.
    Arrival(ConnId, Side),
    /// This side tries to send again.
    Retry(ConnId, Side),
    /// This side learns that the connection is broken.
    Break(ConnId, Side, &'static str),
    Deed(Box<Deed>),
}

/// A simulated network with its hosts, and the time there.
#[derive(Debug)]
pub struct World {
    pub(crate) now: Instant,
    pub(crate) agenda: Agenda<Scheduled>,
    /// Time at which each node wants its next tick.
    alarms: Alarms,
    pub(crate) network: Network,
    pub(crate) connections: Connections,
    pub(crate) hosts: Vec<Host>,
    seeds: Rng,
    commands: u64,
    inputs: u64,
    /// Actions of the node that handles an input. Reused for each input, and boxed, so that its parts are not moved.
    out: Option<Box<Outbox>>,
    /// Reusable buffers of datagrams that have arrived.
    buffers: Vec<Vec<u8>>,
}

impl World {
    /// A world without hosts, on one network.
    pub fn new(seed: &Seed, latency: Latency) -> World {
        World::on(seed, Network::new(seed, latency))
    }

    /// A world without hosts on the given network.
    pub fn on(seed: &Seed, network: Network) -> World {
        World {
            // The clock starts later than zero, because nodes may subtract short times from it.
            now: Instant::ORIGIN + Duration::from_secs(1),
            agenda: Agenda::default(),
            alarms: Alarms::default(),
            network,
            connections: Connections::default(),
            hosts: Vec::new(),
            seeds: seed.rng("nodes"),
            commands: 0,
            inputs: 0,
            out: None,
            buffers: Vec::new(),
        }
    }

    /// Adds a host to a zone, without a process; `change` may alter the agent's defaults.
    pub fn add_host(&mut self, zone: usize, name: &str, change: impl FnOnce(&mut Config)) -> HostId {
        let id = self.network.add(zone);
        let mut config = host::config(id, name);
        change(&mut config);
        self.hosts.push(Host::new(config, Drift::default()));
        id
    }

    /// Sets how much faster or slower than the world's the clock of this host runs. Panics while its process runs.
    pub fn set_drift(&mut self, host: HostId, drift: Drift) {
        assert!(self.hosts[host.index()].node.is_none(), "a clock does not change under a process");
        self.hosts[host.index()].drift = drift;
    }

    /// Changes the configuration with which the next process of this host starts.
    pub fn reconfigure(&mut self, host: HostId, change: impl FnOnce(&mut Config)) {
        change(&mut self.hosts[host.index()].config);
    }

    /// Plans a deed.
    pub fn plan(&mut self, at: Instant, deed: Deed) {
        self.agenda.plan(at.max(self.now), Scheduled::Deed(Box::new(deed)));
    }

    /// Plans a deed for the present time.
    pub fn act(&mut self, deed: Deed) {
        self.plan(self.now, deed);
    }

    /// Plans that an operator sends a command to a process. The reply carries the returned id; there is no reply if no
    /// process runs at that time.
    pub fn tell(&mut self, at: Instant, host: HostId, command: Command) -> CommandId {
        self.commands += 1;
        let id = CommandId(self.commands);
        self.plan(at, Deed::Tell(host, id, command));
        id
    }

    /// Plans that a host joins others.
    pub fn join(&mut self, at: Instant, host: HostId, others: &[HostId]) -> CommandId {
        let addrs = others.iter().map(|other| host::addr(*other)).collect();
        self.tell(at, host, Command::Join { addrs, ignore_old: true })
    }

    /// Runs the world until `end`.
    pub fn run(&mut self, end: Instant, watch: &mut impl Watcher) {
        while let Some((at, scheduled)) = self.next(end) {
            self.now = at;
            self.happen(scheduled, watch);
        }
        self.now = self.now.max(end);
    }

    /// Runs the world for this duration.
    pub fn run_for(&mut self, duration: Duration, watch: &mut impl Watcher) {
        self.run(self.now + duration, watch);
    }

    /// Makes all nodes, which have just started, know each other as if they had been in one cluster for a long time.
    pub fn acquaint(&mut self) {
        let mut nodes: Vec<&mut Node> =
            self.hosts.iter_mut().filter_map(|host| host.node.as_deref_mut()).collect();
        Node::acquaint(&mut nodes);
        for host in 0..self.hosts.len() {
            self.plan_tick(HostId(host as u32));
        }
    }

    /// Present time of the world.
    pub fn now(&self) -> Instant {
        self.now
    }

    /// All hosts, in the order of their numbers.
    pub fn hosts(&self) -> impl ExactSizeIterator<Item = (HostId, &Host)> {
        self.hosts.iter().enumerate().map(|(index, host)| (HostId(index as u32), host))
    }

    /// One host.
    pub fn host(&self, host: HostId) -> &Host {
        &self.hosts[host.index()]
    }

    /// Node of a host, if its process runs.
    pub fn node(&self, host: HostId) -> Option<&Node> {
        self.hosts[host.index()].node()
    }

    /// The host at this address.
    pub fn host_at(&self, addr: SocketAddr) -> Option<HostId> {
        host::at(addr).filter(|host| host.index() < self.hosts.len())
    }

    /// The network.
    pub fn network(&self) -> &Network {
        &self.network
    }

    /// Number of inputs that nodes have handled.
    pub fn inputs(&self) -> u64 {
        self.inputs
    }

    /// Number of open TCP connections.
    pub fn connections(&self) -> usize {
        self.connections.len()
    }

    /// Time at which the next thing happens.
    pub(crate) fn next_time(&self) -> Option<Instant> {
        self.alarms.next().into_iter().chain(self.agenda.next()).min()
    }

    /// Takes the next entry, unless it is later than `end`. At equal times ticks come after everything else.
    fn next(&mut self, end: Instant) -> Option<(Instant, Scheduled)> {
        let tick = self.alarms.next().filter(|tick| *tick <= end);
        let planned = self.agenda.take(tick.unwrap_or(end));
        planned.or_else(|| Some((tick?, Scheduled::Tick(HostId(self.alarms.take() as u32)))))
    }

    fn happen(&mut self, scheduled: Scheduled, watch: &mut impl Watcher) {
        if let Some(host) = self.audience(&scheduled)
            && self.hosts[host.index()].is_paused
        {
            return self.hosts[host.index()].hold(scheduled);
        }
        match scheduled {
            Scheduled::Tick(host) => self.give(host, Input::Tick, watch),
            Scheduled::Datagram { to, from, bytes } => {
                if self.hosts[to.index()].node.is_none() {
                    self.refuse(to, from);
                }
                self.give(to, Input::Datagram { from: host::addr(from), bytes: &bytes }, watch);
                self.buffers.push(bytes);
            }
            Scheduled::Refusal { to, by } => self.give(to, Input::Refused { by: host::addr(by) }, watch),
            Scheduled::Call(conn) => self.on_call(conn, watch),
            Scheduled::Arrival(conn, side) => self.on_arrival(conn, side, watch),
            Scheduled::Retry(conn, side) => self.retry(conn, side),
            Scheduled::Break(conn, side, why) => self.on_break(conn, side, why, watch),
            Scheduled::Deed(deed) => self.apply(*deed, watch),
        }
    }

    /// Host whose process must run to handle this entry.
    fn audience(&mut self, scheduled: &Scheduled) -> Option<HostId> {
        match scheduled {
            Scheduled::Tick(host)
            | Scheduled::Datagram { to: host, .. }
            | Scheduled::Refusal { to: host, .. } => Some(*host),
            Scheduled::Call(conn) => self.connections.ends(*conn, 1).map(|(end, _)| end.host),
            Scheduled::Break(conn, side, _) => self.connections.ends(*conn, *side).map(|(end, _)| end.host),
            // The kernel accepts connections even while the process is suspended.
            Scheduled::Arrival(conn, side) => self
                .connections
                .ends(*conn, *side)
                .filter(|(end, _)| *side == 1 || end.next() != Next::Opening)
                .map(|(_, other)| other.host),
            Scheduled::Retry(..) | Scheduled::Deed(_) => None,
        }
    }

    /// Sets the alarm of a node to the deadline that the node names.
    fn plan_tick(&mut self, id: HostId) {
        let host = &self.hosts[id.index()];
        let deadline = host.node().and_then(Node::deadline);
        let wanted = deadline.map_or(Instant::NEVER, |deadline| host.drift.world(deadline).max(self.now));
        self.alarms.set(id.index(), wanted);
    }

    /// Gives an input to a node and performs the node's actions.
    pub(crate) fn give(&mut self, id: HostId, input: Input<'_>, watch: &mut impl Watcher) {
        if Self::is_watched(watch) && self.node(id).is_some() {
            watch.see(self, &Sight::Input(id, &input));
        }
        let host = &mut self.hosts[id.index()];
        let Some(node) = &mut host.node else { return };
        self.inputs += 1;
        let mut out = self.out.take().unwrap_or_default();
        node.set_date(DATE + self.now.as_nanos() / 1_000_000_000);
        node.handle(host.drift.local(self.now), input, &mut out);
        if Self::is_watched(watch) {
            out.actions().for_each(|action| watch.see(self, &Sight::Action(id, &action)));
        }
        let outcomes = out.actions().map(|action| self.perform(id, &action)).max();
        out.clear();
        self.out = Some(out);
        self.plan_tick(id);
        if Self::is_watched(watch) {
            watch.see(self, &Sight::Handled(id));
        }
        match outcomes.unwrap_or(Outcome::Done) {
            Outcome::Done => {}
            Outcome::StoreFailed => {
                self.give(id, Input::StoreFailed { why: "write snap: no space left on device" }, watch);
            }
            Outcome::Announced if self.hosts[id.index()].returns.is_some_and(|(_, course)| course.leaves) => {
                self.apply(Deed::Leave(id), watch);
            }
            Outcome::Announced | Outcome::Left | Outcome::NameLost => self.stop(id, watch),
        }
    }

    /// Ends a process in order.
    fn stop(&mut self, id: HostId, watch: &mut impl Watcher) {
        let returns = self.hosts[id.index()].returns;
        self.commands += 1;
        self.give(id, Input::Command { id: CommandId(self.commands), command: Command::Stop }, watch);
        self.end(id, watch);
        if let Some((_, Return { outage, pause, .. })) = returns {
            self.hosts[id.index()].is_dark = outage != Outage::Restart;
            self.plan(self.now + pause, Deed::Start(id));
        }
    }

    fn is_watched<W: Watcher>(_: &W) -> bool {
        W::IS_AWAKE
    }

    fn perform(&mut self, id: HostId, action: &Action<'_>) -> Outcome {
        match *action {
            Action::Send { to, bytes } => self.send(id, to, bytes),
            Action::Stream { id: stream, op } => self.perform_on(id, stream, op),
            Action::Store(op) => {
                if !self.hosts[id.index()].disk.perform(op) {
                    return Outcome::StoreFailed;
                }
            }
            Action::Reply { id: command, reply } => {
                let is_leave = self.hosts[id.index()].leave == Some(command);
                if is_leave && *reply == Reply::Done {
                    return Outcome::Left;
                }
                if self.hosts[id.index()].returns.is_some_and(|(announcement, _)| announcement == command) {
                    return Outcome::Announced;
                }
            }
            Action::Event(Event::NameLost { .. }) => return Outcome::NameLost,
            Action::Event(Event::Query { key, .. }) => {
                let payload = self.hosts[id.index()].config.name.as_bytes().into();
                self.tell(self.now + THINKING, id, Command::Respond { key: *key, payload });
            }
            Action::Event(_) | Action::Note(_) => {}
        }
        Outcome::Done
    }

    fn send(&mut self, from: HostId, to: SocketAddr, bytes: &[u8]) {
        let Some(to) = self.host_at(to) else { return };
        let fate = self.network.send(self.now, from, to, bytes.len());
        for arrival in fate.arrivals {
            let Some(arrival) = arrival else { continue };
            let mut copy = self.buffers.pop().unwrap_or_default();
            copy.clear();
            copy.extend_from_slice(bytes);
            if let Some(place) = fate.damage {
                let bit = place as usize % (8 * copy.len());
                copy[bit / 8] ^= 1 << (bit % 8);
            }
            self.agenda.plan(arrival, Scheduled::Datagram { to, from, bytes: copy });
        }
    }

    /// Notifies the sender of a datagram that no process listens at this host, unless the host has no power.
    fn refuse(&mut self, by: HostId, to: HostId) {
        if self.hosts[by.index()].is_dark {
            return;
        }
        let fate = self.network.send(self.now, by, to, REFUSAL);
        // Damage makes the message one that the kernel drops.
        if let (Some(at), None) = (fate.arrivals[0], fate.damage) {
            self.agenda.plan(at, Scheduled::Refusal { to, by });
        }
    }

    fn apply(&mut self, deed: Deed, watch: &mut impl Watcher) {
        if Self::is_watched(watch) {
            watch.see(self, &Sight::Deed(&deed));
        }
        match deed {
            Deed::Start(host) => self.start(host, watch),
            Deed::Kill(host) => self.end(host, watch),
            Deed::Unplug(host, kept) => {
                self.hosts[host.index()].is_dark = true;
                self.hosts[host.index()].disk.lose_power(kept);
                self.end(host, watch);
            }
            Deed::Leave(host) => {
                self.commands += 1;
                let id = CommandId(self.commands);
                self.hosts[host.index()].leave = Some(id);
                self.command(host, id, Command::Leave, watch);
            }
            Deed::Return(host, course) => {
                if self.node(host).is_some() && !self.hosts[host.index()].is_leaving() {
                    self.commands += 1;
                    let id = CommandId(self.commands);
                    self.hosts[host.index()].returns = Some((id, course));
                    self.command(host, id, Command::AnnounceAbsence(course.outage), watch);
                }
            }
            Deed::Pause(host) => self.hosts[host.index()].is_paused = self.node(host).is_some(),
            Deed::Resume(host) => self.resume(host, watch),
            Deed::Tell(host, id, command) => self.command(host, id, command, watch),
            Deed::FillDisk(host, is_full) => self.hosts[host.index()].disk.set_full(is_full),
            Deed::LoseDisk(host) => self.hosts[host.index()].disk = Disk::default(),
            Deed::Network(change) => self.network.change(&change),
        }
    }

    /// Gives a command to a process. A paused process receives it when it continues.
    fn command(&mut self, host: HostId, id: CommandId, command: Command, watch: &mut impl Watcher) {
        if self.hosts[host.index()].is_paused {
            let deed = Box::new(Deed::Tell(host, id, command));
            return self.hosts[host.index()].hold(Scheduled::Deed(deed));
        }
        self.give(host, Input::Command { id, command }, watch);
    }

    fn start(&mut self, id: HostId, watch: &mut impl Watcher) {
        let host = &mut self.hosts[id.index()];
        if host.node.is_some() {
            return;
        }
        let snapshot = Snapshot::parse(host.disk.bytes(), host.config.rejoin_after_leave);
        let now = host.drift.local(self.now);
        host.node =
            Some(Box::new(Node::resume((*host.config).clone(), draw_key(&mut self.seeds), snapshot, now)));
        (host.since, host.is_dark) = (self.now, false);
        if Self::is_watched(watch) {
            watch.see(self, &Sight::Started(id));
        }
        self.give(id, Input::Tick, watch);
    }

    /// Ends the process at once.
    fn end(&mut self, id: HostId, watch: &mut impl Watcher) {
        let host = &mut self.hosts[id.index()];
        let Some(node) = host.node.take() else { return };
        // The agent keeps keys and tags in files, so the next process has them too.
        host.config.keyring = node.keyring().cloned();
        host.config.tags = node.local_member().tags;
        (host.since, host.leave, host.returns) = (self.now, None, None);
        (host.is_paused, host.held, host.held_bytes) = (false, Vec::new(), 0);
        self.alarms.set(id.index(), Instant::NEVER);
        self.abandon(id);
        if Self::is_watched(watch) {
            watch.see(self, &Sight::Ended(id));
        }
    }

    /// Continues the process and gives it everything that waited, before anything else happens to it, such as a
    /// restart.
    fn resume(&mut self, id: HostId, watch: &mut impl Watcher) {
        let host = &mut self.hosts[id.index()];
        if !std::mem::take(&mut host.is_paused) {
            return;
        }
        host.held_bytes = 0;
        for scheduled in std::mem::take(&mut host.held) {
            self.happen(scheduled, watch);
        }
    }
}

/// Consequence of an action for its process. Among several actions the greatest value counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Done,
    StoreFailed,
    Announced,
    Left,
    NameLost,
}
