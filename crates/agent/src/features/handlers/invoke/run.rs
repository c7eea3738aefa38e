//! One running script: when it counts as slow, when it is stopped, and how its exit is logged (agent.md 12.5).
//!
//! Invariant: a script that has timed out counts as failed, whatever its exit status.

use super::queue::Waiting;
use crate::cx::Cx;
use crate::cx::child::output::explained;
use crate::cx::child::timeout::{Enforced, Limit, failure, redacted};
use crate::features::handlers::report::Exit;
use crate::features::handlers::responses::HandlerOutput;
use crate::features::handlers::script::Asked;
use crate::limits::HANDLER_STILL_RUNNING;
use std::sync::Arc;
use villein_config::entry::handler::Handler;
use villein_core::gotext::duration;
use villein_core::note::Level;
use villein_core::time::{Duration, Instant};
use villein_model::io::{ChildId, ChildStatus, Process};
use villein_model::text::escape;

/// Running time after which a handler is logged as slow (agent.md 7).
const HANDLER_SLOW: Duration = Duration::from_secs(1);

/// A running script.
#[derive(Debug)]
pub(super) struct Run {
    /// ID of its lane, which may no longer exist.
    pub(super) lane: u64,
    /// The handler as it was when the script started.
    pub(super) handler: Arc<Handler>,
    pub(super) event: Waiting,
    /// The process, if an earlier agent has started it.
    pub(super) process: Option<Process>,
    /// The query that the script may answer, with the position of the handler.
    pub(super) query: Option<(Asked, usize)>,
    pub(super) started: Instant,
    /// Running time at which the next warning is logged.
    warn_after: Duration,
    limit: Limit,
    /// First output of the script, if it may answer a query and wrote more than the child's last output holds.
    pub(super) beginning: Vec<u8>,
}

/// End of a script.
#[derive(Clone, Copy, Debug)]
pub(super) struct End<'a> {
    /// Exit status; `None` if the script was given up.
    pub(super) status: Option<&'a ChildStatus>,
    pub(super) output: &'a [u8],
    pub(super) output_total: u64,
}

impl Run {
    pub(super) fn new(
        (lane, handler): (u64, Arc<Handler>),
        event: Waiting,
        process: Option<Process>,
        now: Instant,
    ) -> Run {
        let query = event.job.query.clone().map(|asked| (asked, event.place));
        let limit = Limit::new(handler.timeout.map(|timeout| now + timeout));
        let (warn_after, beginning) = (HANDLER_SLOW, Vec::new());
        Run { lane, handler, event, process, query, started: now, warn_after, limit, beginning }
    }

    /// Whether the scripts of other handlers wait for this one, which they do until it is slow.
    pub(super) fn holds_turn(&self) -> bool {
        self.handler.takes_turns() && self.warn_after == HANDLER_SLOW && !self.limit.is_over()
    }

    /// Whether the script was asked to end.
    pub(super) fn is_late(&self) -> bool {
        self.limit.is_over()
    }

    /// Time of the next warning or the next step to end the script.
    pub(super) fn deadline(&self) -> Instant {
        let warning = if self.limit.is_over() { Instant::NEVER } else { self.started + self.warn_after };
        self.limit.deadline().map_or(warning, |at| at.min(warning))
    }

    /// Does what is due at the deadline. Returns whether the script is given up.
    pub(super) fn on_time(&mut self, id: ChildId, cx: &mut Cx<'_>) -> bool {
        match self.limit.enforce(id, cx) {
            Enforced::NotDue => self.warn(cx),
            Enforced::Told => {}
            Enforced::GivenUp => return true,
        }
        false
    }

    /// Logs how long the script has been running.
    fn warn(&mut self, cx: &mut Cx<'_>) {
        let ran = cx.clock.now.since(self.started);
        let command = escape::line(&self.handler.command);
        let text = if self.warn_after == HANDLER_SLOW {
            format!("Script '{command}' slow, execution exceeding 1s")
        } else {
            let ran = duration(Duration::from_secs(ran.as_secs()));
            let remedy = if self.handler.timeout.is_none() {
                "; set the handler option 'timeout' to limit it"
            } else {
                ""
            };
            format!("Script '{command}' still running after {ran}{remedy}")
        };
        self.warn_after = next_warning(ran);
        cx.log(Level::Warn, "agent", &text);
    }

    /// Output of the script from its beginning, as far as it is known.
    pub(super) fn printed(mut self, end: End<'_>) -> HandlerOutput {
        let known = (self.beginning.len() + end.output.len()) as u64;
        let length = if self.beginning.is_empty() { known } else { end.output_total };
        if known == length {
            self.beginning.extend_from_slice(end.output);
        }
        HandlerOutput { text: self.beginning, length, failure: None }
    }

    /// Logs the end of the script. Returns how it ended, how long it ran, and why it failed if it did.
    pub(super) fn report(&self, end: End<'_>, cx: &mut Cx<'_>) -> (Exit, Duration, Option<String>) {
        let command = escape::line(&self.handler.command);
        let took = cx.clock.now.since(self.started);
        let (exit, mut failure) = self.classify(end.status);
        if !matches!(end.status, None | Some(ChildStatus::NotStarted(_))) {
            let text =
                format!("Event '{}' script output: {}", self.event.job.kind, escape::block(end.output));
            cx.log(Level::Debug, "agent", &text);
        }
        if let Some(failure) = &mut failure {
            let whole = explained(failure.clone(), end.output);
            cx.log(Level::Err, "agent", &format!("Error invoking script '{command}': {whole}"));
            // The reason goes to the host that sent the query.
            let output = end.status.map_or_default(|status| redacted(status, end.output));
            *failure = explained(std::mem::take(failure), &output);
        }
        if end.output_total > end.output.len() as u64 {
            let (total, kept) = (end.output_total, end.output.len());
            let text =
                format!("Script '{command}' generated {total} bytes of output, truncated to the last {kept}");
            // An answer to a query may be longer than the output in the log, so the cut is no reason for a warning.
            let level = if self.beginning.is_empty() { Level::Warn } else { Level::Debug };
            cx.log(level, "agent", &text);
        }
        if end.status == Some(&ChildStatus::Unknown) {
            let event = self.event.job.title();
            let text = format!(
                "Script '{command}' for '{event}', which outlived its agent, has exited with an unknown status"
            );
            cx.log(Level::Info, "agent", &text);
            return (exit, took, failure);
        }
        cx.telemetry.sample(&format!("agent.invoke.{command}"), took.as_secs_f64() * 1000.0, cx.clock);
        (exit, took, failure)
    }

    /// How the script has failed, without any of its output or of the system's message; `None` if it has not.
    pub(super) fn how_it_failed(&self, status: Option<&ChildStatus>) -> Option<String> {
        let (_, failure) = self.classify(status);
        // Errors of the driver have the form `operation: detail`.
        failure.map(|failure| failure.split(": ").next().unwrap_or_default().to_owned())
    }

    /// Kind of end, with a text for the log if the script failed.
    fn classify(&self, status: Option<&ChildStatus>) -> (Exit, Option<String>) {
        let limit = self.handler.timeout.filter(|_| self.limit.is_over());
        let late = limit.map(|limit| format!("timed out after {}", duration(limit)));
        match (status, late) {
            (Some(status @ ChildStatus::NotStarted(_)), _) => (Exit::NotStarted, failure(status)),
            (Some(ChildStatus::Unknown | ChildStatus::Gone | ChildStatus::ProbeFailed(_)), None) => {
                (Exit::Unknown, None)
            }
            (Some(_), Some(late)) => (Exit::TimedOut, Some(late)),
            (None, late) => {
                let late = late.expect("only a script that ran out of time is given up");
                (Exit::TimedOut, Some(late + " and cannot be killed; abandoning it"))
            }
            (Some(ended @ &ChildStatus::Exited(status)), None) => (Exit::Status(status), failure(ended)),
            (Some(ended @ &ChildStatus::Signaled(signal)), None) => (Exit::Signal(signal), failure(ended)),
        }
    }
}

/// Running time at which the next warning is due for a script that has run for `ran`.
fn next_warning(ran: Duration) -> Duration {
    const HOUR: u64 = 3600;
    let step = HANDLER_STILL_RUNNING.into_iter().find(|&step| step > ran);
    step.unwrap_or(Duration::from_secs((ran.as_secs() / HOUR + 1) * HOUR))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_handler_warnings_back_off() {
        let mut ran = HANDLER_SLOW;
        let mut minutes = Vec::new();
        for _ in 0..5 {
            ran = next_warning(ran);
            minutes.push(ran.as_secs() / 60);
        }
        assert_eq!(minutes, [1, 10, 60, 120, 180]);
        assert_eq!(next_warning(Duration::from_secs(5 * 3600 + 7)), Duration::from_secs(6 * 3600));
    }
}
