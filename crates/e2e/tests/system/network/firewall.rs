//! `join` behind a firewall names the protocol and the port.

use crate::harness::namespaces::{Hosts, can_run};
use crate::support::{Program, TempDir, run};

const JOINED: &str = "Successfully joined cluster by contacting 1 nodes.\n";

#[test]
fn join_names_what_the_firewall_blocks_and_keeps_its_result() {
    if !can_run(&[("iptables", "iptables")]) {
        return;
    }
    let hosts = Hosts::new("firewall");
    let _agents = [("node1", "-bind=10.60.0.11"), ("node3", "-bind=10.60.0.13")]
        .map(|(host, bind)| hosts.agent(host, &[bind]));
    let with_rule = |host: &str, rule: &str, program: &str| {
        hosts.shell(host, &format!("iptables -A INPUT --protocol {rule}"));
        let printed = run(hosts.command("node3", program).args(["join", "10.60.0.11"]));
        hosts.shell(host, "iptables -F INPUT");
        printed
    };
    let villein = Program::Villein.path();

    // This is what firewalld does by default.
    let failed = with_rule("node1", "tcp --dport 7946 -j REJECT --reject-with icmp-host-prohibited", villein);
    assert!(failed.status == Some(1) && failed.stdout.starts_with("Error joining the cluster"), "{failed:?}");
    assert!(failed.stderr.contains("TCP port 7946 of 10.60.0.11 does not answer"), "{failed:?}");

    for (host, rule, remedy) in [
        ("node1", "udp --dport 7946 -j DROP", "allow UDP to 10.60.0.11 port 7946"),
        ("node3", "udp --dport 7946 -j DROP", "allow UDP to 10.60.0.13 port 7946"),
        ("node3", "tcp --dport 7946 -j DROP", "allow TCP to 10.60.0.13 port 7946"),
    ] {
        let printed = with_rule(host, rule, villein);
        assert_eq!((printed.status, &*printed.stdout), (Some(0), JOINED), "{rule} on {host}");
        assert!(printed.stderr.contains(remedy), "{rule} on {host}: {printed:?}");
    }

    let dir = TempDir::new("firewall");
    let serf = dir.path("serf");
    std::os::unix::fs::symlink(villein, &serf).expect("the directory is writable");
    let as_serf = with_rule("node1", "udp --dport 7946 -j DROP", &serf.display().to_string());
    let open = hosts.run("node3", &["join", "10.60.0.11"]);
    for printed in [as_serf, open] {
        assert_eq!((printed.status, &*printed.stdout, &*printed.stderr), (Some(0), JOINED, ""));
    }
}
