//! A Villein agent returns to Serf agents after a partition.

use crate::harness::namespaces::{Hosts, can_create_namespaces};
use crate::harness::{has_serf, members};
use crate::support::{Program, count, wait_until};

/// A Serf agent believes a *dead* message at once.
#[test]
fn returning_agent_makes_serf_report_no_reachable_member() {
    if !has_serf() || !can_create_namespaces() {
        return;
    }
    let hosts = Hosts::new("returning");
    let flags = ["-retry-join=10.60.0.1", "-retry-interval=1s"];
    let majority =
        [("host", "10.60.0.1"), ("node1", "10.60.0.11"), ("node2", "10.60.0.12")].map(|(host, ip)| {
            let bind = format!("-bind={ip}");
            hosts.start(host, Program::Serf.into(), &[&flags[..], &[&bind]].concat())
        });
    let edge = hosts.agent("node3", &[&flags[..], &["-bind=10.60.0.13"]].concat());
    let wait_for_all = || {
        for host in ["host", "node1", "node2", "node3"] {
            let alive = || members(&hosts.run(host, &["members", "-status=alive"]).stdout);
            wait_until(&format!("{host} sees all"), || alive().len() == 4, || format!("{:?}", alive()));
        }
    };
    wait_for_all();

    // The link stays up, so the agent learns of the partition only from silence. Without ARP, its first packet after the
    // return arrives at once.
    let pin = "ip -4 neigh | while read ip _ dev _ mac _; do ip neigh replace $ip dev $dev lladdr $mac nud permanent; done";
    hosts.shell("node3", pin);
    hosts.shell("host", "ip link set port2 nomaster");
    edge.wait_for("EventMemberFailed");
    hosts.shell("host", "ip link set port2 master br0");
    wait_for_all();

    for serf in &majority {
        let output = serf.output();
        assert_eq!(
            count(&output, "EventMemberFailed"),
            count(&output, "EventMemberFailed: node3"),
            "{output}"
        );
    }
}
