//! The state of the event handlers, as other layers read it.

use super::Handlers;
use crate::limits::HANDLER_FAULT_MEMORY;
use villein_config::lint::command::program_name;
use villein_core::time::{Duration, Instant};

/// State of all handlers. It names a handler by its program alone, because the rest of a command may be secret.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Report<'a>(pub(super) &'a Handlers);

impl<'a> Report<'a> {
    /// The counters of each handler, in the order of the configuration.
    pub(crate) fn counts(self) -> Vec<HandlerCounts> {
        self.0.counts()
    }

    /// Whether the previous agent has told handlers of instances that this one has not reported.
    pub(crate) fn has_inherited_services(self) -> bool {
        !self.0.inherited_services.is_empty()
    }

    /// Whether handlers know of instances that the state files may lack.
    pub(crate) fn has_unsaved_services(self) -> bool {
        !self.0.unsaved_services.is_empty()
    }

    /// Whether a handler of `service-change` has unfinished events, which are in the events file.
    pub(crate) fn has_stored_service_events(self) -> bool {
        self.0.has_stored_service_events()
    }

    /// Start and program of the script that has run for the longest time.
    pub(crate) fn oldest_script(self) -> Option<(Instant, String)> {
        self.0.oldest_script().map(|(started, command)| (started, program_name(command)))
    }

    /// The programs whose last run has failed lately: each with the time since then, and how it ended.
    pub(crate) fn recent_failures(self, now: Instant) -> impl Iterator<Item = (&'a str, Duration, &'a str)> {
        let all =
            self.0.failures.iter().map(move |(program, (at, how))| (&**program, now.since(*at), &**how));
        all.filter(|(_, age, _)| *age < HANDLER_FAULT_MEMORY)
    }

    /// The programs whose queues have dropped events lately: each with the time since then, and the number of lost events.
    pub(crate) fn recent_drops(self, now: Instant) -> impl Iterator<Item = (String, Duration, u64)> {
        let all =
            self.0.drops().map(move |(command, at, count)| (program_name(command), now.since(at), count));
        all.filter(|(_, age, _)| *age < HANDLER_FAULT_MEMORY)
    }
}

/// Counters of one handler, for `stats`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct HandlerCounts {
    /// Scripts that ended, could not be started, or were given up.
    pub(crate) runs: u64,
    /// Runs that did not exit with status 0 in time.
    pub(crate) failed: u64,
    /// Failed runs that took too long.
    pub(crate) timeouts: u64,
    /// Events that were dropped to make room for later ones.
    pub(crate) dropped: u64,
    /// Events that wait.
    pub(crate) waiting: usize,
    /// Running scripts. Scripts of a command that this handler had before a reload are included, because they count
    /// towards the limit of concurrent scripts.
    pub(crate) running: usize,
    /// End of the last script, and how long it ran.
    pub(crate) last: Option<(Exit, Duration)>,
}

/// How a script ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    Status(i32),
    Signal(i32),
    NotStarted,
    TimedOut,
    /// An earlier agent has started the script.
    Unknown,
}
