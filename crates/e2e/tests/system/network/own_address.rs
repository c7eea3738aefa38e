//! The address that an agent chooses, when tunnels come up late and duties add addresses and routes.

use crate::harness::namespaces::{Hosts, can_create_namespaces};
use crate::support::{Agent, Kind, Runtime, Spawned, TempDir, wait_until};
use std::process::Command;

/// Gives a host a second network. Its `eth0` then stands for a tunnel.
const LAN: &str = "ip link add lan up type veth peer name router && ip link set router up && ip addr add 192.168.7.9/24 dev lan";
const DEFAULT_ROUTE: &str = "ip route add default via 192.168.7.1 metric 100";
const BOTH: [&str; 2] = ["node1 10.60.0.11:7946 alive", "node2 10.60.0.12:7946 alive"];

fn start(hosts: &Hosts, host: &str, args: &[&str]) -> Agent {
    hosts.start(host, Kind::Villein(Runtime::Smol), args)
}

/// Renews an address on `node2` as a guard does, but more often.
fn hold(hosts: &Hosts, address: &str) -> Spawned {
    let renew = format!("ip addr replace {address} valid_lft 10 preferred_lft 0");
    hosts.shell("node2", &renew);
    let script = format!("while {renew}; do sleep 0.1; done");
    Spawned::of(Command::new("ip").args(["netns", "exec", &hosts.namespace("node2"), "sh", "-c", &script]))
}

#[test]
fn late_tunnel_is_followed_and_kept() {
    if !can_create_namespaces() {
        return;
    }
    let (hosts, dir) = (Hosts::new("late-tunnel"), TempDir::new("late-tunnel"));
    let _seed = start(&hosts, "node1", &[]);
    hosts.shell("node2", &format!("{LAN} && {DEFAULT_ROUTE} && ip addr flush dev eth0"));
    let snapshot = format!("-snapshot={}", dir.path("snapshot").display());
    // The second run knows its cluster only from the snapshot.
    for join in ["-retry-join=10.60.0.11", "-rejoin"] {
        let mut agent = start(&hosts, "node2", &["-bind=private", "-retry-interval=1s", &snapshot, join]);
        hosts.shell("node2", "ip addr add 10.60.0.12/24 dev eth0");
        agent.wait_for("address changed from 192.168.7.9 to 10.60.0.12");
        for host in ["node1", "node2"] {
            hosts.wait_for_members(host, &BOTH);
        }
        wait_until("the seed is stored", || dir.read("snapshot").contains("node1"), || dir.read("snapshot"));
        hosts.shell("node2", "ip addr flush dev eth0");
        agent.wait_for("no longer has its advertised address 10.60.0.12");
        agent.signal("KILL");
        agent.wait();
    }
}

#[test]
fn wildcard_bind_follows_a_late_default_route() {
    if !can_create_namespaces() {
        return;
    }
    let hosts = Hosts::new("late-route");
    hosts.shell("node2", &format!("{LAN} && {DEFAULT_ROUTE}"));
    let agent = start(&hosts, "node2", &["-retry-join=10.70.0.1"]);
    hosts.shell("node2", "ip route add default via 10.60.0.1");
    agent.wait_for("address changed from 192.168.7.9 to 10.60.0.12");
}

#[test]
fn floating_address_is_never_advertised() {
    if !can_create_namespaces() {
        return;
    }
    let hosts = Hosts::new("floating-own");
    // The floating address is the older one, so the kernel sends from it.
    hosts.shell("node2", "ip addr flush dev eth0");
    let _guard = hold(&hosts, "10.60.0.100/24 dev eth0");
    hosts.shell("node2", "ip addr add 10.60.0.12/24 dev eth0");
    for flag in ["-iface=eth0", "-bind=0.0.0.0"] {
        let _agent = start(&hosts, "node2", &[flag]);
        hosts.wait_for_members("node2", &BOTH[1..]);
    }
    hosts.shell("node2", &format!("{LAN} && {DEFAULT_ROUTE}"));
    let agent = start(&hosts, "node2", &["-bind=private", "-retry-join=10.60.0.11"]);
    hosts.wait_for_members("node2", &BOTH[1..]);
    hosts.shell("node2", "ip addr del 10.60.0.12/24 dev eth0");
    agent.wait_for("no longer has its advertised address 10.60.0.12");
    hosts.shell("node2", "ip addr add 10.60.0.42/24 dev eth0");
    agent.wait_for("address changed from 10.60.0.12 to 10.60.0.42");
}

#[test]
fn routes_of_a_duty_do_not_select_the_interface() {
    if !can_create_namespaces() {
        return;
    }
    let hosts = Hosts::new("duty-routes");
    hosts.shell("node2", &format!("{LAN} && ip route add default via 10.60.0.1 metric 100"));
    let _guard = hold(&hosts, "192.168.7.100/24 dev lan");
    for route in ["default via 192.168.7.1 proto 86", "10.70.0.0/16 via 192.168.7.1 src 192.168.7.100"] {
        hosts.shell("node2", &format!("ip route add {route}"));
        let _agent = start(&hosts, "node2", &["-bind=private", "-retry-join=10.70.0.1"]);
        hosts.wait_for_members("node2", &BOTH[1..]);
    }
}
