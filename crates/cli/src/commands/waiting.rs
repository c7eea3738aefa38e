//! Has a command that takes a while say what it waits for.

use super::warn;
use std::io::{self, IsTerminal};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread;
use std::time::Duration;

/// Time for which a command may be silent.
const SILENCE: Duration = Duration::from_secs(2);

/// Prints one message to standard error, unless it is dropped first.
pub(super) struct Reminder {
    _alive: Sender<()>,
}

impl Reminder {
    /// A reminder that only a terminal gets, because cron and many scripts take any output there for a failure.
    pub(super) fn new(describe: impl FnOnce() -> Option<String> + Send + 'static) -> Reminder {
        if io::stderr().is_terminal() {
            Reminder::also_in_pipe(describe)
        } else {
            Reminder { _alive: mpsc::channel().0 }
        }
    }

    /// `describe` runs on a thread of its own, and may take a moment.
    pub(super) fn also_in_pipe(describe: impl FnOnce() -> Option<String> + Send + 'static) -> Reminder {
        let (alive, ended) = mpsc::channel();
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
