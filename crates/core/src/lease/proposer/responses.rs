//! How a proposer counts promises, grants and refusals.

use super::*;

impl Proposer {
    /// Takes the answer of a voter to an ask of this life, or of an earlier one.
    pub(in crate::lease) fn on_response(&mut self, voter: usize, run: u64, answer: Answer, cx: &mut Cx<'_>) {
        let Answer { name, ballot, next, what, ends_in, may_rest } = answer;
        let reach = self.highest_ballot.saturating_add(limits::BALLOT_LEAP);
        self.highest_ballot = self.highest_ballot.max(next.saturating_sub(1).min(reach));
        let bit = 1 << voter;
        if what == Reply::Released {
            self.releases.retain_mut(|back| {
                back.round.accepted |= if (back.run, back.round.ballot) == (run, ballot) { bit } else { 0 };
                back.round.accepted != cx.terms.all()
            });
            return;
        }
        if what == Reply::Free && run == self.run {
            return self.on_free(voter, &name, cx);
        }
        if !may_rest {
            // This voter answers after the majority, and would forget a host that rests.
            self.wake(|ballot_of_rest| ballot_of_rest == ballot, cx);
        }
        let own = self.run;
        let is_its = |request: &mut LeaseRequest| {
            request.run(own) == run && request.round().is_some_and(|round| round.ballot == ballot)
        };
        let asked =
            self.requests.iter_mut().find_map(|(id, request)| is_its(request).then_some((*id, request)));
        let Some((id, request)) = asked else { return };
        let (priority, has_stop_time) = (request.want.priority, ends_in >= request.want.ends_in);
        match (&mut request.state, what) {
            (State::Preparing { round, taken }, Reply::Promise { taken: slots }) => {
                round.accept(bit, false);
                taken[voter] = slots;
            }
            (State::Proposing { round, .. }, Reply::Grant { .. }) => round.accept(bit, has_stop_time),
            (State::Holding(hold), Reply::Grant { rival }) => {
                hold.round.accept(bit, has_stop_time);
                hold.preempting |= if rival.is_some_and(|rival| rival > priority) { bit } else { 0 };
            }
            (State::Preparing { round, .. }, Reply::Held { by }) if may_rest => {
                round.rest |= bit;
                return self.on_rejection(id, voter, Why::Held(by), cx);
            }
            (_, Reply::Held { by }) => return self.on_rejection(id, voter, Why::Held(by), cx),
            (_, Reply::Turn) => return self.on_rejection(id, voter, Why::Turn, cx),
            (_, Reply::Abstain) => {
                let why = cx.rival.map_or(Why::Abstaining, |rival| Why::TwoLists(rival.clone()));
                return self.on_rejection(id, voter, why, cx);
            }
            (_, Reply::Size { of: slots }) => return self.on_rejection(id, voter, Why::Size(slots), cx),
            (_, Reply::Full) => return self.on_rejection(id, voter, Why::Full, cx),
            (_, Reply::Low) => {
                request.is_ballot_low = true;
                return self.on_rejection(id, voter, Why::Unreachable, cx);
            }
            _ => return,
        }
        self.tally(id, cx);
    }

    /// Lets all wishes that rest ask again soon.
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

    /// Takes note that a voter has another list.
    pub(in crate::lease) fn on_other_list(&mut self, voter: usize, cx: &mut Cx<'_>) {
        for id in self.requests.keys().copied().collect::<Vec<WantId>>() {
            self.on_rejection(id, voter, Why::OtherList(cx.terms.voters[voter].clone()), cx);
        }
    }

    /// A voter says that it is time to ask.
    fn on_free(&mut self, voter: usize, name: &Text, cx: &mut Cx<'_>) {
        let run = self.run;
        for request in self.requests.values_mut().filter(|request| request.want.name == *name) {
            match &mut request.state {
                State::Waiting { .. } | State::Resting { .. } => {
                    request.state = State::Waiting { until: cx.now, is_patient: false };
                }
                State::Preparing { round, .. } if round.rejected & 1 << voter != 0 => {
                    round.reopen(1 << voter);
                    request.send(run, cx);
                }
                // The refusal that this overtook may still come.
                State::Preparing { round, .. } => round.freed |= 1 << voter,
                _ => {}
            }
        }
    }

    /// Counts a voter that does not agree to the present round.
    fn on_rejection(&mut self, id: WantId, voter: usize, why: Why, cx: &mut Cx<'_>) {
        let (run, bit) = (self.run, 1 << voter);
        let Some(request) = self.requests.get_mut(&id) else { return };
        let Some(round) = request.round().filter(|round| round.accepted & bit == 0) else { return };
        if round.freed & bit != 0 {
            round.freed &= !bit;
            return request.send(run, cx);
        }
        round.reject(bit, &why);
        request.why = why.max(request.why.clone());
        self.tally(id, cx);
    }

    /// Goes on if the present round has a majority, or cannot get one any more.
    fn tally(&mut self, id: WantId, cx: &mut Cx<'_>) {
        let Some(request) = self.requests.get_mut(&id) else { return };
        match &mut request.state {
            State::Preparing { round, taken } => {
                let votes = |slot: u8| {
                    let free =
                        |(voter, taken): (usize, &u64)| VoterSet::from(taken >> slot & 1 == 0) << voter;
                    round.accepted & taken.iter().enumerate().map(free).sum::<VoterSet>()
                };
                let (slots, pending) = (|| 0..request.want.at_most, round.pending(cx.terms));
                let won = slots().filter(|slot| cx.terms.is_quorum(votes(*slot)));
                if let Some(slot) = won.min_by_key(|slot| votes(*slot).count_zeros()) {
                    // The clock of the lease starts here, before anybody is asked for it.
                    let round = Round::new(round.ballot, cx);
                    request.state = State::Proposing { round, slot };
                    request.send(self.run, cx);
                } else if !slots().any(|slot| cx.terms.is_quorum(votes(slot) | pending)) {
                    self.fail(id, cx);
                }
            }
            State::Proposing { round, slot } => {
                if round.has_quorum(cx.terms) {
                    let (round, slot) = (round.clone(), *slot);
                    self.acquire(id, round, slot, cx);
                } else if round.is_rejected(cx.terms) {
                    self.fail(id, cx);
                }
            }
            State::Holding(hold) => {
                let round = hold.round.clone();
                if round.has_quorum(cx.terms) && hold.extend(&round, request.want.ends_in, cx.terms) {
                    cx.output.events.push((id, hold.event(&request.want.name)));
                }
                if hold.is_abandoned {
                    return;
                }
                if !hold.is_yielding && cx.terms.is_quorum(hold.preempting) {
                    hold.is_yielding = true;
                    cx.output.events.push((id, Event::GiveWay));
                }
                // A new voter does not know the lease yet, and may be needed because an old one is dead.
                let needs_voter = cx.terms.is_managed && !round.has_quorum(cx.terms);
                if request.is_ballot_low && (needs_voter || round.is_rejected(cx.terms)) {
                    (request.is_ballot_low, hold.renew_at) = (false, cx.now);
                }
            }
            _ => {}
        }
    }

    /// Holds a lease that a majority has granted.
    fn acquire(&mut self, id: WantId, round: Round, slot: u8, cx: &mut Cx<'_>) {
        let Some(request) = self.requests.get_mut(&id) else { return };
        let times = (round.start + cx.terms.stop_after(), round.until(cx.terms, request.want.ends_in));
        let renew_at = round.start + cx.terms.renewal_interval();
        let hold = Hold::new((self.run, round.ballot, slot), times, round, renew_at);
        if hold.stop <= cx.now {
            // The grants came so late that the lease would end before it began.
            return self.fail(id, cx);
        }
        cx.output.events.push((id, hold.event(&request.want.name)));
        (request.state, request.failures, request.is_ballot_low, request.reported) =
            (State::Holding(hold), 0, false, None);
    }
}
