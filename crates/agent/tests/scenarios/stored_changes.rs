//! An operator's change succeeds only when it would outlast a power loss.

use crate::lab::cluster::Cluster;
use crate::lab::consul::Client;
use crate::voters::{CLIENT, ask_on, assert_has, problems, seconds};
use serde_json::json;
use villein_agent::io::Input;
use villein_rpc::Request;
use villein_rpc::drain::AwaitDrain;
use villein_rpc::request::Drain;
use villein_rpc::response::Finding;

fn host(snapshot: Option<&str>) -> Cluster {
    let config = json!({
        "node_name": "n1", "snapshot_path": snapshot, "consul_addr": ["127.0.0.1:8500"],
        "services": [{"name": "web", "port": 80, "check": "check-web"}],
    });
    let mut cluster = Cluster::default();
    let at = cluster.add_configured(1, &config, None);
    cluster.begin(at);
    cluster.client(at, CLIENT);
    cluster.pass(seconds(5));
    cluster
}

fn hang_syncs(cluster: &mut Cluster, time: u64) {
    cluster.hosts[0].syncs_hung_until = cluster.now + seconds(time);
}

/// What keeps a drain from being confirmed after 5 s.
fn drain(cluster: &mut Cluster) -> String {
    cluster.request(0, CLIENT, 1, &Request::Drain(Drain::default()));
    cluster.pass(seconds(1));
    cluster.take(0, CLIENT);

    let barrier = AwaitDrain { timeout: seconds(5).as_nanos() as u64, ..AwaitDrain::default() };
    let found: Vec<Finding> = ask_on(cluster, (0, CLIENT), &Request::AwaitDrain(barrier)).unwrap();
    found.iter().map(|one| one.what.to_string()).collect()
}

#[test]
fn drain_on_a_hung_disk_takes_effect_and_is_confirmed_only_after_its_sync() {
    let mut cluster = host(Some("/s"));
    hang_syncs(&mut cluster, 20);
    assert_has(&drain(&mut cluster), "snapshot");
    assert_has(&problems(&mut cluster, 0), "web");

    cluster.pass(seconds(20));
    assert_eq!(drain(&mut cluster), "");
    cluster.hosts[0].snapshot.lose_power(0);
    assert_has(&String::from_utf8_lossy(cluster.hosts[0].snapshot.bytes()), "# drained: drained");
}

#[test]
fn drain_without_a_snapshot_waits_for_no_disk() {
    let mut cluster = host(None);
    hang_syncs(&mut cluster, 60);
    assert_eq!(drain(&mut cluster), "");
}

#[test]
fn maintenance_on_a_hung_disk_fails_within_ten_seconds() {
    for route in ["maintenance", "service/maintenance/web"] {
        for (hang, status) in [(2, 200), (60, 500)] {
            let mut cluster = host(Some("/s"));
            hang_syncs(&mut cluster, hang);
            let client = Client::local(&mut cluster, 0);
            client.send(&mut cluster, &format!("PUT /v1/agent/{route}?enable=true"), "");

            cluster.pass(seconds(1));
            assert_eq!(client.reply(&mut cluster).map(|reply| reply.body), None, "{route}");
            cluster.pass(seconds(8));
            assert_eq!(client.reply(&mut cluster).map(|reply| reply.status), Some(status), "{route}");
        }
    }
}

#[test]
fn instance_stays_in_the_state_files_until_its_queued_departure_is_synced() {
    let config = json!({
        "node_name": "n1", "snapshot_path": "/s", "consul_addr": ["127.0.0.1:8500"], "event_handlers": ["service-change=follow"],
    });
    let mut cluster = Cluster::default();
    let at = cluster.add_configured(1, &config, None);
    cluster.begin(at);
    cluster.give(at, Input::EventsRead(b""));
    cluster.pass(seconds(5));
    let put = |cluster: &mut Cluster, route: &str, body: &str| {
        let reply = Client::local(cluster, at).ask(cluster, &format!("PUT /v1/agent/service/{route}"), body);
        assert_eq!(reply.status, 200, "{}", reply.body);
        cluster.pass(seconds(40));
        cluster.hosts[at].files["/s.catalog"].clone()
    };
    let with_instance = put(&mut cluster, "register", r#"{"Name": "app", "Port": 90}"#);

    // The handler does not end either.
    cluster.hosts[at].is_answered = false;
    hang_syncs(&mut cluster, 50);
    assert_eq!(put(&mut cluster, "deregister/app", ""), with_instance);
    cluster.pass(seconds(20));
    assert_ne!(cluster.hosts[at].files["/s.catalog"], with_instance);
}
