//! How a command that takes a while waits: it says what it waits for, and polls at a pace that suits the wait.

use std::io::{self, IsTerminal};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread;
use std::time::{Duration, Instant};
use villein_client::warn;

/// Time for which a command may be silent.
const SILENCE: Duration = Duration::from_secs(2);

/// Limits of the pause between two polls. The longest one keeps a long wait cheap for the agent.
const POLL_PAUSE_MIN: Duration = Duration::from_millis(5);
const POLL_PAUSE_MAX: Duration = Duration::from_millis(200);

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

/// Pause before the next poll of a command that has waited for this long. It lengthens a short wait by only a tenth.
pub(super) fn poll_pause(waited: Duration) -> Duration {
    (waited / 10).clamp(POLL_PAUSE_MIN, POLL_PAUSE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn poll_pause_grows_with_the_wait_within_its_limits() {
        let pauses = [0, 300, 60_000].map(|waited| poll_pause(Duration::from_millis(waited)).as_millis());
        assert_eq!(pauses, [5, 30, 200]);
    }
}
