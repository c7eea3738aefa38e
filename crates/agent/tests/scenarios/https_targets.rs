//! The scheme of Prometheus's targets, while hosts switch to TLS one at a time.

use crate::lab::cluster::Cluster;
use crate::voters::{cluster, kill, seconds, start};
use serde_json::{Value, json};

fn monitor() -> Value {
    json!({"files": [
        {"path": "/agents", "format": "prometheus", "port": 7381},
        {"path": "/exporters", "format": "prometheus", "port": 9100},
    ]})
}

/// The first address has TLS.
fn with_tls(addresses: &[&str]) -> Value {
    json!({"http_addr": addresses, "tls": [{"address": addresses[0], "cert_file": "/c", "key_file": "/k"}]})
}

/// The scheme of each target in a file, or `-` where the job decides.
fn schemes(cluster: &Cluster, at: usize, path: &str) -> String {
    let groups: Vec<Value> = serde_json::from_slice(&cluster.hosts[at].files[path]).expect("it is JSON");
    let schemes = groups.iter().map(|group| group["labels"]["__scheme__"].as_str().unwrap_or("-"));
    schemes.collect::<Vec<_>>().join(" ")
}

#[test]
fn host_that_switches_changes_only_its_own_target() {
    let cluster = &mut cluster(&[monitor(), json!({})]);
    let mut host = 1;
    for (settings, expected) in [
        (with_tls(&[":7381"]), "- https"),
        (json!({"http_addr": [":7381"]}), "- -"),
        (with_tls(&["127.0.0.2:7381", "127.0.0.9:7381"]), "- https"),
        (with_tls(&["192.0.2.1:7381", "127.0.0.2:7381"]), "- -"),
        (with_tls(&["127.0.0.9:9100"]), "- -"),
    ] {
        kill(cluster, host);
        host = start(cluster, 2, &settings, Some(host));
        cluster.pass(seconds(15));
        assert_eq!(schemes(cluster, 0, "/agents"), expected, "{settings}");
        assert_eq!(schemes(cluster, 0, "/exporters"), "- -", "{settings}");
    }
}

#[test]
fn failed_host_keeps_https_across_a_restart_of_the_monitor() {
    let cluster = &mut cluster(&[monitor(), with_tls(&[":7381"]), json!({})]);
    kill(cluster, 1);
    cluster.pass(seconds(40));
    assert_eq!(schemes(cluster, 0, "/agents"), "- https -");

    kill(cluster, 0);
    let restarted = start(cluster, 1, &monitor(), Some(0));
    cluster.pass(seconds(30));
    assert_eq!(schemes(cluster, restarted, "/agents"), "- https -");
}
