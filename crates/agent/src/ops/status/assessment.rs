//! The problems of the cluster as alerts need them: one for each host, with what explains it.
//!
//! Invariant: a problem that this agent cannot see at the moment is not taken to be over.

use super::causes::{self, Facts};
use super::history::ChangeKind;
use super::report::Gathered;
use super::services::Services;
use super::{cluster, voters};
use crate::cx::Cx;
use crate::limits::ALERT_RECOVERY;
use crate::model::contact::StaleReason;
use crate::model::problem::{Placed, Problem, Severity, kind};
use crate::model::remedy;
use crate::model::service::{Health, ServiceName};
use crate::model::voters::{is_alive, is_in_maintenance};
use crate::ops::View;
use crate::ops::why::absence::is_expected;
use villein_core::member::Status;
use villein_core::text::Text;
use villein_rpc::response::VoterState;
use villein_sorted::internal::SortedSet;

#[derive(Debug)]
pub(crate) struct Assessment {
    pub(crate) findings: Vec<Finding>,
    /// The members that have given no report; `None` if this agent knows only its own host.
    unheard: Option<SortedSet<Text>>,
    own: Text,
    /// Whether no other member is left that could confirm a failure.
    is_alone: bool,
}

#[derive(Debug)]
pub(crate) struct Finding {
    /// Empty for a problem of the cluster.
    pub(crate) host: Text,
    pub(crate) problem: Problem,
    /// The place of the finding that it follows from.
    pub(crate) cause: Option<usize>,
    /// Whether planned maintenance, or the outage of a service, explains it.
    pub(crate) is_explained: bool,
}

impl Assessment {
    pub(super) fn new(gathered: Option<&Gathered>, view: View<'_>, cx: &Cx<'_>) -> Assessment {
        let (mut problems, services) = cluster::assess(gathered, view, cx);
        problems.retain(|(_, problem)| problem.is_fault());
        let lost_quorum = lost_quorum(cx).map(|problem| {
            problems.push((cx.node.name().into(), problem));
            problems.len() - 1
        });
        let causes = causes::of(
            problems.iter().map(|(host, problem)| Facts::new(std::slice::from_ref(host), problem)),
        );
        let maintenance = Maintenance::new(view, cx);
        let finding = |(placed, cause): (Placed, Option<usize>)| {
            let is_explained = maintenance.explains(&placed, &services);
            let (host, problem) = placed;
            let is_of_cluster = kind::OF_CLUSTER.contains(&&*problem.kind) && problem.kind != kind::STANDBY
                || problem.kind == kind::STORE;
            // A host that is left alone first sees the quorum go, and then itself as partitioned. That is one incident.
            let cause = cause.or(lost_quorum.filter(|_| problem.kind == kind::CONTACT));
            Finding { host: if is_of_cluster { Text::default() } else { host }, problem, cause, is_explained }
        };
        let unheard = gathered.filter(|_| cx.stale.is_none()).map(|gathered| {
            let is_heard = |name: &Text| {
                **name == *cx.node.name() || gathered.reports.get(name).is_some_and(Result::is_ok)
            };
            let members = cx
                .node
                .members()
                .filter(|member| member.status != Status::Left || is_expected(cx.node.absence(&member.name)));
            members.map(|member| member.name).filter(|name| !is_heard(name)).collect()
        });
        Assessment {
            findings: problems.into_iter().zip(causes).map(finding).collect(),
            unheard,
            own: cx.node.name().into(),
            is_alone: !cx.node.others_live(),
        }
    }

    /// Whether such a problem would be among the findings if it lasted.
    pub(crate) fn covers(&self, host: &Text, kind: &str) -> bool {
        let is_seen_from_outside = [kind::FAILED, kind::FLAPPING, kind::SILENT, kind::VOTER].contains(&kind);
        match &self.unheard {
            Some(unheard) if self.is_alone && kind == kind::FAILED => !unheard.contains(host),
            Some(unheard) => is_seen_from_outside || !unheard.contains(host),
            None => *host == self.own && !is_seen_from_outside && kind != kind::STANDBY,
        }
    }
}

/// An agent in a minority asks no voter, so it has to count them by itself.
fn lost_quorum(cx: &Cx<'_>) -> Option<Problem> {
    if !cx.stale.is_some_and(StaleReason::is_fault)
        || !cx.voters.exist()
        || cx.voters.spare(cx.node).is_some()
    {
        return None;
    }
    let state =
        |node: &Text| VoterState { node: node.clone(), votes: is_alive(node, cx.node), why: Text::default() };
    let all: Vec<VoterState> = cx.voters.names().iter().map(state).collect();
    let (own, up) = (Text::from(cx.node.name()), all.iter().filter(|voter| voter.votes).count());
    let what = format!("lost, as far as {own} can tell: it reaches {up} of {} voters", all.len());
    Some(Problem::new(Severity::Critical, kind::QUORUM, what, voters::quorum_remedy(&all, cx)).of("quorum"))
}

/// The hosts that are drained, restarting or rebooting, or have only just returned.
struct Maintenance {
    hosts: SortedSet<Text>,
    /// Whether any of them is not just drained.
    has_absence: bool,
}

impl Maintenance {
    fn new(view: View<'_>, cx: &Cx<'_>) -> Maintenance {
        let recent = view
            .history
            .recent(cx.clock.now)
            .take_while(|change| change.at.age(cx.clock.now) < ALERT_RECOVERY);
        let returned = recent.filter(|change| {
            matches!(change.what, ChangeKind::Started | ChangeKind::Restarted | ChangeKind::Joined)
        });
        let mut hosts: SortedSet<Text> = returned.map(|change| change.name.clone()).collect();
        let mut has_absence = !hosts.is_empty();
        for member in cx.node.members() {
            let is_absent = is_expected(cx.node.absence(&member.name));
            has_absence |= is_absent;
            if is_absent
                || matches!(member.status, Status::Alive | Status::Leaving) && is_in_maintenance(&member)
            {
                hosts.insert(member.name);
            }
        }
        Maintenance { hosts, has_absence }
    }

    fn explains(&self, (host, problem): &Placed, services: &Services<'_>) -> bool {
        match &*problem.kind {
            kind::FAILED
            | kind::QUORUM
            | kind::STOPPED
            | kind::NO_HOLDER
            | kind::STUCK
            | kind::CONFLICT
            | kind::ROUTE => false,
            kind::UNAVAILABLE => {
                let service = services.0.get(&ServiceName(problem.subject.clone()));
                let instances = service.map(|service| &service.instances[..]).unwrap_or_default();
                instances.is_empty() && self.has_absence
                    || instances
                        .iter()
                        .any(|one| one.health == Health::Drained || self.hosts.contains(&one.host().name))
            }
            kind::FILE if services.explains(problem) => true,
            _ if remedy::too_few_members().is(problem.remedy.as_bytes()) => !self.hosts.is_empty(),
            _ => self.hosts.contains(host),
        }
    }
}
