//! One check, of this host or of a service: when it runs, and what its results add up to.
//!
//! A check fails after several failures in a row, so that a single slow answer does no harm, and one success ends that.
//! Before its first success one failure is enough: the service has not started yet. Invariant: one run at a time.

use super::probe::Run;
use crate::config::entry::check::CheckRule;
use crate::cx::Cx;
use crate::cx::child::log_unredacted;
use crate::io::{ChildId, ChildStatus};
use crate::limits::CHECK_AWAITED;
use crate::model::problem::{Problem, Severity, kind};
use crate::text::escape;
use crate::text::time::time_text;
use villein_core::note::Level;
use villein_core::time::Instant;

#[derive(Debug)]
pub(crate) struct Check {
    pub(crate) rule: CheckRule,
    next: Instant,
    running: Option<Run>,
    /// Failures since the last success.
    failures: u32,
    has_succeeded: bool,
    pub(crate) is_failing: bool,
    /// Whether no work is taken before the next success.
    pub(crate) is_awaited: bool,
    /// Whether the run that is under way has begun too early for that.
    is_outdated: bool,
}

impl Check {
    /// A check that counts from its first result on.
    pub(crate) fn new(rule: CheckRule, now: Instant) -> Check {
        let (has_succeeded, is_failing, is_awaited, is_outdated) = (false, false, false, false);
        Check {
            rule,
            next: now,
            running: None,
            failures: 0,
            has_succeeded,
            is_failing,
            is_awaited,
            is_outdated,
        }
    }

    /// A check of an agent that starts. `was_failing` is what the agent before it knew, if that still counts.
    pub(crate) fn restored(rule: CheckRule, was_failing: Option<bool>, now: Instant) -> Check {
        let (has_succeeded, is_failing) = (was_failing == Some(false), was_failing == Some(true));
        Check { has_succeeded, is_failing, is_awaited: was_failing.is_none(), ..Check::new(rule, now) }
    }

    /// Waits for a success from now on.
    pub(crate) fn reset(&mut self, now: Instant) {
        (self.is_awaited, self.has_succeeded, self.failures, self.next) = (true, false, 0, now);
        self.is_outdated = self.running.is_some();
    }

    /// Begins a run that is due, or ends one that takes too long. Returns whether the check has changed. While somebody waits
    /// for work, a check that has not succeeded runs more often.
    pub(crate) fn on_tick(&mut self, (may_run, is_awaited): (bool, bool), cx: &mut Cx<'_>) -> bool {
        if let Some(running) = &mut self.running {
            return running.on_tick(cx).is_some_and(|result| self.end(result, cx));
        }
        if is_awaited && (self.is_awaited || self.is_failing) {
            self.next = self.next.min(cx.clock.now + CHECK_AWAITED);
        }
        if may_run && self.next <= cx.clock.now {
            self.next = cx.clock.now + self.rule.every;
            self.running = Some(self.rule.method.start(self.rule.timeout, cx));
        }
        false
    }

    pub(crate) fn deadline(&self, may_run: bool) -> Option<Instant> {
        self.running.as_ref().map_or(may_run.then_some(self.next), Run::deadline)
    }

    /// Handles the end of a child, which may be its run. Returns whether the check has changed.
    pub(crate) fn on_child(
        &mut self,
        (id, status): (ChildId, &ChildStatus),
        output: &[u8],
        cx: &mut Cx<'_>,
    ) -> bool {
        let Some(running) = self.running.take_if(|running| running.id() == id) else { return false };
        let was_failing = self.is_failing;
        let has_changed =
            self.end(self.rule.method.judge(&running, status, output, cx.config.node.addr.ip()), cx);
        if self.is_failing && !was_failing {
            log_unredacted(&escape::line(self.subject().as_bytes()), status, output, cx);
        }
        has_changed
    }

    /// `check NAME` or `service NAME`.
    pub(crate) fn subject(&self) -> String {
        format!("{} {}", self.rule.kind, self.rule.name)
    }

    pub(crate) fn failure(&self) -> String {
        format!("{} fails", self.subject())
    }

    /// Takes the result of a run. Returns whether work may come by this check, and could not before, or the other way round.
    fn end(&mut self, result: Result<(), String>, cx: &mut Cx<'_>) -> bool {
        self.running = None;
        if std::mem::take(&mut self.is_outdated) {
            self.next = cx.clock.now;
            return false;
        }
        let before = self.is_failing;
        let was_awaited = std::mem::take(&mut self.is_awaited);
        if result.is_ok() {
            (self.failures, self.has_succeeded, self.is_failing) = (0, true, false);
        } else {
            self.failures = self.failures.saturating_add(1);
            self.is_failing |= !self.has_succeeded || self.failures >= self.rule.failures;
        }
        self.report(result, before, cx);
        self.is_failing != before || was_awaited
    }

    /// Tells the log, `status` and `info`.
    fn report(&self, result: Result<(), String>, was_failing: bool, cx: &mut Cx<'_>) {
        let CheckRule { kind, name, .. } = &self.rule;
        let (who, remedy, lines) = if *kind == kind::CHECK {
            (
                "this host",
                "look at what it checks; the host takes work again after one success",
                &mut cx.counters.checks,
            )
        } else {
            ("it", "look at the service; it gets work again after one success", &mut cx.counters.services)
        };
        let time = time_text(cx.clock);
        let told = match &result {
            Ok(()) => format!("succeeds, last {time}"),
            Err(why) if self.is_failing => format!("fails, last {time}: {why}"),
            Err(why) => format!("{} of {} failures, last {time}: {why}", self.failures, self.rule.failures),
        };
        lines.insert(name.clone(), told);
        if self.is_failing != was_failing {
            let shown = escape::line(name.as_bytes());
            let (level, text) = match &result {
                Err(why) => (Level::Warn, format!("{kind} '{shown}' fails, so {who} takes no work: {why}")),
                Ok(()) => (Level::Info, format!("{kind} '{shown}' succeeds again")),
            };
            cx.log(level, "agent", &text);
        }
        match result {
            Err(why) if self.is_failing => {
                let finding = Problem::new(Severity::Warning, kind, "fails", remedy).of(self.subject());
                cx.counters.troubles.raise(finding.because(&why), cx.clock.now);
            }
            _ => cx.counters.troubles.clear(kind, &self.subject()),
        }
    }
}
