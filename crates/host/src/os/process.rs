//! Processes in /proc. After a restart, the agent finds the children of its previous run and reads their output.
//!
//! A PID alone does not identify a process, because PIDs are reused; with the start time and the boot ID it does.
//! Invariant: no function blocks, and without /proc no process is found.

use nix::unistd::Pid;
use std::fs::{self, File};
use std::io::PipeReader;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use villein_model::io::Process;

/// Describes a process that runs, or has ended and is not reaped. `output` is the agent's end of its output, and `trace`
/// the path of its trace.
pub(crate) fn describe(pid: Pid, output: impl AsFd, trace: &Path) -> Option<Process> {
    let output = nix::sys::stat::fstat(output).ok()?.st_ino;
    Some(Process {
        pid: pid.as_raw(),
        started: stat(pid.as_raw())?.started,
        boot: boot()?,
        output,
        trace: trace.as_os_str().as_bytes().into(),
    })
}

/// Whether the process still runs. One that has ended and is not reaped does not.
pub(crate) fn runs(process: &Process) -> bool {
    let is_it = |stat: Stat| stat.started == process.started && !stat.has_ended;
    stat(process.pid).is_some_and(is_it) && boot().as_ref() == Some(&process.boot)
}

/// Whether the process leads a group of its own.
pub(crate) fn leads_group(process: &Process) -> bool {
    stat(process.pid).is_some_and(|stat| stat.group == process.pid)
}

/// Opens the pipe that a process prints to, if it still does.
pub(crate) fn output(process: &Process) -> Option<PipeReader> {
    let ends = [1, 2].map(|end| format!("/proc/{}/fd/{end}", process.pid));
    let is_pipe = |path: &&String| fs::metadata(path).is_ok_and(|found| found.ino() == process.output);
    let file = File::open(ends.iter().find(is_pipe)?).ok()?;
    Some(OwnedFd::from(file).into())
}

/// Identifies this run of the kernel.
pub fn boot() -> Option<String> {
    Some(fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?.trim().to_owned())
}

/// Whether this process ignores a signal, as it does SIGHUP under `nohup`. `None` without /proc.
pub fn is_ignored(signal: i32) -> Option<bool> {
    let status = fs::read("/proc/self/status").ok()?;
    lists_as_ignored(&String::from_utf8_lossy(&status), signal)
}

fn lists_as_ignored(status: &str, signal: i32) -> Option<bool> {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"))?;
    let mask = u64::from_str_radix(mask.trim(), 16).ok()?;
    Some(mask >> (signal - 1) & 1 == 1)
}

/// Parts of `/proc/PID/stat`.
#[derive(Clone, Copy, Debug)]
pub struct Stat {
    /// Number of the process.
    pub pid: i32,
    /// Whether it has ended, and is not reaped yet.
    pub has_ended: bool,
    /// Number of its parent.
    pub parent: i32,
    /// Its process group.
    pub group: i32,
    /// Time of its start, in the kernel's ticks since the start of the host.
    pub started: u64,
}

/// Looks at one process.
pub fn stat(pid: i32) -> Option<Stat> {
    Stat::parse(&String::from_utf8_lossy(&fs::read(format!("/proc/{pid}/stat")).ok()?))
}

/// Looks at all processes.
pub fn all() -> impl Iterator<Item = Stat> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| stat(entry.file_name().to_str()?.parse().ok()?))
}

impl Stat {
    /// Reads `PID (NAME) STATE PARENT GROUP ...`. The name may contain any character. A process whose first thread has
    /// ended lives on while it has others.
    pub(super) fn parse(text: &str) -> Option<Stat> {
        let pid = text.split(' ').next()?.parse().ok()?;
        let mut words = text.rsplit(')').next()?.split_ascii_whitespace();
        let is_first_gone = matches!(words.next()?, "Z" | "X");
        let (parent, group) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        let threads: u32 = words.nth(14)?.parse().ok()?;
        let has_ended = is_first_gone && threads <= 1;
        Some(Stat { pid, has_ended, parent, group, started: words.nth(1)?.parse().ok()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{self, Read, Write};
    use std::process::{Command, Stdio};

    #[test]
    fn stat_is_parsed_after_command_name() {
        let rest = "1 7 7 0 -1 4194304 90 0 0 0 0 0 0 0 20 0 1 0 4242 2600960";
        let read = |text: &str| Stat::parse(text).map(|stat| (stat.has_ended, stat.group, stat.started));
        assert_eq!(read(&format!("7 (sh) S {rest}")), Some((false, 7, 4242)));
        assert_eq!(read(&format!("7 (a) Z 1) Z {rest}")), Some((true, 7, 4242)));
        let two = rest.replace("20 0 1", "20 0 2");
        assert_eq!(read(&format!("7 (sh) Z {two}")), Some((false, 7, 4242)));
        assert_eq!(read("7 (sh) S 1 7 7"), None);
        assert_eq!(read(""), None);
    }

    #[test]
    fn process_identity_is_more_than_its_pid() {
        let (mut reader, mut writer) = io::pipe().expect("a pipe");
        let mut command = Command::new("cat");
        command.stdin(Stdio::piped()).stdout(writer.try_clone().expect("it is open"));
        let mut child = command.spawn().expect("it starts");
        let process =
            describe(Pid::from_raw(child.id() as i32), &reader, Path::new("t")).expect("there is /proc");
        assert!(runs(&process) && !leads_group(&process));
        assert!(!runs(&Process { started: process.started + 1, ..process.clone() }));
        assert!(!runs(&Process { boot: "other".to_owned(), ..process.clone() }));
        assert!(output(&Process { output: 1, ..process.clone() }).is_none());
        let mut other = output(&process).expect("it prints there");
        writer.write_all(b"ab").expect("there is room");
        let mut bytes = [0; 1];
        other.read_exact(&mut bytes).and_then(|()| reader.read_exact(&mut bytes)).expect("there are two");
        drop(child.stdin.take());
        while runs(&process) {
            std::thread::yield_now();
        }
        assert!(child.wait().expect("it is ours").success());
    }

    #[test]
    fn ignored_signals_are_detected() {
        use signal_hook::consts::{SIGCHLD, SIGINT, SIGKILL, SIGPIPE, SIGTERM};

        let status = "SigBlk:\t0000000000000000\nSigIgn:\t0000000000011000\nSigCgt:\t0000000000000002\n";
        for (signal, expected) in [(SIGCHLD, true), (SIGINT, false), (SIGTERM, false)] {
            assert_eq!(lists_as_ignored(status, signal), Some(expected), "{signal}");
        }
        assert_eq!(lists_as_ignored("", SIGCHLD), None);

        // Rust's runtime ignores SIGPIPE, and nothing can ignore SIGKILL.
        assert_eq!([SIGPIPE, SIGKILL].map(is_ignored), [Some(true), Some(false)]);
    }
}
