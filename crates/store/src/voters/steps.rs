//! The five steps that change the voters without a pause of any lease (store.md 2).
//!
//! Invariant: a list without the old voters is proposed only after a quorum of them has stored the joint list, and their
//! earlier grants have ended. No step leaves the log or the leases without a quorum of replicas that answer.

use super::selection::Candidate;
use super::{Decision, Reconfiguration, Target, View};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use villein_core::store::{HostReport, Phase, Role, Seat, Step, VoterList};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

/// The old voters that have confirmed one generation.
#[derive(Clone, Debug, Default)]
pub(super) struct Confirmations {
    generation: u64,
    /// When the earlier grants of each have ended, on the leader's clock.
    grants_end: BTreeMap<Text, Instant>,
    /// The highest ballot that any of them has seen.
    ballot: u64,
}

/// The order in which the log's voters change, the lowest first. Each field decides only if those before it are equal.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ChangeOrder {
    /// Adding a voter that is up, or removing one that is not, never costs the quorum. Any other change may.
    may_cost_quorum: bool,
    /// Additions come first, so that the log tolerates as many failures as it can meanwhile.
    is_removal: bool,
    /// The leader goes last, because that takes a transfer.
    is_leader: bool,
    /// A voter that has only just died still counts as up, but has been silent longest.
    silence: Reverse<Duration>,
}

/// Whether a seat may have granted leases under the list before the present one.
fn is_old(seat: &Seat) -> bool {
    seat.is_outgoing || seat.role == Role::Survivor
}

fn is_chosen(seat: &Seat, target: &[Candidate<'_>]) -> bool {
    target.iter().any(|one| one.seat.is_some_and(|chosen| chosen.id == seat.id))
}

impl Confirmations {
    /// A confirmation counts only for its own generation.
    pub(super) fn follow(&mut self, list: &VoterList) {
        if self.generation != list.generation {
            *self = Confirmations { generation: list.generation, ..Confirmations::default() };
        }
    }

    pub(super) fn on_report(&mut self, host: &Text, report: &HostReport, view: &View<'_>) {
        // A host that was wiped has forgotten its grants, so it cannot speak for its earlier seat. A survivor has no ID.
        let is_sender =
            |seat: &Seat| seat.name == *host && (seat.role == Role::Survivor || report.id == Some(seat.id));
        let is_old_voter = view.list.seats.iter().any(|seat| is_old(seat) && is_sender(seat));
        let uses_this_list = report.confirms == Some(view.list.fingerprint());
        if !is_old_voter || !uses_this_list {
            return;
        }
        // No survivor knows what the lost voters have granted.
        let lost_grants = if let Phase::Recovering(wait) = view.list.phase { wait } else { Duration::ZERO };
        // The voter's clock may be slow, and this one fast.
        let own_grants = report.lease_status.earlier * 5 / 4;
        let end = view.now + lost_grants.max(own_grants);
        // The voter adds no grant of the earlier list any more, so each of its reports gives a safe bound.
        self.grants_end.entry(host.clone()).and_modify(|known| *known = end.min(*known)).or_insert(end);
        self.ballot = self.ballot.max(report.lease_status.ballot);
    }

    /// The old voters that have confirmed, and whose earlier grants have ended by this time.
    fn released(&self, list: &VoterList, now: Instant) -> usize {
        let has_ended = |seat: &&Seat| self.grants_end.get(&seat.name).is_some_and(|end| *end <= now);
        list.seats.iter().filter(|seat| is_old(seat)).filter(has_ended).count()
    }

    /// When the earlier grants of this many old voters have ended, once so many have confirmed.
    fn end_of_grants(&self, list: &VoterList, count: usize) -> Option<Instant> {
        let is_old_voter = |host: &Text| list.seats.iter().any(|seat| is_old(seat) && seat.name == *host);
        let mut ends: Vec<Instant> =
            self.grants_end.iter().filter(|(host, _)| is_old_voter(host)).map(|(_, end)| *end).collect();
        ends.sort();
        ends.get(count.saturating_sub(1)).copied()
    }
}

impl Reconfiguration {
    /// Steps 1 and 2: seats the target, changes the log's voters one by one, and proposes the joint list.
    pub(super) fn begin_change(&mut self, target: &Target<'_>, view: &View<'_>) -> Option<Decision> {
        let (list, standby, target) = (view.list, target.standby.as_slice(), &target.voters[..]);
        let awaited = self.awaited_hosts(target, view);
        self.contacts.await_only(&awaited, view);
        self.step = preparation(&awaited, target, standby, list);

        let is_surplus =
            |seat: &Seat| !is_chosen(seat, target) && !is_chosen(seat, standby) && !seat.is_needed();
        if let Some(at) = list.seats.iter().position(is_surplus) {
            return view.propose(|list| _ = list.seats.remove(at));
        }
        let mut unseated = target.iter().chain(standby).filter(|one| one.seat.is_none());
        if let Some(seat) = unseated.find_map(|one| self.learner(one.name, view)) {
            return view.propose(|list| list.seats.push(seat));
        }

        // Nothing that votes changes until the new voters could work without the old ones.
        let is_up = |seat: &Seat| self.is_up(seat, view.now);
        let target_has_quorum = list.spare(|seat| is_chosen(seat, target), is_up).is_some();
        if !awaited.is_empty() || !target_has_quorum {
            return None;
        }
        if let Some(at) = self.next_role_change(target, view) {
            return self.change_role(at, target, view);
        }
        // The joint list needs a quorum of the old voters too. Without one it could never be finished.
        let old_voters_have_quorum = list.phase == Phase::Adopting || list.lease_spare(is_up).is_some();
        if old_voters_have_quorum { switch_leases(view) } else { None }
    }

    /// Steps 3 to 5, which also end a recovery.
    pub(super) fn finish_change(&mut self, view: &View<'_>) -> Option<Decision> {
        let list = view.list;
        let confirmations = &self.confirmations;
        let old_voters = || list.seats.iter().filter(|seat| is_old(seat));
        // Every lease of the old list has a grant in any quorum of its voters. The survivors of a recovery could form a quorum
        // with each other, or with a voter that was only slow to die, so all of them must confirm.
        let needed =
            if list.phase == Phase::Joint { old_voters().count() / 2 + 1 } else { old_voters().count() };
        let Some(end) = confirmations.end_of_grants(list, needed) else {
            let names = old_voters().map(|seat| &seat.name);
            let unconfirmed = names.filter(|name| !confirmations.grants_end.contains_key(*name));
            self.step = Some(Step::Confirming(unconfirmed.cloned().collect()));
            return None;
        };
        self.step = Some(Step::Expiring(end.since(view.now)));
        if view.now < end {
            return None;
        }
        assert_eq!(confirmations.generation, list.generation, "the confirmations are for this list");
        assert!(
            confirmations.released(list, view.now) >= needed,
            "no lease of the old voters outlives the change"
        );
        view.propose(|list| {
            list.seats.retain(|seat| seat.role != Role::Survivor);
            for seat in &mut list.seats {
                seat.votes = seat.role == Role::Voter;
                seat.is_outgoing = false;
            }
            list.phase = Phase::Stable;
            list.generation += 1;
            // The new voters have not seen the old ones' ballots, and fencing tokens must not fall.
            list.floor = list.floor.max(confirmations.ballot);
        })
    }

    /// The chosen hosts that cannot vote yet.
    fn awaited_hosts(&self, target: &[Candidate<'_>], view: &View<'_>) -> Vec<Text> {
        let grants = |seat: &Seat| self.is_up(seat, view.now) && !self.abstains(seat, view);
        // A voter that has just booted may stay a voter, but the leases must not come to depend on it.
        let would_stop_leases = view.list.lease_spare(grants).is_some()
            && view.list.spare(|seat| is_chosen(seat, target), grants).is_none();
        let can_vote = |one: &Candidate<'_>| match one.seat {
            Some(seat) if one.votes() => !(would_stop_leases && self.abstains(seat, view)),
            Some(seat) => self.is_ready(seat, view),
            None => false,
        };
        target.iter().filter(|one| !can_vote(one)).map(|one| one.name.clone()).collect()
    }

    /// Whether the agent of a seat has said that it grants no lease yet.
    fn abstains(&self, seat: &Seat, view: &View<'_>) -> bool {
        // An adoption changes no quorum, and a host that has lost its file votes only afterwards.
        view.list.phase != Phase::Adopting
            && self.contacts.of_seat(seat).is_some_and(|report| !report.lease_status.is_ready)
    }

    /// The place of the seat that is promoted or demoted next; `None` if the log's voters are the target.
    fn next_role_change(&self, target: &[Candidate<'_>], view: &View<'_>) -> Option<usize> {
        let has_wrong_role = |seat: &Seat| is_chosen(seat, target) != (seat.role == Role::Voter);
        let order = |seat: &Seat| ChangeOrder {
            may_cost_quorum: is_chosen(seat, target) != self.is_up(seat, view.now),
            is_removal: !is_chosen(seat, target),
            is_leader: seat.id == view.own,
            silence: Reverse(self.silence(seat, view.now)),
        };
        let misplaced = view.list.seats.iter().enumerate().filter(|(_, seat)| has_wrong_role(seat));
        misplaced.min_by_key(|(_, seat)| order(seat)).map(|(at, _)| at)
    }

    fn change_role(&mut self, at: usize, target: &[Candidate<'_>], view: &View<'_>) -> Option<Decision> {
        let seat = &view.list.seats[at];
        // A leader that demoted itself would leave the log without one until an election. Its successor does it.
        if seat.id == view.own {
            return self.transfer(self.successor(target, view)?, view);
        }
        if !is_chosen(seat, target) {
            return view.propose(|list| list.seats[at].role = Role::Learner);
        }
        assert!(seat.votes || self.is_ready(seat, view), "a learner is promoted only when it has caught up");
        view.propose(|list| list.seats[at].role = Role::Voter)
    }

    /// The seat for a host, once its replica runs.
    fn learner(&self, host: &Text, view: &View<'_>) -> Option<Seat> {
        let replica = self
            .contacts
            .invited_replica(host, view.now)
            .filter(|status| status.log == view.list.version.log)?;
        Some(Seat::new(host.clone(), replica.id, view.hosts.get(host)?.addr, Role::Learner))
    }

    /// Whether a replica has caught up, and its agent has stored the seat and could grant a lease.
    fn is_ready(&self, seat: &Seat, view: &View<'_>) -> bool {
        let (Some(peer), Some(report)) = (self.peers.get(&seat.id), self.contacts.of_seat(seat)) else {
            return false;
        };
        let has_caught_up = self.is_up(seat, view.now) && view.has_matched(seat, peer.seated);
        // An agent without the seat on its disk may still give up its replica ID.
        let keeps_its_id = self.has_stored(seat, report, view);
        has_caught_up && keeps_its_id && !self.abstains(seat, view)
    }
}

/// What the change waits for before the joint list; `None` if the voters are as they should be.
fn preparation(
    awaited: &[Text],
    target: &[Candidate<'_>],
    standby: &[Candidate<'_>],
    list: &VoterList,
) -> Option<Step> {
    let missing_pins = list.pins.iter().filter(|pin| !target.iter().any(|one| one.name == *pin));
    let hosts: Vec<Text> = awaited.iter().chain(missing_pins).cloned().collect();
    let is_in_place = |seat: &Seat| {
        is_chosen(seat, target) && seat.votes && seat.role == Role::Voter
            || is_chosen(seat, standby) && !seat.is_needed()
    };
    let is_done = hosts.is_empty() && list.seats.iter().all(is_in_place);
    (!is_done).then_some(Step::Preparing(hosts))
}

/// Has the log's voters grant the leases, unless they do.
fn switch_leases(view: &View<'_>) -> Option<Decision> {
    assert!(
        matches!(view.list.phase, Phase::Stable | Phase::Adopting),
        "one change of voters ends before the next begins"
    );
    if view.list.seats.iter().all(|seat| seat.votes == (seat.role == Role::Voter)) {
        return None;
    }
    view.propose(|list| {
        for seat in &mut list.seats {
            seat.is_outgoing = seat.votes;
            seat.votes = seat.role == Role::Voter;
        }
        list.generation += 1;
        if list.phase == Phase::Adopting {
            // These are the hosts of the static list, with its grants, so every two quorums share a voter already.
            list.phase = Phase::Stable;
            list.pins = Vec::new();
        } else {
            list.phase = Phase::Joint;
        }
    })
}
