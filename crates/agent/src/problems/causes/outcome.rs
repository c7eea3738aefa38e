//! How a problem has ended, once an assessment no longer finds it.
//!
//! Invariant: a problem counts as repaired only if the assessment shows the repair. If its host, service or duty is gone, it
//! ends as unobservable. While the assessment cannot tell, it stays open.

use super::assessment::Assessment;
use crate::cx::Cx;
use crate::problems::cluster::jobs;
use crate::problems::cluster::services::Service;
use crate::problems::connectivity::may_be_partitioned;
use crate::problems::reports::gathered::Gathered;
use villein_core::member::MemberHead;
use villein_core::text::Text;
use villein_model::alerts::End;
use villein_model::limits::REPORT_PROBLEMS;
use villein_model::out_of_service::is_in_maintenance;
use villein_model::presence::Presence;
use villein_model::problem::row::{Repair, Scope};
use villein_model::problem::{Code, Problem};
use villein_model::service::{Health, State};
use villein_rpc::response::Duty;

/// What this agent knows of a problem's host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Visibility {
    /// It has reported all its problems.
    Reported,
    /// It is alive, but its report is missing or incomplete.
    Alive,
    /// It has failed, or is expected back.
    Down,
    /// It has left, was removed, or has been forgotten.
    Gone,
}

impl Assessment<'_> {
    /// The end of a problem that is not among the findings; `None` if it may still exist. The host is empty for the cluster.
    pub(crate) fn end_of(&self, host: &Text, problem: &Problem, cx: &Cx<'_>) -> Option<End> {
        let row = problem.row();
        let id = problem.alert_id(host);
        if self.accepted.contains(&id) {
            return Some(End::Accepted);
        }

        let own = Text::from(cx.node.name());
        let observer = if host.is_empty() { &own } else { host };
        let is_hidden = row.hidden_by.iter().any(|code| self.codes.contains(&(*code, observer.clone())));
        let is_out_of_sight = self.gathered.is_none() && (row.scope != Scope::Local || *host != own);
        if is_hidden || is_out_of_sight || self.reported.contains(&id) {
            return None;
        }

        // Only a duty with a leader shows whether it has a standby, and any host can take the place of a lost one.
        let duty = self.duty(&problem.name);
        let has_leader = duty.is_some_and(|duty| !duty.holders.is_empty());
        if matches!(row.repair, Repair::DutyHasLeader | Repair::DutyHasStandby) && !has_leader {
            // Voters that are down or have just started do not list every duty.
            let is_removed = duty.is_none() && (has_quorum(self.gathered?) || !cx.voters.exist());
            return is_removed.then_some(End::Unobservable);
        }
        if row.repair == Repair::DutyHasStandby && duty.is_some_and(|duty| !duty.waiting.is_empty()) {
            return Some(End::Repaired);
        }

        match self.visibility(observer, cx) {
            Visibility::Gone => return Some(End::Unobservable),
            Visibility::Alive if row.repair == Repair::HostAlive => {}
            Visibility::Alive | Visibility::Down => return None,
            Visibility::Reported => {}
        }

        match row.repair {
            Repair::NotReported | Repair::HostAlive | Repair::DutyHasLeader => Some(End::Repaired),
            Repair::Unknowable | Repair::DutyHasStandby => Some(End::Unobservable),
            Repair::MajorityReached if may_be_partitioned(cx) => None,
            Repair::MemberReached | Repair::MajorityReached => Some(repaired_if(cx.node.others_live())),
            Repair::HostInService => Some(repaired_if(!is_in_maintenance(&cx.node.member(host)?))),
            Repair::InstanceHealthy => end_of_instance(host, &problem.name, cx),
            Repair::ServiceAvailable => {
                Some(repaired_if(self.services.get(&problem.name).is_some_and(Service::is_available)))
            }
            Repair::JobSucceeded => end_of_job(&problem.name, self.gathered?, cx),
            Repair::SiteAnswers => match self.sites.is_up(&problem.name, host) {
                Some(is_up) => is_up.then_some(End::Repaired),
                None => Some(End::Unobservable),
            },
            Repair::CertificateRenewed => {
                let failures = [Code::CheckFailing, Code::InstanceFailing, Code::DutyCannotRun];
                let may_be_blind =
                    failures.iter().any(|code| self.codes.contains(&(*code, observer.clone())))
                        || self.sites.is_up(&problem.name, &Text::default()) == Some(false);
                Some(repaired_if(!may_be_blind))
            }
            Repair::QuorumAvailable if !cx.voters.exist() => Some(End::Unobservable),
            Repair::QuorumAvailable => has_quorum(self.gathered?).then_some(End::Repaired),
            Repair::StoreCommits if cx.voters.managed().is_none() => Some(End::Unobservable),
            Repair::StoreCommits => self.store_commits(self.gathered?, cx).then_some(End::Repaired),
        }
    }

    fn visibility(&self, host: &Text, cx: &Cx<'_>) -> Visibility {
        if **host == *cx.node.name() {
            return Visibility::Reported;
        }

        match Presence::of(host, cx.node) {
            Presence::Running | Presence::Unconfirmed => {}
            Presence::Restarting | Presence::Away | Presence::Leaving | Presence::Failed => {
                return Visibility::Down;
            }
            // Other agents may still list a host that failed before this one joined.
            Presence::Left | Presence::Unknown if self.codes.contains(&(Code::HostFailed, host.clone())) => {
                return Visibility::Down;
            }
            Presence::Left | Presence::Unknown => return Visibility::Gone,
        }

        match self.gathered.and_then(|gathered| gathered.reports.get(host)) {
            Some(Ok(report))
                if report.problems.get(REPORT_PROBLEMS - 1).is_none_or(|last| !last.is_fault()) =>
            {
                Visibility::Reported
            }
            // Serf has nothing to report.
            None if MemberHead::named(cx.node, host).is_some_and(|member| !member.versions.is_agent()) => {
                Visibility::Reported
            }
            _ => Visibility::Alive,
        }
    }

    fn duty(&self, name: &str) -> Option<&Duty> {
        self.gathered?.summary.duties.leases.iter().find(|duty| duty.name == name)
    }

    /// Only the store's leader reports some of its problems, so that host must have answered too.
    fn store_commits(&self, gathered: &Gathered, cx: &Cx<'_>) -> bool {
        gathered.voters.as_ref().is_some_and(|voters| {
            voters.stalled == 0 && self.visibility(&voters.leader, cx) == Visibility::Reported
        })
    }
}

fn has_quorum(gathered: &Gathered) -> bool {
    let voters = &gathered.summary.duties.voters;
    voters.iter().filter(|voter| voter.votes).count() > voters.len() / 2
}

fn repaired_if(is_repaired: bool) -> End {
    if is_repaired { End::Repaired } else { End::Unobservable }
}

fn end_of_job(name: &str, gathered: &Gathered, cx: &Cx<'_>) -> Option<End> {
    if jobs::has_succeeded(name, cx) {
        return Some(End::Repaired);
    }
    let Some(records) = gathered.jobs.as_ref().filter(|records| records.asked == gathered.window.0) else {
        // The store has not answered in this round, unless there is none.
        return cx.voters.managed().is_none().then_some(End::Unobservable);
    };

    // The host of a lost run may have returned, and has not recorded the loss yet.
    match records.by_name.iter().find(|(job, _)| job == name) {
        Some((_, record)) if record.running().is_some() => None,
        found => Some(repaired_if(found.is_some())),
    }
}

/// A host reports nothing about an instance that is drained or gone.
fn end_of_instance(host: &Text, label: &str, cx: &Cx<'_>) -> Option<End> {
    match cx.services.all_on(host).find(|one| one.label() == label) {
        Some(one) if one.state() == State::Unknown => None,
        // While its job is overdue, that problem stands for this one.
        Some(one) if one.health == Health::Unhealthy && one.watches_job() => None,
        Some(one) => Some(repaired_if(one.state() == State::Well && one.health != Health::Drained)),
        None => Some(End::Unobservable),
    }
}
