//! Takes the requests of one agent to a replica, and repeats each until it has an outcome or its time is over.
//!
//! A repeated write keeps its number, so the store applies it once. Invariant: without requests there is no timer and no
//! message.

use super::limits::{self, PATIENCE};
use super::message::{Answer, Answers, Ask, Asks, Page, Write, batches};
use super::request::{Error, Found, Limit, Outcome, Read, Request};
use super::target::Target;
use super::watches::Watches;
use crate::text::Text;
use crate::time::{Duration, Instant, earlier};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// First and longest pause before a question is repeated.
const REPEAT: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(1)];

/// Pause between two looks at what is unanswered, while a client waits and otherwise. Each may ask all replicas who leads.
const SWEEP: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(1)];

/// Pause between two pings of an agent with watches.
const PING: Duration = Duration::from_secs(2);

/// With more open questions than this, new ones wait for the next answer, but no longer than this. They then share a message.
const BATCHING: (usize, Duration) = (4, Duration::from_millis(1));

#[derive(Debug)]
pub(crate) enum Output {
    Send(Text, Asks),
    SendToAll(Asks),
    Done(u64, Outcome),
}

#[derive(Debug, Default)]
pub(crate) struct Client {
    run: u64,
    last_number: u64,
    target: Option<Target>,
    open: BTreeMap<u64, Question>,
    /// Their total weight, and those that are to be sent.
    weight: usize,
    unsent: BTreeSet<u64>,
    /// The reads that further clients can still share.
    new_reads: BTreeMap<Read, u64>,
    watches: Watches,
    /// A time at which the store had a quorum, and this agent reached it.
    contact: Instant,
    send_at: Instant,
    sweep_at: Instant,
    swept_at: Instant,
    ping_at: Instant,
    pub(crate) out: Vec<Output>,
}

#[derive(Debug)]
struct Question {
    ask: Ask,
    /// The requests that it answers.
    clients: Vec<u64>,
    until: Instant,
    first_sent: Option<Instant>,
    repeat_at: Instant,
    /// The pages so far, and their weight.
    found: Option<(Found, usize)>,
}

impl Client {
    pub(crate) fn new(run: u64) -> Client {
        Client { run, ..Client::default() }
    }

    pub(crate) fn begin(&mut self, id: u64, request: Request, now: Instant) {
        let (ask, block) = match request {
            Request::Read(read, block) => (Ask::Read(read), block),
            Request::Write(change) => (Ask::Write(Write { floor: 0, after: 0, change }), None),
            Request::Renew(session) => (Ask::Renew(session), None),
        };
        let is_full = self.open.len() >= limits::REQUESTS || self.weight >= limits::BYTES;
        let begun = ask.check().and_then(|()| match (ask, block) {
            (Ask::Read(read), Some(block)) => self.watches.add(id, read, block, now),
            (Ask::Read(_) | Ask::Write(_), _) if is_full => Err(Error::Exceeds(Limit::Requests)),
            (ask, _) => {
                self.ask(ask, Some(id), now + PATIENCE);
                Ok(())
            }
        });
        self.out.extend(begun.err().map(|error| Output::Done(id, Err(error))));
        self.sweep_at = self.sweep_at.min(self.swept_at + SWEEP[0]);
    }

    /// Ends a read that waits for a change. Any other request runs its course.
    pub(crate) fn cancel(&mut self, id: u64) {
        self.watches.remove(id);
    }

    /// Another replica may lead now.
    pub(crate) fn on_election(&mut self, now: Instant) {
        (self.target, self.sweep_at) = (None, now);
    }

    pub(crate) fn on_answers(&mut self, from: &Text, answers: Answers, now: Instant) {
        if answers.run != self.run {
            return;
        }
        let sender = Target::new(from, &answers, now);
        if self.target.as_ref().is_none_or(|target| target.yields_to(&sender, now)) {
            let old = self.target.replace(sender);
            if old.is_none_or(|old| (&old.host, old.leads) != (from, answers.leads)) {
                self.unsent.extend(self.open.keys());
                self.watches.on_new_replica();
                self.ping_at = now;
            }
        }
        self.send_at = now;
        for (number, answer) in answers.answers {
            self.on_answer(number, answer, answers.applied, now);
        }
    }

    fn on_answer(&mut self, number: u64, answer: Answer, applied: u64, now: Instant) {
        let question = self.open.get_mut(&number);
        let is_internal = question.as_ref().is_none_or(|question| question.clients.is_empty());
        match answer {
            Answer::Page(page) => self.on_page(number, page, now),
            Answer::Refused(error) => self.finish(number, &Err(error)),
            Answer::Lost => {
                self.unsent.extend(question.and_then(|question| question.found.take()).map(|_| number));
            }
            _ if !is_internal => {}
            Answer::Watching(index) => {
                self.close(number);
                self.watches.on_index(number, index, applied);
            }
            Answer::Changed(index) => {
                self.watches.on_index(number, index, index);
                self.watches.on_ended(number);
            }
            Answer::Pong { missing, has_quorum } => {
                let sent = self.close(number).and_then(|question| question.first_sent);
                self.contact = self.contact.max(sent.filter(|_| has_quorum).unwrap_or(self.contact));
                for number in missing {
                    self.watches.on_ended(number);
                }
            }
        }
    }

    fn on_page(&mut self, number: u64, Page { found: page, offset, is_last }: Page, now: Instant) {
        let Some(question) = self.open.get_mut(&number) else { return };
        match &mut question.found {
            None if offset == 0 => {
                let weight = page.weight();
                question.found = Some((page, weight));
            }
            Some((found, weight))
                if (found.applied, found.items.len()) == (page.applied, offset)
                    && *weight <= Found::HEAVIEST =>
            {
                *weight += page.weight();
                found.items.extend(page.items);
                question.until = now + PATIENCE;
            }
            _ => return,
        }
        match question.found.take_if(|_| is_last) {
            Some((found, _)) => self.finish(number, &Ok(Arc::new(found))),
            None => _ = self.unsent.insert(number),
        }
    }

    /// Does what is due. It follows every other call.
    pub(crate) fn advance(&mut self, now: Instant) {
        let failed = self.watches.expire(self.contact, now);
        self.out.extend(failed.into_iter().map(|id| Output::Done(id, Err(Error::NoQuorum))));
        for (id, waiter) in std::mem::take(&mut self.watches.woken) {
            let since = if waiter.read.is_stale { now } else { waiter.since.max(self.contact) };
            self.ask(Ask::Read(waiter.read), Some(id), since + PATIENCE);
            self.sweep_at = self.sweep_at.min(self.swept_at + SWEEP[0]);
        }
        while let Some(scope) = self.watches.next_question(self.last_number + 1) {
            self.ask(Ask::Watch(scope), None, Instant::NEVER);
        }
        if !self.watches.is_empty() && self.ping_at <= now {
            self.ping_at = now + PING;
            self.ask(Ask::Ping(self.watches.listing()), None, now + PATIENCE);
        }
        if self.target.take_if(|target| target.is_outdated(now)).is_some() {
            self.sweep_at = now;
        }
        if self.sweep_deadline().is_some_and(|due| due <= now) {
            self.sweep(now);
        }
        if !self.unsent.is_empty() && (self.send_at <= now || self.open.len() <= BATCHING.0) {
            self.send(now);
        }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        let watched = self.watches.deadline(self.contact).map(|due| due.min(self.ping_at));
        earlier(earlier(watched, self.sweep_deadline()), self.unsent.first().map(|_| self.send_at))
    }

    fn sweep_deadline(&self) -> Option<Instant> {
        let has_leader = self.target.as_ref().is_some_and(|target| target.leads.is_some());
        (!self.open.is_empty() || !self.watches.is_empty() && !has_leader).then_some(self.sweep_at)
    }

    fn ask(&mut self, ask: Ask, client: Option<u64>, until: Instant) {
        self.last_number += 1;
        let number = match &ask {
            Ask::Read(read) => *self.new_reads.entry(read.clone()).or_insert(self.last_number),
            _ => self.last_number,
        };
        let question = self.open.entry(number).or_insert_with(|| {
            self.weight += ask.weight();
            Question {
                ask,
                clients: Vec::new(),
                until,
                first_sent: None,
                repeat_at: Instant::NEVER,
                found: None,
            }
        });
        question.clients.extend(client);
        question.until = question.until.max(until);
        self.unsent.insert(number);
    }

    fn close(&mut self, number: u64) -> Option<Question> {
        self.open.remove(&number).inspect(|question| self.weight -= question.ask.weight())
    }

    fn finish(&mut self, number: u64, outcome: &Outcome) {
        let clients = self.close(number).map(|question| question.clients).unwrap_or_default();
        self.out.extend(clients.into_iter().map(|id| Output::Done(id, outcome.clone())));
    }

    /// Gives up or repeats what is unanswered, and looks for the leader if that may help.
    fn sweep(&mut self, now: Instant) {
        let (mut failed, mut is_urgent) = (Vec::new(), self.watches.needs_quorum());
        for (number, question) in &self.open {
            is_urgent |= !question.clients.is_empty();
            match question.ask {
                Ask::Watch(_) if !self.watches.has(*number) => failed.push((*number, Error::NoQuorum)),
                _ if now < question.until => {
                    self.unsent.extend((question.repeat_at <= now).then_some(number));
                }
                Ask::Write(_) if question.first_sent.is_some() => failed.push((*number, Error::Unknown)),
                _ => failed.push((*number, Error::NoQuorum)),
            }
        }
        for (number, error) in failed {
            self.finish(number, &Err(error));
        }
        if !self.target.as_ref().is_some_and(|target| target.is_good(now)) {
            self.out.push(Output::SendToAll(Asks { run: self.run, asks: Vec::new() }));
        }
        (self.swept_at, self.sweep_at) = (now, now + SWEEP[usize::from(!is_urgent)]);
    }

    /// What the target cannot serve waits for the next one.
    fn send(&mut self, now: Instant) {
        let unsent = std::mem::take(&mut self.unsent);
        self.new_reads.clear();
        self.send_at = now + BATCHING.1;
        let Some(target) = &mut self.target else { return };
        let floor = self.open.iter().find(|(_, question)| matches!(question.ask, Ask::Write(_)));
        let (floor, mut asks) = (floor.map_or(0, |(number, _)| *number), Vec::new());
        for number in unsent {
            let Some(question) = self.open.get_mut(&number) else { continue };
            let ask = match (&mut question.ask, &question.found) {
                (_, Some((found, _))) => Ask::More { applied: found.applied, offset: found.items.len() },
                (ask, _) if ask.needs_leader() && target.leads.is_none() => continue,
                (Ask::Watch(_), _) if !self.watches.has(number) => continue,
                (Ask::Write(write), _) if question.first_sent.is_none() => {
                    (write.floor, write.after) = (floor, target.applied);
                    Ask::Write(write.clone())
                }
                (ask, _) => ask.clone(),
            };
            let waited = now.since(*question.first_sent.get_or_insert(now));
            question.repeat_at = now + waited.clamp(REPEAT[0], REPEAT[1]);
            asks.push((number, ask));
        }
        if !asks.is_empty() {
            target.asked_at.get_or_insert(now);
            let message = |asks| Output::Send(target.host.clone(), Asks { run: self.run, asks });
            self.out.extend(batches(asks, Ask::weight).into_iter().map(message));
        }
    }
}
