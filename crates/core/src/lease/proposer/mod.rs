//! The side of a host that wants, holds and gives back leases.
//!
//! A lease is asked for in two rounds: voters promise, then they grant. A holder asks for more time long before the end,
//! in one round. The invariant: the time of a lease is counted from before its round was sent, on this host's clock, and
//! no answer that arrives after the end counts.

mod responses;

use super::message::{Answer, Ask, Reply, Request};
use super::request::{Hold, LeaseRequest, Round, SENDS_MAX, State};
use super::want::{Event, Grip, Receipt, Want, WantId, Why};
use super::{Terms, VOTERS_MAX, VoterSet};
use crate::limits;
use crate::rng::Rng;
use crate::text::Text;
use crate::time::{Duration, Instant};
use std::collections::BTreeMap;

/// Ballots that are left out when a lease of an earlier life goes on: more than that life can have used after the last one
/// that it told, and few beside [`limits::BALLOTS_SAVED`].
const RESUME_GAP: usize = 1 << 12;

/// Shortest pause of a host that does not wait, and may get the lease all the same.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Longest first pause of a host whose ballot was too low, because another one asked at the same time.
const DUEL_BACKOFF: Duration = Duration::from_millis(20);

/// A lease that has ended, as long as not all voters know it.
#[derive(Clone, Debug, Hash)]
struct PendingRelease {
    name: Text,
    run: u64,
    token: u64,
    round: Round,
}

/// Wishes and leases of this host.
#[derive(Clone, Debug)]
pub(super) struct Proposer {
    run: u64,
    /// Highest ballot that was used or heard.
    highest_ballot: u64,
    requests: BTreeMap<WantId, LeaseRequest>,
    releases: Vec<PendingRelease>,
    rng: Rng,
}

/// Output of an asker: asks to voters by their places in the list, each in the name of a life, and events.
#[derive(Debug, Default)]
pub(super) struct Output {
    pub(super) outgoing: Vec<(usize, u64, Ask)>,
    pub(super) events: Vec<(WantId, Event)>,
}

/// Context that the parts of an asker share while one input is handled.
pub(super) struct Cx<'a> {
    pub(super) now: Instant,
    pub(super) terms: &'a Terms,
    pub(super) output: &'a mut Output,
    /// A voter with another list, because of which nothing new is granted.
    pub(super) rival: Option<&'a Text>,
}

impl Proposer {
    /// An asker that wants nothing.
    pub(super) fn new(mut rng: Rng, highest_ballot: u64) -> Proposer {
        Proposer { run: rng.u64(), highest_ballot, requests: BTreeMap::new(), releases: Vec::new(), rng }
    }

    /// Time at which something is due.
    pub(super) fn due(&self, terms: &Terms) -> Instant {
        let releases = self.releases.iter().map(|back| back.round.resend_at);
        self.requests
            .values()
            .map(|request| request.due(terms))
            .chain(releases)
            .min()
            .unwrap_or(Instant::NEVER)
    }

    /// Begins to ask for a lease.
    pub(super) fn want(&mut self, id: WantId, want: Want, cx: &mut Cx<'_>) {
        if self.requests.contains_key(&id) {
            return;
        }
        // Of the wants of one host for one name, one after the other is served, whatever the number of places.
        let alike = || self.requests.values().filter(|request| request.want.name == want.name);
        let is_held = alike().any(LeaseRequest::is_held);
        let is_first = !is_held && !alike().any(LeaseRequest::is_asking);
        let behind = if is_held { Why::Held(cx.terms.own.clone()) } else { Why::Turn };
        let is_hopeless = !is_first && !want.waits;
        let refusal = self.refusal(&want, cx).or_else(|| is_hopeless.then(|| behind.clone()));
        if let Some(why) = refusal {
            return cx.output.events.push((id, Event::Refused(why)));
        }
        let (state, reported) = if is_first {
            (State::Waiting { until: cx.now, is_patient: false }, None)
        } else {
            cx.output.events.push((id, Event::Waiting(behind.clone())));
            (State::Queued, Some(behind))
        };
        let why = Why::Unreachable;
        let request =
            LeaseRequest { want, since: cx.now, state, failures: 0, why, is_ballot_low: false, reported };
        self.requests.insert(id, request);
    }

    /// Why a wish is refused at once, whoever holds the lease.
    fn refusal(&self, want: &Want, cx: &Cx<'_>) -> Option<Why> {
        let is_valid = (1..=limits::LEASE_NAME).contains(&want.name.len())
            && (1..=limits::LEASE_PLACES).contains(&want.at_most)
            && want.ends_in <= limits::LEASE_ENDS_IN;
        match () {
            () if cx.terms.voters.is_empty() && !cx.terms.is_managed => Some(Why::NoVoters),
            () if !is_valid => Some(Why::Invalid),
            () if self.requests.len() >= limits::LEASES_WANTED => Some(Why::TooMany),
            () => None,
        }
    }

    /// Goes on with a lease that an earlier life has got, and asks for more time.
    pub(super) fn resume(&mut self, id: WantId, want: Want, grip: Grip, cx: &mut Cx<'_>) {
        let Grip { life: run, number: token, place: slot, ballot, until } = grip;
        let receipt = Receipt { name: want.name.clone(), number: token, life: run };
        // This very life may have it, for a client whose connection broke.
        let known = self.holder(&receipt).and_then(|known| self.requests.remove(&known));
        let refusal = self.refusal(&want, cx).or((slot >= want.at_most).then_some(Why::Invalid));
        if let Some(why) = refusal {
            return cx.output.events.push((id, Event::Refused(why)));
        }
        // The earlier life may have used higher ballots than the one that was told. One that is used again would be taken for
        // the same ask, and bring no time.
        let drawn = 1 + self.rng.below(RESUME_GAP) as u64;
        self.highest_ballot =
            self.highest_ballot.max(ballot.saturating_add(RESUME_GAP as u64)).saturating_add(drawn);
        let until = match known {
            Some(LeaseRequest { state: State::Holding(hold), .. }) => hold.until,
            _ => until.min(cx.now + cx.terms.hold() + want.ends_in),
        };
        // The client itself knows when to begin to stop. This is the latest time.
        let stop = Instant::from_nanos(until.as_nanos().saturating_sub(cx.terms.grace().as_nanos() as u64));
        let hold = Hold::new((run, token, slot), (stop, until), Round::default(), cx.now);
        let (since, why) = (cx.now, Why::Unreachable);
        let state = State::Holding(Hold { is_resumed: true, ..hold });
        self.requests.insert(
            id,
            LeaseRequest { want, since, state, failures: 0, why, is_ballot_low: false, reported: None },
        );
    }

    /// Asks for more time for all leases now.
    pub(super) fn extend(&mut self, cx: &mut Cx<'_>) {
        for id in self.requests.keys().copied().collect::<Vec<WantId>>() {
            if let Some(LeaseRequest { state: State::Holding(hold), .. }) = self.requests.get(&id)
                && !hold.is_abandoned
            {
                self.renew(id, cx);
            }
        }
    }

    /// Begins all rounds again under a new list, in which the voters have other places.
    pub(super) fn restart(&mut self, cx: &mut Cx<'_>) {
        let receipt = |PendingRelease { name, run, token, .. }| Receipt { name, number: token, life: run };
        let mut ended: Vec<Receipt> = self.releases.drain(..).map(receipt).collect();
        for request in self.requests.values_mut() {
            if let State::Proposing { round, .. } = &request.state {
                ended.push(Receipt { name: request.want.name.clone(), number: round.ballot, life: self.run });
            }
            if let State::Holding(hold) = &mut request.state {
                hold.round = Round { sends: SENDS_MAX, ..Round::default() };
                hold.renew_at = if hold.is_abandoned { Instant::NEVER } else { cx.now };
            } else if request.is_asking() {
                // The holder gets to the new voters first.
                let until = cx.now + RETRY_PAUSE + self.rng.duration_below(cx.terms.resend_interval());
                request.state = State::Waiting { until, is_patient: false };
            }
        }
        for receipt in ended {
            self.release(receipt, cx);
        }
    }

    /// Uses no ballot below this one any more.
    pub(super) fn raise(&mut self, floor: u64) {
        self.highest_ballot = self.highest_ballot.max(floor);
    }

    /// The highest ballot so far, and the longest time that any wanted lease has to stop.
    pub(super) fn extremes(&self) -> (u64, Duration) {
        (
            self.highest_ballot,
            self.requests.values().map(|request| request.want.ends_in).max().unwrap_or_default(),
        )
    }

    /// Sends the asks for more time again that have no majority yet.
    pub(super) fn repeat(&mut self, cx: &mut Cx<'_>) {
        for request in self.requests.values_mut() {
            if matches!(&request.state, State::Holding(hold) if !hold.is_abandoned && !hold.round.has_quorum(cx.terms))
            {
                request.send(self.run, cx);
            }
        }
    }

    /// Gives a lease back, or does not want it any more.
    pub(super) fn give_back(&mut self, id: WantId, cx: &mut Cx<'_>) {
        let Some(request) = self.requests.remove(&id) else { return };
        let name = request.want.name.clone();
        let token = match &request.state {
            State::Proposing { round, .. } => Some(round.ballot),
            State::Holding(Hold { token, .. }) | State::Lost { token, .. } => Some(*token),
            State::Queued | State::Waiting { .. } | State::Resting { .. } | State::Preparing { .. } => None,
        };
        if request.is_asking() {
            Round::new(self.highest_ballot, cx).broadcast(self.run, &Ask::new(&name, Request::Withdraw), cx);
        }
        if let Some(token) = token {
            self.release(Receipt { name: name.clone(), number: token, life: request.run(self.run) }, cx);
        }
        self.promote(&name, cx.now);
    }

    /// Lets a lease run out. Until then no other want of this host gets the name.
    pub(super) fn abandon(&mut self, id: WantId, cx: &mut Cx<'_>) {
        let Some(request) = self.requests.get_mut(&id) else { return };
        let State::Holding(hold) = &mut request.state else { return self.give_back(id, cx) };
        (hold.is_abandoned, hold.is_stopping, hold.renew_at) = (true, true, Instant::NEVER);
        hold.round.sends = SENDS_MAX;
    }

    /// Tells the voters that a lease has ended. It may be one of an earlier life.
    pub(super) fn release(&mut self, receipt: Receipt, cx: &mut Cx<'_>) {
        let Receipt { name, number: token, life: run } = receipt;
        let round = Round::new(self.new_ballot(), cx);
        round.broadcast(run, &Ask::new(&name, Request::Release { number: token }), cx);
        if self.releases.len() >= limits::LEASES_RETURNED {
            self.releases.remove(0);
        }
        self.releases.push(PendingRelease { name, run, token, round });
    }

    /// The want that holds the lease of this receipt.
    pub(super) fn holder(&self, receipt: &Receipt) -> Option<WantId> {
        self.requests.iter().find(|(_, request)| request.has(receipt)).map(|(id, _)| *id)
    }

    /// A ballot that was never used.
    pub(super) fn new_ballot(&mut self) -> u64 {
        self.highest_ballot = self.highest_ballot.saturating_add(1);
        self.highest_ballot
    }

    /// Lets the next want for this name ask, if none does.
    fn promote(&mut self, name: &Text, now: Instant) {
        let alike = || self.requests.iter().filter(|(_, request)| request.want.name == *name);
        if alike().any(|(_, request)| request.is_asking() || request.is_held()) {
            return;
        }
        let queued = alike().filter(|(_, request)| matches!(request.state, State::Queued));
        let next = queued.min_by_key(|(id, request)| (std::cmp::Reverse(request.want.priority), **id));
        if let Some(request) = next.map(|(id, _)| *id).and_then(|id| self.requests.get_mut(&id)) {
            request.state = State::Waiting { until: now, is_patient: false };
        }
    }

    /// Does what is due. What is due soon goes along, so that leases share packets.
    pub(super) fn tick(&mut self, cx: &mut Cx<'_>) {
        if cx.now < self.due(cx.terms) {
            return;
        }
        for id in self.requests.keys().copied().collect::<Vec<WantId>>() {
            self.advance(id, cx);
        }
        self.releases.retain_mut(|back| {
            let is_due = back.round.resend_at <= cx.now;
            let goes_on = !is_due || back.round.repeat(cx);
            if is_due && goes_on {
                let ask = Ask::new(&back.name, Request::Release { number: back.token });
                back.round.broadcast(back.run, &ask, cx);
            }
            goes_on
        });
    }

    fn advance(&mut self, id: WantId, cx: &mut Cx<'_>) {
        let (run, now) = (self.run, cx.now);
        let Some(request) = self.requests.get_mut(&id) else { return };
        match &mut request.state {
            State::Waiting { until, is_patient }
                if *until <= if *is_patient { now + cx.terms.time * 2 / 5 } else { now } =>
            {
                self.prepare(id, cx);
            }
            State::Resting { until, .. } if *until <= now + cx.terms.rest() / 2 => self.prepare(id, cx),
            State::Preparing { round, .. } | State::Proposing { round, .. } if round.resend_at <= now => {
                if round.repeat(cx) {
                    request.send(run, cx);
                } else {
                    self.fail(id, cx);
                }
            }
            State::Holding(hold) if hold.until <= now && hold.is_abandoned => {
                let name = request.want.name.clone();
                self.requests.remove(&id);
                self.promote(&name, now);
            }
            State::Holding(hold) if hold.until <= now => {
                request.state = State::Lost { run: hold.run, token: hold.token };
                cx.output.events.push((id, Event::Lost));
            }
            State::Holding(hold) => {
                if !hold.is_stopping && hold.stop <= now {
                    hold.is_stopping = true;
                    cx.output.events.push((id, Event::Stop { by: hold.until }));
                }
                let is_due = hold.round.resend_at <= now;
                if hold.renew_at <= now + cx.terms.renewal_interval() / 2 {
                    self.renew(id, cx);
                } else if is_due
                    && !hold.round.is_settled(cx.terms, request.want.ends_in)
                    && hold.round.repeat(cx)
                {
                    request.send(run, cx);
                }
            }
            _ => {}
        }
    }

    /// Asks for promises.
    fn prepare(&mut self, id: WantId, cx: &mut Cx<'_>) {
        let round = Round::new(self.new_ballot(), cx);
        let Some(request) = self.requests.get_mut(&id) else { return };
        (request.why, request.is_ballot_low) = (Why::Unreachable, false);
        request.state = State::Preparing { round, taken: [0; VOTERS_MAX] };
        request.send(self.run, cx);
    }

    /// Asks for more time.
    fn renew(&mut self, id: WantId, cx: &mut Cx<'_>) {
        let round = Round::new(self.new_ballot(), cx);
        let Some(request) = self.requests.get_mut(&id) else { return };
        if let State::Holding(hold) = &mut request.state {
            (hold.round, hold.renew_at, hold.preempting) = (round, cx.now + cx.terms.renewal_interval(), 0);
        }
        request.send(self.run, cx);
    }

    /// Ends an attempt that cannot succeed.
    fn fail(&mut self, id: WantId, cx: &mut Cx<'_>) {
        let Some(request) = self.requests.get_mut(&id) else { return };
        let proposed =
            if let State::Proposing { round, .. } = &request.state { Some(round.ballot) } else { None };
        let (name, why) = (request.want.name.clone(), request.why.clone());
        let time = cx.terms.time;
        // Whoever does not wait still asks until somebody holds the lease. What keeps it from that is over by then.
        let is_contended = request.since + time * 3 > cx.now
            && request.round().is_some_and(|round| round.is_contended(cx.terms));
        if !request.is_ballot_low && !request.want.waits && !is_contended {
            cx.output.events.push((id, Event::Refused(why)));
            return self.give_back(id, cx);
        }
        request.failures =
            if request.is_ballot_low || why == Why::Unreachable { request.failures + 1 } else { 0 };
        let grown = 1 << request.failures.min(6);
        // The refusal told this host the current ballots, so it may ask again at once. A second refusal means that another
        // host is asking too.
        let (pause, is_patient) = match why {
            _ if request.is_ballot_low && request.failures == 1 => (Duration::ZERO, false),
            _ if request.is_ballot_low => (self.rng.duration_below(DUEL_BACKOFF * grown), false),
            Why::Unreachable => {
                (self.rng.duration_below((cx.terms.resend_interval() * grown).min(time)), false)
            }
            _ if !request.want.waits => (RETRY_PAUSE + self.rng.duration_below(RETRY_PAUSE), false),
            _ => (time + self.rng.duration_below(time * 2 / 5), true),
        };
        request.state = match request.round() {
            Some(round) if is_patient && round.accepted == 0 && round.rejected == round.rest => {
                State::Resting { until: cx.now + cx.terms.rest(), ballot: round.ballot }
            }
            _ => State::Waiting { until: cx.now + pause, is_patient },
        };
        if !request.is_ballot_low && request.want.waits && request.reported.as_ref() != Some(&why) {
            request.reported = Some(why.clone());
            cx.output.events.push((id, Event::Waiting(why)));
        }
        if let Some(token) = proposed {
            self.release(Receipt { name, number: token, life: self.run }, cx);
        }
    }
}
