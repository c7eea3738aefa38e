//! `status` and `doctor` with the name of a service or a duty.

use crate::support::host::{Host, succeeds, villein};
use crate::support::terminal::Terminal;
use crate::support::{Printed, Program, Runtime, TempDir, first};
use serde_json::{Value, json};
use std::fs;
use std::process::Command;

agent_tests! {
    service_status_follows_its_own_problems,
    duty_status_follows_its_own_problems,
    doctor_wraps_only_in_a_terminal,
}

/// A check that fails while the host's directory has the file `broken`.
fn check(dir: &TempDir) -> String {
    format!("if test -e {}; then echo no database; exit 1; fi", dir.path("broken").display())
}

#[track_caller]
fn until(host: &Host, args: &str, status: i32, text: &str) -> Printed {
    let is_wanted = |printed: &Printed| printed.status == Some(status) && printed.stdout.contains(text);
    first(&format!("{args} exits with {status}: {text}"), || villein(host, args), is_wanted)
}

fn json_of(host: &Host, args: &str) -> Value {
    let printed = villein(host, args);
    serde_json::from_str(&printed.stdout).unwrap_or_else(|_| panic!("{printed:?}"))
}

fn service_status_follows_its_own_problems(runtime: Runtime) {
    let host = Host::new("app", &runtime.here("127.53.7.1"), runtime, |dir| {
        json!({"services": [
            {"name": "app", "port": 1, "check": "true"},
            {"name": "db", "port": 2, "check": "true"},
            {"name": "web", "port": 3, "check": check(dir), "every": "1s", "failures": 1},
        ]})
    });
    let well = until(&host, "status web", 0, "Nothing is wrong. web is a service; 1/1 healthy.\n");
    assert!(
        well.stdout.contains("Instances\n  app  healthy\n") && !well.stdout.contains("doctor"),
        "{well:?}"
    );
    assert!(succeeds(&host, "status app").starts_with("Nothing is wrong. app is alive."), "the member wins");

    fs::write(host.dir.path("broken"), "").expect("the directory is writable");
    let down = until(&host, "status web", 1, "1 critical problem, 1 warning. web is a service; 0/1 healthy.");
    assert!(
        down.stdout.contains("no database") && down.stdout.contains("Run 'villein doctor web' "),
        "{down:?}"
    );
    assert!(villein(&host, "status").stdout.contains("Run 'villein doctor' "));
    assert!(!succeeds(&host, "status db").contains("web"));
    assert_eq!(villein(&host, "status db web").status, Some(1));

    let web = json_of(&host, "status -format=json web");
    assert!(web["verdict"] == "faults" && web["faults"][0]["code"] == "service-down", "{web}");
    assert_eq!(web["lists"]["instances"][0]["name"], "app", "{web}");

    let old = json!({"services": [{"name": "old", "port": 4, "check": "true"}]});
    fs::write(host.dir.path("etc/2.json"), old.to_string()).expect("the directory is writable");
    succeeds(&host, "reload");
    until(&host, "status old", 0, "1/1 healthy");
    fs::remove_file(host.dir.path("etc/2.json")).expect("it exists");
    succeeds(&host, "reload -force");
    until(&host, "status old", 2, "old is a service; 0/0 healthy. No host offers it");

    let unknown = villein(&host, "status nothing");
    assert_eq!((unknown.status, &*unknown.stdout), (Some(2), ""));
    assert!(unknown.stderr.contains("no member is named \"nothing\"\nNo service or duty"), "{unknown:?}");
}

fn duty_status_follows_its_own_problems(runtime: Runtime) {
    let host = Host::new("n1", &runtime.here("127.53.7.2"), runtime, |_| json!({}));
    succeeds(&host, "init");
    let worker = json!({"name": "worker", "run": "sleep 1000", "check": check(&host.dir), "every": "1s", "failures": 1});
    let configure = |duties: Value| {
        let settings = json!({"duties": duties, "services": [{"name": "db", "port": 1, "check": "true"}]});
        fs::write(host.dir.path("etc/2.json"), settings.to_string()).expect("the directory is writable");
        succeeds(&host, "reload");
    };
    let db = json!({"name": "db", "run": "sleep 1000"});
    configure(json!([worker, db]));

    until(&host, "status worker", 0, "Nothing is wrong. worker is a duty; it runs on n1.\n");
    assert!(succeeds(&host, "doctor worker").ends_with("Nothing is wrong.\n"));
    assert_eq!(json_of(&host, "status -format=json worker")["lists"]["duty"][0]["name"], "leader");
    until(&host, "status db", 0, "db is a service; 1/1 healthy. db is a duty; it runs on n1.");

    fs::write(host.dir.path("broken"), "").expect("the directory is writable");
    until(&host, "status -format=json worker", 1, "\"duty-no-leader\"");
    until(&host, "doctor worker", 1, "[duty-no-leader]");
    until(&host, "doctor -format=json worker", 1, "\"code\":\"duty-no-leader\"");
    assert!(!succeeds(&host, "status db").contains("worker"));

    // The history still has its name, which must not make it healthy.
    configure(json!([db]));
    until(&host, "status worker", 2, "no host is known to run or offer it");
    until(&host, "doctor -format=json worker", 1, "no host is known to run or offer it");
    assert!(villein(&host, "doctor nothing").stdout.contains("[host-unknown]"));
    assert!(villein(&host, "duties dismiss db").stderr.contains("-dismiss=NAME"));
}

fn doctor_wraps_only_in_a_terminal(runtime: Runtime) {
    let host = Host::new(
        "app",
        &runtime.here("127.53.7.3"),
        runtime,
        |_| json!({"services": [{"name": "web", "port": 1, "check": "false", "every": "1s", "failures": 1}]}),
    );
    let piped = until(&host, "doctor", 1, "[instance-failing]").stdout;
    assert!(
        piped.lines().all(|line| line.ends_with(']')) && piped.lines().any(|line| line.len() > 80),
        "{piped}"
    );

    let mut doctor = Command::new("env");
    doctor.args(["NO_COLOR=1", Program::Villein.path(), "doctor", "-rpc-addr", &host.agent.rpc]);
    doctor.current_dir(host.dir.root());
    let mut terminal = Terminal::new(doctor);
    terminal.wait("[instance-failing]");
    assert!(terminal.shown.lines().all(|line| line.chars().count() <= 80), "{}", terminal.shown);
    assert_eq!(terminal.child.wait().expect("it is our child").code(), Some(1));
}
