//! The last act of a world: one partial failure strikes a settled cluster, and lasts.
//!
//! Random faults overlap, so nothing can be demanded of the store meanwhile. Here the truth is simple, and the rule is strict:
//! while a majority of the voters is healthy and connected, a client that reaches one of them is served within a bound.

use super::agent::AgentEvent;
use super::faults::Fault;
use super::rules::{Check, describe};
use super::world::{Cut, Machine, Scheduled, World};
use std::collections::BTreeMap;
use std::sync::Arc;
use villein_core::store::kv::{
    Change, Found, Op, Outcome, Query, Read, Request, Scope, Session, SessionId, Verb, limits,
};
use villein_core::store::{Link, Position, Seat};
use villein_core::time::{Duration, Instant};
use villein_store::read;

const STEP: Duration = Duration::from_millis(100);

/// Time in which a leader that cannot apply entries gives way, and in which a client that retries is served.
const GIVES_WAY: Duration = Duration::from_secs(5);
pub(super) const SERVED: Duration = Duration::from_secs(8);

/// Time for which a failure lasts. A session that is not renewed ends within it.
const LASTS: Duration = Duration::from_secs(26);

/// Pause between two operations of a client.
pub(super) const PAUSE: Duration = Duration::from_secs(1);

/// Time of a slow sync, and in which such disks elect a leader. A rewrite of the log takes two syncs.
const SLOW_SYNC: Duration = Duration::from_secs(2);
const SLOW_ELECTION: Duration = Duration::from_secs(25);

/// Bytes of a value that needs a stream, the values that are copied over a slow link, and its bytes per second.
const LONG_VALUE: usize = 4096;
const COPIED_VALUES: usize = 24;
const SLOW_LINK: u64 = 3000;

/// The outcomes of the requests that this file makes; `None` while one is open.
pub(super) type Calls = BTreeMap<u64, Option<Outcome>>;

/// A client that repeats each operation until it succeeds.
struct Prober {
    machine: usize,
    /// Counts its operations, and selects the kind of the next one.
    turn: usize,
    call: Option<u64>,
    /// The first attempt of the present operation, or the time of the next one.
    since: Instant,
}

impl World {
    /// Tries one of this world's partial failures, if the cluster has three working voters.
    pub(super) fn fail_partially(&mut self) {
        let drawn: Vec<Fault> = self.faults.iter().copied().filter(|fault| fault.is_partial()).collect();
        let Some(fault) =
            self.options.partial_failure.or_else(|| drawn.get(self.rng.below(drawn.len().max(1))).copied())
        else {
            return;
        };
        let voters = self.voter_machines();
        // A voter that is still copying the store is not healthy yet.
        let have_caught_up = |world: &World| {
            voters
                .iter()
                .all(|voter| world.machines[*voter].position() == world.machines[voters[0]].position())
        };
        let has_settled = self.wait(LASTS * 4, have_caught_up);
        self.oracle.check(Check::CaughtUp, has_settled, || "a voter stays behind".to_owned());
        let is_whole = self.oracle.newest().is_some_and(|list| list.seats.len() == voters.len());
        let Some(leader) = self.leader().filter(|_| is_whole && voters.len() >= 3) else { return };
        let follower = voters.iter().copied().find(|voter| *voter != leader).expect("there are three voters");
        self.trace(leader, || format!("leads when {fault:?} strikes"));
        self.struck.insert(fault);
        self.is_gentle = false;
        match fault {
            Fault::HungDisk | Fault::LostTcp => {
                let victim = if self.rng.below(4) == 0 { follower } else { leader };
                self.break_voter(fault, victim);
            }
            Fault::CutLink => self.cut_link(leader),
            Fault::SlowSyncs => self.slow_down_disks(leader, &voters),
            Fault::SlowLink => self.copy_slowly(follower),
            _ => self.restore_from_different_backups(follower, &voters),
        }
    }

    /// The machines whose replicas vote, in random order.
    fn voter_machines(&mut self) -> Vec<usize> {
        self.choose(|machine| {
            machine.link().is_some_and(|link| {
                link.list()
                    .zip(link.id())
                    .is_some_and(|(list, id)| list.seat(id).is_some_and(Seat::is_needed))
            })
        })
    }

    pub(super) fn leader(&self) -> Option<usize> {
        (0..self.machines.len()).find(|at| self.leads(*at))
    }

    fn leads(&self, at: usize) -> bool {
        self.machines[at].link().is_some_and(Link::leads)
    }

    fn break_voter(&mut self, fault: Fault, victim: usize) {
        let Some(session) = self.open_session(victim) else { return };
        let mut clients = self.choose(|machine| machine.agent.is_some());
        if fault == Fault::HungDisk {
            self.machines[victim].hung_until = Instant::NEVER;
        } else {
            self.machines[victim].lacks_tcp_until = Instant::NEVER;
            clients.retain(|client| *client != victim);
        }
        self.probe(&clients, session, Some(victim));
    }

    /// Cuts one host off from the leader, in one direction or in both.
    fn cut_link(&mut self, leader: usize) {
        let Some(session) = self.open_session(leader) else { return };
        let mut clients = self.choose(|machine| machine.agent.is_some());
        clients.retain(|client| *client != leader);
        let cut = |from: usize, to: usize| Cut { from: 1 << from, to: 1 << to, until: Instant::NEVER };
        let mut cuts = vec![cut(clients[0], leader), cut(leader, clients[0])];
        self.rng.shuffle(&mut cuts);
        cuts.truncate(1 + self.rng.below(2));
        self.cuts.extend(cuts);
        self.probe(&clients, session, None);
    }

    /// Has clients use the store while a failure lasts. The first one renews a session. A `broken` voter must not lead.
    fn probe(&mut self, clients: &[usize], session: SessionId, broken: Option<usize>) {
        // The bounds are for replicas that keep some entries. Otherwise a voter that is one behind needs a snapshot, in tiny parts.
        let replicas =
            self.machines.iter_mut().filter_map(|machine| machine.replica.as_mut()?.replica.as_mut());
        replicas.for_each(|replica| replica.compact_after(1 << 20));
        let began = self.now;
        let prober = |machine: &usize| Prober { machine: *machine, turn: 0, call: None, since: began };
        let mut probers: Vec<Prober> = clients.iter().take(3).map(prober).collect();
        while self.now < began + LASTS {
            for (number, prober) in probers.iter_mut().enumerate() {
                self.advance_prober(prober, (number == 0).then_some(session));
            }
            if let Some(broken) = broken.filter(|_| self.now >= began + GIVES_WAY) {
                let leads = self.leads(broken);
                self.oracle.check(Check::GivesWay, !leads, || format!("h{broken} leads"));
            }
            if !self.advance(STEP) {
                return;
            }
        }
    }

    fn advance_prober(&mut self, prober: &mut Prober, session: Option<SessionId>) {
        let request = match (prober.turn % 3, session) {
            (0, _) => set("long", LONG_VALUE),
            (1, _) => set("short", 1),
            (_, Some(session)) => Request::Renew(session),
            (_, None) => {
                Request::Read(Read { query: Query::Get(Scope::Key("long".into())), is_stale: false }, None)
            }
        };
        if let Some(outcome) = prober.call.and_then(|call| self.take_outcome(call)) {
            prober.call = None;
            if let Ok(found) = outcome {
                if request == Request::Renew(session.unwrap_or(0)) {
                    let lasts = found.sessions().next().is_some();
                    self.oracle
                        .check(Check::SessionLasts, lasts, || "a renewed session has ended".to_owned());
                }
                prober.turn += 1;
                prober.since = self.now + PAUSE;
                return;
            }
        }
        let (machine, turn) = (prober.machine, prober.turn);
        let is_in_time = self.now.since(prober.since) <= SERVED;
        self.oracle
            .check(Check::Served, is_in_time, || format!("operation {turn} of h{machine} waits too long"));
        if prober.call.is_none() && prober.since <= self.now {
            prober.call = Some(self.begin_call(prober.machine, request));
        }
    }

    /// The leader dies, and the syncs of most others take seconds. They must elect one of them, and keep it.
    fn slow_down_disks(&mut self, leader: usize, voters: &[usize]) {
        for voter in voters {
            self.set_drained(*voter, false);
        }
        self.advance(PAUSE * 2);
        let are_all_slow = self.rng.below(2) == 0;
        for voter in voters {
            self.machines[*voter].sync_time = (are_all_slow || self.rng.below(2) == 0).then_some(SLOW_SYNC);
        }
        self.kill(self.leader().unwrap_or(leader));
        let has_elected = self.wait(SLOW_ELECTION, |world| world.leader().is_some());
        self.oracle.check(Check::Elects, has_elected, || "slow disks elect no leader".to_owned());

        // The leader may give way to a faster disk, but the leadership must not go round.
        let mut leaders = Vec::from_iter(self.leader());
        let end = self.now + LASTS;
        while self.now < end && self.advance(PAUSE) {
            let Some(leader) = self.leader() else { continue };
            self.begin_call(leader, set("short", 1));
            leaders.push(leader);
        }
        leaders.dedup();
        self.oracle.check(Check::LeaderStays, leaders.len() <= 2, || format!("the leaders were {leaders:?}"));
    }

    /// A voter loses its log, and the copy takes much longer than a change of voters otherwise may.
    fn copy_slowly(&mut self, voter: usize) {
        let lost = self.machines[voter].link().and_then(Link::id).expect("a voter has an ID");
        let write = |number| Op {
            value: vec![0; LONG_VALUE].into(),
            ..Op::new(Verb::Set, format!("copy/{number}").into())
        };
        if self.perform(voter, Request::transaction((0..COPIED_VALUES).map(write).collect(), false)).is_none()
        {
            return;
        }
        self.bandwidth = Some(SLOW_LINK);
        self.damage(Fault::WipeLog, voter);
        self.plan_within(100, Scheduled::Boot(voter));
        let copy = Duration::from_secs((COPIED_VALUES * LONG_VALUE) as u64 / SLOW_LINK);
        let is_replaced = |world: &World| world.oracle.newest().is_some_and(|list| list.seat(lost).is_none());
        // The transaction may still be on its way to a voter, and then takes as long as the copy.
        let has_ended = self.wait(copy + copy * 3, is_replaced);
        let list = self.oracle.newest().map_or_default(describe);
        self.oracle.check(Check::CopyEnds, has_ended, || list);
    }

    fn open_session(&mut self, at: usize) -> Option<SessionId> {
        let session = Session { ttl: Some(*limits::TTL.start()), ..Session::default() };
        let found = self.perform(at, Request::Write(Change::CreateSession(session.into())));
        self.oracle.check(Check::Served, found.is_some(), || "a settled store creates no session".to_owned());
        found?.sessions().next().map(|session| session.id)
    }

    fn begin_call(&mut self, at: usize, request: Request) -> u64 {
        let call = self.new_id();
        self.calls.insert(call, None);
        self.notify(at, self.now, AgentEvent::Request(call, Some(request)));
        call
    }

    fn take_outcome(&mut self, call: u64) -> Option<Outcome> {
        let outcome = self.calls.get_mut(&call)?.take()?;
        self.calls.remove(&call);
        Some(outcome)
    }

    /// Makes one attempt, and waits for it.
    pub(super) fn perform(&mut self, at: usize, request: Request) -> Option<Arc<Found>> {
        let call = self.begin_call(at, request);
        self.wait(SERVED, |world| world.calls[&call].is_some());
        self.take_outcome(call)?.ok()
    }

    /// Returns whether the condition has come true within this time.
    pub(super) fn wait(&mut self, time: Duration, condition: impl Fn(&World) -> bool) -> bool {
        let end = self.now + time;
        while !condition(self) && self.now < end && self.advance(STEP) {}
        condition(self)
    }
}

impl Machine {
    /// The last entry in its log file.
    pub(super) fn position(&self) -> Position {
        self.files.store.log().and_then(|file| read(file).ok()).map_or_default(|(_, log)| log.position())
    }
}

pub(super) fn set(key: &str, bytes: usize) -> Request {
    Request::transaction(vec![Op { value: vec![0; bytes].into(), ..Op::new(Verb::Set, key.into()) }], false)
}
