//! Connects the client of keys and sessions with the replicas in the list.

use super::{Action, Cx, Link};
use crate::store::Body;
use crate::store::kv::{Change, Error, Output, Request, Usage};
use crate::time::Instant;

impl Link {
    /// How full the store is, if its leader has just answered. A leader of release 0.5 reports an empty store.
    pub fn usage(&self, now: Instant) -> Option<Usage> {
        self.client.usage(now)
    }

    /// When a replica last answered about keys. While there are watches, one does every few seconds.
    pub fn answered_at(&self) -> Option<Instant> {
        self.client.heard_at
    }

    pub(super) fn begin_request(&mut self, id: u64, mut request: Request, cx: &mut Cx<'_>) {
        // A host that knows that there is a store waits for its list.
        if self.list().is_none() && self.allows_static_list() {
            let error = if self.unowned.is_some() { Error::NotJoined } else { Error::NoStore };
            return cx.out.push(Action::Answered(id, Err(error)));
        }
        if let Request::Write(Change::CreateSession(session)) = &mut request {
            session.id = u128::from(self.rng.u64()) << 64 | u128::from(self.rng.u64());
        }
        self.client.begin(id, request, cx.now);
    }

    pub(super) fn advance_client(&mut self, cx: &mut Cx<'_>) {
        self.client.advance(cx.now);
        for output in std::mem::take(&mut self.client.out) {
            match output {
                Output::Send(to, asks) => self.send(&to, Body::Asks(asks), cx),
                Output::SendToAll(asks) => self.send_to_leader(&Body::Asks(asks), cx),
                Output::Done(id, outcome) => cx.out.push(Action::Answered(id, outcome)),
            }
        }
    }
}
