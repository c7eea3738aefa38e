//! Shows what a reload waits for, and says what has become of the change if the request fails.
//!
//! Invariant: it says that nothing was changed only for a dry run, or if the agent has refused the request.

use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};
use villein_client::{Failure, error_text, warn};
use villein_model::text::escape;
use villein_rpc::RpcError;
use villein_rpc::reload::Progress;

/// Time for which the command is silent on a terminal.
const SILENCE: Duration = Duration::from_secs(2);

/// The same elsewhere. Cron and many scripts take any output on standard error for a failure.
const SILENCE_IN_PIPE: Duration = Duration::from_secs(30);

pub(super) const UNCHANGED: &str = "Nothing was changed.";

const APPLIED: &str = "The change was applied, but its result is unknown. A stopped agent updates its generated files at its next \
                       start. When it answers again, see 'villein status'.";

const UNKNOWN: &str = "It is unknown whether the change was applied. When the agent answers again, 'villein reload -dry-run' \
                       shows what is still to change.";

/// What the agent has reported about a request.
pub(super) struct Tracker {
    is_dry_run: bool,
    silent_until: Instant,
    shown: Progress,
    pub(super) is_applied: bool,
}

impl Tracker {
    pub(super) fn new(is_dry_run: bool) -> Tracker {
        let silence = if io::stderr().is_terminal() { SILENCE } else { SILENCE_IN_PIPE };
        Tracker {
            is_dry_run,
            silent_until: Instant::now() + silence,
            shown: Progress::default(),
            is_applied: false,
        }
    }

    pub(super) fn on_progress(&mut self, progress: Progress) {
        self.is_applied = progress.is_applied;
        if let Some(line) = self.news(progress, Instant::now()) {
            warn(&line);
        }
    }

    pub(super) fn failure(&self, error: &RpcError) -> Failure {
        let outcome = match error {
            _ if self.is_applied => APPLIED,
            RpcError::Refused(_) => UNCHANGED,
            _ if self.is_dry_run => UNCHANGED,
            _ => UNKNOWN,
        };
        let why = match error {
            RpcError::Closed => b"the agent has closed the connection".to_vec(),
            error => error_text(error),
        };
        Failure::Message([b"Error reloading: ", &why[..], b"\n", outcome.as_bytes()].concat())
    }

    fn news(&mut self, progress: Progress, now: Instant) -> Option<String> {
        if now < self.silent_until || progress == self.shown {
            return None;
        }
        self.shown = progress;
        let state = if self.shown.is_applied { "Applied" } else { "Not applied yet" };
        let awaits = escape::line(&self.shown.awaits);
        Some(if self.is_dry_run {
            format!("Waiting for {awaits}...")
        } else {
            format!("{state}. Waiting for {awaits}...")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_wait_is_shown_once_after_the_silence() {
        let mut tracker = Tracker::new(false);
        let early = Instant::now();
        let late = early + SILENCE;
        tracker.silent_until = late;

        let lines = [(early, "a", false), (late, "a", false), (late, "a", false), (late, "b\x1b", true)].map(
            |(now, awaits, is_applied)| tracker.news(Progress { awaits: awaits.into(), is_applied }, now),
        );
        assert_eq!(lines[..3], [None, Some("Not applied yet. Waiting for a...".to_owned()), None]);
        assert!(
            lines[3]
                .as_ref()
                .is_some_and(|line| line.starts_with("Applied. Waiting for b") && !line.contains('\x1b'))
        );
    }
}
