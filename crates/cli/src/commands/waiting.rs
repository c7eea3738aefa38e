//! Has a command that takes a while say what it waits for.

use std::io::{self, IsTerminal};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread;
use std::time::{Duration, Instant};
use villein_client::warn;

/// Time for which a command may be silent.
const SILENCE: Duration = Duration::from_secs(2);

/// Prints one message to standard error, unless it is dropped first.
pub(super) struct Reminder {
    _alive: Sender<()>,
}

impl Reminder {
    /// A reminder that only a terminal gets, because cron and many scripts take any output there for a failure.
    pub(super) fn new(describe: impl FnOnce() -> Option<String> + Send + 'static) -> Reminder {
        if !io::stderr().is_terminal() {
            return Reminder { _alive: mpsc::channel().0 };
        }
        let mut describe = Some(describe);
        Reminder::also_in_pipe(move |_| describe.take()?())
    }

    /// `describe` gets the time waited so far, and is asked again until it has a message. It runs on a thread of its own, and
    /// may take a moment.
    pub(super) fn also_in_pipe(
        mut describe: impl FnMut(Duration) -> Option<String> + Send + 'static,
    ) -> Reminder {
        let (alive, ended) = mpsc::channel();
        let began = Instant::now();
        // Without a thread, the command is only silent.
        let _ = thread::Builder::new().spawn(move || {
            let lasts = |time| ended.recv_timeout(time) == Err(RecvTimeoutError::Timeout);
            while lasts(SILENCE) {
                if let Some(text) = describe(began.elapsed()) {
                    if lasts(Duration::ZERO) {
                        warn(&text);
                    }
                    return;
                }
            }
        });
        Reminder { _alive: alive }
    }
}
