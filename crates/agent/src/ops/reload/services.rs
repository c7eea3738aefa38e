//! The services and the checks of this host that a reload adds, changes or removes.

use super::findings::{Action, Findings, HarmKind, Kind};
use crate::config::Dynamic;
use crate::cx::Cx;
use crate::features::files::Proposal;
use crate::model::service::ServiceName;
use villein_sorted::internal::SortedSet;

pub(super) fn compare(proposed: &Dynamic, proposal: &Proposal, findings: &mut Findings, cx: &Cx<'_>) {
    let current = &cx.settings.dynamic;

    for rule in &proposed.services {
        match current.services.iter().find(|old| old.endpoint.id == rule.endpoint.id) {
            None => findings.change(Kind::Service, &rule.endpoint.label(), Action::Added, ""),
            Some(old) if old != rule => {
                findings.change(Kind::Service, &rule.endpoint.label(), Action::Changed, "");
            }
            Some(_) => {}
        }
    }
    for old in &current.services {
        if !proposed.services.iter().any(|rule| rule.endpoint.id == old.endpoint.id) {
            findings.change(Kind::Service, &old.endpoint.label(), Action::Removed, "");
        }
    }
    evaluate_losses(proposed, proposal, findings, cx);

    for rule in &proposed.checks {
        match current.checks.iter().find(|old| old.name == rule.name) {
            None => findings.change(Kind::Check, &rule.name, Action::Added, ""),
            Some(old) if old != rule => findings.change(Kind::Check, &rule.name, Action::Changed, ""),
            Some(_) => {}
        }
    }
    for old in &current.checks {
        if !proposed.checks.iter().any(|rule| rule.name == old.name) {
            findings.change(Kind::Check, &old.name, Action::Removed, "");
        }
    }
}

/// Finds the services that this host stops offering, and that would have no healthy instance left. A typo in a name does that.
fn evaluate_losses(proposed: &Dynamic, proposal: &Proposal, findings: &mut Findings, cx: &Cx<'_>) {
    let mut dropped = names(&cx.settings.dynamic);
    let kept = names(proposed);
    dropped.retain(|name| !kept.contains(name));

    for ServiceName(name) in dropped {
        let is_served = cx.services.named(name.as_bytes()).any(|one| one.health.gets_traffic());
        if is_served && proposal.healthy(name) == 0 {
            findings.harm(
                HarmKind::ServiceLost,
                name,
                format!("the service {name} would lose its last healthy instance"),
            );
        }
    }
}

fn names(settings: &Dynamic) -> SortedSet<ServiceName<&str>> {
    settings.services.iter().map(|rule| ServiceName(&*rule.endpoint.service.name)).collect()
}
