//! The network tests of `doctor` and `join` end as soon as enough has arrived. Only a fault waits for a timeout.

use crate::lab::cluster::Cluster;
use crate::voters::{CLIENT, ask_on, cluster, seconds};
use serde_json::json;
use villein_core::time::Duration;
use villein_model::io::Conn;
use villein_rpc::request::Doctor;
use villein_rpc::response::{Finding, FromReply};
use villein_rpc::{Limits, Objects, Request};

fn hosts(count: usize) -> Cluster {
    cluster(&vec![json!({}); count])
}

/// The request of `join`, after it has contacted `n2`.
fn reachability() -> Request {
    Request::Doctor(Doctor { nodes: vec!["n2".into()], only_reachability: true })
}

fn doctor() -> Request {
    Request::Doctor(Doctor::default())
}

fn of_network(findings: &[Finding]) -> Vec<String> {
    let of_network = findings.iter().filter(|finding| finding.code.starts_with(b"network-"));
    of_network.map(|finding| finding.what.to_string()).collect()
}

/// The faults that `n1` finds.
fn faults(cluster: &mut Cluster, request: &Request) -> Vec<String> {
    let findings: Vec<Finding> = ask_on(cluster, (0, CLIENT), request).expect("all may ask");
    of_network(&findings)
}

fn has_answered(cluster: &Cluster) -> bool {
    cluster.hosts[0].written.contains_key(&Conn::Rpc(CLIENT))
}

/// The faults in the answer that `n1` has already given.
#[track_caller]
fn answer(cluster: &mut Cluster) -> Vec<String> {
    let mut objects = Objects::new(Limits::RESPONSE);
    objects.push(&cluster.take(0, CLIENT));
    objects.next_object().expect("it is valid").expect("the agent has answered");
    let body = objects.next_object().expect("it is valid").expect("it has a body");
    of_network(&Vec::<Finding>::from_reply(body).expect("it lists findings"))
}

fn block_udp(cluster: &mut Cluster, from: usize, to: usize) {
    let addr = cluster.hosts[to].addr;
    cluster.hosts[from].unreachable.insert(addr);
}

#[test]
fn reachability_of_an_open_network_is_known_at_once_however_often_it_is_tested() {
    let cluster = &mut hosts(2);
    // These are more tests than an agent runs or remembers at once.
    for _ in 0..300 {
        cluster.request(0, CLIENT, 1, &reachability());
        cluster.pass(Duration::from_millis(1));
        assert_eq!(answer(cluster), [""; 0]);
    }
}

#[test]
fn doctor_of_an_open_network_ends_within_a_quarter_of_a_second() {
    let cluster = &mut hosts(8);
    cluster.request(0, CLIENT, 1, &doctor());
    cluster.pass(Duration::from_millis(250));
    assert_eq!(answer(cluster), [""; 0]);
}

#[test]
fn blocked_protocol_is_named_with_its_direction() {
    for request in [reachability(), doctor()] {
        for (from, to, way) in [(0, 1, "from n1 to n2"), (1, 0, "from n2 to n1")] {
            let cluster = &mut hosts(2);
            block_udp(cluster, from, to);
            assert_eq!(faults(cluster, &request), [format!("UDP {way} is blocked, but TCP works")]);

            let cluster = &mut hosts(2);
            cluster.hosts[to].is_firewalled = true;
            let expected = format!("TCP connections {way} fail (no response), but UDP works");
            assert_eq!(faults(cluster, &request), [expected]);
        }
    }
}

#[test]
fn loss_of_the_first_packets_is_not_taken_for_a_firewall() {
    for (from, to) in [(0, 1), (1, 0)] {
        let cluster = &mut hosts(2);
        block_udp(cluster, from, to);
        cluster.request(0, CLIENT, 1, &reachability());
        cluster.pass(Duration::from_millis(290));
        assert!(!has_answered(cluster), "from {from} to {to}");

        cluster.hosts[from].unreachable.clear();
        cluster.pass(Duration::from_millis(150));
        assert_eq!(answer(cluster), [""; 0], "from {from} to {to}");
    }
}

#[test]
fn loss_among_many_fast_tests_is_reported_only_if_a_slow_test_confirms_it() {
    for (count, expected) in [(3, &["10 of 40 packets from n1 to n2 were lost"][..]), (8, &[])] {
        let cluster = &mut hosts(count);
        block_udp(cluster, 0, 1);
        cluster.request(0, CLIENT, 1, &doctor());
        cluster.pass(Duration::from_millis(29));
        cluster.hosts[0].unreachable.clear();
        cluster.pass(seconds(3));
        assert_eq!(answer(cluster), expected, "{count} hosts");
    }

    let cluster = &mut hosts(8);
    block_udp(cluster, 0, 1);
    assert_eq!(faults(cluster, &doctor()), ["UDP from n1 to n2 is blocked, but TCP works"]);
}
