//! Takes the requests of one agent to a replica, and repeats each until it has an outcome or its time is over.
//!
//! A repeated write keeps its number, so the store applies it once. Invariant: without requests there is no timer and no
//! message.

use super::limits::{self, PATIENCE};
use super::message::{Answer, Answers, Ask, Asks, Page, Write, batches};
use super::request::{Error, Found, Limit, Outcome, Read, Request, Usage};
use super::target::{Need, Target};
use super::watches::Watches;
use crate::text::Text;
use crate::time::{Duration, Instant, earlier};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Pause before a question is repeated. It grows with the time that the question has waited.
const REPEAT_MIN: Duration = Duration::from_millis(250);
const REPEAT_MAX: Duration = Duration::from_secs(1);

/// Pause between two looks at what is unanswered, while a client waits and otherwise. Each may ask all replicas who leads.
const SWEEP_URGENT: Duration = Duration::from_millis(100);
const SWEEP_IDLE: Duration = Duration::from_secs(1);

/// Pause between two pings of an agent with watches.
const PING: Duration = Duration::from_secs(2);

/// Time after a request for the leader in which the agent stays with it. Each change of the replica repeats all watches.
const STAY: Duration = Duration::from_secs(10);
/// Pause between two attempts of an agent with watches to return to its favourite replica.
const RETURN: Duration = Duration::from_secs(10);
/// Wait of a client from which on answers are to come by TCP, which copes with losses and slow links.
const PARTS_PATIENCE: Duration = Duration::from_millis(1200);
/// With more open questions than this, new ones wait for the next answer, but no longer than this. They then share a message.
const BATCH_THRESHOLD: usize = 4;
const BATCH_DELAY: Duration = Duration::from_millis(1);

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
    /// The host to ask for what may be stale.
    pub(crate) favourite: Option<Text>,
    need: Need,
    needs_leader_until: Instant,
    return_at: Instant,
    open: BTreeMap<u64, Question>,
    /// Their total weight, and those that are to be sent.
    weight: usize,
    unsent: BTreeSet<u64>,
    /// The reads that further clients can still share.
    new_reads: BTreeMap<Read, u64>,
    watches: Watches,
    /// A time at which the store had a quorum, and this agent reached it.
    contact: Instant,
    /// The last answer of any replica.
    pub(crate) heard_at: Option<Instant>,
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
    pages: Option<Pages>,
}

/// The part of a result that has arrived.
#[derive(Debug)]
struct Pages {
    found: Found,
    weight: usize,
}

impl Question {
    /// What to send to this replica now. `floor` is the number of the oldest open write.
    fn next_ask(&mut self, floor: u64, target: &Target, now: Instant) -> Ask {
        // Only the first copy sets `after`: a later index could be past the entry that has applied that copy.
        if let Ask::Write(write) = &mut self.ask
            && self.first_sent.is_none()
        {
            let needed = write.change.log_version();
            if needed > target.details.log_version {
                self.repeat_at = now + REPEAT_MIN;
                return Ask::Upgrade(needed);
            }
            write.floor = floor;
            write.after = target.applied;
        }
        let waited = now.since(*self.first_sent.get_or_insert(now));
        self.repeat_at = now + waited.clamp(REPEAT_MIN, REPEAT_MAX);
        match &self.pages {
            Some(Pages { found, .. }) => Ask::More { applied: found.applied, offset: found.items.len() },
            None => self.ask.clone(),
        }
    }
}

impl Pages {
    /// Pages of another state of the store would mix two results.
    fn is_followed_by(&self, page: &Page) -> bool {
        let is_next = self.found.applied == page.found.applied && self.found.items.len() == page.offset;
        is_next && self.weight <= Found::HEAVIEST
    }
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
        let is_full = self.open.len() >= limits::REQUESTS || self.weight >= limits::REQUEST_BYTES;
        let begun = ask.check().and_then(|()| match (ask, block) {
            (Ask::Read(read), Some(block)) => self.watches.add(id, read, block, now),
            (Ask::Read(_) | Ask::Write(_), _) if is_full => Err(Error::Exceeds(Limit::Requests)),
            (ask, _) => {
                self.ask(ask, Some(id), now + PATIENCE);
                Ok(())
            }
        });
        if let Err(error) = begun {
            self.out.push(Output::Done(id, Err(error)));
        }
        self.sweep_at = self.sweep_at.min(self.swept_at + SWEEP_URGENT);
    }

    /// Ends a read that waits for a change. Any other request runs its course.
    pub(crate) fn cancel(&mut self, id: u64) {
        self.watches.remove(id);
    }

    pub(crate) fn usage(&self, now: Instant) -> Option<Usage> {
        self.target.as_ref()?.usage(now)
    }

    /// Another replica may lead now.
    pub(crate) fn on_election(&mut self, now: Instant) {
        self.target = None;
        self.sweep_at = now;
    }

    pub(crate) fn on_answers(&mut self, from: &Text, answers: Answers, now: Instant) {
        if answers.run != self.run {
            return;
        }
        self.heard_at = Some(now);
        let sender = Target::new(from, &answers, now);
        if self
            .target
            .as_ref()
            .is_none_or(|target| target.yields_to(&sender, self.need, self.favourite.as_ref(), now))
        {
            let old = self.target.replace(sender);
            // Writes may have been waiting for this version of the log.
            if old.as_ref().is_some_and(|old| old.details.log_version < answers.details.log_version) {
                self.unsent.extend(self.open.keys());
            }
            // Another replica, or the same in another term, knows nothing of the open questions.
            if old.is_none_or(|old| old.host != *from || old.leads != answers.leads) {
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
            // This is a late answer to the upgrade, and the write itself has been sent since.
            Answer::Refused(Error::NotUpgraded)
                if question.as_ref().is_some_and(|question| question.first_sent.is_some()) => {}
            Answer::Refused(error) => self.finish(number, &Err(error)),
            Answer::Lost => {
                if question.and_then(|question| question.pages.take()).is_some() {
                    self.unsent.insert(number);
                }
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
                // The quorum has confirmed the leader at some time after the ping was first sent.
                if has_quorum && let Some(sent) = sent {
                    self.contact = self.contact.max(sent);
                }
                for number in missing {
                    self.watches.on_ended(number);
                }
            }
        }
    }

    fn on_page(&mut self, number: u64, page: Page, now: Instant) {
        let Some(question) = self.open.get_mut(&number) else { return };
        let weight = page.found.weight();
        match &mut question.pages {
            None if page.offset == 0 => question.pages = Some(Pages { found: page.found, weight }),
            Some(pages) if pages.is_followed_by(&page) => {
                pages.weight += weight;
                pages.found.items.extend(page.found.items);
                question.until = now + PATIENCE;
            }
            _ => return,
        }
        match question.pages.take_if(|_| page.is_last) {
            Some(pages) => self.finish(number, &Ok(Arc::new(pages.found))),
            None => _ = self.unsent.insert(number),
        }
    }

    /// Does what is due. It follows every other call.
    pub(crate) fn advance(&mut self, now: Instant) {
        for id in self.watches.expire(self.contact, now) {
            self.out.push(Output::Done(id, Err(self.failure(now))));
        }
        for (id, waiter) in std::mem::take(&mut self.watches.woken) {
            let since = if waiter.read.is_stale { now } else { waiter.since.max(self.contact) };
            self.ask(Ask::Read(waiter.read), Some(id), since + PATIENCE);
            self.sweep_at = self.sweep_at.min(self.swept_at + SWEEP_URGENT);
        }
        self.update_need(now);
        while let Some(scope) = self.watches.next_question(self.last_number + 1) {
            self.ask(Ask::Watch(scope), None, Instant::NEVER);
        }
        if !self.watches.is_empty() && self.ping_at <= now {
            self.ping_at = now + PING;
            self.ask(Ask::Ping(self.watches.listing()), None, now + PATIENCE);
            self.ask_favourite(now);
        }
        if self.target.take_if(|target| target.is_outdated(now)).is_some() {
            self.sweep_at = now;
        }
        if self.sweep_deadline().is_some_and(|due| due <= now) {
            self.sweep(now);
        }
        if !self.unsent.is_empty() && (self.send_at <= now || self.open.len() <= BATCH_THRESHOLD) {
            self.send(now);
        }
        let is_idle = self.open.is_empty() && self.watches.is_empty();
        debug_assert!(!is_idle || self.deadline().is_none(), "without requests there is no timer");
        debug_assert_eq!(self.open.is_empty(), self.weight == 0, "the weight is that of the open questions");
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        let watched = self.watches.deadline(self.contact).map(|due| due.min(self.ping_at));
        earlier(earlier(watched, self.sweep_deadline()), self.unsent.first().map(|_| self.send_at))
    }

    fn update_need(&mut self, now: Instant) {
        let needs_leader =
            |number: &u64| self.open.get(number).is_some_and(|question| question.ask.needs_leader());
        if self.watches.needs_quorum() || self.unsent.iter().any(needs_leader) {
            self.needs_leader_until = now + STAY;
        }
        self.need = if now < self.needs_leader_until { Need::Leader } else { Need::Current };
    }

    /// The answer of the favourite makes it the target again if it is current.
    fn ask_favourite(&mut self, now: Instant) {
        let is_other =
            |favourite: &&Text| self.target.as_ref().is_some_and(|target| target.host != **favourite);
        if self.need == Need::Current
            && self.return_at <= now
            && let Some(favourite) = self.favourite.as_ref().filter(is_other)
        {
            self.return_at = now + RETURN;
            self.out.push(Output::Send(favourite.clone(), self.who_leads()));
        }
    }

    fn who_leads(&self) -> Asks {
        Asks { run: self.run, asks: Vec::new(), takes_parts: false }
    }

    fn sweep_deadline(&self) -> Option<Instant> {
        let is_served = self.target.as_ref().is_some_and(|target| target.serves(self.need));
        let watches_need_replica = !self.watches.is_empty() && !is_served;
        (!self.open.is_empty() || watches_need_replica).then_some(self.sweep_at)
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
                pages: None,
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
        let clients = self.close(number).map_or_default(|question| question.clients);
        self.out.extend(clients.into_iter().map(|id| Output::Done(id, outcome.clone())));
    }

    /// Why requests have no outcome at present.
    fn failure(&self, now: Instant) -> Error {
        self.target.as_ref().map_or(Error::Unreachable, |target| target.failure(self.need, now))
    }

    /// Gives up or repeats what is unanswered, and looks for the leader if that may help.
    fn sweep(&mut self, now: Instant) {
        let mut failed = Vec::new();
        let failure = self.failure(now);
        let mut is_urgent = self.watches.needs_quorum();
        for (number, question) in &self.open {
            is_urgent |= !question.clients.is_empty();
            match question.ask {
                Ask::Watch(_) if !self.watches.has(*number) => failed.push((*number, failure)),
                _ if now < question.until => {
                    if question.repeat_at <= now {
                        self.unsent.insert(*number);
                    }
                }
                // A replica may have it, and commit it later.
                Ask::Write(_) if question.first_sent.is_some() => failed.push((*number, Error::Unknown)),
                _ => failed.push((*number, failure)),
            }
        }
        for (number, error) in failed {
            self.finish(number, &Err(error));
        }
        if !self.target.as_ref().is_some_and(|target| target.is_good(self.need, now)) {
            self.out.push(Output::SendToAll(self.who_leads()));
        }
        self.swept_at = now;
        self.sweep_at = now + if is_urgent { SWEEP_URGENT } else { SWEEP_IDLE };
    }

    /// What the target cannot serve waits for the next one.
    fn send(&mut self, now: Instant) {
        let unsent = std::mem::take(&mut self.unsent);
        self.new_reads.clear();
        self.send_at = now + BATCH_DELAY;
        let Some(target) = &mut self.target else { return };
        let first_write = self.open.iter().find(|(_, question)| matches!(question.ask, Ask::Write(_)));
        let floor = first_write.map_or(0, |(number, _)| *number);
        let oldest = self.open.values().find(|question| !question.clients.is_empty());
        let takes_parts =
            oldest.and_then(|oldest| oldest.first_sent).is_none_or(|at| now.since(at) < PARTS_PATIENCE);
        let (mut asks, mut unsupported) = (Vec::new(), Vec::new());
        for number in unsent {
            let Some(question) = self.open.get_mut(&number) else { continue };
            let is_watch = matches!(question.ask, Ask::Watch(_));
            let lacks_leader =
                question.pages.is_none() && question.ask.needs_leader() && target.leads.is_none();
            if lacks_leader || is_watch && !self.watches.has(number) {
                continue;
            }
            if question.ask.log_version() <= target.details.supports {
                debug_assert!(
                    floor <= number || !matches!(question.ask, Ask::Write(_)),
                    "no receipt is dropped while its write is open"
                );
                asks.push((number, question.next_ask(floor, target, now)));
            } else if question.first_sent.is_none() {
                unsupported.push(number);
            }
        }
        if !asks.is_empty() {
            target.asked_at.get_or_insert(now);
            let message = |asks| Output::Send(target.host.clone(), Asks { run: self.run, asks, takes_parts });
            self.out.extend(batches(asks, Ask::weight).into_iter().map(message));
        }
        // A replica of an older release would drop these without an answer.
        for number in unsupported {
            for id in self.watches.remove_all(number) {
                self.out.push(Output::Done(id, Err(Error::NotUpgraded)));
            }
            self.finish(number, &Err(Error::NotUpgraded));
        }
    }
}
