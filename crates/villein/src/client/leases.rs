//! The leases that the program holds or waits for.
//!
//! Invariants: the work under a lease must stop at the time that its last renewal names, whatever the agent does, and nothing
//! takes that back. A lease is released only when its handle is dropped, or when the time that its work had to stop is over.

use super::Id;
use super::io::{Io, Purpose};
use crate::error::Error;
use crate::lease::StopReason;
use std::collections::BTreeMap;
use std::time::Duration;
use villein_rpc::Request;
use villein_rpc::request::{Lock, Resume, Stop};
use villein_rpc::response::{Held, LeaseRecord};

/// Amount by which the agent's reading of the shared clock may seem to be ahead, because it derives it from another one.
const CLOCK_TOLERANCE: Duration = Duration::from_millis(50);

#[derive(Debug, Default)]
pub(crate) struct Leases(BTreeMap<Id, Wanted>);

#[derive(Debug)]
struct Wanted {
    request: Lock,
    /// Number of its request on the present connection.
    seq: Option<u64>,
    state: State,
}

#[derive(Debug)]
enum State {
    Waiting,
    /// Another member has it, or the request has failed.
    Refused(Option<Error>),
    Held(Box<Held>),
    /// The work must have stopped at `until`.
    Stopping {
        reason: StopReason,
        token: u64,
        until: Duration,
    },
}

impl Leases {
    /// Begins to ask for a lease, unless the client is `closed`.
    pub(super) fn request(&mut self, id: Id, request: Lock, closed: Option<Error>, io: &mut Io) {
        let state = match () {
            () if closed.is_some() => State::Refused(closed),
            () if !io.is_ready && !request.wait => State::Refused(Some(Error::Disconnected)),
            () => State::Waiting,
        };
        let wanted = self.0.entry(id).or_insert(Wanted { request, seq: None, state });
        if io.is_ready {
            wanted.send(id, io);
        }
    }

    /// Asks the agent, which may be a new one, to go on with all leases.
    pub(super) fn on_connected(&mut self, io: &mut Io) {
        self.0.iter_mut().for_each(|(id, wanted)| wanted.send(*id, io));
    }

    /// The fencing token, or `None` if another member has the lease; nothing while that is open.
    pub(crate) fn outcome(&self, id: Id) -> Option<Result<Option<u64>, Error>> {
        match &self.0.get(&id)?.state {
            State::Waiting => None,
            State::Refused(error) => Some(error.clone().map_or(Ok(None), Err)),
            State::Held(held) => Some(Ok(Some(held.number))),
            State::Stopping { token, .. } => Some(Ok(Some(*token))),
        }
    }

    pub(crate) fn stop_reason(&self, id: Id) -> Option<StopReason> {
        if let State::Stopping { reason, .. } = &self.0.get(&id)?.state { Some(reason.clone()) } else { None }
    }

    pub(crate) fn remaining(&self, id: Id, now: Duration) -> Duration {
        self.0.get(&id).and_then(Wanted::until).unwrap_or(now).saturating_sub(now)
    }

    /// `boot` is the ID of this boot, if the agent may be on another host.
    pub(super) fn on_record(&mut self, id: Id, record: LeaseRecord, boot: Option<&str>, io: &mut Io) {
        let Some(wanted) = self.0.get_mut(&id) else { return };
        let is_foreign = |held: &Held| {
            boot.is_some_and(|boot| {
                held.boot != boot || Duration::from_nanos(held.clock) > io.now + CLOCK_TOLERANCE
            })
        };
        match (record, &wanted.state) {
            (_, State::Refused(_) | State::Stopping { .. }) | (LeaseRecord::Ended, _) => {}
            (LeaseRecord::Held(held), _) if is_foreign(&held) => {
                let why = "a lease needs an agent with this program's clock: use the one of this host, in the same time namespace";
                wanted.end(Error::Rejected(why.to_owned()));
            }
            (LeaseRecord::Held(new), State::Held(old)) if new.number != old.number => {
                wanted.stop(StopReason::NotRenewed);
            }
            (LeaseRecord::Held(held), State::Waiting)
                if held.until.saturating_sub(held.stop) < wanted.request.ends_in =>
            {
                let why =
                    "the voters cannot guarantee this time_to_stop: give each a writable Builder::state_dir";
                wanted.end(Error::Rejected(why.to_owned()));
            }
            (LeaseRecord::Held(held), _) => {
                // Voters that have lost their state renew without the extra time.
                let stop = held.stop.min(held.until.saturating_sub(wanted.request.ends_in));
                wanted.state = State::Held(Box::new(Held { stop, ..held }));
            }
            (LeaseRecord::Waiting(why) | LeaseRecord::Taken { waits: true, why }, _) => {
                io.log.push((false, format!("waiting for the lease '{}': {why}", wanted.request.name)));
            }
            (LeaseRecord::Taken { .. }, State::Waiting) => wanted.state = State::Refused(None),
            // The agent is stopping, and the next one is asked again.
            (LeaseRecord::End(_), State::Waiting) if wanted.request.wait => wanted.release(io),
            (LeaseRecord::Refused(why), State::Waiting) if !wanted.request.wait => {
                wanted.end(Error::NotReady(why.to_string()));
            }
            (
                LeaseRecord::Taken { why, .. }
                | LeaseRecord::Refused(why)
                | LeaseRecord::End(why)
                | LeaseRecord::Quit(why),
                _,
            ) => {
                wanted.end(Error::Rejected(why.to_string()));
            }
        }
        io.wake(id);
        self.expire(io);
    }

    /// Takes the failure of the request for a lease, or of its connection.
    pub(super) fn on_error(&mut self, id: Id, error: Error, io: &mut Io) {
        let Some(wanted) = self.0.get_mut(&id) else { return };
        wanted.seq = None;
        let goes_on = matches!(error, Error::Disconnected)
            && (wanted.request.wait || matches!(wanted.state, State::Held(_)));
        if !goes_on {
            wanted.end(error);
            io.wake(id);
        }
    }

    pub(super) fn expire(&mut self, io: &mut Io) {
        for (id, wanted) in &mut self.0 {
            if wanted.stop_time().is_some_and(|at| at <= io.now) {
                wanted.stop(StopReason::NotRenewed);
                io.wake(*id);
            }
        }
    }

    pub(super) fn deadline(&self) -> Option<Duration> {
        self.0.values().filter_map(Wanted::stop_time).min()
    }

    /// Stops all work, and fails the requests that wait.
    pub(super) fn stop_all(&mut self, error: &Error, io: &mut Io) {
        for (id, wanted) in &mut self.0 {
            if matches!(wanted.state, State::Waiting) {
                wanted.state = State::Refused(Some(error.clone()));
                wanted.release(io);
            }
            wanted.stop(StopReason::Leaving);
            io.wake(*id);
        }
    }

    /// Time at which all work must have stopped.
    pub(super) fn end_of_work(&self) -> Option<Duration> {
        self.0.values().filter_map(Wanted::until).max()
    }

    pub(super) fn release(&mut self, id: Id, io: &mut Io) {
        if let Some(mut wanted) = self.0.remove(&id) {
            wanted.release(io);
            io.has_work = true;
        }
    }

    pub(super) fn release_all(&mut self, io: &mut Io) {
        self.0.values_mut().for_each(|wanted| wanted.release(io));
    }
}

impl Wanted {
    fn send(&mut self, id: Id, io: &mut Io) {
        let resume = match &self.state {
            State::Waiting => None,
            State::Held(held) => {
                let Held { number, life, place, ballot, until, voters, .. } = Held::clone(held);
                Some(Resume { number, life, place, ballot, until, voters })
            }
            State::Refused(_) | State::Stopping { .. } => return,
        };
        self.seq = Some(io.send(&Request::Lock(Lock { resume, ..self.request.clone() }), Purpose::Lease(id)));
    }

    fn release(&mut self, io: &mut Io) {
        if let Some(seq) = self.seq.take() {
            io.purposes.remove(&seq);
            io.send(&Request::Stop(Stop { stop: seq }), Purpose::Nobody);
        }
    }

    /// Fails the request, or stops the work if the lease is held.
    fn end(&mut self, error: Error) {
        match self.state {
            State::Waiting => self.state = State::Refused(Some(error)),
            _ => self.stop(StopReason::Revoked(error.to_string())),
        }
    }

    fn stop(&mut self, reason: StopReason) {
        if let State::Held(held) = &self.state {
            self.state =
                State::Stopping { reason, token: held.number, until: Duration::from_nanos(held.until) };
        }
    }

    fn stop_time(&self) -> Option<Duration> {
        if let State::Held(held) = &self.state { Some(Duration::from_nanos(held.stop)) } else { None }
    }

    fn until(&self) -> Option<Duration> {
        match &self.state {
            State::Held(held) => Some(Duration::from_nanos(held.until)),
            State::Stopping { until, .. } => Some(*until),
            State::Waiting | State::Refused(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    fn held(stop: u64, until: u64) -> Held {
        Held { number: 7, stop: stop * SECOND, until: until * SECOND, boot: "here".into(), ..Held::default() }
    }

    /// A client that has asked for the lease with the ID 1, and has got these records.
    fn after(records: impl IntoIterator<Item = Held>) -> (Leases, Io) {
        let (mut leases, mut io) = (Leases::default(), Io::default());
        leases.request(1, Lock { wait: true, ..Lock::default() }, None, &mut io);
        for record in records {
            leases.on_record(1, LeaseRecord::Held(record), Some("here"), &mut io);
        }
        (leases, io)
    }

    #[test]
    fn late_renewal_does_not_revive_lease() {
        let (mut leases, mut io) = after([held(3, 5)]);
        io.now = Duration::from_secs(3);
        leases.expire(&mut io);
        leases.on_record(1, LeaseRecord::Held(held(6, 8)), Some("here"), &mut io);
        assert_eq!(leases.stop_reason(1), Some(StopReason::NotRenewed));
        assert_eq!(leases.remaining(1, io.now), Duration::from_secs(2));
    }

    #[test]
    fn lease_on_another_clock_is_refused() {
        for record in [Held { boot: "elsewhere".into(), ..held(3, 5) }, Held { clock: SECOND, ..held(3, 5) }]
        {
            assert!(matches!(after([record]).0.outcome(1), Some(Err(Error::Rejected(_)))));
        }
    }
}
