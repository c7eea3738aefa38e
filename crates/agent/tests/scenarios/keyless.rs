//! Hosts that lack the cluster's key or its store, after a reinstallation, a rotation or a restore.

use crate::lab::cluster::Cluster;
use crate::voters::{
    CLIENT, ask_on, assert_has, cluster, codes, findings, initialized, kill, problems, seconds,
};
use crate::voters::{start, start_with_log};
use serde_json::json;
use villein_rpc::Request;
use villein_rpc::request::StatusOf;
use villein_rpc::response::Status;
use villein_rpc::voters::Voters;

#[test]
fn reinstalled_host_and_its_cluster_both_report_how_to_join_it() {
    let mut cluster = cluster(&[json!({}), json!({}), json!({})]);
    kill(&mut cluster, 2);
    cluster.pass(seconds(20));
    assert!(!problems(&mut cluster, 0).contains("key"));

    let blank = start(&mut cluster, 3, &json!({"encrypt_key": null}), None);
    assert_has(&findings(&mut cluster, 0), "runs without the encryption key");
    cluster.pass(seconds(150));
    assert_eq!(codes(&mut cluster, 0), "bad host-failed");
    assert_eq!(codes(&mut cluster, blank), "odd key-missing");
    for at in [0, 1, blank] {
        for text in [problems(&mut cluster, at), findings(&mut cluster, at)] {
            assert_has(&text, "runs without");
            assert_has(&text, "'villein join -token-file=-'");
        }
    }
}

#[test]
#[ignore = "slow"]
fn locked_out_host_names_the_key_first() {
    let mut cluster = initialized(&[json!({}), json!({}), json!({})]);
    kill(&mut cluster, 2);
    let at = start(&mut cluster, 3, &json!({"encrypt_key": "ZmVkY2JhOTg3NjU0MzIxMA=="}), Some(2));
    cluster.pass(seconds(90));

    for text in [problems(&mut cluster, at), findings(&mut cluster, at)] {
        assert_has(text.lines().next().expect("it has a problem"), "no encryption key in common");
    }
    assert!(!findings(&mut cluster, at).contains("force-leave"));
    let voters: Voters = ask_on(&mut cluster, (at, CLIENT), &Request::Voters).expect("all may list");
    assert_has(&voters.voters[0].why.to_string(), "no encryption key in common");
}

#[test]
fn restored_host_is_never_green_before_it_has_heard_from_the_store() {
    let log = initialized(&[json!({})]).hosts[0].files["/s.store/log"].clone();
    let mut cluster = Cluster::default();
    start_with_log(&mut cluster, 2, log);

    let mut verdicts = Vec::new();
    for _ in 0..100 {
        let status: Status =
            ask_on(&mut cluster, (0, CLIENT), &Request::Status(StatusOf::default())).expect("all may ask");
        verdicts.push(status.verdict.to_string());
        cluster.pass(seconds(1) / 10);
    }
    assert!(!verdicts.iter().any(|verdict| verdict == "well"), "{verdicts:?}");
    assert_eq!(verdicts.last().map(String::as_str), Some("faults"));
}
