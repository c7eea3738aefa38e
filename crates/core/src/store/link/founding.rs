//! Derives the first list of a log from the answers of all members (store.md 3 and 4). The founder adds its own seat.

use crate::store::{HostReport, ListVersion, LogId, Phase, Refusal, Role, SEATS, Seat, Status, VoterList};
use crate::text::Text;
use crate::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// What a recovery skips, to get past whatever the lost voters alone knew. Tokens follow the clock, in microseconds, so
/// that is more than a year.
const SKIPPED_TOKENS: u64 = 1 << 45;
const SKIPPED_INDEXES: u64 = 1 << 32;

/// The members that are asked, each with its address and its answer.
pub(super) type Reports = BTreeMap<Text, (SocketAddr, Option<HostReport>)>;

/// What an operator must know before a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovery {
    /// The voters that do not answer, or have lost their identity.
    pub lost: Vec<Text>,
    /// The host with the most advanced log, if any has one.
    pub source: Option<Text>,
    /// Time until leases are granted again.
    pub wait: Duration,
}

pub(super) fn answers(survey: &Reports) -> impl Iterator<Item = (&Text, &HostReport)> {
    survey.iter().filter_map(|(name, (_, answer))| Some((name, answer.as_ref()?)))
}

fn answer<'a>(survey: &'a Reports, name: &Text) -> Option<&'a HostReport> {
    survey.get(name)?.1.as_ref()
}

/// The hosts to ask again: those that have not answered, and all replicas until one of them leads.
pub(super) fn inconclusive(survey: &Reports) -> Vec<Text> {
    let has_leader = answers(survey).any(|(_, report)| report.replica.is_some_and(Status::leads));
    let is_open =
        |name: &&Text| answer(survey, name).is_none_or(|report| !has_leader && reach(report).is_some());
    survey.keys().filter(is_open).cloned().collect()
}

/// How far a host's log reaches, if it has one.
fn reach(report: &HostReport) -> Option<(LogId, (u64, u64))> {
    report.replica.filter(|status| status.position.1 > 0).map(|status| (status.log, status.position))
}

/// The host that begins the log, and its run.
pub(super) fn founder(survey: &Reports, own: &Text) -> Result<(Text, u64), Refusal> {
    answers(survey)
        .filter(|(_, report)| report.is_eligible || reach(report).is_some())
        .max_by_key(|(name, report)| {
            (reach(report), report.lease_status.votes, !report.is_ephemeral, *name == own)
        })
        .map(|(name, report)| (name.clone(), report.run))
        .ok_or_else(|| Refusal::Ineligible(own.clone()))
}

fn highest_ballot(survey: &Reports) -> u64 {
    answers(survey).map(|(_, report)| report.lease_status.ballot).max().unwrap_or(0)
}

pub(super) fn init(store: u64, lease_time: Duration, survey: &Reports) -> Result<VoterList, Refusal> {
    let mut lists = answers(survey).filter_map(|(name, report)| Some((name, report.static_list.as_ref()?)));
    let first = lists.next();
    if let Some((one, list)) = first
        && let Some((other, _)) = lists.find(|(_, other)| *other != list)
    {
        return Err(Refusal::ListsDiffer(one.clone(), other.clone()));
    }
    let (pins, lease_time) = first.map_or((Vec::new(), lease_time), |(_, list)| list.clone());
    let silent: BTreeSet<&Text> =
        survey.keys().chain(&pins).filter(|name| answer(survey, name).is_none()).collect();
    if !silent.is_empty() {
        return Err(Refusal::Unreachable(silent.into_iter().cloned().collect()));
    }
    if let Some((name, _)) = answers(survey).find(|(name, report)| pins.contains(name) && !report.is_eligible)
    {
        return Err(Refusal::Ineligible(name.clone()));
    }
    if let Some((one, _)) = first
        && let Some((other, _)) =
            answers(survey).find(|(name, report)| pins.contains(name) && report.static_list.is_none())
    {
        return Err(Refusal::ListsDiffer(one.clone(), other.clone()));
    }
    Ok(VoterList {
        version: ListVersion { log: LogId { store, epoch: 0, nonce: 0 }, index: 1 },
        generation: 0,
        phase: if pins.is_empty() { Phase::Stable } else { Phase::Adopting },
        lease_time,
        floor: highest_ballot(survey),
        first_token: 0,
        seats: Vec::new(),
        leader: 0,
        size: VoterList::SIZE.max(pins.len() as u8),
        pins,
    })
}

/// The voters that are lost, and the wait of an unfinished recovery. Refuses if nothing needs to be recovered.
fn assess<'a>(old: &'a VoterList, survey: &Reports) -> Result<(BTreeSet<&'a Text>, Duration), Refusal> {
    let holder = |seat: &Seat| {
        answer(survey, &seat.name).filter(|report| seat.role == Role::Survivor || report.id == Some(seat.id))
    };
    let static_voters =
        old.pins.iter().filter(|name| old.phase == Phase::Adopting && answer(survey, name).is_none());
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
    let (has_leases, earlier_wait) = match old.phase {
        Phase::Stable | Phase::Joint => {
            (old.lease_spare(|seat| holder(seat).is_some()).is_some(), Duration::ZERO)
        }
        Phase::Adopting => (
            old.pins.iter().all(|name| answer(survey, name).is_some_and(|report| report.is_eligible)),
            Duration::ZERO,
        ),
        Phase::Recovering(wait) => (lost.is_empty(), wait),
    };
    if has_log && has_leases {
        return Err(Refusal::HasQuorum);
    }
    Ok((lost, earlier_wait))
}

pub(super) fn recover(
    old: &VoterList,
    survey: &Reports,
    founder: &Text,
    unix_seconds: i64,
) -> Result<(Recovery, VoterList), Refusal> {
    let (lost, earlier_wait) = assess(old, survey)?;
    let longest = answers(survey)
        .map(|(_, report)| report.lease_status.longest)
        .fold(old.lease_time * 11 / 10, Duration::max);
    let wait = earlier_wait.max(longest * 5 / 4);
    let clock = u64::try_from(unix_seconds).unwrap_or(0).saturating_mul(1_000_000);
    let floor = highest_ballot(survey).max(old.floor).max(clock).saturating_add(SKIPPED_TOKENS);
    let source = answer(survey, founder).and_then(reach);
    let index =
        source.map_or(0, |(_, (_, index))| index).max(old.version.index).saturating_add(SKIPPED_INDEXES);
    let may_grant = |(name, report): &(&Text, &HostReport)| {
        *name == founder
            || report.id.is_some()
            || report.lease_status.votes
            || old.seats.iter().any(|seat| seat.name == **name)
    };
    let survivor = |(name, _): (&Text, _)| Seat::new(name.clone(), 0, survey[name].0, Role::Survivor);
    let list = VoterList {
        version: ListVersion {
            log: LogId { epoch: old.version.log.epoch.saturating_add(1), ..old.version.log },
            index,
        },
        generation: 0,
        phase: Phase::Recovering(wait),
        lease_time: old.lease_time,
        floor,
        first_token: floor,
        seats: answers(survey).filter(may_grant).take(SEATS - 1).map(survivor).collect(),
        leader: 0,
        size: old.size,
        pins: Vec::new(),
    };
    Ok((
        Recovery { lost: lost.into_iter().cloned().collect(), source: source.map(|_| founder.clone()), wait },
        list,
    ))
}
