//! Schedules a guard's checks, one at a time, and turns their results into verdicts. The command `standby` is scheduled like
//! a check that ends with its first success.
//!
//! What a verdict means for the lease is not its concern. Invariant: the result of a cancelled check never counts.

use super::{Action, Job, SECOND};
use std::fmt;
use villein_config::entry::check::{CheckTarget, NOT_FOUND_STATUS, http_path_hint, resembles_http_path};
use villein_config::guard::Nanos;
use villein_config::guard::protocol::{CheckMethod, GuardSettings};
use villein_model::io::tls::Validity;
use villein_model::limits::CHECK_FIRST_RETRY;

/// Timeout of `standby`, and the interval at which it is retried.
const STANDBY_TIMEOUT: Nanos = 30 * SECOND;
const STANDBY_RETRY: Nanos = 2 * SECOND;

/// Which of a duty's checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CheckKind {
    /// `check`
    Host,
    /// `leader_check`
    Leader,
    /// `standby`
    Standby,
}

impl CheckKind {
    fn method(self, settings: &GuardSettings) -> Option<&CheckMethod> {
        match self {
            CheckKind::Host => settings.check.as_ref(),
            CheckKind::Leader => settings.leader_check.as_ref(),
            CheckKind::Standby => settings.standby.as_ref(),
        }
    }

    fn timeout(self, settings: &GuardSettings) -> Nanos {
        if self == CheckKind::Standby { STANDBY_TIMEOUT } else { settings.timeout }
    }
}

/// The state of the checks that apply now.
#[derive(Clone, Debug, Default)]
pub(super) struct Checks {
    by_kind: [Option<Check>; 3],
    running: Option<Run>,
}

#[derive(Clone, Debug, Default)]
struct Check {
    due: Nanos,
    /// `None` until the first result, which decides alone.
    verdict: Option<Result<(), CheckFailure>>,
    /// Consecutive results that contradict the verdict.
    contrary: u32,
    /// The shortened interval after its next failure; `None` once it has passed.
    retry: Option<Nanos>,
    /// Runs that have passed since the last failure. Unlike the verdict, this tolerates none.
    passes: u32,
    /// The certificate that it has seen last. It is forgotten when the check fails without seeing one.
    certificate: Option<Validity>,
}

impl Check {
    /// Repeats a check that has never passed early, because its service may just be starting.
    fn back_off(&mut self, started_at: Nanos) {
        // Extra runs must not use up the failures that a leader is allowed.
        if let (Some(pause), Some(Err(_))) = (self.retry, &self.verdict) {
            self.due = self.due.min(started_at.saturating_add(pause));
            self.retry = Some(pause.saturating_mul(2));
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct NextCheck {
    due: Nanos,
    kind: CheckKind,
}

#[derive(Clone, Copy, Debug)]
struct Run {
    kind: CheckKind,
    started_at: Nanos,
    timeout_at: Nanos,
    killed: Option<Killed>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Killed {
    TimedOut,
    Cancelled,
}

impl Checks {
    /// Schedules a check for `due`, unless it is enabled already. One that is enabled while the work runs counts as passing
    /// until it has failed often enough.
    pub(super) fn enable(&mut self, kind: CheckKind, due: Nanos, is_working: bool) {
        let verdict = if is_working { Some(Ok(())) } else { None };
        let retry = Some(CHECK_FIRST_RETRY.as_nanos() as Nanos);
        self.by_kind[kind as usize].get_or_insert(Check { due, verdict, retry, ..Check::default() });
    }

    /// Forgets a check and its verdict.
    pub(super) fn disable(&mut self, kind: CheckKind) {
        self.by_kind[kind as usize] = None;
    }

    /// Runs the checks again now, because their settings have changed. Their verdicts stay.
    pub(super) fn restart(&mut self, out: &mut Vec<Action>) {
        self.cancel(out);
        for check in self.by_kind.iter_mut().flatten().filter(|check| check.due != Nanos::MAX) {
            check.due = 0;
            check.passes = 0;
            check.certificate = None;
            check.retry = check.retry.and(Some(CHECK_FIRST_RETRY.as_nanos() as Nanos));
        }
    }

    /// Whether `check` has had no result yet.
    pub(super) fn is_pending(&self) -> bool {
        self.by_kind[CheckKind::Host as usize].as_ref().is_some_and(|check| check.verdict.is_none())
    }

    pub(super) fn has_passed(&self, kind: CheckKind) -> bool {
        self.by_kind[kind as usize].as_ref().is_some_and(|check| check.verdict == Some(Ok(())))
    }

    /// The runs of `check` that have passed since its last failure.
    pub(super) fn passes(&self) -> u32 {
        self.by_kind[CheckKind::Host as usize].as_ref().map_or(0, |check| check.passes)
    }

    /// Of the certificates that the checks have seen, the one that expires first.
    pub(super) fn certificate(&self) -> Option<Validity> {
        self.by_kind.iter().flatten().map(|check| check.certificate).fold(None, Validity::earliest)
    }

    /// Takes what the probe that runs has seen, before its result.
    pub(super) fn on_certificate(&mut self, seen: Option<Validity>) {
        let Some(run) = self.running.filter(|run| run.killed.is_none()) else { return };
        if let Some(check) = &mut self.by_kind[run.kind as usize]
            && (seen.is_some() || matches!(check.verdict, Some(Err(_))))
        {
            check.certificate = seen;
        }
    }

    pub(super) fn is_running(&self, kind: CheckKind) -> bool {
        self.running.is_some_and(|run| run.kind == kind)
    }

    pub(super) fn failure(&self, kind: CheckKind) -> Option<&CheckFailure> {
        self.by_kind[kind as usize].as_ref()?.verdict.as_ref()?.as_ref().err()
    }

    /// The method and the timeout of the check that runs.
    pub(super) fn running<'a>(&self, settings: &'a GuardSettings) -> Option<(&'a CheckMethod, Nanos)> {
        let kind = self.running?.kind;
        Some((kind.method(settings)?, kind.timeout(settings)))
    }

    /// Runs a check that is due, and kills one that takes too long. Returns whether one has started.
    pub(super) fn poll(&mut self, now: Nanos, settings: &GuardSettings, out: &mut Vec<Action>) -> bool {
        match (self.running, self.next()) {
            (None, Some(NextCheck { due, kind })) if now >= due => {
                self.running = Some(Run {
                    kind,
                    started_at: now,
                    timeout_at: now + kind.timeout(settings),
                    killed: None,
                });
                out.push(Action::Run(Job::Check));
                return true;
            }
            (Some(run), _) if now >= run.timeout_at => self.kill(Killed::TimedOut, out),
            _ => {}
        }
        false
    }

    /// Kills the check that runs, and ignores its result.
    pub(super) fn cancel(&mut self, out: &mut Vec<Action>) {
        self.kill(Killed::Cancelled, out);
    }

    fn kill(&mut self, why: Killed, out: &mut Vec<Action>) {
        if let Some(run) = &mut self.running
            && run.killed.is_none()
        {
            run.killed = Some(why);
            out.push(Action::KillCheck);
        }
    }

    /// Takes the result of the check that ran. Returns its kind, unless the result does not count.
    pub(super) fn on_result(
        &mut self,
        result: Result<(), CheckFailure>,
        settings: &GuardSettings,
    ) -> Option<CheckKind> {
        let Run { kind, started_at, killed, .. } = self.running.take()?;
        let check = self.by_kind[kind as usize].as_mut()?;
        let result = match killed {
            Some(Killed::Cancelled) => return None,
            Some(Killed::TimedOut) => Err(CheckFailure::TimedOut),
            None => result,
        };
        if kind == CheckKind::Standby {
            check.due = if result.is_ok() { Nanos::MAX } else { started_at + STANDBY_RETRY };
            check.verdict = Some(result);
            return Some(kind);
        }

        // `villein lock` takes no URL, and keeps the interval that it was given.
        let is_duty = settings.fingerprint != 0;
        let is_path =
            matches!(kind.method(settings), Some(CheckMethod::Command(line)) if resembles_http_path(line));
        let result = match result {
            Err(CheckFailure::Status(NOT_FOUND_STATUS)) if is_duty && is_path => {
                Err(CheckFailure::MissingPath)
            }
            result => result,
        };
        if result.is_ok() || !is_duty {
            check.retry = None;
        }

        check.passes = if result.is_ok() { check.passes.saturating_add(1) } else { 0 };
        check.due = started_at + settings.every;
        let is_contrary = check.verdict.as_ref().is_some_and(|verdict| verdict.is_ok() != result.is_ok());
        check.contrary += 1;
        let threshold = if result.is_ok() { settings.successes } else { settings.failures };
        if !is_contrary || check.contrary >= threshold {
            check.verdict = Some(result);
            check.contrary = 0;
        }
        check.back_off(started_at);
        Some(kind)
    }

    /// Time at which [`poll`](Checks::poll) has something to do.
    pub(super) fn deadline(&self) -> Nanos {
        match self.running {
            Some(run) if run.killed.is_none() => run.timeout_at,
            Some(_) => Nanos::MAX,
            None => self.next().map_or(Nanos::MAX, |next| next.due),
        }
    }

    fn next(&self) -> Option<NextCheck> {
        let next_of =
            |kind: CheckKind| Some(NextCheck { due: self.by_kind[kind as usize].as_ref()?.due, kind });
        [CheckKind::Host, CheckKind::Leader, CheckKind::Standby]
            .into_iter()
            .filter_map(next_of)
            .min_by_key(|next| next.due)
    }
}

/// How a check has failed. It is displayed without its subject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CheckFailure {
    TimedOut,
    Status(u8),
    /// The command is no program, and looks like an HTTP path.
    MissingPath,
    /// The error of a connection, or the status of a response.
    Probe(String),
}

impl fmt::Display for CheckFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CheckFailure::TimedOut => f.write_str("timed out"),
            CheckFailure::Status(status) => write!(f, "fails with status {status}"),
            CheckFailure::MissingPath => {
                write!(f, "fails with status {NOT_FOUND_STATUS} ({})", http_path_hint(CheckTarget::Host))
            }
            CheckFailure::Probe(why) => write!(f, "fails ({why})"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs `check` once per character, which succeeds for `+`. Returns the second of each run, and the last failure.
    fn run(fingerprint: u64, is_working: bool, results: &str) -> (Vec<Nanos>, String) {
        let check = Some(CheckMethod::Command(b"/health".to_vec()));
        let settings =
            GuardSettings { fingerprint, check, every: 10 * SECOND, failures: 2, ..GuardSettings::default() };
        let mut checks = Checks::default();
        checks.enable(CheckKind::Host, 0, is_working);

        let mut times = Vec::new();
        for result in results.chars() {
            let now = checks.deadline();
            assert!(checks.poll(now, &settings, &mut Vec::new()));
            checks.on_result(if result == '+' { Ok(()) } else { Err(CheckFailure::Status(127)) }, &settings);
            times.push(now / SECOND);
        }
        (times, checks.failure(CheckKind::Host).map_or_default(ToString::to_string))
    }

    #[test]
    fn duty_check_that_never_passed_backs_off_to_its_interval() {
        assert_eq!(run(1, false, "-------").0, [0, 1, 3, 7, 15, 25, 35]);
        assert_eq!(run(1, false, "-+---").0, [0, 1, 11, 21, 31]);
        assert_eq!(run(1, true, "----").0, [0, 10, 11, 13], "a leader gets its two intervals");
        assert_eq!(run(0, false, "---").0, [0, 10, 20], "a lock keeps its interval");
    }

    #[test]
    fn missing_bare_path_shows_the_http_form_only_for_a_duty() {
        assert!(run(1, false, "-").1.contains("http://"));
        assert_eq!(run(0, false, "-").1, "fails with status 127");
    }
}
