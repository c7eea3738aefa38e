//! A job as this host has it: its entry, and the rules of its time zone, which are read from a file.
//!
//! Invariant: rules that were read stay in use until newer ones have been read.

use super::Obstacle;
use crate::cx::Cx;
use crate::cx::ids::FileOwner;
use villein_config::entry::job::JobRule;
use villein_core::time::{Duration, Instant};
use villein_model::io::{Clock, FileContents, FileId, FileOp};
use villein_model::jobs::{Plan, Zone, zone_file};

/// Interval at which the rules are read again. Governments change them, and an upgrade of `tzdata` restarts no agent.
const ZONE_REFRESH: Duration = Duration::from_hours(1);

#[derive(Debug)]
pub(super) struct Local {
    pub(super) rule: JobRule,
    /// Since when it has had this schedule. The time of day would be wrong after a correction of the clock.
    since: Instant,
    /// `None` until the first read has ended; `Err` is the reason for people.
    zone: Option<Result<Zone, String>>,
    read: Option<FileId>,
    next_read: Instant,
}

impl Local {
    pub(super) fn new(rule: &JobRule, earlier: Option<Local>, now: Instant) -> Local {
        let has_same_schedule =
            |old: &Local| old.rule.schedule == rule.schedule && old.rule.zone == rule.zone;
        if let Some(earlier) = earlier.filter(has_same_schedule) {
            return Local { rule: rule.clone(), next_read: now, ..earlier };
        }

        let zone = (rule.zone == Zone::UTC).then(|| Ok(Zone::default()));
        Local { rule: rule.clone(), since: now, zone, read: None, next_read: now }
    }

    /// `None` without the rules of its zone.
    pub(super) fn plan<'a>(&'a self, host: &'a str, clock: Clock) -> Option<Plan<'a>> {
        let zone = self.zone.as_ref()?.as_ref().ok()?;
        let since = clock.unix_seconds.saturating_sub_unsigned(clock.now.since(self.since).as_secs());
        Some(Plan { host, schedule: &self.rule.schedule, zone, since })
    }

    pub(super) fn obstacle(&self) -> Option<Obstacle<'_>> {
        Some(Obstacle::Zone(&self.rule.zone, self.zone.as_ref()?.as_ref().err()?))
    }

    /// Reads the rules if that is due. Its owner calls it at least once a minute.
    pub(super) fn on_tick(&mut self, cx: &mut Cx<'_>) {
        if self.rule.zone == Zone::UTC || self.read.is_some() || cx.clock.now < self.next_read {
            return;
        }
        let id = cx.ids.new_file(FileOwner::Jobs);
        cx.out.file(id, zone_file(&self.rule.zone).expect("the entry is valid"), FileOp::Read);
        self.read = Some(id);
    }

    /// Returns whether the read was its own.
    pub(super) fn on_file(
        &mut self,
        id: FileId,
        result: &Result<Option<FileContents>, &str>,
        now: Instant,
    ) -> bool {
        if self.read.take_if(|read| *read == id).is_none() {
            return false;
        }

        let zone = match result {
            Ok(Some(contents)) => Zone::parse(&self.rule.zone, &contents.0),
            Ok(None) => Err("this host has no such zone".to_owned()),
            Err(why) => Err((*why).to_owned()),
        };
        if zone.is_ok() || !matches!(self.zone, Some(Ok(_))) {
            self.zone = Some(zone);
        }
        let pause = if matches!(self.zone, Some(Ok(_))) { ZONE_REFRESH } else { super::job::LONGEST_SLEEP };
        self.next_read = now + pause;
        true
    }
}
