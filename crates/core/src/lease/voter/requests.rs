//! How a voter responds to prepare, propose and release (leases.md 3).
//!
//! Prepare is phase 1 of Paxos, and propose is phase 2; a grant is an accepted proposal that expires. Unlike in Paxos, a
//! higher ballot does not replace an accepted proposal, and a holder renews its grant without a new promise.
//!
//! Invariant: the lowest ballot that is accepted for a name never falls, and each promise and grant is below the stored bound.

use super::{Deferred, Response, Voter};
use crate::lease::durable::Durability;
use crate::lease::message::{Answer, Ask, Reply, Request};
use crate::lease::name::{Grant, LastGrant, LeaseState, Promise, ProposerId, Waiter};
use crate::limits;
use crate::text::Text;
use crate::time::{Duration, Instant};
use std::cmp::Ordering;

impl Voter {
    /// Handles a request.
    pub(in crate::lease) fn on_request(
        &mut self,
        now: Instant,
        from: &ProposerId,
        ask: Ask,
        out: &mut Vec<Response>,
    ) {
        // Only a proposer's last request counts: a deferred proposal must not undo the release that followed it.
        let is_superseded = |deferred: &Deferred| deferred.from == *from && deferred.ask.name == ask.name;
        self.deferred.retain(|deferred| !is_superseded(deferred));
        let awaits_bound = matches!(ask.what, Request::Propose { .. }) && !self.is_below_bound(ask.ballot);
        if awaits_bound && self.deferred.len() < limits::LEASES_WANTED {
            self.deferred.push(Deferred { from: from.clone(), ask: ask.clone() });
        }
        let is_full = self.votes.leases.len() >= limits::LEASES;
        if is_full && !self.votes.leases.contains_key(&ask.name) {
            let answer = Answer::new(&ask.name, ask.ballot, self.votes.floor, Reply::Full);
            return out.push(Response { to: from.clone(), answer });
        }
        let known = self.votes.leases.remove(&ask.name);
        let mut lease = known.unwrap_or_else(|| LeaseState::new(self.votes.floor, now));
        let min_ballot_before = lease.min_ballot;
        if let Some(answer) = self.respond(now, &mut lease, from, &ask) {
            self.assert_backed(now, &lease, from, &answer);
            // The voter does not know a holder's priority, so only the highest one is sure to preempt it.
            let is_move = matches!(ask.what, Request::Prepare { priority: i32::MAX, takes_back: true, .. });
            let must_notify_holder = is_move && matches!(answer.what, Reply::Held { .. });
            out.push(Response { to: from.clone(), answer });
            if must_notify_holder {
                out.extend(self.repeat_grant(now, &lease, &ask.name));
            }
        }
        debug_assert!(lease.min_ballot >= min_ballot_before, "a promise never falls");
        let name = ask.name;
        self.votes.leases.insert(name.clone(), lease);
        self.advance(now, &name, out);
    }

    /// Applies a request to the state of its name, and returns the response if there is one.
    fn respond(
        &mut self,
        now: Instant,
        lease: &mut LeaseState,
        from: &ProposerId,
        ask: &Ask,
    ) -> Option<Answer> {
        // Requests that are refused count too, so that their ballot and their duration are stored before they matter.
        self.observe_ballot(now, ask.ballot);
        let duration = self.observe_duration(now, ask.ends_in);
        // This is read first, because a prepare updates the host's entry in the queue.
        let is_patient = !ask.tries && lease.is_settled(from, now);
        let reply = match ask.what {
            Request::Prepare { of: slots, priority, takes_back: preempts, waited } => {
                let waited_nanos = waited.saturating_mul(1_000_000);
                let waiter = Waiter {
                    proposer: from.clone(),
                    slots,
                    priority,
                    preempts,
                    since: Instant::from_nanos(now.as_nanos().saturating_sub(waited_nanos)),
                    first_seen: now,
                    last_seen: now,
                    is_notified: false,
                };
                self.prepare(now, lease, ask, waiter)?
            }
            Request::Propose { of: slots, place: slot, number: token } => {
                // The abstention after a crash covers only the stored duration, so no grant may be longer.
                let ends_in = if duration == Durability::Stored { ask.ends_in } else { Duration::ZERO };
                let proposal = Grant {
                    holder: from.clone(),
                    slots,
                    slot,
                    token,
                    ballot: ask.ballot,
                    since: now,
                    until: now + self.grant_duration(ends_in),
                    ends_in,
                };
                self.propose(now, lease, proposal, duration)?
            }
            Request::Release { number: token } => {
                self.release(now, lease, from, token, ask.ballot);
                Reply::Released
            }
            Request::Withdraw => {
                lease.waiting.retain(|waiter| waiter.proposer != *from);
                return None;
            }
        };
        let mut answer = Answer::new(&ask.name, ask.ballot, lease.min_ballot, reply);
        let is_prepare = matches!(ask.what, Request::Prepare { .. });
        match answer.what {
            Reply::Grant { .. } => answer.ends_in = lease.ends_in(from),
            Reply::Held { .. } if is_prepare && is_patient && lease.free_slots() == 0 => {
                answer.may_rest = lease.let_rest(from, now, now + self.timeouts.rest);
            }
            _ => {}
        }
        Some(answer)
    }

    /// Phase 1: queues the host, and promises if it is the host's turn.
    fn prepare(&self, now: Instant, lease: &mut LeaseState, ask: &Ask, waiter: Waiter) -> Option<Reply> {
        let promise = Promise { ballot: ask.ballot, proposer: waiter.proposer.clone() };
        if lease.grants.iter().any(|grant| grant.is_for(&promise.proposer, promise.ballot)) {
            // The prepare came after its own proposal. Its host holds the lease, and does not wait.
            return None;
        }
        let slots = waiter.slots;
        let claimed_start = waiter.since;
        let position = lease.enqueue(waiter);
        if now < self.grants_from() || self.is_blocked {
            // A slot that looks free may be held, by a grant that a crash wiped out or by one of another list.
            return Some(Reply::Abstain);
        }
        if let Some(refusal) = lease.conflict(slots, None) {
            return Some(refusal);
        }
        // A non-blocking attempt fails if another host got the lease after it began, even if that lease has ended.
        let is_exclusive_attempt = ask.tries && slots == 1;
        let queued = lease.waiting.get(position);
        let start = queued.map_or(claimed_start, |waiter| waiter.first_seen.min(claimed_start));
        let has_overtaken = |last: &LastGrant| last.node != promise.proposer.node && last.at > start;
        if is_exclusive_attempt
            && let Some(last) = &lease.last_grant
            && has_overtaken(last)
        {
            return Some(Reply::Held { by: last.node.clone() });
        }
        if position >= lease.admitted(now) {
            return Some(Reply::Turn);
        }
        if let Some(waiter) = lease.waiting.get_mut(position) {
            waiter.is_notified = true;
        }
        // A duplicate gets the same promise again, although its ballot is now below the lowest one.
        if !lease.is_promised(&promise.proposer, promise.ballot) {
            if promise.ballot < lease.min_ballot {
                return Some(Reply::Low);
            }
            if !self.is_below_bound(promise.ballot) {
                // A crash would break this promise. The host asks again.
                return None;
            }
            // Two proposers can pick the same ballot, so the promise excludes an equal one too.
            lease.min_ballot = promise.ballot + 1;
            lease.promised = Some(promise);
        }
        Some(Reply::Promise { taken: lease.taken_slots() })
    }

    /// Phase 2: grants a slot, or extends its grant. `duration` says whether the duration that was asked for is stored.
    fn propose(
        &self,
        now: Instant,
        lease: &mut LeaseState,
        proposal: Grant,
        duration: Durability,
    ) -> Option<Reply> {
        let predates_recovery = proposal.token < self.first_token;
        if self.abstains(now) || predates_recovery {
            return Some(Reply::Abstain);
        }
        if self.is_managed && proposal.is_renewal() {
            // Only a holder renews, so earlier leases have ended. Their releases may have gone to other voters.
            lease.grants.retain(|grant| !proposal.supersedes(grant));
        }
        let ballot = proposal.ballot;
        // Nothing is granted that a crash would make the voter forget too soon. A host that gets no response asks again,
        // and may then get the whole duration.
        let is_durable = self.is_below_bound(ballot) && duration != Durability::Pending;
        let known = lease.grants.iter_mut().find(|grant| grant.is_for(&proposal.holder, proposal.token));
        if let Some(grant) = known {
            // A renewal needs no promise: the live grant has kept everybody else out of the slot.
            match ballot.cmp(&grant.ballot) {
                // A later renewal has overtaken this one.
                Ordering::Less => return None,
                // The response was lost, or the proposal came twice. The time still counts from the first one.
                Ordering::Equal => {}
                Ordering::Greater if is_durable => {
                    self.assert_may_grant(now, &proposal);
                    grant.extend(&proposal);
                }
                Ordering::Greater => return None,
            }
        } else {
            if let Some(refusal) = self.refuse_new_grant(now, lease, &proposal) {
                return Some(refusal);
            }
            if !is_durable {
                return None;
            }
            self.assert_may_grant(now, &proposal);
            debug_assert!(!self.is_blocked, "no new lease is granted while another voter list is active");
            lease.add_grant(proposal);
        }
        // An accepted ballot binds the voter like a promise, so each later lease has a higher token.
        lease.min_ballot = lease.min_ballot.max(ballot + 1);
        Some(Reply::Grant { rival: self.rival(now, lease) })
    }

    /// The highest priority among the hosts that want to preempt.
    fn rival(&self, now: Instant, lease: &LeaseState) -> Option<i32> {
        // A holder that gave way to a host which cannot get the slot yet would only cause an outage.
        let can_succeed = now >= self.grants_from();
        let preempting = lease.waiting.iter().filter(|waiter| waiter.preempts && can_succeed);
        preempting.map(|waiter| waiter.priority).max()
    }

    /// The response that a duplicate of a holder's last proposal would get now. It grants nothing new, and lets the holder
    /// learn of its rival before its next renewal (leases.md 6).
    fn repeat_grant(&self, now: Instant, lease: &LeaseState, name: &Text) -> Option<Response> {
        // The rival needs only one slot, and all voters choose the same one.
        let is_renewable = |grant: &&Grant| grant.until > now && grant.token >= self.first_token;
        let grant = lease.grants.iter().filter(is_renewable).min_by_key(|grant| grant.token)?;

        let reply = Reply::Grant { rival: self.rival(now, lease) };
        let answer =
            Answer { ends_in: grant.ends_in, ..Answer::new(name, grant.ballot, lease.min_ballot, reply) };
        self.assert_backed(now, lease, &grant.holder, &answer);
        Some(Response { to: grant.holder.clone(), answer })
    }

    /// Why a lease that has no grant at this voter does not get one.
    fn refuse_new_grant(&self, now: Instant, lease: &LeaseState, proposal: &Grant) -> Option<Reply> {
        if self.is_blocked {
            // The quorums of another list need not overlap ours, so the slot may be held there.
            return Some(Reply::Abstain);
        }
        if now < self.grants_from() && !proposal.is_renewal() {
            // The slot may be held by a grant that was lost with the files. Only its holder can renew it.
            return Some(Reply::Abstain);
        }
        // Any two quorums share a voter. That voter's refusal here is what excludes a second holder.
        if let Some(refusal) = lease.conflict(proposal.slots, Some(proposal.slot)) {
            return Some(refusal);
        }
        let is_promised = lease.is_promised(&proposal.holder, proposal.ballot);
        if proposal.ballot < lease.min_ballot && !is_promised {
            return Some(Reply::Low);
        }
        None
    }

    /// Ends the grant of one lease.
    fn release(&self, now: Instant, lease: &mut LeaseState, holder: &ProposerId, token: u64, ballot: u64) {
        // The token must match too, or a late release would end a later lease of the same host.
        lease.end_grants(now, |grant| grant.is_for(holder, token));
        // Proposals of this lease that are still in flight have lower ballots, and must not revive it.
        if self.is_below_bound(ballot) {
            lease.min_ballot = lease.min_ballot.max(ballot + 1);
        }
        // The lease's own promise would let its first proposal pass all the same.
        if lease.is_promised(holder, token) {
            lease.promised = None;
        }
    }

    /// Duration of a grant whose holder needs `ends_in` to stop, as [`Terms::grant`](crate::lease::Terms::grant) has it.
    fn grant_duration(&self, ends_in: Duration) -> Duration {
        self.timeouts.grant + ends_in * 5 / 4
    }

    /// Has the duration stored that a grant with this stop time needs, and returns how far that has come.
    fn observe_duration(&mut self, now: Instant, ends_in: Duration) -> Durability {
        let duration = self.grant_duration(ends_in);
        if let Some(blank) = &mut self.blank {
            blank.on_request(now, duration);
        }
        if self.has_crashed && !self.abstains(now) {
            // All grants from before the crash have expired, so the next abstention need not cover them.
            debug_assert!(self.votes.end() <= now, "the stored duration falls only while no grant is live");
            self.has_crashed = false;
            self.longest.lower(duration);
        }
        if ends_in.is_zero() {
            // Every abstention covers such a grant, whatever is stored.
            return Durability::Stored;
        }
        self.store_duration(now, duration)
    }

    /// Checks a grant that is about to be added or extended.
    fn assert_may_grant(&self, now: Instant, grant: &Grant) {
        debug_assert!(!self.abstains(now), "nothing is granted during an abstention");
        debug_assert!(self.is_below_bound(grant.ballot), "a ballot is granted only below the stored bound");
        debug_assert!(
            grant.until <= now + self.longest(),
            "a grant is no longer than the abstention after a crash"
        );
        debug_assert!(grant.token >= self.first_token, "a lease from before a recovery is not granted");
    }

    /// Checks that the voter is bound by what it responds.
    fn assert_backed(&self, now: Instant, lease: &LeaseState, to: &ProposerId, answer: &Answer) {
        match answer.what {
            Reply::Promise { .. } => {
                debug_assert!(now >= self.grants_from(), "nothing is promised during an abstention");
                debug_assert!(lease.is_promised(to, answer.ballot), "a promise that is sent is recorded");
            }
            Reply::Grant { .. } => {
                let backs =
                    |grant: &Grant| grant.holder == *to && grant.ballot == answer.ballot && grant.until > now;
                debug_assert!(lease.grants.iter().any(backs), "a grant that is sent is recorded and live");
            }
            _ => {}
        }
    }
}
