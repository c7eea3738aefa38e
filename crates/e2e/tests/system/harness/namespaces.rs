//! Network namespaces: a single one with loopback, and hosts on a bridge.

use super::{available, exists, members};
use crate::support::{Agent, Kind, Printed, Program, Runtime, run, wait_until};
use nix::sched::{CloneFlags, setns};
use std::fs::File;
use std::process::Command;
use std::{panic, thread};

/// A network namespace with nothing but its loopback addresses. It is gone after the test.
pub(crate) struct Net(String);

impl Net {
    pub(crate) fn new(test: &str) -> Net {
        let net = Net(format!("villein-{}-{test}", std::process::id()));
        ip(&["netns", "add", &net.0]);
        ip(&["-n", &net.0, "link", "set", "lo", "up"]);
        net
    }

    pub(crate) fn command(&self, program: &str) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.0, program]);
        command
    }

    pub(crate) fn agent(&self, name: &str, address: &str, args: &[&str]) -> Agent {
        let kind = Kind::from(Runtime::Smol);
        let mut command = self.command(Program::Villein.path());
        command.args(["agent", &format!("-node={name}"), &format!("-bind={address}")]);
        command.arg(format!("-rpc-addr={address}:7373")).args(args);
        Agent::start(kind, command, &format!("{address}:7373"))
    }

    pub(crate) fn client(&self, agent: &Agent, args: &[&str]) -> Printed {
        run(self
            .command(Program::Villein.path())
            .args(&args[..1])
            .arg(format!("-rpc-addr={}", agent.rpc))
            .args(&args[1..]))
    }
}

impl Drop for Net {
    fn drop(&mut self) {
        let _ = Command::new("ip").args(["netns", "delete", &self.0]).status();
    }
}

pub(crate) fn can_run(programs: &[(&str, &str)]) -> bool {
    let missing = programs.iter().any(|(program, package)| {
        !available(&format!("`{program}` (Debian's package `{package}`)"), exists(program))
    });
    !missing && can_create_namespaces()
}

/// A host is a network namespace; its name is set in a name space of its own when an agent starts.
pub(crate) struct Hosts {
    prefix: String,
}

pub(crate) const GUESTS: [&str; 3] = ["node1", "node2", "node3"];

/// What the agent of a host runs on.
fn runtime(host: &str) -> Runtime {
    match host {
        "node1" | "node3" => Runtime::Smol,
        _ => Runtime::Glommio.or_smol(),
    }
}

pub(crate) fn ip(args: &[&str]) {
    let printed = run(Command::new("ip").args(args));
    assert_eq!(printed.status, Some(0), "ip {}: {}", args.join(" "), printed.stderr);
}

/// Network namespaces need root and `ip`; both are said when absent.
pub(crate) fn can_create_namespaces() -> bool {
    let root = run(Command::new("id").arg("-u")).stdout.trim() == "0";
    available("root (for network namespaces)", root)
        && available("`ip` (Debian's package `iproute2`)", exists("ip"))
        && available("`unshare` (Debian's package `util-linux`)", exists("unshare"))
}

impl Hosts {
    /// `host` with the bridge br0 (10.60.0.1), and three guests whose eth0 (10.60.0.11 …) is on it.
    pub(crate) fn new(test: &str) -> Hosts {
        let hosts = Hosts { prefix: format!("villein-{}-{test}", std::process::id()) };
        let bridge = hosts.namespace("host");
        ip(&["netns", "add", &bridge]);
        ip(&["-n", &bridge, "link", "set", "lo", "up"]);
        ip(&["-n", &bridge, "link", "add", "br0", "type", "bridge"]);
        ip(&["-n", &bridge, "addr", "add", "10.60.0.1/24", "dev", "br0"]);
        ip(&["-n", &bridge, "link", "set", "br0", "up"]);
        for (index, guest) in GUESTS.iter().enumerate() {
            let namespace = hosts.namespace(guest);
            ip(&["netns", "add", &namespace]);
            ip(&["-n", &namespace, "link", "set", "lo", "up"]);
            let port = format!("port{index}");
            ip(&[
                "-n", &bridge, "link", "add", &port, "type", "veth", "peer", "name", "eth0", "netns",
                &namespace,
            ]);
            ip(&["-n", &bridge, "link", "set", &port, "master", "br0", "up"]);
            let address = format!("10.60.0.{}/24", 11 + index);
            ip(&["-n", &namespace, "addr", "add", &address, "dev", "eth0"]);
            ip(&["-n", &namespace, "link", "set", "eth0", "up"]);
        }
        // The second guest has no IPv6 at all, the third none on its interface.
        let setting = "/proc/sys/net/ipv6/conf/";
        hosts.shell("node2", &format!("test ! -d {setting} || echo 1 > {setting}all/disable_ipv6"));
        hosts.shell("node3", &format!("test ! -d {setting} || echo 1 > {setting}eth0/disable_ipv6"));
        hosts
    }

    pub(crate) fn namespace(&self, host: &str) -> String {
        format!("{}-{host}", self.prefix)
    }

    pub(crate) fn command(&self, host: &str, program: &str) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.namespace(host), program]);
        command
    }

    /// Runs a function on a host. Its sockets, threads and processes are in that host's namespace.
    pub(crate) fn inside<T: Send>(&self, host: &str, function: impl FnOnce() -> T + Send) -> T {
        let namespace = File::open(format!("/run/netns/{}", self.namespace(host))).expect("the host exists");
        let enter = || {
            setns(namespace, CloneFlags::CLONE_NEWNET).expect("root may enter a namespace");
            function()
        };
        thread::scope(|scope| scope.spawn(enter).join()).unwrap_or_else(|cause| panic::resume_unwind(cause))
    }

    pub(crate) fn shell(&self, host: &str, script: &str) {
        let printed = run(self.command(host, "sh").args(["-c", script]));
        assert_eq!(printed.status, Some(0), "{script} on {host}: {}", printed.stderr);
    }

    /// Starts an agent on a host whose host name is its own.
    pub(crate) fn agent(&self, host: &str, args: &[&str]) -> Agent {
        self.start(host, Kind::from(runtime(host)), args)
    }

    /// Starts an agent of this kind.
    pub(crate) fn start(&self, host: &str, kind: Kind, args: &[&str]) -> Agent {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.namespace(host), "unshare", "--uts", "sh", "-c"]);
        command.arg("echo \"$0\" > /proc/sys/kernel/hostname && exec \"$@\"");
        let agent = kind.command();
        command.arg(host).arg(agent.get_program()).args(agent.get_args()).args(args);
        Agent::start(kind, command, "127.0.0.1:7373")
    }

    /// Runs a client command on a host.
    pub(crate) fn run(&self, host: &str, args: &[&str]) -> Printed {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.namespace(host), Program::Villein.path()]).args(args);
        run(&mut command)
    }

    pub(crate) fn wait_for_members(&self, host: &str, expected: &[&str]) {
        let seen = || members(&self.run(host, &["members"]).stdout);
        wait_until(&format!("{host} sees {expected:?}"), || seen() == expected, || format!("{:?}", seen()));
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        for host in GUESTS.iter().chain(&["host"]) {
            // A host that was never made cannot be deleted, and need not be.
            let _ = run(Command::new("ip").args(["netns", "del", &self.namespace(host)]));
        }
    }
}
