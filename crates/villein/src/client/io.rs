//! What all parts of the client share: the time, the connection, and the tasks that wait.

use super::Id;
use crate::error::Error;
use std::collections::BTreeMap;
use std::task::Waker;
use std::time::Duration;
use villein_rpc::Request;
use villein_rpc::session::Session;

/// Who gets the reply to a request, and the records that follow it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Nobody,
    /// A step of the greeting whose reply only has to succeed.
    Greeting,
    Stats,
    Watch,
    State,
    Leaders,
    Keys(Id),
    /// The last request before the connection closes.
    Farewell,
    Reply(Id),
    Query(Id),
    Lease(Id),
    Service(Id),
    Register(Id),
}

#[derive(Debug, Default)]
pub(crate) struct Io {
    /// The reading of the clock of leases.
    pub(crate) now: Duration,
    pub(super) session: Session,
    /// By the numbers of the requests on the present connection.
    pub(super) purposes: BTreeMap<u64, Purpose>,
    pub(super) output: Vec<u8>,
    /// Whether the agent has accepted the present connection.
    pub(super) is_ready: bool,
    /// The error for all use of keys, if it belongs to another user.
    pub(super) untrusted: Option<Error>,
    parked: BTreeMap<Id, Vec<Waker>>,
    pub(super) woken: Vec<Waker>,
    /// Whether the driver has something new to do.
    pub(super) has_work: bool,
    /// Lines for the log, and whether each is a warning.
    pub(super) log: Vec<(bool, String)>,
}

impl Io {
    /// Returns the number of the request.
    pub(super) fn send(&mut self, request: &Request, purpose: Purpose) -> u64 {
        let seq = self.session.ask(request, &mut self.output);
        self.purposes.insert(seq, purpose);
        self.has_work = true;
        seq
    }

    /// Forgets the connection, and returns the requests that were open on it.
    pub(super) fn disconnect(&mut self) -> Vec<Purpose> {
        (self.session, self.output, self.is_ready) = (Session::default(), Vec::new(), false);
        std::mem::take(&mut self.purposes).into_values().collect()
    }

    /// Has a task woken at the next change of what this ID stands for.
    pub(crate) fn park(&mut self, id: Id, waker: &Waker) {
        let parked = self.parked.entry(id).or_default();
        if !parked.iter().any(|known| known.will_wake(waker)) {
            parked.push(waker.clone());
        }
    }

    pub(super) fn wake(&mut self, id: Id) {
        self.woken.extend(self.parked.remove(&id).into_iter().flatten());
    }

    pub(super) fn wake_all(&mut self) {
        self.woken.extend(std::mem::take(&mut self.parked).into_values().flatten());
    }
}

/// The body of a reply, or its error.
pub(super) type Reply = Result<Vec<u8>, Error>;
