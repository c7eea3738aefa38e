//! Signals as a pollable descriptor.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;

use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use villein_host::os::process::is_ignored;

/// Meaning of a signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Heard {
    /// A child may have ended.
    Child,
    /// A request to terminate.
    Told(Signal),
    /// Sent by the terminal to its foreground process group, for a key such as Ctrl-C.
    Typed(Signal),
}

/// Signals that request termination.
const REQUESTS: [Signal; 4] = [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP, Signal::SIGQUIT];
/// Signals that would stop a process in the background of a terminal.
const STOPS: [Signal; 3] = [Signal::SIGTSTP, Signal::SIGTTIN, Signal::SIGTTOU];

/// `si_code` of signals that the kernel sends by itself.
const BY_KERNEL: i32 = 0x80;

/// Source of signals.
#[derive(Debug)]
pub(super) struct Signals(SignalFd);

impl Signals {
    /// Has signals arrive here instead of ending this process. Those that it was started to ignore, as by `nohup`, are
    /// still ignored. A process that `never_stops` is not stopped by a terminal either.
    pub(super) fn take(never_stops: bool) -> io::Result<Signals> {
        // With SIGCHLD ignored, the system would forget how children end.
        signal_hook::flag::register(signal_hook::consts::SIGCHLD, Arc::default())?;
        let mut wanted = SigSet::from(Signal::SIGCHLD);
        for signal in REQUESTS.into_iter().filter(|signal| is_ignored(*signal as i32) != Some(true)) {
            wanted.add(signal);
        }
        let mut blocked = wanted;
        for signal in STOPS.into_iter().filter(|_| never_stops) {
            blocked.add(signal);
        }
        blocked.thread_set_mask()?;
        Ok(Signals(SignalFd::with_flags(&wanted, SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK)?))
    }

    /// The next signal that has arrived; `None` if there is none.
    pub(super) fn next(&self) -> Option<Heard> {
        let info = self.0.read_signal().ok()??;
        let signal = Signal::try_from(info.ssi_signo.cast_signed()).ok()?;
        Some(match signal {
            Signal::SIGCHLD => Heard::Child,
            Signal::SIGINT | Signal::SIGQUIT if info.ssi_code == BY_KERNEL => Heard::Typed(signal),
            _ => Heard::Told(signal),
        })
    }
}

impl AsFd for Signals {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Unblocks all signals.
pub(super) fn reset() -> io::Result<()> {
    Ok(SigSet::empty().thread_set_mask()?)
}
