//! `villein why` and the log explain the failure of a member.

use crate::support::{Agent, Printed, Program, Runtime, client, wait_until};

agent_tests! {
    failure_is_explained_by_its_witnesses,
}

fn failure_is_explained_by_its_witnesses(runtime: Runtime) {
    let ip = |number: usize| runtime.here(&format!("127.53.1.{number}"));
    let join = format!("-join={}", ip(1));
    let start = |number: usize| {
        let args: &[&str] = if number == 1 { &[] } else { &[&join] };
        Agent::on_loopback(runtime, &ip(number), &format!("web{number}"), args)
    };
    let agents: Vec<Agent> = (1..=4).map(start).collect();
    let why = |args: &[&str]| client(Program::Villein, &agents[0], &[&["why"], args].concat());
    let alive = || client(Program::Villein, &agents[0], &["members", "-status=alive"]).stdout;
    wait_until("all are there", || alive().lines().count() == 4, alive);

    let Printed { stdout, stderr, status } = why(&["nobody"]);
    assert_eq!((&*stdout, status), ("", Some(1)), "{stderr}");
    assert!(stderr.contains("knows no member or duty of that name"), "{stderr}");

    agents[3].signal("KILL");
    let failed = "[WARN] agent: web4 has failed: detected by web";
    wait_until("the log tells it", || agents[0].output().contains(failed), || agents[0].output());
    let log = agents[0].output();
    assert!(log.contains("[INFO] serf: EventMemberFailed: web4"), "Serf's line is there too: {log}");
    assert_eq!(log.matches("agent: web4 has failed").count(), 1, "{log}");

    let told = why(&["web4"]);
    assert_eq!(told.status, Some(0), "{told:?}");
    let lines: Vec<&str> = told.stdout.lines().collect();
    assert_eq!(lines[0], "web4 is failed; marked as failed once in the last day.");
    for expected in [" received the last packet from it", " suspected it: ", " marked it as failed"] {
        assert!(lines.iter().any(|line| line.contains(expected)), "{expected}: {told:?}");
    }
    let json: serde_json::Value =
        serde_json::from_str(&why(&["-format=json", "web4"]).stdout).expect("it is JSON");
    assert_eq!((&json["status"], &json["failures"]), (&"failed".into(), &1.into()), "{json}");
    let kinds: Vec<&str> =
        json["history"].as_array().into_iter().flatten().filter_map(|line| line["kind"].as_str()).collect();
    assert!(kinds.contains(&"heard") && kinds.contains(&"failed"), "{json}");
    let all = why(&[]);
    assert!(all.stdout.starts_with("web4: was marked as failed once, suspected by web"), "{all:?}");
    assert_eq!(all.status, Some(0));
}
