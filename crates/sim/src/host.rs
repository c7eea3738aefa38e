//! One simulated host: a process that starts and ends, and the state that outlives it.

use crate::disk::Disk;
use crate::network::HostId;
use crate::world::{Return, Scheduled};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use villein_core::Node;
use villein_core::command::CommandId;
use villein_core::config::Config;
use villein_core::member::WireAddr;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

/// Gossip port of all nodes.
const PORT: u16 = 7946;

/// Bytes that the kernel holds for a process that does not read its UDP socket (Linux: `rmem_default`), and the bytes
/// that it counts for each packet in addition to the payload.
const RECEIVE_BUFFER: usize = 212_992;
const PACKET_COST: usize = 768;

/// Deviation of a host's clock from the world's, in microseconds per second. A positive one is fast.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Drift(pub i32);

impl Drift {
    const MILLION: i128 = 1_000_000;

    /// Time on the host's clock at a time of the world.
    #[inline]
    pub fn local(self, world: Instant) -> Instant {
        if self.0 == 0 {
            return world;
        }
        let nanos = i128::from(world.as_nanos());
        Instant::from_nanos((nanos + nanos * i128::from(self.0) / Self::MILLION) as u64)
    }

    /// First time of the world at which the host's clock shows `local`.
    #[inline]
    pub fn world(self, local: Instant) -> Instant {
        if self.0 == 0 || local == Instant::NEVER {
            return local;
        }
        let nanos = i128::from(local.as_nanos()) * Self::MILLION / (Self::MILLION + i128::from(self.0));
        let mut world = Instant::from_nanos(nanos as u64);
        while self.local(world) < local {
            world = world + Duration::from_nanos(1);
        }
        world
    }
}

/// A host, its disk and its process.
#[derive(Debug)]
#[repr(C, align(64))] // the fields that each input needs come first, close together
pub struct Host {
    pub(crate) node: Option<Box<Node>>,
    pub(crate) drift: Drift,
    pub(crate) is_paused: bool,
    /// Whether the power is off, so that not even the kernel answers.
    pub(crate) is_dark: bool,
    /// Boxed, so that the fields that each input needs lie close together for thousands of hosts.
    pub(crate) config: Box<Config>,
    pub(crate) disk: Disk,
    /// Time at which the present process started, or the last one ended.
    pub(crate) since: Instant,
    /// Agenda entries that wait until the process continues.
    pub(crate) held: Vec<Scheduled>,
    pub(crate) held_bytes: usize,
    pub(crate) accepted: u64,
    /// Leave command of the operator; the process ends when the node has answered it.
    pub(crate) leave: Option<CommandId>,
    /// Command with which the process has announced that it comes back, and what follows it.
    pub(crate) returns: Option<(CommandId, Return)>,
}

impl Host {
    pub(crate) fn new(config: Config, drift: Drift) -> Host {
        Host {
            config: Box::new(config),
            node: None,
            disk: Disk::default(),
            drift,
            since: Instant::ORIGIN,
            is_paused: false,
            is_dark: false,
            held: Vec::new(),
            held_bytes: 0,
            accepted: 0,
            leave: None,
            returns: None,
        }
    }

    /// Node of this host, if its process runs.
    pub fn node(&self) -> Option<&Node> {
        self.node.as_deref()
    }

    /// Name of the host's node.
    pub fn name(&self) -> &Text {
        &self.config.name
    }

    /// Configuration with which the next process starts.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Disk of the host, which holds the node's snapshot.
    pub fn disk(&self) -> &Disk {
        &self.disk
    }

    /// Whether the process is suspended.
    pub fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// Whether the process runs and is not suspended.
    pub fn is_well(&self) -> bool {
        self.node.is_some() && !self.is_paused
    }

    /// Whether an operator has told the process to leave, or to end for a while.
    pub fn is_leaving(&self) -> bool {
        self.leave.is_some() || self.returns.is_some()
    }

    /// Time at which the present process started, or the last one ended.
    pub fn since(&self) -> Instant {
        self.since
    }

    /// Keeps an entry for a paused process. The kernel's buffer for datagrams is bounded; when it is full, they are
    /// dropped.
    pub(crate) fn hold(&mut self, scheduled: Scheduled) {
        if let Scheduled::Datagram { bytes, .. } = &scheduled {
            let cost = bytes.len() + PACKET_COST;
            if self.held_bytes + cost > RECEIVE_BUFFER {
                return;
            }
            self.held_bytes += cost;
        }
        self.held.push(scheduled);
    }
}

/// Gossip address of a host.
#[inline]
pub fn addr(host: HostId) -> SocketAddr {
    let [_, a, b, c] = (host.0 + 1).to_be_bytes();
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, a, b, c)), PORT)
}

/// Host with this gossip address. It may not exist in the world.
#[inline]
pub(crate) fn at(addr: SocketAddr) -> Option<HostId> {
    let IpAddr::V4(ip) = addr.ip() else { return None };
    let [ten, a, b, c] = ip.octets();
    let number = u32::from_be_bytes([0, a, b, c]);
    (ten == 10 && addr.port() == PORT && number > 0).then(|| HostId(number - 1))
}

/// The agent's defaults for a node of this name on this host. Only its name is never safe from a vote: the rules about
/// agreement assume that one node of each name is left.
pub(crate) fn config(host: HostId, name: &str) -> Config {
    let config = Config::new(name.into(), WireAddr::from_ip(addr(host).ip()), PORT);
    Config { name_tenure: std::time::Duration::MAX, ..config }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn drifting_clock_reaches_deadline_when_due(ppm in -100_000i32..100_000, nanos in 0u64..1 << 50) {
            let (drift, local) = (Drift(ppm), Instant::from_nanos(nanos));
            let world = drift.world(local);
            prop_assert!(drift.local(world) >= local);
            let before = Instant::from_nanos(world.as_nanos().saturating_sub(2));
            prop_assert!(world.as_nanos() < 2 || drift.local(before) < local || drift.local(before) == drift.local(world));
        }

        #[test]
        fn address_identifies_host(number in 0u32..(1 << 24) - 1) {
            prop_assert_eq!(at(addr(HostId(number))), Some(HostId(number)));
        }
    }
}
