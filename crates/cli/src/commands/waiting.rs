//! Has a command that takes a while say what it waits for.

use super::warn;
use std::io::{self, IsTerminal};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread;
use std::time::Duration;

/// Time for which a command may be silent.
const SILENCE: Duration = Duration::from_secs(2);

/// Prints one message to standard error, unless it is dropped first. Only a terminal gets it, because cron and many
/// scripts take any output there for a failure.
pub(super) struct Reminder {
    _alive: Sender<()>,
}

impl Reminder {
    /// `describe` runs on a thread of its own, and may take a moment.
    pub(super) fn new(describe: impl FnOnce() -> Option<String> + Send + 'static) -> Reminder {
        let (alive, ended) = mpsc::channel();
        if !io::stderr().is_terminal() {
            return Reminder { _alive: alive };
        }
        // Without a thread, the command is only silent.
        let _ = thread::Builder::new().spawn(move || {
            let lasts = |time| ended.recv_timeout(time) == Err(RecvTimeoutError::Timeout);
            if let Some(text) = lasts(SILENCE).then(describe).flatten().filter(|_| lasts(Duration::ZERO)) {
                warn(&text);
            }
        });
        Reminder { _alive: alive }
    }
}
