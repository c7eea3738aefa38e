//! The services and the checks of this host that a reload adds, changes or removes.

use std::collections::BTreeSet;

use super::findings::{Action, Findings, HarmKind, Kind};
use super::renames::{follows_rename, reads_other_name};
use crate::cx::Cx;
use crate::cx::effect::Effect;
use crate::features::files::{FileEffect, Proposal};
use villein_config::Dynamic;
use villein_model::service::ServiceName;

pub(super) fn compare(
    proposed: &Dynamic,
    proposal: &Proposal,
    effects: &[FileEffect],
    findings: &mut Findings,
    cx: &Cx<'_>,
) {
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
    evaluate_losses(proposed, proposal, effects, findings, cx);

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
fn evaluate_losses(
    proposed: &Dynamic,
    proposal: &Proposal,
    effects: &[FileEffect],
    findings: &mut Findings,
    cx: &Cx<'_>,
) {
    let mut dropped = names(&cx.settings.dynamic);
    let kept = names(proposed);
    dropped.retain(|name| !kept.contains(name));

    for ServiceName(name) in dropped {
        // A service without a backend, such as a job, is never reported as vanished.
        if cx.services.named(name.as_bytes()).next().is_none() {
            continue;
        }

        let is_served = cx.services.named(name.as_bytes()).any(|one| one.health.gets_traffic());
        let is_last = proposal.services().named(name.as_bytes()).next().is_none();
        if !is_served && is_last {
            // This passes without `-force`, also for a typo, so it shows no intent.
            findings.warn(format!(
                "no host would offer {name} any more; if you intend that, run 'villein services -dismiss {name}' afterwards, or it is reported as vanished"
            ));
        }
        if !is_served || proposal.healthy(name) > 0 {
            continue;
        }

        if is_renamed(name, proposal, effects, cx) {
            findings.warn(format!(
                "{name} would have no healthy instance, but its backends stay listed under another name"
            ));
        } else {
            findings.harm(
                HarmKind::ServiceLost,
                name,
                format!("the service {name} would lose its last healthy instance"),
            );
        }

        if is_last {
            findings.retired.push(name.to_owned());
        } else {
            findings.warn(format!(
                "{name} would keep instances that are out of service, and be reported as down; 'villein services {name}' lists them"
            ));
        }
    }
}

/// Declares the services that an applied change removes as retired, so that they are not reported as vanished.
pub(super) fn retire(findings: &mut Findings, cx: &mut Cx<'_>) {
    let retired = std::mem::take(&mut findings.retired);
    for name in &retired {
        findings.warn(format!(
            "the service {name} is now retired: no alert follows, unless a generated file still reads it"
        ));
    }
    if !retired.is_empty() {
        cx.emit(Effect::RetireServices(retired));
    }
}

/// Whether a service is the old name in a proper rename: its instances have their new name already, and this host's files follow
/// that. A typo adds its name in the same reload, and a host without such a file cannot tell what the load balancers read.
fn is_renamed(service: &str, proposal: &Proposal, effects: &[FileEffect], cx: &Cx<'_>) -> bool {
    let (before, after) = (cx.services, proposal.services());
    let mut losers =
        effects.iter().filter(|effect| effect.lost_services.iter().any(|lost| ServiceName(lost).is(service)));
    effects.iter().any(|effect| reads_other_name(effect, service, before, after))
        && losers.all(|effect| follows_rename(effect, service, before, after))
}

fn names(settings: &Dynamic) -> BTreeSet<ServiceName<&str>> {
    settings.services.iter().map(|rule| ServiceName(&*rule.endpoint.service.name)).collect()
}
