//! The services and the checks of this host that a reload adds, changes or removes.

use super::findings::{Action, Findings, Kind};
use crate::config::Dynamic;
use crate::cx::Cx;
use crate::features::files::Proposal;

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
            let is_last = proposal.healthy(&old.endpoint.service.name) == 0;
            let note = if is_last { "no healthy instance remains in the cluster" } else { "" };
            findings.change(Kind::Service, &old.endpoint.label(), Action::Removed, note);
        }
    }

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
