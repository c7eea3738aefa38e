//! A few nodes in memory. Their packets take a millisecond, and their time is a number.
//!
//! The lab is a driver like any other: it uses only the public interface, and performs every action. It can do to the
//! nodes what happens to real ones (stop them, pause them, partition them).

use crate::network::{Delivery, End, Network, StreamUpdate};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use villein_core::Node;
use villein_core::command::{Command, CommandId, QueryParams, Reply};
use villein_core::config::Config;
use villein_core::io::{Action, Input, Outbox, StoreOp, StreamEvent, StreamOp};
use villein_core::member::{Event, MemberEventKind, QueryKey, Status, WireAddr};
use villein_core::metric::Metrics;
use villein_core::note::Note;
use villein_core::snapshot::Restored;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

const LATENCY: Duration = Duration::from_millis(1);

/// Date at which the time of the lab begins, in seconds since 1970.
const DATE: u64 = 1_800_000_000;

/// The snapshot file of a host. It outlives the node.
#[derive(Clone, Debug, Default)]
pub(crate) struct Disk {
    pub(crate) bytes: Vec<u8>,
    /// Number of bytes that would survive a loss of power.
    pub(crate) synced: usize,
    /// The disk has no more room. Half of an appended text is written, and the file cannot be replaced.
    pub(crate) is_full: bool,
    /// Numbers of appends, replacements and syncs, including those that failed.
    pub(crate) appends: usize,
    pub(crate) replaces: usize,
    pub(crate) syncs: usize,
    /// Number of datagrams that the node had sent before the last sync.
    pub(crate) sent_before: usize,
}

impl Disk {
    /// A disk with a file from before the start.
    pub(crate) fn with(bytes: &[u8]) -> Disk {
        Disk { bytes: bytes.to_vec(), synced: bytes.len(), ..Disk::default() }
    }

    /// The lines that Serf's agent reads.
    pub(crate) fn for_serf(&self) -> String {
        self.text().split_inclusive('\n').filter(|line| !line.starts_with('#')).collect()
    }

    /// The file as text.
    pub(crate) fn text(&self) -> &str {
        std::str::from_utf8(&self.bytes).expect("the names of the lab are text")
    }

    /// Performs an operation. Returns whether it worked.
    fn perform(&mut self, op: StoreOp<'_>) -> bool {
        match op {
            StoreOp::Append(lines) => {
                self.appends += 1;
                let room = if self.is_full { lines.len() / 2 } else { lines.len() };
                self.bytes.extend_from_slice(&lines[..room]);
            }
            StoreOp::Replace(lines) => {
                self.replaces += 1;
                if !self.is_full {
                    self.bytes = lines.to_vec();
                    self.synced = lines.len();
                }
            }
            StoreOp::Sync => {
                self.syncs += 1;
                self.synced = self.bytes.len();
                return true;
            }
        }
        !self.is_full
    }
}

struct Host {
    node: Node,
    disk: Disk,
    addr: SocketAddr,
    running: bool,
    paused: Vec<Delivery>,
    is_paused: bool,
    /// The node understands only Serf's dialect.
    is_foreign: bool,
    events: Vec<Event>,
    notes: Vec<Note>,
    sent: usize,
}

pub(crate) struct Lab {
    hosts: Vec<Host>,
    by_addr: BTreeMap<SocketAddr, usize>,
    now: Instant,
    pub(crate) network: Network,
    command_count: u64,
    pub(crate) replies: BTreeMap<CommandId, Reply>,
    cut: BTreeSet<(usize, usize)>,
    /// Addresses of hosts without power or without a network, at which not even a kernel answers.
    dark: BTreeSet<SocketAddr>,
    /// Datagrams that reach no node are refused, as connections always are.
    pub(crate) refuses: bool,
    out: Outbox,
}

/// `node0` is at 10.0.0.1:7946, and so on.
pub(crate) fn addr(index: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, (index / 200) as u8, (index % 200 + 1) as u8], 7946))
}

pub(crate) fn config(name: &str, index: usize) -> Config {
    Config::new(name.into(), WireAddr::from_ip(addr(index).ip()), 7946)
}

impl Lab {
    pub(crate) fn new() -> Lab {
        Lab {
            hosts: Vec::new(),
            by_addr: BTreeMap::new(),
            now: Instant::from_nanos(1_000_000_000),
            network: Network::new(LATENCY),
            command_count: 0,
            replies: BTreeMap::new(),
            cut: BTreeSet::new(),
            dark: BTreeSet::new(),
            refuses: false,
            out: Outbox::new(),
        }
    }

    /// `count` nodes that know each other: all have joined the first.
    pub(crate) fn cluster(count: usize) -> Lab {
        Lab::cluster_with(count, |_, _| {})
    }

    pub(crate) fn cluster_with(count: usize, change: impl Fn(usize, &mut Config)) -> Lab {
        let mut lab = Lab::new();
        for index in 0..count {
            let mut config = config(&format!("node{index}"), index);
            change(index, &mut config);
            lab.add(config);
        }
        for index in 1..count {
            lab.join(index, &[0]);
        }
        lab.run_until("everybody sees everybody", Duration::from_mins(1), |lab| {
            (0..count)
                .all(|index| lab.statuses(index).values().filter(|s| **s == Status::Alive).count() == count)
        });
        lab.run_for(Duration::from_secs(5));
        lab
    }

    /// Starts a node at the address in `config`; returns its index.
    pub(crate) fn add(&mut self, config: Config) -> usize {
        self.add_restored(config, Restored::default())
    }

    /// Starts a node with the contents of a snapshot; returns its index.
    pub(crate) fn add_restored(&mut self, config: Config, restored: Restored) -> usize {
        self.start_host(config, restored, Disk::default())
    }

    /// Starts a node that reads its snapshot from this disk; returns its index.
    pub(crate) fn add_with_disk(&mut self, config: Config, disk: Disk) -> usize {
        let restored = Restored::parse(&disk.bytes, config.rejoin_after_leave);
        self.start_host(config, restored, disk)
    }

    /// Restarts a node with its disk; returns its new index. If the node was not stopped before, this is a crash.
    pub(crate) fn restart(&mut self, index: usize, config: Config) -> usize {
        if self.hosts[index].running {
            self.kill(index);
        }
        let disk = self.hosts[index].disk.clone();
        self.add_with_disk(config, disk)
    }

    fn start_host(&mut self, config: Config, restored: Restored, disk: Disk) -> usize {
        let index = self.hosts.len();
        let addr = SocketAddr::new(config.addr.ip(), config.port);
        let mut seed = [0x5e; 32];
        seed[..8].copy_from_slice(&(index as u64).to_le_bytes());
        let node = Node::new(config, seed, restored, self.now);
        self.by_addr.insert(addr, index);
        self.hosts.push(Host {
            node,
            disk,
            addr,
            running: true,
            paused: Vec::new(),
            is_paused: false,
            is_foreign: false,
            events: Vec::new(),
            notes: Vec::new(),
            sent: 0,
        });
        self.input(index, Input::Tick);
        index
    }

    /// Ends a node without warning, as SIGKILL does.
    pub(crate) fn kill(&mut self, index: usize) {
        self.hosts[index].running = false;
        let streams = self.network.ends.extract_if(.., |(node, _), _| *node == index);
        for peer in streams.map(|(_, peer)| peer).collect::<Vec<End>>() {
            if self.network.ends.remove(&peer).is_some() {
                self.network.notify(self.now, peer, StreamUpdate::Failed("connection reset by peer"));
            }
        }
    }

    /// Pauses a node, as SIGSTOP does. Data that is sent to it waits.
    pub(crate) fn pause(&mut self, index: usize) {
        self.hosts[index].is_paused = true;
    }

    pub(crate) fn resume(&mut self, index: usize) {
        self.hosts[index].is_paused = false;
        for delivery in std::mem::take(&mut self.hosts[index].paused) {
            self.network.post(self.now, index, delivery);
        }
    }

    /// Resumes a node, which gets only the datagrams that have waited, the newest first.
    pub(crate) fn resume_reordered(&mut self, index: usize) {
        let waiting = &mut self.hosts[index].paused;
        waiting.retain(|delivery| matches!(delivery, Delivery::Datagram { .. }));
        waiting.reverse();
        self.resume(index);
    }

    /// Makes a node understand only as much as Serf's agent does. Its configuration decides how it speaks.
    pub(crate) fn make_foreign(&mut self, index: usize) {
        self.hosts[index].is_foreign = true;
    }

    /// Drops everything that the two nodes send to each other.
    pub(crate) fn cut(&mut self, a: usize, b: usize) {
        self.cut.extend([(a, b), (b, a)]);
    }

    pub(crate) fn heal(&mut self) {
        self.cut.clear();
    }

    /// Takes the host of a node off the network.
    pub(crate) fn unplug(&mut self, index: usize) {
        self.dark.insert(self.hosts[index].addr);
    }

    pub(crate) fn plug_in(&mut self, index: usize) {
        self.dark.remove(&self.hosts[index].addr);
    }

    fn is_dark(&self, index: usize, to: SocketAddr) -> bool {
        self.dark.contains(&to) || self.dark.contains(&self.hosts[index].addr)
    }

    /// Gives a host another address, as a DHCP server may do, and tells its node.
    pub(crate) fn relocate(&mut self, index: usize, place: usize) {
        self.by_addr.remove(&self.hosts[index].addr);
        self.hosts[index].addr = addr(place);
        self.by_addr.insert(addr(place), index);
        assert_eq!(self.command(index, Command::Move(addr(place).ip())), Reply::Done);
    }

    /// Has the packets of a host come from another address than the one that its node announces, as behind NAT.
    pub(crate) fn masquerade(&mut self, index: usize, place: usize) {
        self.add_address(index, place);
        self.hosts[index].addr = addr(place);
    }

    /// Gives a host one more address.
    pub(crate) fn add_address(&mut self, index: usize, place: usize) {
        self.by_addr.insert(addr(place), index);
    }

    pub(crate) fn now(&self) -> Instant {
        self.now
    }

    /// The snapshot file of a host.
    pub(crate) fn disk(&self, index: usize) -> &Disk {
        &self.hosts[index].disk
    }

    /// Sets whether the disk of a host is full.
    pub(crate) fn set_disk_full(&mut self, index: usize, is_full: bool) {
        self.hosts[index].disk.is_full = is_full;
    }

    pub(crate) fn node(&self, index: usize) -> &Node {
        &self.hosts[index].node
    }

    pub(crate) fn node_mut(&mut self, index: usize) -> &mut Node {
        &mut self.hosts[index].node
    }

    /// Metrics of the node since the last call.
    pub(crate) fn take_metrics(&mut self, index: usize) -> Metrics {
        self.hosts[index].node.take_metrics()
    }

    /// Number of datagrams that the node has sent.
    pub(crate) fn sent(&self, index: usize) -> usize {
        self.hosts[index].sent
    }

    pub(crate) fn statuses(&self, index: usize) -> BTreeMap<String, Status> {
        self.hosts[index].node.members().map(|member| (member.name.to_string(), member.status)).collect()
    }

    pub(crate) fn status(&self, index: usize, name: &str) -> Status {
        self.statuses(index).get(name).copied().unwrap_or(Status::None)
    }

    /// Returns all events for the application since the last call.
    pub(crate) fn take_events(&mut self, index: usize) -> Vec<Event> {
        std::mem::take(&mut self.hosts[index].events)
    }

    /// Events of all nodes that were not taken, each with the index of its node.
    pub(crate) fn events(&self) -> Vec<(usize, Event)> {
        let hosts = self.hosts.iter().enumerate();
        hosts.flat_map(|(index, host)| host.events.iter().map(move |event| (index, event.clone()))).collect()
    }

    /// Number of the node's notes with this name.
    pub(crate) fn noted(&self, index: usize, name: &str) -> usize {
        self.notes(index).filter(|note| note.name() == name).count()
    }

    pub(crate) fn notes(&self, index: usize) -> impl Iterator<Item = &Note> {
        self.hosts[index].notes.iter()
    }

    pub(crate) fn clear_records(&mut self) {
        for host in &mut self.hosts {
            host.events.clear();
            host.notes.clear();
        }
    }

    /// Gives a command and returns its id, without waiting for the reply.
    pub(crate) fn start(&mut self, index: usize, command: Command) -> CommandId {
        self.command_count += 1;
        let id = CommandId(self.command_count);
        self.input(index, Input::Command { id, command });
        id
    }

    pub(crate) fn reply(&self, id: CommandId) -> Option<&Reply> {
        self.replies.get(&id)
    }

    /// Gives a command and waits for its reply.
    pub(crate) fn command(&mut self, index: usize, command: Command) -> Reply {
        self.reply_to(index, command, Duration::from_mins(1))
    }

    /// The same, and fails if the reply takes longer than `limit`.
    pub(crate) fn reply_to(&mut self, index: usize, command: Command, limit: Duration) -> Reply {
        let id = self.start(index, command);
        self.run_until("the command is answered", limit, |lab| lab.reply(id).is_some());
        self.replies.remove(&id).expect("the reply was just seen")
    }

    /// Lets `index` join the others. All of them must answer.
    pub(crate) fn join(&mut self, index: usize, others: &[usize]) {
        let addrs: Vec<SocketAddr> = others.iter().map(|other| self.hosts[*other].addr).collect();
        let reply = self.command(index, Command::Join { addrs, ignore_old: true });
        assert_eq!(reply, Reply::Joined { contacted: others.len(), failures: vec![] });
    }

    pub(crate) fn event(&mut self, index: usize, name: &str, payload: &[u8]) {
        let reply = self.command(
            index,
            Command::UserEvent { name: name.into(), payload: Some(payload.into()), coalesce: false },
        );
        assert_eq!(reply, Reply::Done);
    }

    pub(crate) fn query(&mut self, index: usize, params: QueryParams) -> QueryKey {
        match self.command(index, Command::Query(params)) {
            Reply::QueryStarted { key } => key,
            other => panic!("the query was not started: {other:?}"),
        }
    }

    /// Lets time pass.
    pub(crate) fn run_for(&mut self, duration: Duration) {
        let end = self.now + duration;
        while self.step(end) {}
        self.now = end;
    }

    /// Lets time pass until `done`; fails after `limit`.
    pub(crate) fn run_until(&mut self, what: &str, limit: Duration, done: impl Fn(&Lab) -> bool) {
        let end = self.now + limit;
        while !done(self) {
            assert!(self.step(end), "{what}: not within {limit:?}");
        }
    }

    /// Sends bytes to a node from an address without a node.
    pub(crate) fn inject(&mut self, index: usize, bytes: &[u8]) {
        let from = SocketAddr::from(([10, 9, 9, 9], 9));
        self.input(index, Input::Datagram { from, bytes });
    }

    /// Sends bytes to a node on a stream, from an address without a node. The answer is lost.
    pub(crate) fn inject_stream(&mut self, index: usize, bytes: &[u8]) {
        let id = self.network.accept();
        let from = SocketAddr::from(([10, 9, 9, 9], 9));
        self.input(index, Input::Stream { id, event: StreamEvent::Accepted { from } });
        self.input(index, Input::Stream { id, event: StreamEvent::Data(bytes) });
    }

    /// Handles the next parcel or deadline, unless it is later than `end`.
    pub(crate) fn step(&mut self, end: Instant) -> bool {
        let tick = self
            .hosts
            .iter()
            .enumerate()
            .filter(|(_, host)| host.running && !host.is_paused)
            .filter_map(|(index, host)| Some((host.node.deadline()?, index)))
            .min();
        match (tick, self.network.next()) {
            (Some((at, index)), delivery) if delivery.is_none_or(|due| at < due) => {
                if at > end {
                    return false;
                }
                self.now = self.now.max(at);
                self.input(index, Input::Tick);
            }
            (_, Some(due)) => {
                if due > end {
                    return false;
                }
                self.now = self.now.max(due);
                if let Some((index, delivery)) = self.network.take() {
                    self.deliver(index, delivery);
                }
            }
            _ => return false,
        }
        true
    }

    fn deliver(&mut self, index: usize, delivery: Delivery) {
        if !self.hosts[index].running {
            return;
        }
        if self.hosts[index].is_paused {
            self.hosts[index].paused.push(delivery);
            return;
        }
        match &delivery {
            Delivery::Datagram { bytes, .. } if self.hosts[index].is_foreign && is_native(bytes) => {}
            Delivery::Stream { id, update: StreamUpdate::Data(bytes) }
                if self.hosts[index].is_foreign && is_native(bytes) =>
            {
                self.network.perform(self.now, (index, *id), StreamOp::Close);
            }
            delivery => self.input(index, delivery.input()),
        }
    }

    pub(crate) fn input(&mut self, index: usize, input: Input<'_>) {
        let mut out = std::mem::take(&mut self.out);
        let mut store_failed = false;
        self.hosts[index].node.set_date(DATE + self.now.as_nanos() / 1_000_000_000);
        self.hosts[index].node.handle(self.now, input, &mut out);
        for action in out.actions() {
            match action {
                Action::Send { to, bytes } => {
                    assert!(bytes.len() <= 65_507, "a datagram of {} bytes", bytes.len());
                    self.hosts[index].sent += 1;
                    let from = self.hosts[index].addr;
                    if let Some(peer) = self.peer(index, to) {
                        self.network.send(self.now, (index, from), peer, bytes);
                    } else if self.refuses && !self.is_dark(index, to) {
                        self.network.post(self.now, index, Delivery::Refused { by: to });
                    }
                }
                Action::Stream { op: StreamOp::Connect { to }, .. } if self.is_dark(index, to) => {}
                Action::Stream { id, op: StreamOp::Connect { to } } => {
                    let (from, peer) = (self.hosts[index].addr, self.peer(index, to));
                    self.network.connect(self.now, from, (index, id), peer);
                }
                Action::Stream { id, op } => self.network.perform(self.now, (index, id), op),
                Action::Store(op) => {
                    let host = &mut self.hosts[index];
                    if matches!(op, StoreOp::Sync) {
                        host.disk.sent_before = host.sent;
                    }
                    store_failed |= !host.disk.perform(op);
                }
                Action::Reply { id, reply } => {
                    assert_eq!(self.replies.insert(id, reply.clone()), None, "two replies to {id:?}");
                }
                Action::Event(event) => self.hosts[index].events.push(event.clone()),
                Action::Note(note) => self.hosts[index].notes.push(note.clone()),
            }
        }
        out.clear();
        self.out = out;
        if store_failed {
            self.input(index, Input::StoreFailed { why: "write snap: no space left on device" });
        }
    }

    /// The node that gets what `index` sends to `to`.
    fn peer(&self, index: usize, to: SocketAddr) -> Option<usize> {
        let peer = *self.by_addr.get(&to)?;
        let is_open = !self.cut.contains(&(index, peer)) && !self.is_dark(index, to);
        (self.hosts[peer].running && is_open).then_some(peer)
    }
}

/// Whether a packet begins with a message in the native dialect. The message may be behind a checksum or in a compound.
fn is_native(bytes: &[u8]) -> bool {
    match bytes {
        [64, ..] => true,
        [12, _, _, _, _, rest @ ..] => is_native(rest),
        [7, count, rest @ ..] => rest.get(2 * usize::from(*count)..).is_some_and(is_native),
        _ => false,
    }
}

/// Names in the member events of one kind, in order.
pub(crate) fn names(events: &[Event], kind: MemberEventKind) -> Vec<String> {
    events
        .iter()
        .filter_map(|event| match event {
            Event::Members { kind: this, members } if *this == kind => Some(members),
            _ => None,
        })
        .flatten()
        .map(|member| member.name.to_string())
        .collect()
}

/// Names and payloads of the user events.
pub(crate) fn user_events(events: &[Event]) -> Vec<(String, Vec<u8>)> {
    events
        .iter()
        .filter_map(|event| match event {
            Event::User { name, payload, .. } => {
                Some((name.to_string(), payload.as_deref().unwrap_or_default().to_vec()))
            }
            _ => None,
        })
        .collect()
}

/// Bytes that Serf's agent has sent.
pub(crate) fn golden(name: &str) -> Vec<u8> {
    let path = format!("{}/tests/golden/{name}.hex", env!("CARGO_MANIFEST_DIR"));
    let hex: String =
        std::fs::read_to_string(path).expect("there is such a vector").split_whitespace().collect();
    (0..hex.len() / 2)
        .map(|i| u8::from_str_radix(&hex[2 * i..2 * i + 2], 16).expect("a vector is hexadecimal"))
        .collect()
}

pub(crate) fn text(name: &str) -> Text {
    name.into()
}
