//! Runs a guard's checks, one at a time, and gives their results to their [`Monitor`]s. The command `standby` is scheduled like
//! a check that ends with its first success.
//!
//! What a status means for the lease is not its concern. Invariant: the result of a cancelled check never counts.

use super::{Action, Job, SECOND};
use std::fmt;
use villein_config::entry::check::{CheckTarget, NOT_FOUND_STATUS, http_path_hint, resembles_http_path};
use villein_config::guard::Nanos;
use villein_config::guard::protocol::{CheckMethod, GuardSettings};
use villein_core::time::{Duration, Instant};
use villein_model::io::tls::Validity;
use villein_model::monitor::{Monitor, Policy, Retry, Status};

/// Timeout of `standby`, and the interval at which it is retried.
const STANDBY_TIMEOUT: Nanos = 30 * SECOND;
const STANDBY_RETRY: Duration = Duration::from_secs(2);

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

    /// The thresholds and the intervals for the next result of a check that has this status.
    fn policy(self, status: Status, settings: &GuardSettings) -> Policy {
        if self == CheckKind::Standby {
            return Policy { interval: STANDBY_RETRY, failures: 1, successes: 1, retry: Retry::Regular };
        }

        // The first result decides alone.
        let is_first = status == Status::Unknown;
        Policy {
            interval: Duration::from_nanos(settings.every),
            failures: if is_first { 1 } else { settings.failures },
            successes: if is_first { 1 } else { settings.successes },
            // `villein lock` keeps the interval that it was given.
            retry: if is_duty(settings) { Retry::BackoffAtStartup } else { Retry::Regular },
        }
    }

    /// Recognises a command that was meant as an HTTP path. Neither `standby` nor `villein lock` takes a URL.
    fn explain(self, failure: CheckFailure, settings: &GuardSettings) -> CheckFailure {
        let takes_url = self != CheckKind::Standby && is_duty(settings);
        let is_path =
            matches!(self.method(settings), Some(CheckMethod::Command(line)) if resembles_http_path(line));
        match failure {
            CheckFailure::Status(NOT_FOUND_STATUS) if takes_url && is_path => CheckFailure::MissingPath,
            failure => failure,
        }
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
    monitor: Monitor,
    last_failure: Option<CheckFailure>,
    /// Runs that have passed since the last failure, and since the settings have changed. Unlike the status, this tolerates no failure.
    passes: u32,
    /// The certificate that it has seen last. It is forgotten when the check fails without seeing one.
    certificate: Option<Validity>,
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
        let status = if is_working { Status::Passing } else { Status::Unknown };
        let monitor = Monitor::new(status, Instant::from_nanos(due));
        self.by_kind[kind as usize].get_or_insert(Check { monitor, ..Check::default() });
    }

    /// Forgets a check and its status.
    pub(super) fn disable(&mut self, kind: CheckKind) {
        self.by_kind[kind as usize] = None;
    }

    /// Runs the checks again now, because their settings have changed. Each keeps its status.
    pub(super) fn restart(&mut self, out: &mut Vec<Action>) {
        self.cancel(out);
        for check in self.by_kind.iter_mut().flatten().filter(|check| check.monitor.due() != Instant::NEVER) {
            check.monitor.run_at(Instant::ORIGIN);
            check.monitor.reset_backoff();
            check.passes = 0;
            check.certificate = None;
        }
    }

    /// Whether `check` has had no result yet.
    pub(super) fn is_pending(&self) -> bool {
        self.status(CheckKind::Host) == Some(Status::Unknown)
    }

    pub(super) fn has_passed(&self, kind: CheckKind) -> bool {
        self.status(kind) == Some(Status::Passing)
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
            && (seen.is_some() || check.monitor.is_failing())
        {
            check.certificate = seen;
        }
    }

    pub(super) fn is_running(&self, kind: CheckKind) -> bool {
        self.running.is_some_and(|run| run.kind == kind)
    }

    pub(super) fn failure(&self, kind: CheckKind) -> Option<&CheckFailure> {
        let check = self.by_kind[kind as usize].as_ref()?;
        if check.monitor.is_failing() { check.last_failure.as_ref() } else { None }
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

        let policy = kind.policy(check.monitor.status(), settings);
        check.monitor.on_run(Instant::from_nanos(started_at), result.is_ok(), &policy);
        match result {
            Ok(()) if kind == CheckKind::Standby => check.monitor.run_at(Instant::NEVER),
            Ok(()) => check.passes = check.passes.saturating_add(1),
            Err(failure) => {
                check.passes = 0;
                check.last_failure = Some(kind.explain(failure, settings));
            }
        }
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

    fn status(&self, kind: CheckKind) -> Option<Status> {
        Some(self.by_kind[kind as usize].as_ref()?.monitor.status())
    }

    fn next(&self) -> Option<NextCheck> {
        let next_of = |kind: CheckKind| {
            Some(NextCheck { due: self.by_kind[kind as usize].as_ref()?.monitor.due().as_nanos(), kind })
        };
        [CheckKind::Host, CheckKind::Leader, CheckKind::Standby]
            .into_iter()
            .filter_map(next_of)
            .min_by_key(|next| next.due)
    }
}

fn is_duty(settings: &GuardSettings) -> bool {
    settings.fingerprint != 0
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
