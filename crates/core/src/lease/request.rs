//! A wish for a lease, and how far it has come: it waits, asks in one of two rounds, or holds the lease.

use super::message::{Ask, Request};
use super::proposer::Cx;
use super::want::{Event, Receipt, Want, Why};
use super::{Terms, VOTERS_MAX, VoterSet};
use crate::text::Text;
use crate::time::{Duration, Instant};

/// Times that a round is sent to voters that do not answer.
pub(super) const SENDS_MAX: u32 = 3;

/// An ask to all voters.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Round {
    pub(super) ballot: u64,
    pub(super) start: Instant,
    /// Voters that agreed, one bit for each, and those that did not.
    pub(super) accepted: VoterSet,
    pub(super) rejected: VoterSet,
    /// Those of them that grant the time to end the work too.
    pub(super) with_stop_time: VoterSet,
    /// Those that refused because somebody holds the lease, and because others come first.
    pub(super) held: VoterSet,
    pub(super) turn: VoterSet,
    /// Those that let the host rest.
    pub(super) rest: VoterSet,
    /// Voters that said meanwhile that a place is free.
    pub(super) freed: VoterSet,
    pub(super) sends: u32,
    pub(super) resend_at: Instant,
}

#[derive(Clone, Debug, Hash)]
pub(super) enum State {
    /// Another want of this host for the same name asks first.
    Queued,
    /// Asks again at this time, or some time before if other asks go out.
    Waiting { until: Instant, is_patient: bool },
    /// Is far back in the queue, as the answers to this ballot say, and asks again at this time unless a voter wakes it.
    Resting { until: Instant, ballot: u64 },
    /// Collects promises, and which places are taken for each voter.
    Preparing { round: Round, taken: [u64; VOTERS_MAX] },
    /// Collects grants.
    Proposing { round: Round, slot: u8 },
    /// Holds the lease.
    Holding(Hold),
    /// The lease ended, and the driver has yet to say that it has stopped.
    Lost { run: u64, token: u64 },
}

#[derive(Clone, Debug, Hash)]
pub(super) struct Hold {
    /// Life of the agent that got the lease, under which the voters know it.
    pub(super) run: u64,
    pub(super) token: u64,
    pub(super) slot: u8,
    /// Time at which the driver must begin to stop, and the end.
    pub(super) stop: Instant,
    pub(super) until: Instant,
    /// The last ask for more time.
    pub(super) round: Round,
    pub(super) renew_at: Instant,
    /// Voters that know a host which takes the lease back.
    pub(super) preempting: VoterSet,
    pub(super) is_stopping: bool,
    pub(super) is_yielding: bool,
    /// Whether it runs out and is not wanted any more.
    pub(super) is_abandoned: bool,
    /// Whether `stop` is only the latest possible time, because the lease is resumed and has not been extended since.
    pub(super) is_resumed: bool,
}

#[derive(Clone, Debug, Hash)]
pub(super) struct LeaseRequest {
    pub(super) want: Want,
    pub(super) since: Instant,
    pub(super) state: State,
    /// Attempts in a row that ended for no reason but the ballots, or because too few voters answered.
    pub(super) failures: u32,
    /// Why this round fails, and whether a higher ballot may help.
    pub(super) why: Why,
    pub(super) is_ballot_low: bool,
    /// Last news for the driver.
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

    /// Whether a majority grants the time to end the work too.
    pub(super) fn has_stop_time(&self, terms: &Terms) -> bool {
        terms.is_quorum(self.with_stop_time)
    }

    /// Whether a holder needs no further answers.
    pub(super) fn is_settled(&self, terms: &Terms, ends_in: Duration) -> bool {
        self.has_quorum(terms) && (ends_in.is_zero() || self.has_stop_time(terms))
    }

    /// End of the lease that this round has got. It counts from before the round was sent.
    pub(super) fn until(&self, terms: &Terms, ends_in: Duration) -> Instant {
        self.start + terms.hold() + if self.has_stop_time(terms) { ends_in } else { Duration::ZERO }
    }

    /// Takes note of a voter that agrees, and whether it grants the time to end the work too.
    pub(super) fn accept(&mut self, voter: VoterSet, has_stop_time: bool) {
        self.accepted |= voter;
        self.rejected &= !voter;
        self.with_stop_time |= if has_stop_time { voter } else { 0 };
    }

    /// Takes note of a voter that does not agree.
    pub(super) fn reject(&mut self, voter: VoterSet, why: &Why) {
        self.rejected |= voter;
        self.held |= if matches!(why, Why::Held(_)) { voter } else { 0 };
        self.turn |= if *why == Why::Turn { voter } else { 0 };
    }

    /// Takes back what a voter has said, because it may agree now.
    pub(super) fn reopen(&mut self, voter: VoterSet) {
        for bits in [&mut self.rejected, &mut self.held, &mut self.turn, &mut self.rest] {
            *bits &= !voter;
        }
    }

    /// Whether a majority answers, and not because somebody holds the lease: each of a few hosts that ask at the same moment
    /// may be the first one at some voters.
    pub(super) fn is_contended(&self, terms: &Terms) -> bool {
        terms.is_quorum(self.accepted | self.held | self.turn)
            && !terms.sides.iter().any(|side| (self.held & side).count_ones() > side.count_ones() / 2)
    }

    /// Whether too many voters have refused.
    pub(super) fn is_rejected(&self, terms: &Terms) -> bool {
        !terms.is_quorum(self.accepted | self.pending(terms))
    }

    /// Voters that have not answered.
    pub(super) fn pending(&self, terms: &Terms) -> VoterSet {
        terms.all() & !(self.accepted | self.rejected)
    }

    /// Prepares to send the round once more; returns whether it was not sent often enough.
    pub(super) fn repeat(&mut self, cx: &Cx<'_>) -> bool {
        self.resend_at = cx.now + cx.terms.resend_interval() * (1 << self.sends);
        self.sends += 1;
        self.sends <= SENDS_MAX
    }

    /// Says something to all voters that have not answered.
    pub(super) fn broadcast(&self, run: u64, ask: &Ask, cx: &mut Cx<'_>) {
        for voter in
            (0..cx.terms.voters.len()).filter(|voter| (self.accepted | self.rejected) & 1 << voter == 0)
        {
            cx.output.outgoing.push((voter, run, Ask { ballot: self.ballot, ..ask.clone() }));
        }
    }
}

impl LeaseRequest {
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

    /// Whether it holds a lease, or one that has ended and was not given back.
    pub(super) fn is_held(&self) -> bool {
        matches!(self.state, State::Holding(_) | State::Lost { .. })
    }

    /// Time at which something is due.
    pub(super) fn due(&self, terms: &Terms) -> Instant {
        match &self.state {
            State::Queued | State::Lost { .. } => Instant::NEVER,
            State::Waiting { until, .. } | State::Resting { until, .. } => *until,
            State::Preparing { round, .. } | State::Proposing { round, .. } => round.resend_at,
            State::Holding(hold) => {
                let stop = if hold.is_stopping { hold.until } else { hold.stop };
                let is_settled =
                    hold.round.is_settled(terms, self.want.ends_in) || hold.round.sends >= SENDS_MAX;
                let resend_interval = if is_settled { Instant::NEVER } else { hold.round.resend_at };
                stop.min(hold.renew_at).min(resend_interval)
            }
        }
    }

    /// Sends the present round to all voters that have not answered, in the name of this life, or of that which got the
    /// lease.
    pub(super) fn send(&mut self, run: u64, cx: &mut Cx<'_>) {
        let Want { name, at_most: slots, priority, takes_back: preempts, ends_in, waits } = self.want.clone();
        let run = self.run(run);
        let (round, what) = match &self.state {
            State::Preparing { round, .. } => {
                let waited = cx.now.since(self.since).as_millis() as u64;
                (round, Request::Prepare { of: slots, priority, takes_back: preempts, waited })
            }
            State::Proposing { round, slot } => {
                (round, Request::Propose { of: slots, place: *slot, number: round.ballot })
            }
            State::Holding(Hold { round, slot, token, .. }) => {
                (round, Request::Propose { of: slots, place: *slot, number: *token })
            }
            State::Queued | State::Waiting { .. } | State::Resting { .. } | State::Lost { .. } => return,
        };
        let ask = Ask { name, ballot: round.ballot, what, ends_in, tries: !waits };
        round.broadcast(run, &ask, cx);
    }

    /// The life under which the voters know the lease; `own` is that of this agent.
    pub(super) fn run(&self, own: u64) -> u64 {
        match &self.state {
            State::Holding(Hold { run, .. }) | State::Lost { run, .. } => *run,
            _ => own,
        }
    }

    /// Whether it holds the lease of this receipt, or did until it ended.
    pub(super) fn has(&self, receipt: &Receipt) -> bool {
        let (State::Holding(Hold { run, token, .. }) | State::Lost { run, token }) = &self.state else {
            return false;
        };
        self.want.name == receipt.name && (*run, *token) == (receipt.life, receipt.number)
    }
}

impl Hold {
    /// A lease with its life, number and place, the times to stop and to end, and the round that got it.
    pub(super) fn new(
        (run, token, slot): (u64, u64, u8),
        (stop, until): (Instant, Instant),
        round: Round,
        renew_at: Instant,
    ) -> Hold {
        let (is_stopping, is_yielding, is_abandoned) = (false, false, false);
        Hold {
            run,
            token,
            slot,
            stop,
            until,
            round,
            renew_at,
            preempting: 0,
            is_stopping,
            is_yielding,
            is_abandoned,
            is_resumed: false,
        }
    }

    /// Takes the time that a round has got, if it is more; returns whether it is.
    pub(super) fn extend(&mut self, round: &Round, ends_in: Duration, terms: &Terms) -> bool {
        let known = (self.stop, self.until);
        let stop = round.start + terms.stop_after();
        self.stop = if std::mem::take(&mut self.is_resumed) { stop } else { self.stop.max(stop) };
        self.until = self.until.max(round.until(terms, ends_in));
        known != (self.stop, self.until)
    }

    /// The event that tells the driver of the lease.
    pub(super) fn event(&self, name: &Text) -> Event {
        let receipt = Receipt { name: name.clone(), number: self.token, life: self.run };
        let Hold { slot, stop, until, .. } = *self;
        Event::Held { receipt, place: slot, ballot: self.round.ballot, stop, until }
    }
}
