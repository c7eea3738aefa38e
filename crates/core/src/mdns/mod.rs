//! Discovery of peers on the local network by multicast DNS (gossip.md 16).
//!
//! [`Mdns`] is a small state machine with the same interface as the node. It asks both multicast groups for hosts with
//! the service `_serf_NAME._tcp.local.`, answers the queries of others, and reports the hosts that it finds. It does
//! not join them, knows nothing about members, and opens no sockets. The driver has two sockets for each address
//! family: one is bound to port 5353 and is a member of the group, and one has a port that the system chooses
//! ([`Via`]).
//!
//! Invariant: only hosts that announce exactly this service are reported. Each is reported at most once per poll, and
//! less and less often the longer it keeps answering.

mod hosts;
mod service;
mod writer;

use crate::rng::Rng;
use crate::text::Text;
use crate::time::{Duration, Instant};
use hosts::{Heard, Hosts};
use serde::{Deserialize, Serialize};
use service::{Message, Service};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// Destination of queries over IPv4.
pub const GROUP_V4: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(224, 0, 0, 251)), 5353);
/// Destination of queries over IPv6. The driver's socket decides on the interface.
pub const GROUP_V6: SocketAddr =
    SocketAddr::new(IpAddr::V6(Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 0xfb)), 5353);

const POLL_INTERVAL: Duration = Duration::from_mins(1);
/// Time after a query in which answers are accepted.
const QUERY_WINDOW: Duration = Duration::from_secs(1);
/// Time without a new host after which the hosts found so far are reported together.
const QUIET_INTERVAL: Duration = Duration::from_millis(100);

/// Announced service, and address families for queries.
#[derive(Clone, Debug)]
pub struct Config {
    /// Name D in `_serf_D._tcp.local.`; dots separate labels. It is cut to the limits of DNS.
    pub discovery: Text,
    /// Name of this node, which is the instance of the service; dots separate labels. It is cut to the limits of DNS.
    /// This does no harm, because peers learn the full name by gossip.
    pub node: Text,
    /// Name of this machine, without `.local`.
    pub host: Text,
    /// Advertised address.
    pub addr: IpAddr,
    /// Advertised port.
    pub port: u16,
    /// Whether to ask over IPv4.
    pub ipv4: bool,
    /// Whether to ask over IPv6.
    pub ipv6: bool,
}

/// One of the driver's two sockets for an address family. The family is that of the remote address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Via {
    /// Socket that is bound to port 5353 and is a member of the group. It receives queries and sends answers.
    Group,
    /// Socket with any port. It sends queries and receives answers.
    Query,
}

/// Event that the driver reports.
#[derive(Clone, Copy, Debug)]
pub enum Input<'a> {
    /// The deadline has probably been reached.
    Tick,
    /// A datagram arrived.
    Packet {
        /// Socket on which it arrived.
        via: Via,
        /// Source address.
        from: SocketAddr,
        /// Content of the datagram.
        bytes: &'a [u8],
    },
    /// A datagram could not be sent, or the socket does not exist. The other address family continues, and this one is
    /// tried again with the next poll.
    Failed {
        /// Socket that failed.
        via: Via,
        /// Destination of the datagram.
        to: SocketAddr,
        /// Error text of the operating system.
        reason: &'a str,
    },
}

/// Task for the driver.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Send a datagram.
    Send {
        /// Socket that sends it.
        via: Via,
        /// Destination address.
        to: SocketAddr,
        /// Content of the datagram.
        bytes: Vec<u8>,
    },
    /// These hosts offer the service; there is at least one. The driver joins those that are not members, all together.
    /// A host that keeps answering is reported again after 1, 2, 4, … and finally every 64 polls, whether or not it was
    /// joined. A host that has not answered for some polls counts as new when it returns.
    Found(Vec<SocketAddr>),
    /// Message for the log.
    Note(Note),
}

/// Message for the log. There is at most one of each kind per poll.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Note {
    /// Number of datagrams since the last poll that were not DNS or could not be read.
    BadPackets(u64),
    /// Number of answers since the last poll that were ignored, because too many hosts are known.
    TooManyHosts(u64),
    /// A socket does not work. This is reported once for each socket.
    Failed {
        /// Socket that failed.
        via: Via,
        /// Destination of the datagram.
        to: SocketAddr,
        /// Error text of the operating system.
        reason: String,
    },
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Note::BadPackets(count) => write!(f, "Ignored {count} malformed packets"),
            Note::TooManyHosts(count) => write!(f, "Ignored {count} responses: too many hosts"),
            Note::Failed { via: Via::Query, to, reason } => {
                write!(f, "Failed to poll for new hosts: cannot send to {to}: {reason}")
            }
            Note::Failed { via: Via::Group, to, reason } => {
                write!(f, "Failed to respond to a query: cannot send to {to}: {reason}")
            }
        }
    }
}

/// State machine for discovery.
#[derive(Debug)]
pub struct Mdns {
    service: Service,
    own: SocketAddr,
    groups: Vec<SocketAddr>,
    rng: Rng,
    hosts: Hosts,
    next_poll: Instant,
    /// End of the time in which answers are accepted.
    window_end: Instant,
    /// Hosts that were found and are not reported yet, in the order of their answers.
    found: Vec<SocketAddr>,
    /// Time at which they are reported, if there are any.
    quiet_at: Option<Instant>,
    bad_packets: u64,
    ignored_answers: u64,
    /// Sockets whose failure has been reported, each with whether it is for IPv4.
    failed: Vec<(Via, bool)>,
}

impl Mdns {
    /// Creates the state machine. Equal arguments create equal ones. The first poll is due `now`.
    pub fn new(config: &Config, seed: [u8; 32], now: Instant) -> Mdns {
        let groups = [(config.ipv4, GROUP_V4), (config.ipv6, GROUP_V6)];
        Mdns {
            service: Service::new(config),
            own: SocketAddr::new(config.addr.to_canonical(), config.port),
            groups: groups.into_iter().filter_map(|(wanted, group)| wanted.then_some(group)).collect(),
            rng: Rng::new(seed),
            hosts: Hosts::new(),
            next_poll: now,
            window_end: now,
            found: Vec::new(),
            quiet_at: None,
            bad_packets: 0,
            ignored_answers: 0,
            failed: Vec::new(),
        }
    }

    /// Announces another address of this host.
    pub fn relocate(&mut self, ip: IpAddr) {
        self.own.set_ip(ip.to_canonical());
        self.service.relocate(ip.to_canonical());
    }

    /// Handles an input, and appends the resulting actions in their order. No input makes it fail or panic.
    pub fn handle(&mut self, now: Instant, input: Input<'_>, out: &mut Vec<Action>) {
        match input {
            Input::Tick => self.tick(now, out),
            Input::Packet { via, from, bytes } => self.packet(now, via, from, bytes, out),
            Input::Failed { via, to, reason } => self.failure(via, to, reason, out),
        }
    }

    /// Time at which [`Input::Tick`] is wanted next.
    pub fn deadline(&self) -> Instant {
        self.quiet_at.map_or(self.next_poll, |quiet_at| quiet_at.min(self.next_poll))
    }

    fn tick(&mut self, now: Instant, out: &mut Vec<Action>) {
        if self.quiet_at.is_some_and(|quiet_at| quiet_at <= now) {
            self.quiet_at = None;
            out.push(Action::Found(std::mem::take(&mut self.found)));
        }
        if self.next_poll <= now {
            self.poll(now, out);
        }
    }

    fn poll(&mut self, now: Instant, out: &mut Vec<Action>) {
        self.next_poll = now + POLL_INTERVAL;
        self.window_end = now + QUERY_WINDOW;
        self.hosts.begin_poll();
        let bytes = self.service.question(self.rng.u64() as u16);
        for &to in &self.groups {
            out.push(Action::Send { via: Via::Query, to, bytes: bytes.clone() });
        }
        let bad_packets = std::mem::take(&mut self.bad_packets);
        if bad_packets > 0 {
            out.push(Action::Note(Note::BadPackets(bad_packets)));
        }
        let ignored_answers = std::mem::take(&mut self.ignored_answers);
        if ignored_answers > 0 {
            out.push(Action::Note(Note::TooManyHosts(ignored_answers)));
        }
    }

    fn packet(&mut self, now: Instant, via: Via, from: SocketAddr, bytes: &[u8], out: &mut Vec<Action>) {
        match self.service.read(bytes) {
            Some(Message::Answer(hosts)) => {
                for host in hosts {
                    self.hear(now, host);
                }
            }
            Some(Message::Question(answers)) => {
                // No host has a reason to send queries to a port that is not announced, so these are not answered.
                let answers = if via == Via::Group { answers } else { Vec::new() };
                out.extend(answers.into_iter().map(|bytes| Action::Send { via, to: from, bytes }));
            }
            Some(Message::Other) => {}
            None => self.bad_packets += 1,
        }
    }

    fn hear(&mut self, now: Instant, host: SocketAddr) {
        if host == self.own || now >= self.window_end {
            return;
        }
        match self.hosts.hear(host) {
            Heard::Due => {
                self.found.push(host);
                self.quiet_at = Some(now + QUIET_INTERVAL);
            }
            Heard::Known => {}
            Heard::Full => self.ignored_answers += 1,
        }
    }

    fn failure(&mut self, via: Via, to: SocketAddr, reason: &str, out: &mut Vec<Action>) {
        let socket = (via, to.is_ipv4());
        if !self.failed.contains(&socket) {
            self.failed.push(socket);
            out.push(Action::Note(Note::Failed { via, to, reason: reason.to_owned() }));
        }
    }
}

#[cfg(test)]
mod tests;
