//! A host that has never had a peer, and has no key, admits no other host.

use crate::lab::cluster::Cluster;
use crate::voters::{CLIENT, KEY, ask_on, assert_has, seconds};
use serde_json::{Value, json};
use villein_rpc::Request;
use villein_rpc::request::Join;

const MARK: &str = "/s.unjoined";

/// Starts the agent `nNUMBER` as a package installs it, with these further settings.
fn install(cluster: &mut Cluster, number: u8, mut config: Value) -> usize {
    config["node_name"] = format!("n{number}").into();
    config["snapshot_path"] = "/s".into();
    let at = cluster.add_unjoined(number, &config);
    cluster.hosts[at].files.insert(MARK.to_owned(), "".into());
    cluster.begin(at);
    cluster.client(at, CLIENT);
    at
}

#[test]
fn new_host_refuses_an_unknown_host_with_a_reason() {
    let cluster = &mut Cluster::default();
    let (new, unknown) = (install(cluster, 1, json!({})), install(cluster, 2, json!({})));

    let join = Request::Join(Join { existing: vec!["127.0.0.1:7946".into()], replay: false });
    let refusal = ask_on::<villein_rpc::response::Stats>(cluster, (unknown, CLIENT), &join).unwrap_err();
    assert_has(&refusal, "admits nobody");

    cluster.pass(seconds(10));
    assert_eq!(cluster.alive(), [1, 1]);
    assert!(cluster.hosts[new].files.contains_key(MARK));

    cluster.join(new, unknown);
    cluster.pass(seconds(10));
    assert_eq!(cluster.alive(), [1, 1], "a join that has failed does not open its own host");
}

#[test]
fn new_host_admits_others_with_a_setting_a_join_or_a_key() {
    for config in [
        json!({"allow_unencrypted_join": true}),
        json!({"retry_join": ["127.0.0.9:7946"]}),
        json!({"encrypt_key": KEY}),
    ] {
        let cluster = &mut Cluster::default();
        let key = config.get("encrypt_key").map_or(json!({}), |key| json!({"encrypt_key": key}));
        let (first, second) = (install(cluster, 1, config.clone()), install(cluster, 2, key));
        cluster.join(second, first);
        cluster.pass(seconds(5));

        assert_eq!(cluster.alive(), [2, 2], "{config}");
        assert!(cluster.hosts.iter().all(|host| !host.files.contains_key(MARK)), "{config}");
    }
}

#[test]
fn setting_admits_no_unknown_host_to_a_host_with_a_key() {
    let cluster = &mut Cluster::default();
    let first = install(cluster, 1, json!({"allow_unencrypted_join": true, "encrypt_key": KEY}));
    let unknown = install(cluster, 2, json!({}));
    cluster.join(unknown, first);
    cluster.pass(seconds(5));
    assert_eq!(cluster.alive(), [1, 1]);
}
