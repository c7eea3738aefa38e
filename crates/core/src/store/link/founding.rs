//! Derives the first list of a log from the answers of all members (store.md 3 and 4). The founder adds its own seat.

use std::collections::BTreeSet;

use super::inventory::{Inventory, LogCopy, Reports, awaits_replica, is_busy};
use crate::store::{
    HostReport, ListVersion, LogId, Phase, Refusal, Role, SEATS, Seat, StaticList, Status, UnownedLog,
    VoterList,
};
use crate::text::Text;
use crate::time::Duration;

/// What a recovery skips, to get past whatever the lost voters alone knew. Tokens follow the clock, in microseconds, so
/// that is more than a year.
const SKIPPED_TOKENS: u64 = 1 << 45;
const SKIPPED_INDEXES: u64 = 1 << 32;

/// The agent that begins the log. After a restart it is another one, whose report may differ.
#[derive(Debug)]
pub(super) struct Founder {
    pub(super) name: Text,
    pub(super) run: u64,
    /// The log that it continues.
    source: Option<LogCopy>,
}

/// The greatest is the best founder. Each field decides only if those before it are equal.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct FounderRank {
    grants_leases: bool,
    is_permanent: bool,
    is_coordinator: bool,
}

/// Why a recovery is needed.
pub(super) struct Damage<'a> {
    lost_voters: BTreeSet<&'a Text>,
    /// The wait of an earlier recovery that has not finished.
    earlier_wait: Duration,
}

/// What an operator must know before a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovery {
    /// The voters that do not answer, or have lost their identity.
    pub lost: Vec<Text>,
    /// The log that the store continues from, if any host has one.
    pub source: Option<LogCopy>,
    /// The hosts whose logs are newer than the source, or cannot be compared with it.
    pub passed_over: Vec<Text>,
    /// The hosts that have not reported whether they have a log.
    pub unknown: Vec<Text>,
    /// Time until leases are granted again.
    pub wait: Duration,
    /// No member knows the store's voters, so they may all be running elsewhere. A new store cannot supersede them.
    pub is_new_store: bool,
}

impl Founder {
    fn unowned_log(&self) -> Option<&UnownedLog> {
        self.source.as_ref()?.unowned.as_deref()
    }
}

pub(super) fn answers(reports: &Reports) -> impl Iterator<Item = (&Text, &HostReport)> {
    reports.iter().filter_map(|(name, respondent)| Some((name, respondent.report.as_ref()?)))
}

pub(super) fn answer<'a>(reports: &'a Reports, name: &Text) -> Option<&'a HostReport> {
    reports.get(name)?.report.as_ref()
}

/// The hosts to ask again for a recovery: those that have not answered or are busy, and all replicas until one of them leads.
///
/// An agent is busy for a moment after its start. To ask it again is as safe as if its first answer had been lost.
pub(super) fn inconclusive(reports: &Reports) -> Vec<Text> {
    let has_leader = Inventory::of(reports).has_leader;
    // A replica that is still starting may have the newest log.
    let may_change =
        |report: &HostReport| report.replica.is_some_and(Status::has_entries) || awaits_replica(report);
    let is_open = |name: &&Text| {
        answer(reports, name).is_none_or(|report| is_busy(report) || !has_leader && may_change(report))
    };
    reports.keys().filter(is_open).cloned().collect()
}

/// The store of which the members have traces, although none has a list.
pub(super) fn lost_store(reports: &Reports, inventory: &Inventory) -> Option<u64> {
    answers(reports).find_map(|(_, report)| report.details.token_store).or_else(|| inventory.latest_store())
}

/// Chooses among the hosts of these sources, even if they may not vote, because the keys would otherwise be lost. Without any
/// source, it chooses among the eligible hosts.
pub(super) fn founder(reports: &Reports, own: &Text, sources: &[&LogCopy]) -> Result<Founder, Refusal> {
    let source = |name: &Text| sources.iter().copied().find(|copy| copy.host == *name);
    let rank = |name: &Text, report: &HostReport| FounderRank {
        grants_leases: report.lease_status.votes,
        is_permanent: !report.is_ephemeral,
        is_coordinator: name == own,
    };
    let (name, report) = answers(reports)
        .filter(|(name, report)| if sources.is_empty() { report.is_eligible } else { source(name).is_some() })
        .max_by_key(|(name, report)| rank(name, report))
        .ok_or_else(|| Refusal::Ineligible(own.clone()))?;
    Ok(Founder { name: name.clone(), run: report.run, source: source(name).cloned() })
}

/// This host as the founder. On any other, a later coordinator might never hear of the log.
pub(super) fn bootstrapper(reports: &Reports, own: &Text, expected: usize) -> Result<Founder, Refusal> {
    // Those that have not answered are the reason for another refusal.
    let eligible = reports.len() - answers(reports).filter(|(_, report)| !report.is_eligible).count();
    match answer(reports, own).filter(|report| report.is_eligible) {
        None => Err(Refusal::Ineligible(own.clone())),
        Some(_) if eligible < expected => Err(Refusal::TooFew(eligible)),
        Some(report) => Ok(Founder { name: own.clone(), run: report.run, source: None }),
    }
}

fn highest_ballot(reports: &Reports) -> u64 {
    answers(reports).map(|(_, report)| report.lease_status.ballot).max().unwrap_or(0)
}

pub(super) fn init(store: u64, lease_time: Duration, reports: &Reports) -> Result<VoterList, Refusal> {
    if let Some((name, _)) = answers(reports).find(|(_, report)| report.details.unowned_log.is_some()) {
        return Err(Refusal::UnownedLog(name.clone()));
    }
    if let Some((name, _)) = answers(reports).find(|(_, report)| report.details.token_store.is_some()) {
        return Err(Refusal::LostStore(name.clone()));
    }
    if let Some((name, _)) = answers(reports).find(|(_, report)| report.details.accepts_plaintext) {
        return Err(Refusal::AcceptsPlaintext(name.clone()));
    }
    let mut lists = answers(reports).filter_map(|(name, report)| Some((name, report.static_list.as_ref()?)));
    let first = lists.next();
    if let Some((one, list)) = first
        && let Some((other, _)) = lists.find(|(_, other)| *other != list)
    {
        return Err(Refusal::ListsDiffer(one.clone(), other.clone()));
    }
    let StaticList { voters: pins, lease_time } =
        first.map_or(StaticList { voters: Vec::new(), lease_time }, |(_, list)| list.clone());
    // A host that has not answered may have a store already, or go on granting leases under its static list.
    let silent: BTreeSet<&Text> =
        reports.keys().chain(&pins).filter(|name| answer(reports, name).is_none()).collect();
    if !silent.is_empty() {
        return Err(Refusal::Unreachable(silent.into_iter().cloned().collect()));
    }
    if let Some((name, _)) =
        answers(reports).find(|(name, report)| pins.contains(name) && !report.is_eligible)
    {
        return Err(Refusal::Ineligible(name.clone()));
    }
    if let Some((one, _)) = first
        && let Some((other, _)) =
            answers(reports).find(|(name, report)| pins.contains(name) && report.static_list.is_none())
    {
        return Err(Refusal::ListsDiffer(one.clone(), other.clone()));
    }
    Ok(VoterList {
        phase: if pins.is_empty() { Phase::Stable } else { Phase::Adopting },
        floor: highest_ballot(reports),
        size: VoterList::SIZE.max(pins.len() as u8),
        pins,
        ..empty_list(store, lease_time)
    })
}

/// Refuses if nothing needs to be recovered.
pub(super) fn assess<'a>(old: &'a VoterList, reports: &Reports) -> Result<Damage<'a>, Refusal> {
    // A host that answers with another ID has forgotten the votes and grants of this seat.
    let holder = |seat: &Seat| {
        answer(reports, &seat.name).filter(|report| seat.role == Role::Survivor || report.id == Some(seat.id))
    };
    let static_voters =
        old.pins.iter().filter(|name| old.phase == Phase::Adopting && answer(reports, name).is_none());
    let lost: BTreeSet<&Text> = old
        .seats
        .iter()
        .filter(|seat| seat.is_needed() && holder(seat).is_none())
        .map(|seat| &seat.name)
        .chain(static_voters)
        .collect();
    let replica = |seat: &Seat| holder(seat).and_then(|report| report.replica);
    // The replicas may not know that this list is committed, and still need the voters of the one before it.
    let has_leader = old.seats.iter().filter_map(replica).any(Status::leads);
    let has_log = has_leader && old.log_spare(|seat| replica(seat).is_some()).is_some();
    let is_eligible = |name| answer(reports, name).is_some_and(|report| report.is_eligible);
    let has_leases = match old.phase {
        Phase::Stable | Phase::Joint => old.lease_spare(|seat| holder(seat).is_some()).is_some(),
        Phase::Adopting => old.pins.iter().all(is_eligible),
        Phase::Recovering(_) => lost.is_empty(),
    };
    if has_log && has_leases {
        return Err(Refusal::HasQuorum);
    }
    let earlier_wait = if let Phase::Recovering(wait) = old.phase { wait } else { Duration::ZERO };
    Ok(Damage { lost_voters: lost, earlier_wait })
}

/// Begins the next epoch of the store with this list.
pub(super) fn recover(
    old: &VoterList,
    damage: &Damage<'_>,
    reports: &Reports,
    founder: &Founder,
    unix_seconds: i64,
) -> (Recovery, VoterList) {
    let of_source = founder.source.iter().filter(|copy| copy.log.store == old.version.log.store);
    let epoch = of_source.map(|copy| copy.log.epoch).fold(old.version.log.epoch, u32::max);
    let log = LogId { epoch: epoch.saturating_add(1), ..old.version.log };
    first_list(log, old, damage, reports, founder, unix_seconds)
}

/// Begins a new store in place of one whose list no member has.
pub(super) fn refound(
    store: u64,
    lease_time: Duration,
    reports: &Reports,
    founder: &Founder,
    unix_seconds: i64,
) -> (Recovery, VoterList) {
    let mut old = empty_list(store, lease_time);
    if let Some(unowned) = founder.unowned_log() {
        old.lease_time = unowned.lease_time;
        old.size = old.size.max(unowned.size);
    }
    // Any member that does not answer may be a voter.
    let lost_voters = reports.keys().filter(|name| answer(reports, name).is_none()).collect();
    let damage = Damage { lost_voters, earlier_wait: Duration::ZERO };
    let (recovery, list) = first_list(old.version.log, &old, &damage, reports, founder, unix_seconds);
    (Recovery { is_new_store: true, ..recovery }, list)
}

fn first_list(
    log: LogId,
    old: &VoterList,
    damage: &Damage<'_>,
    reports: &Reports,
    founder: &Founder,
    unix_seconds: i64,
) -> (Recovery, VoterList) {
    // The lost voters may have granted a lease just before they were switched off. Clocks may differ by a quarter.
    let longest = answers(reports)
        .map(|(_, report)| report.lease_status.longest)
        .fold(old.lease_time * 11 / 10, Duration::max);
    let wait = damage.earlier_wait.max(longest * 5 / 4);
    let clock = u64::try_from(unix_seconds).unwrap_or(0).saturating_mul(1_000_000);
    let known_floor = founder.unowned_log().map_or(0, |unowned| unowned.floor).max(old.floor);
    let floor = highest_ballot(reports).max(known_floor).max(clock).saturating_add(SKIPPED_TOKENS);
    let source = founder.source.as_ref();
    let index =
        source.map_or(0, |copy| copy.position.index).max(old.version.index).saturating_add(SKIPPED_INDEXES);
    // Each host that may vote under an earlier list must confirm that it has stopped.
    let may_grant = |(name, report): &(&Text, &HostReport)| {
        **name == founder.name
            || report.id.is_some() && report.details.unowned_log.is_none()
            || report.lease_status.votes
            || old.seats.iter().any(|seat| seat.name == **name)
    };
    let survivor = |(name, _): (&Text, _)| Seat::new(name.clone(), 0, reports[name].addr, Role::Survivor);
    let list = VoterList {
        version: ListVersion { log, index },
        phase: Phase::Recovering(wait),
        floor,
        first_token: floor,
        seats: answers(reports).filter(may_grant).take(SEATS - 1).map(survivor).collect(),
        size: old.size,
        ..empty_list(log.store, old.lease_time)
    };
    debug_assert!(list.lease_voters().next().is_none(), "a recovery grants nothing until its wait is over");
    debug_assert!(list.first_token > old.floor, "fencing tokens rise across a recovery");

    let inventory = Inventory::of(reports);
    let recovery = Recovery {
        lost: damage.lost_voters.iter().copied().cloned().collect(),
        source: source.cloned(),
        passed_over: inventory.hosts_beyond(source),
        unknown: inventory.unknown,
        wait,
        is_new_store: false,
    };
    (recovery, list)
}

fn empty_list(store: u64, lease_time: Duration) -> VoterList {
    VoterList {
        version: ListVersion { log: LogId { store, epoch: 0, nonce: 0 }, index: 1 },
        generation: 0,
        phase: Phase::Stable,
        lease_time,
        floor: 0,
        first_token: 0,
        seats: Vec::new(),
        leader: 0,
        size: VoterList::SIZE,
        pins: Vec::new(),
    }
}
