//! The front: the process that watches a guard.
//!
//! The process that the user starts is only the front. It spawns the guard, a second process of the same binary, and
//! exits with the guard's status. If the front dies, the guard stops the command. If the guard is killed, the command
//! dies with it, and the front kills any remaining processes. Invariant: the command has exited when the front exits,
//! unless both were killed.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, PipeWriter, Write};
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::process::Command;

use nix::sys::prctl;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::io::{FdFlags, fcntl_setfd};
use villein_config::guard::{GUARD, GuardSpec, Nanos, ORDER};

use super::signals::{Heard, Signals};
use super::stderr::Stderr;
use super::{children, guard};

/// Variable with the time at which the guard stops waiting, by the clock of leases. [`GuardSpec`] is frozen.
pub(super) const WAIT_UNTIL: &str = "VILLEIN_GUARD_WAIT_UNTIL";

/// Runs a guard, and returns its exit status. `words` are the name of the lease and the command. The guard waits at most
/// `timeout_ns` for the lease, or for ever if that is 0.
pub fn run(words: &[OsString], order: GuardSpec, timeout_ns: i64) -> io::Result<u8> {
    let notes = File::from(memfd_create("lease", MemfdFlags::empty())?);
    let order = GuardSpec { notes: Some(notes.as_raw_fd()), ..order };
    let wait_until = (timeout_ns > 0).then(|| guard::now().saturating_add_signed(timeout_ns));
    let ended = lead(words, order.clone(), wait_until)?;

    // A killed guard has not run `-stop`. Another one does, and keeps the lease meanwhile.
    if matches!(ended, WaitStatus::Signaled(..)) && order.stop.is_some() && notes.metadata()?.len() > 0 {
        lead(words, GuardSpec { only_clears: true, ..order }, None)?;
    }
    Ok(children::status_of(ended).unwrap_or(1))
}

/// Spawns a guard with these arguments and waits for it. Returns its status.
pub(super) fn lead(
    words: &[OsString],
    order: GuardSpec,
    wait_until: Option<Nanos>,
) -> io::Result<WaitStatus> {
    prctl::set_child_subreaper(true).map_err(io::Error::from)?;
    // A shell that has replaced itself by this program may have left children of its own.
    let others = children::descendants(&[]);
    let signals = Signals::take(false)?;
    let (lifeline, pipe) = io::pipe()?;
    fcntl_setfd(&lifeline, FdFlags::empty()).map_err(io::Error::from)?;
    let mut guard = Command::new("/proc/self/exe");
    guard.arg0("villein").arg(GUARD).args(words);
    guard.env(ORDER, GuardSpec { front: Some(lifeline.as_raw_fd()), ..order }.encode());
    guard.env(WAIT_UNTIL, wait_until.map_or_default(|time| time.to_string()));
    let guard = Pid::from_raw(guard.spawn()?.id().cast_signed());
    drop(lifeline);
    let ended = attend(guard, &signals, pipe);
    if let WaitStatus::Signaled(_, signal, _) = ended {
        end_all_but(&others);
        if signal == Signal::SIGKILL {
            let stderr = Stderr::new()?;
            stderr.print(
                "The guard was killed, and the command with it. The lock is released when its lease expires.",
            );
            stderr.finish(guard::FLUSH_TIMEOUT);
        }
    }
    Ok(ended)
}

/// Forwards signals to the guard until it exits.
fn attend(guard: Pid, signals: &Signals, mut pipe: PipeWriter) -> WaitStatus {
    loop {
        while let Some(heard) = signals.next() {
            // Both fail only if the guard has just ended.
            let _ = match heard {
                Heard::Child => Ok(()),
                Heard::Told(signal) => kill(guard, signal).map_err(io::Error::from),
                // The command has got it from the terminal too. Only the guard knows whether there is one.
                Heard::Typed(signal) => pipe.write_all(&[signal as u8]),
            };
        }
        match waitpid(guard, Some(WaitPidFlag::WNOHANG)) {
            Ok(WaitStatus::StillAlive) => {}
            Ok(ended) => return ended,
            Err(_) => return WaitStatus::Exited(guard, 1),
        }
        // An interrupted wait counts as a wait without a result.
        let _ = poll(&mut [PollFd::new(signals, PollFlags::IN)], None);
    }
}

/// Kills what a killed guard has left.
fn end_all_but(others: &[children::Found]) {
    let mut backoff = children::EXIT_POLL;
    loop {
        let left = children::descendants(others);
        if left.is_empty() {
            return;
        }
        children::send_signal(&left, Signal::SIGKILL);
        std::thread::sleep(backoff.next_delay());
    }
}
