//! The guard's connection to the agent. Nothing here waits, because a guard that waits ends nothing in time.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::os::fd::{AsFd, BorrowedFd};

use villein_agent::guard::{Input, Nanos};
use villein_rpc::request::{Lock, LockState, Request, Stop};
use villein_rpc::response::{Held, LeaseRecord};
use villein_rpc::{Client, Objects, Record, ResponseHeader};

/// Difference between two readings of one clock that is no reason to doubt.
const CLOCKS: Nanos = 2_000_000_000;

/// A request that the agent has not answered yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Awaited {
    Lease,
    Return,
    State,
}

/// A connection, with the lease that was asked for last.
#[derive(Debug)]
pub(super) struct Link {
    socket: TcpStream,
    objects: Objects,
    /// Number of the last request.
    seq: u64,
    awaited: BTreeMap<u64, Awaited>,
    /// Numbers of the last request for the lease and of the last word about the guard. Records come with them.
    lease: u64,
    state: u64,
    /// Time of the request for the lease.
    asked: Nanos,
    /// Number of a header whose record has not arrived yet.
    record_of: Option<u64>,
    /// Whether the agent knows `lock-state`.
    pub(super) hears_states: bool,
}

/// Where a guard runs.
#[derive(Clone, Debug)]
pub(super) struct Place {
    /// `/proc/sys/kernel/random/boot_id`
    pub(super) boot: String,
    pub(super) now: Nanos,
}

impl Link {
    /// Takes over the connection of a client. `Err` tells a person why it is of no use.
    pub(super) fn new(client: Client) -> Result<Link, String> {
        let (socket, objects, seq) = client.into_parts();
        // A Unix socket has no such addresses, and always leads to this host.
        if let (Ok(there), Ok(here)) = (socket.peer_addr(), socket.local_addr())
            && there.ip() != here.ip()
            && !there.ip().to_canonical().is_loopback()
        {
            return Err(format!(
                "The agent at {there} is on another host. A lease needs the agent of this host, whose clock it is measured with."
            ));
        }
        socket.set_nonblocking(true).map_err(|error| villein_host::os_words(&error))?;
        Ok(Link {
            socket,
            objects,
            seq,
            awaited: BTreeMap::new(),
            lease: 0,
            state: 0,
            asked: 0,
            record_of: None,
            hears_states: false,
        })
    }

    pub(super) fn ask(&mut self, lock: Lock, now: Nanos) -> Result<(), String> {
        self.asked = now;
        self.lease = self.send(&Request::Lock(lock), Awaited::Lease)?;
        Ok(())
    }

    pub(super) fn give_back(&mut self) -> Result<(), String> {
        self.send(&Request::Stop(Stop { stop: self.lease }), Awaited::Return).map(drop)
    }

    pub(super) fn tell(&mut self, state: LockState) -> Result<(), String> {
        self.state =
            self.send(&Request::LockState(LockState { lock: self.lease, ..state }), Awaited::State)?;
        Ok(())
    }

    /// Whether the agent has not answered to `lock-state`.
    pub(super) fn awaits_state(&self) -> bool {
        self.awaited.values().any(|awaited| *awaited == Awaited::State)
    }

    fn send(&mut self, request: &Request, answer: Awaited) -> Result<u64, String> {
        self.seq += 1;
        let mut bytes = Vec::new();
        request.encode(self.seq, &mut bytes);
        // The few requests of a guard always fit into the socket, unless the agent reads nothing.
        self.socket.write_all(&bytes).map_err(|error| lost(&villein_host::os_words(&error)))?;
        self.awaited.insert(self.seq, answer);
        Ok(self.seq)
    }

    /// Reads all that has arrived. `Err` is the reason for the end of the connection, and may come with last records.
    pub(super) fn hear(&mut self, place: &mut Place) -> (Vec<Input>, Result<(), String>) {
        let mut chunk = [0; 16 << 10];
        let mut heard = Vec::new();
        let end = loop {
            match self.socket.read(&mut chunk) {
                Ok(0) => break Err(lost("it has closed the connection")),
                Ok(length) => self.objects.push(&chunk[..length]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break Ok(()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => break Err(lost(&villein_host::os_words(&error))),
            }
        };
        // The guard may have stood still before it read. With an earlier time, the agent's clock would seem to be ahead.
        place.now = super::guard::now();
        let understood = self.understand(place, &mut heard);
        (heard, understood.and(end))
    }

    fn understand(&mut self, place: &Place, heard: &mut Vec<Input>) -> Result<(), String> {
        let odd = || lost("it says something that is no answer");
        while let Some(object) = self.objects.next_object().map_err(|_| odd())? {
            if let Some(seq) = self.record_of.take() {
                match Record::decode(object).map_err(|_| odd())? {
                    Record::Lease(LeaseRecord::Held(held)) if seq == self.lease => {
                        self.hears_states |= !held.boot.is_empty();
                        let record = match doubt(&held, place, self.asked) {
                            Some(why) => LeaseRecord::Quit(why.into()),
                            None => LeaseRecord::Held(held),
                        };
                        heard.push(Input::Lease(record));
                    }
                    Record::Lease(record) if seq == self.lease => heard.push(Input::Lease(record)),
                    Record::Lease(record @ (LeaseRecord::Quit(_) | LeaseRecord::Ended))
                        if seq == self.state =>
                    {
                        heard.push(Input::Lease(record));
                    }
                    _ => {}
                }
                continue;
            }
            let ResponseHeader { seq, error } = ResponseHeader::decode(object).map_err(|_| odd())?;
            match self.awaited.remove(&seq) {
                // It would say the same again.
                Some(Awaited::Lease) if !error.is_empty() => {
                    heard.push(Input::Lease(LeaseRecord::Quit(error)));
                }
                Some(Awaited::Lease | Awaited::State) => {}
                Some(Awaited::Return) => heard.push(Input::Returned),
                // Records of an earlier lease may still be under way.
                None => self.record_of = Some(seq),
            }
        }
        Ok(())
    }
}

impl AsFd for Link {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

fn lost(why: &str) -> String {
    format!("The agent of this host is gone: {why}.")
}

/// Why the agent that has got this lease is on another host, if it is: a tunnel leads there. `asked` is the time of the
/// request for the lease. Agents of release 0.2.0 tell neither boot nor clock.
fn doubt(held: &Held, place: &Place, asked: Nanos) -> Option<String> {
    let is_near = (asked.saturating_sub(CLOCKS)..=place.now + CLOCKS).contains(&held.clock);
    let what = match () {
        () if held.boot.is_empty() => return None,
        () if held.boot.as_bytes() != place.boot.as_bytes() => "is on another host",
        () if !is_near => "has another clock (CLOCK_BOOTTIME)",
        () => return None,
    };
    Some(format!("the agent {what}, and a lease is measured with the clock of the agent's host"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_counts_only_on_the_host_of_its_agent() {
        let second = 1_000_000_000;
        let place = Place { boot: "b1".to_owned(), now: 100 * second };
        let held = |boot: &str, clock| Held { boot: boot.into(), clock: clock * second, ..Held::default() };
        assert_eq!(doubt(&held("", 0), &place, 90 * second), None);
        for clock in [89, 95, 101] {
            assert_eq!(doubt(&held("b1", clock), &place, 90 * second), None, "{clock}");
        }
        assert!(doubt(&held("b2", 100), &place, 90 * second).is_some_and(|why| why.contains("another host")));
        for clock in [0, 87, 103] {
            assert!(doubt(&held("b1", clock), &place, 90 * second).is_some(), "{clock}");
        }
    }
}
