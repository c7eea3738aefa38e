//! The text and the verdict of `status`, and the web UI's headline, in each state of a cluster.

mod first_contact;
mod outages;
mod states;
mod survey;

use self::states::*;
use crate::lab::cluster::{Cluster, config_of};
use serde_json::Value;
use std::collections::BTreeSet;
use villein_agent::io::Input;
use villein_core::snapshot::Snapshot;
use villein_core::time::Duration;
use villein_rpc::request::{Doctor, StatusOf, UserEvent};
use villein_rpc::response::{Finding, FromReply, Status};
use villein_rpc::{Limits, Objects, Request};

/// Sends a request to `web1`, and waits for the body of its answer.
fn ask<T: FromReply>(cluster: &mut Cluster, request: &Request) -> T {
    ask_at(cluster, 0, request)
}

fn ask_at<T: FromReply>(cluster: &mut Cluster, at: usize, request: &Request) -> T {
    cluster.local_client(at, 2);
    cluster.request(at, 2, 1, request);
    let mut objects = Objects::new(Limits::RESPONSE);
    while objects.buffered() == 0 {
        objects.push(&cluster.take(at, 2));
        cluster.pass(SECOND / 100);
    }
    objects.next_object().expect("it has a header");
    T::from_reply(objects.next_object().expect("it is whole").expect("it has a body"))
        .expect("it is the answer")
}

fn status(cluster: &mut Cluster, node: &str) -> Status {
    ask(cluster, &Request::Status(StatusOf { node: node.into(), ..StatusOf::default() }))
}

fn summary(status: &Status, titles: impl Fn(&str) -> bool) -> String {
    let faults = status.faults.iter().map(|fault| format!("\n{} | {}", fault.subject, fault.text));
    let lists = status.lists.iter().filter(|list| titles(&list.title.to_string()));
    let items = lists.flat_map(|list| {
        list.items.iter().map(|item| format!("\n{}: {} {}", list.title, item.name, item.text))
    });
    status.headline.to_string() + &faults.chain(items).collect::<String>()
}

fn fits(text: &str, pattern: &str) -> bool {
    let pattern = regex::escape(pattern).replace('…', ".*");
    regex::Regex::new(&format!("^{pattern}$")).expect("it is escaped").is_match(text)
}

fn check(rows: &[Row], verdict: &str) {
    let mut wrong = Vec::new();
    for (name, make, expected, _) in rows {
        let mut cluster = make();
        let status = status(&mut cluster, "");
        let text = summary(&status, |title| title != "Last" && title != "Changes");
        let page: Value = serde_json::from_str(&get(&mut cluster, 0, "/v1/status")).expect("it is JSON");
        let doctor: Vec<Finding> = ask(&mut cluster, &Request::Doctor(Doctor::default()));
        let is_healthy = doctor.iter().all(|finding| finding.weight == "note");
        if !fits(&text, expected)
            || status.verdict != verdict
            || page["headline"] != *status.headline.to_string()
            || is_healthy != (verdict == "well")
        {
            wrong.push(format!("{name}: {}\n{text}\n{}\n{doctor:?}", status.verdict, page["headline"]));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

#[test]
#[ignore = "slow"]
fn planned_changes_are_no_fault() {
    check(HEALTHY, "well");
}

#[test]
#[ignore = "slow"]
fn each_fault_has_one_line() {
    check(FAULTS, "faults");
}

#[test]
fn a_partitioned_agent_blames_no_member() {
    check(UNSURE, "unsure");
}

#[test]
fn agent_that_was_partitioned_three_times_calls_no_other_flapping() {
    let mut cluster = plain(0, |_| ());
    for _ in 0..3 {
        cluster = after(cluster, 40, |all| all.hosts[0].side = 1);
        cluster = after(cluster, 90, |all| all.hosts[0].side = 0);
    }

    // The others are right to report it.
    for (at, flapping) in [(0, 0), (1, 1)] {
        let metrics = get(&mut cluster, at, "/metrics");
        assert!(metrics.contains(&format!("\nvillein_members_flapping {flapping}\n")), "{metrics}");
    }
    assert_eq!(status(&mut cluster, "").verdict, "well");
}

#[test]
fn partitioned_agent_is_sent_to_the_network() {
    let faults = status(&mut plain(30, |all| all.hosts[0].side = 1), "").faults;
    assert!(faults[0].remedy.starts_with(b"test the network"), "{faults:?}");
}

#[test]
fn partitioned_agent_logs_that_it_cannot_explain_failures() {
    let log = states::plain(60, |all| all.hosts[0].side = 1).log_since(0, 0);
    assert!(log.contains(" has failed: the cause is unknown, because this agent appears to be"), "{log}");
}

#[test]
fn targets_keep_their_labels_in_a_drain_and_hide_none_that_alerts_need() {
    let mut cluster =
        cluster(|_, config| drop(config.node.tags.insert("status".into(), "production".into())));
    let before = get(&mut cluster, 0, "/v1/targets?port=1");
    assert!(before.contains("\"tag_status\"") && !before.contains("\"status\""), "{before}");
    let mut cluster = after(cluster, 5, |all| drain(all, 2));
    assert_eq!(get(&mut cluster, 0, "/v1/targets?port=1"), before);
}

#[test]
#[ignore = "slow"]
fn keyring_is_advised_only_for_a_member() {
    for is_removed in [false, true] {
        let mut cluster = with_locked_out(is_removed);
        let faults = status(&mut cluster, "").faults;
        assert_eq!(faults.iter().any(|fault| fault.kind == "key" && fault.weight == "bad"), !is_removed);
        let doctor: Vec<Finding> = ask(&mut cluster, &Request::Doctor(Doctor::default()));
        assert_eq!(format!("{doctor:?}").contains("keyring"), !is_removed, "{doctor:?}");
    }
}

#[test]
fn concurrent_requests_share_one_fan_out() {
    let mut cluster = plain(1, |_| ());
    let dialed = |cluster: &Cluster| cluster.env.dialed.values().sum::<usize>();
    let before = dialed(&cluster);
    for _ in 0..40 {
        status(&mut cluster, "");
        cluster.pass(SECOND / 10);
    }
    assert_eq!(dialed(&cluster) - before, HOSTS - 1);
    cluster.pass(SECOND);
    status(&mut cluster, "");
    assert_eq!(dialed(&cluster) - before, 2 * (HOSTS - 1));
}

#[test]
fn a_member_has_a_view_of_its_own() {
    let mut cluster = with_check();
    let text = summary(&status(&mut cluster, "web2"), |_| true);
    let expected = "1 warning. web2 is alive.\ncheck disk | on web2: failing for 2 min: exit status 1\nAbout: address 127.0.0.2:7946\nAbout: release 0.…\n\
                    About: round trip … ms\nAbout: out of service check disk fails\nAbout: tags rack=r1\nChecks: disk fails, last …: exit status 1\n\
                    Changes: web2 went out of service: check disk fails";
    assert!(fits(&text, expected), "{text}");
    let mut cluster = after(cluster, 30, |all| kill(all, &[3]));
    let view = status(&mut cluster, "web4");
    let titles: BTreeSet<String> = view.lists.iter().map(|list| list.title.to_string()).collect();
    assert_eq!(
        (view.headline.to_string(), titles),
        (
            "1 critical problem. web4 has failed.".to_owned(),
            ["About", "Changes", "Evidence"].map(str::to_owned).into()
        )
    );
    assert!(get(&mut cluster, 0, "/v1/status?node=web9").contains("no member is named \\\"web9\\\""));
}

#[test]
#[ignore = "slow"]
fn user_events_evict_no_member_change() {
    let mut cluster = plain(20, |all| kill(all, &[3]));
    for number in 0..2000 {
        send(
            &mut cluster,
            0,
            &Request::Event(UserEvent { name: format!("job{number}").into(), ..UserEvent::default() }),
        );
        cluster.pass(SECOND / 20);
    }
    let text = summary(&status(&mut cluster, ""), |title| title == "Last");
    assert!(
        text.ends_with("\nLast: event job1999\nLast: web4 failed\nLast: web1 started its agent"),
        "{text}"
    );
}

#[test]
fn the_time_of_a_drain_outlives_the_agent() {
    let config = || {
        let mut config = config_of("web1", 1);
        config.node.snapshot = true;
        config
    };
    let before = after(Cluster::new([config()]), 200, |all| {
        all.local_client(0, CLIENT);
        drain(all, 0);
    });
    let mut cluster = Cluster::new([]);
    cluster.pass(Duration::from_hours(80));
    cluster.add(config(), Snapshot::parse(before.hosts[0].snapshot.bytes(), false));
    cluster.give(0, Input::ProcessEnv(villein_model::io::ProcessEnv::default()));
    cluster.begin(0);
    assert!(
        summary(&status(&mut cluster, ""), |title| title == "Out of service")
            .ends_with("web1 drained 3 d ago")
    );
}
