//! The proposer: the side of a host that acquires, renews and releases leases. `responses.rs` counts the voters' responses.
//!
//! A lease is acquired in two phases: voters promise, then they grant. A holder renews long before the end, with phase 2
//! alone. The invariant: a lease is counted from before its proposal was sent, on this host's clock, and no response that
//! arrives after its end counts.

mod responses;

use std::collections::BTreeMap;

use super::message::{Ask, Request};
use super::request::{Hold, LeaseRequest, Round, SENDS_MAX, State};
use super::want::{Event, Grip, Receipt, Want, WantId, Why};
use super::{Terms, VOTERS_MAX};
use crate::backoff::Backoff;
use crate::limits;
use crate::rng::Rng;
use crate::text::Text;
use crate::time::{Duration, Instant};

/// Ballots that are skipped when a lease of an earlier run is resumed: more than that run can have used after the last one
/// that it reported, and few beside [`limits::BALLOTS_SAVED`].
const RESUME_GAP: usize = 1 << 12;

/// Shortest pause of a host that does not wait, and may get the lease all the same.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Longest pause of a host whose ballot was too low, because another one asked at the same time.
const DUEL_BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(1280));

/// The requests and leases of this host.
#[derive(Clone, Debug)]
pub(super) struct Proposer {
    /// Random ID of this run of the agent.
    run: u64,
    /// Highest ballot that was used or seen.
    highest_ballot: u64,
    requests: BTreeMap<WantId, LeaseRequest>,
    releases: Vec<PendingRelease>,
    rng: Rng,
}

/// Output of a proposer.
#[derive(Debug, Default)]
pub(super) struct Output {
    pub(super) outgoing: Vec<Outgoing>,
    pub(super) events: Vec<(WantId, Event)>,
}

/// A request to one voter.
#[derive(Debug)]
pub(super) struct Outgoing {
    /// Index of the voter in the list.
    pub(super) voter: usize,
    /// The run in whose name it is sent.
    pub(super) run: u64,
    pub(super) ask: Ask,
}

/// Context that the parts of a proposer share while one input is handled.
pub(super) struct Cx<'a> {
    pub(super) now: Instant,
    pub(super) terms: &'a Terms,
    pub(super) output: &'a mut Output,
    /// A voter with a conflicting list, because of which nothing new is granted.
    pub(super) rival: Option<&'a Text>,
}

/// A release that not all voters have confirmed.
#[derive(Clone, Debug, Hash)]
struct PendingRelease {
    receipt: Receipt,
    round: Round,
}

impl Proposer {
    /// A proposer without requests, whose ballots begin above `floor`.
    pub(super) fn new(mut rng: Rng, floor: u64) -> Proposer {
        Proposer {
            run: rng.u64(),
            highest_ballot: floor,
            requests: BTreeMap::new(),
            releases: Vec::new(),
            rng,
        }
    }

    /// Time at which something is due.
    pub(super) fn due(&self, terms: &Terms) -> Instant {
        let requests = self.requests.values().map(|request| request.due(terms));
        let releases = self.releases.iter().map(|release| release.round.resend_at);
        requests.chain(releases).min().unwrap_or(Instant::NEVER)
    }

    /// Begins to acquire a lease.
    pub(super) fn want(&mut self, id: WantId, want: Want, cx: &mut Cx<'_>) {
        if self.requests.contains_key(&id) {
            return;
        }
        if let Some(why) = self.refusal(&want, cx) {
            return cx.emit(id, Event::Refused(why));
        }
        // Voters tell requests apart only by their host, so those for one name are served in turn, whatever its slots.
        let same_name = || self.requests.values().filter(|request| request.want.name == want.name);
        let local_obstacle = if same_name().any(LeaseRequest::is_held) {
            Some(Why::Held(cx.terms.own.clone()))
        } else if same_name().any(LeaseRequest::is_asking) {
            Some(Why::Turn)
        } else {
            None
        };
        let request = match local_obstacle {
            None => LeaseRequest::new(want, State::prepare_at(cx.now), cx.now),
            Some(why) if want.waits => {
                cx.emit(id, Event::Waiting(why.clone()));
                LeaseRequest { reported: Some(why), ..LeaseRequest::new(want, State::Queued, cx.now) }
            }
            Some(why) => return cx.emit(id, Event::Refused(why)),
        };
        self.requests.insert(id, request);
    }

    /// Why a request is refused at once, whoever holds the lease.
    fn refusal(&self, want: &Want, cx: &Cx<'_>) -> Option<Why> {
        let is_valid = (1..=limits::LEASE_NAME).contains(&want.name.len())
            && (1..=limits::LEASE_PLACES).contains(&want.at_most)
            && want.ends_in <= limits::LEASE_ENDS_IN;
        if cx.terms.voters.is_empty() && !cx.terms.is_managed {
            Some(Why::NoVoters)
        } else if !is_valid {
            Some(Why::Invalid)
        } else if self.requests.len() >= limits::LEASES_WANTED {
            Some(Why::TooMany)
        } else {
            None
        }
    }

    /// Takes over a lease that an earlier run has acquired, and renews it.
    pub(super) fn resume(&mut self, id: WantId, want: Want, grip: Grip, cx: &mut Cx<'_>) {
        let receipt = Receipt { name: want.name.clone(), number: grip.number, life: grip.life };
        // This very run may hold it, for a client whose connection broke.
        let known = self.holder(&receipt).and_then(|known| self.requests.remove(&known));
        if let Some(why) = self.refusal(&want, cx) {
            return cx.emit(id, Event::Refused(why));
        }
        if grip.place >= want.at_most {
            return cx.emit(id, Event::Refused(Why::Invalid));
        }
        // The earlier run may have used higher ballots than it reported. Voters would take a reused one for a duplicate,
        // and confirm it without extending their grants.
        let above_earlier_run = grip.ballot.saturating_add(RESUME_GAP as u64);
        let jitter = 1 + self.rng.below(RESUME_GAP) as u64;
        self.highest_ballot = self.highest_ballot.max(above_earlier_run).saturating_add(jitter);
        let until = match known {
            Some(LeaseRequest { state: State::Holding(hold), .. }) => hold.until,
            // No round can have won more than this, whatever the client claims.
            _ => grip.until.min(cx.now + cx.terms.hold() + want.ends_in),
        };
        let state = State::Holding(Hold::resumed(&grip, until, cx));
        self.requests.insert(id, LeaseRequest::new(want, state, cx.now));
    }

    /// Renews all leases now.
    pub(super) fn extend(&mut self, cx: &mut Cx<'_>) {
        for id in self.ids() {
            if let Some(LeaseRequest { state: State::Holding(hold), .. }) = self.requests.get(&id)
                && !hold.is_abandoned
            {
                self.renew(id, cx);
            }
        }
    }

    /// Discards all rounds, because a new list gives the voters other indexes, and old responses must not count for them.
    pub(super) fn restart(&mut self, cx: &mut Cx<'_>) {
        let mut ended: Vec<Receipt> = self.releases.drain(..).map(|release| release.receipt).collect();
        for request in self.requests.values_mut() {
            if let State::Holding(hold) = &mut request.state {
                hold.round = Round { sends: SENDS_MAX, ..Round::default() };
                hold.renew_at = if hold.is_abandoned { Instant::NEVER } else { cx.now };
            } else if request.is_asking() {
                if let Some(proposed) = request.receipt(self.run) {
                    ended.push(proposed);
                }
                // The pause lets the holder reach the new voters first.
                let pause = RETRY_PAUSE + self.rng.duration_below(cx.terms.resend_interval());
                request.state = State::prepare_at(cx.now + pause);
            }
        }
        for receipt in ended {
            self.release(receipt, cx);
        }
    }

    /// Uses only ballots above this one from now on.
    pub(super) fn raise(&mut self, floor: u64) {
        self.highest_ballot = self.highest_ballot.max(floor);
    }

    /// The highest ballot that was used or seen.
    pub(super) fn highest_ballot(&self) -> u64 {
        self.highest_ballot
    }

    /// The longest stop time of any request.
    pub(super) fn longest_stop_time(&self) -> Duration {
        self.requests.values().map(|request| request.want.ends_in).max().unwrap_or_default()
    }

    /// Resends the renewals that have no quorum yet.
    pub(super) fn repeat(&self, cx: &mut Cx<'_>) {
        for request in self.requests.values() {
            let State::Holding(hold) = &request.state else { continue };
            if !hold.is_abandoned && !hold.round.has_quorum(cx.terms) {
                request.send(self.run, cx);
            }
        }
    }

    /// Releases a lease, or withdraws the request for it.
    pub(super) fn give_back(&mut self, id: WantId, cx: &mut Cx<'_>) {
        let Some(request) = self.requests.remove(&id) else { return };
        let name = &request.want.name;
        if request.is_asking() {
            Round::new(self.highest_ballot, cx).broadcast(self.run, &Ask::new(name, Request::Withdraw), cx);
        }
        if let Some(receipt) = request.receipt(self.run) {
            self.release(receipt, cx);
        }
        self.promote(name, cx.now);
    }

    /// Lets a lease expire. It is not released, because its work may still run. Until then no other request of this host
    /// gets the name.
    pub(super) fn abandon(&mut self, id: WantId, cx: &mut Cx<'_>) {
        let Some(request) = self.requests.get_mut(&id) else { return };
        let State::Holding(hold) = &mut request.state else { return self.give_back(id, cx) };
        hold.is_abandoned = true;
        hold.is_stopping = true;
        hold.renew_at = Instant::NEVER;
        hold.round.sends = SENDS_MAX;
    }

    /// Tells the voters that a lease has ended. It may be one of an earlier run.
    pub(super) fn release(&mut self, receipt: Receipt, cx: &mut Cx<'_>) {
        let release = PendingRelease { receipt, round: Round::new(self.new_ballot(), cx) };
        release.send(cx);
        if self.releases.len() >= limits::LEASES_RETURNED {
            self.releases.remove(0);
        }
        self.releases.push(release);
    }

    /// The request that holds the lease of this receipt.
    pub(super) fn holder(&self, receipt: &Receipt) -> Option<WantId> {
        self.requests.iter().find(|(_, request)| request.has(receipt)).map(|(id, _)| *id)
    }

    /// A ballot that was never used. At the end of the range it is one that no voter accepts.
    pub(super) fn new_ballot(&mut self) -> u64 {
        self.highest_ballot = self.highest_ballot.saturating_add(1);
        self.highest_ballot
    }

    /// Does what is due. What is due soon goes along, so that leases share packets.
    pub(super) fn tick(&mut self, cx: &mut Cx<'_>) {
        if cx.now < self.due(cx.terms) {
            return;
        }
        for id in self.ids() {
            self.advance(id, cx);
        }
        self.releases.retain_mut(|release| {
            if release.round.resend_at > cx.now {
                return true;
            }
            let may_resend = release.round.repeat(cx);
            if may_resend {
                release.send(cx);
            }
            may_resend
        });
    }

    fn ids(&self) -> Vec<WantId> {
        self.requests.keys().copied().collect()
    }

    /// Lets the next queued request for this name begin, if no other is active.
    fn promote(&mut self, name: &Text, now: Instant) {
        let same_name = || self.requests.iter().filter(|(_, request)| request.want.name == *name);
        if same_name().any(|(_, request)| request.is_asking() || request.is_held()) {
            return;
        }
        let queued = same_name().filter(|(_, request)| matches!(request.state, State::Queued));
        let next = queued.min_by_key(|(id, request)| (std::cmp::Reverse(request.want.priority), **id));
        if let Some(request) = next.map(|(id, _)| *id).and_then(|id| self.requests.get_mut(&id)) {
            request.state = State::prepare_at(now);
        }
    }

    /// Does what is due for one request.
    fn advance(&mut self, id: WantId, cx: &mut Cx<'_>) {
        let now = cx.now;
        let Some(request) = self.requests.get_mut(&id) else { return };
        match &mut request.state {
            State::Waiting { until, is_patient } => {
                let slack = if *is_patient { cx.terms.time * 2 / 5 } else { Duration::ZERO };
                if *until <= now + slack {
                    self.prepare(id, cx);
                }
            }
            State::Resting { until, .. } if *until <= now + cx.terms.rest() / 2 => self.prepare(id, cx),
            State::Preparing { round, .. } | State::Proposing { round, .. } if round.resend_at <= now => {
                if round.repeat(cx) && !request.is_outbid() {
                    request.send(self.run, cx);
                } else {
                    self.fail(id, cx);
                }
            }
            State::Holding(hold) if hold.until <= now && hold.is_abandoned => {
                let name = request.want.name.clone();
                self.requests.remove(&id);
                self.promote(&name, now);
            }
            // An expired lease is never revived, because another host may have held the slot since.
            State::Holding(hold) if hold.until <= now => {
                request.state = State::Lost { run: hold.run, token: hold.token };
                cx.emit(id, Event::Lost);
            }
            State::Holding(hold) => {
                if !hold.is_stopping && hold.stop <= now {
                    hold.is_stopping = true;
                    cx.emit(id, Event::Stop { by: hold.until });
                }
                let lead = if hold.is_backing_off { Duration::ZERO } else { cx.terms.renewal_interval() / 2 };
                let is_renewal_near = hold.renew_at <= now + lead;
                let is_response_overdue =
                    hold.round.resend_at <= now && !hold.round.is_settled(cx.terms, request.want.ends_in);
                if is_renewal_near {
                    self.renew(id, cx);
                } else if is_response_overdue && hold.round.repeat(cx) {
                    request.send(self.run, cx);
                }
            }
            _ => {}
        }
    }

    /// Begins phase 1 with a new ballot.
    fn prepare(&mut self, id: WantId, cx: &mut Cx<'_>) {
        let round = Round::new(self.new_ballot(), cx);
        let Some(request) = self.requests.get_mut(&id) else { return };
        request.why = Why::Unreachable;
        request.is_ballot_low = false;
        request.state = State::Preparing { round, taken: [0; VOTERS_MAX] };
        request.send(self.run, cx);
    }

    /// Proposes a held lease again. The new ballot keeps grants of earlier rounds from counting for the new start time.
    fn renew(&mut self, id: WantId, cx: &mut Cx<'_>) {
        let round = Round::new(self.new_ballot(), cx);
        let Some(request) = self.requests.get_mut(&id) else { return };
        if let State::Holding(hold) = &mut request.state {
            debug_assert!(cx.now < hold.until, "an expired lease is not renewed");
            debug_assert!(!hold.is_abandoned, "an abandoned lease is not renewed");
            hold.round = round;
            hold.renew_at = cx.now + cx.terms.renewal_interval();
            hold.is_backing_off = false;
            hold.preempting = 0;
        }
        request.send(self.run, cx);
    }

    /// Ends an attempt that cannot succeed, and schedules the next one or refuses the request.
    fn fail(&mut self, id: WantId, cx: &mut Cx<'_>) {
        let Some(request) = self.requests.get_mut(&id) else { return };
        debug_assert!(request.is_asking(), "a failed attempt releases no lease that is held");
        let why = request.why.clone();
        // A non-blocking request still asks until somebody holds the lease. Contention is over within three lease times.
        let is_recent = request.since + cx.terms.time * 3 > cx.now;
        let is_contended = is_recent && request.round().is_some_and(|round| round.is_contended(cx.terms));
        let tries_again = request.want.waits || request.is_ballot_low || is_contended;
        if !tries_again {
            cx.emit(id, Event::Refused(why));
            return self.give_back(id, cx);
        }
        let proposed = request.receipt(self.run);
        request.state = back_off(request, &mut self.rng, cx);
        let is_news = request.want.waits && !request.is_ballot_low && request.reported.as_ref() != Some(&why);
        if is_news {
            request.reported = Some(why.clone());
            cx.emit(id, Event::Waiting(why));
        }
        // A minority may have granted the proposal, and would keep other hosts out until that expires.
        if let Some(receipt) = proposed {
            self.release(receipt, cx);
        }
    }
}

impl Cx<'_> {
    fn emit(&mut self, id: WantId, event: Event) {
        self.output.events.push((id, event));
    }
}

impl PendingRelease {
    fn send(&self, cx: &mut Cx<'_>) {
        let ask = Ask::new(&self.receipt.name, Request::Release { number: self.receipt.number });
        self.round.broadcast(self.receipt.life, &ask, cx);
    }
}

/// The refusal told this host the current ballots, so it may ask again at once. A second refusal means that another proposer
/// duels with it, and only random pauses end that.
fn pause_after_low_ballot(failures: u32, rng: &mut Rng) -> Duration {
    if failures > 1 { rng.duration_below(DUEL_BACKOFF.nth(failures)) } else { Duration::ZERO }
}

/// Counts a failed attempt, and returns the state in which the request awaits its next one.
fn back_off(request: &mut LeaseRequest, rng: &mut Rng, cx: &Cx<'_>) -> State {
    let lease_time = cx.terms.time;
    let is_unreachable = request.why == Why::Unreachable;
    request.failures = if request.is_ballot_low || is_unreachable { request.failures + 1 } else { 0 };
    if request.is_ballot_low {
        return State::prepare_at(cx.now + pause_after_low_ballot(request.failures, rng));
    }
    if is_unreachable {
        let longest_pause = Backoff::new(cx.terms.resend_interval(), lease_time).nth(request.failures.min(6));
        return State::prepare_at(cx.now + rng.duration_below(longest_pause));
    }
    if !request.want.waits {
        return State::prepare_at(cx.now + RETRY_PAUSE + rng.duration_below(RETRY_PAUSE));
    }
    // The voters notify this host when its turn comes, so it only has to stay in their queues.
    let pause = lease_time + rng.duration_below(lease_time * 2 / 5);
    match request.round() {
        Some(round) if round.allows_rest() => {
            State::Resting { until: cx.now + cx.terms.rest(), ballot: round.ballot }
        }
        _ => State::Waiting { until: cx.now + pause, is_patient: true },
    }
}
