//! Checks of this host (`checks` in the configuration, and those that clients have registered), which say whether it can serve.
//!
//! After a boot, and after the end of a drain, a host is out of service until each check has passed.

use super::check::Check;
use crate::cx::Cx;
use crate::cx::child::Command;
use std::sync::Arc;
use villein_config::entry::check::{CheckRule, CheckTarget, Method};
use villein_config::entry::registration::REGISTERED_CHECK;
use villein_core::time::Instant;
use villein_model::service::check_state::CheckState;

/// All checks of the host.
#[derive(Debug, Default)]
pub(super) struct Checks(pub(super) Vec<Check>);

impl Checks {
    /// Creates the checks of an agent that starts. `failing` has the names of those that failed before the restart; without
    /// it no result is known.
    pub(super) fn restored(rules: &[CheckRule], failing: Option<&[String]>, now: Instant) -> Checks {
        let restored = |rule: CheckRule| {
            let was_failing = failing.map(|failing| failing.contains(&rule.name));
            Check::restored(rule, was_failing, now)
        };
        let mut all: Vec<Check> = rules.iter().cloned().map(restored).collect();
        // A registered check must keep failing until its definition has been read.
        for name in failing.into_iter().flatten().filter(|name| name.starts_with(REGISTERED_CHECK)) {
            let mut rule = CheckRule::new(CheckTarget::Host, name.clone(), Method::Reported(None), [None; 4])
                .expect("the defaults are valid");
            rule.identity.id.clone_from(name);
            all.push(Check::failing(rule, now));
        }
        Checks(all)
    }

    /// Whether each check has a result that counts.
    pub(super) fn have_results(&self) -> bool {
        !self.0.iter().any(|check| check.is_pending)
    }

    /// The checks that clients have registered.
    pub(super) fn registered(&self) -> impl Iterator<Item = &Check> {
        self.0.iter().filter(|check| is_registered(check))
    }

    /// Their states for the Consul API.
    pub(super) fn registered_states(&mut self) -> impl Iterator<Item = Arc<CheckState>> {
        self.0.iter_mut().filter(|check| is_registered(check)).filter_map(|check| check.state(None))
    }

    /// Applies the checks of the configuration, and the `registered` ones if they have changed. A new one of these
    /// begins as passing if it `has_passed` for the previous agent.
    pub(super) fn update(
        &mut self,
        registered: Option<&[CheckRule]>,
        has_passed: bool,
        abandoned: &mut Vec<Command>,
        cx: &mut Cx<'_>,
    ) {
        let known: Vec<CheckRule> = self.registered().map(|check| check.rule.clone()).collect();
        let (mut before, now) = (std::mem::take(&mut self.0), cx.clock.now);
        for rule in cx.settings.dynamic.checks.iter().chain(registered.unwrap_or(&known)) {
            let mut check = match before.iter().position(|check| check.rule.name == rule.name) {
                Some(at) => before.remove(at),
                None if rule.identity.id.is_empty() => Check::new(rule.clone(), now),
                None => Check::restored(rule.clone(), has_passed.then_some(false), now),
            };
            check.reload(rule.clone(), abandoned, now);
            check.follow_reports(None, abandoned, cx);
            self.0.push(check);
        }
        for mut removed in before {
            removed.abandon(abandoned);
        }
    }

    /// Names of the checks that fail.
    pub(super) fn failing(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter(|check| check.is_failing()).map(|check| &*check.rule.name)
    }

    /// Names of the checks that have no result yet, and need one.
    pub(super) fn pending(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter(|check| check.is_pending && !check.is_failing()).map(|check| &*check.rule.name)
    }
}

/// Of the checks of the host, only those of clients have an ID.
fn is_registered(check: &Check) -> bool {
    !check.rule.identity.id.is_empty()
}
