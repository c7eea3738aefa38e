//! How a voter responds to prepare, propose and release.

use super::*;

impl Voter {
    /// Answers an ask.
    pub(in crate::lease) fn on_request(
        &mut self,
        now: Instant,
        from: &ProposerId,
        ask: Ask,
        out: &mut Vec<(ProposerId, Answer)>,
    ) {
        // Only the last word counts: a proposal must not undo the release that followed it.
        self.deferred.retain(|(party, earlier)| (party, &earlier.name) != (from, &ask.name));
        let is_early = matches!(ask.what, Request::Propose { .. }) && ask.ballot >= self.bound.stored();
        if is_early && self.deferred.len() < limits::LEASES_WANTED {
            self.deferred.push((from.clone(), ask.clone()));
        }
        self.respond(now, from, ask, out);
    }

    fn respond(&mut self, now: Instant, from: &ProposerId, ask: Ask, out: &mut Vec<(ProposerId, Answer)>) {
        let Ask { name, ballot, what, ends_in, tries } = ask;
        if !self.votes.leases.contains_key(&name) && self.votes.leases.len() >= limits::LEASES {
            return out.push((from.clone(), Answer::new(&name, ballot, self.votes.floor, Reply::Full)));
        }
        // Every ballot counts, also of asks that are refused: so the disk knows it before it matters.
        let is_stored = self.observe_ballot(now, ballot);
        // The same goes for the time, which hosts tell when they begin to ask.
        let time = self.grant + ends_in * 5 / 4;
        if self.has_crashed && !self.abstains(now) {
            // All that was granted before the crash has run out.
            self.has_crashed = false;
            self.longest.lower(time);
        }
        let reach = if ends_in.is_zero() { Durability::Stored } else { self.longest.raise(now, time) };
        let mut lease =
            self.votes.leases.remove(&name).unwrap_or_else(|| LeaseState::new(self.votes.floor, now));
        let may_rest = !tries && lease.is_settled(from, now);
        let reply = match what {
            Request::Prepare { of: slots, priority, takes_back: preempts, waited } => {
                let since =
                    Instant::from_nanos(now.as_nanos().saturating_sub(waited.saturating_mul(1_000_000)));
                let proposer = from.clone();
                let waiter = Waiter {
                    proposer,
                    slots,
                    priority,
                    preempts,
                    since,
                    first_seen: now,
                    last_seen: now,
                    is_notified: false,
                };
                self.prepare(now, &mut lease, (ballot, tries), waiter)
            }
            Request::Propose { of: slots, place: slot, number: token } => {
                let (holder, since) = (from.clone(), now);
                let (until, ends_in) = match reach {
                    Durability::Stored => (now + time, ends_in),
                    Durability::Pending | Durability::Failed => (now + self.grant, Duration::ZERO),
                };
                let grant = Grant { holder, slots, slot, token, ballot, since, until, ends_in };
                // Whoever gets no answer asks again, and may get the whole time then.
                self.propose(now, &mut lease, grant, reach != Durability::Pending)
            }
            Request::Release { number: token } => {
                let held = lease.grants.len();
                lease.grants.retain(|grant| grant.holder != *from || grant.token != token);
                if lease.grants.len() < held {
                    lease.begin_turn(now);
                }
                // Asks of this lease that are still on their way come too late.
                if is_stored {
                    lease.min_ballot = lease.min_ballot.max(ballot + 1);
                }
                Some(Reply::Released)
            }
            Request::Withdraw => {
                lease.waiting.retain(|waiter| waiter.proposer != *from);
                None
            }
        };
        if let Some(reply) = reply {
            let mut answer = Answer::new(&name, ballot, lease.min_ballot, reply);
            match (what, &answer.what) {
                (_, Reply::Grant { .. }) => answer.ends_in = lease.ends_in(from),
                (Request::Prepare { .. }, Reply::Held { .. }) if may_rest && lease.free_slots() == 0 => {
                    answer.may_rest = lease.let_rest(from, now, now + self.rest);
                }
                _ => {}
            }
            out.push((from.clone(), answer));
        }
        self.votes.leases.insert(name.clone(), lease);
        self.advance(now, &name, out);
    }

    fn prepare(
        &mut self,
        now: Instant,
        lease: &mut LeaseState,
        (ballot, tries): (u64, bool),
        waiter: Waiter,
    ) -> Option<Reply> {
        let (proposer, slots, since) = (waiter.proposer.clone(), waiter.slots, waiter.since);
        if lease.grants.iter().any(|grant| (&grant.holder, grant.token) == (&proposer, ballot)) {
            // The ask came late. Its host holds the lease, and does not wait.
            return None;
        }
        let slot = lease.enqueue(waiter);
        let since = lease.waiting.get(slot).map_or(since, |waiter| waiter.first_seen.min(since));
        if self.abstains(now) || self.is_blocked {
            return Some(Reply::Abstain);
        }
        if let Some(conflict) = lease.conflict(slots, None) {
            return Some(conflict);
        }
        // Somebody else has begun after this host did, and has perhaps ended already.
        if tries
            && slots == 1
            && let Some((by, _)) =
                lease.last_grant.as_ref().filter(|(by, at)| *by != proposer.node && *at > since)
        {
            return Some(Reply::Held { by: by.clone() });
        }
        if slot >= lease.admitted(now) {
            return Some(Reply::Turn);
        }
        if let Some(waiter) = lease.waiting.get_mut(slot) {
            waiter.is_notified = true;
        }
        let promise = (ballot, proposer);
        if lease.promised.as_ref() != Some(&promise) {
            if ballot < lease.min_ballot {
                return Some(Reply::Low);
            }
            if ballot >= self.bound.stored() {
                return None;
            }
            lease.promised = Some(promise);
            lease.min_ballot = ballot + 1;
        }
        Some(Reply::Promise { taken: lease.taken_slots() })
    }

    fn propose(
        &mut self,
        now: Instant,
        lease: &mut LeaseState,
        grant: Grant,
        may_grant: bool,
    ) -> Option<Reply> {
        if self.abstains(now) || grant.token < self.first_token {
            return Some(Reply::Abstain);
        }
        if self.is_managed && grant.ballot > grant.token {
            // Only a holder renews, so earlier leases have ended. Their releases may have gone to other voters.
            lease
                .grants
                .retain(|old| old.token >= grant.token || old.slots == grant.slots && old.slot != grant.slot);
        }
        let is_same = |known: &Grant| known.holder == grant.holder && known.token == grant.token;
        let known = lease.grants.iter().position(is_same);
        if known.is_none() {
            if self.is_blocked {
                return Some(Reply::Abstain);
            }
            if let Some(conflict) = lease.conflict(grant.slots, Some(grant.slot)) {
                return Some(conflict);
            }
            let is_promised = lease
                .promised
                .as_ref()
                .is_some_and(|(ballot, holder)| (*ballot, holder) == (grant.ballot, &grant.holder));
            if !is_promised && grant.ballot < lease.min_ballot {
                return Some(Reply::Low);
            }
        }
        let ballot = grant.ballot;
        match known.map(|slot| &mut lease.grants[slot]) {
            // The answer was lost, or the ask came twice. The time goes on from the first one.
            Some(known) if known.ballot >= ballot => {
                if known.ballot > ballot {
                    return None;
                }
            }
            _ if ballot >= self.bound.stored() || !may_grant => return None,
            Some(known) => {
                // What was granted before still counts for the holder, if it asks for less now.
                let until = known.until.max(grant.until);
                (known.ballot, known.until, known.ends_in) = (ballot, until, grant.ends_in);
            }
            None => {
                lease.promised = None;
                lease.last_grant = Some((grant.holder.node.clone(), now));
                lease.waiting.retain(|waiter| waiter.proposer != grant.holder);
                lease.grants.push(grant);
            }
        }
        lease.min_ballot = lease.min_ballot.max(ballot + 1);
        let rivals = lease.waiting.iter().filter(|waiter| waiter.preempts);
        Some(Reply::Grant { rival: rivals.map(|waiter| waiter.priority).max() })
    }
}
