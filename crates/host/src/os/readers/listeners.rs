//! Finds out whether an HAProxy process still has its listening sockets.
//!
//! The kernel's tables of sockets are costly on a busy host, so they are read once for a process, and later looks only check
//! its descriptors. Invariant: a listener counts until it is closed, also while HAProxy pauses it to let a successor bind.

use super::procfs;
use super::table::Candidate;
use crate::limits;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read};
use std::path::PathBuf;
use std::time::Instant;
use villein_model::io::processes::{Gap, ProcessId};

/// Linux chooses ports from here on for sockets that only send, such as those for syslog and DNS.
const FIRST_EPHEMERAL_PORT: u16 = 32_768;

/// What a process listens on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sockets {
    /// TCP or Unix sockets.
    Streams,
    /// Only UDP ports, as for QUIC. It keeps these while it drains.
    Datagrams,
    None,
}

#[derive(Debug, Default)]
pub(super) struct Listeners(BTreeMap<ProcessId, State>);

#[derive(Debug)]
enum State {
    Listening(Vec<Descriptor>),
    /// It has had listeners. A process that has stopped never listens again.
    Closed,
    /// It has not been seen to listen: it starts, drains, is paused, or has only UDP ports.
    Unseen {
        sockets: Sockets,
        at: Instant,
        was_busy: bool,
    },
}

#[derive(Clone, Copy, Debug)]
struct Descriptor {
    number: u32,
    socket: u64,
}

impl Listeners {
    pub(super) fn retain(&mut self, living: &BTreeSet<ProcessId>) {
        self.0.retain(|id, _| living.contains(id));
    }

    /// `is_busy` says whether its master loads. The end of a load is when listeners appear or resume.
    pub(super) fn of(
        &mut self,
        process: &Candidate,
        is_busy: bool,
        tables: &mut Tables,
    ) -> Result<Sockets, Gap> {
        let id = process.id;
        let has_listened = match self.0.get(&id) {
            Some(State::Closed) => return Ok(Sockets::None),
            Some(State::Listening(descriptors)) => {
                for descriptor in descriptors {
                    if socket_at(id, descriptor.number)? == Some(descriptor.socket) {
                        return Ok(Sockets::Streams);
                    }
                }
                true
            }
            Some(&State::Unseen { sockets, at, was_busy })
                if was_busy == is_busy
                    && process.age > limits::LISTENER_START
                    && at.elapsed() < limits::LISTENER_RECHECK =>
            {
                return Ok(sockets);
            }
            Some(State::Unseen { .. }) | None => false,
        };

        // The first kind of listener that it has is enough, until those are closed.
        let held = descriptors(id)?;
        for table in [Table::Tcp, Table::Tcp6, Table::Unix] {
            let listening = tables.select(id, table, &held)?;
            if !listening.is_empty() {
                self.0.insert(id, State::Listening(listening));
                return Ok(Sockets::Streams);
            }
        }
        if has_listened {
            self.0.insert(id, State::Closed);
            return Ok(Sockets::None);
        }

        let has_port = !tables.select(id, Table::Udp, &held)?.is_empty()
            || !tables.select(id, Table::Udp6, &held)?.is_empty();
        let sockets = if has_port { Sockets::Datagrams } else { Sockets::None };
        self.0.insert(id, State::Unseen { sockets, at: Instant::now(), was_busy: is_busy });
        Ok(sockets)
    }
}

/// The sockets among the first descriptors of a process.
fn descriptors(id: ProcessId) -> Result<Vec<Descriptor>, Gap> {
    let entries = procfs::unless_ended(id, fs::read_dir(procfs::path(id, "fd")))?;
    let mut found = Vec::new();
    for entry in entries.into_iter().flatten().take(limits::LISTENER_DESCRIPTORS) {
        let Some(entry) = procfs::unless_ended(id, entry)? else { break };
        let Some(number) = entry.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
        found.extend(socket_at(id, number)?.map(|socket| Descriptor { number, socket }));
    }
    Ok(found)
}

fn socket_at(id: ProcessId, number: u32) -> Result<Option<u64>, Gap> {
    let target = procfs::link(id, &format!("fd/{number}"))?;
    Ok(target.and_then(|target| target.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok()))
}

/// The inodes of the listening sockets in the tables that one look has read, by network namespace.
#[derive(Debug, Default)]
pub(super) struct Tables(BTreeMap<(PathBuf, Table), BTreeSet<u64>>);

impl Tables {
    /// Those of a process's descriptors that listen, according to one table.
    fn select(&mut self, id: ProcessId, table: Table, held: &[Descriptor]) -> Result<Vec<Descriptor>, Gap> {
        let Some(namespace) = procfs::link(id, "ns/net")?.filter(|_| !held.is_empty()) else {
            return Ok(Vec::new());
        };
        let listening = match self.0.entry((namespace, table)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => {
                let read = File::open(procfs::path(id, table.name())).and_then(|file| table.read(file));
                // The process has ended, or the kernel has no IPv6.
                let Some(listening) = procfs::unless_ended(id, read)? else { return Ok(Vec::new()) };
                unknown.insert(listening)
            }
        };
        Ok(held.iter().filter(|descriptor| listening.contains(&descriptor.socket)).copied().collect())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Table {
    Tcp,
    Tcp6,
    Unix,
    Udp,
    Udp6,
}

impl Table {
    fn name(self) -> &'static str {
        match self {
            Table::Tcp => "net/tcp",
            Table::Tcp6 => "net/tcp6",
            Table::Unix => "net/unix",
            Table::Udp => "net/udp",
            Table::Udp6 => "net/udp6",
        }
    }

    fn read(self, file: impl Read) -> io::Result<BTreeSet<u64>> {
        let mut listening = BTreeSet::new();
        for line in BufReader::new(file.take(limits::LISTENER_TABLE)).split(b'\n').skip(1) {
            match self.listener_in(&String::from_utf8_lossy(&line?)) {
                Some(inode) => drop(listening.insert(inode)),
                // The kernel lists the listeners before all connections.
                None if matches!(self, Table::Tcp | Table::Tcp6) => break,
                None => {}
            }
        }
        Ok(listening)
    }

    /// The inode in a row, if its socket listens. See `proc_net(5)`.
    fn listener_in(self, row: &str) -> Option<u64> {
        let field = |index| row.split_ascii_whitespace().nth(index);
        let inode = match self {
            Table::Tcp | Table::Tcp6 if field(3)? == "0A" => field(9)?,
            Table::Unix if field(3)? == "00010000" => field(6)?,
            Table::Udp | Table::Udp6 if field(3)? == "07" && port_in(field(1)?)? < FIRST_EPHEMERAL_PORT => {
                field(9)?
            }
            _ => return None,
        };
        inode.parse().ok()
    }
}

fn port_in(address: &str) -> Option<u16> {
    u16::from_str_radix(address.rsplit_once(':')?.1, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn only_listeners_are_read(inode in 1..u64::MAX, noise: Vec<u8>) {
            let inet = |port: u16, state: &str, inode: u64| {
                format!("  0: 0100007F:{port:04X} 00000000:0000 {state} 0:0 00:0 0  0  0 {inode} 1\n")
            };
            let unix = |flags: &str, inode: u64| format!("0: 2 0 {flags} 0001 01 {inode} /run/a b\n");
            for (table, rows) in [
                (Table::Tcp, inet(80, "0A", inode) + &inet(80, "01", 0)),
                (Table::Udp, inet(40_000, "07", 0) + &inet(443, "01", 0) + &inet(443, "07", inode)),
                (Table::Unix, unix("00000000", 0) + &unix("00010000", inode)),
            ] {
                let read = table.read([b"heading\n", rows.as_bytes(), &noise].concat().as_slice());
                prop_assert_eq!(read.ok(), Some(BTreeSet::from([inode])));
            }
        }
    }
}
