//! Who has a copy of the store, and how far each copy reaches, by the reports of the hosts (store.md 11).
//!
//! A name or a seat proves nothing, because a host may have been renamed or reinstalled. Invariant: positions are compared only
//! within one log, and a host that has not reported its disk is unknown, not empty.

use crate::store::{HostReport, LogId, LogVersion, Position, Refusal, Status, UnownedLog, are_related};
use crate::text::Text;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// The members that are asked, by name.
pub(super) type Reports = BTreeMap<Text, Respondent>;

#[derive(Debug)]
pub(super) struct Respondent {
    pub(super) addr: SocketAddr,
    /// `None` until it has answered.
    pub(super) report: Option<HostReport>,
}

/// A host that is in neither list has reported that it has no log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inventory {
    copies: Vec<LogCopy>,
    pub(super) unknown: Vec<Text>,
    pub(super) has_leader: bool,
}

/// A log with entries on one host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogCopy {
    pub host: Text,
    pub log: LogId,
    pub position: Position,
    /// Set if it has no owner.
    pub unowned: Option<Box<UnownedLog>>,
}

/// Only an operator can choose among these logs, because a log without an owner may be a clone's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// The log that a recovery would take if the others did not exist.
    pub best: LogCopy,
    /// The newest copy of the same log, if that is newer.
    pub newer: Option<LogCopy>,
    /// The newest copy of each other store and epoch.
    pub incomparable: Vec<LogCopy>,
}

/// The greatest is the best source of a recovery. Each field decides only if those before it are equal.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SourceRank {
    has_owner: bool,
    is_current_log: bool,
    /// Each recovery raises it, so it orders images that were taken before and after one.
    first_token: Option<u64>,
    log: LogId,
    position: Position,
}

impl Inventory {
    pub(super) fn of(reports: &Reports) -> Inventory {
        let mut inventory = Inventory::default();
        for (host, respondent) in reports {
            let report = respondent.report.as_ref();
            inventory.has_leader |= report.and_then(|report| report.replica).is_some_and(Status::leads);
            if let Some(copy) = report.and_then(|report| LogCopy::of(host, report)) {
                inventory.copies.push(copy);
            } else if !report.is_some_and(describes_disk) {
                inventory.unknown.push(host.clone());
            }
        }
        inventory
    }

    fn copy_on(&self, host: &Text) -> Option<&LogCopy> {
        self.copies.iter().find(|copy| copy.host == *host)
    }

    /// Whether this host may have entries that no other host is known to have.
    pub fn has_last_copy(&self, host: &Text) -> bool {
        let mut others = self.copies.iter().filter(|copy| copy.host != *host);
        match self.copy_on(host) {
            Some(own) => !others.any(|other| other.covers(own)),
            None => self.unknown.contains(host),
        }
    }

    /// The hosts whose logs are newer than this source, or cannot be compared with it.
    pub(super) fn hosts_beyond(&self, source: Option<&LogCopy>) -> Vec<Text> {
        let is_beyond = |copy: &&LogCopy| source.is_none_or(|source| !source.covers(copy));
        self.copies.iter().filter(is_beyond).map(|copy| copy.host.clone()).collect()
    }

    /// The store of the latest log, for a recovery in which no member has a list.
    pub(super) fn latest_store(&self) -> Option<u64> {
        self.copies.iter().max_by_key(|copy| copy.rank(None)).map(|copy| copy.log.store)
    }

    /// The equally good sources for a recovery of this store. `current` is the log of the members' list, if they have one.
    pub(super) fn best_sources(&self, store: u64, current: Option<LogId>) -> Vec<&LogCopy> {
        let usable = || self.copies.iter().filter(|copy| are_related(store, copy.log.store));
        let best = usable().map(|copy| copy.rank(current)).max();
        usable().filter(|copy| Some(copy.rank(current)) == best).collect()
    }

    /// The source that an operator has named.
    pub(super) fn named_source(
        &self,
        host: &Text,
        store: u64,
        current: Option<LogId>,
    ) -> Result<&LogCopy, Refusal> {
        // A host sets a log aside once it is superseded, or has no owner while a leader answers. It would then found an
        // empty store.
        let stays = |copy: &LogCopy| {
            if copy.unowned.is_some() { !self.has_leader } else { Some(copy.log) == current }
        };
        self.copy_on(host)
            .filter(|copy| are_related(store, copy.log.store) && stays(copy))
            .ok_or_else(|| Refusal::NoCopy(host.clone()))
    }

    /// Returns `None` if this source covers every log without an owner.
    pub(super) fn conflict_with(&self, best: &LogCopy) -> Option<Conflict> {
        let is_rival = |copy: &&LogCopy| copy.unowned.is_some() && !best.covers(copy);
        let mut rivals: Vec<LogCopy> = self.copies.iter().filter(is_rival).cloned().collect();
        if rivals.is_empty() {
            return None;
        }
        rivals.sort_by_key(|copy| Reverse((copy.log, copy.position)));
        rivals.dedup_by_key(|copy| copy.log);

        let newer = rivals.iter().position(|copy| copy.log == best.log).map(|at| rivals.remove(at));
        Some(Conflict { best: best.clone(), newer, incomparable: rivals })
    }
}

impl LogCopy {
    fn of(host: &Text, report: &HostReport) -> Option<LogCopy> {
        if let Some(status) = report.replica.filter(|status| status.has_entries()) {
            return Some(LogCopy {
                host: host.clone(),
                log: status.log,
                position: status.position,
                unowned: None,
            });
        }
        let unowned = report.details.unowned_log.clone()?;
        Some(LogCopy {
            host: host.clone(),
            log: unowned.log,
            position: unowned.position,
            unowned: Some(unowned),
        })
    }

    /// Whether it has every committed entry of the other copy, by Raft's rule for elections.
    fn covers(&self, other: &LogCopy) -> bool {
        self.log == other.log && self.position >= other.position
    }

    fn rank(&self, current: Option<LogId>) -> SourceRank {
        SourceRank {
            has_owner: self.unowned.is_none(),
            is_current_log: Some(self.log) == current,
            first_token: self.unowned.as_ref().map(|unowned| unowned.first_token),
            log: self.log,
            position: self.position,
        }
    }
}

/// Whether the host has a replica that has not said what its log holds. It may be starting, or have failed.
pub(super) fn awaits_replica(report: &HostReport) -> bool {
    // A replica that opens a log without an owner has no ID until it has reported.
    let may_have_replica = report.id.is_some() || is_busy(report);
    may_have_replica && report.replica.is_none() && report.details.unowned_log.is_none()
}

/// Whether the host runs an `init` or a recovery, or is still opening a log. A report does not tell these apart.
pub(super) fn is_busy(report: &HostReport) -> bool {
    report.is_founding && !report.details.consents_to_recovery
}

fn describes_disk(report: &HostReport) -> bool {
    // Release 0.5 does not look for a log without an owner.
    let looks_for_logs = report.details.supports > LogVersion::FIRST;
    report.replica.is_some() || looks_for_logs && !awaits_replica(report)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::HostDetails;
    use crate::time::Duration;

    const LOG: LogId = LogId { store: 1, epoch: 1, nonce: 0 };
    const EARLIER: LogId = LogId { epoch: 0, ..LOG };
    /// The store that a clone has founded.
    const RELATED: LogId = LogId { store: 2, epoch: 2, nonce: 0 };
    const UNRELATED: LogId = LogId { store: 1 << 40, ..LOG };

    fn empty() -> HostReport {
        let details = HostDetails { supports: LogVersion::LATEST, ..HostDetails::default() };
        HostReport { details, ..HostReport::default() }
    }

    fn starting() -> HostReport {
        HostReport { id: Some(1), ..empty() }
    }

    fn owned(log: LogId, term: u64, index: u64) -> HostReport {
        let status = Status { id: 1, log, position: Position { term, index }, ..Status::default() };
        HostReport { replica: Some(status), ..starting() }
    }

    fn unowned(log: LogId, term: u64, index: u64) -> HostReport {
        let mut report = owned(LOG, 0, 0);
        report.details.unowned_log = Some(Box::new(UnownedLog {
            owner: "former".into(),
            log,
            position: Position { term, index },
            modified: None,
            keys: 1,
            lease_time: Duration::from_secs(5),
            floor: 0,
            first_token: log.epoch.into(),
            size: 3,
        }));
        report
    }

    /// The hosts are `a` to `d`, and those without a report are silent.
    fn inventory(reports: &[HostReport]) -> Inventory {
        let respondent =
            |at: usize| Respondent { addr: ([192, 0, 2, 1], 1).into(), report: reports.get(at).cloned() };
        let hosts = ["a", "b", "c", "d"].into_iter().enumerate();
        Inventory::of(&hosts.map(|(at, name)| (Text::from(name), respondent(at))).collect())
    }

    #[test]
    fn host_without_a_report_of_its_disk_is_unknown() {
        let of_release_0_5 = HostReport::default();
        assert_eq!(inventory(&[empty(), starting(), of_release_0_5]).unknown, ["b", "c", "d"]);
    }

    #[test]
    fn unowned_log_that_is_newer_or_incomparable_is_a_conflict() {
        for (rival, expected) in [
            (unowned(LOG, 2, 5), None),
            (unowned(LOG, 1, 9), None),
            (owned(EARLIER, 9, 9), None),
            (unowned(LOG, 2, 6), Some((true, 0))),
            (unowned(LOG, 3, 4), Some((true, 0))),
            (unowned(EARLIER, 1, 1), Some((false, 1))),
            (unowned(RELATED, 9, 9), Some((false, 1))),
            (unowned(UNRELATED, 9, 9), Some((false, 1))),
        ] {
            let all = inventory(&[owned(LOG, 2, 5), rival.clone(), rival]);
            let [best] = all.best_sources(1, Some(LOG))[..] else { panic!("{all:?}") };
            assert_eq!(best.host, "a");
            let found = all.conflict_with(best).map(|one| (one.newer.is_some(), one.incomparable.len()));
            assert_eq!(found, expected, "{all:?}");
        }
    }

    #[test]
    fn source_without_any_owner_is_of_the_current_log_or_else_the_latest() {
        let all = inventory(&[unowned(LOG, 2, 5), unowned(LOG, 2, 6), unowned(RELATED, 1, 1)]);
        assert_eq!(all.best_sources(1, Some(LOG))[0].host, "b");

        let latest = all.best_sources(1, None)[0];
        assert_eq!(latest.host, "c");
        assert_eq!(all.hosts_beyond(Some(latest)), ["a", "b"]);
    }

    #[test]
    fn named_source_without_a_usable_log_is_refused() {
        let all = inventory(&[unowned(RELATED, 1, 1), owned(EARLIER, 1, 1), unowned(UNRELATED, 1, 1)]);
        let usable = ["a", "b", "c", "d"].map(|host| all.named_source(&host.into(), 1, Some(LOG)).is_ok());
        assert_eq!(usable, [true, false, false, false]);

        let with_leader = Inventory { has_leader: true, ..all };
        assert_eq!(with_leader.named_source(&"a".into(), 1, Some(LOG)), Err(Refusal::NoCopy("a".into())));
    }

    #[test]
    fn copy_is_the_last_unless_another_covers_it() {
        for (own, other, is_last) in [
            (owned(LOG, 2, 5), owned(LOG, 2, 5), false),
            (owned(LOG, 2, 5), unowned(LOG, 2, 6), false),
            (empty(), empty(), false),
            (owned(LOG, 2, 5), empty(), true),
            (owned(LOG, 2, 5), starting(), true),
            (unowned(LOG, 2, 5), owned(LOG, 2, 4), true),
            (unowned(EARLIER, 2, 5), owned(LOG, 9, 9), true),
            (starting(), owned(LOG, 2, 5), true),
        ] {
            let all = inventory(&[own, other]);
            assert_eq!(all.has_last_copy(&"a".into()), is_last, "{all:?}");
        }
    }
}
