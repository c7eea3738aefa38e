//! The guide's recipe for work that Villein does not start, on three hosts that all notify.

use crate::support::host::{Host, succeeds, villein};
use crate::support::{Kind, Program, Runtime, TempDir, run, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::process::Command;

const GUIDE: &str = include_str!("../../../../../docs/guides/cron-jobs.md");

/// The first block in this language below the recipe's heading.
fn block(language: &str) -> &'static str {
    let (_, recipe) =
        GUIDE.split_once("\n## Watch work that Villein does not start\n").expect("the guide has the section");
    recipe
        .split(&format!("```{language}\n"))
        .nth(1)
        .and_then(|rest| rest.split("```").next())
        .expect("it has the block")
}

/// Runs the guide's command, with a job that exits with this status.
fn run_job(host: &Host, shared: &TempDir, status: u8) {
    shared.script("export", &format!("exit {status}"));
    let line = block("sh").replace("/usr/local/bin/export", &shared.path("export").display().to_string());
    let printed = run(with_programs(Command::new("sh"), host, shared).args(["-c", &line]));
    assert_eq!(printed.status, Some(status.into()), "{printed:?}");
}

fn with_programs(mut command: Command, host: &Host, shared: &TempDir) -> Command {
    command.env("PATH", format!("{}:{}", shared.root().display(), std::env::var("PATH").expect("it is set")));
    command.env("SERF_RPC_ADDR", &host.agent.rpc);
    command
}

#[test]
fn missed_run_gives_one_message_and_the_next_success_ends_it() {
    let shared = &TempDir::new("jobs");
    shared.script("villein", &format!("exec {} \"$@\"", Program::Villein.path()));
    let mut hosts = [1, 2, 3].map(|number| {
        Host::new(&format!("job{number}"), &format!("127.55.84.{number}"), Runtime::Smol, |_| json!({}))
    });
    fs::write(shared.path("token"), succeeds(&hosts[0], "init")).expect("the directory is writable");
    for host in &hosts[1..] {
        succeeds(host, &format!("join -token-file={}", shared.path("token").display()));
    }

    // The last success was long ago, and no agent has watched the job at its time.
    succeeds(&hosts[0], "kv put jobs/export 1000");
    let mut settings: Value = serde_json::from_str(block("json")).expect("it is JSON");
    settings["services"][0]["every"] = "1s".into();
    settings["event_handlers"] = [format!("problem=cat >> {}", shared.path("alerts").display())].into();
    for host in &mut hosts {
        fs::write(host.dir.path("etc/job.json"), settings.to_string()).expect("the directory is writable");
        let command = with_programs(Kind::from(Runtime::Smol).command(), host, shared);
        host.replace("TERM", command);
    }

    let states = || {
        let messages: Vec<Value> =
            shared.read("alerts").lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
        let alerts = messages.iter().filter_map(|message| message["alerts"].as_array()).flatten();
        let of_job = alerts.filter(|alert| alert.to_string().contains("export"));
        of_job
            .map(|alert| format!("{} {}", alert["code"], alert["state"]).replace('"', ""))
            .collect::<Vec<_>>()
    };
    let status = || villein(&hosts[0], "status").stdout + &shared.read("alerts");
    wait_until("the missed run is reported", || !states().is_empty(), status);
    assert!(status().contains("warning  export  has not succeeded in time\n"), "{}", status());
    let why = villein(&hosts[0], "why export").stdout;
    assert!(
        why.starts_with("export is a scheduled job; 0/3 checks pass.") && why.contains("job-overdue"),
        "{why}"
    );
    assert!(!why.contains("ss -lntup") && !why.contains("instance-failing"), "{why}");

    run_job(&hosts[1], shared, 3);
    assert_eq!(succeeds(&hosts[0], "kv get jobs/export"), "1000");
    run_job(&hosts[2], shared, 0);
    wait_until("its end is reported", || states().len() > 1, status);
    assert_eq!(states(), ["job-overdue began", "job-overdue ended"]);
    assert!(status().contains("\nJobs: export on time\n"), "{}", status());
}
