//! The handlers of `problem`: who runs them, how often, and with what.

use crate::lab::cluster::Cluster;
use crate::voters::{CLIENT, assert_has, initialized, kill, problems, seconds, start};
use serde_json::{Value, json};
use villein_agent::internal::io::Input;
use villein_agent::io::Signal;
use villein_rpc::internal::AnyRequest;

fn settings() -> Value {
    json!({"event_handlers": ["problem=notify", "*=other"], "rejoin_after_leave": true, "retry_join": ["127.0.0.1", "127.0.0.2"]})
}

/// Hosts whose start is long past.
fn site(hosts: usize, settings: &Value) -> Cluster {
    let mut cluster = initialized(&vec![settings.clone(); hosts]);
    cluster.pass(seconds(60));
    assert_eq!(messages(&mut cluster), [""; 0]);
    cluster
}

fn take(cluster: &mut Cluster) -> Vec<(String, Value)> {
    let all = cluster.hosts.iter_mut().flat_map(|host| std::mem::take(&mut host.alerts));
    all.map(|(command, input)| (command, serde_json::from_str(&input).expect("it is JSON"))).collect()
}

/// Each call since the last look, as `SENDER: STATE KIND HOST, ...`.
fn messages(cluster: &mut Cluster) -> Vec<String> {
    let text = |value: &Value| value.as_str().unwrap_or("cluster").to_owned();
    let alert = |alert: &Value| ["state", "kind", "host"].map(|key| text(&alert[key])).join(" ");
    let message = |(_, body): (String, Value)| {
        let alerts: Vec<String> = body["alerts"].as_array().expect("it has some").iter().map(alert).collect();
        format!("{}: {}", text(&body["sender"]), alerts.join(", "))
    };
    take(cluster).into_iter().map(message).collect()
}

/// The calls within 30 s. No further one may follow.
#[track_caller]
fn soon(cluster: &mut Cluster) -> Vec<String> {
    cluster.pass(seconds(30));
    let early = messages(cluster);
    cluster.pass(seconds(120));
    assert_eq!(messages(cluster), [""; 0], "after {early:?}");
    early
}

#[test]
#[ignore = "slow"]
fn killed_host_gives_one_message_and_one_at_the_end() {
    let cluster = &mut site(4, &settings());
    kill(cluster, 3);
    cluster.pass(seconds(30));
    let [(_, began)] = &take(cluster)[..] else { panic!("not one message") };
    assert_has(began["summary"].as_str().unwrap(), "critical: n4: failed");
    assert_has(began["text"].as_str().unwrap(), "'villein force-leave n4'");
    start(cluster, 4, &settings(), Some(3));
    cluster.pass(seconds(150));
    let [(_, ended)] = &take(cluster)[..] else { panic!("not one message") };
    assert_has(ended["summary"].as_str().unwrap(), "resolved after");
    assert_eq!(began["alerts"][0]["id"], ended["alerts"][0]["id"]);
    assert!(cluster.hosts.iter().all(|host| host.alerts.is_empty()));
}

#[test]
#[ignore = "slow"]
fn next_host_reports_the_death_of_the_notifying_one_and_repeats_nothing() {
    let cluster = &mut site(5, &settings());
    kill(cluster, 4);
    assert_eq!(soon(cluster), ["n1: began failed n5"]);
    kill(cluster, 0);
    assert_eq!(soon(cluster), ["n2: began failed n1"]);
    start(cluster, 1, &settings(), Some(0));
    assert_eq!(soon(cluster), ["n1: ended failed n1"]);
}

#[test]
#[ignore = "slow"]
fn lost_quorum_gives_one_message_with_or_without_other_hosts() {
    for (hosts, alerts) in [(5, 3), (3, 1)] {
        let cluster = &mut site(hosts, &settings());
        kill(cluster, 1);
        kill(cluster, 2);
        let [began] = &soon(cluster)[..] else { panic!("not one message") };
        assert!(
            began.starts_with("n1: began quorum cluster") && began.split(',').count() == alerts,
            "{began}"
        );
        start(cluster, 2, &settings(), Some(1));
        start(cluster, 3, &settings(), Some(2));
        let ended = soon(cluster);
        assert!(ended.len() == 1 && ended[0].starts_with("n1: ended quorum cluster"), "{ended:?}");
    }
}

#[test]
#[ignore = "slow"]
fn last_host_blames_no_further_one_and_ends_no_earlier_failure() {
    let cluster = &mut site(3, &settings());
    kill(cluster, 2);
    assert_eq!(soon(cluster), ["n1: began failed n3"]);
    kill(cluster, 1);
    assert_eq!(soon(cluster), ["n1: began quorum cluster, began contact n1"]);
    start(cluster, 2, &settings(), Some(1));
    assert_eq!(soon(cluster), ["n1: ended quorum cluster, ended contact n1"]);
}

#[test]
#[ignore = "slow"]
fn at_most_three_hosts_try_and_a_handler_that_works_is_not_repeated() {
    let mut settings = settings();
    settings["event_handlers"] = json!(["problem=notify-mail", "problem=notify-chat"]);
    let cluster = &mut site(5, &settings);
    cluster.env.failing.insert("notify-chat".to_owned());
    kill(cluster, 4);
    cluster.pass(seconds(300));
    let all = take(cluster);
    let is_of_n5 =
        |body: &Value| body["alerts"].as_array().unwrap().iter().any(|alert| alert["host"] == "n5");
    let senders = |command: &str| -> Vec<&str> {
        let own = all.iter().filter(|(line, body)| line == command && is_of_n5(body));
        own.map(|(_, body)| body["sender"].as_str().unwrap()).collect()
    };
    assert_eq!(senders("notify-mail"), ["n1"]);
    let mut tried = senders("notify-chat");
    assert!(tried.len() < 15, "{tried:?}");
    tried.dedup();
    assert_eq!(tried, ["n1", "n2", "n3"]);
    assert_has(&problems(cluster, 3), "handler notify-chat");
    cluster.env.failing.clear();
    cluster.pass(seconds(300));
    assert_eq!(take(cluster).iter().filter(|(_, body)| is_of_n5(body)).count(), 1);
}

#[test]
#[ignore = "slow"]
fn next_host_delivers_if_the_handler_fails_on_the_first() {
    let cluster = &mut site(4, &settings());
    cluster.hosts[0].failing.insert("notify".to_owned());
    kill(cluster, 3);
    cluster.pass(seconds(120));
    assert_eq!(messages(cluster), ["n1: began failed n4", "n2: began failed n4", "n2: began handler n1"]);
}

#[test]
#[ignore = "slow"]
fn host_that_flaps_is_reported_a_few_times_and_ends_once_it_is_calm() {
    let cluster = &mut site(4, &settings());
    let mut last = 3;
    for _ in 0..10 {
        kill(cluster, last);
        cluster.pass(seconds(40));
        last = start(cluster, 4, &settings(), Some(last));
        cluster.pass(seconds(40));
    }
    let failures = |all: Vec<String>| {
        all.into_iter().filter(|message| message.contains("failed n4")).collect::<Vec<_>>()
    };
    assert_eq!(failures(messages(cluster)).len(), 5);
    cluster.pass(seconds(16 * 60));
    assert_eq!(failures(messages(cluster)), ["n1: ended failed n4"]);
}

#[test]
#[ignore = "slow"]
fn short_problem_and_restarts_send_nothing() {
    let cluster = &mut site(3, &settings());
    for at in 0..3 {
        cluster.give(at, Input::Signal(Signal::Interrupt));
        while cluster.hosts[at].exit.is_none() {
            cluster.pass(seconds(1));
        }
        start(cluster, at as u8 + 1, &settings(), Some(at));
        cluster.pass(seconds(30));
    }
    cluster.hosts[5].clock_ahead = 60;
    cluster.pass(seconds(6));
    cluster.hosts[5].clock_ahead = 0;
    assert_eq!(soon(cluster), [""; 0]);
}

#[test]
#[ignore = "slow"]
fn only_host_with_the_handler_remembers_across_its_restart() {
    let mut monitor = settings();
    monitor["voter"] = false.into();
    let cluster = &mut initialized(&[json!({}), json!({}), json!({}), json!({}), monitor.clone()]);
    kill(cluster, 3);
    assert_eq!(soon(cluster), ["n5: began failed n4"]);
    kill(cluster, 4);
    start(cluster, 5, &monitor, Some(4));
    assert_eq!(soon(cluster), [""; 0]);
    start(cluster, 4, &json!({"retry_join": ["127.0.0.1"]}), Some(3));
    assert_eq!(soon(cluster), ["n5: ended failed n4"]);
}

#[test]
fn test_message_runs_the_handlers_of_this_host() {
    let cluster = &mut site(2, &settings());
    let ask = |cluster: &mut Cluster| {
        let mut bytes = Vec::new();
        AnyRequest::NotifyTest.encode(1, &mut bytes);
        cluster.client_sends(1, CLIENT, &bytes);
        String::from_utf8_lossy(&cluster.take(1, CLIENT)).into_owned()
    };
    assert!(!ask(cluster).contains("failed"));
    assert_eq!(messages(cluster), ["n2: test test cluster"]);
    cluster.env.failing.insert("notify".to_owned());
    assert_has(&ask(cluster), "handler notify has failed to deliver alerts: exit status 1");
}
