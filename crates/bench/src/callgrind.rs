//! Counts the instructions that a running process executes in user space, with valgrind's tool callgrind.
//!
//! Hardware counters would be faster, but most virtual machines have none.

use crate::network::run;
use std::fs;
use std::process::Command;
use tempfile::TempDir;

/// The temporary files of one process under callgrind. They are removed when this is dropped.
pub(crate) struct Callgrind {
    directory: TempDir,
    /// Number of profiles so far, by which callgrind names its files.
    dumps: usize,
}

/// What all threads of a process have executed in a period.
pub(crate) struct Profile {
    pub(crate) instructions: u64,
    /// Input for `callgrind_annotate`.
    pub(crate) text: String,
}

impl Callgrind {
    pub(crate) fn new() -> Result<Callgrind, String> {
        let directory = TempDir::with_prefix("villein-callgrind-").map_err(|error| error.to_string())?;
        Ok(Callgrind { directory, dumps: 0 })
    }

    /// The command line that runs `command` under callgrind.
    pub(crate) fn wrap(&self, command: &Command) -> Command {
        let mut valgrind = Command::new("valgrind");
        valgrind
            .args(["--tool=callgrind", &self.pipes()])
            .arg(format!("--callgrind-out-file={}/profile", self.directory.path().display()))
            .arg(command.get_program())
            .args(command.get_args());
        valgrind
    }

    /// Turns the counting on or off. Without it, the process runs several times as fast.
    pub(crate) fn instrument(&self, is_on: bool) -> Result<(), String> {
        self.send(if is_on { "instrumentation on" } else { "instrumentation off" })
    }

    /// Begins a period.
    pub(crate) fn zero(&self) -> Result<(), String> {
        self.send("zero")
    }

    /// Ends the period.
    pub(crate) fn dump(&mut self) -> Result<Profile, String> {
        self.send("dump")?;
        self.dumps += 1;
        let file = self.directory.path().join(format!("profile.{}", self.dumps));
        let text = fs::read_to_string(&file).map_err(|error| format!("read {}: {error}", file.display()))?;
        // A call that began before the period has a count of 0, and `callgrind_annotate` would take its cost for the caller's own.
        let text = text.replace("\ncalls=0 ", "\ncalls=1 ");
        let total = text.lines().rev().find_map(|line| line.strip_prefix("totals: ")?.parse().ok());
        Ok(Profile { instructions: total.ok_or("callgrind's profile has no total")?, text })
    }

    fn send(&self, command: &str) -> Result<(), String> {
        // By default `vgdb` waits 100 ms before it wakes a sleeping process, which prolongs the period.
        run("vgdb", &[&self.pipes(), "--max-invoke-ms=10", command], "").map(drop)
    }

    /// The option by which `vgdb` finds this process and no other.
    fn pipes(&self) -> String {
        format!("--vgdb-prefix={}/vgdb", self.directory.path().display())
    }
}
