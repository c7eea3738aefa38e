//! The five steps that change the voters without a pause of any lease (store.md 2).
//!
//! Invariant: a list without the old voters is proposed only after a quorum of them has stored the joint list, and their
//! earlier grants have ended. No step leaves the log or the leases without a quorum of replicas that answer.

use super::selection::Candidate;
use super::{Decision, Reconfiguration, View};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use villein_core::internal::store::{HostReport, Phase, Role, Seat, Step, VoterList};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

/// The old voters that have confirmed one generation.
#[derive(Debug, Default)]
pub(super) struct Confirmations {
    generation: u64,
    /// When the earlier grants of each have ended, on the leader's clock.
    ends: BTreeMap<Text, Instant>,
    ballot: u64,
}

fn is_old(seat: &Seat) -> bool {
    seat.is_outgoing || seat.role == Role::Survivor
}

impl Confirmations {
    pub(super) fn follow(&mut self, list: &VoterList) {
        if self.generation != list.generation {
            *self = Confirmations { generation: list.generation, ..Confirmations::default() };
        }
    }

    pub(super) fn on_report(&mut self, host: &Text, report: &HostReport, View { list, now, .. }: &View<'_>) {
        let is_sender =
            |seat: &Seat| seat.name == *host && (seat.role == Role::Survivor || report.id == Some(seat.id));
        if report.confirms == Some(list.fingerprint())
            && list.seats.iter().any(|seat| is_old(seat) && is_sender(seat))
        {
            let lost_grants = if let Phase::Recovering(wait) = list.phase { wait } else { Duration::ZERO };
            // The voter's clock may be slow, and this one fast.
            let end = *now + lost_grants.max(report.lease_status.earlier * 5 / 4);
            self.ends.entry(host.clone()).and_modify(|known| *known = end.min(*known)).or_insert(end);
            self.ballot = self.ballot.max(report.lease_status.ballot);
        }
    }
}

impl Reconfiguration {
    /// Steps 1 and 2: seats the target, changes the log's voters one by one, and proposes the joint list.
    pub(super) fn begin_change(&mut self, target: &[Candidate<'_>], view: &View<'_>) -> Option<Decision> {
        let list = view.list;
        let is_chosen =
            |seat: &Seat| target.iter().any(|one| one.seat.is_some_and(|chosen| chosen.id == seat.id));
        let awaited = target
            .iter()
            .filter(|one| !one.votes() && !one.seat.is_some_and(|seat| self.is_ready(seat, view)));
        let awaited: Vec<Text> = awaited.map(|one| one.name.clone()).collect();
        self.contacts.await_only(&awaited, view);
        let missing = list.pins.iter().filter(|pin| !target.iter().any(|one| one.name == *pin));
        let names: Vec<Text> = awaited.iter().chain(missing).cloned().collect();
        let is_done = names.is_empty()
            && list.seats.iter().all(|seat| is_chosen(seat) && seat.votes && seat.role == Role::Voter);
        self.step = (!is_done).then_some(Step::Preparing(names));

        if let Some(at) = list.seats.iter().position(|seat| !is_chosen(seat) && !seat.is_needed()) {
            return view.propose(|list| _ = list.seats.remove(at));
        }
        if let Some(seat) =
            target.iter().filter(|one| one.seat.is_none()).find_map(|one| self.learner(one.name, view))
        {
            return view.propose(|list| list.seats.push(seat));
        }
        let is_up = |seat: &Seat| self.is_up(seat, view.now);
        if !awaited.is_empty() || list.spare(is_chosen, is_up).is_none() {
            return None;
        }
        let mut misplaced: Vec<_> = list
            .seats
            .iter()
            .enumerate()
            .filter(|(_, seat)| is_chosen(seat) != (seat.role == Role::Voter))
            .collect();
        if misplaced.is_empty() {
            return switch_leases(view)
                .filter(|_| list.phase == Phase::Adopting || list.lease_spare(is_up).is_some());
        }
        // Adding a voter that is up, or removing one that is not, never costs the quorum. One that has only just died
        // still counts as up, but has been silent longest.
        misplaced.sort_by_key(|(_, seat)| {
            let silence = Reverse(self.silence(seat, view.now));
            (is_chosen(seat) != is_up(seat), !is_chosen(seat), seat.id == view.own, silence)
        });
        let (at, seat) = misplaced[0];
        if seat.id == view.own {
            return self.transfer(self.successor(target, view)?, view.now);
        }
        view.propose(|list| list.seats[at].role = if is_chosen(seat) { Role::Voter } else { Role::Learner })
    }

    /// Steps 3 to 5, which also end a recovery.
    pub(super) fn finish_change(&mut self, view: &View<'_>) -> Option<Decision> {
        let Confirmations { ends, ballot, .. } = &self.confirmations;
        let old = view.list.seats.iter().filter(|seat| is_old(seat));
        // The survivors of a recovery could form a quorum with each other, or with a voter that was only slow to die.
        let needed =
            if view.list.phase == Phase::Joint { old.clone().count() / 2 + 1 } else { old.clone().count() };
        let mut times: Vec<Instant> = ends.values().copied().collect();
        times.sort();
        let Some(end) = times.get(needed.saturating_sub(1)) else {
            let names = old.map(|seat| &seat.name).filter(|name| !ends.contains_key(*name));
            self.step = Some(Step::Confirming(names.cloned().collect()));
            return None;
        };
        self.step = Some(Step::Expiring(end.since(view.now)));
        if view.now < *end {
            return None;
        }
        view.propose(|list| {
            list.seats.retain(|seat| seat.role != Role::Survivor);
            for seat in &mut list.seats {
                (seat.votes, seat.is_outgoing) = (seat.role == Role::Voter, false);
            }
            (list.phase, list.generation, list.floor) =
                (Phase::Stable, list.generation + 1, list.floor.max(*ballot));
        })
    }

    /// The seat for a host, once its replica runs.
    fn learner(&self, host: &Text, view: &View<'_>) -> Option<Seat> {
        let replica =
            self.contacts.of_host(host)?.replica.filter(|status| status.log == view.list.version.log)?;
        Some(Seat::new(host.clone(), replica.id, view.hosts.get(host)?.addr, Role::Learner))
    }

    /// Whether a replica has caught up, and its agent has stored the seat and could grant a lease.
    fn is_ready(&self, seat: &Seat, view: &View<'_>) -> bool {
        let Some((peer, report)) = self.peers.get(&seat.id).zip(self.contacts.of_seat(seat)) else {
            return false;
        };
        self.is_up(seat, view.now)
            && view.matched.get(&seat.id) >= Some(&peer.seated)
            && self.has_stored(seat, report, view)
            // An adoption changes no quorum, and a host that has lost its file votes only afterwards.
&& (report.lease_status.is_ready || view.list.phase == Phase::Adopting)
    }
}

/// Has the log's voters grant the leases, unless they do.
fn switch_leases(view: &View<'_>) -> Option<Decision> {
    view.list.seats.iter().find(|seat| seat.votes != (seat.role == Role::Voter))?;
    view.propose(|list| {
        for seat in &mut list.seats {
            (seat.is_outgoing, seat.votes) = (seat.votes, seat.role == Role::Voter);
        }
        list.generation += 1;
        if list.phase == Phase::Adopting {
            // These are the hosts of the static list, with its grants, so every two quorums share a voter already.
            (list.phase, list.pins) = (Phase::Stable, Vec::new());
        } else {
            list.phase = Phase::Joint;
        }
    })
}
