//! Checks of this host (`checks` in the configuration): commands that say whether it can serve.
//!
//! After a boot, and after the end of a drain, a host is out of service until each check has passed.

use super::check::Check;
use crate::config::entry::check::CheckRule;
use crate::cx::Cx;
use crate::cx::child::Command;
use villein_core::time::Instant;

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
        Checks(rules.iter().cloned().map(restored).collect())
    }

    /// Whether each check has a result that counts.
    pub(super) fn have_results(&self) -> bool {
        !self.0.iter().any(|check| check.is_pending)
    }

    /// Applies the checks of the configuration.
    pub(super) fn reload(&mut self, abandoned: &mut Vec<Command>, cx: &Cx<'_>) {
        let (mut before, now) = (std::mem::take(&mut self.0), cx.clock.now);
        for rule in &cx.settings.dynamic.checks {
            let old = before.iter().position(|check| check.rule.name == rule.name);
            let mut check = old.map_or_else(|| Check::new(rule.clone(), now), |at| before.remove(at));
            check.reload(rule.clone(), abandoned, now);
            self.0.push(check);
        }
        for mut removed in before {
            removed.abandon(abandoned);
        }
    }

    /// Names of the checks that fail.
    pub(super) fn failing(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter(|check| check.is_failing).map(|check| &*check.rule.name)
    }

    /// Names of the checks that have no result yet, and need one.
    pub(super) fn pending(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter(|check| check.is_pending && !check.is_failing).map(|check| &*check.rule.name)
    }
}
