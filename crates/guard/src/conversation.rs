//! The RPC conversation of a guard with its agent: requests become bytes, and bytes become inputs of the guard.
//!
//! Invariant: only records about the lease that was requested last reach the guard.

use super::{GuardInput, Input};
use villein_config::guard::Nanos;
use villein_config::guard::protocol::{GuardStatus, RunReport};
use villein_core::text::Text;
use villein_rpc::request::{Lock, LockState, Request, Stop};
use villein_rpc::response::{Held, LeaseRecord};
use villein_rpc::{Record, Response, Session};

/// Tolerance between the agent's and the guard's readings of the same clock.
const CLOCK_TOLERANCE: Nanos = 2_000_000_000;

/// The requests of one connection.
#[derive(Debug)]
pub struct Conversation {
    session: Session,
    /// Number of the last request that releases the lease.
    returned: u64,
    /// Numbers of the last request for the lease and of the last report of the guard's state. Records come with them.
    lease: u64,
    state: u64,
    /// Time of the request for the lease.
    asked: Nanos,
    /// Whether the agent knows `lock-state`.
    pub hears_states: bool,
}

/// Where and when a guard runs.
#[derive(Clone, Debug)]
pub struct Place {
    /// `/proc/sys/kernel/random/boot_id`
    pub boot: String,
    /// The guard's clock.
    pub now: Nanos,
}

impl Conversation {
    /// Continues a session whose handshake has been sent.
    pub fn new(session: Session) -> Conversation {
        Conversation { session, returned: 0, lease: 0, state: 0, asked: 0, hears_states: false }
    }

    /// Requests the lease.
    pub fn ask(&mut self, lock: Lock, now: Nanos) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.asked = now;
        self.lease = self.session.ask(&Request::Lock(lock), &mut bytes);
        bytes
    }

    /// Releases the lease.
    pub fn release(&mut self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.returned = self.session.ask(&Request::Stop(Stop { stop: self.lease }), &mut bytes);
        bytes
    }

    /// Reports whether this host can run the job.
    pub fn submit(&mut self, state: LockState) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.state =
            self.session.ask(&Request::LockState(LockState { lock: self.lease, ..state }), &mut bytes);
        bytes
    }

    /// Reports the status of a duty's guard, and subscribes to orders.
    pub fn report(&mut self, name: Text, status: &GuardStatus) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.session.ask(&status.request(name), &mut bytes);
        bytes
    }

    /// Reports the stage of a job's run. The agent answers with an order.
    pub fn report_run(&mut self, name: Text, report: RunReport) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.session.ask(&report.request(name), &mut bytes);
        bytes
    }

    /// Whether the agent has not answered `lock-state`.
    pub fn awaits_state(&self) -> bool {
        self.session.open().any(|seq| seq == self.state)
    }

    /// Takes bytes that the agent has sent.
    pub fn push(&mut self, bytes: &[u8]) {
        self.session.push(bytes);
    }

    /// Appends the inputs that the bytes so far hold. `Err` says how the agent has broken the protocol.
    pub fn read(&mut self, place: &Place, inputs: &mut Vec<GuardInput>) -> Result<(), &'static str> {
        while let Some((seq, response)) =
            self.session.response().map_err(|_| "it sent an invalid response")?
        {
            let input = match response {
                Response::Record(Record::Log(order)) => {
                    // An order of a later release is ignored.
                    if let Ok(order) = serde_json::from_slice(&order) {
                        inputs.push(GuardInput::Order(order));
                    }
                    continue;
                }
                Response::Record(Record::Lease(LeaseRecord::Held(held))) if seq == self.lease => {
                    self.hears_states |= !held.boot.is_empty();
                    // Deadlines on another host's clock mean nothing here.
                    match remote_reason(&held, place, self.asked) {
                        Some(why) => Input::Lease(LeaseRecord::Quit(why.into())),
                        None => Input::Lease(LeaseRecord::Held(held)),
                    }
                }
                Response::Record(Record::Lease(record)) if self.is_current(seq, &record) => {
                    Input::Lease(record)
                }
                // A retry would get the same error.
                Response::Answer(error) if seq == self.lease && !error.is_empty() => {
                    Input::Lease(LeaseRecord::Quit(villein_rpc::voters::reworded(&error).into()))
                }
                Response::Answer(_) if seq == self.returned => Input::Returned,
                // Records of an earlier lease may still be under way.
                _ => continue,
            };
            inputs.push(input.into());
        }
        Ok(())
    }

    /// Whether a record is about the current request, or is an order to the guard itself, which needs no request.
    fn is_current(&self, seq: u64, record: &LeaseRecord) -> bool {
        let is_order = matches!(record, LeaseRecord::Quit(_) | LeaseRecord::Ended);
        seq == self.lease || (seq == self.state && is_order)
    }
}

/// Why the agent that has got this lease is on another host, if it is: a tunnel leads there. `asked` is the time of the
/// request for the lease. Agents of release 0.2.0 report neither boot nor clock.
fn remote_reason(held: &Held, place: &Place, asked: Nanos) -> Option<String> {
    let is_near = (asked.saturating_sub(CLOCK_TOLERANCE)..=place.now + CLOCK_TOLERANCE).contains(&held.clock);
    let what = match () {
        () if held.boot.is_empty() => return None,
        () if held.boot.as_bytes() != place.boot.as_bytes() => "is on another host",
        () if !is_near => "has a different clock (CLOCK_BOOTTIME)",
        () => return None,
    };
    Some(format!("the agent {what}, but leases are timed by the clock of the agent's host"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_is_valid_only_on_the_host_of_its_agent() {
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
