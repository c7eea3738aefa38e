//! Tests of the membership layers of a few nodes. Their network has no Serf layer, and their deadlines drive them.

use super::rules::State;
use super::{Notice, Purpose, Swim, packet_room, send_user};
use crate::broadcast::{Broadcasts, Token};
use crate::config::{Config, Profile};
use crate::coordinate::Coordinates;
use crate::crypto::{Key, Keyring};
use crate::cx::Cx;
use crate::exchange_error::ExchangeError;
use crate::io::{Action, Input, Outbox, StreamEvent, StreamId, StreamOp};
use crate::limits;
use crate::member::WireAddr;
use crate::metric::Metrics;
use crate::network::{Delivery, Network};
use crate::note::Note;
use crate::rng::Rng;
use crate::text::Text;
use crate::time::{Duration, Instant};
use crate::wire::message::{
    Accusation, Ack, Alive, IndirectPing, Message, Nack, Ping, PushNode, Source, StreamMessage, View,
};
use crate::wire::serf::{
    Codec, Parts, Settings, Side, StreamReader, decode, encode_coordinate, encode_push_pull,
    encode_stream_ping,
};
use proptest::prelude::{Strategy, any, prop, prop_assert, prop_assert_eq, prop_oneof, proptest};
use std::collections::BTreeMap;
use std::net::SocketAddr;

const LATENCY: Duration = Duration::from_millis(1);

fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Nodes from this number on speak old protocols, which do not know a CRC.
const OLD: usize = 200;

fn addr(peer: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, peer as u8], 7946))
}

/// A peer at this address that speaks Serf's dialect.
fn at(addr: SocketAddr) -> crate::wire::Peer {
    crate::wire::Peer { addr, dialect: crate::wire::Dialect::Serf }
}

fn codec() -> Codec {
    Codec::new(Settings::default())
}

/// A node, with everything that it is lent.
struct Peer {
    swim: Swim,
    rng: Rng,
    out: Outbox,
    codec: Codec,
    broadcasts: Broadcasts,
    coordinates: Coordinates,
    metrics: Metrics,
    notices: Vec<Notice>,
    /// Notices of the node, except requests for state.
    reported: Vec<String>,
    notes: Vec<(Instant, Note)>,
    up: bool,
}

impl Peer {
    fn new(name: &str, number: usize, seed: u8, change: impl FnOnce(&mut Config)) -> Peer {
        let mut config = Config::new(name.into(), WireAddr::from_ip(addr(number).ip()), 7946);
        config.native = false;
        change(&mut config);
        Peer {
            broadcasts: Broadcasts::new(config.profile.retransmit_mult),
            swim: Swim::new(config),
            rng: Rng::new([seed; 32]),
            out: Outbox::new(),
            codec: codec(),
            coordinates: Coordinates::new(),
            metrics: Metrics::new(),
            notices: Vec::new(),
            reported: Vec::new(),
            notes: Vec::new(),
            up: true,
        }
    }

    fn act<T>(&mut self, now: Instant, act: impl FnOnce(&mut Swim, &mut Cx<'_>) -> T) -> T {
        let mut cx = Cx {
            date: 0,
            now,
            rng: &mut self.rng,
            out: &mut self.out,
            codec: &mut self.codec,
            broadcasts: &mut self.broadcasts,
            coordinates: &mut self.coordinates,
            view: View::default(),
            metrics: &mut self.metrics,
            notices: &mut self.notices,
            is_plaintext: false,
            expelled: None,
        };
        let result = act(&mut self.swim, &mut cx);
        while !cx.notices.is_empty() {
            for notice in std::mem::take(cx.notices) {
                match notice {
                    Notice::StateWanted { stream, .. } => {
                        self.swim.send_state(stream, b"state", &mut cx);
                    }
                    reported => self.reported.push(describe_notice(&self.swim, &reported)),
                }
            }
        }
        self.swim.on_tick(&mut cx);
        for reported in cx.notices.drain(..) {
            self.reported.push(describe_notice(&self.swim, &reported));
        }
        assert!(self.out.batch.is_empty(), "a packet is sent before the next begins");
        self.out.end_input();
        result
    }

    fn state(&self, name: &str) -> Option<(State, u32)> {
        let idx = self.swim.table().find(name.as_bytes())?;
        let entry = self.swim.table().get(idx);
        Some((entry.state, entry.incarnation))
    }

    fn take_reported(&mut self) -> Vec<String> {
        std::mem::take(&mut self.reported)
    }

    fn noted(&self, name: &str) -> usize {
        let counts = self.notes.iter().map(|(_, note)| match note {
            Note::MoreAlike { name: alike, count } if *alike == name => *count,
            note => usize::from(note.name() == name),
        });
        counts.sum()
    }
}

/// A packet that was sent: time, sender, receiver, and its messages.
type Sent = (Instant, usize, usize, Vec<String>);

type Filter = Box<dyn Fn(usize, usize) -> bool>;

struct Lab {
    now: Instant,
    peers: Vec<Peer>,
    network: Network,
    sent: Vec<Sent>,
    datagram_passes: Filter,
}

impl Lab {
    /// Nodes called `a`, `b`, ..., which do not know each other yet.
    fn new(count: usize, profile: Profile) -> Lab {
        let name = |i: usize| char::from(b'a' + i as u8).to_string();
        let peers = (0..count)
            .map(|i| Peer::new(&name(i), i, i as u8 + 1, |config| config.profile = profile))
            .collect();
        let mut lab = Lab {
            now: Instant::ORIGIN,
            peers,
            network: Network::new(LATENCY),
            sent: Vec::new(),
            datagram_passes: Box::new(|_, _| true),
        };
        for i in 0..count {
            lab.act(i, Swim::start);
        }
        lab
    }

    /// The same nodes, after they have joined and settled.
    fn joined(count: usize, profile: Profile) -> Lab {
        let mut lab = Lab::new(count, profile);
        for i in 1..count {
            lab.act(i, |swim, cx| swim.exchange(addr(0), Purpose::Join(1), cx));
        }
        lab.run(secs(10));
        for peer in &mut lab.peers {
            assert_eq!(peer.swim.live_nodes(), count);
            peer.reported.clear();
        }
        lab.sent.clear();
        lab
    }

    fn act<T>(&mut self, i: usize, act: impl FnOnce(&mut Swim, &mut Cx<'_>) -> T) -> T {
        let result = self.peers[i].act(self.now, act);
        self.carry_out(i);
        result
    }

    fn message(&mut self, i: usize, message: &Message<'_>) {
        self.act(i, |swim, cx| swim.on_message(at(addr(99)), message, cx));
    }

    fn carry_out(&mut self, i: usize) {
        let out = std::mem::take(&mut self.peers[i].out);
        for action in out.actions() {
            match action {
                Action::Send { to, bytes } => self.carry_datagram(i, to, bytes),
                Action::Stream { id, op: StreamOp::Connect { to } } => {
                    let to = (0..self.peers.len()).find(|peer| addr(*peer) == to && self.peers[*peer].up);
                    self.network.connect(self.now, addr(i), (i, id), to);
                }
                Action::Stream { id, op } => self.network.perform(self.now, (i, id), op),
                Action::Note(note) => self.peers[i].notes.push((self.now, note.clone())),
                Action::Store(_) | Action::Reply { .. } | Action::Event(_) => {
                    unreachable!("this layer knows none of them")
                }
            }
        }
    }

    fn carry_datagram(&mut self, i: usize, to: SocketAddr, bytes: &[u8]) {
        let Some(to) = (0..256).find(|peer| addr(*peer) == to) else { return };
        let mut parts = Parts::default();
        codec().open(bytes, &mut parts).expect("what is sent can be opened");
        assert!(parts.refused().is_empty() && bytes.len() <= 1405);
        let messages: Vec<String> =
            parts.iter().map(|part| describe(&decode(part).expect("what is sent can be decoded"))).collect();
        let crc = bytes[0] == 12;
        let buddy = messages.len() == 2 && messages[1].starts_with("suspect");
        match messages[0].split_once(' ').map_or(messages[0].as_str(), |(kind, _)| kind) {
            "ack" | "nack" | "indirect" => assert!(!crc, "{messages:?}"),
            "ping" => assert!(!crc || buddy, "{messages:?}"),
            _ => assert_eq!(crc, to < OLD, "{messages:?}"),
        }
        self.sent.push((self.now, i, to, messages));
        if to < self.peers.len() && (self.datagram_passes)(i, to) {
            self.network.post(self.now, to, Delivery::Datagram { from: addr(i), bytes: bytes.to_vec() });
        }
    }

    /// Lets time pass.
    fn run(&mut self, time: Duration) {
        let end = self.now + time;
        loop {
            let deadlines = self
                .peers
                .iter()
                .enumerate()
                .filter(|(_, peer)| peer.up)
                .filter_map(|(i, peer)| Some((peer.swim.deadline(self.now, &peer.broadcasts)?, i)));
            let tick = deadlines.min().filter(|(at, _)| *at <= end);
            let arrival = self.network.next().filter(|at| *at <= end);
            match (tick, arrival) {
                (Some((at, i)), arrival) if arrival.is_none_or(|arrival| at < arrival) => {
                    self.now = self.now.max(at);
                    self.act(i, |_, _| ());
                }
                (_, Some(at)) => {
                    self.now = self.now.max(at);
                    if let Some((to, delivery)) = self.network.take()
                        && self.peers[to].up
                    {
                        self.deliver(to, &delivery.input());
                    }
                }
                _ => break,
            }
        }
        self.now = end;
    }

    fn deliver(&mut self, to: usize, input: &Input<'_>) {
        match *input {
            Input::Datagram { from, bytes } => {
                let mut parts = Parts::default();
                codec().open(bytes, &mut parts).expect("what is sent can be opened");
                for part in parts.iter() {
                    let message = decode(part).expect("what is sent can be decoded");
                    self.act(to, |swim, cx| swim.on_message(at(from), &message, cx));
                }
            }
            Input::Stream { id, event } => {
                self.act(to, |swim, cx| swim.on_stream(id, event, cx));
            }
            Input::Refused { by } => self.act(to, |swim, cx| swim.on_refused(by, cx)),
            _ => unreachable!("the network carries nothing else"),
        }
    }

    fn state(&self, i: usize, name: &str) -> Option<(State, u32)> {
        self.peers[i].state(name)
    }

    /// The first packet since `from` that carries a message of this description.
    fn first(&self, from: Instant, message: &str) -> &Sent {
        self.sent
            .iter()
            .find(|(at, .., messages)| *at >= from && messages.iter().any(|sent| sent == message))
            .unwrap_or_else(|| panic!("nobody sent {message:?}: {:?}", self.sent))
    }
}

fn describe_notice(swim: &Swim, reported: &Notice) -> String {
    let name = |idx| Text::from(swim.table().get(idx).identity.name());
    match reported {
        Notice::Joined(idx) => format!("joined {}", name(*idx)),
        Notice::Gone(idx) => format!("gone {}", name(*idx)),
        Notice::Updated(idx) => format!("updated {}", name(*idx)),
        Notice::Conflict { node, addr, port, .. } => format!("conflict {node} {}:{port}", addr.ip()),
        Notice::RemoteState { state, join } => format!("state {} {join}", state.escape_ascii()),
        Notice::Peeked { to, nodes, .. } => format!("peeked {to} {}", nodes.len()),
        Notice::User { body, .. } => format!("user {}", body.escape_ascii()),
        Notice::ExchangeDone { purpose, result, .. } => format!("{purpose:?} {result:?}"),
        Notice::OldKey { .. } => unreachable!("these nodes have no keys"),
        Notice::ClaimantSilent { at } => format!("silent {at}"),
        Notice::Knocked { node, result } => format!("knocked {node} {result:?}"),
        Notice::ViewConfirmed => unreachable!("only the layer above checks views"),
        Notice::Swept { .. } => unreachable!("only the layer above sweeps"),
        Notice::StateWanted { .. } => unreachable!("answered at once"),
    }
}

fn describe(message: &Message<'_>) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    match message {
        Message::Ping(ping) => format!("ping {}", text(ping.node)),
        Message::IndirectPing(ping) => {
            format!("indirect {}{}", text(ping.node), if ping.nack { " nack" } else { "" })
        }
        Message::Ack(ack) => format!("ack{}", if ack.payload.is_some() { " located" } else { "" }),
        Message::Nack(_) => "nack".into(),
        Message::Tell(_) => "tell".into(),
        Message::Suspect(c) => format!("suspect {} {} {}", text(c.node), c.incarnation, text(c.from)),
        Message::Alive(c) => format!("alive {} {}", text(c.node), c.incarnation),
        Message::Dead(c) => format!("dead {} {} {}", text(c.node), c.incarnation, text(c.from)),
        Message::User(_) | Message::Serf(_) => "user".into(),
    }
}

#[test]
fn lone_node_sleeps_without_probing() {
    let mut lab = Lab::new(1, Profile { push_pull_interval: Duration::ZERO, ..Profile::LAN });
    assert_eq!(lab.peers[0].take_reported(), ["joined a"]);
    assert_eq!(lab.state(0, "a"), Some((State::Alive, 1)));
    assert!(!lab.peers[0].broadcasts.is_empty(), "its announcement waits for somebody");
    let deadline = |lab: &Lab| lab.peers[0].swim.deadline(lab.now, &lab.peers[0].broadcasts);
    let first = deadline(&lab).expect("it looks once");
    assert!((secs(1)..secs(2)).contains(&first.since(lab.now)));
    lab.run(first.since(lab.now));
    assert_eq!(deadline(&lab), None);
    assert!(lab.sent.is_empty() && !lab.peers[0].swim.others_live());
}

#[test]
fn node_waking_from_idle_probes_on_its_grid() {
    let mut lab = Lab::new(2, Profile::LAN);
    let phase = lab.peers[1].swim.probe_due;
    lab.run(secs(100));
    assert_eq!(lab.sent.len(), 0, "they do not know each other");
    lab.act(1, |swim, cx| swim.exchange(addr(0), Purpose::Join(7), cx));
    lab.run(secs(2));
    let pinged = lab.sent.iter().find(|sent| sent.1 == 1 && sent.3.iter().any(|m| m.starts_with("ping")));
    let after = pinged.expect("it probes").0.since(phase);
    assert_eq!(after.as_nanos() % secs(1).as_nanos(), 0);
}

/// The part of appendix A.1 that concerns this layer.
#[test]
fn a_join_makes_both_sides_known_and_gossips_each_four_times() {
    let mut lab = Lab::new(2, Profile::LAN);
    lab.peers.iter_mut().for_each(|peer| peer.reported.clear());
    lab.act(1, |swim, cx| swim.exchange(addr(0), Purpose::Join(7), cx));
    lab.run(ms(20));
    assert_eq!(lab.peers[0].take_reported(), ["joined b", "state state true"]);
    assert_eq!(lab.peers[1].take_reported(), ["joined a", "state state true", "Join(7) Ok(())"]);
    lab.run(secs(10));
    for (from, to) in [(0, 1), (1, 0)] {
        let count = |message: &str| {
            let packets = lab.sent.iter().filter(|sent| (sent.1, sent.2) == (from, to));
            packets.filter(|sent| sent.3.iter().any(|m| m == message)).count()
        };
        assert_eq!((count("alive a 1"), count("alive b 1")), (4, 4));
    }
    let packets = lab
        .sent
        .iter()
        .filter(|sent| sent.3 == ["alive a 1", "alive b 1"] || sent.3 == ["alive b 1", "alive a 1"]);
    assert!(packets.count() >= 6, "gossip goes as a compound: {:?}", lab.sent);
    assert!(
        lab.sent.iter().any(|sent| sent.3[0] == "ping a")
            && lab.sent.iter().any(|sent| sent.3[0] == "ack located")
    );
    assert!(lab.peers[0].coordinates.get(b"b").is_some());
    assert_eq!(lab.peers[0].swim.health_score(), 0);
    // Only probes are sent now.
    assert!(lab.peers.iter().all(|peer| peer.broadcasts.is_empty()));
}

/// Appendix A.2: the table holds four nodes, one of which had left before.
#[test]
fn a_dead_node_is_probed_suspected_confirmed_declared_and_forgotten() {
    let mut lab = Lab::joined(4, Profile::LAN);
    let token = lab.peers[2].broadcasts.token();
    lab.act(2, |swim, cx| swim.leave(token, cx));
    lab.run(secs(3));
    lab.peers[2].up = false;
    for i in [0, 1, 3] {
        assert_eq!(lab.peers[i].take_reported(), ["gone c"]);
    }
    lab.peers[3].up = false;
    let killed = lab.now;
    lab.run(secs(45));

    let &(ping, prober, ..) = lab.first(killed, "ping d");
    let other = 1 - prober;
    let indirect = lab.first(killed, "indirect d nack");
    assert_eq!((indirect.0, indirect.1, indirect.2), (ping + ms(500), prober, other));
    let suspect = format!("suspect d 1 {}", ["a", "b"][prober]);
    let suspected = ping + secs(1);
    assert!((ms(0)..=ms(200)).contains(&lab.first(killed, &suspect).0.since(suspected)));
    // The nack comes at 80 % of the relay's timeout, in time to keep the prober healthy.
    assert_eq!(lab.first(killed, "nack").0, ping + ms(500) + LATENCY + ms(400));
    assert_eq!(lab.peers[prober].swim.health_score(), 0);
    assert!(lab.sent.iter().any(|sent| sent.3 == ["ping d".to_string(), suspect.clone()]), "buddy packet");

    let timeout = |i: usize| {
        let mut notes = lab.peers[i].notes.iter();
        let found = notes.find(|(_, note)| matches!(note, Note::SuspicionTimeout { .. }));
        found.map(|(at, note)| (*at, note.clone()))
    };
    let first = [timeout(0), timeout(1)].into_iter().flatten().min_by_key(|(at, _)| *at).unwrap();
    assert_eq!(first.1, Note::SuspicionTimeout { node: "d".into(), confirmations: 1 });
    // One confirmation, counted by the prober from its own suspicion.
    assert!(
        first.0.since(suspected) >= ms(11_381) && first.0.since(suspected) < ms(11_900),
        "{first:?} {suspected:?}"
    );
    for i in [0, 1] {
        let reported = lab.peers[i].take_reported();
        assert_eq!(reported.iter().filter(|reported| *reported == "gone d").count(), 1, "{reported:?}");
        assert_eq!(lab.peers[i].noted("RefutedSuspect") + lab.peers[i].noted("RefutedDead"), 0);
        assert_eq!(lab.state(i, "c"), None, "left nodes are forgotten like dead ones");
    }
    lab.run(secs(15));
    assert!((0..2).all(|i| lab.state(i, "d").is_none()));
    assert!(lab.sent.iter().all(|sent| sent.2 != 3 || sent.0 <= first.0 + secs(31)));
    assert_eq!(lab.peers[0].broadcasts.nodes, 2);
}

#[test]
fn a_relay_keeps_a_node_alive_that_cannot_be_reached_directly() {
    let mut lab = Lab::joined(3, Profile::LAN);
    lab.datagram_passes = Box::new(|from, to| !matches!((from, to), (0, 1) | (1, 0)));
    lab.run(secs(30));
    assert!(lab.sent.iter().any(|sent| sent.3[0] == "indirect b nack"));
    assert!(lab.sent.iter().any(|sent| sent.3[0] == "ack"), "forwarded acks carry no coordinate");
    for peer in &lab.peers {
        assert_eq!((peer.noted("ProbeFailed"), peer.swim.live_nodes(), peer.swim.health_score()), (0, 3, 0));
    }
}

#[test]
fn relay_nacks_a_refused_port_at_once() {
    let mut lab = Lab::joined(2, Profile::LAN);
    let target = WireAddr::from_ip(addr(9).ip());
    let asked = IndirectPing {
        seq: 7,
        target: target.as_bytes(),
        port: addr(9).port(),
        node: b"z",
        nack: true,
        source: Source::default(),
    };
    lab.message(0, &Message::IndirectPing(asked));
    lab.run(ms(100));
    let nacks = |lab: &Lab| lab.sent.iter().filter(|sent| sent.3[0] == "nack").count();
    assert_eq!(nacks(&lab), 0);
    lab.network.post(lab.now, 0, Delivery::Refused { by: addr(9) });
    lab.run(ms(100));
    assert_eq!(nacks(&lab), 1);
    lab.run(secs(1));
    assert_eq!(nacks(&lab), 1);
}

#[test]
fn tcp_alone_keeps_a_node_alive_with_a_warning() {
    let mut lab = Lab::joined(2, Profile::LAN);
    lab.datagram_passes = Box::new(|_, to| to != 1);
    lab.run(secs(6));
    assert!(lab.peers[0].noted("ProbeOnlyTcp") >= 2);
    assert_eq!((lab.peers[0].noted("ProbeFailed"), lab.peers[0].noted("ProbeTcpFailed")), (0, 0));
    assert_eq!(lab.state(0, "b"), Some((State::Alive, 1)));
    assert_eq!(lab.peers[0].swim.health_score(), 0);
}

#[test]
fn isolated_probe_failures_lower_health_and_slow_probes() {
    let mut lab = Lab::joined(2, Profile::LAN);
    lab.peers[1].up = false;
    lab.run(secs(2));
    let peer = &lab.peers[0];
    assert!(peer.noted("ProbeTcpUnreachable") >= 1 && peer.noted("ProbeFailed") >= 1);
    assert_eq!(peer.noted("ProbeTcpFailed"), 0, "that nobody listens is no error of its own");
    assert!(peer.swim.health_score() >= 1);
    assert_eq!(lab.state(0, "b"), Some((State::Suspect, 1)));
    lab.run(secs(4));
    assert_eq!(lab.state(0, "b"), Some((State::Dead, 1)), "two nodes do not wait for confirmations");
}

#[test]
fn answering_a_probe_starts_the_own_probe_of_the_interval() {
    let mut lab = Lab::joined(2, Profile { push_pull_interval: Duration::ZERO, ..Profile::LAN });
    lab.peers[1].up = false;
    lab.peers[0].swim.drop_probe();
    let due = lab.now + ms(1500);
    lab.peers[0].swim.probe_due = due;
    lab.peers[0].swim.timers.set(super::Timer::Probe, due);
    let mut answers = |after: Duration| {
        lab.run(after);
        lab.sent.clear();
        lab.message(0, &Message::Ping(Ping { seq: 5, node: b"a", ..Ping::default() }));
        lab.sent.iter().map(|sent| sent.3[0].clone()).collect::<Vec<_>>()
    };
    assert_eq!(answers(ms(499)), ["ack located"]);
    assert_eq!(answers(ms(1)), ["ack located", "ping b"]);
    assert_eq!(answers(ms(1)), ["ack located"], "one at a time");
    assert_eq!(lab.peers[0].swim.probe_due, due + secs(1), "there are no more of them than before");
}

#[test]
fn each_interval_has_one_probe() {
    let mut lab = Lab::joined(5, Profile { push_pull_interval: Duration::ZERO, ..Profile::LAN });
    lab.run(secs(2));
    let first = lab.peers[0].swim.probe_due;
    lab.run(secs(20));
    let pings = lab.sent.iter().filter(|sent| sent.0 > first && sent.1 == 0 && sent.3[0].starts_with("ping"));
    // The end of one belongs to it.
    let last_moment = Duration::from_nanos(1);
    let intervals: Vec<u64> =
        pings.map(|sent| sent.0.since(first).saturating_sub(last_moment).as_secs()).collect();
    assert!(intervals.len() >= 18);
    assert!(intervals.windows(2).all(|pair| pair[1] == pair[0] + 1), "{intervals:?}");
}

#[test]
fn a_probe_that_was_due_meanwhile_starts_at_once() {
    let mut lab = Lab::joined(3, Profile::LAN);
    lab.peers[1].up = false;
    lab.peers[2].up = false;
    // The last messages have arrived, and may have begun a probe.
    lab.run(ms(10));
    lab.peers[0].swim.drop_probe();
    let start = lab.now;
    lab.run(secs(8));
    let pings = lab.sent.iter().filter(|sent| sent.0 > start && sent.1 == 0 && sent.3[0].starts_with("ping"));
    let times: Vec<Instant> = pings.map(|sent| sent.0).collect();
    let gaps: Vec<Duration> = times.windows(2).map(|pair| pair[1].since(pair[0])).collect();
    // Each lost probe costs a point of health, and so the next one takes a second longer.
    assert_eq!(gaps[..3], [secs(1), secs(2), secs(3)]);
}

#[test]
fn old_peers_get_only_what_they_understand() {
    let mut lab = Lab::new(1, Profile { suspicion_mult: 60, ..Profile::LAN });
    let alive = |node: &'static [u8], addr: &'static [u8], vsn: &'static [u8]| Alive {
        incarnation: 1,
        node,
        addr,
        port: 7946,
        meta: b"",
        vsn,
    };
    lab.message(0, &Message::Alive(alive(b"old", &[10, 0, 0, 200], &[1, 2, 2, 2, 5, 5])));
    lab.message(0, &Message::Alive(alive(b"newer", &[10, 0, 0, 201], &[1, 3, 2, 2, 5, 5])));
    lab.run(secs(30));
    let to_old: Vec<&str> =
        lab.sent.iter().filter(|sent| sent.2 == OLD).flat_map(|sent| &sent.3).map(String::as_str).collect();
    assert!(
        to_old.contains(&"ping old") && to_old.contains(&"alive a 1") && to_old.contains(&"suspect old 1 a")
    );
    let asked = lab.sent.iter().flat_map(|sent| &sent.3).filter(|message| message.starts_with("indirect"));
    assert_eq!(
        asked.collect::<std::collections::BTreeSet<_>>().len(),
        1,
        "the first to fail is no relay later"
    );
    assert!(lab.sent.iter().all(|sent| !sent.3[0].ends_with(" nack")));
    let by_tcp = lab.peers[0].notes.iter().filter_map(|(_, note)| match note {
        Note::ProbeTcpUnreachable { node, .. } => Some(node.to_string()),
        _ => None,
    });
    assert_eq!(by_tcp.collect::<std::collections::BTreeSet<_>>(), ["newer".to_string()].into());
}

#[test]
fn a_suspected_node_refutes_with_a_greater_incarnation() {
    let mut lab = Lab::joined(3, Profile::LAN);
    lab.message(0, &Message::Suspect(Accusation { incarnation: 1, node: b"b", from: b"x" }));
    assert_eq!(lab.state(0, "b"), Some((State::Suspect, 1)));
    lab.message(2, &Message::Dead(Accusation { incarnation: 9, node: b"b", from: b"x" }));
    assert_eq!(lab.peers[2].take_reported(), ["gone b"]);
    lab.run(secs(3));
    for i in 0..3 {
        assert_eq!(lab.state(i, "b"), Some((State::Alive, 10)), "at {i}");
    }
    assert_eq!(lab.peers[2].take_reported(), ["joined b"]);
    assert_eq!(lab.peers[1].take_reported(), [""; 0]);
    assert!(lab.peers[1].noted("RefutedDead") >= 1);
}

#[test]
fn restarted_node_exceeds_its_old_incarnation() {
    let mut lab = Lab::joined(2, Profile::LAN);
    lab.message(1, &Message::Suspect(Accusation { incarnation: 4, node: b"b", from: b"x" }));
    lab.run(secs(2));
    assert_eq!(lab.state(0, "b"), Some((State::Alive, 5)));
    // The node comes back at once, with incarnation 1, and announces it.
    lab.peers[1] = Peer::new("b", 1, 77, |_| {});
    lab.act(1, Swim::start);
    lab.act(1, |swim, cx| swim.exchange(addr(0), Purpose::Join(1), cx));
    lab.run(secs(2));
    assert_eq!((lab.state(0, "b"), lab.state(1, "b")), (Some((State::Alive, 6)), Some((State::Alive, 6))));
    assert_eq!(lab.peers[0].take_reported(), ["state state true"], "the others notice nothing");
    assert_eq!(lab.peers[1].noted("RefutedAlive"), 1);

    // The node was declared dead meanwhile.
    lab.peers[1].up = false;
    lab.message(0, &Message::Dead(Accusation { incarnation: 6, node: b"b", from: b"x" }));
    lab.peers[1] = Peer::new("b", 1, 78, |_| {});
    lab.act(1, Swim::start);
    lab.act(1, |swim, cx| swim.exchange(addr(0), Purpose::Reconnect, cx));
    lab.run(secs(2));
    assert_eq!(lab.state(0, "b"), Some((State::Alive, 7)));
    assert_eq!(lab.peers[0].take_reported(), ["gone b", "state state true", "joined b"]);
    assert!(lab.peers[1].take_reported().contains(&"Reconnect Ok(())".to_string()));
}

#[test]
fn older_incarnation_does_not_revive_an_accused_node() {
    let mut lab = Lab::joined(2, Profile::LAN);
    lab.datagram_passes = Box::new(|_, _| false);
    let alive = |incarnation| Alive {
        incarnation,
        node: b"b",
        addr: &[10, 0, 0, 1],
        port: 7946,
        meta: b"\xff\x80",
        vsn: &[1, 5, 2, 2, 5, 5],
    };
    let accuse = |incarnation| Accusation { incarnation, node: b"b", from: b"x" };
    // A known accuser suspects the node again, at a later incarnation.
    lab.message(0, &Message::Suspect(accuse(1)));
    lab.message(0, &Message::Suspect(accuse(4)));
    lab.message(0, &Message::Alive(alive(4)));
    assert_eq!(lab.state(0, "b"), Some((State::Suspect, 4)));
    lab.message(0, &Message::Dead(accuse(4)));
    assert_eq!(lab.peers[0].take_reported(), ["gone b"]);
    let changed = |lab: &Lab| {
        let table = lab.peers[0].swim.table();
        table.get(table.find(b"b").unwrap()).changed
    };
    let died = changed(&lab);
    lab.run(secs(3));
    assert!(lab.peers[0].broadcasts.is_empty());
    for (claim, incarnation) in [
        (Message::Dead(accuse(7)), 7),
        (Message::Alive(alive(7)), 7),
        (Message::Suspect(accuse(9)), 9),
        (Message::Alive(alive(8)), 9),
        (Message::Dead(Accusation { from: b"b", ..accuse(10) }), 10),
        (Message::Dead(accuse(3)), 10),
        (Message::Alive(alive(10)), 10),
    ] {
        lab.message(0, &claim);
        assert_eq!(lab.state(0, "b"), Some((State::Dead, incarnation)), "{claim:?}");
    }
    // The accusation is no news: it causes no notice and no gossip, and the node is forgotten at the same time as
    // before.
    assert_eq!((lab.peers[0].take_reported(), changed(&lab)), (vec![], died));
    assert!(lab.peers[0].broadcasts.is_empty());
    lab.message(0, &Message::Alive(alive(11)));
    assert_eq!(lab.state(0, "b"), Some((State::Alive, 11)));
    assert_eq!(lab.peers[0].take_reported(), ["joined b"]);
}

/// Node b starts again and joins c, which has forgotten it, while a has not.
#[test]
fn dead_node_is_notified_when_others_report_it_alive() {
    let mut lab = Lab::joined(2, Profile::LAN);
    lab.peers[1].up = false;
    lab.message(0, &Message::Dead(Accusation { incarnation: 5, node: b"b", from: b"x" }));
    lab.peers[0].take_reported();
    lab.run(secs(1));
    let alive = |node: &'static [u8], incarnation| {
        let alive = Alive {
            incarnation,
            node,
            addr: &[10, 0, 0, 1],
            port: 7946,
            meta: b"\xff\x80",
            vsn: &[1, 5, 2, 2, 5, 5],
        };
        Message::Alive(alive)
    };
    let reported =
        |lab: &Lab| lab.sent.iter().filter(|sent| sent.2 == 1 && sent.3 == ["suspect b 5 a"]).count();
    lab.sent.clear();
    lab.message(0, &alive(b"b", 1));
    lab.message(0, &alive(b"b", 2));
    assert_eq!(reported(&lab), 1, "once in the time of a probe");
    lab.run(secs(2));
    lab.peers[1] = Peer::new("b", 1, 77, |_| {});
    lab.act(1, Swim::start);
    lab.message(0, &alive(b"b", 1));
    assert_eq!(reported(&lab), 2);
    lab.run(ms(5));
    assert_eq!(lab.state(1, "b"), Some((State::Alive, 6)));
    assert_eq!(lab.peers[1].noted("RefutedSuspect"), 1);
    // An old claim about a live node, or about this node itself, has no effect.
    let packets = lab.sent.len();
    for node in [b"a", b"b"] {
        lab.message(1, &alive(node, 1));
    }
    assert_eq!(lab.sent.len(), packets);
}

#[test]
fn join_is_soon_followed_by_a_second_push_pull() {
    let mut lab = Lab::new(4, Profile::LAN);
    for i in 1..4 {
        lab.act(i, |swim, cx| swim.exchange(addr(0), Purpose::Join(1), cx));
    }
    // The gossip reaches no node, so b knows only a.
    lab.datagram_passes = Box::new(|_, _| false);
    lab.run(ms(100));
    assert_eq!(lab.peers[1].swim.table().len(), 2);
    lab.run(secs(30));
    let known: Vec<_> = lab.peers.iter().map(|peer| peer.swim.table().len()).collect();
    assert_eq!(known, [4; 4], "the first regular exchange comes after thirty seconds");
}

#[test]
fn invalid_names_are_refused_when_validation_is_on() {
    let mut lab = Lab::new(1, Profile::LAN);
    let vsn = [1, 5, 2, 2, 5, 5];
    let alive = |node, addr| {
        Message::Alive(Alive { incarnation: 3, node, addr, port: 7946, meta: b"\xff\x80", vsn: &vsn })
    };
    for validate in [false, true] {
        // The node does not judge its own odd name, but still recognizes it.
        lab.peers[0] = Peer::new("a b", 0, 1, |config| config.validate_node_names = validate);
        lab.act(0, Swim::start);
        lab.message(0, &alive(b"x y", &[10, 9, 9, 9]));
        lab.message(0, &alive(b"x-y", &[10, 9, 9, 9]));
        lab.message(0, &alive(b"a b", &[10, 9, 9, 9]));
        lab.message(0, &alive(b"a b", &[10, 0, 0, 0]));
        let refused = usize::from(validate);
        assert_eq!(lab.peers[0].noted("AliveRefused"), refused);
        assert_eq!(lab.peers[0].swim.table().len(), 3 - refused);
        assert_eq!(lab.peers[0].noted("RefutedAlive"), 1);
        lab.run(secs(1));
        assert!(lab.peers[0].take_reported().contains(&"silent 10.9.9.9:7946".to_owned()));
        let node = PushNode {
            incarnation: 1,
            name: b"$(x)",
            addr: &[10, 0, 0, 5],
            port: 1,
            meta: b"",
            state: 0,
            vsn: &vsn,
        };
        let mut state = Vec::new();
        encode_push_pull(true, [node].into_iter(), b"", &mut state);
        Caller::call(&mut lab, 1).feed(&mut lab, StreamEvent::Data(&state));
        assert_eq!(lab.state(0, "$(x)").is_none(), validate, "nor do they come with a state");
    }
}

/// A claim that is longer than a packet would stay in the queue forever. A packet of the default size has room for the
/// longest claims that are passed on, together with the longest label and encryption.
#[test]
fn the_longest_claims_fit_into_a_packet_of_the_default_size() {
    let (name, accuser) = ([b'n'; limits::NAME], [b'f'; limits::NAME]);
    let alive = Alive {
        incarnation: u32::MAX,
        node: &name,
        addr: &[0xfd; 16],
        port: u16::MAX,
        meta: &[0xff; limits::META],
        vsn: &[1, 5, 2, 2, 5, 5],
    };
    let accusation = Accusation { incarnation: u32::MAX, node: &name, from: &accuser };
    let claims = [Message::Alive(alive), Message::Suspect(accusation.clone()), Message::Dead(accusation)];
    let mut lab = Lab::new(1, Profile::LAN);
    let peer = &mut lab.peers[0];
    let key = Key::from_bytes(&[1; 32]).unwrap();
    peer.codec = Codec::new(Settings {
        label: vec![b'l'; 255],
        keyring: Some(Keyring::new(key, []).unwrap()),
        ..Settings::default()
    });
    let room = packet_room(peer.swim.udp_buffer_size, &peer.codec);
    peer.broadcasts = Broadcasts::new(1);
    for claim in &claims {
        lab.message(0, claim);
        let peer = &mut lab.peers[0];
        assert_eq!(peer.noted("TooLongToGossip"), 0);
        peer.broadcasts.fill(Instant::ORIGIN, room, &mut peer.out.batch, |_| {});
        assert_eq!((peer.out.batch.len(), peer.broadcasts.is_empty()), (1, true), "{claim:?}");
        peer.out.batch.clear();
    }
    // A smaller packet may have no room. That is noted, and nothing waits forever.
    let mut small = Peer::new("a", 0, 1, |config| config.udp_buffer_size = 1100);
    small.act(Instant::ORIGIN, Swim::start);
    small.broadcasts = Broadcasts::new(1);
    small.act(Instant::ORIGIN, |swim, cx| swim.on_message(at(addr(1)), &claims[0], cx));
    assert!(small.broadcasts.is_empty() && small.swim.table().find(&name).is_some());
    let stimulus = |action: &Action<'_>| matches!(action, Action::Note(Note::TooLongToGossip { .. }));
    assert_eq!(small.out.actions().filter(|action| stimulus(action)).count(), 1);
}

#[test]
fn leave_is_reported_gossiped_and_final() {
    let mut lab = Lab::joined(3, Profile::LAN);
    let token = lab.peers[1].broadcasts.token();
    lab.act(1, |swim, cx| swim.leave(token, cx));
    assert_eq!(lab.peers[1].take_reported(), ["gone b"]);
    assert_eq!(lab.peers[1].broadcasts.pop_finished(), None);
    lab.run(secs(2));
    assert_eq!(lab.peers[1].broadcasts.pop_finished(), Some(token));
    for i in 0..3 {
        assert_eq!(lab.state(i, "b"), Some((State::Left, 1)));
        assert_eq!(lab.peers[i].swim.live_nodes(), 2);
    }
    // No node gossips with it any more, because nodes that left need not refute.
    lab.sent.clear();
    let token = lab.peers[0].broadcasts.token();
    lab.act(0, |swim, cx| swim.update_meta(b"\xff\x80", token, cx));
    lab.run(secs(2));
    assert!(lab.sent.iter().any(|sent| sent.3 == ["alive a 2"]));
    assert!(lab.sent.iter().all(|sent| sent.2 != 1 || !sent.3[0].starts_with("alive")));
    // The node still answers, and does not consider itself alive again.
    let alive = Alive {
        incarnation: 9,
        node: b"b",
        addr: &[10, 0, 0, 1],
        port: 7946,
        meta: &[0xff, 0x80],
        vsn: &[1, 5, 2, 2, 5, 5],
    };
    lab.message(1, &Message::Alive(alive));
    assert_eq!(lab.state(1, "b"), Some((State::Left, 1)));
    lab.sent.clear();
    let source = Source { addr: &[10, 0, 0, 2], port: 7946, node: b"c" };
    lab.message(1, &Message::Ping(Ping { seq: 5, node: b"b", source, ..Ping::default() }));
    assert_eq!((lab.sent[0].2, lab.sent[0].3[0].as_str()), (2, "ack located"), "to the source fields");
    lab.sent.clear();
    lab.message(1, &Message::Ping(Ping { seq: 5, node: b"x", source, ..Ping::default() }));
    assert_eq!((lab.sent.len(), lab.peers[1].noted("PingMisdirected")), (0, 1));
}

#[test]
fn left_node_repeats_its_leave_while_it_responds() {
    let mut lab = Lab::joined(2, Profile::LAN);
    let token = lab.peers[0].broadcasts.token();
    lab.act(0, |swim, cx| swim.leave(token, cx));
    lab.run(secs(120));
    assert_eq!(lab.state(1, "a"), None, "the others have forgotten it");
    let bytes = push_pull_bytes(3, &[1, 5, 2, 2, 5, 5]);
    let (answer, _) = Caller::call(&mut lab, 1).feed(&mut lab, StreamEvent::Data(&bytes));
    let mut reader = StreamReader::new(Side::Dialed);
    reader.push(&answer).unwrap();
    assert!(reader.poll(&mut codec()).unwrap());
    let Ok(StreamMessage::PushPull(ours)) = reader.message() else { panic!("{answer:?}") };
    let stimulus: Vec<_> =
        ours.nodes.iter().filter(|node| node.name == b"a").map(|node| node.state).collect();
    assert_eq!(stimulus, [State::Left as i64]);
}

#[test]
fn new_metadata_reaches_all_under_a_new_incarnation() {
    let mut lab = Lab::joined(3, Profile::LAN);
    let token = lab.peers[0].broadcasts.token();
    lab.act(0, |swim, cx| swim.update_meta(b"\xff\x81\xa1a\xa1b", token, cx));
    lab.run(secs(2));
    assert_eq!(lab.peers[0].broadcasts.pop_finished(), Some(token));
    for i in 0..3 {
        assert_eq!(lab.peers[i].take_reported(), ["updated a"]);
        assert_eq!(lab.state(i, "a"), Some((State::Alive, 2)));
    }
}

#[test]
fn taken_name_conflicts_and_invalid_claims_are_refused() {
    let mut lab = Lab::joined(2, Profile::LAN);
    let vsn = [1, 5, 2, 2, 5, 5];
    let alive =
        Alive { incarnation: 3, node: b"b", addr: &[10, 9, 9, 9], port: 0, meta: b"\xff\x80", vsn: &vsn };
    lab.message(0, &Message::Alive(alive.clone()));
    lab.message(1, &Message::Alive(alive.clone()));
    lab.run(secs(1));
    assert_eq!(lab.peers[0].take_reported(), ["conflict b 10.9.9.9:7946"]);
    assert_eq!(lab.peers[1].take_reported(), ["silent 10.9.9.9:7946"]);
    assert_eq!(lab.peers[0].noted("AddressConflict"), 1);
    let mapped = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 10, 0, 0, 1];

    lab.message(0, &Message::Alive(Alive { node: b"z", vsn: &vsn[..3], ..alive.clone() }));
    lab.message(0, &Message::Alive(Alive { node: b"z", vsn: &[], ..alive.clone() }));
    lab.message(0, &Message::Alive(Alive { node: b"z", addr: &[1, 2, 3], ..alive.clone() }));
    assert_eq!((lab.peers[0].noted("AliveRefused"), lab.state(0, "z")), (3, None));

    // A new node keeps the form of its address; port 0 stands for ours. Changed versions alone are an update.
    let other = Alive { node: b"z", addr: &mapped, ..alive };
    lab.message(0, &Message::Alive(other.clone()));
    let idx = lab.peers[0].swim.table().find(b"z").unwrap();
    let identity = &lab.peers[0].swim.table().get(idx).identity;
    assert_eq!((identity.addr_bytes(), identity.port()), (&mapped[..], 7946));
    lab.message(0, &Message::Alive(Alive { incarnation: 4, vsn: &[1, 5, 2, 2, 5, 4], ..other }));
    assert_eq!(lab.peers[0].take_reported(), ["joined z", "updated z"]);
}

/// A host whose agent crashed and comes back with other settings may announce the same address in another form.
#[test]
fn ipv4_and_mapped_addresses_are_equal_and_forwarded_unchanged() {
    let mut lab = Lab::joined(2, Profile::LAN);
    let short: &[u8] = &[10, 0, 0, 1];
    let long: &[u8] = &[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 10, 0, 0, 1];
    for (incarnation, addr) in [(2, long), (4, short)] {
        let accusation = Accusation { incarnation: incarnation - 1, node: b"b", from: b"x" };
        lab.message(0, &Message::Dead(accusation));
        let vsn = &[1, 5, 2, 2, 5, 5];
        let alive = Alive { incarnation, node: b"b", addr, port: 7946, meta: b"\xff\x80", vsn };
        lab.message(0, &Message::Alive(alive));
        assert_eq!(lab.peers[0].take_reported(), ["gone b", "joined b"]);
        let idx = lab.peers[0].swim.table().find(b"b").unwrap();
        assert_eq!(lab.peers[0].swim.table().get(idx).identity.addr_bytes(), addr);
    }
}

#[test]
fn invalid_claims_about_self_are_refuted_too() {
    let mut lab = Lab::joined(2, Profile::LAN);
    let alive = |incarnation, meta: &'static [u8], vsn: &'static [u8]| Alive {
        incarnation,
        node: b"b",
        addr: &[10, 0, 0, 1],
        port: 7946,
        meta,
        vsn,
    };
    let good: &[u8] = &[1, 5, 2, 2, 5, 5];
    let mapped = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 10, 0, 0, 1];
    let rows = [
        (alive(100, b"", &[1, 5, 2, 2, 5, 9]), 101),
        (alive(200, &[0; 600], good), 201),
        (alive(300, b"", &[]), 301),
        // An old claim has no effect.
        (alive(300, b"", &[]), 301),
        // At this node's incarnation, with another vector.
        (alive(301, b"", &[1, 5, 2]), 302),
        // With the address in another form.
        (alive(302, b"\xff\x80", good), 302),
        (Alive { addr: &mapped, ..alive(302, b"\xff\x80", good) }, 303),
    ];
    for (claim, incarnation) in rows {
        lab.message(1, &Message::Alive(claim));
        assert_eq!(lab.state(1, "b"), Some((State::Alive, incarnation)));
    }
    assert_eq!((lab.peers[1].noted("RefutedAlive"), lab.peers[1].noted("AliveRefused")), (5, 0));
    lab.run(secs(2));
    assert_eq!(lab.state(0, "b"), Some((State::Alive, 303)), "the others are told");
    // Such claims about other nodes are refused, and so are claims about this node at another address.
    lab.message(0, &Message::Alive(alive(400, &[0; 600], good)));
    lab.message(1, &Message::Alive(Alive { addr: &[10, 9, 9, 9], ..alive(400, &[0; 600], good) }));
    assert_eq!((lab.peers[0].noted("AliveRefused"), lab.peers[1].noted("AliveRefused")), (1, 1));
}

#[test]
fn irrefutable_claim_does_not_lower_health() {
    let mut lab = Lab::joined(2, Profile::LAN);
    for _ in 0..5 {
        lab.message(1, &Message::Suspect(Accusation { incarnation: u32::MAX, node: b"b", from: b"x" }));
        lab.message(1, &Message::Dead(Accusation { incarnation: u32::MAX, node: b"b", from: b"x" }));
    }
    let peer = &lab.peers[1];
    assert_eq!((peer.noted("Irrefutable"), peer.swim.health_score()), (10, 0));
    assert_eq!((lab.state(1, "b"), peer.broadcasts.is_empty()), (Some((State::Alive, 1)), true));
    // The last incarnation but one can still be refuted.
    lab.message(1, &Message::Suspect(Accusation { incarnation: u32::MAX - 1, node: b"b", from: b"x" }));
    assert_eq!((lab.state(1, "b"), lab.peers[1].swim.health_score()), (Some((State::Alive, u32::MAX)), 1));
}

#[test]
fn ack_from_a_gone_node_is_ignored() {
    for is_gone in [false, true] {
        let mut lab = Lab::joined(2, Profile::LAN);
        lab.datagram_passes = Box::new(|_, _| false);
        while lab.peers[0].swim.probe.is_none() {
            lab.run(ms(1));
        }
        if is_gone {
            lab.message(0, &Message::Dead(Accusation { incarnation: 1, node: b"b", from: b"x" }));
        }
        // The layer above forgets a node that is pruned.
        lab.peers[0].coordinates.forget(b"b");
        let seq = lab.peers[0].swim.sequence;
        let mut coordinate = Vec::new();
        encode_coordinate(Coordinates::new().own(), &mut coordinate);
        lab.message(0, &Message::Ack(Ack { seq, payload: Some(&coordinate), ..Ack::default() }));
        assert!(lab.peers[0].swim.probe.is_none(), "it is the answer to the probe");
        assert_eq!(lab.peers[0].coordinates.get(b"b").is_none(), is_gone);
    }
}

#[test]
fn oversized_datagram_is_not_sent() {
    let mut peer = Peer::new("a", 0, 1, |_| {});
    peer.codec = Codec::new(Settings {
        label: vec![b'l'; 100],
        keyring: Some(Keyring::new(Key::from_bytes(&[1; 32]).unwrap(), []).unwrap()),
        ..Settings::default()
    });
    let mut send = |length| {
        peer.out.clear();
        peer.act(Instant::ORIGIN, |_, cx| send_user(addr(1), &vec![1; length], cx));
        let mut actions = peer.out.actions();
        match (actions.next(), actions.next()) {
            (Some(Action::Send { bytes, .. }), None) => bytes.len(),
            (Some(Action::Note(Note::DatagramTooLong { .. })), None) => 0,
            other => panic!("{other:?}"),
        }
    };
    let most = limits::DATAGRAM - 102 - 29 - 1;
    assert_eq!((send(most), send(most + 1)), (limits::DATAGRAM, 0));
}

/// The stream of a peer that the test plays.
struct Caller {
    id: StreamId,
}

impl Caller {
    fn call(lab: &mut Lab, number: u64) -> Caller {
        Caller::call_from(addr(99), lab, number)
    }

    fn call_from(from: SocketAddr, lab: &mut Lab, number: u64) -> Caller {
        let id = StreamId::accepted(number);
        let event = StreamEvent::Accepted { from };
        lab.peers[0].act(lab.now, |swim, cx| swim.on_stream(id, event, cx));
        Caller { id }
    }

    /// Gives the node a stream event. Returns the bytes that it wrote, and whether it closed the stream.
    fn feed(&self, lab: &mut Lab, event: StreamEvent<'_>) -> (Vec<u8>, bool) {
        lab.peers[0].out.clear();
        lab.peers[0].act(lab.now, |swim, cx| swim.on_stream(self.id, event, cx));
        let (mut written, mut closed) = (Vec::new(), false);
        for action in lab.peers[0].out.actions() {
            match action {
                Action::Stream { op: StreamOp::Write(bytes), .. } => written.extend_from_slice(bytes),
                Action::Stream { op: StreamOp::Close | StreamOp::Abort, .. } => closed = true,
                _ => {}
            }
        }
        lab.carry_out(0);
        (written, closed)
    }
}

fn ping_bytes(node: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_stream_ping(&Ping { seq: 9, node, source: Source::default(), ..Ping::default() }, &mut bytes);
    bytes
}

/// A join that brings a node `z` at 10.0.0.5, in this state and with this version vector.
fn push_pull_bytes(state: i64, vsn: &[u8]) -> Vec<u8> {
    let node =
        PushNode { incarnation: 1, name: b"z", addr: &[10, 0, 0, 5], port: 1, meta: b"\xff\x80", state, vsn };
    let mut bytes = Vec::new();
    encode_push_pull(true, [node].into_iter(), b"theirs", &mut bytes);
    bytes
}

#[test]
fn push_pull_responder_answers_before_merging() {
    let mut lab = Lab::new(1, Profile::LAN);
    lab.peers[0].reported.clear();
    let bytes = push_pull_bytes(0, &[1, 5, 2, 2, 5, 5]);
    let caller = Caller::call(&mut lab, 1);
    assert_eq!(caller.feed(&mut lab, StreamEvent::Data(&bytes[..20])), (Vec::new(), false));
    let (answer, closed) = caller.feed(&mut lab, StreamEvent::Data(&bytes[20..]));
    assert!(closed);
    let mut reader = StreamReader::new(Side::Dialed);
    reader.push(&answer).unwrap();
    assert!(reader.poll(&mut codec()).unwrap());
    let Ok(StreamMessage::PushPull(ours)) = reader.message() else { panic!("{answer:?}") };
    assert_eq!((ours.join, ours.user_state, ours.nodes.len()), (true, &b"state"[..], 1));
    assert_eq!((ours.nodes[0].name, ours.nodes[0].incarnation), (&b"a"[..], 1));
    assert_eq!(lab.peers[0].take_reported(), ["joined z", "state theirs true"]);

    // This node's state is sent even if the peer's cannot be merged.
    let (answer, closed) =
        Caller::call(&mut lab, 2).feed(&mut lab, StreamEvent::Data(&push_pull_bytes(0, &[])));
    assert!(closed && answer[0] == 6);
    assert_eq!((lab.peers[0].take_reported(), lab.peers[0].noted("StreamRefused")), (vec![], 1));
}

#[test]
fn merged_death_is_a_suspicion_but_a_merged_leave_counts() {
    let mut lab = Lab::new(1, Profile::LAN);
    let mut notify = |state| {
        let bytes = push_pull_bytes(state, &[1, 5, 2, 2, 5, 5]);
        Caller::call(&mut lab, 1).feed(&mut lab, StreamEvent::Data(&bytes));
        lab.state(0, "z").map(|(state, _)| state)
    };
    assert_eq!([notify(3), notify(2), notify(1)], [None; 3], "the unknown departed stay unknown");
    assert_eq!(notify(0), Some(State::Alive));
    assert_eq!(notify(7), Some(State::Alive));
    assert_eq!(notify(2), Some(State::Suspect));
    assert_eq!(notify(3), Some(State::Left));
    assert_eq!(notify(0), Some(State::Left), "the incarnation is the same");
}

#[test]
fn streams_answer_valid_requests_and_explain_errors() {
    let mut lab = Lab::new(1, Profile::LAN);
    let (answer, closed) = Caller::call(&mut lab, 1).feed(&mut lab, StreamEvent::Data(&ping_bytes(b"a")));
    assert!(closed);
    let mut reader = StreamReader::new(Side::Dialed);
    reader.push(&answer).unwrap();
    assert!(reader.poll(&mut codec()).unwrap());
    assert!(matches!(reader.message(), Ok(StreamMessage::Ack(ack)) if ack.seq == 9 && ack.payload.is_none()));

    let refused = Caller::call(&mut lab, 2).feed(&mut lab, StreamEvent::Data(&ping_bytes(b"other")));
    assert_eq!(refused, (Vec::new(), true));
    // An unknown type is not a message, and closes the stream without an answer. A broken layer is explained.
    assert_eq!(Caller::call(&mut lab, 3).feed(&mut lab, StreamEvent::Data(b"GET /")), (Vec::new(), true));
    let (answer, closed) = Caller::call(&mut lab, 4).feed(&mut lab, StreamEvent::Data(&[10, 0, 0, 0, 0]));
    assert!(closed && answer[0] == 13, "{answer:?}");
    // A stream that ends without any data is not an error.
    assert_eq!(lab.peers[0].noted("StreamRefused"), 2);
    assert_eq!(Caller::call(&mut lab, 5).feed(&mut lab, StreamEvent::End), (Vec::new(), true));
    assert_eq!(lab.peers[0].noted("StreamRefused"), 2);
    let halfway = Caller::call(&mut lab, 7);
    assert_eq!(halfway.feed(&mut lab, StreamEvent::Data(&[0, 0x82])), (Vec::new(), false));
    assert_eq!(halfway.feed(&mut lab, StreamEvent::End), (Vec::new(), true));
    assert_eq!(lab.peers[0].noted("StreamRefused"), 3);
    let user = [&[8, 0x81, 0xaa], &b"UserMsgLen"[..], &[2, b'h', b'i']].concat();
    assert_eq!(Caller::call(&mut lab, 6).feed(&mut lab, StreamEvent::Data(&user)), (Vec::new(), true));
    assert_eq!(lab.peers[0].take_reported(), ["joined a", "user hi"]);
}

#[test]
fn streams_are_bounded_in_number_and_time() {
    let mut lab = Lab::new(1, Profile::LAN);
    let silent: Vec<Caller> =
        (0..limits::ACCEPTED_STREAMS as u64).map(|n| Caller::call(&mut lab, n)).collect();
    lab.carry_out(0);
    assert_eq!(lab.peers[0].noted("StreamLimit"), 0);
    Caller::call(&mut lab, 1000);
    lab.carry_out(0);
    assert_eq!(lab.peers[0].noted("StreamLimit"), 1);
    lab.run(secs(9));
    assert_eq!(lab.peers[0].noted("StreamRefused"), 0);
    lab.run(secs(2));
    assert_eq!(lab.peers[0].noted("StreamRefused"), limits::ACCEPTED_STREAMS);
    assert_eq!(silent[0].feed(&mut lab, StreamEvent::Data(&ping_bytes(b"a"))), (Vec::new(), false));
    let (_, closed) = Caller::call(&mut lab, 1001).feed(&mut lab, StreamEvent::Data(&ping_bytes(b"a")));
    assert!(closed, "there is room again");
    lab.carry_out(0);
    assert_eq!(lab.peers[0].noted("StreamLimit"), 1);
}

#[test]
fn peer_with_many_streams_cannot_starve_others() {
    let mut lab = Lab::new(1, Profile::LAN);
    let most = limits::ACCEPTED_STREAMS as u64;
    let ping = ping_bytes(b"a");
    let crowd: Vec<Caller> = (0..most).map(|n| Caller::call(&mut lab, n)).collect();
    let newcomer = Caller::call_from(addr(98), &mut lab, most);
    lab.carry_out(0);
    lab.run(secs(1));
    assert_eq!(crowd[1].feed(&mut lab, StreamEvent::Data(&ping[..5])), (Vec::new(), false));
    // One place belongs to the new peer, and one to the last peer that sent data. All other places change hands.
    for n in 1..most - 1 {
        Caller::call(&mut lab, most + n);
    }
    lab.carry_out(0);
    let mut is_served = |caller: &Caller, bytes| {
        let (answer, closed) = caller.feed(&mut lab, StreamEvent::Data(bytes));
        closed && !answer.is_empty()
    };
    assert!(is_served(&newcomer, &ping));
    assert!(is_served(&crowd[1], &ping[5..]));
    assert!(!crowd[2..].iter().any(|silent| is_served(silent, &ping)));
    assert_eq!(lab.peers[0].noted("StreamLimit"), limits::ACCEPTED_STREAMS - 1);
}

#[test]
fn truncated_stream_is_reported_as_such() {
    let mut lab = Lab::new(1, Profile::LAN);
    let caller = Caller::call(&mut lab, 1);
    caller.feed(&mut lab, StreamEvent::Data(&ping_bytes(b"a")[..5]));
    caller.feed(&mut lab, StreamEvent::End);
    let why = lab.peers[0].notes.iter().find_map(|(_, note)| match note {
        Note::StreamRefused { why, .. } => Some(why.clone()),
        _ => None,
    });
    assert_eq!(why, Some(ExchangeError::CutOff.to_string()));

    lab.peers[0].reported.clear();
    let answer = push_pull_bytes(0, &[1, 5, 2, 2, 5, 5]);
    for (number, stimulus) in [(1, &answer[..0]), (2, &answer[..20])] {
        let id = StreamId::dialed(number);
        lab.peers[0].act(lab.now, |swim, cx| {
            swim.exchange(addr(5), Purpose::Join(number), cx);
            swim.on_stream(id, StreamEvent::Connected, cx);
        });
        lab.peers[0].act(lab.now, |swim, cx| {
            if !stimulus.is_empty() {
                swim.on_stream(id, StreamEvent::Data(stimulus), cx);
            }
            swim.on_stream(id, StreamEvent::End, cx);
        });
    }
    assert_eq!(lab.peers[0].take_reported(), ["Join(1) Err(Closed)", "Join(2) Err(CutOff)"]);
}

/// A join with the longest allowed user state.
fn longest_push_pull_bytes() -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_push_pull(true, [].into_iter(), &vec![0; limits::STREAM_MESSAGE], &mut bytes);
    bytes
}

#[test]
fn streams_are_bounded_in_bytes() {
    let mut lab = Lab::new(1, Profile::LAN);
    let bytes = longest_push_pull_bytes();
    let (most, last) = bytes.split_at(bytes.len() - 1);
    let fit = limits::STREAMS_HELD / most.len();
    assert_eq!(fit, 3);
    let hogs: Vec<Caller> = (0..=fit as u64).map(|n| Caller::call(&mut lab, n)).collect();
    for hog in &hogs[..fit] {
        assert_eq!(hog.feed(&mut lab, StreamEvent::Data(most)), (Vec::new(), false));
    }
    // The next one is cut off in the middle; small ones still find room.
    let (_, closed) = hogs[fit].feed(&mut lab, StreamEvent::Data(&most[..1 << 20]));
    assert!(!closed);
    let (_, closed) = hogs[fit].feed(&mut lab, StreamEvent::Data(&most[1 << 20..]));
    assert!(closed);
    let why = |note: &Note| matches!(note, Note::StreamRefused { why, .. } if *why == ExchangeError::NoRoom.to_string());
    assert_eq!(lab.peers[0].notes.iter().filter(|(_, note)| why(note)).count(), 1);
    let (answer, closed) = Caller::call(&mut lab, 99).feed(&mut lab, StreamEvent::Data(&ping_bytes(b"a")));
    assert!(closed && !answer.is_empty());
    // Complete messages are released, and make room for as many again.
    for hog in &hogs[..fit] {
        let (answer, closed) = hog.feed(&mut lab, StreamEvent::Data(last));
        assert!(closed && !answer.is_empty());
    }
    let (answer, closed) = Caller::call(&mut lab, 100).feed(&mut lab, StreamEvent::Data(&bytes));
    assert!(closed && !answer.is_empty());
    assert_eq!(lab.peers[0].noted("StreamRefused"), 1);
}

#[test]
fn callers_that_fill_the_memory_do_not_keep_a_node_from_joining() {
    let mut lab = Lab::new(2, Profile::LAN);
    let bytes = longest_push_pull_bytes();
    for n in 0..3 {
        Caller::call(&mut lab, 1000 + n).feed(&mut lab, StreamEvent::Data(&bytes[..bytes.len() - 1]));
    }
    let rest = limits::STREAMS_HELD - 3 * (bytes.len() - 1);
    Caller::call(&mut lab, 1003).feed(&mut lab, StreamEvent::Data(&bytes[..rest]));
    lab.peers[0].reported.clear();
    lab.act(0, |swim, cx| swim.exchange(addr(1), Purpose::Join(1), cx));
    lab.run(secs(1));
    assert_eq!(lab.peers[0].take_reported(), ["joined b", "state state true", "Join(1) Ok(())"]);
}

#[test]
fn each_requested_push_pull_ends_in_one_report() {
    let mut lab = Lab::new(2, Profile::LAN);
    lab.peers[0].reported.clear();
    lab.peers[1].up = false;
    let asked = limits::DIALED_STREAMS as u64 + 20;
    for n in 0..asked {
        lab.act(0, |swim, cx| swim.exchange(addr(1), Purpose::Join(n), cx));
    }
    assert!(lab.peers[0].reported.is_empty());
    lab.run(secs(1));
    let refused = ExchangeError::Connect("connect: connection refused".into());
    let expected: Vec<String> =
        (0..asked).map(|n| format!("Join({n}) {:?}", Err::<(), _>(&refused))).collect();
    assert_eq!(lab.peers[0].take_reported(), expected);
}

#[test]
fn unresponsive_peer_times_out_and_a_bad_version_fails_the_join() {
    let mut lab = Lab::new(1, Profile::LAN);
    lab.peers[0].reported.clear();
    lab.peers[0].act(lab.now, |swim, cx| swim.exchange(addr(5), Purpose::Join(0), cx));
    lab.peers[0].out.clear();
    lab.run(secs(11));
    assert_eq!(lab.peers[0].take_reported(), ["Join(0) Err(ConnectTimedOut)"]);

    lab.peers[0].act(lab.now, |swim, cx| swim.exchange(addr(5), Purpose::Join(1), cx));
    lab.peers[0].out.clear();
    let id = StreamId::dialed(2);
    lab.act(0, |swim, cx| swim.on_stream(id, StreamEvent::Connected, cx));
    lab.run(secs(11));
    assert_eq!(lab.peers[0].take_reported(), ["Join(1) Err(TimedOut)"]);

    lab.peers[0].act(lab.now, |swim, cx| swim.exchange(addr(5), Purpose::Join(2), cx));
    lab.peers[0].out.clear();
    let state = push_pull_bytes(0, &[]);
    let id = StreamId::dialed(3);
    lab.act(0, |swim, cx| swim.on_stream(id, StreamEvent::Connected, cx));
    lab.act(0, |swim, cx| swim.on_stream(id, StreamEvent::Data(&state), cx));
    let reported = lab.peers[0].take_reported();
    assert!(
        reported.len() == 1 && reported[0].contains("protocol version (0) is incompatible: [1, 5]"),
        "{reported:?}"
    );
    assert_eq!(lab.state(0, "z"), None, "nothing was merged");
}

#[test]
fn periodic_exchanges_heal_what_gossip_missed() {
    let mut lab = Lab::joined(2, Profile::LAN);
    lab.datagram_passes = Box::new(|_, _| false);
    let before = lab.peers[1].noted("StreamAccepted") + lab.peers[0].noted("StreamAccepted");
    let token = Token(1);
    lab.act(0, |swim, cx| swim.update_meta(b"\xff\x81\xa1a\xa1c", token, cx));
    lab.run(secs(62));
    assert!(lab.peers[1].take_reported().contains(&"updated a".to_string()));
    assert!(lab.peers[0].take_reported().contains(&"state state false".to_string()));
    assert!(lab.peers[1].noted("StreamAccepted") + lab.peers[0].noted("StreamAccepted") > before);
}

/// A message of any node about any node; nodes and nonsense alike.
#[derive(Clone, Debug)]
enum Stimulus {
    Alive { node: u8, incarnation: u32, addr: Vec<u8>, port: u16, vsn: Vec<u8> },
    Suspect { node: u8, incarnation: u32, from: u8 },
    Dead { node: u8, incarnation: u32, from: u8 },
    Ack(u32),
    Nack(u32),
    Indirect { seq: u32, nack: bool },
    Wait(u64),
}

fn stimulus() -> impl Strategy<Value = Stimulus> {
    let incarnation = || prop_oneof![0u32..6, prop::sample::select(vec![u32::MAX - 1, u32::MAX])];
    let good_vsn =
        prop::sample::select(vec![vec![1, 5, 2, 2, 5, 5], vec![1, 5, 2, 2, 5, 4], vec![1, 5], vec![]]);
    let addr = prop::sample::select(vec![vec![10, 0, 0, 9], vec![10, 0, 0, 8], vec![0; 16], vec![1]]);
    prop_oneof![
        6 => (0u8..5, incarnation(), addr, 0u16..2, good_vsn)
            .prop_map(|(node, incarnation, addr, port, vsn)| Stimulus::Alive { node, incarnation, addr, port, vsn }),
        4 => (0u8..5, incarnation(), 0u8..5)
            .prop_map(|(node, incarnation, from)| Stimulus::Suspect { node, incarnation, from }),
        2 => (0u8..5, incarnation(), 0u8..5)
            .prop_map(|(node, incarnation, from)| Stimulus::Dead { node, incarnation, from }),
        1 => (0u32..20).prop_map(Stimulus::Ack),
        1 => (0u32..20).prop_map(Stimulus::Nack),
        1 => (any::<u32>(), any::<bool>()).prop_map(|(seq, nack)| Stimulus::Indirect { seq, nack }),
        4 => (0u64..5000).prop_map(Stimulus::Wait),
    ]
}

fn hear(lab: &mut Lab, stimulus: &Stimulus) {
    let name = |node: u8| [b'a' + node];
    match stimulus {
        Stimulus::Alive { node, incarnation, addr, port, vsn } => {
            let alive = Alive {
                incarnation: *incarnation,
                node: &name(*node),
                addr,
                port: *port,
                meta: &[0xff, *port as u8],
                vsn,
            };
            lab.message(0, &Message::Alive(alive));
        }
        Stimulus::Suspect { node, incarnation, from } => lab.message(
            0,
            &Message::Suspect(Accusation {
                incarnation: *incarnation,
                node: &name(*node),
                from: &name(*from),
            }),
        ),
        Stimulus::Dead { node, incarnation, from } => lab.message(
            0,
            &Message::Dead(Accusation { incarnation: *incarnation, node: &name(*node), from: &name(*from) }),
        ),
        Stimulus::Ack(seq) => {
            lab.message(0, &Message::Ack(Ack { seq: *seq, payload: Some(b"x"), ..Ack::default() }));
        }
        Stimulus::Nack(seq) => lab.message(0, &Message::Nack(Nack { seq: *seq })),
        Stimulus::Indirect { seq, nack } => {
            let source = Source { addr: &[10, 0, 0, 9], port: 1, node: b"x" };
            let ping =
                IndirectPing { seq: *seq, target: &[10, 0, 0, 8], port: 0, node: b"y", nack: *nack, source };
            lab.message(0, &Message::IndirectPing(ping));
        }
        Stimulus::Wait(milliseconds) => lab.run(ms(*milliseconds)),
    }
}

proptest! {
    #[test]
    fn arbitrary_messages_preserve_invariants(script in prop::collection::vec(stimulus(), 1..60), seed: u8) {
        let mut lab = Lab::new(1, Profile::LAN);
        lab.peers[0].rng = Rng::new([seed; 32]);
        let mut reported = BTreeMap::from([("a".to_string(), true)]);
        for step in &script {
            hear(&mut lab, step);
            let peer = &mut lab.peers[0];
            // Joins and departures of a name alternate. The layer above relies on that.
            for line in peer.take_reported() {
                let (what, name) = line.split_once(' ').unwrap();
                match what {
                    "joined" if name != "a" => prop_assert!(reported.insert(name.into(), true) != Some(true)),
                    "gone" => prop_assert_eq!(reported.insert(name.into(), false), Some(true)),
                    _ => {}
                }
            }
            let swim = &peer.swim;
            for (idx, entry) in swim.table().iter() {
                let name = Text::from(entry.identity.name()).to_string();
                prop_assert_eq!(swim.suspicions.contains_key(&idx), entry.state == State::Suspect);
                prop_assert_eq!(entry.state.is_live(), reported[&name]);
                prop_assert_eq!(entry.identity.versions().memberlist_max(), 5);
            }
            let live = swim.table().iter().filter(|(_, entry)| entry.state.is_live()).count();
            prop_assert_eq!(swim.live_nodes(), live);
            let me = swim.table().get(swim.table().find(b"a").unwrap());
            prop_assert_eq!((me.state, me.incarnation), (State::Alive, swim.incarnation));
            prop_assert!(swim.health_score() < 8);
            prop_assert_eq!(peer.broadcasts.nodes, swim.table().len());
        }
        // All relays end, and so does every suspicion.
        lab.run(secs(120));
        let swim = &lab.peers[0].swim;
        prop_assert!(swim.relays.is_empty());
        prop_assert_eq!(swim.live_nodes(), 1);
        prop_assert_eq!(swim.table().len(), 1, "whoever never answers is forgotten in the end");
    }
}
