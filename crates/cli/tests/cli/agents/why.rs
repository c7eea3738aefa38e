//! `villein why` and the log explain the failure of a member or a service.

use crate::support::host::{Host, succeeds, villein};
use crate::support::{Agent, Printed, Program, Runtime, client, wait_until};
use serde_json::{Value, json};

agent_tests! {
    failure_is_explained_by_its_witnesses,
    failing_service_is_explained_on_another_host,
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
    assert!(stderr.contains("knows no member, duty, service, site or job of that name"), "{stderr}");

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
    let json: Value = serde_json::from_str(&why(&["-format=json", "web4"]).stdout).expect("it is JSON");
    assert_eq!((&json["status"], &json["failures"]), (&"failed".into(), &1.into()), "{json}");
    let kinds: Vec<&str> =
        json["history"].as_array().into_iter().flatten().filter_map(|line| line["kind"].as_str()).collect();
    assert!(kinds.contains(&"heard") && kinds.contains(&"failed"), "{json}");
    let all = why(&[]);
    assert!(all.stdout.starts_with("web4: was marked as failed once, suspected by web"), "{all:?}");
    assert_eq!(all.status, Some(0));
}

fn failing_service_is_explained_on_another_host(runtime: Runtime) {
    let lb = Host::new("lb", &runtime.here("127.53.1.11"), runtime, |_| json!({}));
    let app = Host::new("app", &runtime.here("127.53.1.12"), runtime, |dir| {
        let check = format!("if test -e {}; then echo no database; exit 1; fi", dir.path("broken").display());
        json!({"services": [
            {"name": "app", "port": 1, "check": "true"},
            {"name": "primary", "port": 2, "check": "echo a replica; exit 1", "may_fail": true},
            {"name": "web", "port": 3, "check": check, "every": "1s", "failures": 1},
        ]})
    });
    let json_of = |args: &str| -> Value { serde_json::from_str(&succeeds(&lb, args)).expect("it is JSON") };
    succeeds(&app, &format!("join {}", lb.ip));
    lb.sees("app=well primary=ill web=well");
    assert!(succeeds(&lb, "doctor web").ends_with("Nothing is wrong.\n"));

    std::fs::write(app.dir.path("broken"), "").expect("the directory is writable");
    lb.sees("app=well primary=ill web=ill");
    for (args, status) in [("why web", 0), ("doctor WEB", 1)] {
        let printed = villein(&lb, args);
        for part in ["0/1 healthy", "no database", "[instance-failing]", "app reported service web unhealthy"]
        {
            assert!(printed.stdout.contains(part), "{part}: {printed:?}");
        }
        assert!(printed.status == Some(status) && !printed.stdout.contains("primary"), "{printed:?}");
    }
    assert!(succeeds(&lb, "why primary").contains("a replica"), "a check that may fail is explained too");

    let web = json_of("why -format=json web");
    assert!(web["instances"][0]["state"] == "ill" && web["instances"][0]["health"] == "unhealthy", "{web}");
    assert!(web["problems"][0]["weight"] == "bad" && web["problems"][0]["severity"] == "critical", "{web}");
    let out = villein(&lb, "services -state=out");
    assert!(out.stdout.is_empty() && out.stderr.contains("-state=unavailable to see 2 more"), "{out:?}");

    // The name of a member keeps its meaning.
    let member = villein(&lb, "why app");
    assert!(!member.stdout.contains("service") && member.stderr.contains("also a service"), "{member:?}");
    assert!(!villein(&lb, "doctor app").stdout.contains("is a service"));
}
