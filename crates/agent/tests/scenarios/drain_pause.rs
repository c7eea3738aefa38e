//! The second that follows a drain or a leave: it is kept for every kind of consumer, and omitted without one.

use crate::lab::cluster::{Cluster, config_of};
use crate::lab::consul::Client;
use crate::voters::{CLIENT, ask_on, cluster, initialized, kill, seconds};
use serde_json::{Value, json};
use villein_agent::io::Input;
use villein_core::snapshot::Snapshot;
use villein_core::time::Duration;
use villein_model::io::Signal;
use villein_rpc::Request;
use villein_rpc::drain::AwaitDrain;
use villein_rpc::request::{Drain, DrainService, Stream};
use villein_rpc::response::Finding;

/// The host that is drained, and another member.
const DRAINED: usize = 1;
const OTHER: usize = 0;

/// Connection of a client that follows the cluster.
const WATCHER: u64 = 9;

/// Three hosts, of which the one at this place has these settings.
fn hosts(at: usize, settings: Value) -> Cluster {
    let mut all = [json!({}), json!({}), json!({})];
    all[at] = settings;
    cluster(&all)
}

/// Sends a request without a body in its reply, and waits for that.
fn perform(cluster: &mut Cluster, request: &Request) {
    cluster.request(DRAINED, CLIENT, 1, request);
    while cluster.take(DRAINED, CLIENT).is_empty() {
        cluster.pass(Duration::from_millis(1));
    }
}

/// Whether this barrier, which must be confirmed, takes a second.
fn pauses(cluster: &mut Cluster, barrier: AwaitDrain) -> bool {
    let began = cluster.now;
    let request = Request::AwaitDrain(AwaitDrain { timeout: 30_000_000_000, ..barrier });
    let found: Vec<Finding> = ask_on(cluster, (DRAINED, CLIENT), &request).expect("it is accepted");
    assert_eq!(found, []);
    cluster.now.since(began) >= seconds(1)
}

fn drain_pauses(cluster: &mut Cluster, off: bool) -> bool {
    perform(cluster, &Request::Drain(Drain { off, seconds: 0 }));
    pauses(cluster, AwaitDrain { work: off, quorum: !off, ..AwaitDrain::default() })
}

#[test]
fn drain_without_consumers_has_no_pause() {
    let listeners = json!({"http_addr": ["127.0.0.1:7380"], "consul_addr": ["127.0.0.1:8500"]});
    for mut cluster in [hosts(OTHER, listeners), initialized(&vec![json!({}); 3])] {
        assert!(!drain_pauses(&mut cluster, false));
        assert!(!drain_pauses(&mut cluster, true));
    }
}

#[test]
fn configured_consumer_on_any_host_pauses_a_drain_but_not_its_end() {
    for settings in [
        json!({"dns_addr": ["127.0.0.1:7353"]}),
        json!({"event_handlers": ["member-update=follow"]}),
        json!({"files": [{"path": "/lb", "template": "/t"}], "/t": "{{ members | length }}"}),
        json!({"duties": [{"name": "db", "start": "start", "stop": "stop"}]}),
    ] {
        for at in [OTHER, DRAINED] {
            let mut cluster = hosts(at, settings.clone());
            assert!(drain_pauses(&mut cluster, false), "{settings} on {at}");
            assert!(!drain_pauses(&mut cluster, true), "{settings} on {at}");
        }
    }
}

#[test]
fn rpc_watcher_keeps_the_pause() {
    for request in [Request::Watch, Request::Stream(Stream::default())] {
        let mut cluster = hosts(OTHER, json!({}));
        cluster.client(OTHER, WATCHER);
        cluster.request(OTHER, WATCHER, 1, &request);
        assert!(drain_pauses(&mut cluster, false), "{request:?}");
    }
}

#[test]
fn http_client_keeps_the_pause_while_it_may_return() {
    for (path, is_watcher) in [("/v1/members", false), ("/v1/events", true)] {
        let mut cluster = hosts(OTHER, json!({"http_addr": ["127.0.0.1:7380"]}));
        let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n");
        cluster.browse(OTHER, WATCHER, "127.0.0.1:40000", request.as_bytes());
        assert!(drain_pauses(&mut cluster, false), "{path}");

        cluster.pass(seconds(125));
        assert_eq!(drain_pauses(&mut cluster, false), is_watcher, "{path}");
    }
}

#[test]
fn blocked_consul_query_keeps_the_pause() {
    let mut cluster = hosts(OTHER, json!({"consul_addr": ["127.0.0.1:8500"]}));
    let client = Client::connect(&mut cluster, OTHER, "127.0.0.1:40000", "Host: localhost");
    let index = client.get(&mut cluster, "/v1/health/service/web").index.expect("it has one");
    client.send(&mut cluster, &format!("GET /v1/health/service/web?index={index}&wait=10m"), "");
    cluster.pass(seconds(125));
    assert!(drain_pauses(&mut cluster, false));
}

#[test]
fn old_state_pauses_for_a_drain_but_not_for_its_end() {
    for off in [false, true] {
        let mut cluster = hosts(OTHER, json!({"dns_addr": ["127.0.0.1:7353"]}));
        drain_pauses(&mut cluster, off);
        cluster.pass(seconds(10));
        assert_eq!(drain_pauses(&mut cluster, off), !off);
    }
}

#[test]
fn returning_host_pauses_only_while_its_guard_starts() {
    let duty = json!({"duties": [{"name": "db", "start": "start", "stop": "stop"}]});
    let mut cluster = initialized(&[duty.clone(), duty, json!({})]);
    assert!(!drain_pauses(&mut cluster, true));

    assert!(drain_pauses(&mut cluster, false));
    assert!(drain_pauses(&mut cluster, true));
}

#[test]
fn barrier_with_a_successor_leaves_the_pause_to_it() {
    let mut cluster = hosts(OTHER, json!({"dns_addr": ["127.0.0.1:7353"]}));
    perform(&mut cluster, &Request::Drain(Drain::default()));
    assert!(!pauses(&mut cluster, AwaitDrain { has_more: true, ..AwaitDrain::default() }));
    assert!(pauses(&mut cluster, AwaitDrain::default()));
}

#[test]
fn barrier_with_a_successor_leaves_the_wait_for_serf_to_it() {
    let mut cluster = cluster(&vec![json!({"encrypt_key": null}); 2]);
    let serf = cluster.start(config_of("serf", 9), Snapshot::default());
    cluster.join(serf, OTHER);
    cluster.pass(seconds(5));

    perform(&mut cluster, &Request::Drain(Drain::default()));
    assert!(!pauses(&mut cluster, AwaitDrain { has_more: true, ..AwaitDrain::default() }));
    let began = cluster.now;
    pauses(&mut cluster, AwaitDrain::default());
    assert!(cluster.now.since(began) >= seconds(3));
}

#[test]
fn staged_drain_is_announced_with_the_next_one_or_soon_without_it() {
    let service = |name: &str, port: u16| json!({"name": name, "port": port, "check": "none"});
    let mut cluster =
        hosts(DRAINED, json!({"services": [service("a", 1), service("b", 2), service("c", 3)]}));
    let drain = |name: &str, has_more| {
        Request::DrainService(DrainService { name: name.into(), has_more, ..DrainService::default() })
    };
    let drained = |cluster: &Cluster| {
        let member = cluster.hosts[OTHER].agent.node().member(b"n2").expect("it has joined");
        member.tags[&b"villein_services"[..]].to_string().matches('-').count()
    };

    perform(&mut cluster, &drain("a", true));
    cluster.pass(Duration::from_millis(100));
    assert_eq!(drained(&cluster), 0);
    perform(&mut cluster, &drain("b", false));
    cluster.pass(Duration::from_millis(50));
    assert_eq!(drained(&cluster), 2);

    // The client's next change was refused, so its barrier must not be confirmed for the old state.
    perform(&mut cluster, &drain("c", true));
    pauses(&mut cluster, AwaitDrain { service: "c".into(), ..AwaitDrain::default() });
    assert_eq!(drained(&cluster), 3);
}

/// Whether the first agent needs a second to leave.
fn stop_pauses(mut cluster: Cluster) -> bool {
    let began = cluster.now;
    cluster.give(0, Input::Signal(Signal::Interrupt));
    while cluster.hosts[0].exit.is_none() {
        cluster.pass(Duration::from_millis(10));
    }
    assert_eq!(cluster.hosts[0].exit, Some(0));
    cluster.now.since(began) >= seconds(1)
}

#[test]
fn stop_pauses_only_for_a_consumer_an_instance_or_an_unconfirmed_member() {
    assert!(!stop_pauses(cluster(&[json!({})])));
    assert!(stop_pauses(cluster(&[json!({"event_handlers": ["member-leave=follow"]})])));

    let pair = || cluster(&[json!({}), json!({})]);
    assert!(!stop_pauses(pair()));
    assert!(stop_pauses(hosts(0, json!({"event_handlers": ["member-leave=follow"]}))));

    let serving = json!({"services": [{"name": "web", "port": 80, "check": "none"}]});
    assert!(!stop_pauses(cluster(std::slice::from_ref(&serving))));
    assert!(!stop_pauses(hosts(1, serving.clone())));
    assert!(stop_pauses(hosts(0, serving)));

    let mut with_failed = pair();
    kill(&mut with_failed, 1);
    with_failed.pass(seconds(20));
    assert!(stop_pauses(with_failed));

    let mut with_left = pair();
    with_left.give(1, Input::Signal(Signal::Interrupt));
    with_left.pass(seconds(5));
    assert!(!stop_pauses(with_left));
}
