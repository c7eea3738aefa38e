//! What the exit status of `reload` means, and what it keeps secret.

use super::{Site, TEMPLATE, configure, each, entry, reload, write};
use crate::support::host::{Host, TOKEN, succeeds, villein};
use crate::support::{Program, Runtime, wait_until};
use serde_json::json;
use std::process::{Command, Stdio};

#[test]
fn command_waits_for_the_reload_of_a_file_and_reports_its_failure() {
    let site = Site::with_file(211);
    write(&site.lb, "lb.j2", &format!("# new\n{TEMPLATE}"));
    configure(&site.lb, &json!({"files": [entry(&json!({"reload": "sleep 1; echo done >DIR/slow"}))]}));
    reload(&site.lb, "", 0);
    assert_eq!(site.lb.dir.read("slow"), "done\n");

    write(&site.lb, "lb.j2", &format!("# newer\n{TEMPLATE}"));
    configure(&site.lb, &json!({"files": [entry(&json!({"reload": "exit 3"}))]}));
    let report = reload(&site.lb, "", 1);
    assert_eq!(report["result"], "failed");
    assert!(report["failures"].to_string().contains("exit status 3"), "{report:#}");
}

#[test]
fn pending_restart_and_waiting_file_are_named_and_succeed() {
    let host = Host::new("one", "127.69.212.1", Runtime::Smol, |_| json!({}));
    write(&host, "lb.j2", "{{ members | length }}\n");
    configure(
        &host,
        &json!({"profile": "wan", "log_level": "debug", "files": [entry(&json!({"service": "web"}))]}),
    );

    let report = reload(&host, "-detailed-exitcode", 2);
    let settings = report["settings"].as_array().expect("it is a list");
    let pending: Vec<_> = settings.iter().filter(|one| one["needs_restart"] == true).collect();
    assert_eq!(pending, [&json!({"key": "profile", "old": null, "new": "wan", "needs_restart": true})]);
    assert!(report["waiting"].to_string().contains("lb.cfg"), "{report:#}");

    // The restart is still due, although nothing has changed since.
    assert_eq!(each(&reload(&host, "-detailed-exitcode", 0), "settings", "key"), "profile");
}

#[test]
fn report_has_no_token_and_no_value_of_the_store() {
    let host = Host::new("one", "127.69.213.1", Runtime::Smol, |_| json!({}));
    let has_put = || villein(&host, "kv put password hunter22").status == Some(0);
    succeeds(&host, "init");
    wait_until("the store works", has_put, || host.agent.output());

    write(&host, "lb.j2", "password={{ kv('password') }}\n");
    write(&host, "plain.j2", &format!("value {TOKEN}\n"));
    let files = json!([
        entry(&json!({"check": "cat {}; false"})),
        {"path": "DIR/copy", "key": "password"},
        {"path": "DIR/plain", "template": "DIR/plain.j2"},
    ]);
    configure(&host, &json!({"http_read_token": "another-token", "files": files}));

    for flags in ["-dry-run", "-dry-run -format=json", "-force"] {
        let printed = format!("{:?}", villein(&host, &format!("reload {flags}")));
        assert!(printed.contains("value (hidden)") && printed.contains("it reads the store"), "{printed}");
        assert!(
            ![TOKEN, "another-token", "hunter22"].iter().any(|secret| printed.contains(secret)),
            "{printed}"
        );
    }
    assert_eq!(host.dir.read("copy"), "hunter22");
}

#[test]
fn client_that_replaces_its_own_token_learns_the_result() {
    let host = Host::new("one", "127.69.214.1", Runtime::Smol, |_| json!({"rpc_auth": "first-token"}));
    assert_eq!(villein(&host, "reload -dry-run").status, Some(1));

    configure(&host, &json!({"rpc_auth": "second-token"}));
    assert_eq!(reload(&host, "-rpc-auth=first-token", 0)["result"], "applied");
    assert_eq!(villein(&host, "reload -rpc-auth=first-token").status, Some(1));
    reload(&host, "-rpc-auth=second-token", 0);
}

#[test]
fn interrupted_preview_ends_its_health_check_and_applies_nothing() {
    let host = Host::new("one", "127.69.215.1", Runtime::Smol, |_| json!({}));
    let check = "echo >DIR/began; while ! test -e DIR/go; do sleep 0.1; done";
    configure(
        &host,
        &json!({"checks": [{"name": "slow", "command": check, "timeout": "10m", "every": "20m"}]}),
    );

    let mut command = Command::new(Program::Villein.path());
    let mut client = command
        .args(["reload", "-rpc-addr", &host.agent.rpc])
        .stdout(Stdio::null())
        .spawn()
        .expect("it runs");
    wait_until("the check runs", || !host.dir.read("began").is_empty(), || host.agent.output());
    assert!(villein(&host, "reload").stderr.contains("another reload or dry run is in progress"));
    client.kill().expect("it is ours");
    client.wait().expect("it is ours");

    configure(&host, &json!({}));
    wait_until("the preview has ended", || villein(&host, "reload -dry-run").status == Some(0), String::new);
    assert!(!succeeds(&host, "config").contains("slow"));
}

#[test]
fn failing_check_of_a_new_entry_is_not_worded_as_an_error() {
    let site = Site::new(187);
    let entries = json!({
        "services": [{"name": "web", "port": 8080, "check": "false"}, {"name": "api", "port": 1, "check": "false"}],
        "duties": [
            {"name": "worker", "run": "sleep 1000", "check": "false", "quorum": false},
            {"name": "address", "addresses": ["192.0.2.100 dev lo"], "quorum": false},
        ],
    });
    configure(&site.web, &entries);

    let text = villein(&site.web, "reload -dry-run").stdout;
    for part in [
        "service web: fails: ",
        "service api: does not pass yet: ",
        "duty worker: does not pass yet: exit status 1\n    This host will offer the new duty once",
        "added (to duty address)",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
}
