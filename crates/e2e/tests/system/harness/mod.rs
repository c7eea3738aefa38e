//! Helpers that only the system tests need: prerequisites, namespaces, containers and traffic generators.

pub(crate) mod authority;
pub(crate) mod booted;
pub(crate) mod clients;
pub(crate) mod gateways;
pub(crate) mod machine;
pub(crate) mod namespaces;
pub(crate) mod outages;
pub(crate) mod provisioned;
pub(crate) mod releases;
mod runtime;
pub(crate) mod shells;
pub(crate) mod site;
pub(crate) mod wire;

pub(crate) use self::runtime::on_every_runtime;

use crate::support::host::Host;
use crate::support::{Agent, Kind, PATIENCE, Program, Runtime, Spawned, count};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

pub(crate) fn has_distribution() -> bool {
    available("target/dist/villein (made by `cargo xtask dist`)", target().join("dist/villein").exists())
}

/// Whether these programs are installed. Reports the first one that is not.
pub(crate) fn has_programs(programs: &[&str]) -> bool {
    programs.iter().all(|&program| {
        let package = match program {
            "busybox" => "busybox-static",
            "dig" => "dnsutils",
            "ip" => "iproute2",
            "ssh-keygen" => "openssh-client",
            same => same,
        };
        available(&format!("`{program}` (Debian's package `{package}`)"), exists(program))
    })
}

/// Whether a prerequisite is present. A missing one prints `SKIPPED`, or fails the test with `VILLEIN_REQUIRE_INTEROP`.
pub(crate) fn available(what: &str, present: bool) -> bool {
    if !present {
        assert!(std::env::var_os("VILLEIN_REQUIRE_INTEROP").is_none(), "{what} is required and absent");
        // One write that bypasses the test runner's capture, which hides the output of passing tests.
        let _ = std::io::stderr().write_all(format!("SKIPPED: {what} is absent\n").as_bytes());
    }
    present
}

pub(crate) fn has_serf() -> bool {
    let present = Command::new("serf").arg("version").output().is_ok_and(|output| output.status.success());
    available("the real serf (Debian's package `serf`)", present)
}

/// Repeats a query until all members respond. Gossip is random and a busy machine is slow, so a response may miss the
/// deadline. Those that arrive must still be correct and unique.
pub(crate) fn ask_until(wanted: &[String], ask: impl Fn() -> Vec<String>) {
    /// The minimum; further attempts follow for half a minute.
    const ATTEMPTS: usize = 4;
    let start = Instant::now();
    for asked in 1.. {
        let lines = ask();
        if lines == wanted {
            return;
        }
        let surplus = |line: &&String| {
            !line.starts_with("Total") && count(&lines.join("\n"), line) > count(&wanted.join("\n"), line)
        };
        assert_eq!(lines.iter().find(surplus), None, "an answer too many among {lines:?}");
        let may_ask = asked < ATTEMPTS || start.elapsed() < PATIENCE / 6;
        assert!(may_ask, "asked {asked} times, and each time somebody was missed: {lines:?}, not {wanted:?}");
    }
}

/// The lines of a text in byte order, for output whose order is unspecified.
pub(crate) fn sorted(text: &str) -> Vec<String> {
    let mut lines: Vec<String> = text.lines().map(|line| line.trim_end().to_owned()).collect();
    lines.sort();
    lines
}

/// Name, address and status of each member, as an agent's list shows them, sorted.
pub(crate) fn members(list: &str) -> Vec<String> {
    let mut rows: Vec<String> = list
        .lines()
        .map(|line| line.split_whitespace().take(3).collect::<Vec<_>>().join(" "))
        .filter(|row| !row.is_empty())
        .collect();
    rows.sort();
    rows
}

/// The directory of the build.
pub(crate) fn target() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).parent().expect("it lies in the target directory").to_owned()
}

pub(crate) fn exists(program: &str) -> bool {
    std::env::var_os("PATH")
        .is_some_and(|path| std::env::split_paths(&path).any(|dir| Path::new(&dir).join(program).exists()))
}

impl Program {
    pub(crate) const BOTH: [Program; 2] = [Program::Villein, Program::Serf];
}

impl Kind {
    /// Every kind of member that a cluster can have.
    pub(crate) const ALL: [Kind; 3] =
        [Kind::Villein(Runtime::Smol), Kind::Serf, Kind::Villein(Runtime::Glommio)];
}

impl Spawned {
    pub(crate) fn of(command: &mut Command) -> Spawned {
        Spawned(command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}")))
    }
}

impl Agent {
    /// A number of `/proc/PID/status`, such as `VmRSS`, which is in KiB.
    pub(crate) fn status(&self, name: &str) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid())).expect("it runs");
        let line = status.lines().find(|line| line.starts_with(&format!("{name}:")));
        let number = line.and_then(|line| line.split_whitespace().nth(1)?.parse().ok());
        number.unwrap_or_else(|| panic!("{name} in {status}"))
    }

    pub(crate) fn open_files(&self) -> usize {
        std::fs::read_dir(format!("/proc/{}/fd", self.pid())).expect("it runs").count()
    }
}

impl Host {
    /// Overrides settings. They replace those of the last call.
    pub(crate) fn reload(&self, settings: &serde_json::Value) {
        std::fs::write(self.dir.path("etc/2.json"), settings.to_string()).expect("the directory is writable");
        self.agent.signal("HUP");
    }

    /// Kills the agent, and starts one for which the kernel has another boot ID.
    pub(crate) fn reboot(&mut self) {
        let id = self.dir.path("boot_id");
        std::fs::write(&id, "00000000-0000-4000-8000-000000000001\n").expect("the directory is writable");
        let mut command = Command::new("unshare");
        let script = r#"mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@""#;
        command.args(["--mount", "sh", "-c", script]).arg(id);
        command.args([Program::Villein.path(), "agent", &self.runtime.flag()]);
        self.replace("KILL", command);
    }
}
