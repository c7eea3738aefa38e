//! `status`, `voters` and the metrics say whether the store works, and agree with each other.

use crate::kv::{ask, load_balancer, put};
use crate::lab::cluster::Cluster;
use crate::voters::{CLIENT, ask_on, assert_has, initialized, kill, problems, seconds};
use serde_json::{Value, json};
use villein_agent::ops::status::json;
use villein_core::time::{Duration, Instant};
use villein_rpc::Request;
use villein_rpc::request::StatusOf;
use villein_rpc::response::Status;
use villein_rpc::voters::Voters;

/// Three voters, and a load balancer with a key.
fn site() -> Cluster {
    let mut balancer = load_balancer("{{ kv('a', 'none') }}");
    balancer["http_addr"] = json!(["127.0.0.1:7380"]);
    initialized(&[json!({}), json!({}), json!({}), balancer])
}

fn status(cluster: &mut Cluster) -> Value {
    let status: Status = ask_on(cluster, (3, CLIENT), &Request::Status(StatusOf::default())).unwrap();
    serde_json::from_str(&json(&status)).unwrap()
}

fn metrics(cluster: &mut Cluster) -> String {
    let conn = cluster.now.as_nanos() % 1_000_003;
    cluster.browse(3, conn, "127.0.0.1:40000", b"GET /metrics HTTP/1.0\r\n\r\n");
    cluster.page(3, conn)
}

#[track_caller]
fn assert_tolerance(cluster: &mut Cluster, expected: i64, words: &str) {
    let voters: Voters = ask_on(cluster, (3, CLIENT), &Request::Voters).unwrap();
    assert_eq!(voters.tolerates, expected, "{voters:?}");
    assert_has(&status(cluster)["lists"]["voters"].to_string(), words);
    let metrics = metrics(cluster);
    assert_has(&metrics, &format!("villein_voter_failures_tolerated {}\n", expected.max(0)));
    assert_has(&metrics, &format!("villein_store_commits {}\n", u8::from(expected >= 0)));
}

#[test]
#[ignore = "slow"]
fn idle_store_finds_a_hung_disk_by_itself() {
    let cluster = &mut site();
    assert_tolerance(cluster, 1, "tolerates 1 failure");
    assert_has(&status(cluster)["lists"]["store"].to_string(), "stored on n1, n2 and n3");
    cluster.hosts[2].hung_until = cluster.now + seconds(100);
    cluster.pass(seconds(80));
    assert_tolerance(cluster, 0, "tolerates no failure");
    assert_has(&metrics(cluster), "villein_store_replica_working{replica=\"n3\"} 0\n");
    assert_has(&problems(cluster, 3), "lags by more than 5 s on n3");
    cluster.pass(seconds(35));
    assert_tolerance(cluster, 1, "tolerates 1 failure");
    assert_eq!(problems(cluster, 3), "");
}

#[test]
#[ignore = "slow"]
fn idle_store_writes_once_a_minute() {
    let cluster = &mut site();
    let mut sizes = std::collections::BTreeSet::new();
    for _ in 0..60 {
        cluster.pass(seconds(5));
        sizes.insert(cluster.hosts[1].files["/s.store/log"].len());
    }
    assert!((5..=7).contains(&sizes.len()), "{sizes:?}");
}

#[test]
fn store_whose_disks_all_hang_is_one_critical_problem() {
    let cluster = &mut site();
    put(cluster, "a", "1");
    for host in &mut cluster.hosts[..3] {
        host.hung_until = Instant::NEVER;
    }
    for _ in 0..2 {
        assert_eq!(ask(cluster, 3, "PUT kv/a", "2").status, 500);
    }
    cluster.pass(Duration::from_secs(4));
    assert_tolerance(cluster, -1, "no quorum");
    let status = status(cluster);
    assert_has(status["headline"].as_str().unwrap(), "1 critical problem");
    let faults = status["faults"].as_array().unwrap();
    assert_has(&faults[0].to_string(), "has committed no write");
    let unable = faults.iter().find(|fault| fault["subject"] == "n4").expect("its requests fail");
    assert_eq!((&unable["cause"], &unable["remedy"]), (&json!(0), &faults[0]["remedy"]));
}

#[test]
fn lost_quorum_comes_first_and_has_its_effects() {
    let cluster = &mut initialized(&[
        json!({}),
        json!({}),
        json!({}),
        load_balancer("{{ kv('a', 'none') }}"),
        json!({"voter": false}),
    ]);
    kill(cluster, 0);
    kill(cluster, 1);
    let voters: Voters = ask_on(cluster, (3, CLIENT), &Request::Voters).unwrap();
    let up: Vec<bool> = voters.voters.iter().map(|voter| voter.why.is_empty()).collect();
    assert_eq!((voters.tolerates, up), (-1, vec![false, false, true]));
    cluster.pass(seconds(40));
    let status = status(cluster);
    let faults = status["faults"].as_array().unwrap();
    let causes: Vec<&Value> =
        faults.iter().filter(|fault| fault["cause"].is_null()).map(|fault| &fault["subject"]).collect();
    assert_eq!(causes, ["quorum", "n1", "n2"]);
    assert!(faults.len() > 3, "{status}");
    assert_has(status["headline"].as_str().unwrap(), "3 critical problems.");
    assert_has(&status.to_string(), "'villein force-leave n1'");
}

#[test]
fn standby_beside_a_single_voter_is_a_warning_until_it_is_accepted() {
    for (accepts, is_reported) in [(false, true), (true, false)] {
        let host = json!({"duties": [{"name": "job", "run": "job"}], "accept_single_voter": accepts});
        let cluster = &mut initialized(&[host.clone(), host]);
        let found = problems(cluster, 1);
        assert_eq!(found.contains("odd duty job: on n1: cannot fail over"), is_reported, "{found}");
    }
}

#[test]
fn file_that_waits_for_a_hung_disk_is_a_problem() {
    let cluster = &mut site();
    cluster.hosts[3].hung_until = cluster.now + seconds(40);
    put(cluster, "a", "1");
    cluster.pass(seconds(30));
    assert_has(&problems(cluster, 0), "odd lb: on n4: has been waiting for the disk");
    cluster.pass(seconds(15));
    assert_eq!(problems(cluster, 0), "");
}

#[test]
fn consul_status_names_the_leader_only_while_the_store_has_a_quorum() {
    let cluster = &mut site();
    let answer =
        |cluster: &mut Cluster, at, what: &str| ask(cluster, at, &format!("GET status/{what}"), "").json();
    let mut peers: Vec<String> = serde_json::from_value(answer(cluster, 3, "peers")).unwrap();
    peers.sort();
    assert_eq!(peers, ["127.0.0.1:8300", "127.0.0.2:8300", "127.0.0.3:8300"]);
    for at in 0..4 {
        assert_eq!(answer(cluster, at, "leader"), "127.0.0.1:8300");
    }

    kill(cluster, 0);
    cluster.pass(seconds(15));
    let second = answer(cluster, 3, "leader");
    let survivor = [1, 2].into_iter().find(|at| second == *peers[*at]).expect("another voter leads");
    assert!(ask(cluster, survivor, "GET kv/none?stale", "").knows_leader);
    kill(cluster, 3 - survivor);
    cluster.pass(seconds(15));
    let stale = ask(cluster, survivor, "GET kv/none?stale", "");
    assert_eq!((stale.status, stale.knows_leader), (404, false));
    for at in [survivor, 3] {
        assert_eq!(answer(cluster, at, "leader"), "");
        assert_eq!(answer(cluster, at, "peers").as_array().map(Vec::len), Some(3));
    }
}

#[test]
fn consul_status_names_no_leader_while_a_store_is_expected() {
    for (keys, leader) in
        [(json!({}), "127.0.0.1:7946"), (json!({"bootstrap_expect": 3, "retry_join": ["127.0.0.1"]}), "")]
    {
        let cluster = &mut crate::voters::cluster(&[keys]);
        assert_eq!(ask(cluster, 0, "GET status/leader", "").json(), leader);
    }
}
