//! Who waits for each request for keys or sessions, and `kv_optional`. Permissions are checked before.
//!
//! Invariant: a request is charged to its account until it ends, also if its client has gone.

use super::allowances::{Allowances, Charge};
use super::decryption::Decryption;
use super::reserve::{self, Reserve};
use super::{Store, audit};
use crate::cx::Cx;
use crate::cx::effect::Effect;
use crate::cx::request::{KvAnswer, KvAsk, KvClient, RequestId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use villein_core::store::Input;
use villein_core::store::kv::{Block, Change, Error, Found, Limit, Outcome, Query, Read, Request, Usage};
use villein_core::time::{Instant, earliest};
use villein_model::account::Account;
use villein_model::encryption::{Decrypted, Expected, KeyFault};
use villein_model::io::Conn;

#[derive(Debug, Default)]
pub(super) struct Clients {
    last: u64,
    numbers: BTreeMap<KvClient, u64>,
    pending: BTreeMap<u64, Pending>,
    /// The reads that wait for a store to exist, by their ends.
    deferred: BTreeMap<(Instant, u64), Read>,
    /// The ends of the blocking reads that never reach the store.
    hidden: BTreeSet<(Instant, u64)>,
    allowances: Allowances,
    reserve: Reserve,
    pub(super) decryption: Decryption,
}

#[derive(Debug)]
struct Pending {
    /// `None` once it has gone.
    client: Option<KvClient>,
    charge: Charge,
    is_read: bool,
    record: Option<audit::Record>,
    /// Set if the result is to be decrypted.
    expected: Option<Expected>,
    /// A token's write that waits for its turn, or for its probe.
    unsent: Option<Change>,
    /// The most that a token's write can add to the store, once its turn has come.
    growth: Option<Usage>,
}

impl Clients {
    fn finish(&mut self, number: u64, outcome: Outcome, cx: &mut Cx<'_>) {
        let pending = self.pending.get_mut(&number).filter(|pending| pending.client.is_some());
        match (outcome, pending.and_then(|pending| pending.expected.take())) {
            // The request stays pending during a long decryption, so that it can still be cancelled.
            (Ok(found), Some(expected)) => {
                if let Some(Decrypted { found, faults }) = self.decryption.begin(number, &found, expected, cx)
                {
                    self.conclude(number, Ok(found), faults, cx);
                }
            }
            (outcome, _) => self.conclude(number, outcome, Arc::default(), cx),
        }
    }

    fn continue_decryption(&mut self, cx: &mut Cx<'_>) {
        let Some((requests, Decrypted { found, faults })) = self.decryption.step(cx) else { return };
        for number in requests {
            self.conclude(number, Ok(found.clone()), faults.clone(), cx);
        }
    }

    fn conclude(&mut self, number: u64, outcome: Outcome, faults: Arc<[KeyFault]>, cx: &mut Cx<'_>) {
        let Some(Pending { client, charge, is_read, record, growth, .. }) = self.pending.remove(&number)
        else {
            return;
        };
        let account = charge.account;
        self.allowances.refund(charge);
        if let Some(most) = growth {
            self.reserve.leave(account, most);
        }
        if let Some(record) = record {
            record.log(account, &outcome, cx);
        }
        if !is_read && outcome.is_ok() {
            self.decryption.hurry(cx.clock.now);
        }

        let Some(client) = client else { return };
        self.numbers.remove(&client);
        self.deliver(client, KvAnswer { account, is_read, outcome, faults }, cx);
    }

    fn deliver(&mut self, client: KvClient, answer: KvAnswer, cx: &mut Cx<'_>) {
        if client == KvClient::Recheck {
            self.decryption.on_rechecked(answer.outcome.is_ok().then_some(&*answer.faults), cx.clock.now);
        } else {
            self.decryption.note(&answer.faults, cx.clock.now);
            cx.emit(Effect::StoreAnswered(client, answer));
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        earliest([
            self.deferred_deadline(),
            self.hidden.first().map(|(until, _)| *until),
            self.reserve.deadline(),
            self.decryption.deadline(),
        ])
    }

    fn deferred_deadline(&self) -> Option<Instant> {
        self.deferred.first_key_value().map(|((until, _), _)| *until)
    }
}

impl Store {
    pub(super) fn ask(&mut self, client: KvClient, ask: Option<KvAsk>, cx: &mut Cx<'_>) {
        self.cancel(&client, cx);
        let Some(KvAsk { request, account, author, is_hidden, wants_ciphertext }) = ask else { return };
        let is_read = matches!(request, Request::Read(..));
        let charge = if is_read && cx.buffers.is_full(account) {
            Err(Limit::Unread)
        } else {
            self.clients.allowances.charge(account, &request)
        };
        let charge = match charge {
            Ok(charge) => charge,
            Err(limit) => {
                let answer = KvAnswer {
                    account,
                    is_read,
                    outcome: Err(Error::Exceeds(limit)),
                    faults: Arc::default(),
                };
                return self.clients.deliver(client, answer, cx);
            }
        };
        self.clients.last += 1;
        let number = self.clients.last;
        // Jobs log their runs themselves.
        let record = if account == Account::Templates { None } else { audit::Record::of(&request, author) };
        let expected = Expected::of(&request).filter(|_| !wants_ciphertext);
        let mut pending = Pending {
            client: Some(client.clone()),
            charge,
            is_read,
            record,
            expected,
            unsent: None,
            growth: None,
        };
        self.clients.numbers.insert(client, number);
        let most = match &request {
            Request::Write(change) if account.is_token() && change.check().is_ok() => {
                reserve::growth(change, None)
            }
            _ => Usage::default(),
        };
        match request {
            Request::Read(_, block) if is_hidden => {
                self.clients.pending.insert(number, pending);
                match block {
                    Some(Block { wait, .. }) => _ = self.clients.hidden.insert((cx.clock.now + wait, number)),
                    None => self.clients.finish(number, Ok(nothing()), cx),
                }
            }
            Request::Write(change) if most != Usage::default() => {
                pending.unsent = Some(change);
                self.clients.pending.insert(number, pending);
                if self.clients.reserve.enter(account, number, most, cx.clock.now) {
                    self.send_write(number, None, cx);
                }
            }
            request => {
                self.clients.pending.insert(number, pending);
                self.submit(number, request, cx);
            }
        }
    }

    /// Ends a read that waits for a change. Any other request runs its course.
    fn cancel(&mut self, client: &KvClient, cx: &mut Cx<'_>) {
        let Some(number) = self.clients.numbers.remove(client) else { return };
        let pending = self.clients.pending.get_mut(&number).expect("a client's request is pending");
        pending.client = None;
        if pending.charge.watch.is_some() {
            self.clients.finish(number, Err(Error::Unreachable), cx);
            self.clients.deferred.retain(|(_, other), _| *other != number);
            self.clients.hidden.retain(|(_, other)| *other != number);
            self.drive(Input::Cancel(number), cx);
        }
    }

    /// Sends a token's write if the store has room for it. If that is in doubt, its probe goes first, and finds `present`.
    fn send_write(&mut self, number: u64, present: Option<&Found>, cx: &mut Cx<'_>) {
        let Clients { pending, reserve, .. } = &mut self.clients;
        let pending = pending.get_mut(&number).expect("a write is pending until it has an outcome");
        let change = pending.unsent.take().expect("a write is sent once");
        let growth = reserve::growth(&change, present);
        let most = *pending.growth.get_or_insert(growth);
        let usage = self.link.as_ref().and_then(|link| link.usage(cx.clock.now));
        let has_room = usage.map(|usage| reserve.has_room(pending.charge.account, usage, most, growth));
        match (has_room, present) {
            // The usage is unknown after a probe only if the leader has changed in that moment.
            (Some(true), _) | (None, Some(_)) => self.submit(number, Request::Write(change), cx),
            (Some(false), Some(_)) => self.clients.finish(number, Err(Error::Exceeds(Limit::Reserve)), cx),
            (_, None) => {
                let probe = reserve::probe(&change);
                pending.unsent = Some(change);
                self.submit(number, probe, cx);
            }
        }
    }

    pub(super) fn on_answer(&mut self, number: u64, outcome: Outcome, cx: &mut Cx<'_>) {
        let Some(pending) = self.clients.pending.get(&number) else { return };
        let is_probe = pending.unsent.is_some();
        if !pending.client.as_ref().is_some_and(KvClient::is_survey) {
            self.reach.on_outcome(&outcome, pending.is_read || is_probe, cx.clock.now);
        }
        match outcome {
            Ok(present) if is_probe => self.send_write(number, Some(&present), cx),
            outcome => self.clients.finish(number, outcome, cx),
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
                if let Some(Block { index: 1.., wait }) = block {
                    self.clients.deferred.insert((cx.clock.now + wait, number), read);
                } else {
                    self.clients.finish(number, Ok(nothing()), cx);
                }
            }
            request => self.drive(Input::Request(number, request), cx),
        }
    }

    pub(super) fn resume_reads(&mut self, cx: &mut Cx<'_>) {
        self.clients.continue_decryption(cx);
        if let Some(recheck) = self.clients.decryption.take_due_recheck(cx.clock.now) {
            self.ask(KvClient::Recheck, Some(recheck), cx);
        }
        while let Some(due) = self.clients.hidden.first().copied().filter(|(until, _)| *until <= cx.clock.now)
        {
            self.clients.hidden.remove(&due);
            self.clients.finish(due.1, Ok(nothing()), cx);
        }
        while self
            .clients
            .deferred_deadline()
            .is_some_and(|due| due <= cx.clock.now || !self.report().is_absent())
            && let Some(((_, number), read)) = self.clients.deferred.pop_first()
        {
            self.submit(number, Request::Read(read, None), cx);
        }
    }

    pub(super) fn resume_writes(&mut self, cx: &mut Cx<'_>) {
        while let Some(next) = self.clients.reserve.next(cx.clock.now) {
            match next {
                Ok(number) => self.send_write(number, None, cx),
                Err(number) => self.clients.finish(number, Err(Error::Exceeds(Limit::Requests)), cx),
            }
        }
    }

    pub(super) fn on_disconnected(&mut self, conn: Conn, cx: &mut Cx<'_>) {
        let [first, last] = [0, u64::MAX].map(|seq| KvClient::Api(RequestId { conn, seq }));
        for client in
            self.clients.numbers.range(first..=last).map(|(client, _)| client.clone()).collect::<Vec<_>>()
        {
            self.cancel(&client, cx);
        }
    }
}

fn nothing() -> Arc<Found> {
    Arc::new(Found { index: 1, ..Found::default() })
}
