//! While a cluster migrates to encryption, a host without its key can join. It reaches neither the keys nor the store.

use crate::expulsion::{change_keys, install, keys};
use crate::lab::cluster::Cluster;
use crate::voters::{assert_has, change, cluster, initialized, kill, problems, seconds, start, voters};
use serde_json::{Value, json};
use villein_rpc::Request;

const OTHER: &str = "YW5vdGhlciBrZXkgMTYgYg==";

fn round(number: u8) -> Value {
    json!({"gossip_verify_incoming": number > 2, "gossip_verify_outgoing": number > 1})
}

fn restart(cluster: &mut Cluster, at: usize, settings: &Value) -> usize {
    kill(cluster, at);
    let next = start(cluster, at as u8 + 1, settings, Some(at));
    cluster.pass(seconds(10));
    next
}

#[test]
fn init_refuses_until_all_hosts_have_finished() {
    for (rounds, expected) in [
        ([1, 1], "n1 has not finished the migration"),
        ([2, 3], "n1 has not finished the migration"),
        ([3, 2], "n2 has not finished the migration"),
    ] {
        let mut cluster = cluster(&rounds.map(round));
        assert_has(&change(&mut cluster, 0, "init", &[]).unwrap_err(), expected);
        assert!(cluster.hosts.iter().all(|host| !host.files.contains_key("/s.voter")));
        assert_has(&problems(&mut cluster, 0), "unencrypted gossip");
    }
}

#[test]
fn unencrypted_key_query_changes_no_key() {
    let mut cluster = cluster(&[round(1), round(2), json!({"encrypt_key": null})]);
    assert!(change_keys(&mut cluster, 2, &install(OTHER)).is_err());
    assert_eq!([keys(&cluster, 0).len(), keys(&cluster, 1).len()], [1, 1]);
    assert_has(&cluster.log_since(0, 0), "key query is not encrypted");
}

#[test]
fn host_that_sends_plaintext_reveals_no_key() {
    let mut cluster = cluster(&[round(1), round(2)]);
    assert_has(&change_keys(&mut cluster, 0, &Request::ListKeys).unwrap_err(), "would send keys unencrypted");
    assert_has(&change_keys(&mut cluster, 1, &Request::ListKeys).unwrap_err(), "1/2 nodes reported failure");
}

#[test]
fn store_works_in_the_second_round_but_not_in_the_first() {
    let mut cluster = initialized(&vec![json!({}); 3]);
    let hosts = [0, 1].map(|at| restart(&mut cluster, at, &round(2)));
    assert_eq!(voters(&mut cluster, hosts[0]), "n1 n2 n3");
    let plain = restart(&mut cluster, 2, &round(1));
    assert_has(&problems(&mut cluster, plain), "cannot use the store");
    assert_has(&change(&mut cluster, plain, "set", &["n1"]).unwrap_err(), "have not answered");
    assert_eq!(voters(&mut cluster, hosts[0]), "n1 n2 n3");
}
