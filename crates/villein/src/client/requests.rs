//! The side of the program: what its handles ask of the client.

use super::io::{Purpose, Reply};
use super::{Asked, Client, Id, Phase};
use crate::error::Error;
use crate::state::CloseReason;
use std::time::Duration;
use villein_rpc::Request;
use villein_rpc::instances::Register;
use villein_rpc::request::{Lock, Query, Respond};

/// An agent closes the connection at a much larger request. No valid one comes near.
const REQUEST_BYTES: usize = 1 << 20;

impl Client {
    pub(crate) fn new_id(&mut self) -> Id {
        self.last_id += 1;
        self.last_id
    }

    /// The outcome of the first connection, once there is one.
    pub(crate) fn opened(&self) -> Option<Result<(), Error>> {
        match &self.phase {
            Phase::Opening => None,
            Phase::Closed(Some(error)) => self.is_finished.then(|| Err(error.clone())),
            _ => Some(Ok(())),
        }
    }

    /// Makes the place for a reply. Returns whether the request can be sent; if not, the reply is an error.
    fn expect_reply(&mut self, id: Id, request: &Request) -> bool {
        let mut encoded = Vec::new();
        request.encode(0, &mut encoded);
        let error = match self.phase {
            _ if encoded.len() > REQUEST_BYTES => {
                Some(Error::Rejected(format!("the request is far too large: it has {} bytes", encoded.len())))
            }
            Phase::Parting(_) | Phase::Closed(_) => Some(self.state.closed()),
            _ if self.io.is_ready && matches!(request, Request::Kv(_)) => self.io.untrusted.clone(),
            _ => (!self.io.is_ready).then_some(Error::Disconnected),
        };
        let is_possible = error.is_none();
        self.replies.insert(id, error.map(Err));
        is_possible
    }

    pub(super) fn put_reply(&mut self, id: Id, reply: Reply) {
        if let Some(place @ None) = self.replies.get_mut(&id) {
            *place = Some(reply);
            self.io.wake(id);
        }
    }

    pub(crate) fn take_reply(&mut self, id: Id) -> Option<Reply> {
        self.replies.get(&id)?.as_ref()?;
        self.replies.remove(&id)?
    }

    pub(crate) fn request(&mut self, id: Id, request: &Request) {
        if self.expect_reply(id, request) {
            self.io.send(request, Purpose::Reply(id));
        }
    }

    pub(crate) fn ask(&mut self, id: Id, query: Query) {
        let request = Request::Query(query);
        if self.expect_reply(id, &request) {
            self.responses.begin(id);
            self.io.send(&request, Purpose::Query(id));
        }
    }

    pub(crate) fn respond(&mut self, id: Id, asked: &Asked, payload: Vec<u8>) {
        // On another connection, its number would mean another query.
        if asked.connection == self.connection {
            self.request(id, &Request::Respond(Respond { id: asked.id, payload: Some(payload) }));
        } else {
            self.replies.insert(id, Some(Err(Error::Disconnected)));
        }
    }

    pub(crate) fn register(&mut self, id: Id, request: Register) {
        if self.expect_reply(id, &Request::Register(request.clone())) {
            self.services.register(id, request, &mut self.io);
        }
    }

    pub(crate) fn deregister(&mut self, id: Id) {
        match self.services.withdraw(id, &mut self.io) {
            Some(request) => self.request(id, &request),
            None => drop(self.replies.insert(id, Some(Ok(Vec::new())))),
        }
    }

    pub(crate) fn acquire(&mut self, id: Id, request: Lock) {
        let closed = (!matches!(self.phase, Phase::Open)).then(|| self.state.closed());
        self.leases.request(id, request, closed, &mut self.io);
    }

    pub(crate) fn start_timer(&mut self, id: Id, duration: Duration) {
        let at = self.io.now.saturating_add(duration);
        self.timers.insert(id, at);
        self.timers_by_time.insert((at, id));
        self.io.has_work |= self.timers_by_time.first() == Some(&(at, id));
    }

    pub(crate) fn has_fired(&self, id: Id) -> bool {
        !self.timers.contains_key(&id)
    }

    pub(super) fn stop_timer(&mut self, id: Id) {
        if let Some(at) = self.timers.remove(&id) {
            self.timers_by_time.remove(&(at, id));
        }
    }

    pub(crate) fn leave(&mut self) {
        if matches!(self.phase, Phase::Opening | Phase::Open) {
            self.phase = Phase::Leaving;
            self.state.reason.get_or_insert(CloseReason::Left);
            self.leases.stop_all(&Error::Closed, &mut self.io);
        }
        self.io.has_work = true;
    }

    /// Leaves, because the program has dropped its last handle.
    pub(crate) fn abandon(&mut self) {
        self.is_abandoned = true;
        self.leave();
    }

    /// Ends whatever a handle stands for.
    pub(crate) fn forget(&mut self, id: Id) {
        self.replies.remove(&id);
        self.stop_timer(id);
        self.members.unsubscribe(id);
        self.events.unsubscribe(id);
        self.queries.unsubscribe(id);
        self.responses.forget(id);
        self.services.unwatch(id);
        self.state.unwatch(id);
        self.leaders.unwatch(id);
        self.keys.unwatch(id, &mut self.io);
        if let Some(request) = self.services.withdraw(id, &mut self.io).filter(|_| self.io.is_ready) {
            self.io.send(&request, Purpose::Nobody);
        }
        self.leases.release(id, &mut self.io);
        // A waker may own other handles, so it must not be dropped under the lock.
        self.io.wake(id);
    }
}
