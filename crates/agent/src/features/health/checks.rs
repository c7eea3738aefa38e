//! Checks of this host (`checks` in the configuration): commands that say whether it can do its work.
//!
//! After a boot, and after the end of a drain, a host takes no work until each check has succeeded.

use super::check::Check;
use crate::config::entry::check::{CheckRule, rule};
use crate::config::table::CheckSpec;
use crate::cx::Cx;
use crate::model::problem::kind;
use villein_core::time::Instant;

/// All checks.
#[derive(Debug, Default)]
pub(crate) struct Checks(pub(super) Vec<Check>);

impl Checks {
    /// Makes the checks of an agent that starts. What `known` says of those that failed in an earlier life still holds;
    /// without it nothing is known of the services of this host.
    pub(crate) fn restored(specs: &[CheckSpec], known: Option<&[String]>, now: Instant) -> Checks {
        let restored = |rule: CheckRule| {
            let failure = Check::new(rule.clone(), now).failure();
            Check::restored(rule, known.map(|known| known.contains(&failure)), now)
        };
        Checks(specs.iter().filter_map(|spec| rule(spec).ok()).map(restored).collect())
    }

    /// Whether each check has a result that counts.
    pub(crate) fn are_known(&self) -> bool {
        !self.0.iter().any(|check| check.is_awaited)
    }

    /// Takes up the checks of the configuration. A check that stays the same keeps its state.
    pub(crate) fn reload(&mut self, cx: &mut Cx<'_>) {
        let mut before = std::mem::take(&mut self.0);
        for rule in cx.config.checks.iter().filter_map(|spec| rule(spec).ok()) {
            let same = before.iter().position(|check| check.rule == rule).map(|at| before.remove(at));
            self.0.push(same.unwrap_or_else(|| Check::new(rule, cx.clock.now)));
        }
        cx.counters
            .troubles
            .retain(kind::CHECK, |subject| self.0.iter().any(|check| check.subject() == subject));
        cx.counters.checks.retain(|name, _| self.0.iter().any(|check| check.rule.name == *name));
    }

    /// A reason for each check that fails.
    pub(crate) fn failing(&self) -> impl Iterator<Item = String> + '_ {
        self.0.iter().filter(|check| check.is_failing).map(Check::failure)
    }

    /// A reason for each check that has no result yet, and needs one.
    pub(crate) fn awaited(&self) -> impl Iterator<Item = String> + '_ {
        let awaited = self.0.iter().filter(|check| check.is_awaited && !check.is_failing);
        awaited.map(|check| format!("{} has not succeeded yet", check.subject()))
    }
}
