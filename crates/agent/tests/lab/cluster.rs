//! Several agents on a simulated network without delay. All have the same clock; the network can be split.

use super::{START, owner, without_time};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use villein_agent::Agent;
use villein_agent::config::{Config, Machine, Recipe};
use villein_agent::io::{
    Action, Caller, ChildId, ChildStatus, Clock, Conn, ConnEvent, ConnOp, Contents, FileId, FileOp, Held,
    Input, Kill, Lookup, Outbox, Program, ResolveId, SaveId, ServiceState, Socket, Spawn, StoreOp, StreamId,
};
use villein_agent::recording::{Build, End, Event, Header, Scribe};
use villein_core::config::Config as NodeConfig;
use villein_core::member::{Status, WireAddr};
use villein_core::snapshot::Restored;
use villein_core::time::{Duration, Instant};
use villein_rpc::Request;

/// Client connection that [`Cluster::join`] uses.
const JOINER: u64 = 9999;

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
pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Place>,
    now: Instant,
    waiting: VecDeque<(usize, Delivery)>,
    /// Maps each end of a stream to its other end.
    pipes: BTreeMap<(usize, StreamId), (usize, StreamId)>,
    accepted: u64,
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

/// One agent with the results of its actions.
pub(crate) struct Place {
    pub(crate) agent: Agent,
    addr: SocketAddr,
    /// Side of a split network: only agents on the same side reach each other.
    pub(crate) side: u8,
    /// Addresses to which this agent cannot send datagrams. Streams to them work.
    pub(crate) unreachable: BTreeSet<SocketAddr>,
    pub(crate) printed: String,
    pub(crate) snapshot: Vec<u8>,
    pub(crate) exit: Option<u8>,
    /// Recording of the agent's inputs, if there is one.
    recording: Option<(Scribe, Vec<u8>)>,
    written: BTreeMap<u64, Vec<u8>>,
    pub(crate) closed: Vec<u64>,
    /// Bytes that HTTP clients got, and whether they read them.
    pages: BTreeMap<u64, Vec<u8>>,
    pub(crate) reads: bool,
    /// Result of every attempt to save a file.
    pub(crate) disk: Result<(), &'static str>,
    pub(crate) saved: Vec<(String, String)>,
    /// Files that other programs read, such as `/etc/hosts`.
    pub(crate) files: BTreeMap<String, String>,
    /// Those of them on which a process has a lock.
    pub(crate) locked: BTreeSet<String>,
    /// What a voter has written down for the next one.
    pub(crate) memory: Option<Vec<u8>>,
    /// Command lines that the agent has run.
    pub(crate) ran: Vec<String>,
    /// Programs that run, until a test ends them.
    pub(crate) programs: Vec<(ChildId, Program)>,
    pub(crate) killed: Vec<(ChildId, Kill)>,
    /// Reports to the service manager, with their times.
    pub(crate) notified: Vec<(Instant, Vec<ServiceState>)>,
    /// Answers to DNS questions: datagrams, and what was written to each connection.
    pub(crate) answers: Vec<Vec<u8>>,
    pub(crate) answered: BTreeMap<u64, Vec<u8>>,
}

enum Delivery {
    Datagram(SocketAddr, Vec<u8>),
    SendFailed(SocketAddr),
    Stream(StreamId, Happening),
    Resolved(ResolveId, Option<Vec<SocketAddr>>),
    Saved(SaveId, Result<(), &'static str>),
    Drained(Conn),
    /// The user of a client belongs to no group.
    Identified(Conn),
    Exited(ChildId, i32, Vec<u8>),
    File(FileId, Option<Vec<u8>>),
}

enum Happening {
    Accepted(SocketAddr),
    Connected,
    Data(Vec<u8>),
    End,
    Failed(&'static str),
}

impl Cluster {
    /// Starts agents that do not know each other.
    pub(crate) fn new(configs: impl IntoIterator<Item = Config>) -> Cluster {
        let mut cluster = Cluster {
            nodes: Vec::new(),
            now: Instant::ORIGIN,
            waiting: VecDeque::new(),
            pipes: BTreeMap::new(),
            accepted: 0,
            dialed: BTreeMap::new(),
            names: BTreeMap::new(),
            prints: BTreeMap::new(),
            failing: BTreeSet::new(),
            stalls_after: None,
            stalled: BTreeMap::new(),
        };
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
        let place = self.nodes.len();
        let addr = config.advertised();
        self.nodes.push(Place {
            agent: Agent::new(config, seed_of(place), restored, self.now),
            addr,
            side: 0,
            unreachable: BTreeSet::new(),
            printed: String::new(),
            snapshot: Vec::new(),
            exit: None,
            recording: None,
            written: BTreeMap::new(),
            closed: Vec::new(),
            pages: BTreeMap::new(),
            reads: true,
            disk: Ok(()),
            saved: Vec::new(),
            files: BTreeMap::new(),
            locked: BTreeSet::new(),
            memory: None,
            ran: Vec::new(),
            programs: Vec::new(),
            killed: Vec::new(),
            notified: Vec::new(),
            answers: Vec::new(),
            answered: BTreeMap::new(),
        });
        place
    }

    /// Starts one more agent with this snapshot, and records its inputs.
    pub(crate) fn start_recorded(&mut self, recipe: Recipe, snapshot: &[u8]) -> usize {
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

    fn clock(&self) -> Clock {
        let unix_seconds = START + (self.now.as_nanos() / 1_000_000_000) as i64;
        Clock { now: self.now, unix_seconds, offset_seconds: 0 }
    }

    /// Gives an agent one input, and performs everything that follows from it.
    pub(crate) fn give(&mut self, place: usize, input: Input<'_>) {
        self.give_one(place, input);
        while let Some((to, delivery)) = self.waiting.pop_front() {
            let stream = |id, event| Input::Conn { conn: Conn::Gossip(id), event };
            match delivery {
                Delivery::Datagram(from, bytes) => {
                    self.give_one(to, Input::Datagram { socket: Socket::Gossip, from, bytes: &bytes });
                }
                Delivery::SendFailed(addr) => {
                    let why = "network is unreachable";
                    self.give_one(to, Input::SendFailed { socket: Socket::Gossip, to: addr, why });
                }
                Delivery::Stream(id, Happening::Accepted(from)) => {
                    self.give_one(to, stream(id, ConnEvent::Accepted { from }));
                }
                Delivery::Stream(id, Happening::Connected) => {
                    self.give_one(to, stream(id, ConnEvent::Connected));
                }
                Delivery::Stream(id, Happening::Data(bytes)) if self.stalls_after == Some(0) => {
                    self.stalled.entry((to, id)).or_default().extend(bytes);
                }
                Delivery::Stream(id, Happening::Data(bytes)) => {
                    self.stalls_after = self.stalls_after.map(|left| left - 1);
                    self.give_one(to, stream(id, ConnEvent::Data(&bytes)));
                }
                Delivery::Stream(id, Happening::End) => self.give_one(to, stream(id, ConnEvent::End)),
                Delivery::Stream(id, Happening::Failed(why)) => {
                    self.give_one(to, stream(id, ConnEvent::Failed(why)));
                }
                Delivery::Resolved(id, found) => {
                    let result = found.map(Cow::Owned).ok_or("lookup: no such host");
                    self.give_one(to, Input::Resolved { id, result });
                }
                Delivery::Saved(id, result) => self.give_one(to, Input::Saved { id, result }),
                Delivery::Drained(conn) => {
                    self.give_one(to, Input::Conn { conn, event: ConnEvent::Drained });
                }
                Delivery::Identified(conn) => {
                    let event = ConnEvent::Identified { name: "alice", in_group: false };
                    self.give_one(to, Input::Conn { conn, event });
                }
                Delivery::File(id, held) => {
                    let result = Ok(held.map(Held));
                    self.give_one(to, Input::File { id, result });
                }
                Delivery::Exited(id, status, output) => {
                    let (status, output_total) = (ChildStatus::Exited(status), output.len() as u64);
                    self.give_one(to, Input::ChildExited { id, status, output: &output, output_total });
                }
            }
        }
    }

    fn give_one(&mut self, at: usize, input: Input<'_>) {
        let (clock, mut out) = (self.clock(), Outbox::new());
        let node = &mut self.nodes[at];
        if node.exit.is_none() {
            if let Some((scribe, bytes)) = &mut node.recording {
                scribe.put(clock, Event::Input(input.clone()), bytes);
            }
            node.agent.handle(clock, input, &mut out);
            if let Some((scribe, _)) = &mut node.recording {
                scribe.on_actions(&out);
            }
        }
        for action in out.actions() {
            match action {
                Action::Send { socket: Socket::Gossip, to, .. }
                    if self.nodes[at].unreachable.contains(&to) =>
                {
                    self.waiting.push_back((at, Delivery::SendFailed(to)));
                }
                Action::Send { socket: Socket::Gossip, to, bytes } => {
                    if let Some(to) = self.place_of(to, at) {
                        let from = self.nodes[at].addr;
                        self.waiting.push_back((to, Delivery::Datagram(from, bytes.to_vec())));
                    }
                }
                Action::Send { socket: Socket::Dns, bytes, .. } => {
                    self.nodes[at].answers.push(bytes.to_vec());
                }
                Action::Conn { conn: Conn::Dns(conn), op } => self.on_resolver(at, conn, op),
                Action::Conn { conn: Conn::Http(conn), op } => self.on_browser(at, conn, op),
                Action::Conn { conn: Conn::Gossip(id), op } => self.on_stream(at, id, op),
                Action::Conn { conn: Conn::Rpc(conn), op } => self.on_client(at, conn, op),
                Action::Resolve { id, host, lookup, .. } => {
                    let found = self.names.get(&(host.to_owned(), lookup)).cloned();
                    self.waiting.push_back((at, Delivery::Resolved(id, found)));
                }
                Action::Save { id, path, bytes } => {
                    let file = (path.display().to_string(), String::from_utf8_lossy(bytes.0).into_owned());
                    self.nodes[at].saved.push(file);
                    self.waiting.push_back((at, Delivery::Saved(id, self.nodes[at].disk)));
                }
                Action::Store(StoreOp::Append(lines)) => self.nodes[at].snapshot.extend_from_slice(lines),
                Action::Store(StoreOp::Replace(lines)) => self.nodes[at].snapshot = lines.to_vec(),
                Action::Print(bytes) => {
                    self.nodes[at].printed.push_str(&String::from_utf8_lossy(bytes));
                }
                Action::Spawn { id, spawn: Spawn { command, .. } } => {
                    let output = self.prints.get(command).cloned().unwrap_or_default();
                    let line = String::from_utf8_lossy(command).into_owned();
                    let status = i32::from(self.failing.contains(&line));
                    self.nodes[at].ran.push(line);
                    self.waiting.push_back((at, Delivery::Exited(id, status, output)));
                }
                Action::Run { id, program } => self.nodes[at].programs.push((id, program.clone())),
                Action::Kill { id, how } => self.nodes[at].killed.push((id, how)),
                Action::File { id, path, op } => {
                    let held = self.work_on(at, &path.display().to_string(), op);
                    self.waiting.push_back((at, Delivery::File(id, held)));
                }
                Action::Notify(states) => self.nodes[at].notified.push((self.now, states.to_vec())),
                Action::Exit(status) => self.nodes[at].exit = Some(status),
                _ => {}
            }
        }
    }

    /// Does something with a file that other programs read.
    fn work_on(&mut self, at: usize, path: &str, op: FileOp<'_>) -> Option<Vec<u8>> {
        let Place { files, locked, memory, .. } = &mut self.nodes[at];
        let text = |bytes: Contents<'_>| String::from_utf8(bytes.0.to_vec()).expect("all of it is text");
        match op {
            FileOp::Read | FileOp::ReadTemplate { .. } => {
                return files.get(path).cloned().map(String::into_bytes);
            }
            FileOp::Keep(bytes) if bytes.0.starts_with(b"villein votes") => *memory = Some(bytes.0.to_vec()),
            FileOp::Keep(bytes) => drop(files.insert(path.to_owned(), text(bytes))),
            FileOp::Replace { old, new, .. } => {
                if files.get(path).cloned() != old.map(text) {
                    return files.get(path).cloned().map(String::into_bytes);
                }
                files.insert(path.to_owned(), text(new));
            }
            FileOp::Remove => drop(files.remove(path)),
            FileOp::Take if path.ends_with("stream") => return files.remove(path).map(String::into_bytes),
            FileOp::Take => return memory.take(),
            FileOp::ReadLocked => {
                return files.get(path).filter(|_| locked.contains(path)).cloned().map(String::into_bytes);
            }
        }
        None
    }

    /// Index of the agent that `from` reaches at this address.
    fn place_of(&self, addr: SocketAddr, from: usize) -> Option<usize> {
        let side = self.nodes[from].side;
        self.nodes.iter().position(|node| node.addr == addr && node.side == side && node.exit.is_none())
    }

    fn on_stream(&mut self, at: usize, id: StreamId, op: ConnOp<'_>) {
        let far_end = self.pipes.get(&(at, id)).copied();
        let delivery = match op {
            ConnOp::Connect { to } => {
                *self.dialed.entry(to).or_default() += 1;
                let Some(place) = self.place_of(to, at) else {
                    let failed = Happening::Failed("connection refused");
                    self.waiting.push_back((at, Delivery::Stream(id, failed)));
                    return;
                };
                let far_id = StreamId::accepted(self.accepted);
                self.accepted += 1;
                self.pipes.extend([((at, id), (place, far_id)), ((place, far_id), (at, id))]);
                let accepted = Happening::Accepted(self.nodes[at].addr);
                self.waiting.push_back((place, Delivery::Stream(far_id, accepted)));
                self.waiting.push_back((at, Delivery::Stream(id, Happening::Connected)));
                return;
            }
            ConnOp::Write(bytes) => Happening::Data(bytes.to_vec()),
            ConnOp::Close | ConnOp::Abort => {
                self.pipes.remove(&(at, id));
                Happening::End
            }
            ConnOp::Drain | ConnOp::Pause | ConnOp::Resume | ConnOp::Identify { .. } => {
                panic!("{op:?} is for clients")
            }
        };
        if let Some((place, far_id)) = far_end
            && self.pipes.contains_key(&(place, far_id))
        {
            self.waiting.push_back((place, Delivery::Stream(far_id, delivery)));
        }
    }

    fn on_client(&mut self, at: usize, conn: u64, op: ConnOp<'_>) {
        match op {
            ConnOp::Write(bytes) => {
                self.nodes[at].written.entry(conn).or_default().extend_from_slice(bytes);
            }
            ConnOp::Drain => self.waiting.push_back((at, Delivery::Drained(Conn::Rpc(conn)))),
            ConnOp::Identify { .. } => self.waiting.push_back((at, Delivery::Identified(Conn::Rpc(conn)))),
            ConnOp::Close | ConnOp::Abort => self.nodes[at].closed.push(conn),
            ConnOp::Connect { .. } | ConnOp::Pause | ConnOp::Resume => {}
        }
    }

    fn on_resolver(&mut self, at: usize, conn: u64, op: ConnOp<'_>) {
        match op {
            ConnOp::Write(bytes) => {
                self.nodes[at].answered.entry(conn).or_default().extend_from_slice(bytes);
            }
            ConnOp::Drain => self.waiting.push_back((at, Delivery::Drained(Conn::Dns(conn)))),
            ConnOp::Close | ConnOp::Abort => self.nodes[at].closed.push(conn),
            ConnOp::Connect { .. } | ConnOp::Pause | ConnOp::Resume | ConnOp::Identify { .. } => {}
        }
    }

    fn on_browser(&mut self, at: usize, conn: u64, op: ConnOp<'_>) {
        let node = &mut self.nodes[at];
        match op {
            ConnOp::Write(bytes) => node.pages.entry(conn).or_default().extend_from_slice(bytes),
            ConnOp::Drain if node.reads => {
                self.waiting.push_back((at, Delivery::Drained(Conn::Http(conn))));
            }
            ConnOp::Close | ConnOp::Abort => node.closed.push(conn),
            ConnOp::Drain
            | ConnOp::Connect { .. }
            | ConnOp::Pause
            | ConnOp::Resume
            | ConnOp::Identify { .. } => {}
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
        String::from_utf8(self.nodes[at].pages.remove(&conn).unwrap_or_default()).expect("all of it is text")
    }

    /// Advances the time, with a tick at each deadline.
    pub(crate) fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        let mut ticks = (self.now, 0);
        loop {
            let deadline = |node: &Place| node.agent.deadline().filter(|_| node.exit.is_none());
            let due = (0..self.nodes.len()).filter_map(|at| Some((deadline(&self.nodes[at])?, at))).min();
            let Some((deadline, at)) = due.filter(|&(deadline, _)| deadline <= end) else { break };
            self.now = self.now.max(deadline);
            ticks = (self.now, if ticks.0 == self.now { ticks.1 + 1 } else { 0 });
            assert!(ticks.1 < 1000, "agent {at} has nothing to do, and wants one tick after the other");
            self.give(at, Input::Tick);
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
        self.take(at, conn);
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
        self.nodes[at].written.remove(&conn).unwrap_or_default()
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
