//! The key of one job: it is read, watched and written here, with one request at a time.
//!
//! Invariant: each write is a check-and-set on what was read, and a read with a quorum follows it. So no decision depends on
//! the outcome of a write, which may be unknown.

use crate::cx::Cx;
use crate::cx::effect::Effect;
use crate::cx::request::{JobsClient, KvAsk, KvClient};
use crate::limits::CONSUL_WAIT;
use villein_core::backoff::Backoff;
use villein_core::store::kv::{self, Block, Change, Error, Found, Op, Scope, Verb};
use villein_core::time::{Duration, Instant};
use villein_model::jobs::{self, Record};

/// Pause after a request that has failed. A guard waits for its claim meanwhile, so it stays short.
const RETRY: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(8));

#[derive(Debug)]
pub(super) struct Key {
    name: String,
    known: Option<Known>,
    /// Whether `known` may lack something that a decision needs.
    needs_read: bool,
    /// The open request, and its number. The answer to a replaced one may already be queued.
    open: Option<Request>,
    number: u64,
    paused_until: Instant,
    backoff: Backoff,
    /// Why the store has refused the last write, although it works.
    refusal: Option<Error>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Request {
    Read,
    Watch,
    Write,
}

#[derive(Debug)]
pub(super) struct Known {
    /// The default if the key is missing, or has another value. The next write replaces that.
    pub(super) record: Record,
    /// When this host first saw it like this.
    pub(super) since: Instant,
    /// The index of the key for a check-and-set, that of its scope for a watch, and the position of the result in the log.
    modified: u64,
    index: u64,
    applied: u64,
}

/// What an answer of the store has brought.
#[derive(Clone, Copy, Debug)]
pub(super) enum Answer {
    Changed,
    Failed(Error),
    Other,
}

impl Key {
    pub(super) fn new(name: &str) -> Key {
        Key {
            name: name.to_owned(),
            known: None,
            needs_read: true,
            open: None,
            number: 0,
            paused_until: Instant::ORIGIN,
            backoff: RETRY,
            refusal: None,
        }
    }

    /// The last result, however old it is.
    pub(super) fn record(&self) -> Option<&Record> {
        self.known.as_ref().map(|known| &known.record)
    }

    pub(super) fn refusal(&self) -> Option<Error> {
        self.refusal
    }

    /// Has the key read with a quorum before the next decision. A watch may lag behind.
    pub(super) fn refresh(&mut self) {
        self.needs_read = true;
    }

    /// The record on which a decision can rest. If there is none, this requests it.
    pub(super) fn current(&mut self, cx: &mut Cx<'_>) -> Option<&Known> {
        if matches!(self.open, Some(Request::Read | Request::Write)) {
            return None;
        }
        if !self.needs_read {
            return self.known.as_ref();
        }

        if self.paused_until <= cx.clock.now {
            self.needs_read = false;
            self.ask(Request::Read, KvAsk::of_ciphertext(self.scope()), cx);
        }
        None
    }

    /// Replaces the [`current`](Key::current) record, unless another host has done that.
    pub(super) fn write(&mut self, record: &Record, cx: &mut Cx<'_>) {
        let known = self.known.as_ref().expect("a record is read before it is written");
        let op =
            Op { value: record.encode().into(), ..Op::new(Verb::Cas(known.modified), jobs::key(&self.name)) };
        let request = kv::Request::Write(Change::Transaction(vec![op]));
        self.needs_read = true;
        self.ask(Request::Write, Box::new(KvAsk { request, ..*KvAsk::of_ciphertext(self.scope()) }), cx);
    }

    pub(super) fn watch(&mut self, cx: &mut Cx<'_>) {
        if let Some(known) = &self.known
            && self.open.is_none()
            && self.paused_until <= cx.clock.now
        {
            let block = Block { index: known.index, wait: CONSUL_WAIT };
            self.ask(Request::Watch, KvAsk::of_files(self.scope(), Some(block)), cx);
        }
    }

    pub(super) fn cancel(&mut self, cx: &mut Cx<'_>) {
        if self.open.take().is_some() {
            cx.emit(Effect::AskStore(self.client(), None));
        }
    }

    pub(super) fn on_answer(&mut self, number: u64, outcome: &kv::Outcome, now: Instant) -> Answer {
        let Some(request) = self.open.take_if(|_| number == self.number) else { return Answer::Other };
        match (request, outcome) {
            (Request::Write, Ok(_) | Err(Error::Conflict(..))) => {
                self.refusal = None;
                self.backoff.reset();
                Answer::Other
            }
            (_, Ok(found)) => self.on_found(request, found, now),
            (_, Err(error)) => {
                if request == Request::Write && matches!(error, Error::Exceeds(_)) {
                    self.refusal = Some(*error);
                }
                self.needs_read = true;
                self.paused_until = now + self.backoff.next_delay();
                Answer::Failed(*error)
            }
        }
    }

    /// The end of its pause, if that is ahead.
    pub(super) fn deadline(&self, now: Instant) -> Option<Instant> {
        Some(self.paused_until).filter(|until| *until > now)
    }

    fn on_found(&mut self, request: Request, found: &Found, now: Instant) -> Answer {
        let entry = found.entries().next().map(|(_, entry)| entry);
        let record = entry.and_then(|entry| Record::decode(&entry.value)).unwrap_or_default();
        let modified = entry.map_or(0, |entry| entry.modify_index);

        if request == Request::Watch {
            // A replica may lag behind the one that has answered before, and would then answer at once again and again.
            let known = self.known.as_ref().expect("a watch follows a read");
            if found.applied < known.applied || found.index == known.index {
                self.paused_until = now + RETRY.nth(0);
                return Answer::Other;
            }
            self.backoff.reset();
        }

        let unchanged_since =
            self.known.take().filter(|known| known.record == record).map(|known| known.since);
        let since = unchanged_since.unwrap_or(now);
        self.known = Some(Known { record, since, modified, index: found.index, applied: found.applied });
        if unchanged_since.is_some() {
            return Answer::Other;
        }
        self.refusal = None;
        Answer::Changed
    }

    fn ask(&mut self, request: Request, ask: Box<KvAsk>, cx: &mut Cx<'_>) {
        self.cancel(cx);
        self.open = Some(request);
        self.number = cx.ids.new_store_request();
        cx.emit(Effect::AskStore(self.client(), Some(ask)));
    }

    fn client(&self) -> KvClient {
        KvClient::Jobs(JobsClient::Key { name: self.name.clone(), number: self.number })
    }

    fn scope(&self) -> Scope {
        Scope::Key(jobs::key(&self.name))
    }
}
