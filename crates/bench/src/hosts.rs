//! Hosts on one machine that can be switched off, partitioned and frozen, each with an agent that is started again when it ends.
//!
//! A host is a process with its own network and its own process numbers; what runs on it ends with that process. All hosts
//! are on one bridge, and this program is there too.

use crate::process;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs::{self, File};
use std::io::Write;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};

/// Brings the network of a host up, and starts a server that greets its clients.
const HOST: &str = r#"
read -r _
ip link set lo up && ip address add "$1/24" dev eth0 && ip link set eth0 up || exit 1
"$2" answer &
"#;

/// Runs the agent and, if a duty needs it, a stand-in for a service manager, whose service works while the file `on` is there.
/// A killed agent is started again after the longest delay of the package's unit: `RestartSec` plus 0.25 s of timer slack.
const VILLEIN: &str = r#"
grep -q '"service"' configuration &&
    while :; do if [ -e on ]; then touch running; "$2" beat service on; rm -f running; fi; sleep 0.02; done &
while :; do "$3" agent -config-file=configuration </dev/null >>log 2>&1; [ $? = 137 ] && sleep 0.35; done
"#;

/// Runs keepalived in the same way, unless the file `drained` is there.
const KEEPALIVED: &str = r#"
while :; do
    while [ -e drained ]; do sleep 0.1; done
    rm -f run/*
    "$3" --dont-fork --vrrp --log-console --no-syslog -f "$PWD/configuration" -p "$PWD/run/pid" -r "$PWD/run/vrrp" >>log 2>&1
    [ $? = 137 ] && sleep 0.35
done
"#;

/// The program that a host runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Villein,
    Keepalived,
}

/// Port of the server that each host has.
pub(crate) const PORT: u16 = 80;

/// A host. It loses its power when this is dropped.
pub(crate) struct Host {
    number: usize,
    dir: PathBuf,
    kind: Kind,
    program: PathBuf,
    power: Option<Child>,
}

/// Takes connections, greets and closes them: the kernel alone would take them for a program that stands still.
pub(crate) fn answer() -> ExitCode {
    let Ok(listener) = TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT)) else { return ExitCode::FAILURE };
    for mut client in listener.incoming().flatten() {
        // A client that is gone needs no greeting.
        let _ = client.write_all(b"x");
    }
    ExitCode::SUCCESS
}

/// Address of the host with this number.
pub(crate) fn address(number: usize) -> String {
    format!("10.77.0.{}", number + 1)
}

/// Makes the network of the hosts in that of this program.
pub(crate) fn bridge(own: &str) -> Result<(), String> {
    ip(&["link", "add", "br0", "address", "02:00:00:00:00:fe", "type", "bridge"])?;
    ip(&["address", "add", own, "dev", "br0"])?;
    ip(&["link", "set", "br0", "up"])
}

fn ip(words: &[&str]) -> Result<(), String> {
    run(Command::new("ip").args(words))
}

fn run(command: &mut Command) -> Result<(), String> {
    let output = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("{command:?}: {}", String::from_utf8_lossy(&output.stderr).trim_end()))
}

impl Host {
    /// A host without power, whose agent will have this configuration.
    pub(crate) fn new(
        dir: &Path,
        (kind, program): (Kind, &Path),
        number: usize,
        configuration: &str,
    ) -> Result<Host, String> {
        let dir = dir.join(number.to_string());
        fs::create_dir_all(dir.join("run"))
            .and_then(|()| fs::write(dir.join("configuration"), configuration))
            .map_err(|error| format!("{}: {error}", dir.display()))?;
        Ok(Host { number, dir, kind, program: program.to_owned(), power: None })
    }

    /// A file on the disk of this host.
    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Boots the host.
    pub(crate) fn start(&mut self) -> Result<(), String> {
        // Nothing of an earlier run runs, and what lay in memory is gone.
        for name in ["on", "running"] {
            let _ = fs::remove_file(self.file(name));
        }
        for file in fs::read_dir(self.file("run")).into_iter().flatten().flatten() {
            let _ = fs::remove_file(file.path());
        }
        let script = [HOST, if self.kind == Kind::Villein { VILLEIN } else { KEEPALIVED }].concat();
        let this = std::env::current_exe()
            .map_err(|error| format!("cannot find the path of this binary: {error}"))?;
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "--", "unshare", "--net", "--pid", "--fork"]);
        command.args(["--mount-proc", "--kill-child", "sh", "-c", &script, "sh", &address(self.number)]);
        command.arg(this).arg(&self.program).current_dir(&self.dir);
        command.env("RUNTIME_DIRECTORY", self.file("run")).stdin(Stdio::piped());
        let output = |name| File::create(self.file(name)).map_err(|error| format!("{name}: {error}"));
        command.stdout(output("output")?).stderr(output("errors")?);
        let mut power = command.spawn().map_err(|error| format!("{command:?}: {error}"))?;
        let mut stdin = power.stdin.take().expect("it was asked for");
        let process = power.id().to_string();
        self.power = Some(power);
        let port = format!("port{}", self.number);
        wait_for_network(&process)?;
        // Neighbours remember the hardware address, which a real host keeps over a boot.
        let hardware = format!("02:00:00:00:00:{:02x}", self.number + 1);
        ip(&[
            "link", "add", &port, "type", "veth", "peer", "name", "eth0", "address", &hardware, "netns",
            &process,
        ])?;
        ip(&["link", "set", &port, "master", "br0", "up"])?;
        stdin.write_all(b"go\n").map_err(|error| format!("host {process}: {error}"))
    }

    /// Takes the power away: everything on the host ends at once.
    pub(crate) fn unplug(&mut self) {
        if let Some(mut power) = self.power.take() {
            // The process may have ended already.
            let _ = power.kill();
            let _ = power.wait();
            // The kernel removes it too, but maybe not before the next boot.
            let _ = ip(&["link", "delete", &format!("port{}", self.number)]);
        }
    }

    /// Takes the cable out, or puts it back.
    pub(crate) fn cable(&self, is_in: bool) -> Result<(), String> {
        ip(&["link", "set", &format!("port{}", self.number), if is_in { "up" } else { "down" }])
    }

    /// Runs a command of Villein on this host.
    pub(crate) fn villein(&self, words: &[&str]) -> Result<(), String> {
        self.run_in_network(&self.program, words)
    }

    /// Drops 1 % of the packets from other hosts, until the next boot.
    pub(crate) fn lose_one_percent(&self) -> Result<(), String> {
        let rules = "table inet loss { chain received { \
            type filter hook input priority 0; iif eth0 numgen random mod 100 < 1 drop; }; }";
        self.run_in_network(Path::new("nft"), &[rules])
    }

    fn run_in_network(&self, program: &Path, words: &[&str]) -> Result<(), String> {
        let process = self.power.as_ref().map_or(0, Child::id).to_string();
        let mut command = Command::new("nsenter");
        command.args(["--target", &process, "--net"]).arg(program).args(words);
        run(&mut command)
    }

    /// Sends a signal to all processes whose command line has one of these words behind the program; without words, to all
    /// that this host runs.
    pub(crate) fn signal(&self, words: &[&str], signal: Signal) {
        let is_meant = |process: &u32| {
            let line = fs::read(format!("/proc/{process}/cmdline")).unwrap_or_default();
            let word = line.split(|byte| *byte == 0).nth(1).unwrap_or_default();
            words.is_empty() || words.iter().any(|wanted| wanted.as_bytes() == word)
        };
        let own = self.power.as_ref().map_or(0, Child::id);
        for process in process::descendants(own).into_iter().filter(is_meant) {
            // It may have ended meanwhile.
            let _ = kill(Pid::from_raw(process.cast_signed()), signal);
        }
    }

    /// Whether the interface of this host has this address now.
    pub(crate) fn has(&self, address: &str) -> bool {
        let process = self.power.as_ref().map_or(0, Child::id);
        let table = fs::read_to_string(format!("/proc/{process}/net/fib_trie")).unwrap_or_default();
        let mut lines = table.lines().skip_while(|line| !line.ends_with(&format!("-- {address}")));
        lines.nth(1).is_some_and(|line| line.contains("host LOCAL"))
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.unplug();
    }
}

/// Waits until the process has a network of its own.
fn wait_for_network(process: &str) -> Result<(), String> {
    let network = |process: &str| fs::read_link(format!("/proc/{process}/ns/net"));
    let own = network("self").map_err(|error| format!("/proc/self/ns/net: {error}"))?;
    loop {
        match network(process) {
            Ok(other) if other != own => return Ok(()),
            Ok(_) => std::thread::yield_now(),
            Err(error) => return Err(format!("a host failed to start: {error}")),
        }
    }
}
