//! The rules that hold at all times. They read what replicas publish, what disks have and what holders rely on.

use super::holder::SLOTS;
use super::world::{Machine, World};
use crate::holders::Claim;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use villein_core::lease::Grip;
use villein_core::store::{ListVersion, Phase, ReplicaId, Role, Seat, Status, VoterList};
use villein_core::time::{Duration, Instant};
use villein_store::read;

/// The limit of a handover on a slow clock, and of a leave without a successor.
const HANDOVER: Duration = Duration::from_millis(22_300);
const PROMPT: Duration = Duration::from_secs(6);

/// Ten minutes on a fast clock, less the longest time of faults.
const ABSENCE: Duration = Duration::from_secs(480);

listed! {
    /// The rules, and then the situations that a campaign must reach.
    enum Check {
        OneHolder, OneAddress, AddressReturns, GrantsOutlast, TokensRise, TokenKept,
        Undisturbed, OneStore, EqualLists, CommitDurable, CommitKept, IdentityKept,
        NoShrinking, NoEarlyEviction, Handover, PromptExit, Settled, Idle, EqualStates, Linearizable, SessionLasts, CaughtUp,
        Served, GivesWay, Elects, LeaderStays, CopyEnds, AcknowledgedIsStored, DifferenceIsReported, MinorityIsRebuilt,
        LoneInit, ClusterInit, Adoption, JointList, Recovery, OldVoterReturns, ReplacedAfterAbsence, Resumed, Rewrite,
        TornWrite, LostRename, FailedWrite, FailedSync, Write, Conflict, UnknownOutcome, Upgrade, UpgradeRefused,
        SeveralHolders,
    }
}

#[derive(Default)]
pub(super) struct Oracle {
    pub(super) broken: Option<String>,
    /// The first violation of `GrantsOutlast`, with its time. The world goes on, to show what follows from it.
    pub(super) lapse: Option<(Instant, String)>,
    pub(super) checked: BTreeMap<Check, u64>,
    /// Set once a world has left the guarantee, in which only these rules still hold.
    pub(super) only: Option<&'static [Check]>,
    /// Every list that a replica has published.
    pub(super) lists: BTreeMap<ListVersion, VoterList>,
    /// The highest token of each slot of each lease.
    pub(super) tokens: [[u64; SLOTS]; 2],
    /// The newest epoch that a replica was ordered to begin, and whether only one was.
    pub(super) epoch: (u32, bool),
    /// The machine of each replica, and the replicas that a fault has destroyed.
    pub(super) homes: BTreeMap<ReplicaId, usize>,
    pub(super) destroyed: BTreeSet<ReplicaId>,
    /// A committed index that was seen on the disk of each replica.
    stored: BTreeMap<ReplicaId, u64>,
    /// A hash of the state after each entry.
    states: BTreeMap<ListVersion, u64>,
}

pub(super) fn voters(list: &VoterList) -> usize {
    list.seats.iter().filter(|seat| seat.votes).count()
}

pub(crate) fn describe(list: &VoterList) -> String {
    let VoterList { version: ListVersion { log, index }, phase, pins, size, .. } = list;
    let mut text = format!("list {}.{} {phase:?} of {size} {pins:?}:", log.epoch, *index as u32);
    for seat in &list.seats {
        let flags = [(seat.votes, "+"), (seat.is_outgoing, "-"), (seat.is_evicted, "!")];
        let flags = flags.map(|(is_set, flag)| if is_set { flag } else { "" }).concat();
        let _ = write!(text, " {}/{:x}/{:?}{flags}", seat.name, seat.id as u16, seat.role);
    }
    text
}

impl Oracle {
    pub(super) fn count(&mut self, check: Check) {
        self.count_if(check, true);
    }

    pub(super) fn count_if(&mut self, check: Check, has_happened: bool) {
        *self.checked.entry(check).or_default() += u64::from(has_happened);
    }

    pub(super) fn check(&mut self, check: Check, holds: bool, what: impl FnOnce() -> String) {
        if self.only.is_some_and(|only| !only.contains(&check)) {
            return;
        }
        self.count(check);
        if !holds {
            self.broken.get_or_insert_with(|| format!("{check:?}: {}", what()));
        }
    }

    pub(super) fn newest(&self) -> Option<&VoterList> {
        self.lists.values().next_back()
    }

    /// A replica with the list `version` has applied the entries up to `index`.
    pub(super) fn on_applied(&mut self, version: ListVersion, index: u64, digest: u64) {
        let known = *self.states.entry(ListVersion { index, ..version }).or_insert(digest);
        self.check(Check::EqualStates, known == digest, || format!("replicas differ after entry {index}"));
        let due = self.lists.range(..=ListVersion { index, ..version }).next_back().map(|(due, _)| *due);
        self.check(Check::CommitKept, due == Some(version), || format!("a replica has skipped {due:?}"));
    }

    /// Whether no recovery gives replicas a reason to set this list's log aside.
    pub(super) fn is_current(&self, list: &VoterList) -> bool {
        self.epoch == (list.version.log.epoch, true)
    }
}

impl World {
    pub(super) fn check_holder(&mut self, at: usize, lease: usize, grip: Grip, before: Option<u64>) {
        let others: Vec<usize> = self.holders(lease).filter(|other| *other != at).collect();
        let has_slot =
            |other: &usize| self.machines[*other].grips[lease].is_some_and(|its| its.place == grip.place);
        let is_alone = grip.place < self.workload.slots(lease) && !others.iter().any(has_slot);
        let (token, slot, oracle) = (grip.number, usize::from(grip.place), &mut self.oracle);
        oracle.check(Check::OneHolder, is_alone, || format!("{at} and {others:?} hold lease {lease}"));
        oracle.count_if(Check::SeveralHolders, !others.is_empty());

        let highest = oracle.tokens[lease][slot];
        match before {
            Some(old) => oracle.check(Check::TokenKept, old == token && token == highest, || {
                format!("{old} is renewed as {token}, after {highest}")
            }),
            None => oracle.check(Check::TokensRise, token > highest, || format!("{token} follows {highest}")),
        }
        oracle.tokens[lease][slot] = token;
        if self.is_gentle {
            oracle.count(Check::Undisturbed);
        }
    }

    /// Applies the rule that a quorum's grants outlast each lease, under the newest list.
    pub(super) fn check_grants(&mut self) {
        if self.oracle.only.is_some() || self.oracle.lapse.is_some() {
            return;
        }
        // `leases` has the worlds of static lists.
        let Some(list) =
            self.oracle.newest().filter(|list| matches!(list.phase, Phase::Stable | Phase::Joint))
        else {
            return;
        };
        let claims = (0..self.machines.len()).flat_map(|at| self.claims(at));
        let lapsed = claims
            .filter(|claim| claim.is_live(self.now))
            .find(|claim| list.lease_spare(|seat| self.is_seat_free(seat, claim)).is_some());
        self.oracle.lapse =
            lapsed.map(|claim| (self.now, format!("GrantsOutlast: {}", claim.lapse(self.now))));
        self.oracle.count(Check::GrantsOutlast);
    }

    fn is_seat_free(&self, seat: &Seat, claim: &Claim<'_>) -> bool {
        let is_free = |machine: &Machine| {
            let agent = machine.agent.as_ref().filter(|agent| agent.link.id() == Some(seat.id));
            let voter = agent.and_then(|agent| agent.leases.as_ref());
            voter.is_some_and(|voter| claim.leaves_free(voter, machine.drift, self.now))
        };
        self.machines.iter().any(is_free)
    }

    pub(super) fn on_status(&mut self, at: usize, Status { id, position, leader, .. }: Status) {
        let short = (id as u16, leader.unwrap_or(0) as u16);
        self.trace(at, || {
            format!("replica, leader: {short:x?}, at {:?}", (position.term, position.index as u32))
        });
        let oracle = &mut self.oracle;
        let stored = oracle.stored.get(&id).copied().unwrap_or(0);
        oracle.check(Check::CommitKept, position.index >= stored, || {
            format!("machine {at} has lost entry {stored}")
        });
        let home = oracle.homes.insert(id, at);
        let is_dropped = |seat: &Seat| {
            seat.is_needed()
                && seat.id != id
                && oracle.homes.get(&seat.id) == Some(&at)
                && !oracle.destroyed.contains(&seat.id)
        };
        let has_dropped = home.is_none()
            && oracle
                .newest()
                .is_some_and(|list| oracle.is_current(list) && list.seats.iter().any(is_dropped));
        oracle.check(Check::IdentityKept, !has_dropped, || format!("machine {at} has lost an undamaged log"));
        oracle.check(Check::IdentityKept, home.unwrap_or(at) == at, || {
            format!("machine {at} has the ID of another")
        });
    }

    pub(super) fn on_published(&mut self, at: usize, list: &VoterList) {
        if let Some(known) = self.oracle.lists.get(&list.version) {
            return self.oracle.check(Check::EqualLists, known == list, || describe(list));
        }
        self.trace(at, || describe(list));
        let (oracle, log) = (&mut self.oracle, list.version.log);
        let is_same = oracle.newest().is_none_or(|newest| newest.version.log.store == log.store)
            && (log.epoch > 0 || oracle.lists.keys().next().is_none_or(|first| first.log == log));
        oracle.check(Check::OneStore, is_same, || describe(list));
        if let Some(last) = oracle.lists.values().rfind(|known| known.version.log == log).cloned() {
            oracle.check(Check::CommitKept, last.version < list.version, || describe(&last));
            let wanted = if last.pins.is_empty() { last.size.into() } else { last.pins.len() };
            oracle.check(Check::NoShrinking, voters(list) >= voters(&last).min(wanted), || describe(list));
            match last.phase {
                _ if last.phase == list.phase => {}
                Phase::Adopting => oracle.count(Check::Adoption),
                Phase::Joint => oracle.count(Check::JointList),
                Phase::Recovering(_) => oracle.count(Check::Recovery),
                Phase::Stable => {}
            }
            self.check_durability(&last, list.version);
            self.check_evictions(list);
        }
        self.oracle.lists.insert(list.version, list.clone());
        self.disturb_change(at, list);
    }

    /// Restarts, reboots and short partitions cost no voter its seat.
    fn check_evictions(&mut self, list: &VoterList) {
        let may_evict_any = self.now > self.end + ABSENCE || !self.oracle.is_current(list);
        for seat in list.seats.iter().filter(|seat| seat.votes && seat.is_evicted) {
            let is_due = may_evict_any
                || self.oracle.destroyed.contains(&seat.id)
                || self.operator.evicted.contains(&seat.name);
            self.oracle.check(Check::NoEarlyEviction, is_due, || describe(list));
        }
    }

    /// An entry must survive a power loss of all machines from the moment of its commit.
    fn check_durability(&mut self, before: &VoterList, version: ListVersion) {
        let oracle = &mut self.oracle;
        let mut holders = oracle.destroyed.clone();
        for seat in before.seats.iter().filter(|seat| seat.role == Role::Voter) {
            let file = self.machines[oracle.homes[&seat.id]].files.store.durable_log();
            if let Some(Ok((header, log))) = file.map(read)
                && header.log == version.log
            {
                oracle.stored.insert(header.id, log.applied());
                holders.extend((log.position().index >= version.index).then_some(header.id));
            }
        }
        let is_durable =
            !oracle.is_current(before) || before.log_spare(|seat| holders.contains(&seat.id)).is_some();
        oracle.check(Check::CommitDurable, is_durable, || {
            format!("no quorum has synced entry {}", version.index)
        });
    }

    pub(super) fn check_handover(&mut self, at: usize, since: Instant) {
        let (id, took) = (self.agent(at).link.id(), self.now.since(since));
        let Some(list) = self.oracle.newest().filter(|_| self.is_gentle).cloned() else { return };
        if !id.and_then(|id| list.seat(id)).is_some_and(Seat::is_needed) {
            return self.oracle.check(Check::Handover, took <= HANDOVER, || format!("h{at} took {took:?}"));
        }
        let eligible = self.machines.iter().filter(|machine| machine.is_candidate(&list)).count();
        let has_successor = list.pins.is_empty() && eligible >= voters(&list).min(list.size.into());
        self.oracle.check(Check::Handover, !has_successor, || format!("h{at} leaves {}", describe(&list)));
        // A change that is under way may still need its vote.
        let waited = self.now.since(since.max(self.operator.changed_at));
        self.oracle.check(Check::PromptExit, waited <= PROMPT, || format!("h{at} has waited {waited:?}"));
        self.is_gentle = self.tolerates_death();
        self.operator.has_dead_voter = true;
    }
}
