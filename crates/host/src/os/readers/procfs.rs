//! Reads the files of one process in `/proc`.
//!
//! Invariant: `None` means that the file is absent, usually because the process has ended. A refusal is an `Err`.

use crate::limits;
use crate::os::process;
use nix::sys::signal::Signal;
use rustix::io::Errno;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::PathBuf;
use villein_model::io::processes::{Gap, ProcessId};

pub(super) fn path(id: ProcessId, name: &str) -> String {
    format!("/proc/{}/{name}", id.pid)
}

pub(super) fn read(id: ProcessId, name: &str) -> Result<Option<Vec<u8>>, Gap> {
    unless_ended(id, read_path(&path(id, name)))
}

pub(super) fn read_path(path: &str) -> io::Result<Vec<u8>> {
    // These files have no size, and most fit into one read of this length.
    let mut bytes = Vec::with_capacity(2048);
    File::open(path)?.take(limits::PROCESS_FILE).read_to_end(&mut bytes)?;
    Ok(bytes)
}

pub(super) fn link(id: ProcessId, name: &str) -> Result<Option<PathBuf>, Gap> {
    unless_ended(id, fs::read_link(path(id, name)))
}

/// Tells the end of a process from a failure to inspect it.
pub(super) fn unless_ended<T>(id: ProcessId, result: io::Result<T>) -> Result<Option<T>, Gap> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if is_absent(&error) => Ok(None),
        // The kernel also refuses the links of a process that ends during the call.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            if has_ended(id) {
                Ok(None)
            } else {
                Err(Gap::NoPermission)
            }
        }
        Err(_) => Err(Gap::Unanswered),
    }
}

pub(super) fn is_absent(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::NOENT | Errno::SRCH))
}

fn has_ended(id: ProcessId) -> bool {
    match read_path(&path(id, "stat")) {
        Ok(text) => process::Stat::parse(&String::from_utf8_lossy(&text))
            .is_none_or(|stat| stat.has_ended || stat.started != id.start),
        Err(error) => is_absent(&error),
    }
}

/// The count of the first thread. That of the process grows whenever it reaps a worker.
pub(super) fn bytes_read(id: ProcessId) -> Result<Option<u64>, Gap> {
    let text = read(id, &format!("task/{}/io", id.pid))?;
    Ok(text.and_then(|text| number(&text, "rchar:", 10)))
}

/// The masks in `/proc/PID/status`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Signals {
    pending: u64,
    blocked: u64,
    caught: u64,
}

impl Signals {
    pub(super) fn of(id: ProcessId) -> Result<Option<Signals>, Gap> {
        Ok(read(id, "status")?.and_then(|status| Signals::parse(&status)))
    }

    fn parse(status: &[u8]) -> Option<Signals> {
        let mask = |label| number(status, label, 16);
        Some(Signals { pending: mask("ShdPnd:")?, blocked: mask("SigBlk:")?, caught: mask("SigCgt:")? })
    }

    pub(super) fn catches(self, signal: Signal) -> bool {
        self.caught & bit(signal) != 0
    }

    /// Whether the process would not act on the signal now, or has yet to act on one. Both masters are so while they load.
    pub(super) fn defers(self, signal: Signal) -> bool {
        (self.pending | self.blocked | !self.caught) & bit(signal) != 0
    }
}

fn bit(signal: Signal) -> u64 {
    1 << (signal as u32 - 1)
}

/// The number in the line that begins with a label.
fn number(text: &[u8], label: &str, radix: u32) -> Option<u64> {
    let value = text.split(|byte| *byte == b'\n').find_map(|line| line.strip_prefix(label.as_bytes()))?;
    u64::from_str_radix(str::from_utf8(value).ok()?.trim(), radix).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    #[test]
    fn refusal_is_an_exit_only_if_the_process_has_ended() {
        let pid = std::process::id();
        let own = ProcessId { pid, start: process::stat(pid as i32).expect("it runs").started };
        let outcome = |id, errno: Errno| unless_ended::<()>(id, Err(errno.into()));

        assert_eq!(outcome(own, Errno::ACCESS), Err(Gap::NoPermission));
        assert_eq!(outcome(own, Errno::MFILE), Err(Gap::Unanswered));
        assert_eq!(outcome(own, Errno::SRCH), Ok(None));
        assert_eq!(outcome(ProcessId { start: own.start + 1, ..own }, Errno::ACCESS), Ok(None));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn signal_is_deferred_unless_only_caught(pending: u64, blocked: u64, caught: u64, noise: Vec<u8>) {
            let status = format!("Name:\tSigBlk: 1\nShdPnd:\t{pending:016x}\nSigBlk:\t{blocked:016x}\nSigCgt:\t{caught:016x}\n");
            let signals = Signals::parse(&[status.as_bytes(), &noise].concat()).expect("it has all masks");
            prop_assert_eq!(signals.defers(Signal::SIGHUP), [pending & 1, blocked & 1, caught & 1] != [0, 0, 1]);
        }
    }
}
