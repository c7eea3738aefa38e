//! Checks of this host (`checks` in the configuration): commands that say whether it can do its work.
//!
//! A check fails after several failures in a row, so that a single slow answer does no harm, and one success ends that.
//! Before its first success one failure is enough: the service has not started yet. After a boot, and after the end of a
//! drain, a host takes no work until each check has succeeded. Invariant: of each check one command runs at a time.

use crate::config::table::CheckSpec;
use crate::cx::Cx;
use crate::escape;
use crate::handlers::command::Command;
use crate::io::{ChildId, ChildStatus};
use crate::limits::{CHECK_AWAITED, CHECK_PAUSE};
use crate::owners::ChildOwner;
use crate::report::log::time_text;
use crate::status::finding::{Finding, Weight, kind};
use villein_core::note::Level;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

/// A check, with defaults for what was not given.
#[derive(Clone, Debug, PartialEq)]
struct Rule {
    name: String,
    command: Text,
    every: Duration,
    timeout: Duration,
    failures: u32,
}

/// All checks.
#[derive(Debug, Default)]
pub(crate) struct Checks {
    checks: Vec<Check>,
    is_running: bool,
}

#[derive(Debug)]
struct Check {
    rule: Rule,
    next: Instant,
    running: Option<Command>,
    /// Failures since the last success.
    failures: u32,
    has_succeeded: bool,
    is_failing: bool,
    /// Whether the host takes no work before the next success.
    is_awaited: bool,
    /// Whether the running command has begun too early for that.
    is_outdated: bool,
}

/// Finds everything that is wrong with the entries of `checks`: the place of each fault, and the reason.
pub fn faults(specs: &[CheckSpec]) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for (index, spec) in specs.iter().enumerate() {
        if let Err((key, why)) = Rule::new(spec) {
            found.push((format!("checks[{index}].{key}"), why.to_owned()));
        }
        if specs[..index].iter().any(|other| other.name.is_some() && other.name == spec.name) {
            found.push((format!("checks[{index}].name"), "stands in an earlier entry too".to_owned()));
        }
    }
    found
}

impl Rule {
    fn new(spec: &CheckSpec) -> Result<Rule, (&'static str, &'static str)> {
        let given = |text: &Option<Text>| text.clone().filter(|text| !text.is_empty());
        let time = |nanos: Option<i64>, default: u64| {
            let nanos = u64::try_from(nanos.unwrap_or(default as i64 * 1_000_000_000)).ok();
            nanos.map(Duration::from_nanos).filter(|time| *time >= CHECK_PAUSE)
        };
        Ok(Rule {
            name: given(&spec.name).ok_or(("name", "is missing"))?.to_string(),
            command: given(&spec.command).ok_or(("command", "is missing"))?,
            every: time(spec.every_ns, 10).ok_or(("every", "must be at least 100ms"))?,
            timeout: time(spec.timeout_ns, 10).ok_or(("timeout", "must be at least 100ms"))?,
            failures: match spec.failures.unwrap_or(3) {
                ..1 => return Err(("failures", "must be at least 1")),
                failures => u32::try_from(failures).unwrap_or(u32::MAX),
            },
        })
    }
}

impl Checks {
    /// Makes the checks of an agent that starts. What `known` says of those that failed in an earlier life still holds;
    /// without it nothing is known of the services of this host.
    pub(crate) fn restored(specs: &[CheckSpec], known: Option<&[String]>, now: Instant) -> Checks {
        let mut checks = Checks::default();
        for rule in specs.iter().filter_map(|spec| Rule::new(spec).ok()) {
            let mut check = Check::new(rule, now);
            check.is_failing = known.is_some_and(|known| known.contains(&check.failure()));
            check.is_awaited = known.is_none();
            check.has_succeeded = !check.is_failing && !check.is_awaited;
            checks.checks.push(check);
        }
        checks
    }

    pub(crate) fn begin(&mut self, cx: &mut Cx<'_>) {
        self.is_running = true;
        self.replace(cx);
    }

    /// Lets the host wait for a success of each check, from now on.
    pub(crate) fn begin_anew(&mut self, now: Instant) {
        for check in &mut self.checks {
            (check.is_awaited, check.has_succeeded, check.failures, check.next) = (true, false, 0, now);
            check.is_outdated = check.running.is_some();
        }
    }

    /// Whether each check has a result that counts.
    pub(crate) fn are_known(&self) -> bool {
        !self.checks.iter().any(|check| check.is_awaited)
    }

    pub(crate) fn stop(&mut self) {
        self.is_running = false;
    }

    /// Takes up the checks of the configuration. A check that stays the same keeps its state.
    pub(crate) fn replace(&mut self, cx: &mut Cx<'_>) {
        let mut before = std::mem::take(&mut self.checks);
        for rule in cx.config.checks.iter().filter_map(|spec| Rule::new(spec).ok()) {
            let same = before.iter().position(|check| check.rule == rule).map(|at| before.remove(at));
            self.checks.push(same.unwrap_or_else(|| Check::new(rule, cx.clock.now)));
        }
        cx.counters
            .troubles
            .retain(kind::CHECK, |subject| self.checks.iter().any(|check| check.subject() == subject));
        cx.counters.checks.retain(|name, _| self.checks.iter().any(|check| check.rule.name == *name));
    }

    /// Starts the commands that are due, and ends those that take too long. Returns whether a check has changed. While
    /// somebody waits for work, checks that have not succeeded run more often.
    pub(crate) fn on_tick(&mut self, is_awaited: bool, cx: &mut Cx<'_>) -> bool {
        let mut has_changed = false;
        for check in &mut self.checks {
            if let Some(running) = &mut check.running {
                if let Some(result) = running.on_tick(cx) {
                    has_changed |= check.end(result, cx);
                }
                continue;
            }
            if is_awaited && (check.is_awaited || check.is_failing) {
                check.next = check.next.min(cx.clock.now + CHECK_AWAITED);
            }
            if self.is_running && check.next <= cx.clock.now {
                check.next = cx.clock.now + check.rule.every;
                check.running =
                    Some(Command::start(ChildOwner::Checks, &check.rule.command, check.rule.timeout, cx));
            }
        }
        has_changed
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        let deadline = |check: &Check| match &check.running {
            Some(running) => running.deadline(),
            None => Some(check.next).filter(|_| self.is_running),
        };
        self.checks.iter().filter_map(deadline).min()
    }

    /// Handles the end of a child. Returns whether a check has changed.
    pub(crate) fn on_child(
        &mut self,
        (id, status): (ChildId, &ChildStatus),
        output: &[u8],
        cx: &mut Cx<'_>,
    ) -> bool {
        for check in &mut self.checks {
            if let Some(running) = check.running.take_if(|running| running.id == id) {
                return check.end(running.ended(status, output), cx);
            }
        }
        false
    }

    /// A reason for each check that fails.
    pub(crate) fn failing(&self) -> impl Iterator<Item = String> + '_ {
        self.checks.iter().filter(|check| check.is_failing).map(Check::failure)
    }

    /// A reason for each check that has no result yet, and needs one.
    pub(crate) fn awaited(&self) -> impl Iterator<Item = String> + '_ {
        let awaited = self.checks.iter().filter(|check| check.is_awaited && !check.is_failing);
        awaited.map(|check| format!("check {} has not succeeded yet", check.rule.name))
    }
}

impl Check {
    fn new(rule: Rule, now: Instant) -> Check {
        Check {
            rule,
            next: now,
            running: None,
            failures: 0,
            has_succeeded: false,
            is_failing: false,
            is_awaited: false,
            is_outdated: false,
        }
    }

    fn failure(&self) -> String {
        format!("{} fails", self.subject())
    }

    fn subject(&self) -> String {
        format!("check {}", self.rule.name)
    }

    /// Takes the result of a command. Returns whether the host may take work by this check, and could not before, or the
    /// other way round.
    fn end(&mut self, result: Result<(), String>, cx: &mut Cx<'_>) -> bool {
        self.running = None;
        if std::mem::take(&mut self.is_outdated) {
            self.next = cx.clock.now;
            return false;
        }
        let before = self.is_failing;
        let was_awaited = std::mem::take(&mut self.is_awaited);
        let shown = escape::line(self.rule.name.as_bytes()).into_owned();
        if result.is_ok() {
            (self.failures, self.has_succeeded, self.is_failing) = (0, true, false);
        } else {
            self.failures = self.failures.saturating_add(1);
            self.is_failing |= !self.has_succeeded || self.failures >= self.rule.failures;
        }
        let time = time_text(cx.clock);
        if self.is_failing != before {
            let (level, text) = match &result {
                Err(why) => {
                    (Level::Warn, format!("check '{shown}' fails, so this host takes no work: {why}"))
                }
                Ok(()) => (Level::Info, format!("check '{shown}' succeeds again")),
            };
            cx.log(level, "agent", &text);
        }
        match &result {
            Err(why) if self.is_failing => {
                let remedy = "look at what it checks; the host takes work again after one success";
                let finding = Finding::new(Weight::Odd, kind::CHECK, "fails", remedy).of(self.subject());
                cx.counters.troubles.raise(finding.because(why), cx.clock.now);
            }
            _ => cx.counters.troubles.clear(kind::CHECK, &self.subject()),
        }
        let told = match result {
            Ok(()) => format!("succeeds, last {time}"),
            Err(why) if self.is_failing => format!("fails, last {time}: {why}"),
            Err(why) => format!("{} of {} failures, last {time}: {why}", self.failures, self.rule.failures),
        };
        cx.counters.checks.insert(self.rule.name.clone(), told);
        self.is_failing != before || was_awaited
    }
}
