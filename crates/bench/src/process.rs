//! Resources that running processes use, as the kernel counts them.

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::time::{clock_getcpuclockid, clock_gettime};
use nix::unistd::Pid;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{PidfdFlags, pidfd_open};
use std::iter::Sum;
use std::ops::{Add, Sub};
use std::process::{Child, ExitStatus};
use std::time::Duration;
use std::{fs, io};

/// Usage of a process since its start, without its children.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Usage {
    /// Processor time of all threads in seconds, including threads that have ended.
    pub(crate) cpu: f64,
    /// Number of times that a thread slept and was woken.
    pub(crate) wakeups: f64,
}

impl Usage {
    /// Reads the usage until now.
    pub(crate) fn of(process: u32) -> Result<Usage, String> {
        let cpu = cpu_time(process)?;
        let wakeups = threads(process)?.into_iter().map(|thread| {
            // The thread may have ended since the list was read.
            let status =
                fs::read_to_string(format!("/proc/{process}/task/{thread}/status")).unwrap_or_default();
            field(&status, "voluntary_ctxt_switches:")
        });
        Ok(Usage { cpu, wakeups: wakeups.sum() })
    }
}

impl Add for Usage {
    type Output = Usage;

    fn add(self, other: Usage) -> Usage {
        Usage { cpu: self.cpu + other.cpu, wakeups: self.wakeups + other.wakeups }
    }
}

impl Sub for Usage {
    type Output = Usage;

    fn sub(self, other: Usage) -> Usage {
        Usage { cpu: self.cpu - other.cpu, wakeups: self.wakeups - other.wakeups }
    }
}

impl Sum for Usage {
    fn sum<I: Iterator<Item = Usage>>(usages: I) -> Usage {
        usages.fold(Usage::default(), Add::add)
    }
}

/// Memory of a process, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Memory {
    /// All resident pages, including pages of files that other processes share.
    pub(crate) resident: f64,
    /// Bytes that become free when the process ends.
    pub(crate) private: f64,
    /// Highest value of `resident` so far.
    pub(crate) peak: f64,
}

impl Memory {
    /// Reads the present values.
    pub(crate) fn of(process: u32) -> Result<Memory, String> {
        let (rollup, status) = (read(process, "smaps_rollup")?, read(process, "status")?);
        Ok(Memory {
            resident: field(&rollup, "Rss:") * 1024.0,
            private: (field(&rollup, "Private_Clean:") + field(&rollup, "Private_Dirty:")) * 1024.0,
            peak: field(&status, "VmHWM:") * 1024.0,
        })
    }
}

/// Processor time of all threads so far, in seconds.
pub(crate) fn cpu_time(process: u32) -> Result<f64, String> {
    let time = clock_getcpuclockid(Pid::from_raw(process as i32))
        .and_then(clock_gettime)
        .map_err(|error| format!("clock of process {process}: {error}"))?;
    Ok(time.tv_sec() as f64 + time.tv_nsec() as f64 / 1e9)
}

/// The peak of the resident memory in bytes, less the pages of files that are resident now.
pub(crate) fn peak_anonymous_memory(process: u32) -> Result<f64, String> {
    let status = read(process, "status")?;
    Ok((field(&status, "VmHWM:") - field(&status, "RssFile:")) * 1024.0)
}

/// Bytes of the pages on disks that a process has made dirty so far. A page counts again after each sync.
pub(crate) fn written_bytes(process: u32) -> Result<f64, String> {
    Ok(field(&read(process, "io")?, "write_bytes:"))
}

/// Lets this process, and those that it starts from now on, open as many files as the system allows.
pub(crate) fn raise_file_limit() -> io::Result<()> {
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE)?;
    Ok(setrlimit(Resource::RLIMIT_NOFILE, most, most)?)
}

/// All processes that a process has started, directly or not.
pub(crate) fn descendants(process: u32) -> Vec<u32> {
    let mut found = vec![process];
    let mut next = 0;
    while let Some(process) = found.get(next).copied() {
        next += 1;
        for thread in threads(process).unwrap_or_default() {
            let path = format!("/proc/{process}/task/{thread}/children");
            let children = fs::read_to_string(path).unwrap_or_default();
            found.extend(children.split_whitespace().filter_map(|child| child.parse::<u32>().ok()));
        }
    }
    found.split_off(1)
}

/// Returns as soon as a child exits, or with `None` after `timeout`.
pub(crate) fn wait_for_exit(child: &mut Child, timeout: Duration) -> io::Result<Option<ExitStatus>> {
    let handle = pidfd_open(rustix::process::Pid::from_child(child), PidfdFlags::empty())?;
    let timeout = Timespec::try_from(timeout).map_err(io::Error::other)?;
    poll(&mut [PollFd::new(&handle, PollFlags::IN)], Some(&timeout))?;
    child.try_wait()
}

/// Whether a thread of the process is running, or waits only for a CPU or a disk.
pub(crate) fn is_busy(process: u32) -> Result<bool, String> {
    Ok(threads(process)?.iter().any(|thread| {
        let stat = fs::read_to_string(format!("/proc/{process}/task/{thread}/stat")).unwrap_or_default();
        stat.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with(['R', 'D']))
    }))
}

/// Ids of its threads.
pub(crate) fn threads(process: u32) -> Result<Vec<String>, String> {
    let path = format!("/proc/{process}/task");
    let entries = fs::read_dir(&path).map_err(|error| format!("read {path}: {error}"))?;
    Ok(entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned()).collect())
}

fn read(process: u32, name: &str) -> Result<String, String> {
    let path = format!("/proc/{process}/{name}");
    fs::read_to_string(&path).map_err(|error| format!("read {path}: {error}"))
}

/// Number after `name` at the start of a line; 0 if there is no such line.
fn field(text: &str, name: &str) -> f64 {
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    line.and_then(|rest| rest.split_whitespace().next()?.parse().ok()).unwrap_or(0.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_process_is_measured() {
        let this = std::process::id();
        let (usage, memory) = (Usage::of(this).expect("it runs"), Memory::of(this).expect("it runs"));
        assert!(usage.cpu > 0.0);
        assert!(memory.private > 0.0 && memory.private <= memory.resident);
        assert!(memory.resident <= memory.peak * 1.1, "{memory:?}");
        assert!(!threads(this).expect("it runs").is_empty());
    }

    #[test]
    fn status_field_matches_at_line_start() {
        let status = "nonvoluntary_ctxt_switches:\t3\nvoluntary_ctxt_switches:\t17 times\n";
        assert_eq!(field(status, "voluntary_ctxt_switches:"), 17.0);
    }
}
