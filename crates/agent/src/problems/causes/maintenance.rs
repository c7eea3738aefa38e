//! Which hosts are in planned maintenance. [`explanation`](super::explanation) decides which problems follow from that.

use std::collections::BTreeMap;

use crate::cx::Cx;
use crate::limits::ALERT_RECOVERY;
use crate::problems::reports::gathered::Gathered;
use crate::records::history::{ChangeKind, History};
use villein_core::member::{MemberHead, Status};
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::out_of_service::{self, OutOfService};
use villein_model::presence::Presence;

/// What is being done to a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PlannedWork {
    Drained,
    ShuttingDown,
    Away,
    Restarting,
    Leaving,
    /// Its agent has started within [`ALERT_RECOVERY`], and its services may still be starting.
    JustStarted,
}

#[derive(Debug, Default)]
pub(super) struct Maintenance {
    /// The hosts whose agents run, but that are out of service on purpose.
    withdrawn: BTreeMap<Text, PlannedWork>,
    /// The hosts whose agents are going, are expected back, or have only just returned.
    interrupted: BTreeMap<Text, PlannedWork>,
}

impl PlannedWork {
    /// The rest of a sentence that begins with the name of the host.
    pub(crate) fn describe(self) -> &'static str {
        match self {
            PlannedWork::Drained => "is drained",
            PlannedWork::ShuttingDown => "is shutting down",
            PlannedWork::Away => "is shut down",
            PlannedWork::Restarting => "is restarting its agent",
            PlannedWork::Leaving => "is leaving",
            PlannedWork::JustStarted => "has just started or returned",
        }
    }
}

impl Maintenance {
    pub(crate) fn new(history: &History, gathered: Option<&Gathered>, cx: &Cx<'_>) -> Maintenance {
        let mut maintenance = Maintenance::default();
        for name in just_started(history, gathered, cx) {
            maintenance.interrupted.insert(name.clone(), PlannedWork::JustStarted);
        }

        for member in MemberHead::all(cx.node) {
            let work = match Presence::of_member(member, cx.node) {
                Presence::Restarting => PlannedWork::Restarting,
                Presence::Away => PlannedWork::Away,
                Presence::Leaving => PlannedWork::Leaving,
                _ => continue,
            };
            maintenance.interrupted.insert(member.name.into(), work);
        }

        for member in out_of_service::members(cx.node).filter(|member| member.status == Status::Alive) {
            let work = match OutOfService::of(&member.tags) {
                Some(out) if out.is_drained() => PlannedWork::Drained,
                Some(out) if out.is_shutting_down() => PlannedWork::ShuttingDown,
                _ => continue,
            };
            maintenance.withdrawn.insert(member.name, work);
        }
        maintenance
    }

    /// Any work on this host.
    pub(crate) fn of(&self, host: &Text) -> Option<PlannedWork> {
        self.withdrawn.get(host).copied().or_else(|| self.interruption_of(host))
    }

    /// Work on this host that interrupts its agent. A drain does not.
    pub(super) fn interruption_of(&self, host: &Text) -> Option<PlannedWork> {
        self.interrupted.get(host).copied()
    }
}

/// The hosts whose agents have started recently. A name can be repeated.
fn just_started<'a>(history: &'a History, gathered: Option<&'a Gathered>, cx: &Cx<'_>) -> Vec<&'a Text> {
    let now = cx.clock.now;
    let recent = history.recent(now).take_while(|change| change.at.age(now) < ALERT_RECOVERY);
    let starts = recent.filter(|change| {
        matches!(change.what, ChangeKind::Started | ChangeKind::Restarted | ChangeKind::Joined)
    });
    let mut hosts: Vec<&Text> = starts.map(|change| &change.name).collect();

    // The history has no entry for a host that has started together with this one.
    let Some(gathered) = gathered else { return hosts };
    for (name, report) in &gathered.reports {
        let uptime = report.as_ref().ok().and_then(|report| report.uptime_seconds).map(Duration::from_secs);
        if uptime.is_some_and(|uptime| uptime.saturating_add(now.since(gathered.at)) < ALERT_RECOVERY) {
            hosts.push(name);
        }
    }
    hosts
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Maintenance {
        pub(in crate::problems::causes) fn of_restarting(host: &str) -> Maintenance {
            Maintenance {
                interrupted: [(host.into(), PlannedWork::Restarting)].into(),
                ..Maintenance::default()
            }
        }
    }
}
