//! Hosts whose addresses change, in a cluster with a Serf agent. A host is a network namespace.

use crate::harness::has_serf;
use crate::harness::namespaces::{Hosts, can_create_namespaces};
use crate::support::{Agent, Kind, Runtime, TempDir, wait_until};

const SMOL: Kind = Kind::Villein(Runtime::Smol);

/// The hosts that stay where they are: two of Villein, and one of Serf.
const VILLEIN_HOSTS: [&str; 2] = ["host", "node1"];
const SERFS: &str = "node3";

/// Members when the second guest has this address.
fn all(moved: &str) -> [String; 4] {
    [
        "host 10.60.0.1:7946 alive".to_owned(),
        "node1 10.60.0.11:7946 alive".to_owned(),
        format!("node2 {moved}:7946 alive"),
        "node3 10.60.0.13:7946 alive".to_owned(),
    ]
}

fn wait_for(hosts: &Hosts, watchers: &[&str], moved: &str) {
    let expected = all(moved);
    let expected: Vec<&str> = expected.iter().map(String::as_str).collect();
    for host in watchers {
        hosts.wait_for_members(host, &expected);
    }
}

/// Agents on all hosts that stay.
fn settle(hosts: &Hosts) -> Vec<Agent> {
    let first = hosts.start("node1", SMOL, &["-iface=eth0"]);
    let host = hosts.start("host", SMOL, &["-iface=br0", "-join=10.60.0.11", "-node=host"]);
    let serf = hosts.start(SERFS, Kind::Serf, &["-iface=eth0", "-join=10.60.0.11"]);
    vec![first, host, serf]
}

fn change_address(hosts: &Hosts, from: &str, to: &str) {
    hosts.shell("node2", &format!("ip addr del {from}/24 dev eth0 && ip addr add {to}/24 dev eth0"));
}

#[test]
fn crashed_host_rejoins_at_a_new_address() {
    if !can_create_namespaces() || !has_serf() {
        return;
    }
    let hosts = Hosts::new("moves");
    let _agents = settle(&hosts);
    let args = ["-iface=eth0", "-join=10.60.0.11"];
    let mut moving = hosts.start("node2", SMOL, &args);
    wait_for(&hosts, &[VILLEIN_HOSTS[0], VILLEIN_HOSTS[1], "node2", SERFS], "10.60.0.12");

    // At once, while the others still take the old address for alive.
    moving.signal("KILL");
    moving.wait();
    change_address(&hosts, "10.60.0.12", "10.60.0.22");
    moving = hosts.start("node2", SMOL, &args);
    wait_for(&hosts, &[VILLEIN_HOSTS[0], VILLEIN_HOSTS[1], "node2"], "10.60.0.22");
    wait_for(&hosts, &[SERFS], "10.60.0.22");

    // After all have noticed.
    moving.signal("KILL");
    moving.wait();
    let failed = all("10.60.0.22").map(|row| row.replace("22:7946 alive", "22:7946 failed"));
    let failed: Vec<&str> = failed.iter().map(String::as_str).collect();
    for host in [VILLEIN_HOSTS[0], VILLEIN_HOSTS[1], SERFS] {
        hosts.wait_for_members(host, &failed);
    }
    change_address(&hosts, "10.60.0.22", "10.60.0.32");
    moving = hosts.start("node2", SMOL, &args);
    wait_for(&hosts, &[VILLEIN_HOSTS[0], VILLEIN_HOSTS[1], "node2"], "10.60.0.32");
    wait_for(&hosts, &[SERFS], "10.60.0.32");
    assert!(!moving.has_ended(), "{}", moving.output());
    assert!(!moving.output().contains("Node name conflicts"), "{}", moving.output());
}

/// An agent that listens on all addresses follows its host. One that is bound to the address says what to do.
#[test]
fn running_agent_follows_an_address_change() {
    if !can_create_namespaces() || !has_serf() {
        return;
    }
    let hosts = Hosts::new("renumbered");
    let _agents = settle(&hosts);
    let moving = hosts.start("node2", SMOL, &["-join=10.60.0.11"]);
    wait_for(&hosts, &[VILLEIN_HOSTS[0], VILLEIN_HOSTS[1], "node2", SERFS], "10.60.0.12");
    change_address(&hosts, "10.60.0.12", "10.60.0.42");
    moving.wait_for(
        "[INFO] agent: this host's address changed from 10.60.0.12 to 10.60.0.42; notifying the cluster",
    );
    wait_for(&hosts, &[VILLEIN_HOSTS[0], VILLEIN_HOSTS[1], "node2", SERFS], "10.60.0.42");
    drop(moving);

    let bound = hosts.start("node2", SMOL, &["-iface=eth0", "-join=10.60.0.11"]);
    change_address(&hosts, "10.60.0.42", "10.60.0.52");
    bound.wait_for("[WARN] agent: this host no longer has its advertised address 10.60.0.42");
    bound.wait_for("after you have corrected any 'bind' or 'advertise' that names the address");
}

/// The cable of one host is pulled, while the others live on.
#[test]
fn partitioned_agent_reports_it() {
    if !can_create_namespaces() || !has_serf() {
        return;
    }
    let hosts = Hosts::new("cable");
    let dir = TempDir::new("cable");
    let _agents = settle(&hosts);
    let script =
        |name: &str| dir.script(name, &format!("echo $SERF_EVENT >> {}", dir.path("said").display()));
    let handler = format!("-event-handler=cut-off,reconnected={}", script("contact.sh"));
    let agent = hosts.start("node2", SMOL, &["-join=10.60.0.11", "-http-addr=127.0.0.1:7380", &handler]);
    wait_for(&hosts, &[VILLEIN_HOSTS[0], VILLEIN_HOSTS[1], "node2", SERFS], "10.60.0.12");
    hosts.shell("host", "ip link set port1 down");
    agent.wait_for("[WARN] agent: this agent appears to be ");
    let info = hosts.run("node2", &["info"]);
    assert!(info.stdout.contains("doubt:\n\treason = this agent appears to be "), "{info:?}");
    hosts.shell(
        "node2",
        "curl -s http://127.0.0.1:7380/readyz | grep -q '^ready, but this agent appears to be '",
    );
    hosts.shell("host", "ip link set port1 up");
    agent.wait_for("[INFO] agent: this agent has reconnected to its cluster");
    let said = || dir.read("said");
    wait_until("both events are handled", || said() == "cut-off\nreconnected\n", said);
    wait_for(&hosts, &[VILLEIN_HOSTS[0], VILLEIN_HOSTS[1], "node2", SERFS], "10.60.0.12");
}
