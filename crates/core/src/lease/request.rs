//! A request for a lease, and how far it has come: it waits, runs one of the two phases, or holds the lease.
//!
//! Invariant: a lease rests on one round that a quorum has granted, and ends before the grants of that round do.

use super::message::{Ask, Request};
use super::proposer::{Cx, Outgoing};
use super::want::{Event, Grip, Receipt, Want, Why};
use super::{Terms, VOTERS_MAX, VoterSet};
use crate::backoff::Backoff;
use crate::text::Text;
use crate::time::{Duration, Instant};

/// Times that a round is sent to voters that do not respond.
pub(super) const SENDS_MAX: u32 = 3;

/// One request to all voters, and their responses.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Round {
    pub(super) ballot: u64,
    /// The clock reading from before it was first sent.
    pub(super) start: Instant,
    /// Voters that have promised or granted.
    pub(super) accepted: VoterSet,
    /// Those of them that grant the stop time too.
    pub(super) with_stop_time: VoterSet,
    /// Voters that have refused.
    pub(super) rejected: VoterSet,
    /// Those that refused because somebody holds the lease.
    pub(super) held: VoterSet,
    /// Those that refused because others come first.
    pub(super) turn: VoterSet,
    /// Those that let the host rest.
    pub(super) rest: VoterSet,
    /// Voters that have said meanwhile that a slot is free.
    pub(super) freed: VoterSet,
    pub(super) sends: u32,
    pub(super) resend_at: Instant,
}

#[derive(Clone, Debug, Hash)]
pub(super) enum State {
    /// Another request of this host for the same name goes first.
    Queued,
    /// Prepares again at this time. A patient one goes earlier if it can share a packet with other requests.
    Waiting { until: Instant, is_patient: bool },
    /// Is far back in the queue, as the responses to this ballot say, and prepares at this time unless a voter wakes it.
    Resting { until: Instant, ballot: u64 },
    /// Phase 1: collects promises, each with the slots that are taken at its voter.
    Preparing { round: Round, taken: [u64; VOTERS_MAX] },
    /// Phase 2: collects grants.
    Proposing { round: Round, slot: u8 },
    /// Holds the lease.
    Holding(Hold),
    /// The lease has expired, and the driver has yet to say that its work has stopped.
    Lost { run: u64, token: u64 },
}

/// A lease that this host holds.
#[derive(Clone, Debug, Hash)]
pub(super) struct Hold {
    /// The run that acquired the lease, under which the voters know it.
    pub(super) run: u64,
    pub(super) token: u64,
    pub(super) slot: u8,
    /// Time at which the driver must begin to stop.
    pub(super) stop: Instant,
    /// End of the lease.
    pub(super) until: Instant,
    /// The last proposal.
    pub(super) round: Round,
    pub(super) renew_at: Instant,
    /// Whether it must not be renewed before that time, not even to share a packet, because it duels with another holder.
    pub(super) is_backing_off: bool,
    /// Voters that know a host which preempts this one.
    pub(super) preempting: VoterSet,
    /// Whether [`Event::Stop`] was emitted, or is not needed.
    pub(super) is_stopping: bool,
    /// Whether [`Event::GiveWay`] was emitted.
    pub(super) is_yielding: bool,
    /// Whether it is left to expire.
    pub(super) is_abandoned: bool,
    /// Whether `stop` is only the latest possible time, because the lease is resumed and has not been extended since.
    pub(super) is_resumed: bool,
}

#[derive(Clone, Debug, Hash)]
pub(super) struct LeaseRequest {
    pub(super) want: Want,
    pub(super) since: Instant,
    pub(super) state: State,
    /// Attempts or renewals in a row that failed only because of their ballots, or because too few voters responded.
    pub(super) failures: u32,
    /// Why this round fails.
    pub(super) why: Why,
    /// Whether a voter has refused the ballot, so that a higher one may help.
    pub(super) is_ballot_low: bool,
    /// The last reason that the driver was told.
    pub(super) reported: Option<Why>,
}

impl Round {
    /// A round that is sent now.
    pub(super) fn new(ballot: u64, cx: &Cx<'_>) -> Round {
        let resend_at = cx.now + cx.terms.resend_interval();
        Round { ballot, start: cx.now, sends: 1, resend_at, ..Round::default() }
    }

    pub(super) fn has_quorum(&self, terms: &Terms) -> bool {
        terms.is_quorum(self.accepted)
    }

    /// Whether a quorum grants the stop time too.
    fn has_stop_time(&self, terms: &Terms) -> bool {
        terms.is_quorum(self.with_stop_time)
    }

    /// Whether a holder needs no further responses.
    pub(super) fn is_settled(&self, terms: &Terms, ends_in: Duration) -> bool {
        self.has_quorum(terms) && (ends_in.is_zero() || self.has_stop_time(terms))
    }

    /// End of the lease that this round has won. It counts from before the round was sent, because each voter counts from
    /// a later moment, which the holder does not know.
    fn lease_end(&self, terms: &Terms, ends_in: Duration) -> Instant {
        debug_assert!(self.has_quorum(terms), "a holder has grants from a majority of each side");
        // A voter of an earlier release, or one whose disk fails, grants no stop time.
        let granted_stop_time = if self.has_stop_time(terms) { ends_in } else { Duration::ZERO };
        debug_assert!(
            terms.grant_outlasts(terms.hold() + granted_stop_time, granted_stop_time),
            "a lease ends before its grants do"
        );
        self.start + terms.hold() + granted_stop_time
    }

    /// Records a promise or a grant, and whether it includes the stop time.
    pub(super) fn accept(&mut self, voter: VoterSet, has_stop_time: bool) {
        self.accepted |= voter;
        self.rejected &= !voter;
        if has_stop_time {
            self.with_stop_time |= voter;
        }
    }

    /// Records a refusal.
    pub(super) fn reject(&mut self, voter: VoterSet, why: &Why) {
        self.rejected |= voter;
        match why {
            Why::Held(_) => self.held |= voter,
            Why::Turn => self.turn |= voter,
            _ => {}
        }
    }

    /// Forgets a voter's refusal, because it may accept now.
    pub(super) fn reopen(&mut self, voter: VoterSet) {
        self.rejected &= !voter;
        self.held &= !voter;
        self.turn &= !voter;
        self.rest &= !voter;
    }

    /// Whether a quorum responds, but no majority reports a holder. Each of a few hosts that ask at the same moment may be
    /// the first at some voters.
    pub(super) fn is_contended(&self, terms: &Terms) -> bool {
        let has_responded = terms.is_quorum(self.accepted | self.held | self.turn);
        has_responded && !terms.is_majority_of_either_side(self.held)
    }

    /// Whether so many voters have refused that no quorum is left.
    pub(super) fn is_rejected(&self, terms: &Terms) -> bool {
        !terms.is_quorum(self.accepted | self.pending(terms))
    }

    /// Whether every voter that has responded lets the host rest.
    pub(super) fn allows_rest(&self) -> bool {
        self.accepted == 0 && self.rejected == self.rest
    }

    /// Voters that have not responded.
    pub(super) fn pending(&self, terms: &Terms) -> VoterSet {
        terms.all() & !(self.accepted | self.rejected)
    }

    /// Counts another send, and returns whether it is allowed.
    pub(super) fn repeat(&mut self, cx: &Cx<'_>) -> bool {
        self.resend_at = cx.now + Backoff::unbounded(cx.terms.resend_interval()).nth(self.sends);
        self.sends += 1;
        self.sends <= SENDS_MAX
    }

    /// Sends a request with this round's ballot to all voters that have not responded.
    pub(super) fn broadcast(&self, run: u64, ask: &Ask, cx: &mut Cx<'_>) {
        let responded = self.accepted | self.rejected;
        for voter in 0..cx.terms.voters.len() {
            if responded & (1 << voter) == 0 {
                let ask = Ask { ballot: self.ballot, ..ask.clone() };
                cx.output.outgoing.push(Outgoing { voter, run, ask });
            }
        }
    }
}

impl State {
    /// Prepares at this time, and no earlier.
    pub(super) fn prepare_at(until: Instant) -> State {
        State::Waiting { until, is_patient: false }
    }
}

impl LeaseRequest {
    pub(super) fn new(want: Want, state: State, now: Instant) -> LeaseRequest {
        let why = Why::Unreachable;
        LeaseRequest { want, since: now, state, failures: 0, why, is_ballot_low: false, reported: None }
    }

    pub(super) fn round(&mut self) -> Option<&mut Round> {
        match &mut self.state {
            State::Preparing { round, .. } | State::Proposing { round, .. } => Some(round),
            State::Holding(hold) => Some(&mut hold.round),
            State::Queued | State::Waiting { .. } | State::Resting { .. } | State::Lost { .. } => None,
        }
    }

    /// Whether the host waits for the lease at the voters.
    pub(super) fn is_asking(&self) -> bool {
        !self.is_held() && !matches!(self.state, State::Queued)
    }

    /// Whether it holds a lease, or one that has expired and was not given back.
    pub(super) fn is_held(&self) -> bool {
        matches!(self.state, State::Holding(_) | State::Lost { .. })
    }

    /// Whether the attempt is better repeated with a higher ballot than continued: a voter has refused its ballot, and those
    /// that could make up for it are overdue. They may be down, and a rival may wait for them in the same way.
    pub(super) fn is_outbid(&self) -> bool {
        let (State::Preparing { round, .. } | State::Proposing { round, .. }) = &self.state else {
            return false;
        };
        self.is_ballot_low && round.sends > 1
    }

    /// Time at which something is due.
    pub(super) fn due(&self, terms: &Terms) -> Instant {
        match &self.state {
            State::Queued | State::Lost { .. } => Instant::NEVER,
            State::Waiting { until, .. } | State::Resting { until, .. } => *until,
            State::Preparing { round, .. } | State::Proposing { round, .. } => round.resend_at,
            State::Holding(hold) => {
                let next_event = if hold.is_stopping { hold.until } else { hold.stop };
                let is_done =
                    hold.round.is_settled(terms, self.want.ends_in) || hold.round.sends >= SENDS_MAX;
                let resend_at = if is_done { Instant::NEVER } else { hold.round.resend_at };
                next_event.min(hold.renew_at).min(resend_at)
            }
        }
    }

    /// Sends the current round to all voters that have not responded.
    pub(super) fn send(&self, own_run: u64, cx: &mut Cx<'_>) {
        let Want { at_most: slots, priority, takes_back, ends_in, waits, .. } = self.want;
        let waited = cx.now.since(self.since).as_millis() as u64;
        let mut broadcast = |round: &Round, what: Request| {
            let ask = Ask { ends_in, tries: !waits, ..Ask::new(&self.want.name, what) };
            round.broadcast(self.run(own_run), &ask, cx);
        };
        match &self.state {
            State::Preparing { round, .. } => {
                broadcast(round, Request::Prepare { of: slots, priority, takes_back, waited });
            }
            // The ballot of the first proposal becomes the fencing token.
            State::Proposing { round, slot } => {
                broadcast(round, Request::Propose { of: slots, place: *slot, number: round.ballot });
            }
            State::Holding(hold) => {
                broadcast(&hold.round, Request::Propose { of: slots, place: hold.slot, number: hold.token });
            }
            State::Queued | State::Waiting { .. } | State::Resting { .. } | State::Lost { .. } => {}
        }
    }

    /// The run under which the voters know this request: the one that acquired the lease, or else this agent's.
    pub(super) fn run(&self, own_run: u64) -> u64 {
        match &self.state {
            State::Holding(Hold { run, .. }) | State::Lost { run, .. } => *run,
            _ => own_run,
        }
    }

    /// Whether it holds the lease of this receipt, or did until that expired.
    pub(super) fn has(&self, receipt: &Receipt) -> bool {
        let (State::Holding(Hold { run, token, .. }) | State::Lost { run, token }) = &self.state else {
            return false;
        };
        self.want.name == receipt.name && *run == receipt.life && *token == receipt.number
    }

    /// The lease that voters may have granted for this request, even if no quorum has.
    pub(super) fn receipt(&self, own_run: u64) -> Option<Receipt> {
        let token = match &self.state {
            State::Proposing { round, .. } => round.ballot,
            State::Holding(Hold { token, .. }) | State::Lost { token, .. } => *token,
            State::Queued | State::Waiting { .. } | State::Resting { .. } | State::Preparing { .. } => {
                return None;
            }
        };
        Some(Receipt { name: self.want.name.clone(), number: token, life: self.run(own_run) })
    }
}

impl Hold {
    /// The lease that a quorum has granted in this round.
    pub(super) fn acquired(run: u64, slot: u8, round: Round, ends_in: Duration, terms: &Terms) -> Hold {
        Hold {
            run,
            token: round.ballot,
            slot,
            stop: round.start + terms.stop_after(),
            until: round.lease_end(terms, ends_in),
            renew_at: round.start + terms.renewal_interval(),
            round,
            is_backing_off: false,
            preempting: 0,
            is_stopping: false,
            is_yielding: false,
            is_abandoned: false,
            is_resumed: false,
        }
    }

    /// A lease of an earlier run that ends at `until`, and is renewed at once.
    pub(super) fn resumed(grip: &Grip, until: Instant, cx: &Cx<'_>) -> Hold {
        // The client itself knows when to begin to stop. This is the latest time.
        let stop = Instant::from_nanos(until.as_nanos().saturating_sub(cx.terms.grace().as_nanos() as u64));
        Hold {
            run: grip.life,
            token: grip.number,
            slot: grip.place,
            stop,
            until,
            renew_at: cx.now,
            round: Round::default(),
            is_backing_off: false,
            preempting: 0,
            is_stopping: false,
            is_yielding: false,
            is_abandoned: false,
            is_resumed: true,
        }
    }

    /// Applies the current round, which a quorum has granted. Returns whether the lease's times have changed.
    pub(super) fn extend(&mut self, ends_in: Duration, cx: &Cx<'_>) -> bool {
        debug_assert!(cx.now < self.until, "no response counts after the end of a lease");
        let round_stop = self.round.start + cx.terms.stop_after();
        let stop = if self.is_resumed { round_stop } else { self.stop.max(round_stop) };
        // Voters never shorten a grant, so an earlier round that won more time still counts.
        let until = self.until.max(self.round.lease_end(cx.terms, ends_in));
        debug_assert!(stop <= until, "work begins to stop before its lease ends");
        let has_changed = stop != self.stop || until != self.until;
        self.stop = stop;
        self.until = until;
        self.is_resumed = false;
        has_changed
    }

    /// The event that reports the lease to the driver.
    pub(super) fn event(&self, name: &Text) -> Event {
        let receipt = Receipt { name: name.clone(), number: self.token, life: self.run };
        let Hold { slot, stop, until, .. } = *self;
        Event::Held { receipt, place: slot, ballot: self.round.ballot, stop, until }
    }
}
