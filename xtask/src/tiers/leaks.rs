//! Finds the processes and containers that tests have left behind.
//!
//! A command is marked with a random `RLIMIT_LOCKS`, which Linux inherits but does not enforce. Unlike a variable or a
//! process group, the mark survives a cleared environment, a new process title and a daemon's `setsid`.
//! Invariant: only the descendants of a marked command are killed.

use std::hash::{BuildHasher, RandomState};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, thread};

/// How long a process may take to exit after its test.
const GRACE: Duration = Duration::from_secs(5);

/// Identifies the descendants of a command.
pub(super) struct Mark(u64);

impl Mark {
    pub(super) fn new() -> Mark {
        Mark(RandomState::new().hash_one(()) >> 1)
    }

    /// The start of a command line that runs the rest with this mark, in the same process.
    pub(super) fn prefix(&self) -> [String; 2] {
        ["prlimit".to_owned(), format!("--locks={}:", self.0)]
    }

    /// Fails if marked processes keep running. It names and kills them.
    pub(super) fn check(&self) -> Result<(), String> {
        self.check_within(GRACE)
    }

    fn check_within(&self, grace: Duration) -> Result<(), String> {
        let started = Instant::now();
        let mut left = self.processes();
        while !left.is_empty() && started.elapsed() < grace {
            thread::sleep(Duration::from_millis(100));
            left = self.processes();
        }
        if left.is_empty() {
            return Ok(());
        }

        // A process may exit by itself meanwhile.
        let pids = left.iter().map(|(pid, _)| pid.to_string());
        let _ = Command::new("sh").args(["-c", r#"kill -KILL "$@""#, "sh"]).args(pids).output();
        let lines: Vec<String> = left.iter().map(|(pid, line)| format!("    {pid} {line}")).collect();
        Err(format!("these processes were left behind:\n{}", lines.join("\n")))
    }

    /// The ID and the command line of each marked process.
    fn processes(&self) -> Vec<(u32, String)> {
        let mark = format!(" {} ", self.0);
        let describe = |entry: fs::DirEntry| {
            let pid = entry.file_name().to_str()?.parse().ok()?;
            if !fs::read_to_string(entry.path().join("limits")).ok()?.contains(&mark) {
                return None;
            }
            // A zombie has exited, and has no command line.
            let line = fs::read(entry.path().join("cmdline")).ok().filter(|line| !line.is_empty())?;
            Some((pid, String::from_utf8_lossy(&line).replace('\0', " ").trim_end().to_owned()))
        };
        fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(describe).collect()
    }
}

/// Fails if Docker has containers of the tests with these process IDs. A test names its containers `villein-PID-...`.
pub(super) fn check_containers(pids: &[u32]) -> Result<(), String> {
    let Ok(listed) = Command::new("docker").args(["ps", "--all", "--format={{.Names}}"]).output() else {
        return Ok(());
    };
    let names = String::from_utf8_lossy(&listed.stdout);
    let is_ours = |name: &&str| pids.iter().any(|pid| name.contains(&format!("villein-{pid}-")));
    let left: Vec<&str> = names.lines().filter(is_ours).collect();
    if left.is_empty() {
        Ok(())
    } else {
        Err(format!("these containers were left behind: {}", left.join(" ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn daemon_without_environment_is_named_and_killed() {
        let mark = Mark::new();
        let mut command = Command::new("env");
        // The output ends when the daemon runs. It then stops itself, so that its command line stays the same.
        command.args(mark.prefix()).args(["setsid", "--fork", "env", "-i", "/bin/sh", "-c"]);
        command.args(["exec >&- 2>&-; kill -STOP $$", "leaked"]).output().expect("there is env");

        assert_eq!(Mark::new().check(), Ok(()));
        let error = mark.check_within(Duration::ZERO).expect_err("the daemon exists");
        assert!(error.ends_with(" leaked"), "{error}");
        assert_eq!(mark.check(), Ok(()));
    }
}
