//! Who waits for each request for keys or sessions, and `kv_optional`. Permissions are checked before.

use super::Store;
use crate::cx::Cx;
use crate::cx::effect::Effect;
use crate::cx::request::{KvClient, RequestId};
use crate::io::Conn;
use std::collections::BTreeMap;
use std::sync::Arc;
use villein_core::internal::store::Input;
use villein_core::internal::store::kv::{Block, Error, Found, Outcome, Query, Read, Request, limits};
use villein_core::time::Instant;

#[derive(Debug, Default)]
pub(super) struct Clients {
    last: u64,
    numbers: BTreeMap<KvClient, u64>,
    waiting: BTreeMap<u64, KvClient>,
    /// The reads that wait for a store to exist, by their ends.
    deferred: BTreeMap<(Instant, u64), Read>,
}

impl Clients {
    pub(super) fn finish(&mut self, number: u64, outcome: Outcome, cx: &mut Cx<'_>) {
        if let Some(client) = self.waiting.remove(&number) {
            self.numbers.remove(&client);
            cx.emit(Effect::StoreAnswered(client, outcome));
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.deferred.first_key_value().map(|((until, _), _)| *until)
    }
}

impl Store {
    pub(super) fn ask(&mut self, client: KvClient, request: Option<Request>, cx: &mut Cx<'_>) {
        if let Some(number) = self.clients.numbers.remove(&client) {
            self.clients.waiting.remove(&number);
            self.clients.deferred.retain(|(_, other), _| *other != number);
            self.drive(Input::Cancel(number), cx);
        }
        if let Some(request) = request {
            self.clients.last += 1;
            self.clients.numbers.insert(client.clone(), self.clients.last);
            self.clients.waiting.insert(self.clients.last, client);
            debug_assert_eq!(
                self.clients.numbers.len(),
                self.clients.waiting.len(),
                "a client has one request at a time"
            );
            self.submit(self.clients.last, request, cx);
        }
    }

    fn submit(&mut self, number: u64, request: Request, cx: &mut Cx<'_>) {
        let is_absent = self.report().is_absent();
        match request {
            // The cluster that this host has not reached yet may have a store.
            _ if self.link.is_none() || is_absent && cx.stale.is_some() => {
                self.clients.finish(number, Err(Error::NotJoined), cx);
            }
            Request::Read(read @ Read { query: Query::Get(_) | Query::Names { .. }, .. }, block)
                if is_absent && cx.settings.dynamic.kv_optional =>
            {
                match block.filter(|_| self.clients.deferred.len() < limits::REQUESTS) {
                    Some(Block { index: 1.., wait }) => {
                        _ = self.clients.deferred.insert((cx.clock.now + wait, number), read);
                    }
                    _ => {
                        self.clients.finish(number, Ok(Arc::new(Found { index: 1, ..Found::default() })), cx);
                    }
                }
            }
            request => self.drive(Input::Request(number, request), cx),
        }
    }

    pub(super) fn resume_reads(&mut self, cx: &mut Cx<'_>) {
        while self.clients.deadline().is_some_and(|due| due <= cx.clock.now || !self.report().is_absent())
            && let Some(((_, number), read)) = self.clients.deferred.pop_first()
        {
            self.submit(number, Request::Read(read, None), cx);
        }
    }

    pub(super) fn on_disconnected(&mut self, conn: Conn, cx: &mut Cx<'_>) {
        let [first, last] = [0, u64::MAX].map(|seq| KvClient::Api(RequestId { conn, seq }));
        for client in
            self.clients.numbers.range(first..=last).map(|(client, _)| client.clone()).collect::<Vec<_>>()
        {
            self.ask(client, None, cx);
        }
    }
}
