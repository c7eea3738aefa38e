//! Jobs on real agents, with their guards and replicas as processes.

use super::voters::cluster;
use crate::support::host::{Host, succeeds, villein};
use crate::support::{Program, Runtime, TempDir, first, run, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::process::Command;

agent_tests! {
    failed_run_is_reported_until_a_success_and_a_drained_host_takes_none,
    run_survives_a_restart_and_is_lost_with_its_guard,
    token_cannot_write_the_record_of_a_job,
}

/// These tests start each run themselves, so the schedule must not.
const RARELY: &str = "0 0 29 2 *";

fn configure(host: &Host, jobs: &Value) {
    fs::write(host.dir.path("etc/jobs.json"), json!({"jobs": jobs}).to_string())
        .expect("the directory is writable");
    succeeds(host, "reload");
}

/// Waits until the job is listed, and its last run has this result.
fn await_result(host: &Host, name: &str, result: Option<&str>) -> Value {
    let list = || {
        let printed = villein(host, &format!("jobs -format=json {name}")).stdout;
        serde_json::from_str::<Value>(&printed).unwrap_or_default()["jobs"][0].clone()
    };
    first("the job has its result", list, |job| {
        job["name"] == name && job["runs"][0]["result"].as_str() == result
    })
}

fn await_status(host: &Host, text: &str) -> String {
    first(text, || villein(host, "status").stdout, |status| status.contains(text))
}

fn failed_run_is_reported_until_a_success_and_a_drained_host_takes_none(runtime: Runtime) {
    let hosts = cluster(runtime, 151, "job", 3);
    let [one, two, observer] = &hosts[..] else { panic!("there are three hosts") };
    for host in [one, two] {
        let command = format!("echo private output; . {}", host.dir.path("script").display());
        fs::write(host.dir.path("script"), "exit 3").expect("the directory is writable");
        configure(host, &json!([{"name": "backup", "schedule": RARELY, "run": command}]));
    }
    await_result(observer, "backup", None);
    await_status(observer, "Jobs: backup not run yet");

    succeeds(one, "drain -force");
    assert!(succeeds(observer, "jobs -run=backup").starts_with("Started backup on job2."));
    let status = await_status(observer, "failed on job2");
    assert!(status.contains(": exit status 3") && !status.contains("private output"), "{status}");
    assert!(succeeds(observer, "why backup").contains("failed with exit status 3 on job2"));
    two.agent.wait_for("private output");
    let metrics = || one.http("GET /metrics", "").1;
    first("the other host knows it", metrics, |page| {
        page.contains("villein_job_healthy{job_name=\"backup\"} 0")
    });

    // The job stays, with its failure, while any host has it.
    configure(two, &json!([]));
    succeeds(one, "drain -off");
    fs::write(one.dir.path("script"), "true").expect("the directory is writable");
    let keeper = || succeeds(observer, "kv get _villein/jobs/backup");
    first("the other host keeps it", keeper, |record| record.contains(r#""keeper":"job1""#));
    assert_eq!(await_result(observer, "backup", Some("failed"))["health"], "failed");
    assert!(succeeds(observer, "jobs -run=backup").starts_with("Started backup on job1."));
    await_status(observer, "Jobs: backup on time");
    assert!(
        succeeds(observer, "doctor backup")
            .starts_with("backup is a job with the schedule '0 0 29 2 *' (UTC)")
    );

    configure(one, &json!([]));
    first("the job is gone", || villein(observer, "jobs backup"), |printed| printed.status == Some(1));
    let refused = villein(observer, "jobs -run=backup");
    assert!(refused.status == Some(1) && refused.stdout.contains("no host has a job named"), "{refused:?}");
}

fn run_survives_a_restart_and_is_lost_with_its_guard(runtime: Runtime) {
    let settings = |dir: &TempDir| json!({"run_dir": dir.path("run")});
    let mut host = Host::new("runs", &runtime.here("127.69.152.1"), runtime, settings);
    succeeds(&host, "init");
    let [started, release] = ["started", "release"].map(|file| host.dir.path(file).display().to_string());
    let command = format!("echo $PPID >> {started}; until rm {release} 2>/dev/null; do sleep 0.05; done");
    configure(
        &host,
        &json!([
            {"name": "long", "schedule": RARELY, "run": command},
            {"name": "hung", "schedule": RARELY, "run": "sleep 600", "timeout": "100ms"},
            {"name": "own", "schedule": RARELY, "run": format!("{} lock own -- true", Program::Villein.path())},
        ]),
    );
    let start = |host: &Host, count| {
        succeeds(host, "jobs -run=long");
        wait_until("it runs", || host.dir.read("started").lines().count() == count, || host.agent.output());
    };

    await_result(&host, "long", None);
    start(&host, 1);
    assert!(villein(&host, "jobs -run=long").stdout.contains("long is already running on runs"));
    host.restart("TERM");
    fs::write(&release, "").expect("the directory is writable");
    await_result(&host, "long", Some("succeeded"));

    start(&host, 2);
    let guard = host.dir.read("started").lines().last().expect("it has started").to_owned();
    assert_eq!(run(Command::new("sh").args(["-c", &format!("kill -KILL {guard}")])).status, Some(0));
    await_result(&host, "hung", None);
    succeeds(&host, "jobs -run=hung");
    await_result(&host, "hung", Some("timed_out"));
    await_status(&host, "lost its run on runs");

    await_result(&host, "own", None);
    succeeds(&host, "jobs -run=own");
    await_result(&host, "own", Some("failed"));
    host.agent.wait_for("already runs under that lock");

    // A job that is removed while its agent is stopped ends its warning too.
    fs::remove_file(host.dir.path("etc/jobs.json")).expect("it exists");
    host.restart("TERM");
    let listed = || villein(&host, "jobs -format=json").stdout;
    first("all jobs are gone", listed, |listed| listed.contains("\"jobs\": []"));
    assert_eq!(host.dir.read("started").lines().count(), 2);
}

fn token_cannot_write_the_record_of_a_job(runtime: Runtime) {
    let token = "token-for-all-keys-of-the-store";
    let settings = json!({"kv_tokens": [{"token": token, "prefix": "*", "access": "write"}]});
    let host = Host::new("reserved", &runtime.here("127.69.153.1"), runtime, |_| settings);
    succeeds(&host, "init");
    succeeds(&host, "kv put _villein/jobs/backup record");

    for (line, is_allowed) in [
        ("kv put other value", true),
        ("kv get _villein/jobs/backup", true),
        ("kv put _villein/jobs/backup forged", false),
        ("kv delete _villein/jobs/backup", false),
        ("kv delete -recurse _villein/", false),
        ("kv delete -recurse -all _vil", false),
    ] {
        let mut command = Command::new(Program::Villein.path());
        command.args(line.split(' ')).env("SERF_RPC_ADDR", &host.agent.rpc).env("VILLEIN_KV_TOKEN", token);
        let printed = run(&mut command);
        assert_eq!(
            printed.stderr.contains("this token does not allow that"),
            !is_allowed,
            "{line}: {printed:?}"
        );
        assert_eq!(printed.status == Some(0), is_allowed, "{line}: {printed:?}");
    }
    assert_eq!(succeeds(&host, "kv get _villein/jobs/backup"), "record");
}
