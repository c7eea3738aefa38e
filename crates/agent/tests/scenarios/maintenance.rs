//! Drains, removals and renames among managed voters. `cargo xtask sim agents --operator` tries them in any order.

use crate::kv::load_balancer;
use crate::lab::cluster::Cluster;
use crate::voters::{CLIENT, ask_on, assert_has, change, initialized, kill, problems, seconds, start};
use serde_json::json;
use villein_core::time::Duration;
use villein_rpc::Request;
use villein_rpc::drain::AwaitDrain;
use villein_rpc::request::{Drain, ForceLeave, Lock, TagChange};
use villein_rpc::response::Finding;
use villein_rpc::voters::{ChangeVoters, Margin, MarginFor, Voters, VotersChanged, intent};

const LOG: &str = "/s.store/log";

/// Connection of a duty's guard.
const GUARD: u64 = 9;

fn hosts(count: usize) -> Cluster {
    initialized(&vec![json!({}); count])
}

fn perform(cluster: &mut Cluster, at: usize, request: &Request) {
    cluster.request(at, CLIENT, 1, request);
    while cluster.take(at, CLIENT).is_empty() {
        cluster.pass(seconds(1) / 10);
    }
}

/// Returns the time that `drain` takes, and what its barrier reports.
fn drain(cluster: &mut Cluster, at: usize, timeout: Duration) -> (Duration, String) {
    let began = cluster.now;
    perform(cluster, at, &Request::Drain(Drain::default()));
    let barrier = AwaitDrain {
        duties: true,
        quorum: true,
        timeout: timeout.as_nanos() as u64,
        ..AwaitDrain::default()
    };
    let found: Vec<Finding> = ask_on(cluster, (at, CLIENT), &Request::AwaitDrain(barrier)).unwrap();
    (
        cluster.now.since(began),
        found.iter().map(|one| format!("{}: {}", one.weight, one.what)).collect::<Vec<_>>().join("; "),
    )
}

fn margin(cluster: &mut Cluster, at: usize, intent: &str, reserves: bool) -> Margin {
    ask_on(cluster, (at, CLIENT), &Request::Margin(MarginFor { intent: intent.into(), reserves })).unwrap()
}

fn listing(cluster: &mut Cluster, at: usize) -> Voters {
    ask_on(cluster, (at, CLIENT), &Request::Voters).unwrap()
}

/// The names of the voters, and those of learners in parentheses.
fn seats(cluster: &mut Cluster, at: usize) -> String {
    let all = listing(cluster, at).voters;
    let shown = all
        .iter()
        .map(|one| if one.role == "learner" { format!("({})", one.node) } else { one.node.to_string() });
    shown.collect::<Vec<_>>().join(" ")
}

#[test]
#[ignore = "slow"]
fn first_drain_is_quick_and_the_second_waits_for_the_handover() {
    let mut cluster = hosts(5);
    let (first, reported) = drain(&mut cluster, 0, seconds(60));
    assert!(first < seconds(2) && reported.is_empty(), "{first:?} {reported}");
    assert_has(&drain(&mut cluster, 1, seconds(2)).1, ": the quorum needs its vote until");
    assert_eq!(drain(&mut cluster, 1, seconds(60)).1, "");
    kill(&mut cluster, 0);
    kill(&mut cluster, 1);
    assert!(listing(&mut cluster, 2).tolerates >= 0);
    cluster.pass(seconds(30));
    assert_eq!(seats(&mut cluster, 2), "n3 n4 n5");
}

/// Four hosts. The first holds a lease with the default `ends_in` of a `stop` command, which lengthens every change of voters.
fn hosts_with_a_slow_duty() -> Cluster {
    let offers = json!({"duties": [{"name": "db", "start": "start", "stop": "stop"}]});
    let mut cluster = initialized(&[offers.clone(), json!({}), json!({}), offers]);

    // The lab runs no guard, so a client asks as one would.
    let ends_in = seconds(10).as_nanos() as u64;
    let lock = Lock { name: "db".into(), at_most: 1, wait: true, duty: 1, ends_in, ..Lock::default() };
    cluster.local_client(0, GUARD);
    cluster.request(0, GUARD, 1, &Request::Lock(lock));
    cluster.pass(seconds(60));

    assert_has(&String::from_utf8_lossy(&cluster.take(0, GUARD)), "held");
    assert_eq!(seats(&mut cluster, 0), "n1 n2 n3");
    cluster
}

#[test]
#[ignore = "slow"]
fn default_ends_in_leaves_time_for_the_handover_of_a_drain_and_a_leave() {
    // The quorum needs the second voter until the first has been replaced.
    let mut cluster = hosts_with_a_slow_duty();
    assert_eq!(drain(&mut cluster, 1, seconds(60)).1, "");
    assert_eq!(drain(&mut cluster, 2, seconds(60)).1, "");

    let mut cluster = hosts_with_a_slow_duty();
    perform(&mut cluster, 1, &Request::Leave);
    assert_eq!(seats(&mut cluster, 0), "n1 n3 n4");
    assert!(!cluster.hosts[1].printed.contains("leaving before another host"));
}

#[test]
fn drain_waits_for_a_template_that_lacks_its_key_only_if_that_may_name_hosts() {
    for (template, is_awaited) in [
        ("{{ kv('a') }}", false),
        ("{{ kv('a') }} {{ members | length }}", true),
        ("{{ kv('a') }} {{ leaders.gateway | length }}", true),
    ] {
        let cluster = &mut initialized(&[json!({}), load_balancer(template), json!({"voter": false})]);
        let barrier = AwaitDrain { timeout: seconds(5).as_nanos() as u64, ..AwaitDrain::default() };
        perform(cluster, 2, &Request::Drain(Drain::default()));
        let found: Vec<Finding> = ask_on(cluster, (2, CLIENT), &Request::AwaitDrain(barrier)).unwrap();
        assert_eq!(
            found.iter().any(|one| one.what.to_string().contains("/lb")),
            is_awaited,
            "{template}: {found:?}"
        );
    }
}

#[test]
fn vote_moves_even_if_its_host_and_the_leader_go_meanwhile() {
    let mut cluster = hosts(4);
    assert_eq!(listing(&mut cluster, 0).leader, "n1");
    perform(&mut cluster, 0, &Request::Drain(Drain::default()));
    kill(&mut cluster, 0);
    cluster.pass(seconds(30));
    assert_eq!(seats(&mut cluster, 2), "n2 n3 n4");
}

#[test]
#[ignore = "slow"]
fn former_voter_keeps_its_log_until_it_is_back_in_service() {
    let mut cluster = hosts(4);
    drain(&mut cluster, 1, seconds(60));
    cluster.pass(seconds(120));
    assert_eq!(seats(&mut cluster, 0), "n1 n3 n4");
    assert!(cluster.hosts[1].files.contains_key(LOG));
    perform(&mut cluster, 1, &Request::Drain(Drain { off: true, seconds: 0 }));
    cluster.pass(seconds(70));
    assert!(!cluster.hosts[1].files.contains_key(LOG));
    assert_eq!(seats(&mut cluster, 0), "n1 n3 n4");
}

#[test]
fn drain_warns_if_the_only_spare_hosts_are_ephemeral_or_drained() {
    let mut cluster = initialized(&[json!({}), json!({}), json!({}), json!({"away_time": "0"}), json!({})]);
    for at in [4, 0] {
        assert_eq!(drain(&mut cluster, at, seconds(60)).1, "");
    }
    assert_has(
        &drain(&mut cluster, 1, seconds(60)).1,
        "quorum: the quorum needs this host, because n1 is drained",
    );
    cluster.pass(seconds(30));
    assert_eq!(seats(&mut cluster, 2), "n1 n2 n3");
}

#[test]
fn static_voters_warn_too() {
    let mut cluster = crate::voters::cluster(&vec![json!({"lease_voters": ["n1", "n2", "n3"]}); 4]);
    assert_eq!(drain(&mut cluster, 0, seconds(60)).1, "");
    assert_eq!(drain(&mut cluster, 3, seconds(60)).1, "");
    assert_has(&drain(&mut cluster, 1, seconds(60)).1, "those in lease_voters");
}

#[test]
fn second_reservation_allows_for_the_first_until_that_is_released() {
    let mut cluster = hosts(3);
    assert_eq!(margin(&mut cluster, 1, intent::DRAIN, true).warning, "");
    let second = margin(&mut cluster, 2, intent::DRAIN, false);
    assert!(!second.warning.is_empty() && second.earlier == ["n2"], "{second:?}");
    assert_eq!(margin(&mut cluster, 2, intent::DRAIN_SERVICES, false).warning, "");
    margin(&mut cluster, 1, intent::NONE, false);
    assert_eq!(margin(&mut cluster, 2, intent::DRAIN, true), Margin::default());
}

#[test]
fn second_of_two_hosts_takes_the_vote_for_a_drain_but_not_for_a_failure() {
    let mut cluster = hosts(2);
    assert_eq!(seats(&mut cluster, 1), "n1 (n2)");
    assert!(!margin(&mut cluster, 0, intent::DRAIN_SERVICES, false).has_last_copy);
    assert_eq!(drain(&mut cluster, 0, seconds(60)).1, "");
    assert_eq!(seats(&mut cluster, 1), "(n1) n2");
    kill(&mut cluster, 1);
    cluster.pass(seconds(700));
    assert_eq!(listing(&mut cluster, 0).leader, "");
    assert!(margin(&mut cluster, 0, intent::LEAVE, false).has_last_copy);
    assert_eq!(change(&mut cluster, 0, "recover", &[]).unwrap().source, "n1");
}

#[test]
#[ignore = "slow"]
fn force_leave_without_a_spare_host_shrinks_the_voters_until_one_joins() {
    let mut cluster = hosts(3);
    kill(&mut cluster, 2);
    cluster.pass(seconds(700));
    assert_eq!(seats(&mut cluster, 0), "n1 n2 n3");
    perform(&mut cluster, 1, &Request::ForceLeave(ForceLeave { node: "n3".into(), prune: true }));
    cluster.pass(seconds(20));
    assert_eq!(seats(&mut cluster, 0), "n1 (n2)");
    let new = start(&mut cluster, 4, &json!({}), None);
    cluster.join(new, 0);
    cluster.pass(seconds(30));
    assert_eq!(seats(&mut cluster, 0), "n1 n2 n4");
}

#[test]
fn force_leave_directly_after_the_last_answer_removes_the_voter() {
    let mut cluster = hosts(3);
    kill(&mut cluster, 2);

    perform(&mut cluster, 0, &Request::ForceLeave(ForceLeave { node: "n3".into(), prune: false }));
    cluster.pass(seconds(20));
    assert_eq!(seats(&mut cluster, 0), "n1 (n2)");
}

#[test]
fn clone_of_a_voter_joins_and_keeps_the_log_aside() {
    let mut cluster = hosts(3);
    let clone = start(&mut cluster, 4, &json!({}), Some(0));
    cluster.join(clone, 0);
    cluster.pass(seconds(20));
    assert_eq!(problems(&mut cluster, clone), "");

    assert!(cluster.hosts[clone].files.contains_key("/s.store/log.old"));

    assert_eq!(seats(&mut cluster, clone), "n1 n2 n3");
}

#[test]
#[ignore = "slow"]
fn recovery_of_a_lone_clone_cannot_supersede_its_cluster() {
    let mut cluster = hosts(3);
    let (store, log) = (listing(&mut cluster, 0).store, cluster.hosts[0].files[LOG].clone());
    let clone = crate::voters::start_with_log(&mut cluster, 4, log.clone());
    cluster.pass(seconds(20));
    assert_has(&problems(&mut cluster, clone), "bad n4: has a log of the store from another name");
    assert_has(&change(&mut cluster, clone, "init", &[]).unwrap_err(), "run 'villein voters recover'");
    let plan = change(&mut cluster, clone, "recover", &[]).unwrap();
    assert!(plan.is_new_store && plan.unowned.starts_with(b"last written by n1"), "{plan:?}");
    assert_eq!(cluster.hosts[clone].files[LOG], log);

    assert!(change(&mut cluster, clone, "recover", &["none"]).unwrap().is_done);
    cluster.pass(seconds(20));
    cluster.join(clone, 0);
    cluster.pass(seconds(70));
    assert_eq!((listing(&mut cluster, 0).store, seats(&mut cluster, 0)), (store, "n1 n2 n3".to_owned()));
    assert_has(&problems(&mut cluster, 0), "bad n4: uses store");
}

#[test]
fn recovery_with_a_newer_unowned_log_needs_its_source_named() {
    let mut cluster = hosts(3);
    kill(&mut cluster, 2);
    cluster.pass(seconds(5));
    change(&mut cluster, 0, "set", &["n1", "n2", "n3"]).unwrap();
    kill(&mut cluster, 0);
    kill(&mut cluster, 1);
    let owner = start(&mut cluster, 3, &json!({}), Some(2));
    let renamed = start(&mut cluster, 1, &json!({"node_name": "renamed"}), Some(0));
    cluster.join(renamed, owner);
    cluster.pass(seconds(20));
    let error = change(&mut cluster, renamed, "recover", &["n1", "n2"]).unwrap_err();
    assert_has(&error, "The log on renamed is newer than the log on n3.");
    assert!(margin(&mut cluster, renamed, intent::LEAVE, false).has_last_copy);
    assert!(!margin(&mut cluster, owner, intent::LEAVE, false).has_last_copy);

    let mut recover_from = |source: &str, is_confirmed| {
        let names = vec!["n1".into(), "n2".into()];
        let request = ChangeVoters { action: "recover".into(), names, is_confirmed, source: source.into() };
        ask_on::<VotersChanged>(&mut cluster, (owner, CLIENT), &Request::ChangeVoters(request))
    };
    assert_has(&recover_from("n2", true).unwrap_err(), "n2 has reported no log");
    let plan = recover_from("n3", false).unwrap();
    assert!(
        plan.source == "n3" && plan.passed_over == ["renamed"] && plan.unknown == ["n1", "n2"],
        "{plan:?}"
    );
    assert!(recover_from("n3", true).unwrap().is_done);
    cluster.pass(seconds(15));
    assert!(cluster.hosts[renamed].files.contains_key("/s.store/log.old"));
}

#[test]
fn recovery_right_after_a_restore_counts_members_that_have_not_answered() {
    let mut cluster = hosts(3);
    for at in 0..3 {
        kill(&mut cluster, at);
        cluster.hosts[at].files.remove("/s.voter").expect("each host is a voter");
    }
    let first = start(&mut cluster, 1, &json!({}), Some(0));
    start(&mut cluster, 2, &json!({}), Some(1));
    cluster.pass(seconds(1));

    let plan = change(&mut cluster, first, "recover", &[]).unwrap();
    assert!(plan.is_new_store && plan.lost == ["n3"] && plan.unknown == ["n3"], "{plan:?}");
    assert!(
        !change(&mut cluster, first, "recover", &["none"]).unwrap().is_done,
        "n3 may have the newest log"
    );

    start(&mut cluster, 3, &json!({}), Some(2));
    let plan = change(&mut cluster, first, "recover", &[]).unwrap();
    assert!(plan.lost.is_empty() && plan.unknown.is_empty(), "{plan:?}");
}

#[test]
fn voters_that_were_reinstalled_do_not_count_as_copies() {
    let mut cluster = hosts(3);
    assert!(!margin(&mut cluster, 0, intent::LEAVE, false).has_last_copy);

    kill(&mut cluster, 1);
    kill(&mut cluster, 2);
    for number in [2, 3] {
        let reinstalled = start(&mut cluster, number, &json!({}), None);
        cluster.join(reinstalled, 0);
    }
    cluster.pass(seconds(10));
    assert_eq!(listing(&mut cluster, 0).voters[1].why, "its replica is not running");
    assert!(margin(&mut cluster, 0, intent::LEAVE, false).has_last_copy);
}

#[test]
fn host_that_has_just_joined_counts_as_a_successor() {
    let mut cluster = initialized(&[json!({})]);
    // The leading replica has just got a member list.
    let tags = [("role".into(), "web".into())].into();
    cluster.client(0, 2);
    cluster.request(0, 2, 1, &Request::Tags(TagChange { tags, delete_tags: Vec::new() }));
    cluster.pass(seconds(1) / 100);
    let new = start(&mut cluster, 2, &json!({}), None);
    cluster.join(new, 0);
    cluster.pass(seconds(1) / 100);
    assert_eq!(margin(&mut cluster, 0, intent::DRAIN, true).warning, "");
}
