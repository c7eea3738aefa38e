//! `villein doctor` finds what is wrong with a network that the test has broken: UDP, TCP, one direction, both, only large
//! packets, and a share of them. The log names such a fault without being asked.

use crate::harness::namespaces::{can_create_namespaces, ip};
use crate::harness::{available, exists};
use crate::support::{Agent, Kind, Printed, Program, Runtime, run, wait_until};
use std::process::Command;

/// Three hosts, `host1` to `host3`, on one bridge.
struct Hosts {
    prefix: String,
    agents: Vec<Agent>,
}

impl Hosts {
    fn new(test: &str) -> Hosts {
        let hosts = Hosts { prefix: format!("villein-{}-{test}", std::process::id()), agents: Vec::new() };
        let bridge = hosts.namespace(0);
        ip(&["netns", "add", &bridge]);
        ip(&["-n", &bridge, "link", "add", "br0", "type", "bridge"]);
        ip(&["-n", &bridge, "link", "set", "br0", "up"]);
        for number in 1..=3 {
            let (namespace, port) = (hosts.namespace(number), format!("port{number}"));
            ip(&["netns", "add", &namespace]);
            ip(&["-n", &namespace, "link", "set", "lo", "up"]);
            let peer = ["type", "veth", "peer", "name", "eth0", "netns", &namespace];
            ip(&[&["-n", &bridge, "link", "add", &port][..], &peer].concat());
            ip(&["-n", &bridge, "link", "set", &port, "master", "br0", "up"]);
            ip(&["-n", &namespace, "addr", "add", &format!("10.61.0.{number}/24"), "dev", "eth0"]);
            ip(&["-n", &namespace, "link", "set", "eth0", "up"]);
        }
        hosts
    }

    fn namespace(&self, number: usize) -> String {
        format!("{}-{number}", self.prefix)
    }

    fn command(&self, number: usize, program: &str) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.namespace(number), program]);
        command
    }

    fn start(&mut self, number: usize, args: &[&str]) {
        let kind = Kind::from(Runtime::Smol);
        let mut command = self.command(number, Program::Villein.path());
        command.args(["agent", &format!("-node=host{number}"), &format!("-bind=10.61.0.{number}")]);
        command.arg("-join=10.61.0.1").args(args);
        self.agents.push(Agent::start(kind, command, "127.0.0.1:7373"));
    }

    fn ask(&self, number: usize, args: &[&str]) -> Printed {
        run(self.command(number, Program::Villein.path()).args(args))
    }

    /// Adds a rule to the firewall of a host, or removes it.
    fn rule(&self, change: &str, (number, rule): &(usize, &str)) {
        let changed = run(self.command(*number, "iptables").args([change, "INPUT"]).args(rule.split(' ')));
        assert_eq!(changed.status, Some(0), "{rule}: {}", changed.stderr);
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        self.agents.clear();
        for number in 0..=3 {
            let _ = run(Command::new("ip").args(["netns", "del", &self.namespace(number)]));
        }
    }
}

#[test]
fn network_faults_are_reported_with_direction() {
    if !can_create_namespaces() || !available("`iptables` (Debian's package)", exists("iptables")) {
        return;
    }
    let mut hosts = Hosts::new("faults");
    (1..=3).for_each(|number| hosts.start(number, &[]));
    let seen = || hosts.ask(1, &["members", "-status=alive"]).stdout;
    wait_until("all are there", || seen().lines().count() == 3, seen);
    let well = hosts.ask(1, &["doctor"]);
    assert_eq!((well.stdout.as_str(), well.status), ("Nothing is wrong.\n", Some(0)));

    const UDP: &str = "-p udp -j DROP";
    const TCP: &str = "-p tcp --syn -j DROP";
    const LARGE: &str = "-m length --length 1200:65535 -j DROP";
    let there = |what: &str| (2, format!("-s 10.61.0.1 {what}"));
    let back = |what: &str| (1, format!("-s 10.61.0.2 {what}"));
    for (rules, expected) in [
        (vec![there(UDP)], "UDP from host1 to host2 is blocked, but TCP works."),
        (vec![back(UDP)], "UDP from host2 to host1 is blocked, but TCP works."),
        (vec![there(TCP)], "TCP connections from host1 to host2 fail (no response), but UDP works."),
        (vec![back(TCP)], "TCP connections from host2 to host1 fail (no response), but UDP works."),
        (vec![(2, TCP.to_owned())], "TCP connections from host1 to host2 fail (no response), but UDP works."),
        (vec![there("-j DROP")], "traffic from host1 to host2 is blocked, but the opposite direction works."),
        (vec![back("-j DROP")], "traffic from host2 to host1 is blocked, but the opposite direction works."),
        (
            vec![there("-j DROP"), back("-j DROP")],
            "traffic between host1 and host2 is blocked in both directions;",
        ),
        (vec![there(LARGE)], "large packets from host1 to host2 are dropped, but small ones arrive."),
    ] {
        let rules: Vec<(usize, &str)> = rules.iter().map(|(number, rule)| (*number, &rule[..])).collect();
        for rule in &rules {
            hosts.rule("-A", rule);
        }
        let told = hosts.ask(1, &["doctor", "host2"]);
        for rule in &rules {
            hosts.rule("-D", rule);
        }
        assert!(told.stdout.starts_with(&format!("host2: {expected}")), "{rules:?}: {told:?}");
        assert_eq!((told.stdout.lines().count(), told.status), (1, Some(1)), "{rules:?}: {told:?}");
        assert!(told.stdout.contains("Remedy: "), "{told:?}");
    }
}

#[test]
fn wrong_address_and_dead_agent_are_reported() {
    if !can_create_namespaces() {
        return;
    }
    let mut hosts = Hosts::new("address");
    hosts.start(1, &[]);
    hosts.start(2, &[]);
    hosts.start(3, &["-advertise=10.61.0.99"]);
    let told = || hosts.ask(3, &["doctor", "host1"]).stdout;
    let expected = "host1 receives host3's packets from 10.61.0.3, but host3 advertises 10.61.0.99";
    wait_until("the address is told", || told().contains(expected), told);
    hosts.agents[1].signal("KILL");
    let told = || hosts.ask(1, &["doctor", "host2"]).stdout;
    let expected = "host2: no agent is listening on 10.61.0.2:7946: connection refused.";
    wait_until("the dead agent is told", || told().contains(expected), told);
}

#[test]
fn wrong_port_is_reported_on_both_sides() {
    if !can_create_namespaces() {
        return;
    }
    let mut hosts = Hosts::new("port");
    hosts.start(1, &[]);
    hosts.start(2, &[]);
    hosts.start(3, &["-advertise=10.61.0.3:7999"]);
    for (asked, about, expected) in [
        (
            3,
            "host1",
            "host1 receives host3's packets from 10.61.0.3:7946, but host3 advertises 10.61.0.3:7999.",
        ),
        (
            1,
            "host3",
            "host3: advertises 10.61.0.3:7999, where no agent responds, but sends packets from 10.61.0.3:7946.",
        ),
    ] {
        let told = || hosts.ask(asked, &["doctor", about]).stdout;
        wait_until("the port is told", || told().contains(expected), told);
    }
}

#[test]
fn packet_loss_and_common_cause_are_logged() {
    if !can_create_namespaces() || !available("`iptables` (Debian's package)", exists("iptables")) {
        return;
    }
    let mut hosts = Hosts::new("share");
    (1..=3).for_each(|number| {
        hosts.start(number, &["-event-handler=query:long=head -c 20000 /dev/zero | tr '\\0' x"]);
    });
    let seen = || hosts.ask(1, &["members", "-status=alive"]).stdout;
    wait_until("all are there", || seen().lines().count() == 3, seen);

    let fourth = (2, "-s 10.61.0.1 -p udp -m statistic --mode nth --every 4 --packet 0 -j DROP");
    hosts.rule("-A", &fourth);
    let told = hosts.ask(1, &["doctor", "host2"]);
    hosts.rule("-D", &fourth);
    assert!(told.stdout.contains(" packets from host1 to host2 were lost. Remedy: "), "{told:?}");
    assert_eq!(told.stdout.lines().count(), 1, "{told:?}");

    let log = |number: usize| hosts.agents[number - 1].output();
    let warns = |number, text: &str| {
        let expected = format!("[WARN] agent: {text}");
        wait_until("the log tells it", || log(number).contains(&expected), || log(number));
    };
    // Long answers need a connection to the host that asks.
    let closed = (1, "-s 10.61.0.0/24 -p tcp --syn -j DROP");
    hosts.rule("-A", &closed);
    let told = hosts.ask(1, &["doctor"]);
    let expected = "host1: TCP connections from host2, host3 to host1 fail (no response), but UDP works.";
    assert!(told.stdout.starts_with(expected), "{told:?}");
    assert_eq!(told.stdout.lines().count(), 1, "{told:?}");
    hosts.ask(1, &["query", "-timeout=1s", "long"]);
    warns(2, "TCP connections from host2 to host1 fail (no response), but UDP works.");
    hosts.rule("-D", &closed);

    let one_way = (3, "-s 10.61.0.1 -p udp -j DROP");
    hosts.rule("-A", &one_way);
    warns(1, "UDP from host1 to host3 is blocked, but TCP works.");
}
