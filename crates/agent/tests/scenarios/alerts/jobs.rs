//! Which services watch a scheduled job, and when one of their instances is a problem by itself.

use super::{alerts_within, settings_with, take};
use crate::lab::cluster::Cluster;
use crate::voters::{CLIENT, ask_on, assert_has, cluster, codes, findings, initialized, problems, seconds};
use serde_json::{Value, json};
use villein_rpc::request::{Lock, Request, StatusOf};
use villein_rpc::response::Status;

const NOTHING: [&str; 0] = [];

/// A host that notifies, and three with a service that has no port. Their start is long past.
fn site(host_tags: &Value, own_tags: &Value, every: &str) -> Cluster {
    let service = json!({
        "name": "backup", "portless": true, "tags": own_tags, "check": "check", "every": every, "failures": 1,
    });
    let host = settings_with(&json!({"tags": host_tags, "services": [service], "event_handlers": null}));
    let mut cluster = cluster(&[settings_with(&json!({})), host.clone(), host.clone(), host]);
    assert_eq!(alerts_within(65, &mut cluster), NOTHING);
    cluster
}

fn job(every: &str) -> Cluster {
    site(&json!({}), &json!({"job": "daily"}), every)
}

fn fail(cluster: &mut Cluster, hosts: &[usize]) {
    for (at, host) in cluster.hosts.iter_mut().enumerate() {
        host.failing = hosts.contains(&at).then(|| "check".to_owned()).into_iter().collect();
    }
}

/// The status of this host, or of the cluster, as the first agent has it.
fn status(cluster: &mut Cluster, node: &str) -> Status {
    let request = Request::Status(StatusOf { node: node.into(), ..StatusOf::default() });
    ask_on(cluster, (0, CLIENT), &request).expect("all may ask")
}

fn listed_jobs(cluster: &mut Cluster) -> Vec<String> {
    let lists = status(cluster, "").lists.into_iter().filter(|list| list.title == "Jobs");
    lists.flat_map(|list| list.items).map(|item| format!("{} {}", item.name, item.text)).collect()
}

#[test]
fn job_is_listed_and_blames_no_host_when_it_is_overdue() {
    let cluster = &mut job("5s");
    assert_eq!(listed_jobs(cluster), ["backup on time"]);
    fail(cluster, &[1, 2]);
    cluster.pass(seconds(7));
    assert_eq!(listed_jobs(cluster), ["backup on time"], "one check that passes proves the run");

    fail(cluster, &[1, 2, 3]);
    cluster.pass(seconds(60));
    assert_eq!(listed_jobs(cluster), ["backup overdue"]);
    let [overdue] = &status(cluster, "").faults[..] else { panic!("not one problem") };
    assert_eq!(format!("{} {}", overdue.subject, overdue.text), "backup has not succeeded in time");
    assert!(overdue.hosts.is_empty(), "{overdue:?}");

    let [(_, message)] = &take(cluster)[..] else { panic!("not one message") };
    assert_eq!(message["summary"], "warning: job backup has not succeeded in time");
    assert_has(&findings(cluster, 0), "cluster: job backup has not succeeded in time");
    assert_has(&status(cluster, "n2").faults[0].remedy.to_string(), "run the job's check on that host");
}

#[test]
fn overdue_job_names_the_holder_of_its_lock() {
    let service = json!({"name": "backup", "portless": true, "tags": {"job": "daily"}, "check": "check", "failures": 1});
    let cluster = &mut initialized(&vec![json!({"services": [service]}); 3]);
    fail(cluster, &[0, 1, 2]);

    for (at, name, expected) in [
        (2, "other", "odd backup: has not succeeded in time (read the log of its scheduler"),
        (1, "backup", "odd backup: has not succeeded in time: n2 has held its lock for "),
    ] {
        cluster.local_client(at, CLIENT + 1);
        cluster.request(
            at,
            CLIENT + 1,
            1,
            &Request::Lock(Lock { name: name.into(), at_most: 1, ..Lock::default() }),
        );
        cluster.pass(seconds(20));
        assert_has(&problems(cluster, 0), expected);
    }
    assert_has(&problems(cluster, 0), "on n2, see with 'ps -ef --forest'");
}

#[test]
fn tag_of_a_host_marks_no_job() {
    let cluster = &mut site(&json!({"job": "node"}), &json!({}), "20s");
    assert_eq!(listed_jobs(cluster), NOTHING);
    fail(cluster, &[2, 3]);
    assert_eq!(alerts_within(55, cluster), ["instance-failing n3 began", "instance-failing n4 began"]);
}

#[test]
fn instance_that_fails_for_three_intervals_beside_a_passing_one_is_sent() {
    let cluster = &mut job("30s");
    fail(cluster, &[3]);
    assert_eq!(alerts_within(85, cluster), NOTHING);
    assert_eq!(codes(cluster, 0), "");

    assert_eq!(alerts_within(90, cluster), ["instance-failing n4 began"]);
    assert_eq!([codes(cluster, 0), codes(cluster, 3)], ["odd instance-failing"; 2]);
    fail(cluster, &[]);
    assert_eq!(alerts_within(90, cluster), ["instance-failing n4 repaired"]);
}

#[test]
#[ignore = "slow"]
fn hosts_that_check_at_different_moments_give_one_alert() {
    let cluster = &mut job("1m");
    fail(cluster, &[1]);
    assert_eq!(alerts_within(60, cluster), NOTHING);
    fail(cluster, &[1, 2, 3]);
    assert_eq!(alerts_within(400, cluster), ["job-overdue cluster began"]);

    // The others have failed for more than three intervals when the first one passes.
    fail(cluster, &[2, 3]);
    let mut sent = alerts_within(60, cluster);
    fail(cluster, &[]);
    sent.extend(alerts_within(300, cluster));
    assert_eq!(sent, ["job-overdue cluster repaired"]);
}

#[test]
#[ignore = "slow"]
fn alert_of_a_broken_check_stays_open_while_its_job_is_overdue() {
    let cluster = &mut job("5s");
    fail(cluster, &[3]);
    assert_eq!(alerts_within(90, cluster), ["instance-failing n4 began"]);
    fail(cluster, &[1, 2, 3]);
    assert_eq!(alerts_within(90, cluster), ["job-overdue cluster began"]);
    fail(cluster, &[3]);
    assert_eq!(alerts_within(120, cluster), ["job-overdue cluster repaired"]);
}
