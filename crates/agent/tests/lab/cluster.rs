//! Several agents on a simulated network without delay. All have the same clock; the network can be split.

use super::digest::Digest;
use super::host::Host;
use super::{START, owner, without_time};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::{Deref, DerefMut};
use villein_agent::Agent;
use villein_agent::config::{Config, Machine, RecordedConfig};
use villein_agent::io::{
    Action, Caller, ChildStatus, Clock, Conn, ConnEvent, ConnOp, Input, Lookup, Outbox, Probe, Socket,
    StreamId,
};
use villein_agent::recording::{Build, End, Event, Header, Scribe};
use villein_core::config::Config as NodeConfig;
use villein_core::member::{Status, WireAddr};
use villein_core::snapshot::Restored;
use villein_core::time::{Duration, Instant};
use villein_rpc::Request;

/// Client connection that [`Cluster::join`] uses.
const JOINER: u64 = 9999;

/// More inputs and advances of time than any test needs.
const MAX_STEPS: u32 = 100_000;

/// Settings of a node on `127.0.0.NUMBER`.
pub(crate) fn config_of(name: &str, number: u8) -> Config {
    let ip = IpAddr::V4(Ipv4Addr::new(127, 0, 0, number));
    let mut node = NodeConfig::new(name.into(), WireAddr::from_ip(ip), 7946);
    // Tests compare with answers of Serf, which does not speak the native dialect.
    node.native = false;
    Config::new(node, Machine { os: "linux".to_owned(), arch: "amd64".to_owned(), cpu_count: 2, pid: 7 })
}

fn seed_of(place: usize) -> [u8; 32] {
    [place as u8 + 1; 32]
}

/// All agents. Each is identified by its index, in the order of their start.
#[derive(Default)]
pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Place>,
    pub(super) now: Instant,
    waiting: VecDeque<Delivery>,
    /// Maps each end of a stream to its other end.
    pipes: BTreeMap<(usize, StreamId), (usize, StreamId)>,
    accepted: u64,
    digest: Digest,
    /// Number of inputs and advances of time that the test has asked for.
    steps: u32,
    /// Number of connection attempts, by address.
    pub(crate) dialed: BTreeMap<SocketAddr, usize>,
    /// Results of name lookups.
    pub(crate) names: BTreeMap<(String, Lookup), Vec<SocketAddr>>,
    /// Output of handlers by command. Such a handler ends at once.
    pub(crate) prints: BTreeMap<Vec<u8>, Vec<u8>>,
    /// Command lines that fail.
    pub(crate) failing: BTreeSet<String>,
    /// Pieces of streams that still arrive. Later ones gather in `stalled`, as in the socket of a frozen agent.
    pub(crate) stalls_after: Option<usize>,
    pub(crate) stalled: BTreeMap<(usize, StreamId), Vec<u8>>,
}

/// One agent on its host.
pub(crate) struct Place {
    pub(crate) agent: Agent,
    addr: SocketAddr,
    host: Host,
}

impl Deref for Place {
    type Target = Host;

    fn deref(&self) -> &Host {
        &self.host
    }
}

impl DerefMut for Place {
    fn deref_mut(&mut self) -> &mut Host {
        &mut self.host
    }
}

/// Something that is on its way to an agent.
type Delivery = Box<dyn FnOnce(&mut Cluster)>;

impl Cluster {
    /// Starts agents that do not know each other.
    pub(crate) fn new(configs: impl IntoIterator<Item = Config>) -> Cluster {
        let mut cluster = Cluster::default();
        for config in configs {
            cluster.start(config, Restored::default());
        }
        cluster
    }

    /// Starts one more agent and returns its index.
    pub(crate) fn start(&mut self, config: Config, restored: Restored) -> usize {
        let place = self.add(config, restored);
        self.begin(place);
        place
    }

    /// Starts an agent on a host with these files.
    pub(crate) fn start_with(&mut self, config: Config, files: BTreeMap<String, String>) -> usize {
        let place = self.add(config, Restored::default());
        self.nodes[place].files = files;
        self.begin(place);
        place
    }

    /// Tells an agent that it runs.
    pub(crate) fn begin(&mut self, at: usize) {
        self.give(at, Input::Started);
        self.give(at, Input::Boottime { ahead: Duration::ZERO });
    }

    /// Makes one more agent, which has not started.
    pub(crate) fn add(&mut self, config: Config, restored: Restored) -> usize {
        self.add_seeded(config, restored, seed_of(self.nodes.len()))
    }

    pub(super) fn add_seeded(&mut self, config: Config, restored: Restored, seed: [u8; 32]) -> usize {
        let (addr, host) = (config.advertised(), Host { is_answered: true, drains: true, ..Host::default() });
        self.nodes.push(Place { agent: Agent::new(config, seed, restored, self.now), addr, host });
        self.nodes.len() - 1
    }

    /// Starts one more agent with this snapshot, and records its inputs.
    pub(crate) fn start_recorded(&mut self, recipe: RecordedConfig, snapshot: &[u8]) -> usize {
        let config = recipe.clone().config().expect("the settings are right");
        let restored = Restored::parse(snapshot, config.node.rejoin_after_leave);
        let place = self.add(config, restored);
        let (build, seed, clock) = (Build::of(b"a lab"), seed_of(place), self.clock());
        let mut bytes = Vec::new();
        Scribe::begin(&Header { build, recipe, seed, snapshot, clock }, &mut bytes);
        self.nodes[place].recording = Some((Scribe::default(), bytes));
        self.give(place, Input::Started);
        place
    }

    /// Ends the recording of an agent and returns it.
    pub(crate) fn recording(&mut self, at: usize) -> Vec<u8> {
        let (scribe, mut bytes) = self.nodes[at].recording.take().expect("it is recorded");
        scribe.put(self.clock(), Event::End(End::Exit), &mut bytes);
        bytes
    }

    pub(super) fn clock(&self) -> Clock {
        let unix_seconds = START + (self.now.as_nanos() / 1_000_000_000) as i64;
        Clock { now: self.now, unix_seconds, offset_seconds: 0 }
    }

    /// Gives an agent one input, and performs everything that follows from it.
    pub(crate) fn give(&mut self, place: usize, input: Input<'_>) {
        self.count_step();
        self.give_all(place, input);
    }

    fn give_all(&mut self, place: usize, input: Input<'_>) {
        self.give_one(place, input);
        while let Some(deliver) = self.waiting.pop_front() {
            deliver(self);
        }
    }

    /// Bounds every loop of a test that waits for the agents, so that it fails instead of hanging.
    fn count_step(&mut self) {
        self.steps += 1;
        assert!(self.steps < MAX_STEPS, "the test waits for something that does not happen");
    }

    /// Gives an agent an input when all earlier ones are handled.
    fn later(&mut self, at: usize, input: Input<'static>) {
        self.then(move |cluster| cluster.give_one(at, input));
    }

    fn then(&mut self, deliver: impl FnOnce(&mut Cluster) + 'static) {
        self.waiting.push_back(Box::new(deliver));
    }

    fn give_one(&mut self, at: usize, input: Input<'_>) {
        let (mut clock, mut out) = (self.clock(), Outbox::new());
        clock.unix_seconds += self.nodes[at].clock_ahead;
        let node = &mut self.nodes[at];
        if node.exit.is_some() {
            return;
        }
        if let Some((scribe, bytes)) = &mut node.recording {
            scribe.put(clock, Event::Input(input.clone()), bytes);
        }
        node.agent.handle(clock, input, &mut out);
        self.digest.add(at, self.now, &out);
        if let Some((scribe, _)) = &mut node.recording {
            scribe.on_actions(&out);
        }
        for action in out.actions() {
            assert_eq!(self.nodes[at].exit, None, "nothing follows an exit: {action:?}");
            self.perform(at, action);
        }
    }

    fn perform(&mut self, at: usize, action: Action<'_>) {
        let (is_answered, socket) = (self.nodes[at].is_answered, Socket::Gossip);
        match action {
            Action::Send { socket: Socket::Gossip, to, .. } if self.nodes[at].unreachable.contains(&to) => {
                self.later(at, Input::SendFailed { socket, to, why: "network is unreachable" });
            }
            Action::Send { socket: Socket::Gossip, to, bytes } if let Some(to) = self.place_of(to, at) => {
                let (from, bytes) = (self.nodes[at].addr, bytes.to_vec());
                self.then(move |cluster| {
                    cluster.give_one(to, Input::Datagram { socket, from, bytes: &bytes });
                });
            }
            Action::Conn { conn: Conn::Gossip(id), op } => self.on_stream(at, id, op),
            Action::Conn {
                conn: conn @ (Conn::Rpc(number) | Conn::Dns(number) | Conn::Http(number)),
                op,
            } => {
                self.on_client(at, (conn, number), op);
            }
            Action::File { id, path, op } => {
                let result = Ok(self.nodes[at].work_on(&path.display().to_string(), op));
                self.later(at, Input::File { id, result });
            }
            Action::Resolve { id, host, lookup, .. } if is_answered => {
                let found = self.names.get(&(host.to_owned(), lookup)).cloned();
                self.later(
                    at,
                    Input::Resolved { id, result: found.map(Cow::Owned).ok_or("lookup: no such host") },
                );
            }
            Action::Save { id, path, bytes } if is_answered => {
                let file = (path.display().to_string(), String::from_utf8_lossy(bytes.0).into_owned());
                self.nodes[at].saved.push(file);
                self.later(at, Input::Saved { id, result: self.nodes[at].disk_error.map_or(Ok(()), Err) });
            }
            Action::Spawn { id, spawn } if is_answered => {
                let output = self.prints.get(&spawn.command).cloned().unwrap_or_default();
                let line = String::from_utf8_lossy(&spawn.command).into_owned();
                let (status, output_total) =
                    (ChildStatus::Exited(self.failing.contains(&line).into()), output.len() as u64);
                self.nodes[at].ran.push(line);
                self.then(move |cluster| {
                    cluster.give_one(at, Input::ChildExited { id, status, output: &output, output_total });
                });
            }
            Action::Probe {
                id,
                probe: probe @ (Probe::Connect { port, .. } | Probe::Listeners { port }),
            } => {
                let (status, output) = match (self.nodes[at].ports.get(port), probe) {
                    (None, Probe::Connect { .. }) => (1, "connection refused"),
                    (found, _) => (0, found.copied().unwrap_or_default()),
                };
                self.later(
                    at,
                    Input::ChildExited {
                        id,
                        status: ChildStatus::Exited(status),
                        output: output.as_bytes(),
                        output_total: 0,
                    },
                );
            }
            action => self.nodes[at].perform(self.now, action),
        }
    }

    /// Index of the agent that `from` reaches at this address.
    fn place_of(&self, addr: SocketAddr, from: usize) -> Option<usize> {
        let side = self.nodes[from].side;
        self.nodes.iter().position(|node| node.addr == addr && node.side == side && node.exit.is_none())
    }

    fn on_stream(&mut self, at: usize, id: StreamId, op: ConnOp<'_>) {
        let stream = |id, event| Input::Conn { conn: Conn::Gossip(id), event };
        let far_end = self.pipes.get(&(at, id)).copied().filter(|far_end| self.pipes.contains_key(far_end));
        match op {
            ConnOp::Connect { to } => {
                *self.dialed.entry(to).or_default() += 1;
                let Some(place) = self.place_of(to, at) else {
                    return self.later(at, stream(id, ConnEvent::Failed("connection refused")));
                };
                let far_id = StreamId::accepted(self.accepted);
                self.accepted += 1;
                self.pipes.extend([((at, id), (place, far_id)), ((place, far_id), (at, id))]);
                self.later(place, stream(far_id, ConnEvent::Accepted { from: self.nodes[at].addr }));
                self.later(at, stream(id, ConnEvent::Connected));
            }
            ConnOp::Write(bytes) => {
                let (Some((to, id)), bytes) = (far_end, bytes.to_vec()) else { return };
                self.then(move |cluster| {
                    if cluster.stalls_after == Some(0) {
                        return cluster.stalled.entry((to, id)).or_default().extend(bytes);
                    }
                    cluster.stalls_after = cluster.stalls_after.map(|left| left - 1);
                    cluster
                        .give_one(to, Input::Conn { conn: Conn::Gossip(id), event: ConnEvent::Data(&bytes) });
                });
            }
            ConnOp::Close | ConnOp::Abort => {
                self.pipes.remove(&(at, id));
                if let Some((to, id)) = far_end {
                    self.later(to, stream(id, ConnEvent::End));
                }
            }
            _ => panic!("{op:?} is for clients"),
        }
    }

    fn on_client(&mut self, at: usize, (conn, number): (Conn, u64), op: ConnOp<'_>) {
        let (host, is_rpc) = (&mut self.nodes[at].host, matches!(conn, Conn::Rpc(_)));
        match op {
            ConnOp::Write(bytes) => {
                assert!(
                    host.is_answered || !host.closed.contains(&number),
                    "nothing is written to a closed connection"
                );
                host.written.entry(conn).or_default().extend_from_slice(bytes);
            }
            ConnOp::Drain if host.drains => self.later(at, Input::Conn { conn, event: ConnEvent::Drained }),
            ConnOp::Close | ConnOp::Abort => host.closed.push(number),
            ConnOp::Pause if is_rpc => assert!(host.paused.insert(number), "a client is paused once"),
            ConnOp::Resume if is_rpc => {
                assert!(host.paused.remove(&number), "only a paused client is resumed");
            }
            ConnOp::Identify { user } => {
                let known =
                    host.accounts.get(&user).copied().or(host.is_answered.then_some(("alice", false)));
                let Some((name, in_group)) = known else { return };
                self.later(at, Input::Conn { conn, event: ConnEvent::Identified { name, in_group } });
            }
            ConnOp::Connect { .. } => panic!("{op:?} is not for clients"),
            ConnOp::Drain | ConnOp::Pause | ConnOp::Resume => {}
        }
    }

    /// Opens an HTTP connection from this address, and sends these bytes.
    pub(crate) fn browse(&mut self, at: usize, conn: u64, from: &str, request: &[u8]) {
        let from = from.parse().expect("it is an address");
        self.give(at, Input::Conn { conn: Conn::Http(conn), event: ConnEvent::Accepted { from } });
        self.browse_on(at, conn, request);
    }

    pub(crate) fn browse_on(&mut self, at: usize, conn: u64, request: &[u8]) {
        self.give(at, Input::Conn { conn: Conn::Http(conn), event: ConnEvent::Data(request) });
    }

    /// Takes what an HTTP client has got since the last call.
    pub(crate) fn page(&mut self, at: usize, conn: u64) -> String {
        String::from_utf8(self.nodes[at].written.remove(&Conn::Http(conn)).unwrap_or_default())
            .expect("all of it is text")
    }

    /// Advances the time, with a tick at each deadline.
    pub(crate) fn pass(&mut self, time: Duration) {
        self.count_step();
        let end = self.now + time;
        let mut ticks = (self.now, 0);
        loop {
            let deadline = |node: &Place| node.agent.deadline().filter(|_| node.exit.is_none());
            let due = (0..self.nodes.len()).filter_map(|at| Some((deadline(&self.nodes[at])?, at))).min();
            let Some((deadline, at)) = due.filter(|&(deadline, _)| deadline <= end) else { break };
            self.now = self.now.max(deadline);
            ticks = (self.now, if ticks.0 == self.now { ticks.1 + 1 } else { 0 });
            assert!(ticks.1 < 1000, "agent {at} has nothing to do, and wants one tick after the other");
            self.give_all(at, Input::Tick);
        }
        self.now = end;
    }

    /// Opens a connection to the RPC port without sending anything.
    pub(crate) fn connect(&mut self, at: usize, conn: u64) {
        self.connect_from(at, conn, SocketAddr::from(([127, 0, 0, 1], 40_000 + conn as u16)));
    }

    fn connect_from(&mut self, at: usize, conn: u64, from: SocketAddr) {
        self.give(at, Input::Conn { conn: Conn::Rpc(conn), event: owner(from) });
    }

    /// Opens a connection and performs the handshake.
    pub(crate) fn client(&mut self, at: usize, conn: u64) {
        self.connect(at, conn);
        self.greet(at, conn);
    }

    /// The same for a client of this user.
    pub(crate) fn client_of(&mut self, at: usize, conn: u64, caller: Caller) {
        let from = SocketAddr::from(([127, 0, 0, 1], 40_000 + conn as u16));
        self.give(at, Input::Conn { conn: Conn::Rpc(conn), event: ConnEvent::Client { from, caller } });
        self.greet(at, conn);
    }

    /// The same on a Unix socket, whose clients have no address.
    pub(crate) fn local_client(&mut self, at: usize, conn: u64) {
        self.connect_from(at, conn, SocketAddr::from(([0, 0, 0, 0], 0)));
        self.greet(at, conn);
    }

    fn greet(&mut self, at: usize, conn: u64) {
        self.request(at, conn, 0, &Request::Handshake(villein_rpc::request::Handshake { version: 1 }));
        assert!(self.take(at, conn).ends_with(b"\x82\xa5Error\xa0\xa3Seq\x00"));
    }

    pub(crate) fn client_sends(&mut self, at: usize, conn: u64, bytes: &[u8]) {
        self.give(at, Input::Conn { conn: Conn::Rpc(conn), event: ConnEvent::Data(bytes) });
    }

    pub(crate) fn request(&mut self, at: usize, conn: u64, seq: u64, request: &Request) {
        let mut bytes = Vec::new();
        request.encode(seq, &mut bytes);
        self.client_sends(at, conn, &bytes);
    }

    /// Takes the bytes that the agent has written to this client since the last call.
    pub(crate) fn take(&mut self, at: usize, conn: u64) -> Vec<u8> {
        self.nodes[at].written.remove(&Conn::Rpc(conn)).unwrap_or_default()
    }

    /// Makes the agent `from` join the agent `to`, and waits until all agents know of it.
    pub(crate) fn join(&mut self, from: usize, to: usize) {
        let existing = vec![self.nodes[to].addr.to_string().as_str().into()];
        let join = villein_rpc::request::Join { existing, replay: false };
        self.client(from, JOINER);
        self.request(from, JOINER, 1, &Request::Join(join));
        self.take(from, JOINER);
        self.give(from, Input::Conn { conn: Conn::Rpc(JOINER), event: ConnEvent::Failed("done") });
    }

    /// Number of live members, as each agent sees it.
    pub(crate) fn alive(&self) -> Vec<usize> {
        let alive = |node: &Place| {
            node.agent.node().members().filter(|member| member.status == Status::Alive).count()
        };
        self.nodes.iter().map(alive).collect()
    }

    /// Lines that an agent has printed since `mark`, without their times.
    pub(crate) fn log_since(&self, at: usize, mark: usize) -> String {
        self.nodes[at].printed[mark..].lines().map(without_time).collect::<Vec<_>>().join("\n")
    }
}
