//! A drain that nobody ends.

use crate::lab::cluster::Cluster;
use crate::voters::{CLIENT, ask_on, assert_has, cluster, findings, seconds};
use serde_json::json;
use villein_rpc::Request;
use villein_rpc::request::{Drain, StatusOf, Why};
use villein_rpc::response::{Account, Status};

const DAY: i64 = 24 * 3600;

/// The verdict and the notes.
fn status(cluster: &mut Cluster) -> String {
    let status: Status =
        ask_on(cluster, (0, CLIENT), &Request::Status(StatusOf::default())).expect("all may ask");
    let notes = status.lists.iter().filter(|list| list.title == "Notes").flat_map(|list| &list.items);
    notes.fold(status.verdict.to_string(), |text, note| format!("{text}; {} {}", note.name, note.text))
}

fn skip(cluster: &mut Cluster, days: i64) {
    for host in &mut cluster.hosts {
        host.clock_ahead += days * DAY;
    }
    cluster.pass(seconds(6));
}

#[test]
fn drain_without_expiry_is_noted_after_a_week_and_shown_by_why() {
    let mut cluster = cluster(&[json!({}), json!({})]);
    cluster.local_client(1, CLIENT + 1);
    cluster.request(1, CLIENT + 1, 1, &Request::Drain(Drain::default()));
    let began = cluster.clock().unix_seconds;

    skip(&mut cluster, 6);
    assert_eq!(status(&mut cluster), "well");
    skip(&mut cluster, 2);
    assert_has(&status(&mut cluster), "well; n2 has been drained for 8 d");
    assert_has(&findings(&mut cluster, 0), "note n2: has been drained for 8 d");

    let why = Request::Why(Why { node: "n2".into() });
    let account: Account = ask_on(&mut cluster, (0, CLIENT), &why).expect("all may ask");
    let drain = account.traces.iter().find(|trace| trace.kind == "drained").expect("it shows the drain");
    assert!(drain.at.abs_diff(began) <= 1, "{drain:?}");
}
