//! The handlers of `problem`: who runs them, how often, and with what.

mod explanations;
mod jobs;

use crate::lab::cluster::Cluster;
use crate::voters::{CLIENT, assert_has, cluster, initialized, kill, problems, seconds, start};
use serde_json::{Value, json};
use villein_agent::io::Input;
use villein_model::io::{ConfigFile, Signal};
use villein_rpc::duties::GuardReport;
use villein_rpc::request::{Drain, Lock, Request, Stop};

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
#[ignore = "slow"]
fn unchanged_ledger_is_not_sent_again_but_reaches_a_host_that_has_lost_it() {
    let streamed = |cluster: &mut Cluster| {
        let before: usize = cluster.hosts.iter().map(|host| host.streamed).sum();
        cluster.pass(seconds(300));
        cluster.hosts.iter().map(|host| host.streamed).sum::<usize>() - before
    };
    let cluster = &mut site(3, &settings());
    let fresh = streamed(cluster);

    let checks: Vec<Value> = (0..30).map(|at| json!({"name": format!("c{at}"), "check": "df"})).collect();
    let text = settings_with(&json!({"checks": checks})).to_string();
    cluster.hosts[2].failing.insert("df".to_owned());
    let files = vec![ConfigFile { path: "c.json".to_owned(), bytes: text.into() }];
    cluster.give(2, Input::ConfigRead(Ok(files.into())));
    cluster.pass(seconds(120));
    let files = vec![ConfigFile { path: "c.json".to_owned(), bytes: settings().to_string().into() }];
    cluster.give(2, Input::ConfigRead(Ok(files.into())));
    cluster.pass(seconds(120));

    let ledger = cluster.hosts[0].files["/s.alerts"].clone();
    let aged = streamed(cluster);
    assert!(ledger.len() > 2000 && aged < fresh + 2 * ledger.len(), "{fresh}, {aged}, {}", ledger.len());

    kill(cluster, 1);
    cluster.hosts[1].files.remove("/s.alerts");
    let at = start(cluster, 2, &settings(), Some(1));
    cluster.pass(seconds(35));
    assert_eq!(cluster.hosts[at].files["/s.alerts"], cluster.hosts[0].files["/s.alerts"]);
}

#[test]
fn test_message_runs_the_handlers_of_this_host() {
    let cluster = &mut site(2, &settings());
    let ask = |cluster: &mut Cluster| {
        let mut bytes = Vec::new();
        Request::NotifyTest.encode(1, &mut bytes);
        cluster.client_sends(1, CLIENT, &bytes);
        String::from_utf8_lossy(&cluster.take(1, CLIENT)).into_owned()
    };
    assert!(!ask(cluster).contains("failed"));
    assert_eq!(messages(cluster), ["n2: test test cluster"]);
    cluster.env.failing.insert("notify".to_owned());
    assert_has(&ask(cluster), "handler notify has failed to deliver alerts: exit status 1");
}

/// Two hosts without a store, with these further settings.
fn pair(more: &Value) -> Cluster {
    let mut cluster = cluster(&vec![settings_with(more); 2]);
    cluster.pass(seconds(65));
    cluster
}

fn settings_with(more: &Value) -> Value {
    let mut settings = settings();
    settings.as_object_mut().expect("it is one").extend(more.as_object().expect("it is one").clone());
    settings
}

/// The alerts of the next seconds, each as `CODE HOST STATE`, or with its end in place of its state.
fn alerts_within(time: u64, cluster: &mut Cluster) -> Vec<String> {
    cluster.pass(seconds(time));
    let describe = |alert: &Value| {
        let last = if alert["end"].is_null() { "state" } else { "end" };
        ["code", "host", last].map(|key| alert[key].as_str().unwrap_or("cluster")).join(" ")
    };
    let messages = take(cluster);
    let all = messages.iter().flat_map(|(_, body)| body["alerts"].as_array().expect("it has some"));
    let mut all: Vec<String> = all.map(describe).collect();
    all.sort_unstable();
    all
}

#[test]
fn forgotten_host_is_not_resolved() {
    let cluster = &mut pair(&json!({"reconnect_timeout": "45s"}));
    kill(cluster, 1);
    cluster.pass(seconds(120));

    let [(_, began), (_, ended)] = &take(cluster)[..] else { panic!("not two messages") };
    assert_eq!(began["partitioned"], true);
    assert_has(
        began["text"].as_str().unwrap(),
        "Code: host-failed\n\nSent by n1, which reaches no other member",
    );
    assert_eq!([&ended["severity"], &ended["alerts"][0]["end"]], ["info", "unobservable"]);
    assert_has(ended["summary"].as_str().unwrap(), "no longer observed after");
}

#[test]
#[ignore = "slow"]
fn unplugged_host_blames_no_peer_when_it_is_back() {
    for (hosts, unplugged, time) in [(2, 0, 40), (2, 1, 40), (2, 1, 47), (3, 0, 60), (3, 2, 60)] {
        let cluster = &mut if hosts == 2 { pair(&json!({})) } else { site(hosts, &settings()) };
        cluster.hosts[unplugged].side = 1;
        cluster.hosts[unplugged].failing.insert("notify".to_owned());
        cluster.pass(seconds(time));
        assert!(!take(cluster).is_empty());

        cluster.hosts[unplugged].side = 0;
        cluster.hosts[unplugged].failing.clear();
        let name = format!("n{}", unplugged + 1);
        let alerts = alerts_within(120, cluster);
        assert!(alerts.contains(&format!("host-failed {name} repaired")), "{hosts} hosts: {alerts:?}");
        assert!(alerts.iter().all(|alert| alert.contains(&name)), "{name} of {hosts}: {alerts:?}");
    }
}

/// The connection of the guard that these tests play, and the sequence number of its request for the lease.
const GUARD: u64 = 2;
const LOCK: u64 = 2;

fn settings_with_duty() -> Value {
    settings_with(&json!({"duties": [{"name": "vip", "run": "job", "quorum": false}]}))
}

fn start_guard(cluster: &mut Cluster, at: usize) {
    let status = json!({"work": 1, "has_no_quorum": true}).to_string();
    let mut bytes = Vec::new();
    Request::GuardReport(GuardReport { name: "vip".into(), status: status.into() }).encode(1, &mut bytes);
    cluster.local_client(at, GUARD);
    cluster.client_sends(at, GUARD, &bytes);
    request_lease(cluster, at);
}

fn request_lease(cluster: &mut Cluster, at: usize) {
    let lock = Lock { name: "vip".into(), at_most: 1, wait: true, duty: 1, ..Lock::default() };
    cluster.request(at, GUARD, LOCK, &Request::Lock(lock));
}

/// `n1` leads a duty without a quorum, and `n2` is its standby.
fn pair_with_duty() -> Cluster {
    let mut cluster = cluster(&vec![settings_with_duty(); 2]);
    for at in [0, 1] {
        start_guard(&mut cluster, at);
        cluster.pass(seconds(35));
    }
    cluster
}

#[test]
fn power_loss_of_both_hosts_is_reported_with_its_length() {
    for (leader, words) in [(2, "restarted on n1"), (3, "moved from n1 to n2")] {
        let cluster = &mut pair_with_duty();
        kill(cluster, 0);
        kill(cluster, 1);
        cluster.pass(seconds(300));

        start(cluster, 1, &settings_with_duty(), Some(0));
        start(cluster, 2, &settings_with_duty(), Some(1));
        start_guard(cluster, leader);
        cluster.pass(seconds(75));

        let texts: String = take(cluster).iter().map(|(_, body)| body["text"].as_str().unwrap()).collect();
        assert_has(
            &texts,
            &format!("{words}: the host or its agent was down; the outage lasted about 5 min"),
        );
    }
}

#[test]
fn moves_in_one_message_are_in_order() {
    let cluster = &mut pair_with_duty();
    // The duty had no leader until the first guard started.
    take(cluster);

    for leader in [0, 1, 0, 1, 0] {
        cluster.request(leader, GUARD, 3, &Request::Stop(Stop { stop: LOCK }));
        cluster.pass(seconds(1) / 10);
        request_lease(cluster, leader);
    }
    cluster.pass(seconds(30));

    let moves = ["n2", "n1", "n2", "n1", "n2"].map(|host| format!("moved move {host}"));
    assert_eq!(messages(cluster), [format!("n1: {}", moves.join(", "))]);
}

#[test]
fn standby_that_has_led_in_a_partition_reports_no_move_afterwards() {
    let cluster = &mut pair_with_duty();

    // Any attempt could meet the moment at which the network returns, so only the first one blames the leader.
    cluster.hosts[1].side = 1;
    cluster.hosts[1].failing.insert("notify".to_owned());
    cluster.pass(seconds(50));
    let mut attempts = messages(cluster);
    attempts.retain(|message| message.starts_with("n2:"));
    assert!(attempts[0].contains("failed n1") && attempts[0].contains("moved"), "{attempts:?}");
    assert!(
        attempts[1..].iter().all(|message| !message.contains("n1") && !message.contains("moved")),
        "{attempts:?}"
    );

    cluster.hosts[1].side = 0;
    cluster.hosts[1].failing.clear();
    cluster.pass(seconds(2));
    cluster.request(1, GUARD, 3, &Request::Stop(Stop { stop: LOCK }));
    cluster.pass(seconds(60));
    let texts: String = take(cluster).iter().map(|(_, body)| body["text"].as_str().unwrap()).collect();
    assert_has(&texts, "duty vip also ran on n2");
    assert!(!texts.contains("moved from") && !texts.contains("n1: failed"), "{texts}");
}

#[test]
fn outage_that_has_ended_before_its_delivery_is_reported_with_its_length() {
    let cluster = &mut pair(&json!({}));
    cluster.env.failing.insert("notify".to_owned());
    kill(cluster, 1);
    cluster.pass(seconds(200));
    start(cluster, 2, &settings(), Some(1));
    take(cluster);

    cluster.env.failing.clear();
    cluster.pass(seconds(60));
    let texts: String = take(cluster).iter().map(|(_, body)| body["text"].as_str().unwrap()).collect();
    assert_has(&texts, "resolved after 3 min: n2: failed");
    assert!(!texts.contains("critical"), "{texts}");
}

#[test]
fn failure_of_the_peer_is_still_sent_after_the_receiver_was_down() {
    let cluster = &mut pair(&json!({}));
    cluster.env.failing.insert("notify".to_owned());
    kill(cluster, 1);
    alerts_within(30, cluster);

    cluster.env.failing.clear();
    let alerts = alerts_within(90, cluster);
    assert!(alerts.contains(&"host-failed n2 began".to_owned()), "{alerts:?}");
}

#[test]
fn drain_explains_an_outage_only_without_a_failure() {
    let cluster =
        &mut pair(&json!({"services": [{"name": "web", "port": 80, "check": "check", "every": "2s"}]}));
    cluster.request(1, CLIENT, 1, &Request::Drain(Drain::default()));
    assert_eq!(alerts_within(40, cluster), [""; 0]);

    cluster.hosts[0].failing.insert("check".to_owned());
    assert_eq!(alerts_within(40, cluster), ["instance-failing n1 began", "service-down cluster began"]);

    // A drain hides the failing check, but repairs nothing.
    cluster.request(0, CLIENT, 1, &Request::Drain(Drain::default()));
    assert_eq!(alerts_within(40, cluster), ["instance-failing n1 unobservable"]);

    cluster.request(1, CLIENT, 2, &Request::Drain(Drain { off: true, ..Drain::default() }));
    assert_eq!(alerts_within(40, cluster), ["service-down cluster repaired"]);
    cluster.request(1, CLIENT, 3, &Request::Drain(Drain::default()));
    assert_eq!(alerts_within(40, cluster), [""; 0]);
}

#[test]
fn accepted_warning_ends_its_alert_and_is_no_problem_on_any_host() {
    let checks = json!([{"name": "disk", "command": "check", "every": "2s"}]);
    let cluster = &mut pair(&json!({"checks": checks}));
    cluster.hosts[1].failing.insert("check".to_owned());
    cluster.hosts[1].clock_ahead = 60;
    assert_eq!(alerts_within(45, cluster), ["check-failing n2 began", "clock-skew n2 began"]);

    // The file lacks the settings that only a restart applies.
    let accepted = ["check-failing:disk", "clock-skew", "config-needs-restart"];
    let text = settings_with(&json!({"checks": checks, "accept_warnings": accepted})).to_string();
    cluster.give(
        1,
        Input::ConfigRead(Ok(vec![ConfigFile { path: "c.json".to_owned(), bytes: text.into() }].into())),
    );
    assert_eq!(alerts_within(45, cluster), ["check-failing n2 accepted", "clock-skew n2 accepted"]);
    assert_eq!([problems(cluster, 0), problems(cluster, 1)], ["", ""]);
}

#[test]
fn full_list_keeps_its_instances_and_names_what_it_cannot_announce() {
    let settings = |instances: u16| {
        let service =
            |port| json!({"name": "web", "id": format!("web{port}"), "port": port, "check": "none"});
        let duties = json!([{"name": "vip", "run": "job", "quorum": false}]);
        settings_with(
            &json!({"services": (1..=instances).map(service).collect::<Vec<_>>(), "duties": duties}),
        )
    };
    let cluster = &mut cluster(&[settings(253), settings(256)]);

    let found = problems(cluster, 0);
    let lost = "its duty vip, that it sends notifications and the addresses of vip";
    assert_has(
        &found,
        &format!("odd n2: has no room beside its instances to announce {lost}: the limit is 256"),
    );
    assert!(!found.contains("n1: has no room") && !found.contains("not advertised"), "{found}");
}
