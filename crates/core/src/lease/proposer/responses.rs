//! How a proposer counts promises, grants and refusals, and moves from one phase to the next (leases.md 3).
//!
//! Invariant: a response counts only for the round with its run and ballot, and each voter counts once.

use super::{Cx, Proposer, pause_after_low_ballot};
use crate::lease::message::{Answer, Reply};
use crate::lease::request::{Hold, LeaseRequest, Round, State};
use crate::lease::want::{Event, WantId, Why};
use crate::lease::{VOTERS_MAX, VoterSet};
use crate::limits;
use crate::rng::Rng;
use crate::text::Text;

impl Proposer {
    /// Handles a voter's response to a request of this run, or of an earlier one whose lease was resumed.
    pub(in crate::lease) fn on_response(&mut self, voter: usize, run: u64, answer: Answer, cx: &mut Cx<'_>) {
        let Answer { name, ballot, next: min_ballot, what: reply, ends_in, may_rest } = answer;
        // The next ballot is one that this voter accepts. A single wrong message must not use up the range, though.
        let highest_plausible = self.highest_ballot.saturating_add(limits::BALLOT_LEAP);
        self.raise(min_ballot.saturating_sub(1).min(highest_plausible));
        let voter_bit: VoterSet = 1 << voter;
        if reply == Reply::Released {
            return self.on_released(voter_bit, run, ballot, cx);
        }
        if reply == Reply::Free && run == self.run {
            return self.on_free(voter_bit, &name, cx);
        }
        if !may_rest {
            // This voter may respond after the quorum did, and would forget a host that rests.
            self.wake(|resting_ballot| resting_ballot == ballot, cx);
        }
        // A grant for another round began at another time, so it says nothing about the end of this one's lease.
        let own_run = self.run;
        let is_addressee = |request: &mut LeaseRequest| {
            request.run(own_run) == run && request.round().is_some_and(|round| round.ballot == ballot)
        };
        let addressee = self
            .requests
            .iter_mut()
            .find_map(|(id, request)| is_addressee(request).then_some((*id, request)));
        let Some((id, request)) = addressee else { return };
        let has_stop_time = ends_in >= request.want.ends_in;
        let why = match reply {
            Reply::Promise { taken: taken_slots } => {
                let State::Preparing { round, taken } = &mut request.state else { return };
                round.accept(voter_bit, false);
                taken[voter] = taken_slots;
                return self.tally(id, cx);
            }
            Reply::Grant { rival } => {
                match &mut request.state {
                    State::Proposing { round, .. } => round.accept(voter_bit, has_stop_time),
                    State::Holding(hold) => {
                        hold.round.accept(voter_bit, has_stop_time);
                        if rival.is_some_and(|priority| priority > request.want.priority) {
                            hold.preempting |= voter_bit;
                        }
                    }
                    _ => return,
                }
                return self.tally(id, cx);
            }
            Reply::Held { by } => {
                if may_rest && let State::Preparing { round, .. } = &mut request.state {
                    round.rest |= voter_bit;
                }
                Why::Held(by)
            }
            Reply::Low => {
                request.is_ballot_low = true;
                if request.is_held() {
                    // Each other slot's holder may renew before the next attempt arrives, and would outbid it again.
                    let lead = u64::from(limits::LEASE_PLACES);
                    let ahead = min_ballot.saturating_add(lead).min(highest_plausible);
                    self.highest_ballot = self.highest_ballot.max(ahead);
                }
                Why::Unreachable
            }
            Reply::Turn => Why::Turn,
            Reply::Abstain => cx.rival.map_or(Why::Abstaining, |rival| Why::TwoLists(rival.clone())),
            Reply::Size { of: slots } => Why::Size(slots),
            Reply::Full => Why::Full,
            Reply::Released | Reply::Free => return,
        };
        self.on_rejection(id, voter_bit, why, cx);
    }

    /// Counts a voter with another list as a refusal in all rounds.
    pub(in crate::lease) fn on_other_list(&mut self, voter: usize, cx: &mut Cx<'_>) {
        for id in self.ids() {
            self.on_rejection(id, 1 << voter, Why::OtherList(cx.terms.voters[voter].clone()), cx);
        }
    }

    /// Lets all resting requests prepare again soon.
    pub(in crate::lease) fn end_rests(&mut self, cx: &Cx<'_>) {
        self.wake(|_| true, cx);
    }

    /// The same for those that rest since one of these ballots.
    fn wake(&mut self, is_meant: impl Fn(u64) -> bool, cx: &Cx<'_>) {
        for request in self.requests.values_mut() {
            if let State::Resting { until, ballot } = request.state
                && is_meant(ballot)
            {
                request.state = State::Waiting { until: until.min(cx.now + cx.terms.time), is_patient: true };
            }
        }
    }

    /// Records that a voter has confirmed a release, which is done when all have.
    fn on_released(&mut self, voter: VoterSet, run: u64, ballot: u64, cx: &Cx<'_>) {
        self.releases.retain_mut(|release| {
            if release.receipt.life == run && release.round.ballot == ballot {
                release.round.accepted |= voter;
            }
            release.round.accepted != cx.terms.all()
        });
    }

    /// Handles a voter's notification that it is time to prepare.
    fn on_free(&mut self, voter: VoterSet, name: &Text, cx: &mut Cx<'_>) {
        for request in self.requests.values_mut().filter(|request| request.want.name == *name) {
            match &mut request.state {
                State::Waiting { .. } | State::Resting { .. } => request.state = State::prepare_at(cx.now),
                State::Preparing { round, .. } if round.rejected & voter != 0 => {
                    round.reopen(voter);
                    request.send(self.run, cx);
                }
                // The refusal that this overtook may still come.
                State::Preparing { round, .. } => round.freed |= voter,
                _ => {}
            }
        }
    }

    /// Counts a voter that refuses the current round.
    fn on_rejection(&mut self, id: WantId, voter: VoterSet, why: Why, cx: &mut Cx<'_>) {
        let Some(request) = self.requests.get_mut(&id) else { return };
        let Some(round) = request.round() else { return };
        if round.accepted & voter != 0 {
            // The voter stays bound by what it has accepted, whatever it says to a duplicate.
            return;
        }
        if round.freed & voter != 0 {
            // The refusal is older than the voter's notification, so the voter is asked again.
            round.freed &= !voter;
            return request.send(self.run, cx);
        }
        round.reject(voter, &why);
        request.why = why.max(request.why.clone());
        self.tally(id, cx);
    }

    /// Goes on if the current round has a quorum, or cannot get one any more.
    fn tally(&mut self, id: WantId, cx: &mut Cx<'_>) {
        let Some(request) = self.requests.get_mut(&id) else { return };
        match &request.state {
            State::Preparing { round, taken } => {
                let slots = || 0..request.want.at_most;
                let votes = |slot: u8| round.accepted & voters_with_free_slot(taken, slot);
                let won = slots().filter(|slot| cx.terms.is_quorum(votes(*slot)));
                let most_votes = won.min_by_key(|slot| votes(*slot).count_zeros());
                let pending = round.pending(cx.terms);
                if let Some(slot) = most_votes {
                    debug_assert!(
                        round.has_quorum(cx.terms),
                        "a first proposal follows a quorum of promises"
                    );
                    // The clock of the lease starts here, before any voter can grant it.
                    request.state = State::Proposing { round: Round::new(round.ballot, cx), slot };
                    request.send(self.run, cx);
                } else if request.is_outbid()
                    || !slots().any(|slot| cx.terms.is_quorum(votes(slot) | pending))
                {
                    self.fail(id, cx);
                }
            }
            State::Proposing { round, slot } if round.has_quorum(cx.terms) => {
                let hold = Hold::acquired(self.run, *slot, round.clone(), request.want.ends_in, cx.terms);
                self.acquire(id, hold, cx);
            }
            State::Proposing { round, .. } if request.is_outbid() || round.is_rejected(cx.terms) => {
                self.fail(id, cx);
            }
            State::Holding(_) => tally_renewal(id, request, &mut self.rng, cx),
            _ => {}
        }
    }

    /// Begins to hold a lease that a quorum has granted.
    fn acquire(&mut self, id: WantId, hold: Hold, cx: &mut Cx<'_>) {
        if hold.stop <= cx.now {
            // The grants came so late that the work would have to stop before it began.
            return self.fail(id, cx);
        }
        debug_assert!(cx.now < hold.until, "a lease begins before its end");
        let Some(request) = self.requests.get_mut(&id) else { return };
        cx.emit(id, hold.event(&request.want.name));
        request.state = State::Holding(hold);
        request.failures = 0;
        request.is_ballot_low = false;
        request.reported = None;
    }
}

/// Extends a held lease if its last round has a quorum, and reacts to preemption and to refusals.
fn tally_renewal(id: WantId, request: &mut LeaseRequest, rng: &mut Rng, cx: &mut Cx<'_>) {
    let State::Holding(hold) = &mut request.state else { return };
    let has_quorum = hold.round.has_quorum(cx.terms);
    if has_quorum {
        request.failures = 0;
    }
    if has_quorum && hold.extend(request.want.ends_in, cx) {
        cx.emit(id, hold.event(&request.want.name));
    }
    if hold.is_abandoned {
        return;
    }
    if !hold.is_yielding && cx.terms.is_quorum(hold.preempting) {
        hold.is_yielding = true;
        cx.emit(id, Event::GiveWay);
    }
    // A new voter does not know the lease yet, and may be needed because an old one is dead.
    let may_need_new_voter = cx.terms.is_managed && !has_quorum;
    let needs_higher_ballot =
        request.is_ballot_low && (may_need_new_voter || hold.round.is_rejected(cx.terms));
    if needs_higher_ballot {
        request.is_ballot_low = false;
        if !hold.is_backing_off {
            // The holders of two slots can outbid each other at the voters that have forgotten their grants.
            request.failures += 1;
            hold.renew_at = hold.renew_at.min(cx.now + pause_after_low_ballot(request.failures, rng));
            hold.is_backing_off = true;
        }
    }
}

/// The voters that have not reported this slot as taken.
fn voters_with_free_slot(taken: &[u64; VOTERS_MAX], slot: u8) -> VoterSet {
    let mut voters = 0;
    for (voter, taken_slots) in taken.iter().enumerate() {
        if taken_slots & (1 << slot) == 0 {
            voters |= 1 << voter;
        }
    }
    voters
}
