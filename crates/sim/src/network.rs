//! The network: when packets arrive, and which are lost.
//!
//! A small seeded state machine of its own. It is notified of changes and of packets, and answers with their fate; it
//! carries no bytes. The invariant: each datagram draws the same amount of randomness, whatever the faults, so that
//! leaving out one fault does not change the luck of other packets.

use crate::seed::Seed;
use std::collections::BTreeMap;
use std::ops::AddAssign;
use villein_core::rng::Rng;
use villein_core::time::{Duration, Instant};

/// Number of a host in the world and in the network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub struct HostId(pub(crate) u32);

impl HostId {
    /// Index of the host, counted from 0 in the order in which hosts were added.
    #[inline]
    pub const fn index(self) -> usize {
        self.0 as usize
    }
}

/// Time that a packet takes in one direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Latency {
    /// Constant part: the delay of the cables.
    pub base: Duration,
    /// Median of the delay in queues. A tenth of all packets has nine times as much or more, and none has more than
    /// [`TAIL`] times as much.
    pub jitter: Duration,
}

/// Longest delay in queues, as a multiple of the median.
pub const TAIL: u64 = 20;

impl Latency {
    /// Hosts in one building.
    pub const LAN: Latency = Latency { base: Duration::from_micros(150), jitter: Duration::from_micros(50) };
    /// Sites on one continent.
    pub const WAN: Latency = Latency { base: Duration::from_millis(20), jitter: Duration::from_micros(500) };
    /// A constant delay, without queues.
    pub const fn exactly(base: Duration) -> Latency {
        Latency { base, jitter: Duration::ZERO }
    }

    /// Draws one delay from 32 uniform bits. Delays in queues have a heavy tail, here that of u/(1−u).
    #[inline]
    fn draw(self, bits: u32) -> Duration {
        let jitter = self.jitter.as_nanos() as u64;
        let wait = u128::from(jitter) * u128::from(bits) / ((1u128 << 32) - u128::from(bits));
        self.base + Duration::from_nanos((wait as u64).min(jitter.saturating_mul(TAIL)))
    }
}

/// A probability, in parts of 65,536.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Chance(u32);

impl Chance {
    /// Probability 0.
    pub const NEVER: Chance = Chance(0);

    /// Converts a probability of 0 to 1.
    pub fn of(share: f64) -> Chance {
        Chance((share.clamp(0.0, 1.0) * 65_536.0) as u32)
    }

    /// Returns the probability as a number of 0 to 1.
    pub fn share(self) -> f64 {
        f64::from(self.0) / 65_536.0
    }

    /// Whether the event happens, given 16 uniform bits.
    #[inline]
    const fn happens(self, bits: u16) -> bool {
        (bits as u32) < self.0
    }
}

/// Faults that can strike packets between any two hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Weather {
    /// A packet is lost. Streams send it again, and become slow.
    pub loss: Chance,
    /// A datagram arrives twice.
    pub duplication: Chance,
    /// A datagram arrives up to [`Weather::delay`] later than without this fault.
    pub reordering: Chance,
    /// Longest extra delay of a reordered datagram.
    pub delay: Duration,
    /// One bit of a datagram is flipped.
    pub corruption: Chance,
    /// Longest datagram that arrives, in bytes.
    pub mtu: usize,
    /// Streams arrive in pieces of random length, not as they were written.
    pub is_choppy: bool,
}

impl Weather {
    /// No faults.
    pub const CALM: Weather = Weather {
        loss: Chance::NEVER,
        duplication: Chance::NEVER,
        reordering: Chance::NEVER,
        delay: Duration::ZERO,
        corruption: Chance::NEVER,
        mtu: usize::MAX,
        is_choppy: false,
    };
}

/// Protocol of a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Transport {
    /// Datagrams.
    Udp,
    /// Streams.
    Tcp,
}

/// Change of the network. The `Instant` is its end. A later change of the same kind replaces it for the same hosts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Replaces the faults that can strike all packets.
    Weather(Weather),
    /// The host loses this share of what it sends and receives, in addition to the losses of the weather.
    Lossy(HostId, Loss, Instant),
    /// These hosts can reach only each other.
    Part(Vec<HostId>, Instant),
    /// Packets of the first host do not reach the second.
    Cut(HostId, HostId, Instant),
    /// Packets from the first host to the second wait, and then arrive all at once.
    Clog(HostId, HostId, Instant),
    /// A firewall drops all packets of this protocol from and to the host.
    Block(HostId, Transport, Instant),
    /// Packets from and to the host wait and then arrive all at once, while the host's timers continue. This is the
    /// slow processing of messages in the Lifeguard paper.
    Stall(HostId, Instant),
    /// Connections of the host break in the middle: each arrival of data breaks its connection with a probability of
    /// one half.
    Reset(HostId, Instant),
}

/// Share of its packets that a host loses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Loss {
    /// Share of the packets that it receives.
    pub incoming: Chance,
    /// Share of the packets that it sends.
    pub outgoing: Chance,
}

/// Connection of a host to the network. The `Instant`s are the ends of its faults.
#[derive(Clone, Copy, Debug)]
struct Port {
    zone: u16,
    /// Number of the host's partition. Only hosts of the same partition reach each other.
    part: (u32, Instant),
    loss: (Loss, Instant),
    udp_blocked: Instant,
    tcp_blocked: Instant,
    stalled: Instant,
    resetting: Instant,
}

impl Port {
    fn part(&self, now: Instant) -> u32 {
        if now < self.part.1 { self.part.0 } else { 0 }
    }

    fn loss(&self, now: Instant) -> Loss {
        if now < self.loss.1 { self.loss.0 } else { Loss::default() }
    }

    fn is_open(&self, transport: Transport, now: Instant) -> bool {
        now >= match transport {
            Transport::Udp => self.udp_blocked,
            Transport::Tcp => self.tcp_blocked,
        }
    }
}

/// Result of sending a datagram.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Fate {
    /// Arrival of the datagram, and of its duplicate.
    pub arrivals: [Option<Instant>; 2],
    /// Random bits that choose the flipped bit, if the datagram is damaged.
    pub damage: Option<u64>,
}

/// Number of packets that each fault struck.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are those of the faults")]
pub struct Strikes {
    pub lost: u64,
    pub duplicated: u64,
    pub reordered: u64,
    pub corrupted: u64,
    pub too_long: u64,
    pub cut: u64,
    pub clogged: u64,
    pub reset: u64,
}

impl AddAssign for Strikes {
    fn add_assign(&mut self, other: Strikes) {
        self.lost += other.lost;
        self.duplicated += other.duplicated;
        self.reordered += other.reordered;
        self.corrupted += other.corrupted;
        self.too_long += other.too_long;
        self.cut += other.cut;
        self.clogged += other.clogged;
        self.reset += other.reset;
    }
}

/// State of the network between all hosts.
#[derive(Debug)]
pub struct Network {
    /// Randomness that each packet draws; the same amount for each.
    luck: Rng,
    /// Randomness for the details of a fault, such as the length of a delay.
    details: Rng,
    /// Latency from each zone to each zone, row by row.
    latencies: Vec<Latency>,
    zones: usize,
    /// Loss between two zones, in addition to that of the weather.
    zone_loss: Chance,
    ports: Vec<Port>,
    weather: Weather,
    parts: u32,
    cuts: BTreeMap<(HostId, HostId), Instant>,
    clogs: BTreeMap<(HostId, HostId), Instant>,
    /// Time at which the last planned fault ends, apart from the weather.
    last_fault: Instant,
    strikes: Strikes,
}

impl Network {
    /// A network of one zone without hosts.
    pub fn new(seed: &Seed, latency: Latency) -> Network {
        Network::with_zones(seed, &[vec![latency]])
    }

    /// A network without hosts; `latencies[a][b]` is the latency from zone `a` to zone `b`.
    pub fn with_zones(seed: &Seed, latencies: &[Vec<Latency>]) -> Network {
        let zones = latencies.len();
        assert!(latencies.iter().all(|row| row.len() == zones), "a way between any two zones");
        Network {
            luck: seed.rng("network"),
            details: seed.rng("network faults"),
            latencies: latencies.concat(),
            zones,
            zone_loss: Chance::NEVER,
            ports: Vec::new(),
            weather: Weather::CALM,
            parts: 0,
            cuts: BTreeMap::new(),
            clogs: BTreeMap::new(),
            last_fault: Instant::ORIGIN,
            strikes: Strikes::default(),
        }
    }

    /// Adds a host to this zone.
    pub fn add(&mut self, zone: usize) -> HostId {
        assert!(zone < self.zones, "there are {} zones, and no zone {zone}", self.zones);
        self.ports.push(Port {
            zone: zone as u16,
            part: (0, Instant::ORIGIN),
            loss: (Loss::default(), Instant::ORIGIN),
            udp_blocked: Instant::ORIGIN,
            tcp_blocked: Instant::ORIGIN,
            stalled: Instant::ORIGIN,
            resetting: Instant::ORIGIN,
        });
        HostId(self.ports.len() as u32 - 1)
    }

    /// Applies a change.
    pub fn change(&mut self, change: &Change) {
        let until = match *change {
            Change::Weather(weather) => {
                self.weather = weather;
                return;
            }
            Change::Lossy(host, loss, until) => {
                self.ports[host.index()].loss = (loss, until);
                until
            }
            Change::Part(ref hosts, until) => {
                self.parts += 1;
                for host in hosts {
                    self.ports[host.index()].part = (self.parts, until);
                }
                until
            }
            Change::Cut(from, to, until) => {
                self.cuts.insert((from, to), until);
                until
            }
            Change::Clog(from, to, until) => {
                self.clogs.insert((from, to), until);
                until
            }
            Change::Stall(host, until) => {
                self.ports[host.index()].stalled = until;
                until
            }
            Change::Reset(host, until) => {
                self.ports[host.index()].resetting = until;
                until
            }
            Change::Block(host, transport, until) => {
                let port = &mut self.ports[host.index()];
                *(match transport {
                    Transport::Udp => &mut port.udp_blocked,
                    Transport::Tcp => &mut port.tcp_blocked,
                }) = until;
                until
            }
        };
        self.last_fault = self.last_fault.max(until);
    }

    /// Has the links between zones lose this share of their packets from now on.
    #[cfg(feature = "tools")]
    pub(crate) fn set_zone_loss(&mut self, loss: Chance) {
        self.zone_loss = loss;
    }

    /// Whether no fault is at work.
    pub fn is_calm(&self, now: Instant) -> bool {
        now >= self.last_fault && self.weather == Weather::CALM && self.zone_loss == Chance::NEVER
    }

    /// Decides when a datagram of `length` bytes arrives.
    pub fn send(&mut self, now: Instant, from: HostId, to: HostId, length: usize) -> Fate {
        let (luck, more) = (self.luck.u64(), self.luck.u64());
        let [lost, doubled, late, damaged] = pieces(luck);
        let weather = self.weather;
        if !self.is_open(now, from, to, Transport::Udp) {
            self.strikes.cut += 1;
            return Fate::default();
        }
        if length > weather.mtu {
            self.strikes.too_long += 1;
            return Fate::default();
        }
        if weather.loss.happens(lost) || self.is_lost_at_an_end(now, (from, to), more) {
            self.strikes.lost += 1;
            return Fate::default();
        }
        let way = self.latency(from, to);
        let mut arrival = self.departure(now, from, to) + way.draw((more >> 32) as u32);
        if weather.reordering.happens(late) {
            self.strikes.reordered += 1;
            arrival = arrival + self.details.duration_below(weather.delay);
        }
        let again = weather.duplication.happens(doubled).then(|| {
            self.strikes.duplicated += 1;
            arrival + way.draw(self.details.u64() as u32)
        });
        let damage = weather.corruption.happens(damaged).then(|| {
            self.strikes.corrupted += 1;
            self.details.u64()
        });
        Fate { arrivals: [Some(arrival), again], damage }
    }

    /// Decides when a piece of a stream arrives, or its opening or end, after the repetitions that losses cause. `None`
    /// if it does not get through.
    pub fn push(&mut self, now: Instant, from: HostId, to: HostId) -> Option<Instant> {
        if !self.is_open(now, from, to, Transport::Tcp) {
            self.strikes.cut += 1;
            return None;
        }
        let mut delay = Duration::ZERO;
        let mut patience = FIRST_REPETITION;
        while patience <= LAST_REPETITION {
            let (luck, more) = (self.luck.u64(), self.luck.u64());
            if !self.weather.loss.happens(luck as u16) && !self.is_lost_at_an_end(now, (from, to), more) {
                let way = self.latency(from, to).draw((more >> 32) as u32);
                return Some(self.departure(now, from, to) + delay + way);
            }
            self.strikes.lost += 1;
            delay += patience;
            patience *= 2;
        }
        None
    }

    /// Number of bytes of a stream that one read returns, of `waiting` bytes that have arrived; `None` if the
    /// connection breaks instead.
    pub fn piece(&mut self, now: Instant, from: HostId, to: HostId, waiting: usize) -> Option<usize> {
        let luck = self.luck.u64();
        let is_resetting = |host: HostId| now < self.ports[host.index()].resetting;
        if (luck >> 16) & 1 == 1 && (is_resetting(from) || is_resetting(to)) {
            self.strikes.reset += 1;
            return None;
        }
        if !self.weather.is_choppy {
            return Some(waiting.min(READ_SIZE));
        }
        // The upper bound is a random power of two, so that short pieces are as frequent as long ones.
        let most = 1usize << (luck & 15);
        Some((1 + (luck >> 32) as usize % most).min(waiting))
    }

    /// Whether packets of this protocol get through, apart from losses.
    #[inline]
    pub fn is_open(&self, now: Instant, from: HostId, to: HostId, transport: Transport) -> bool {
        let (sender, receiver) = (&self.ports[from.index()], &self.ports[to.index()]);
        now >= self.last_fault
            || (sender.part(now) == receiver.part(now)
                && sender.is_open(transport, now)
                && receiver.is_open(transport, now)
                && self.cuts.get(&(from, to)).is_none_or(|until| now >= *until))
    }

    /// Faults that can strike all packets at present.
    pub fn weather(&self) -> &Weather {
        &self.weather
    }

    /// Number of packets that each fault has struck so far.
    pub fn strikes(&self) -> Strikes {
        self.strikes
    }

    /// Latency from one host to another.
    #[inline]
    pub fn latency(&self, from: HostId, to: HostId) -> Latency {
        let zone = |host: HostId| self.ports[host.index()].zone as usize;
        self.latencies[zone(from) * self.zones + zone(to)]
    }

    /// Longest time that a packet takes between any two hosts without faults.
    pub fn longest_way(&self) -> Duration {
        let longest = |latency: &Latency| latency.base + latency.jitter * TAIL as u32;
        self.latencies.iter().map(longest).max().unwrap_or_default()
    }

    /// Whether one of the two hosts, or the link between their zones, loses the packet, given 32 uniform bits.
    #[inline]
    fn is_lost_at_an_end(&self, now: Instant, (from, to): (HostId, HostId), bits: u64) -> bool {
        let crosses_zones = || self.ports[from.index()].zone != self.ports[to.index()].zone;
        self.zone_loss.happens(bits as u16) && crosses_zones()
            || now < self.last_fault
                && (self.ports[from.index()].loss(now).outgoing.happens(bits as u16)
                    || self.ports[to.index()].loss(now).incoming.happens((bits >> 16) as u16))
    }

    /// Time at which a packet that is sent now departs: later than now if a fault holds it back.
    #[inline]
    fn departure(&mut self, now: Instant, from: HostId, to: HostId) -> Instant {
        if now >= self.last_fault {
            return now;
        }
        let clogged = self.clogs.get(&(from, to)).copied().unwrap_or(now);
        let stalled = self.ports[from.index()].stalled.max(self.ports[to.index()].stalled);
        let departure = now.max(clogged).max(stalled);
        self.strikes.clogged += u64::from(departure > now);
        departure
    }
}

/// First and last timeout after which a sender repeats a piece that was not acknowledged. These are Linux's numbers for
/// short distances and about a minute of attempts.
const FIRST_REPETITION: Duration = Duration::from_millis(200);
const LAST_REPETITION: Duration = Duration::from_secs(30);

/// Most bytes that a runtime reads from a socket at once.
const READ_SIZE: usize = 64 << 10;

#[inline]
fn pieces(bits: u64) -> [u16; 4] {
    [bits as u16, (bits >> 16) as u16, (bits >> 32) as u16, (bits >> 48) as u16]
}
