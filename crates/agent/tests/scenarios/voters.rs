//! Managed voters among whole agents: what `init` refuses, and what operators see.

use crate::lab::cluster::Cluster;
use serde_json::{Value, json};
use villein_agent::io::Input;
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::io::{Caller, Conn, Signal};
use villein_rpc::Request;
use villein_rpc::framing::{Limits, Objects};
use villein_rpc::request::{Doctor, ForceLeave, Key, StatusOf};
use villein_rpc::response::{Finding, FromReply, KeyReport, ResponseHeader, Status as CodedStatus, Status};
use villein_rpc::voters::{ChangeVoters, Voters, VotersChanged};

pub(crate) const CLIENT: u64 = 1;
pub(crate) const KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZg==";

pub(crate) fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// Starts the agent `nNUMBER`, with these keys beside the usual ones. A key that is null is left out, and `/t` is a file.
pub(crate) fn start(cluster: &mut Cluster, number: u8, keys: &Value, predecessor: Option<usize>) -> usize {
    let mut config = json!({"node_name": format!("n{number}"), "snapshot_path": "/s", "encrypt_key": KEY});
    let object = config.as_object_mut().expect("it is one");
    object.extend(keys.as_object().expect("it is one").clone());
    object.retain(|_, value| !value.is_null());
    let template = object.remove("/t");
    let at = cluster.add_configured(number, &config, predecessor);
    if let Some(text) = template.as_ref().and_then(Value::as_str) {
        cluster.hosts[at].files.insert("/t".to_owned(), text.into());
    }
    cluster.begin(at);
    cluster.client(at, CLIENT);
    at
}

/// Starts the agent `nNUMBER` on a disk that has only this log of the store.
pub(crate) fn start_with_log(cluster: &mut Cluster, number: u8, log: Text) -> usize {
    let config = json!({"node_name": format!("n{number}"), "snapshot_path": "/s", "encrypt_key": KEY});
    let at = cluster.add_configured(number, &config, None);
    cluster.hosts[at].files.insert("/s.store/log".to_owned(), log);
    cluster.begin(at);
    cluster.client(at, CLIENT);
    at
}

pub(crate) fn cluster(keys: &[Value]) -> Cluster {
    let mut cluster = Cluster::default();
    for (number, keys) in (1..).zip(keys) {
        let at = start(&mut cluster, number, keys, None);
        cluster.join(at, 0);
    }
    cluster.pass(seconds(6));
    cluster
}

pub(crate) fn initialized(keys: &[Value]) -> Cluster {
    let mut cluster = cluster(keys);
    assert!(change(&mut cluster, 0, "init", &[]).expect("it is accepted").is_done);
    cluster.pass(seconds(20));
    cluster
}

pub(crate) fn ask_on<T: FromReply>(
    cluster: &mut Cluster,
    (at, conn): (usize, u64),
    request: &Request,
) -> Result<T, String> {
    let (mut bytes, mut objects) = (Vec::new(), Objects::new(Limits::RESPONSE));
    request.encode(1, &mut bytes);
    cluster.client_sends(at, conn, &bytes);
    while !cluster.hosts[at].written.contains_key(&Conn::Rpc(conn)) {
        cluster.pass(seconds(1) / 10);
    }
    objects.push(&cluster.take(at, conn));
    let header = ResponseHeader::from_reply(objects.next_object().unwrap().unwrap()).unwrap();
    if header.error.is_empty() {
        Ok(T::from_reply(objects.next_object().unwrap().unwrap()).unwrap())
    } else {
        Err(header.error.to_string())
    }
}

pub(crate) fn change(
    cluster: &mut Cluster,
    at: usize,
    action: &str,
    names: &[&str],
) -> Result<VotersChanged, String> {
    let request = ChangeVoters {
        action: action.into(),
        names: names.iter().map(|name| (*name).into()).collect(),
        is_confirmed: !names.is_empty(),
        ..ChangeVoters::default()
    };
    ask_on(cluster, (at, CLIENT), &Request::ChangeVoters(request))
}

/// The names of the voters, once no change is in progress.
#[track_caller]
pub(crate) fn voters(cluster: &mut Cluster, at: usize) -> String {
    let all: Voters = ask_on(cluster, (at, CLIENT), &Request::Voters).expect("all may list");
    assert!(all.change.is_empty() && !all.leader.is_empty(), "{all:?}");
    all.voters.iter().map(|voter| voter.node.to_string()).collect::<Vec<_>>().join(" ")
}

pub(crate) fn problems(cluster: &mut Cluster, at: usize) -> String {
    let status: Status =
        ask_on(cluster, (at, CLIENT), &Request::Status(StatusOf::default())).expect("all may ask");
    let lines: Vec<String> = status
        .faults
        .iter()
        .map(|one| format!("{} {}: {} ({})", one.weight, one.subject, one.text, one.remedy))
        .collect();
    lines.join("\n")
}

/// The codes of the problems in `status`, each with its severity.
pub(crate) fn codes(cluster: &mut Cluster, at: usize) -> String {
    let status: CodedStatus =
        ask_on(cluster, (at, CLIENT), &Request::Status(StatusOf::default())).expect("all may ask");
    let codes = status.faults.iter().map(|fault| format!("{} {}", fault.weight, fault.code));
    codes.collect::<Vec<_>>().join(", ")
}

/// The findings of `doctor`, one on each line.
pub(crate) fn findings(cluster: &mut Cluster, at: usize) -> String {
    let found: Vec<Finding> =
        ask_on(cluster, (at, CLIENT), &Request::Doctor(Doctor::default())).expect("all may ask");
    let lines = found.iter().map(|one| format!("{} {}: {} ({})", one.weight, one.node, one.what, one.remedy));
    lines.collect::<Vec<_>>().join("\n")
}

pub(crate) fn kill(cluster: &mut Cluster, at: usize) {
    let host = cluster.id(at);
    cluster.end_agent(host, 137);
}

#[track_caller]
pub(crate) fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{text}");
}

#[test]
fn static_voter_without_its_files_shows_its_wait_for_a_stop_time() {
    for (ends_in, is_waiting) in [("40s", true), ("0s", false)] {
        let duty = json!({"name": "db", "start": "start", "stop": "stop", "ends_in": ends_in});
        let cluster = &mut cluster(&[json!({"lease_voters": ["n1"], "duties": [duty]})]);
        cluster.pass(seconds(10));
        assert_eq!(problems(cluster, 0).contains("grants no new lease for another 40 s"), is_waiting);

        cluster.pass(seconds(40));
        assert!(!codes(cluster, 0).contains("voter-abstaining"));

        // The clock of leases counts from the boot, and so is ahead of the agent's.
        let keys =
            json!({"node_name": "n1", "snapshot_path": "/s", "lease_voters": ["n1"], "duties": [duty]});
        let cluster = &mut Cluster::default();
        cluster.add_configured(1, &keys, None);
        cluster.give(0, Input::Boottime { ahead: seconds(7200) });
        cluster.give(0, Input::Started);
        cluster.client(0, CLIENT);
        cluster.pass(seconds(60));
        assert!(!codes(cluster, 0).contains("voter-abstaining"));
    }
}

#[test]
fn init_continues_as_soon_as_all_members_have_answered() {
    let mut cluster = cluster(&[json!({}), json!({}), json!({})]);
    let began = cluster.now;
    assert!(change(&mut cluster, 0, "init", &[]).expect("it is accepted").is_done);
    assert!(cluster.now.since(began) < Duration::from_millis(250), "{:?}", cluster.now.since(began));
}

#[test]
fn init_without_a_snapshot_names_the_flag() {
    let mut cluster = Cluster::default();
    let at = start(&mut cluster, 1, &json!({"snapshot_path": null, "encrypt_key": null}), None);
    cluster.pass(seconds(1));
    assert_has(&change(&mut cluster, at, "init", &[]).unwrap_err(), "Start the agent with -snapshot=PATH");
}

#[test]
fn bootstrap_of_hosts_that_list_only_each_other_names_retry_join() {
    let mut cluster = Cluster::default();
    for (number, other) in [(1, "127.0.0.2"), (2, "127.0.0.1")] {
        let keys = json!({"bootstrap_expect": 2, "retry_join": [other], "retry_interval": "5s", "reconnect_interval": "5s"});
        start(&mut cluster, number, &keys, None);
    }
    cluster.pass(seconds(15));
    assert_has(&problems(&mut cluster, 0), "n2 will create it");

    cluster.pass(seconds(30));
    let overdue = problems(&mut cluster, 0);
    assert_has(
        &overdue,
        "retry_join lacks its own address 127.0.0.1:7946, and the hosts in that list (n2) have not",
    );
    assert_has(&overdue, "on a listed host");
    assert!(!overdue.contains("will create it"), "{overdue}");
}

#[test]
fn init_refuses_an_unsafe_cluster_and_stores_nothing() {
    let cases = [
        ([json!({"encrypt_key": null}), json!({"encrypt_key": null})], "not encrypted"),
        (
            [json!({"lease_voters": ["n1"]}), json!({"lease_voters": ["n2"]})],
            "n1 and n2 differ in lease_voters",
        ),
        (
            [json!({"lease_voters": ["n2"]}), json!({"lease_voters": ["n2"], "voter": false})],
            "n2 cannot vote",
        ),
        ([json!({"lease_voters": ["n9"]}), json!({})], "no answer from n9"),
        ([json!({"voter": false}), json!({"snapshot_path": null})], "n1 cannot vote"),
    ];
    for (keys, expected) in cases {
        let mut cluster = cluster(&keys);
        assert_has(&change(&mut cluster, 0, "init", &[]).unwrap_err(), expected);
        assert!(cluster.hosts.iter().all(|host| !host.files.contains_key("/s.voter")));
    }
}

#[test]
fn init_refuses_while_members_may_be_missing() {
    let mut cluster = cluster(&vec![json!({}); 3]);
    kill(&mut cluster, 2);
    cluster.pass(seconds(10));
    assert_has(&change(&mut cluster, 0, "init", &[]).unwrap_err(), "not alive: n3");
    let lone = start(&mut cluster, 4, &json!({"retry_join": ["127.0.0.9"]}), None);
    cluster.pass(seconds(60));
    assert_has(&change(&mut cluster, lone, "init", &[]).unwrap_err(), "join addresses");
}

#[test]
fn voters_spread_over_zones_and_skip_hosts_that_opt_out() {
    let zone = |zone| json!({"tags": {"zone": zone}});
    let mut cluster = initialized(&[
        zone("a"),
        zone("a"),
        json!({"tags": {"zone": "d"}, "voter": false}),
        zone("b"),
        zone("c"),
    ]);
    assert_eq!(voters(&mut cluster, 1), "n1 n4 n5");
    assert_eq!(problems(&mut cluster, 1), "");
    assert_has(&change(&mut cluster, 1, "set", &["n1", "n2", "n3"]).unwrap_err(), "n3 cannot vote");
    assert_has(&change(&mut cluster, 1, "set", &["n9"]).unwrap_err(), "'n9' is not a member");
    assert_has(&change(&mut cluster, 1, "recover", &[]).unwrap_err(), "nothing to recover");
    cluster.client_of(1, 2, Caller::User(1000));
    let request = Request::ChangeVoters(ChangeVoters { action: "auto".into(), ..ChangeVoters::default() });
    assert_has(&ask_on::<VotersChanged>(&mut cluster, (1, 2), &request).unwrap_err(), "permission denied");
}

#[test]
fn seven_voters_with_long_names_use_calls() {
    let names: Vec<String> = (1..=7).map(|number| format!("{number}{}", "n".repeat(120))).collect();
    let mut cluster = initialized(
        &names.iter().map(|name| json!({"node_name": name, "lease_voters": names})).collect::<Vec<_>>(),
    );
    assert_eq!(voters(&mut cluster, 3), names.join(" "));
    assert_has(&problems(&mut cluster, 3), "lease_voters is obsolete");
}

#[test]
fn lost_quorum_is_recovered_and_old_voters_return_as_new_ones() {
    let mut cluster = initialized(&vec![json!({}); 3]);
    kill(&mut cluster, 0);
    kill(&mut cluster, 1);
    cluster.pass(seconds(40));
    assert_has(&problems(&mut cluster, 2), "villein voters recover");
    let plan = change(&mut cluster, 2, "recover", &["n1"]).expect("the quorum is lost");
    assert!(!plan.is_done && plan.lost == ["n1", "n2"] && plan.source == "n3", "{plan:?}");
    assert!(change(&mut cluster, 2, "recover", &["n1", "n2"]).expect("it is confirmed").is_done);
    cluster.pass(seconds(10));
    assert_eq!(voters(&mut cluster, 2), "n3");
    let back = [1, 2].map(|number| start(&mut cluster, number, &json!({}), Some(usize::from(number) - 1)));
    cluster.pass(seconds(30));
    assert_has(&cluster.log_since(back[0], 0), "the cluster was recovered without it");
    assert_eq!(voters(&mut cluster, back[1]), "n1 n2 n3");
}

#[test]
fn two_stores_that_meet_are_critical() {
    let mut cluster = initialized(&[json!({})]);
    let other = start(&mut cluster, 2, &json!({}), None);
    change(&mut cluster, other, "init", &[]).expect("it is alone");
    cluster.join(other, 0);
    cluster.pass(seconds(10));
    let problems = problems(&mut cluster, 0);
    assert_has(&problems, "bad n1: uses store");
    assert_has(&problems, "bad n2: uses store");
}

#[test]
fn static_lists_that_block_each_other_name_the_hosts_to_fix() {
    let (old, new) =
        (json!({"lease_voters": ["n1", "n2", "n3"]}), json!({"lease_voters": ["n1", "n4", "n5"]}));
    let mut cluster = cluster(&[new.clone(), old.clone(), old, new.clone(), new]);
    cluster.pass(seconds(10));
    assert_has(&problems(&mut cluster, 4), "bad quorum: blocked by another voter list on n2 and n3");

    let status: Status =
        ask_on(&mut cluster, (4, CLIENT), &Request::Status(StatusOf::default())).expect("all may ask");
    let conflicts: Vec<u64> = status
        .faults
        .iter()
        .filter(|fault| fault.code == "voter-list-conflict")
        .map(|fault| fault.cause)
        .collect();
    assert!(!conflicts.is_empty() && conflicts.iter().all(|cause| *cause == 1), "{status:?}");
}

#[test]
fn doctor_reports_that_a_rotation_is_due_also_after_a_restart() {
    let advice = |cluster: &mut Cluster, at| {
        let findings: Vec<Finding> =
            ask_on(cluster, (at, CLIENT), &Request::Doctor(Doctor::default())).expect("all may ask");
        findings
            .into_iter()
            .find(|finding| finding.remedy == "run 'villein keys -rotate'")
            .map(|finding| finding.weight)
    };
    let cluster = &mut cluster(&[json!({}), json!({})]);
    assert_eq!(advice(cluster, 0), None);
    kill(cluster, 0);
    let at = start(cluster, 1, &json!({}), Some(0));
    cluster.join(at, 1);
    for (days, weight) in [(300, "note"), (500, "odd")] {
        cluster.hosts[at].clock_ahead = days * 86_400;
        assert_eq!(advice(cluster, at), Some(weight.into()));
    }
    let key = Key { key: "ZmVkY2JhOTg3NjU0MzIxMA==".into() };
    for change in [Request::InstallKey(key.clone()), Request::UseKey(key)] {
        ask_on::<KeyReport>(cluster, (at, CLIENT), &change).expect("both members take it");
    }
    assert_eq!(advice(cluster, at), None);
}

#[test]
fn test_of_a_firewalled_host_does_not_spread_to_those_that_relay_it() {
    let cluster = &mut cluster(&vec![json!({}); 6]);
    cluster.hosts[5].is_firewalled = true;
    let request = Request::Doctor(Doctor { nodes: vec!["n6".into()], ..Doctor::default() });
    ask_on::<Vec<Finding>>(cluster, (0, CLIENT), &request).expect("all may ask");
    cluster.pass(seconds(20));
    assert_eq!((1..5).find(|at| cluster.log_since(*at, 0).contains("Remedy")), None);
}

#[test]
fn host_without_tcp_blames_neither_the_quorum_nor_other_hosts() {
    let cluster = &mut cluster(&vec![json!({"lease_voters": ["n1", "n2", "n3"]}); 4]);
    cluster.pass(seconds(10));
    for host in &mut cluster.hosts[..3] {
        host.is_firewalled = true;
    }
    let status: Status =
        ask_on(cluster, (3, CLIENT), &Request::Status(StatusOf::default())).expect("all may ask");
    let found: Vec<String> =
        status.faults.iter().map(|fault| format!("{} {}", fault.kind, fault.hosts[0])).collect();
    assert_eq!(found, ["contact n4"], "{status:?}");
}

#[test]
fn doctor_takes_a_late_answer_for_no_firewall() {
    let cluster = &mut cluster(&vec![json!({}); 4]);
    let slow = cluster.id(3);
    cluster.freeze(slow, Duration::from_millis(800));
    let request = Request::Doctor(Doctor { nodes: vec!["n4".into()], ..Doctor::default() });
    let findings: Vec<Finding> = ask_on(cluster, (0, CLIENT), &request).expect("all may ask");
    assert!(findings.iter().all(|finding| finding.weight == "note"), "{findings:?}");
}

#[test]
fn last_host_stops_looking_for_its_cluster_once_the_others_are_removed() {
    let keys = json!({"rejoin_after_leave": true, "retry_join": ["127.0.0.2"]});
    let cluster = &mut cluster(&[keys.clone(), json!({}), json!({})]);
    // Failures that come one by one would be believed.
    kill(cluster, 1);
    kill(cluster, 2);
    cluster.pass(seconds(60));
    kill(cluster, 0);
    let at = start(cluster, 1, &keys, Some(0));
    for (seq, name) in [(1, "unknown"), (2, "n2"), (3, "n3")] {
        cluster.pass(seconds(6));
        assert_has(&problems(cluster, at), "not joined");
        cluster.client(at, CLIENT + seq);
        cluster.request(
            at,
            CLIENT + seq,
            1,
            &Request::ForceLeave(ForceLeave { node: name.into(), prune: true }),
        );
    }
    cluster.pass(seconds(6));
    assert!(!problems(cluster, at).contains("not joined"));
}

#[test]
fn refused_prune_of_a_restarting_voter_leaves_its_vote() {
    let cluster = &mut initialized(&[json!({}), json!({}), json!({})]);
    let peers = |cluster: &mut Cluster| crate::kv::ask(cluster, 0, "GET status/peers", "").json();
    let before = peers(cluster);
    assert_eq!(before.as_array().map(Vec::len), Some(3));

    cluster.give(1, Input::Signal(Signal::Terminate));
    cluster.pass(seconds(1));
    cluster.client(0, CLIENT + 1);
    cluster.request(0, CLIENT + 1, 1, &Request::ForceLeave(ForceLeave { node: "n2".into(), prune: true }));
    cluster.pass(seconds(8));
    assert_eq!(peers(cluster), before);
}
