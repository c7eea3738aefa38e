//! Hosts on one machine that can be switched off, partitioned and frozen, each with an agent that is started again when it ends.
//!
//! A host is a process with its own network and its own process numbers; what runs on it ends with that process. All hosts
//! are on two bridges, and this program is there too.

use crate::network::Network;
use crate::process;
use crate::timeline::Timeline;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs::{self, File};
use std::io::Write;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};

/// Brings the networks of a host up, and starts a server that greets its clients and each program that has a configuration.
///
/// - A killed agent is started again after the longest delay of the package's unit: `RestartSec` plus 0.25 s of timer slack.
/// - The service of the stand-in for a service manager works while the file `on` exists.
/// - keepalived is not started while `drained` exists, nor HAProxy while `dead` does.
const BOOT: &str = r#"
read -r _
ip link set lo up && ip address add "10.77.0.$1/24" dev eth0 && ip link set eth0 up &&
    ip address add "10.78.0.$1/24" dev eth1 && ip link set eth1 up || exit 1
"$2" answer &
[ -e haproxy.cfg ] && while :; do haproxy -db -f haproxy.cfg; while sleep 0.1; [ -e dead ]; do :; done; done &
grep -qs '"service"' agent.json &&
    while :; do if [ -e on ]; then touch running; "$2" beat service on; rm -f running; fi; sleep 0.02; done &
[ -e agent.json ] && while :; do "$3" agent -config-file=agent.json >>log 2>&1; [ $? = 137 ] && sleep 0.35; done &
[ -e keepalived.conf ] && while :; do
    while [ -e drained ]; do sleep 0.1; done
    rm -f pid vrrp
    keepalived --dont-fork --vrrp --log-console --no-syslog -f "$PWD/keepalived.conf" -p "$PWD/pid" -r "$PWD/vrrp" >>log 2>&1
    [ $? = 137 ] && sleep 0.35
done &
wait
"#;

/// The interface index of `eth1` is this plus the number of its host, which identifies the host in netlink events.
pub(crate) const FRONT_INDEX: usize = 1000;

/// The name and the text of a configuration file.
pub(crate) type ConfigFile = (&'static str, String);

/// The program that a host runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Villein,
    Keepalived,
}

impl Kind {
    /// The floating address that this program holds.
    pub(crate) fn address(self) -> &'static str {
        if self == Kind::Villein { "10.78.0.100" } else { "10.78.0.101" }
    }

    /// The beginning of the names of its figures.
    pub(crate) fn prefix(self) -> &'static str {
        if self == Kind::Villein { "" } else { "keepalived, " }
    }
}

/// Port of the server that each host has.
pub(crate) const PORT: u16 = 80;

/// A host. It loses its power when this is dropped.
pub(crate) struct Host {
    pub(crate) number: usize,
    dir: PathBuf,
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

/// The two networks and the directory that the hosts share.
pub(crate) struct Site {
    dir: PathBuf,
    pub(crate) timeline: Timeline,
}

impl Site {
    /// Moves this thread to a new site for `work`. The hosts' logs stay in `dir` until the next run.
    pub(crate) fn with(dir: PathBuf, work: impl FnOnce(&Site) -> Result<(), String>) -> Result<(), String> {
        Network::new().is_own()?;
        for (bridge, own) in [("br0", "10.77.0.254/24"), ("br1", "10.78.0.254/24")] {
            ip(&["link", "add", bridge, "address", "02:00:00:00:00:fe", "type", "bridge"])?;
            ip(&["address", "add", own, "dev", bridge])?;
            ip(&["link", "set", bridge, "up"])?;
        }
        let dir = std::path::absolute(dir).map_err(|error| format!("current directory: {error}"))?;
        // There may have been no earlier run.
        let _ = fs::remove_dir_all(&dir);
        let site = Site { dir, timeline: Timeline::start().map_err(|error| format!("ip monitor: {error}"))? };
        work(&site).map_err(|why| format!("{why}; see {}", site.dir.display()))
    }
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
    /// A host without power. `program` is the binary of Villein.
    pub(crate) fn new(
        site: &Site,
        program: &Path,
        number: usize,
        files: &[ConfigFile],
    ) -> Result<Host, String> {
        let dir = site.dir.join(number.to_string());
        fs::create_dir_all(dir.join("run"))
            .and_then(|()| files.iter().try_for_each(|(name, text)| fs::write(dir.join(name), text)))
            .map_err(|error| format!("{}: {error}", dir.display()))?;
        Ok(Host { number, dir, program: program.to_owned(), power: None })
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
        let this = std::env::current_exe()
            .map_err(|error| format!("cannot find the path of this binary: {error}"))?;
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "--", "unshare", "--net", "--pid", "--fork"]);
        command.args([
            "--mount-proc",
            "--kill-child",
            "sh",
            "-c",
            BOOT,
            "sh",
            &(self.number + 1).to_string(),
        ]);
        command.arg(this).arg(&self.program).current_dir(&self.dir);
        command.env("RUNTIME_DIRECTORY", self.file("run")).stdin(Stdio::piped());
        let output = |name| File::create(self.file(name)).map_err(|error| format!("{name}: {error}"));
        command.stdout(output("output")?).stderr(output("errors")?);
        let mut power = command.spawn().map_err(|error| format!("{command:?}: {error}"))?;
        let mut stdin = power.stdin.take().expect("it was asked for");
        let process = power.id().to_string();
        self.power = Some(power);
        wait_for_network(&process)?;
        for (network, index) in [(0, 2), (1, FRONT_INDEX + self.number)] {
            // Neighbours remember the hardware address, which a real host keeps over a boot.
            let (port, hardware) =
                (self.port(network), format!("02:00:00:00:0{network}:{:02x}", self.number + 1));
            // The kernel honours the index of a peer only if both ends have one.
            let port_index = 100 + 2 * self.number + network;
            let peer = format!("name eth{network} index {index} address {hardware} netns {process}");
            let line = format!("link add {port} index {port_index} type veth peer {peer}");
            ip(&line.split(' ').collect::<Vec<_>>())?;
            ip(&["link", "set", &port, "master", &format!("br{network}"), "up"])?;
        }
        stdin.write_all(b"go\n").map_err(|error| format!("host {process}: {error}"))
    }

    /// Takes the power away: everything on the host ends at once.
    pub(crate) fn unplug(&mut self) {
        if let Some(mut power) = self.power.take() {
            // The process may have ended already.
            let _ = power.kill();
            let _ = power.wait();
            for network in [1, 0] {
                // The kernel removes it too, but maybe not before the next boot.
                let _ = ip(&["link", "delete", &self.port(network)]);
            }
        }
    }

    /// Pulls the cable of `eth0` or `eth1`, or plugs it in.
    pub(crate) fn cable(&self, network: usize, is_in: bool) -> Result<(), String> {
        ip(&["link", "set", &self.port(network), if is_in { "up" } else { "down" }])
    }

    /// Stops or resumes forwarding for `eth0`, which keeps its carrier.
    pub(crate) fn partition(&self, begins: bool) -> Result<(), String> {
        let change: &[&str] = if begins { &["nomaster"] } else { &["master", "br0"] };
        run(Command::new("ip").args(["link", "set", &self.port(0)]).args(change))
    }

    /// Creates or removes an empty file, which the host's scripts look for.
    pub(crate) fn mark(&self, name: &str, exists: bool) -> Result<(), String> {
        let file = self.file(name);
        let done = if exists { fs::write(&file, "") } else { fs::remove_file(&file) };
        done.map_err(|error| format!("{}: {error}", file.display()))
    }

    fn port(&self, network: usize) -> String {
        format!("port{}-{network}", self.number)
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

    /// Lets a floating address outlast a freeze.
    pub(crate) fn postpone_expiry(&self, address: &str) -> Result<(), String> {
        let line = format!("address change {address}/24 dev eth1 valid_lft 10 preferred_lft 0");
        self.run_in_network(Path::new("ip"), &line.split(' ').collect::<Vec<_>>())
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
