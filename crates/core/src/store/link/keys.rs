//! Connects the client of keys and sessions with the replicas in the list.

use super::{Action, Cx, Link};
use crate::store::kv::{Answers, Asks, Change, Error, Output, Request, Usage, limits};
use crate::store::{Body, Envelope, Part, Role, ToReplica, encode};
use crate::text::Text;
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
        self.choose_favourite();
        self.client.begin(id, request, cx.now);
    }

    /// What may be stale is asked of this host's replica, or else of a voter that the run ID draws.
    pub(super) fn choose_favourite(&mut self) {
        let voters =
            || self.list().into_iter().flat_map(|list| &list.seats).filter(|seat| seat.role == Role::Voter);
        let drawn = self.run.checked_rem(voters().count() as u64).and_then(|at| voters().nth(at as usize));
        self.client.favourite = self.seat().or(drawn).map(|seat| seat.name.clone());
    }

    pub(super) fn on_asks(&mut self, from: Text, asks: Asks, cx: &mut Cx<'_>) {
        if self.replica().is_some() {
            self.parts.on_asks(&from, &asks);
            self.send_to_replica(ToReplica::Asks { from, asks }, cx);
        }
    }

    pub(super) fn on_part(&mut self, from: &Text, part: Part, cx: &Cx<'_>) {
        if let Some(answers) = self.parts.join(from, part) {
            self.client.on_answers(from, answers, cx.now);
        }
    }

    pub(super) fn send_answers(&mut self, to: Text, answers: Answers, cx: &mut Cx<'_>) {
        if to == self.config.name {
            return self.send(&to, Body::Answers(answers), cx);
        }
        let (pages, body) = (answers.pages(), Body::Answers(answers));
        let envelope = Envelope { from: self.config.name.clone(), version: self.version(), body };
        let bytes = encode(&envelope);
        if bytes.len() <= limits::DATAGRAM {
            return cx.out.push(Action::Send { to, bytes });
        }
        // Replicas keep their connections with each other open anyway.
        let has_seat = self.list().is_some_and(|list| list.seats.iter().any(|seat| seat.name == to));
        let parts = match &envelope.body {
            Body::Answers(answers) if !has_seat && bytes.len() <= limits::PARTS * limits::DATAGRAM => {
                self.parts.split(&envelope.from, &to, answers)
            }
            _ => None,
        };
        let messages = match parts {
            Some(parts) => parts.into_iter().map(|part| self.seal(Body::Part(part))).collect(),
            None => vec![bytes],
        };
        cx.out.push(Action::SendAnswers { to, messages, pages });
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
