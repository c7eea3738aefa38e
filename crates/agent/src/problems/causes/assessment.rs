//! The problems of the cluster as alerts need them: one for each host, with what explains it.
//!
//! [`outcome`](super::outcome) judges the problems that are no longer among them.

use std::collections::BTreeSet;

use super::explanation::{Explainer, Explanation};
use crate::cx::Cx;
use crate::problems::cluster::services::Services;
use crate::problems::reports::gathered::Gathered;
use crate::problems::{cluster, host, sites, voters};
use crate::view::View;
use villein_core::text::Text;
use villein_model::alerts::AlertId;
use villein_model::contact::StaleReason;
use villein_model::presence::Presence;
use villein_model::problem::row::Scope;
use villein_model::problem::{Causes, Code, Placed, Problem, kind};
use villein_rpc::response::VoterState;

pub(crate) struct Assessment<'a> {
    /// The critical problems and the warnings.
    pub(crate) findings: Vec<Finding>,
    /// The answers of the other hosts; `None` if this agent knows only its own host.
    pub(crate) gathered: Option<&'a Gathered>,
    pub(crate) services: Services<'a>,
    pub(crate) sites: sites::Results,
    /// The warnings that the operator has accepted.
    pub(crate) accepted: BTreeSet<AlertId>,
    /// All that hosts report of themselves, including notes and the evidence for problems of the cluster.
    pub(crate) reported: BTreeSet<AlertId>,
    /// The codes of all problems, with their hosts.
    pub(super) codes: BTreeSet<(Code, Text)>,
}

#[derive(Debug)]
pub(crate) struct Finding {
    /// Empty for a problem of the cluster.
    pub(crate) host: Text,
    pub(crate) problem: Problem,
    /// The index of the finding that it follows from.
    pub(crate) cause: Option<usize>,
    /// The planned work, or the outage of a service, that it follows from.
    pub(crate) explanation: Option<Explanation>,
}

impl<'a> Assessment<'a> {
    pub(crate) fn new(gathered: Option<&'a Gathered>, view: View<'_>, cx: &'a Cx<'_>) -> Assessment<'a> {
        let (mut problems, services) = cluster::assess(gathered, view, cx);
        let codes = problems.iter().map(|(host, problem)| (problem.code, host.clone())).collect();
        let accepted = problems.iter().filter(|(_, problem)| problem.is_accepted);
        let accepted = accepted.map(|(host, problem)| problem.alert_id(owner(host, problem))).collect();

        problems.retain(|(_, problem)| problem.is_fault());
        let findings = findings(problems, &Explainer::new(&services, gathered, view, cx), cx);

        let gathered = if cx.stale.is_none() { gathered } else { None };
        let own = host::problems(view, cx);
        let mut reported: BTreeSet<AlertId> =
            own.iter().map(|problem| problem.alert_id(cx.node.name())).collect();
        for (host, report) in gathered.iter().flat_map(|gathered| &gathered.reports) {
            let problems = report.iter().flat_map(|report| &report.problems);
            reported.extend(problems.map(|problem| problem.alert_id(host)));
        }

        let sites = sites::Results::new(gathered, view, cx);
        Assessment { findings, gathered, services, sites, accepted, reported, codes }
    }

    /// For how many seconds the agent of another host has run, if it has said so.
    pub(crate) fn uptime_seconds(&self, host: &Text) -> Option<u64> {
        self.gathered?.reports.get(host)?.as_ref().ok()?.uptime_seconds
    }
}

/// The host that an alert names: none for a problem of the cluster, whichever host has found it.
fn owner<'a>(host: &'a Text, problem: &Problem) -> &'a [u8] {
    if problem.row().scope == Scope::Cluster { &[] } else { host }
}

fn findings(mut problems: Vec<Placed>, explainer: &Explainer<'_, '_>, cx: &Cx<'_>) -> Vec<Finding> {
    let mut unreachable_quorum = None;
    if let Some(problem) = lost_quorum(cx) {
        unreachable_quorum = Some(problems.len());
        problems.push((cx.node.name().into(), problem));
    }

    let causes = Causes::new(problems.iter().map(|(host, problem)| (std::slice::from_ref(host), problem)));
    let explanations: Vec<Option<Explanation>> =
        problems.iter().map(|(host, problem)| explainer.explain(host, problem)).collect();

    // A cause that is held back sends no message, so it must not silence what its explanation does not cover.
    let can_silence = |cause: &usize| explanations[*cause].as_ref().is_none_or(Explanation::covers_effects);

    let mut findings = Vec::new();
    for (at, (host, problem)) in problems.into_iter().enumerate() {
        let cause = if problem.kind() == kind::CONTACT {
            // A host that is left alone first sees the quorum go, and then itself as partitioned. That is one incident.
            unreachable_quorum
        } else {
            causes.chain(at).filter(can_silence).last()
        };

        let host = owner(&host, &problem).into();
        findings.push(Finding { host, problem, cause, explanation: explanations[at].clone() });
    }
    findings
}

/// An agent in a minority asks no voter, so it has to count them by itself.
fn lost_quorum(cx: &Cx<'_>) -> Option<Problem> {
    let is_partitioned = cx.stale.is_some_and(StaleReason::is_fault);
    if !is_partitioned || !cx.voters.exist() || cx.voters.spare(cx.node).is_some() {
        return None;
    }

    let state = |node: &Text| VoterState {
        node: node.clone(),
        votes: Presence::of(node, cx.node).is_alive(),
        why: Text::default(),
    };
    let all: Vec<VoterState> = cx.voters.names().iter().map(state).collect();
    let reached = all.iter().filter(|voter| voter.votes).count();

    let own = Text::from(cx.node.name());
    let what = format!("lost, as far as {own} can tell: it reaches {reached} of {} voters", all.len());
    Some(Problem::new(Code::QuorumLost, &what, voters::quorum_remedy(&all, cx)))
}
