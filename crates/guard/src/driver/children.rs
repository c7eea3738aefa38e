//! Processes that a guard runs, with all descendants, wherever they are.
//!
//! A guard adopts the orphans among its descendants. So it has no child exactly when nothing is left of what it ran, and
//! a walk from child to child finds everything that runs, also what has left its process group or its session.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::iter::successors;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::{fs, io};

use crate::Job;
use nix::errno::Errno;
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::{SigSet, Signal, kill, killpg};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{ForkResult, Pid, fork, getpid, getppid, setpgid};
use rustix::process::{PidfdFlags, pidfd_open, pidfd_send_signal};
use villein_config::guard::LEASE_NAME;
use villein_core::backoff::Backoff;
use villein_core::election::LeaseNumber;
use villein_core::time::Duration;
use villein_host::os::priority;
use villein_host::os::process::{self, Stat, stat};
use villein_model::text::escape;
use villein_rpc::system::os_words;

use super::token_file::TokenFile;

/// Interval for polling whether killed processes have exited.
pub(super) const EXIT_POLL: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(1));

pub(super) const NUMBER: &str = "VILLEIN_LEASE_NUMBER";

/// The variable by which a later guard finds the processes of this lease, and its value. A term without a quorum has no fencing
/// token, and its number must not be taken for one.
pub(super) fn lease_variable(number: u64) -> (&'static str, String) {
    match number.into() {
        LeaseNumber::Granted(token) => (NUMBER, token.to_string()),
        LeaseNumber::Elected(term) => ("VILLEIN_GUARD_TERM", term.to_string()),
    }
}

/// Result of reaping a child.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Reaped {
    /// A job has ended, with this status as a shell shows it.
    Job(Job, u8),
    /// A child that is not a job has exited.
    Other,
    /// No further child has exited.
    Nobody,
    /// There are no children.
    Alone,
}

/// Running jobs, by PID.
#[derive(Debug, Default)]
pub(super) struct Children(BTreeMap<Pid, Job>);

impl Children {
    /// Starts a job, which dies with this process. `group` is the process group that it joins; `None` for one of its own.
    /// If its program cannot be run, the job reports that and exits as a shell would.
    pub(super) fn start(
        &mut self,
        job: Job,
        mut command: Command,
        group: Option<Pid>,
        token: &TokenFile,
    ) -> io::Result<()> {
        command.process_group(group.map_or(0, Pid::as_raw));
        bind(&mut command);
        priority::reset_before_exec(&mut command);
        let child = spawn_without_waiting(&mut command, token)?;
        // The group must exist before it is signaled. This fails if the child was faster.
        let _ = setpgid(child, group.unwrap_or(child));
        self.0.insert(child, job);
        Ok(())
    }

    /// Reaps one child that has exited.
    pub(super) fn reap(&mut self) -> Reaped {
        match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
            Ok(WaitStatus::StillAlive) => Reaped::Nobody,
            Err(Errno::ECHILD) => Reaped::Alone,
            Ok(ended) => {
                let job = ended.pid().and_then(|pid| self.0.remove(&pid));
                job.zip(status_of(ended)).map_or(Reaped::Other, |(job, status)| Reaped::Job(job, status))
            }
            Err(_) => Reaped::Nobody,
        }
    }

    /// Kills a job with its process group.
    pub(super) fn kill(&self, job: Job) {
        for (pid, _) in self.0.iter().filter(|(_, running)| **running == job) {
            // It is not reaped yet, so its PID cannot have been reused.
            let _ = killpg(*pid, Signal::SIGKILL).or_else(|_| kill(*pid, Signal::SIGKILL));
        }
    }

    /// The process of a job that runs.
    pub(super) fn found(&self, job: Job) -> Vec<Found> {
        let pids = self.0.iter().filter(|(_, running)| **running == job).map(|(pid, _)| pid.as_raw());
        pids.filter_map(|pid| Some(Found { pid, started: stat(pid)?.started })).collect()
    }
}

/// Exit status as a shell shows it; `None` for a process that has not ended.
pub(super) fn status_of(ended: WaitStatus) -> Option<u8> {
    match ended {
        WaitStatus::Exited(_, status) => Some(status as u8),
        WaitStatus::Signaled(_, signal, _) => Some(128 + signal as u8),
        _ => None,
    }
}

/// A command line for a shell. It reads nothing, and prints to standard error, because standard output is the command's.
pub(super) fn shell(line: &OsStr) -> Command {
    let mut command = Command::new("/bin/sh");
    command.arg("-c").arg(line).stdin(Stdio::null()).stdout(io::stderr());
    command
}

/// Returns right after the fork. `Command::spawn` waits for the exec, which a child at normal priority may reach so late
/// on a busy host that the lease would expire.
#[expect(unsafe_code, reason = "the standard library cannot spawn without waiting for the exec")]
fn spawn_without_waiting(command: &mut Command, token: &TokenFile) -> io::Result<Pid> {
    // SAFETY: the child needs two locks that another thread could hold. The C library's `fork` releases that of the
    // allocator, and that of the environment has only readers in a guard. The child never returns.
    if let ForkResult::Parent { child } = unsafe { fork() }? {
        return Ok(child);
    }
    if let Some(token) = token.read() {
        command.env("SERF_RPC_AUTH", OsStr::from_bytes(&token));
    }
    let error = command.exec();
    let name = escape::line(command.get_program().as_bytes());
    // This bypasses the lock of `Stderr`. The exit status reports the failure even if the message is lost.
    let _ = rustix::io::write(io::stderr(), format!("Cannot run {name}: {}\n", os_words(&error)).as_bytes());
    let status = if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 };
    // SAFETY: `_exit` has no preconditions. Unlike `exit`, it runs none of the parent's handlers.
    unsafe { nix::libc::_exit(status) }
}

/// Makes a command die with the guard and start with no signal blocked. A change of user would undo the first, so it comes earlier.
#[expect(unsafe_code, reason = "only the child itself can ask for the signal, between fork and exec")]
fn bind(command: &mut Command) {
    let guard = getpid();
    let begin = move || {
        SigSet::empty().thread_set_mask()?;
        set_pdeathsig(Signal::SIGKILL)?;
        // The guard may have died before it was asked for.
        if getppid() == guard { Ok(()) } else { Err(io::Error::from(Errno::ESRCH)) }
    };
    // SAFETY: these are system calls that neither take a lock nor allocate, so they may be called in a process that has
    // just been forked.
    unsafe {
        command.pre_exec(begin);
    }
}

/// A process with its start time, because PIDs are reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Found {
    pid: i32,
    started: u64,
}

/// The process or thread IDs in this directory of `/proc`.
fn numbers(folder: &str) -> impl Iterator<Item = i32> {
    let entries = fs::read_dir(folder).into_iter().flatten().filter_map(Result::ok);
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// All processes that have this lease in their environment, except this one and its ancestors.
pub(super) fn under_lease(name: &OsStr, number: u64) -> Vec<Found> {
    let (variable, number) = lease_variable(number);
    let wanted = [
        [LEASE_NAME.as_bytes(), b"=", name.as_bytes()].concat(),
        format!("{variable}={number}").into_bytes(),
    ];
    let is_meant = |environment: Vec<u8>| {
        wanted.iter().all(|wanted| environment.split(|byte| *byte == 0).any(|found| found == wanted))
    };
    // The first thread of a process may have ended, and then has no environment.
    let of_thread = |pid: i32| move |thread: i32| fs::read(format!("/proc/{pid}/task/{thread}/environ")).ok();
    let is_one = |pid: i32| {
        let of_process = fs::read(format!("/proc/{pid}/environ")).ok().filter(|found| !found.is_empty());
        of_process
            .or_else(|| {
                numbers(&format!("/proc/{pid}/task"))
                    .filter_map(of_thread(pid))
                    .find(|found| !found.is_empty())
            })
            .is_some_and(is_meant)
    };
    let own: Vec<i32> = successors(Some(getpid().as_raw()), |pid| Some(stat(*pid)?.parent)).collect();
    let found = process::all().filter(|stat| !stat.has_ended && !own.contains(&stat.pid) && is_one(stat.pid));
    found.map(|Stat { pid, started, .. }| Found { pid, started }).collect()
}

/// All descendants of this process that are still running, except `others` and their descendants.
pub(super) fn descendants(others: &[Found]) -> Vec<Found> {
    let mut children: BTreeMap<i32, Vec<(Found, bool)>> = BTreeMap::new();
    for Stat { pid, parent, started, has_ended, .. } in process::all() {
        children.entry(parent).or_default().push((Found { pid, started }, has_ended));
    }
    let (mut found, mut parents) = (Vec::new(), vec![getpid().as_raw()]);
    while let Some(parent) = parents.pop() {
        let mut children = children.remove(&parent).unwrap_or_default();
        children.retain(|(child, _)| !others.contains(child));
        // A process whose first thread has ended may still have children.
        parents.extend(children.iter().map(|(child, _)| child.pid));
        found.extend(children.into_iter().filter(|(_, has_ended)| !has_ended).map(|(child, _)| child));
    }
    found
}

/// Sends a signal to these processes. Also sends SIGCONT, because a stopped process cannot exit.
pub(super) fn send_signal(processes: &[Found], signal: Signal) {
    for process in processes {
        // A pidfd keeps referring to this process even if its PID is reused.
        let pid = rustix::process::Pid::from_raw(process.pid);
        let held = pid.and_then(|pid| pidfd_open(pid, PidfdFlags::empty()).ok());
        if stat(process.pid).is_none_or(|stat| stat.started != process.started) {
            continue;
        }
        for signal in [signal, Signal::SIGCONT] {
            // This fails for processes that have ended, or have changed their user. They count as long as they run.
            match (&held, rustix::process::Signal::from_named_raw(signal as i32)) {
                (Some(held), Some(signal)) => drop(pidfd_send_signal(held, signal)),
                _ => drop(kill(Pid::from_raw(process.pid), signal)),
            }
        }
    }
}
