//! The membership layer: it knows which nodes are in the cluster (gossip.md 8 to 12).
//!
//! This layer decides which nodes are alive, spreads changes, and exchanges complete state over streams. It does not
//! know members, events or queries. It reports what it learns to the layer above as [`Notice`]s, in order. `rules`
//! judges the claims of other nodes, and `merge` carries the verdicts out. Each kind of conversation has a file of its
//! own: `probe`, `relay`, `gossip`, `exchange`, `calls`.
//!
//! The invariant: this node is in its own table from [`Swim::start`] on, and is never suspect there.

mod address_conflict;
mod awareness;
mod calls;
mod check;
mod compare;
mod exchange;
mod forwarding;
mod gossip;
mod graph;
mod merge;
mod minority_check;
mod moving;
mod notice;
mod other_keys;
mod partition;
mod probe;
mod relay;
mod rounds;
mod rules;
mod suspicion;
mod syncing;
mod table;
#[cfg(test)]
mod tests;
mod verify;
mod view_check;
mod window;

pub(crate) use self::compare::{Extent, Sums, group};
pub(crate) use self::exchange::Purpose;
pub(crate) use self::notice::Notice;
pub use self::rules::State;
pub(crate) use self::table::{Entry, MemberIdx, Table};
pub(crate) use self::verify::admit;

use self::address_conflict::ConflictCheck;
use self::awareness::Awareness;
use self::calls::Calls;
use self::check::Check;
use self::compare::Agreement;
use self::exchange::Streams;
use self::forwarding::{FirstTargets, Pace, ROUNDS};
use self::gossip::GossipTimer;
use self::merge::Origin;
use self::minority_check::MinorityCheck;
use self::other_keys::KeyMismatches;
use self::partition::Contact;
use self::probe::Probe;
use self::relay::Relay;
use self::rounds::Rounds;
use self::suspicion::Suspicion;
use self::table::Deck;
use self::view_check::ViewCheck;
use self::window::Window;
use crate::broadcast::{Broadcasts, COMPOUND_ENTRY, Encoded, Token};
use crate::config::{Config, Profile};
use crate::crypto::Key;
use crate::cx::Cx;
use crate::identity::Identity;
use crate::io::StreamId;
use crate::limits;
use crate::member::{Event, Versions, WireAddr};
use crate::metric::Metric;
use crate::note::Note;
use crate::rng::Rng;
use crate::text::Text;
use crate::time::{Duration, Instant, earlier};
use crate::timers::Timers;
use crate::wire::message::{Accusation, Alive, Message, Source};
use crate::wire::serf::{Codec, encode_meta};
use crate::wire::{Dialect, Peer};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// Bytes that a message for the layer above needs in a datagram of its own, in addition to its body and the overhead.
pub(crate) const USER_KIND: usize = 1;

/// Deadlines of this layer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    /// The next probe.
    Probe,
    /// The direct ping of the running probe went unanswered.
    ProbeTimeout,
    /// The running probe is over.
    ProbeEnd,
    /// The next periodic push/pull.
    PushPull,
    /// Another node knew something else, and messages under way have had time to arrive.
    Mismatch,
    /// A suspect did not refute.
    Suspicion(MemberIdx),
    /// A probe that is relayed for another node, by its local sequence number.
    Relay(u32),
    /// A stream takes too long.
    Stream(StreamId),
    /// The next ping to a suspect that this node tests.
    Check(MemberIdx),
    /// The holder of a contested name did not answer, or is gone.
    Contest(MemberIdx),
    /// This node has left its old address, and announces its new one.
    Return,
    /// Members have had the time to answer whether they are there.
    RollCall,
}

/// The membership layer of one node.
#[derive(Debug)]
#[repr(C)] // the fields that each input needs come first, close together
pub(crate) struct Swim {
    timers: Timers<Timer>,
    gossip_timer: GossipTimer,
    pace: Pace,
    /// Whether all other hosts are refused.
    pub(crate) is_closed: bool,
    first_targets: FirstTargets,
    /// Time of the next probe. Those after it follow at whole intervals.
    probe_due: Instant,
    /// Time at which the present interval of probes ends, and its probe is due at the latest.
    probe_turn: Instant,
    /// Time in a round at which this node's probe is due, if nothing wakes the node before.
    probe_phase: Duration,
    rounds: Rounds,
    /// A probe was due while another one ran.
    probe_missed: bool,
    leaving: bool,
    /// Sequence number of the last ping.
    sequence: u32,
    /// This node's incarnation; 0 before the start.
    incarnation: u32,
    probe: Option<Probe>,
    agreement: Agreement,
    contact: Contact,
    name: Text,
    table: Table,
    addr: WireAddr,
    port: u16,
    versions: Versions,
    /// Metadata for the first announcement.
    first_meta: Vec<u8>,
    profile: Profile,
    udp_buffer_size: usize,
    /// Time for which a dead node keeps its name; with zero, the node keeps it until it is forgotten.
    reclaim_time: Duration,
    validate_node_names: bool,
    /// Suspicions by suspect. Every suspect has one, and no other node has.
    suspicions: BTreeMap<MemberIdx, Suspicion>,
    /// Claims for the names of live nodes, by the holder of the name.
    contests: BTreeMap<MemberIdx, ConflictCheck>,
    /// Times at which nodes that are gone were last told that they count as gone.
    reminded: BTreeMap<MemberIdx, Instant>,
    /// Times at which late suspicions of dead nodes were confirmed, within the last probe interval.
    confirmed: BTreeMap<MemberIdx, Instant>,
    /// Order in which nodes get gossip.
    deck: Deck,
    window: Window,
    awareness: Awareness,
    minority_check: MinorityCheck,
    view_check: ViewCheck,
    /// Time at which a host last refused a datagram, which proves that the network works.
    pub(crate) last_refusal: Option<Instant>,
    /// Running probes for other nodes. The list is short, or at least bounded, and keeps its memory.
    relays: Vec<Relay>,
    streams: Streams,
    calls: Calls,
    key_mismatches: KeyMismatches,
    encryption_mismatches: other_keys::EncryptionMismatches,
    /// Memory for encoding one message.
    encoded: Encoded,
    /// Memory for encoding a payload.
    scratch: Vec<u8>,
    /// Memory for the result of a random choice.
    chosen: Vec<MemberIdx>,
}

impl Swim {
    /// Replaces the versions of the configuration, before the start.
    pub(crate) fn set_versions(&mut self, versions: Versions) {
        self.versions = versions;
    }

    /// A node that is not in its own table yet.
    pub(crate) fn new(config: Config) -> Swim {
        let versions = config.versions();
        let mut first_meta = Vec::new();
        encode_meta(&config.tags, config.protocol, &mut first_meta);
        Swim {
            name: config.name,
            addr: config.addr,
            port: config.port,
            versions,
            first_meta,
            profile: config.profile,
            udp_buffer_size: config.udp_buffer_size,
            reclaim_time: config.reclaim_time,
            validate_node_names: config.validate_node_names,
            incarnation: 0,
            leaving: false,
            is_closed: false,
            sequence: 0,
            table: Table::default(),
            suspicions: BTreeMap::new(),
            contests: BTreeMap::new(),
            reminded: BTreeMap::new(),
            confirmed: BTreeMap::new(),
            deck: Deck::default(),
            window: Window::new(config.profile.gossip_interval / ROUNDS),
            awareness: Awareness::new(config.profile.awareness_max_multiplier),
            timers: Timers::new(),
            gossip_timer: GossipTimer::new(config.profile.gossip_interval),
            pace: Pace::new(config.profile.gossip_interval),
            first_targets: FirstTargets::default(),
            probe_due: Instant::ORIGIN,
            probe_turn: Instant::ORIGIN,
            probe_phase: Duration::ZERO,
            rounds: Rounds::new(config.profile.probe_interval, Instant::ORIGIN),
            probe: None,
            probe_missed: false,
            minority_check: MinorityCheck::default(),
            view_check: ViewCheck::default(),
            last_refusal: None,
            relays: Vec::new(),
            streams: Streams::default(),
            calls: Calls::default(),
            key_mismatches: KeyMismatches::default(),
            encryption_mismatches: other_keys::EncryptionMismatches::default(),
            agreement: Agreement::default(),
            contact: Contact::default(),
            encoded: Encoded::default(),
            scratch: Vec::new(),
            chosen: Vec::new(),
        }
    }

    /// Announces this node, and draws the phases of its periodic work (gossip.md 8.2, 11.1, 12).
    pub(crate) fn start(&mut self, cx: &mut Cx<'_>) {
        self.table = Table::new(cx.rng.hash_key());
        let meta = std::mem::take(&mut self.first_meta);
        self.announce(&meta, None, cx);
        let Profile { probe_interval, gossip_interval, push_pull_interval, .. } = self.profile;
        self.rounds = Rounds::new(probe_interval, cx.now);
        let phase = cx.rng.duration_below(probe_interval);
        self.probe_phase = probe_interval / 2 + phase / 2;
        self.probe_due = cx.now + phase + probe_interval;
        self.timers.set(Timer::Probe, self.probe_due);
        self.gossip_timer.start(cx.now + cx.rng.duration_below(gossip_interval));
        if !push_pull_interval.is_zero() {
            let phase = cx.rng.duration_below(push_pull_interval);
            self.timers.set(Timer::PushPull, cx.now + phase + self.push_pull_interval());
        }
    }

    /// Handles a message of a datagram. Messages for the layer above do not come here.
    pub(crate) fn on_message(&mut self, from: Peer, message: &Message<'_>, cx: &mut Cx<'_>) {
        match message {
            Message::Ping(ping) => self.on_ping(from, ping, cx),
            Message::IndirectPing(ping) => self.on_indirect_ping(from, ping, cx),
            Message::Ack(ack) => self.on_ack(from, ack, cx),
            Message::Nack(nack) => self.on_nack(from.addr, *nack, cx),
            Message::Alive(alive) => self.alive(alive, Origin::Peer, cx),
            Message::Suspect(suspect) => {
                self.confirm_late_suspicion(from, suspect, cx);
                self.suspect(suspect, cx);
            }
            Message::Dead(dead) => self.dead(dead, None, cx),
            Message::Tell(body) => cx.out.event(Event::Told { from: from.addr, body: (*body).into() }),
            Message::User(_) | Message::Serf(_) => unreachable!("the node gives them to the layer above"),
        }
    }

    /// Handles the news that a host refused a datagram of this node, because nothing listens at this address.
    pub(crate) fn on_refused(&mut self, by: SocketAddr, cx: &mut Cx<'_>) {
        self.on_relay_refused(by, cx);
        self.on_probe_refused(by, cx);
        self.on_check_refused(by, cx);
        self.minority_check.refused(by);
        self.last_refusal = Some(cx.now);
    }

    /// Does everything that is due.
    pub(crate) fn on_tick(&mut self, cx: &mut Cx<'_>) {
        self.look_at_the_clock(cx);
        while let Some(timer) = self.timers.pop_due(cx.now) {
            match timer {
                Timer::Probe => self.on_probe_due(cx),
                Timer::ProbeTimeout => self.on_probe_timeout(cx),
                Timer::ProbeEnd => self.on_probe_end(cx),
                Timer::PushPull => self.on_push_pull_due(cx),
                Timer::Mismatch => self.on_mismatch_due(cx),
                Timer::Suspicion(idx) => self.on_suspicion_due(idx, cx),
                Timer::Relay(sequence) => self.on_relay_due(sequence, cx),
                Timer::Stream(id) => self.on_stream_due(id, cx),
                Timer::Check(idx) => self.on_check_due(idx, cx),
                Timer::Contest(idx) => self.on_conflict_due(idx, cx),
                Timer::Return => self.on_return_due(cx),
                Timer::RollCall => self.on_roll_call_due(cx),
            }
        }
        self.send_envelopes(cx);
        self.forward_new(cx);
        self.on_gossip_tick(cx);
    }

    /// Checks whether this tick is so late that a probe had no time left for its relays. Then this node did not run,
    /// and has not yet read the messages that arrived meanwhile, so the silence of others means nothing. The running
    /// probe is dropped. Each suspect gets the lost time back, and one probe interval more.
    fn look_at_the_clock(&mut self, cx: &mut Cx<'_>) {
        let Profile { probe_interval, probe_timeout, .. } = self.profile;
        let late = self.timers.next().map_or(Duration::ZERO, |due| cx.now.since(due));
        if late <= probe_interval.saturating_sub(probe_timeout) {
            return;
        }
        cx.note(Note::Overslept { late });
        self.drop_probe();
        self.drop_roll_call();
        // A node that was accused by the very input that woke this node still has all of its time.
        let suspects = self.table.iter().filter(|(_, entry)| entry.state == State::Suspect);
        for (idx, _) in suspects.filter(|(_, entry)| entry.changed < cx.now) {
            let suspicion = self.suspicions.get_mut(&idx).expect("a suspect has a suspicion");
            suspicion.prolong(late.saturating_add(probe_interval));
            suspicion.check.iter_mut().for_each(Check::restart);
            self.timers.set(Timer::Suspicion(idx), suspicion.deadline());
        }
    }

    /// Time at which [`on_tick`](Swim::on_tick) must be called next. A node that has nothing to gossip, or no other
    /// node to gossip with, is not woken for gossip.
    pub(crate) fn deadline(&self, now: Instant, broadcasts: &Broadcasts) -> Option<Instant> {
        let timer = self.timers.next();
        if broadcasts.has_envelopes() && self.streams.has_room() {
            return Some(now);
        }
        // Most of the time there is nothing to gossip.
        if broadcasts.is_empty() || !self.has_company() {
            return timer;
        }
        let gossip = self.gossip_timer.due().unwrap_or(now);
        let news = self.forward_deadline(now, broadcasts);
        earlier(timer, earlier(Some(gossip), news))
    }

    /// This node's entry in its own table.
    pub(crate) fn own_entry(&self) -> &Entry {
        let me = self.table.find(&self.name).expect("this node is in its own table");
        self.table.get(me)
    }

    /// Replaces the table with these nodes. This node must be among them, and must not have known any other. If the
    /// nodes are sorted by name, the [graph](Table::graph) is created quickly.
    pub(crate) fn meet(&mut self, nodes: &[Entry], now: Instant, rng: &mut Rng) {
        self.table = Table::new(rng.hash_key());
        self.first_targets = FirstTargets::default();
        self.table.reserve(nodes.len());
        for node in nodes {
            self.table.insert(Entry { changed: now, ..node.clone() }, rng);
        }
        self.watch(now);
        if !self.profile.push_pull_interval.is_zero() {
            let phase = rng.duration_below(self.push_pull_interval());
            self.timers.set(Timer::PushPull, now + phase);
        }
    }

    /// Frees memory that is needed only for changes.
    pub(crate) fn settle(&mut self) {
        self.table.forget_graph();
    }

    /// Announces new metadata under a new incarnation; `token` finishes when the announcement has been gossiped. A node
    /// that is leaving announces nothing more, and then the token does not finish.
    pub(crate) fn update_meta(&mut self, meta: &[u8], token: Token, cx: &mut Cx<'_>) {
        self.announce(meta, Some(token), cx);
    }

    /// Takes a new incarnation, so that accusations against the earlier process of this node, which may still be on their
    /// way, do not count against this one.
    pub(crate) fn renew(&mut self, cx: &mut Cx<'_>) {
        if !self.is_moving() {
            let identity = self.own_entry().identity.clone();
            self.announce(identity.meta(), None, cx);
        }
    }

    /// Announces, once, that this node leaves. The node goes on answering and gossiping (gossip.md 12).
    pub(crate) fn leave(&mut self, token: Token, cx: &mut Cx<'_>) {
        self.leaving = true;
        let name = self.name.clone();
        let dead = Accusation { incarnation: self.incarnation, node: &name, from: &name };
        self.dead(&dead, Some(token), cx);
    }

    /// This node's name.
    pub(crate) fn name(&self) -> &Text {
        &self.name
    }

    /// This node's incarnation.
    pub(crate) fn incarnation(&self) -> u32 {
        self.incarnation
    }

    /// This node's address and port, as announced.
    pub(crate) fn own_addr(&self) -> (WireAddr, u16) {
        (self.addr, self.port)
    }

    /// All known nodes.
    pub(crate) fn table(&self) -> &Table {
        &self.table
    }

    /// Number of nodes that are alive or suspect, including this one.
    pub(crate) fn live_nodes(&self) -> usize {
        self.table.live()
    }

    /// Whether any other node is alive or suspect.
    pub(crate) fn others_live(&self) -> bool {
        let is_live = |idx| self.table.get(idx).state.is_live();
        match self.table.live() {
            0 => false,
            1 => self.has_company() && !self.table.find(&self.name).is_some_and(is_live),
            _ => true,
        }
    }

    /// A live member that does not speak the native dialect.
    pub(crate) fn non_native_member(&self) -> Option<&[u8]> {
        let mut live = self.table.iter().filter(|(_, entry)| entry.state.is_live());
        let (_, entry) = live.find(|(_, entry)| !entry.identity.versions().are_native())?;
        Some(entry.identity.name())
    }

    /// Local health score; 0 is healthy (gossip.md 8.6).
    pub(crate) fn health_score(&self) -> u32 {
        self.awareness.score()
    }

    /// Takes the next incarnation and announces this node with `meta`.
    fn announce(&mut self, meta: &[u8], token: Option<Token>, cx: &mut Cx<'_>) {
        self.incarnation = self.incarnation.saturating_add(1);
        let (name, addr, versions) = (self.name.clone(), self.addr, self.versions);
        let alive = Alive {
            incarnation: self.incarnation,
            node: &name,
            addr: addr.as_bytes(),
            port: self.port,
            meta,
            vsn: &versions.0,
        };
        self.alive(&alive, Origin::Own(token), cx);
    }

    /// Whether the table holds another node, in any state.
    fn has_company(&self) -> bool {
        self.table.len() > 1
    }

    fn next_sequence(&mut self) -> u32 {
        self.sequence = self.sequence.wrapping_add(1);
        self.sequence
    }

    /// Return address for messages of this dialect. It is empty in the native dialect, in which answers go to the
    /// address that the question came from.
    fn source(&self, dialect: Dialect) -> Source<'_> {
        match dialect {
            Dialect::Serf => Source { addr: self.addr.as_bytes(), port: self.port, node: &self.name },
            Dialect::Native => Source::default(),
        }
    }

    /// Address of another node, and the dialect that this node uses with it.
    pub(crate) fn peer(&self, identity: &Identity) -> Peer {
        let is_native = self.versions.are_native() && identity.versions().are_native();
        let dialect = if is_native { Dialect::Native } else { Dialect::Serf };
        Peer { addr: identity.socket_addr(), dialect }
    }

    fn adjust_health(&mut self, delta: i32, cx: &mut Cx<'_>) {
        if let Some(score) = self.awareness.adjust(delta) {
            cx.note(Note::HealthChanged { score });
            cx.count(Metric::HealthScore, f64::from(score));
        }
    }

    /// Sends one message, and adds gossip as far as there is room (gossip.md 4.8).
    fn send(&self, to: Peer, message: &Message<'_>, cx: &mut Cx<'_>) {
        cx.out.batch.speak(to.dialect);
        cx.out.batch.push_message(message);
        // Serf's agent does not count the length of this message. A native packet has a CRC too, so it must.
        let entry = if to.dialect == Dialect::Native { COMPOUND_ENTRY } else { 0 };
        cx.fill(packet_room(self.udp_buffer_size, cx.codec).saturating_sub(cx.out.batch.bytes_len() + entry));
        flush(to.addr, false, cx);
    }
}

/// Bytes that messages may fill in a gossip packet, each with its length in the compound (gossip.md 4.8).
fn packet_room(udp_buffer_size: usize, codec: &Codec) -> usize {
    udp_buffer_size.saturating_sub(2 + codec.overhead())
}

/// Sends one message directly to another node's layer above. A message that fits into no datagram is dropped.
pub(crate) fn send_user(to: SocketAddr, body: &[u8], cx: &mut Cx<'_>) {
    send_user_with(None, to, body, cx);
}

/// Does the same with this key instead of the primary one, if messages are encrypted at all.
pub(crate) fn send_user_with(key: Option<&Key>, to: SocketAddr, body: &[u8], cx: &mut Cx<'_>) {
    let length = USER_KIND + body.len() + cx.codec.overhead();
    if length > limits::DATAGRAM {
        return cx.note(Note::DatagramTooLong { to, length });
    }
    cx.out.batch.push_user(body);
    flush_with(key, to, false, cx);
}

/// Sends one short message to a node that speaks the native dialect.
pub(crate) fn send_to_native(to: SocketAddr, message: &Message<'_>, cx: &mut Cx<'_>) {
    cx.out.batch.speak(Dialect::Native);
    cx.out.batch.push_message(message);
    flush(to, false, cx);
}

/// Makes the datagram of such a message, which the caller has sent in another way.
pub(crate) fn seal_for_native(message: &Message<'_>, cx: &mut Cx<'_>) -> Box<[u8]> {
    cx.out.batch.speak(Dialect::Native);
    cx.out.batch.push_message(message);
    let Cx { codec, rng, out, .. } = cx;
    out.pack(|batch, bytes| codec.seal(batch, false, rng, bytes))
}

/// Sends the packet that was put together. Returns its length.
fn flush(to: SocketAddr, crc: bool, cx: &mut Cx<'_>) -> usize {
    flush_with(None, to, crc, cx)
}

fn flush_with(key: Option<&Key>, to: SocketAddr, crc: bool, cx: &mut Cx<'_>) -> usize {
    let Cx { codec, rng, out, .. } = cx;
    let length = out.send(to, |batch, bytes| codec.seal_with(key, batch, crc, rng, bytes));
    cx.count(Metric::UdpSent, length as f64);
    length
}
