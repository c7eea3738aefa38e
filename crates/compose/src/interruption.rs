//! Lets a rollout finish or undo its current service after Ctrl-C, a hang-up or SIGTERM, or when its output is closed.
//!
//! Invariant: from [`Interruption::watch`] on, only a second Ctrl-C or SIGKILL ends the process in the middle of a service.

use std::io::{self, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{process, thread};

use signal_hook::consts::{SIGHUP, SIGINT, SIGPIPE, SIGTERM};
use signal_hook::iterator::Signals;
use villein_client::warn;
use villein_host::os::process::is_ignored;
use villein_model::text::escape;

use super::docker;

const RUN_AGAIN: &str = "Run the command again to finish the rollout.";

/// What the rollout shares with the thread that receives the signals.
#[derive(Clone, Debug, Default)]
pub(super) struct Interruption(Arc<Mutex<Progress>>);

#[derive(Debug, Default)]
struct Progress {
    /// The first signal.
    signal: Option<i32>,
    /// The service that is being changed, and those that would follow.
    current: Option<String>,
    later: Vec<String>,
}

impl Interruption {
    /// Takes over the signals. Call it just before the first change, so that Ctrl-C still cancels a build at once.
    pub(super) fn watch(&self) -> io::Result<()> {
        // Under `nohup`, the user wants the whole rollout to outlast the connection.
        let hang_up = (is_ignored(SIGHUP) != Some(true)).then_some(SIGHUP);
        let mut signals = Signals::new([SIGINT, SIGTERM].into_iter().chain(hang_up))?;
        docker::shield_from_terminal();

        let this = self.clone();
        thread::Builder::new().name("interrupt".to_owned()).spawn(move || {
            let mut has_had_ctrl_c = false;
            for signal in signals.forever() {
                // The other signals often arrive twice, from the kernel and from a shell or `timeout`.
                if signal == SIGINT && std::mem::replace(&mut has_had_ctrl_c, true) {
                    this.exit_at_once();
                }
                this.on_signal(signal);
            }
        })?;
        Ok(())
    }

    pub(super) fn set_progress<'a>(&self, current: Option<&str>, later: impl Iterator<Item = &'a str>) {
        let mut progress = self.lock();
        progress.current = current.map(str::to_owned);
        progress.later = later.map(str::to_owned).collect();
    }

    /// If the rollout must not begin another service, prints that, and returns the exit status that a shell would show.
    pub(super) fn conclude(&self, out: &mut impl Write) -> Option<u8> {
        let signal = self.lock().signal?;
        let _ = writeln!(out, "Interrupted. {RUN_AGAIN}");
        Some(128 + signal as u8)
    }

    pub(super) fn has_happened(&self) -> bool {
        self.lock().signal.is_some()
    }

    fn on_signal(&self, signal: i32) {
        let mut progress = self.lock();
        if progress.signal.is_some() {
            return;
        }
        progress.signal = Some(signal);

        // The rollout must not wait for this lock while a terminal blocks the message.
        let current = progress.current.clone().unwrap_or_else(|| "the current step".to_owned());
        drop(progress);
        warn(&format!(
            "\nFinishing {} first, so that no service stays stopped. Press Ctrl-C again to exit at once.",
            escape::line(current.as_bytes())
        ));
    }

    fn exit_at_once(&self) -> ! {
        let left = self.lock().describe_what_is_left();
        warn(&format!("\nInterrupted. {}{RUN_AGAIN}", escape::line(left.as_bytes())));
        process::exit(128 + SIGINT)
    }

    fn lock(&self) -> MutexGuard<'_, Progress> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Progress {
    fn describe_what_is_left(&self) -> String {
        let current = match &self.current {
            Some(name) => format!("{name} is unfinished, and it or its callers may be stopped or drained. "),
            None => "Containers may still be drained. ".to_owned(),
        };
        if self.later.is_empty() {
            current
        } else {
            format!("{current}Left as they were: {}. ", self.later.join(", "))
        }
    }
}

/// Output whose failure interrupts the rollout like a signal, and does not abort it halfway through a service.
pub(super) struct Output<W> {
    pub(super) inner: W,
    pub(super) interruption: Interruption,
}

impl<W: Write> Output<W> {
    fn absorb(&self, result: &io::Result<()>) {
        if result.is_err() {
            self.interruption.lock().signal.get_or_insert(SIGPIPE);
        }
    }
}

impl<W: Write> Write for Output<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let result = self.inner.write_all(bytes);
        self.absorb(&result);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        let result = self.inner.flush();
        self.absorb(&result);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closed_output_interrupts_without_an_error() {
        let interruption = Interruption::default();
        let mut full = Output { inner: &mut [0_u8; 4][..], interruption: interruption.clone() };
        write!(full, "fits").expect("there is room");
        assert!(!interruption.has_happened());

        writeln!(full, "no more").expect("the error is absorbed");
        assert_eq!(interruption.conclude(&mut full), Some(141));
    }
}
