//! Two hosts that offer a duty, with a second network for its addresses. Their neighbour is the only voter.

use super::namespaces::{Hosts, can_create_namespaces};
use crate::support::{Agent, Printed, Program, Spawned, TempDir, parent, run, wait_until};
use nix::unistd::Pid;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::process::Command;

pub(crate) const FIRST: &str = "node1";
pub(crate) const SECOND: &str = "node2";
pub(crate) const NEIGHBOUR: &str = "host";

pub(crate) const V4: &str = "10.61.0.100";
pub(crate) const V6: &str = "fd61::100";

pub(crate) const HOLD_ADDRESS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../dist/hold-address");

pub(crate) struct Gateways {
    agents: BTreeMap<&'static str, Agent>,
    _monitor: Spawned,
    /// The value of `lease_voters`.
    pub(crate) voters: Vec<&'static str>,
    pub(crate) hosts: Hosts,
    /// The working directory of all agents. Its `bin` is their whole `PATH`, and is empty.
    pub(crate) dir: TempDir,
}

impl Gateways {
    /// Makes the hosts, without agents. `eth1` is on 10.61.0.0/24 and `fd61::/64`, where the neighbour has the address 1.
    pub(crate) fn new(test: &str) -> Option<Gateways> {
        let hosts = can_create_namespaces().then(|| Hosts::new(test))?;
        let dir = TempDir::new(test);
        fs::create_dir(dir.path("bin")).expect("the directory is writable");
        let mut monitor = hosts.command(NEIGHBOUR, "ip");
        monitor.args(["-oneline", "monitor", "address", "all-nsid"]);
        monitor.stdout(File::create(dir.path("events")).expect("the directory is writable"));
        let site = Gateways {
            agents: BTreeMap::new(),
            voters: vec![NEIGHBOUR],
            _monitor: Spawned::of(&mut monitor),
            hosts,
            dir,
        };
        site.ip(NEIGHBOUR, "link add br1 up address 02:00:00:00:00:01 type bridge mcast_snooping 0");
        site.ip(NEIGHBOUR, "address add 10.61.0.1/24 dev br1");
        site.ip(NEIGHBOUR, "address add fd61::1/64 dev br1 nodad");
        site.plug(FIRST);
        site.plug(SECOND);
        Some(site)
    }

    /// Makes the hosts, and lets [`FIRST`] lead this duty.
    pub(crate) fn with_duty(test: &str, duty: &Value) -> Option<Gateways> {
        let mut site = Gateways::new(test)?;
        site.elect(Program::Villein.path(), duty);
        Some(site)
    }

    /// Starts all agents, so that [`FIRST`] leads with this binary and [`SECOND`] stands by.
    pub(crate) fn elect(&mut self, binary: &str, duty: &Value) {
        self.start(NEIGHBOUR, Program::Villein.path(), None);
        self.start(FIRST, binary, Some(duty));
        self.wait_for_output(FIRST, "info", "held, lease");
        self.start(SECOND, Program::Villein.path(), Some(duty));
        self.wait_for_standby(SECOND);
    }

    /// Creates a host's `eth1`. The neighbour's end of the cable is named after the host.
    pub(crate) fn plug(&self, host: &str) {
        let (number, namespace) = (number(host), self.hosts.namespace(host));
        let peer = format!("name eth1 address {} netns {namespace}", mac(host));
        self.ip(NEIGHBOUR, &format!("link add {host} up master br1 type veth peer {peer}"));
        self.hosts.shell(host, "echo 0 > /proc/sys/net/ipv6/conf/eth1/disable_ipv6");
        self.ip(host, &format!("address add 10.61.0.{number}/24 dev eth1"));
        self.ip(host, &format!("address add fd61::{number}/64 dev eth1 nodad"));
        self.ip(host, "link set eth1 up");
    }

    /// Starts or restarts an agent.
    pub(crate) fn start(&mut self, host: &'static str, binary: &str, duty: Option<&Value>) {
        self.configure(host, duty);
        if let Some(mut agent) = self.agents.remove(host) {
            agent.signal("TERM");
            agent.wait();
        }
        let mut command = self.hosts.command(host, "env");
        command.arg(format!("PATH={}", self.dir.path("bin").display())).current_dir(self.dir.root());
        command.args([binary, "agent", &format!("-config-file={host}.json")]);
        let agent = Agent::spawn(command, host);
        agent.wait_for("agent: Serf agent starting");
        self.agents.insert(host, agent);
    }

    pub(crate) fn reload(&self, host: &str, duty: Option<&Value>) {
        self.configure(host, duty);
        self.agents[host].signal("HUP");
    }

    pub(crate) fn configure(&self, host: &str, duty: Option<&Value>) {
        let run_dir = self.dir.path(&format!("{host}.run"));
        fs::create_dir_all(&run_dir).expect("the directory is writable");
        let settings = json!({
            "node_name": host, "bind": format!("10.60.0.{}", number(host)), "retry_join": ["10.60.0.1"],
            "retry_interval": "1s", "snapshot_path": self.dir.path(&format!("{host}.snapshot")), "run_dir": run_dir,
            "lease_voters": self.voters, "duties": duty.as_slice(),
        });
        self.write(&format!("{host}.json"), &settings.to_string());
    }

    pub(crate) fn write(&self, file: &str, text: &str) {
        fs::write(self.dir.path(file), text).expect("the directory is writable");
    }

    #[track_caller]
    pub(crate) fn ip(&self, host: &str, args: &str) -> String {
        let printed = run(Command::new("ip").args(["-n", &self.hosts.namespace(host)]).args(args.split(' ')));
        assert_eq!(printed.status, Some(0), "ip {args} on {host}: {}", printed.stderr);
        printed.stdout
    }

    pub(crate) fn villein(&self, host: &str, args: &str) -> Printed {
        self.hosts.run(host, &args.split(' ').collect::<Vec<_>>())
    }

    pub(crate) fn wait_for_output(&self, host: &str, args: &str, text: &str) {
        let output = || self.villein(host, args).stdout;
        wait_until(&format!("{args} on {host} prints {text:?}"), || output().contains(text), output);
    }

    pub(crate) fn wait_for_standby(&self, host: &str) {
        self.wait_for_output(NEIGHBOUR, "duties", &format!("waiting: {host}"));
    }

    /// The line of `info` with the fencing token of the lease that this host holds, once it does.
    pub(crate) fn lease(&self, host: &str) -> String {
        self.wait_for_output(host, "info", "held, lease");
        self.villein(host, "info").stdout.lines().filter(|line| line.contains("held, lease")).collect()
    }

    pub(crate) fn has(&self, host: &str, address: &str) -> bool {
        self.ip(host, "-oneline address").contains(&format!(" {address}/"))
    }

    pub(crate) fn wait_for_address(&self, host: &str, address: &str) {
        let status = || self.villein(NEIGHBOUR, "status").stdout;
        wait_until(&format!("{host} has {address}"), || self.has(host, address), status);
    }

    /// Waits for the changes of an address, in the kernel's order. `+1 -1 +2` is a move from [`FIRST`] to [`SECOND`]
    /// without a moment on both.
    #[track_caller]
    pub(crate) fn expect_history(&self, address: &str, expected: &str) {
        let history = || self.history(address);
        let state = || format!("{}\n{}", history(), self.villein(NEIGHBOUR, "status").stdout);
        wait_until(&format!("{address}: {expected}"), || history().len() >= expected.len(), state);
        assert_eq!(history(), expected, "{address}");
    }

    pub(crate) fn history(&self, address: &str) -> String {
        let (events, mut has_it, mut changes) = (self.dir.read("events"), [false; 2], Vec::new());
        for line in events.lines().filter(|line| line.contains(&format!(" {address}/"))) {
            // Namespaces are numbered in the order in which they were connected.
            let Some(host) = (0..2).find(|id| line.starts_with(&format!("[nsid {id}]"))) else { continue };
            let is_added = !line.contains("]Deleted");
            if std::mem::replace(&mut has_it[host], is_added) != is_added {
                changes.push(format!("{}{}", if is_added { '+' } else { '-' }, host + 1));
            }
        }
        changes.join(" ")
    }

    /// Waits until the lifetime of [`V4`] has been renewed some more times.
    pub(crate) fn wait_for_renewals(&self) {
        let events = || self.dir.read("events").matches(V4).count();
        let enough = events() + 4;
        wait_until("the address is renewed", || events() >= enough, || self.history(V4));
    }

    /// All processes on a host.
    pub(crate) fn processes(&self, host: &str) -> Vec<Pid> {
        let listed = run(Command::new("ip").args(["netns", "pids", &self.hosts.namespace(host)])).stdout;
        listed.lines().filter_map(|pid| pid.parse().ok()).map(Pid::from_raw).collect()
    }

    /// Sends a signal to all processes on a host.
    pub(crate) fn signal_all(&self, host: &str, signal: nix::sys::signal::Signal) {
        for pid in self.processes(host) {
            // A command may have exited meanwhile.
            let _ = nix::sys::signal::kill(pid, signal);
        }
    }

    /// The guard of a host's duty, and the process that cleans up after it.
    pub(crate) fn guard_and_front(&self, host: &str) -> [Pid; 2] {
        let all = self.processes(host);
        let child_of =
            |pid| *all.iter().find(|child| parent(**child) == Some(pid)).expect("the duty has a guard");
        let front = child_of(Pid::from_raw(self.agents[host].pid().cast_signed()));
        [child_of(front), front]
    }
}

impl Drop for Gateways {
    /// Guards outlive their agents, and a failed test may leave them frozen.
    fn drop(&mut self) {
        self.agents.clear();
        for pid in [FIRST, SECOND].into_iter().flat_map(|host| self.processes(host)) {
            let _ = nix::sys::signal::kill(pid, nix::sys::signal::SIGKILL);
        }
    }
}

/// The hardware address of a host's `eth1`.
pub(crate) fn mac(host: &str) -> String {
    format!("02:00:00:00:00:{:02}", number(host))
}

/// The duty for [`V4`] that the examples of release 0.4.0 had.
pub(crate) fn hold_address_duty() -> Value {
    let hold = |option: &str| format!("exec {HOLD_ADDRESS} {option} {V4} eth1");
    json!({"name": "gateway", "run": hold(""), "check": hold("-check"), "stop": hold("-stop")})
}

fn number(host: &str) -> u8 {
    match host {
        FIRST => 11,
        SECOND => 12,
        _ => 1,
    }
}
