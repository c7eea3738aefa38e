//! The guard's connection to the agent. Nothing here waits, because a guard that waits ends nothing in time.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::os::fd::{AsFd, BorrowedFd};

use villein_agent::internal::features::duties::guard::{Input, Nanos};
use villein_rpc::request::{Lock, LockState, Request, Stop};
use villein_rpc::response::{Held, LeaseRecord};
use villein_rpc::{Client, Record, Response, Session};

/// Difference between two readings of one clock that is no reason to doubt.
const CLOCKS: Nanos = 2_000_000_000;

/// A connection, with the lease that was asked for last.
#[derive(Debug)]
pub(super) struct Link {
    socket: TcpStream,
    session: Session,
    /// Number of the last request that gives the lease back.
    returned: u64,
    /// Numbers of the last request for the lease and of the last word about the guard. Records come with them.
    lease: u64,
    state: u64,
    /// Time of the request for the lease.
    asked: Nanos,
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
        let (socket, session) = client.into_session();
        // A Unix socket has no such addresses, and always leads to this host.
        if let (Ok(there), Ok(here)) = (socket.peer_addr(), socket.local_addr())
            && there.ip() != here.ip()
            && !there.ip().to_canonical().is_loopback()
        {
            return Err(format!(
                "The agent at {there} is on another host. A lease needs the agent of this host, whose clock it is measured with."
            ));
        }
        socket.set_nonblocking(true).map_err(|error| villein_host::internal::os_words(&error))?;
        Ok(Link { socket, session, returned: 0, lease: 0, state: 0, asked: 0, hears_states: false })
    }

    pub(super) fn ask(&mut self, lock: Lock, now: Nanos) -> Result<(), String> {
        self.asked = now;
        self.lease = self.send(&Request::Lock(lock))?;
        Ok(())
    }

    pub(super) fn release(&mut self) -> Result<(), String> {
        self.returned = self.send(&Request::Stop(Stop { stop: self.lease }))?;
        Ok(())
    }

    pub(super) fn submit(&mut self, state: LockState) -> Result<(), String> {
        self.state = self.send(&Request::LockState(LockState { lock: self.lease, ..state }))?;
        Ok(())
    }

    /// Whether the agent has not answered to `lock-state`.
    pub(super) fn awaits_state(&self) -> bool {
        self.session.open().any(|seq| seq == self.state)
    }

    fn send(&mut self, request: &Request) -> Result<u64, String> {
        let mut bytes = Vec::new();
        let seq = self.session.ask(request, &mut bytes);
        // The few requests of a guard always fit into the socket, unless the agent reads nothing.
        self.socket.write_all(&bytes).map_err(|error| lost(&villein_host::internal::os_words(&error)))?;
        Ok(seq)
    }

    /// Reads all that has arrived. `Err` is the reason for the end of the connection, and may come with last records.
    pub(super) fn hear(&mut self, place: &mut Place) -> (Vec<Input>, Result<(), String>) {
        let mut chunk = [0; 16 << 10];
        let mut heard = Vec::new();
        let end = loop {
            match self.socket.read(&mut chunk) {
                Ok(0) => break Err(lost("it has closed the connection")),
                Ok(length) => self.session.push(&chunk[..length]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break Ok(()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => break Err(lost(&villein_host::internal::os_words(&error))),
            }
        };
        // The guard may have stood still before it read. With an earlier time, the agent's clock would seem to be ahead.
        place.now = super::guard::now();
        let understood = self.understand(place, &mut heard);
        (heard, understood.and(end))
    }

    fn understand(&mut self, place: &Place, heard: &mut Vec<Input>) -> Result<(), String> {
        while let Some((seq, response)) =
            self.session.response().map_err(|_| lost("it says something that is no answer"))?
        {
            heard.push(match response {
                Response::Record(Record::Lease(LeaseRecord::Held(held))) if seq == self.lease => {
                    self.hears_states |= !held.boot.is_empty();
                    let doubt = remote_reason(&held, place, self.asked);
                    Input::Lease(doubt.map_or(LeaseRecord::Held(held), |why| LeaseRecord::Quit(why.into())))
                }
                Response::Record(Record::Lease(record))
                    if seq == self.lease
                        || seq == self.state
                            && matches!(record, LeaseRecord::Quit(_) | LeaseRecord::Ended) =>
                {
                    Input::Lease(record)
                }
                // It would say the same again.
                Response::Answer(error) if seq == self.lease && !error.is_empty() => {
                    Input::Lease(LeaseRecord::Quit(error))
                }
                Response::Answer(_) if seq == self.returned => Input::Returned,
                // Records of an earlier lease may still be under way.
                _ => continue,
            });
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
fn remote_reason(held: &Held, place: &Place, asked: Nanos) -> Option<String> {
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
        assert_eq!(remote_reason(&held("", 0), &place, 90 * second), None);
        for clock in [89, 95, 101] {
            assert_eq!(remote_reason(&held("b1", clock), &place, 90 * second), None, "{clock}");
        }
        assert!(
            remote_reason(&held("b2", 100), &place, 90 * second)
                .is_some_and(|why| why.contains("another host"))
        );
        for clock in [0, 87, 103] {
            assert!(remote_reason(&held("b1", clock), &place, 90 * second).is_some(), "{clock}");
        }
    }
}
