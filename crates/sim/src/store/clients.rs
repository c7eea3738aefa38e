//! Clients of keys and sessions on all hosts, and the rules for what they see.
//!
//! They use one pair of keys after another, so that each history stays short. A recovery may lose writes, so it ends all of them.

use std::collections::BTreeMap;

use super::agent::AgentEvent;
use super::faults::PlantedBug;
use super::history::{Cell, History, Step};
use super::rules::Check;
use super::world::{Scheduled, World};
use villein_core::store::Link;
use villein_core::store::kv::{
    Block, Change, Error, Found, Op, Outcome, Query, Read, Request, Scope, Session, SessionId, Verb, limits,
};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

const SECOND: Duration = Duration::from_secs(1);
const TTL: Duration = *limits::TTL.start();

/// Seconds within which a settled store must have answered, and ended the last session on a slow clock.
const SETTLING: u32 = 30;

#[derive(Default)]
pub(super) struct Clients {
    pairs: BTreeMap<u64, Pair>,
    /// The requests that are open, each with the process ID of its agent.
    calls: BTreeMap<u64, (u64, Call)>,
    /// The sessions with a short TTL, each with the time at which its last confirmed renewal was requested.
    renewed: BTreeMap<SessionId, Instant>,
}

#[derive(Default)]
struct Pair {
    history: History,
    sessions: Vec<SessionId>,
    /// The keys as they were last read, with their indexes.
    seen: [(Cell, u64); 2],
    /// Whether that was after the last write.
    is_final: bool,
}

/// Those about a pair have its ID, and their number in its history.
enum Call {
    Write(u64, usize),
    Read(u64, usize, Option<usize>),
    Final(u64, usize),
    Watch(Watcher, usize),
    Open(u64),
    /// Creates or renews a session with a short TTL at this time, or only looks for it.
    Keep(SessionId, Option<Instant>),
}

#[derive(Clone, Copy, Debug)]
struct Watcher {
    pair: u64,
    /// `None` for both.
    key: Option<usize>,
    is_stale: bool,
    index: u64,
    cells: [Cell; 2],
}

impl World {
    /// Makes a few requests, and plans the next ones.
    pub(super) fn act(&mut self) {
        if self.now >= self.end {
            return;
        }
        let pause = [5, 100, 800][self.rng.below(3)];
        self.plan_within(pause, Scheduled::Clients);
        let Some(log) =
            self.oracle.newest().filter(|list| self.oracle.is_current(list)).map(|list| list.version.log)
        else {
            return;
        };
        for at in self
            .choose(|machine| machine.link().and_then(Link::list).is_some_and(|list| list.version.log == log))
        {
            if self.rng.below(3) == 0 {
                self.use_store(at);
            }
        }
    }

    fn use_store(&mut self, at: usize) {
        let id = match self.clients.pairs.last_key_value() {
            Some((id, pair)) if !pair.history.is_full() => *id,
            _ => self.new_id(),
        };
        let (key, pair) =
            ([None, Some(0), Some(1)][self.rng.below(3)], self.clients.pairs.entry(id).or_default());
        match self.rng.below(20) {
            0..4 if pair.sessions.len() < 2 => self.call(at, create(*limits::TTL.end()), Call::Open(id)),
            4 => {
                let is_stale = self.rng.below(2) == 0;
                self.watch(at, Watcher { pair: id, key, is_stale, index: 0, cells: [None; 2] });
            }
            5 | 6 if self.is_long => self.keep_session(at),
            5..12 => {
                let (number, is_stale) =
                    (pair.history.call(Vec::new()), self.options.bug == Some(PlantedBug::UnconfirmedRead));
                let request = if number % 4 == 3 {
                    let verb = if key.is_some() { Verb::GetOrEmpty } else { Verb::GetTree };
                    Request::transaction(vec![Op::new(verb, name(id, key))], is_stale)
                } else {
                    get(id, key, is_stale, None)
                };
                self.call(at, request, Call::Read(id, number, key));
            }
            _ => self.write(at, id),
        }
    }

    fn write(&mut self, at: usize, id: u64) {
        let (value, first) = (self.new_id(), self.rng.below(2));
        let pair = self.clients.pairs.entry(id).or_default();
        let session = pair.sessions.get(self.rng.below(2)).copied();
        let (mut ops, mut steps) = (Vec::new(), Vec::new());
        for key in [first, 1 - first].into_iter().take(1 + self.rng.below(2)) {
            let (expect, index) = (Step::Expect(key, pair.seen[key].0), pair.seen[key].1);
            let (verb, more) = match (self.rng.below(12), session) {
                (0 | 1, Some(session)) => (Verb::Lock(session), vec![Step::Lock(key, value, session)]),
                (2, Some(session)) => (Verb::Unlock(session), vec![Step::Unlock(key, value, session)]),
                (3, _) if value % 2 == 0 => {
                    (Verb::DeleteCas(index), vec![Step::DeleteIf(key, pair.seen[key].0)])
                }
                (3, _) => (Verb::Delete, vec![Step::Delete(key)]),
                (4, _) => (Verb::DeleteTree, vec![Step::Delete(0), Step::Delete(1)]),
                (5, Some(session)) if value % 2 == 0 => {
                    (Verb::CheckSession(session), vec![Step::Held(key, session)])
                }
                (5, _) if value % 3 == 0 => (Verb::Get, vec![Step::Exists(key)]),
                (5, _) => {
                    (if index == 0 { Verb::CheckNotExists } else { Verb::CheckIndex(index) }, vec![expect])
                }
                (6..9, _) => (Verb::Cas(index), vec![expect, Step::Set(key, value)]),
                _ => (Verb::Set, vec![Step::Set(key, value)]),
            };
            // A long value fills a page.
            let value = format!("{value:0width$}", width = if value % 4 == 0 { 150 } else { 0 }).into();
            ops.push(Op { verb, key: name(id, (verb != Verb::DeleteTree).then_some(key)), value, flags: 0 });
            steps.extend(more);
        }
        let (request, steps) = match session.filter(|_| self.rng.below(12) == 0) {
            Some(session) => (Request::Write(Change::DestroySession(session)), vec![Step::Destroy(session)]),
            None => (Request::transaction(ops, false), steps),
        };
        let call = Call::Write(id, pair.history.call(steps));
        self.call(at, request, call);
        // A write takes milliseconds, so faults at random times would miss it.
        if self.rng.below(40) == 0 {
            let victim = self.choose(|machine| machine.link().is_some_and(Link::leads)).pop();
            self.plan_fault(15, victim.unwrap_or(at));
        }
    }

    fn keep_session(&mut self, at: usize) {
        match self.clients.renewed.keys().nth(self.rng.below(3)).copied() {
            None => self.call(at, create(TTL), Call::Keep(0, Some(self.now))),
            Some(id) if self.rng.below(3) == 0 => {
                self.call(at, Request::Renew(id), Call::Keep(id, Some(self.now)));
            }
            Some(id) => self.look_for(at, id),
        }
    }

    fn look_for(&mut self, at: usize, id: SessionId) {
        self.call(
            at,
            Request::Read(Read { query: Query::Session(id), is_stale: false }, None),
            Call::Keep(id, None),
        );
    }

    fn watch(&mut self, at: usize, watcher: Watcher) {
        let number = self.pair(watcher.pair).history.call(Vec::new());
        let block = Block { index: watcher.index, wait: Duration::from_hours(1) };
        self.call(
            at,
            get(watcher.pair, watcher.key, watcher.is_stale, Some(block)),
            Call::Watch(watcher, number),
        );
    }

    fn pair(&mut self, id: u64) -> &mut Pair {
        self.clients.pairs.get_mut(&id).expect("calls end with their pair")
    }

    fn call(&mut self, at: usize, request: Request, call: Call) {
        let (id, pid) = (self.new_id(), self.agent(at).pid);
        self.trace(at, || format!("call {id}: {request:?}"));
        self.clients.calls.insert(id, (pid, call));
        self.notify(at, self.now, AgentEvent::Request(id, Some(request)));
    }

    pub(super) fn on_answered(&mut self, at: usize, id: u64, outcome: &Outcome) {
        self.trace(at, || format!("return {id}: {outcome:?}"));
        if let Some(call) = self.calls.get_mut(&id) {
            *call = Some(outcome.clone());
        }
        let Some((_, call)) = self.clients.calls.remove(&id) else { return };
        let is_final = matches!(call, Call::Final(..));
        match (call, outcome) {
            (Call::Write(pair, number), Ok(_) | Err(Error::Conflict(..))) => {
                self.oracle.count(if outcome.is_ok() { Check::Write } else { Check::Conflict });
                self.pair(pair).history.written(number, outcome.is_ok());
            }
            (Call::Write(..), Err(Error::Unknown)) => self.oracle.count(Check::UnknownOutcome),
            (Call::Write(pair, number), _) => {
                self.oracle.count_if(Check::UpgradeRefused, *outcome == Err(Error::NotUpgraded));
                self.pair(pair).history.refused(number);
            }
            (Call::Read(pair, number, key @ Some(_)), Ok(found)) => {
                self.pair(pair).on_read(number, key, found);
            }
            (Call::Read(pair, number, None) | Call::Final(pair, number), Ok(found)) => {
                self.pair(pair).on_read(number, None, found);
                self.pair(pair).is_final = is_final;
            }
            (Call::Watch(mut watcher, number), _) => {
                if let Ok(found) = outcome {
                    (watcher.index, watcher.cells) = (found.index, cells(found).map(|(cell, _)| cell));
                    if !watcher.is_stale {
                        self.pair(watcher.pair).on_read(number, watcher.key, found);
                    }
                }
                self.watch(at, watcher);
            }
            (Call::Open(pair), Ok(found)) => {
                self.pair(pair).sessions.extend(found.sessions().map(|session| session.id));
            }
            (Call::Keep(id, renewed), Ok(found)) => self.on_session(id, renewed, found),
            (_, Err(_)) => {}
        }
    }

    fn on_session(&mut self, id: SessionId, renewed: Option<Instant>, found: &Found) {
        match (found.sessions().next(), renewed) {
            (Some(session), Some(at)) => {
                let last = self.clients.renewed.entry(session.id).or_insert(at);
                *last = at.max(*last);
            }
            (Some(_), None) => {}
            (None, _) => {
                let Some(age) = self.clients.renewed.remove(&id).map(|at| self.now.since(at)) else { return };
                self.oracle
                    .check(Check::SessionLasts, age >= TTL * 2, || format!("{id} has ended after {age:?}"));
            }
        }
    }

    /// Reads every pair once more, and waits until the watchers agree and the short sessions have ended.
    pub(super) fn settle_clients(&mut self) {
        let mut problem = None;
        for _ in 0..SETTLING {
            let pids: Vec<u64> =
                self.machines.iter().filter_map(|machine| Some(machine.agent.as_ref()?.pid)).collect();
            self.clients.calls.retain(|_, (pid, _)| pids.contains(pid));
            let at = self.choose(|machine| machine.agent.is_some())[0];
            let behind = self.clients.behind();
            let due = self
                .clients
                .pairs
                .iter()
                .filter(|(id, pair)| !pair.is_final || behind.is_some_and(|one| one.pair == **id));
            let due: Vec<u64> = due.map(|(id, _)| *id).collect();
            let sessions: Vec<SessionId> = self.clients.renewed.keys().copied().collect();
            let is_open = self.clients.calls.values().any(|(_, call)| !matches!(call, Call::Watch(..)));
            problem = (is_open || !due.is_empty() || !sessions.is_empty())
                .then(|| format!("{behind:?}, {due:?}, {sessions:?}"));
            if problem.is_none() {
                break;
            }
            for id in due {
                let number = self.pair(id).history.call(Vec::new());
                self.call(at, get(id, None, false, None), Call::Final(id, number));
            }
            for id in sessions {
                self.look_for(at, id);
            }
            self.advance(SECOND);
        }
        self.end_clients();
        self.oracle.check(Check::CaughtUp, problem.is_none(), || problem.unwrap_or_default());
    }

    /// Judges the histories, and forgets all clients.
    pub(super) fn end_clients(&mut self) {
        let Clients { pairs, calls, .. } = std::mem::take(&mut self.clients);
        for (id, Pair { history, .. }) in pairs {
            self.oracle
                .check(Check::Linearizable, history.is_linearizable(), || format!("the keys below {id}/"));
        }
        for (id, (pid, _)) in calls {
            for at in self.choose(|machine| machine.agent.as_ref().is_some_and(|agent| agent.pid == pid)) {
                self.notify(at, self.now, AgentEvent::Request(id, None));
            }
        }
    }
}

impl Clients {
    /// A watcher that differs from the last read.
    fn behind(&self) -> Option<Watcher> {
        self.calls.values().find_map(|(_, call)| {
            let Call::Watch(watcher, _) = call else { return None };
            keys(watcher.key)
                .any(|key| watcher.cells[key] != self.pairs[&watcher.pair].seen[key].0)
                .then_some(*watcher)
        })
    }
}

impl Pair {
    fn on_read(&mut self, number: usize, key: Option<usize>, found: &Found) {
        let cells = cells(found);
        self.history.read(number, keys(key).map(|key| (key, cells[key].0)));
        for key in keys(key) {
            self.seen[key] = cells[key];
        }
    }
}

fn keys(key: Option<usize>) -> impl Iterator<Item = usize> {
    (0..2).filter(move |one| key.is_none_or(|key| key == *one))
}

/// Some pairs have keys that need an upgrade of the log.
fn name(pair: u64, key: Option<usize>) -> Text {
    let width = if pair.is_multiple_of(8) { limits::SHORT_KEY } else { 0 };
    format!("{pair:0width$}/{}", key.map_or("", |key| ["a", "b"][key])).into()
}

fn cells(found: &Found) -> [(Cell, u64); 2] {
    let mut cells = [(None, 0); 2];
    // `GetOrEmpty` has an entry for a missing key too.
    for (key, entry) in found.entries().filter(|(_, entry)| entry.create_index > 0) {
        let value = entry.value.to_string().parse().expect("clients write numbers");
        cells[usize::from(key.ends_with(b"b"))] =
            (Some((value, entry.session.as_deref().copied())), entry.modify_index);
    }
    cells
}

fn get(pair: u64, key: Option<usize>, is_stale: bool, block: Option<Block>) -> Request {
    let scope = if key.is_some() { Scope::Key } else { Scope::Tree };
    Request::Read(Read { query: Query::Get(scope(name(pair, key))), is_stale }, block)
}

fn create(ttl: Duration) -> Request {
    Request::Write(Change::CreateSession(Session { ttl: Some(ttl), ..Session::default() }.into()))
}
