//! How long `reload` waits, and what it says if it cannot.

use super::{configure, entry, reload, write};
use crate::support::host::{Host, succeeds, villein};
use crate::support::{Program, Runtime, count, wait_until};
use serde_json::json;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use villein_rpc::Client;
use villein_rpc::reload::{Reload, call};

/// It ends when the test says so, or when the test's directory is gone.
const HANGS: &str = "echo >DIR/began; while test -e DIR/began && ! test -e DIR/go; do sleep 0.1; done";

/// A host whose next reload adds a file with this command.
fn host_with(net: u8, key: &str, command: &str) -> Host {
    let host = Host::new("one", &format!("127.69.{net}.1"), Runtime::Smol, |_| json!({}));
    write(&host, "lb.j2", "{{ members | length }}\n");
    configure(&host, &json!({"files": [entry(&json!({key: command}))]}));
    host
}

/// Starts the command, and waits until the agent runs [`HANGS`] for it.
fn hanging_reload(host: &Host) -> Child {
    let mut command = Command::new(Program::Villein.path());
    command.args(["reload", "-rpc-addr", &host.agent.rpc]).stdout(Stdio::null()).stderr(Stdio::piped());
    let client = command.spawn().expect("it runs");
    wait_until("the command runs", || !host.dir.read("began").is_empty(), || host.agent.output());
    client
}

#[test]
fn client_outlasts_its_reply_timeout_while_the_agent_reports_progress() {
    let host = host_with(187, "reload", HANGS);
    let mut client = Client::connect(&host.agent.rpc, None).expect("the agent listens");
    client.set_reply_timeout(Some(Duration::from_secs(5)));

    // The reports are at least a second apart.
    let mut waits = 0;
    let report = call(&mut client, Reload::default(), |progress| {
        waits += u32::from(
            progress.is_applied
                && progress.awaits.to_string().starts_with("the check or reload command of /"),
        );
        if waits == 7 {
            write(&host, "go", "");
        }
    });
    let report = report.expect("the agent answers");
    assert!(report.is_applied && report.failures.is_empty(), "{report:?}");
}

#[test]
fn command_waits_for_the_preview_of_a_signal() {
    let host = host_with(195, "check", HANGS);
    host.agent.signal("HUP");
    wait_until("the check runs", || !host.dir.read("began").is_empty(), || host.agent.output());

    // The signal's other settings take effect after a second, which must not end the wait.
    let mut client = Client::connect(&host.agent.rpc, None).expect("the agent listens");
    let mut waits = 0;
    let report = call(&mut client, Reload::default(), |progress| {
        waits += u32::from(progress.awaits.to_string().contains("SIGHUP"));
        if waits == 3 {
            write(&host, "go", "");
        }
    });
    let report = report.expect("the agent answers");
    assert!(waits >= 3 && report.is_applied && report.failures.is_empty(), "{report:?}");
}

#[test]
fn lost_agent_leaves_a_message_about_the_change() {
    for (net, key, expected) in [
        (188, "check", "It is unknown whether the change was applied"),
        (189, "reload", "The change was applied"),
    ] {
        let mut host = host_with(net, key, HANGS);
        let client = hanging_reload(&host);
        host.restart("KILL");
        write(&host, "go", "");

        let output = client.wait_with_output().expect("it is ours");
        assert_eq!(output.status.code(), Some(1));
        assert!(String::from_utf8_lossy(&output.stderr).contains(expected), "{output:?}");
    }
}

#[test]
fn interrupt_ends_the_check_of_a_file_and_applies_nothing() {
    let host = host_with(190, "check", HANGS);
    let mut client = hanging_reload(&host);
    let second = villein(&host, "reload").stderr;
    assert!(second.contains("is in progress") && second.contains("Nothing was changed."), "{second}");

    client.kill().expect("it is ours");
    client.wait().expect("it is ours");
    configure(&host, &json!({}));
    wait_until("the preview has ended", || villein(&host, "reload -dry-run").status == Some(0), String::new);
    assert!(!succeeds(&host, "config").contains("lb.cfg"));
    assert!(!super::files_of(&host).keys().any(|name| name.contains("lb.cfg")));
}

#[test]
fn reload_from_a_command_of_a_file_fails_at_once_but_not_after_that_command() {
    let binary = Program::Villein.path();
    let host = host_with(191, "reload", "echo $VILLEIN_FILE_COMMAND >DIR/caller");
    reload(&host, "", 0);

    // A daemon that the command has started keeps its environment.
    let mut heir = Command::new(binary);
    heir.args(["reload", "-rpc-addr", &host.agent.rpc])
        .env("VILLEIN_FILE_COMMAND", host.dir.read("caller").trim());
    assert!(host.dir.read("caller").ends_with("@one\n") && heir.output().expect("it runs").status.success());

    // No outer reload is in progress when a tag changes the file.
    let inner = format!("{binary} reload -rpc-addr={} 2>DIR/inner; true", host.agent.rpc);
    write(&host, "lb.j2", "{% for host in members %}{{ host.tags }}{% endfor %}\n");
    configure(&host, &json!({"files": [entry(&json!({"reload": inner}))]}));
    reload(&host, "", 0);
    write(&host, "inner", "");
    succeeds(&host, "tags -set a=b");
    let said = || host.dir.read("inner");
    wait_until("the inner command fails", || said().contains("use 'systemctl reload villein' there"), said);
}

#[test]
fn agent_that_stops_during_an_earlier_update_does_not_report_success() {
    let host = host_with(192, "reload", &format!("test -e DIR/slow || exit 0; {HANGS}"));
    write(&host, "lb.j2", "old {{ members[0].tags.a | default('') }}\n");
    reload(&host, "", 0);
    write(&host, "slow", "");
    succeeds(&host, "tags -set a=b");
    wait_until("the earlier update runs", || !host.dir.read("began").is_empty(), || host.agent.output());

    write(&host, "lb.j2", "new {{ members | length }}\n");
    let mut command = Command::new(Program::Villein.path());
    command.args(["reload", "-rpc-addr", &host.agent.rpc]).stdout(Stdio::piped()).stderr(Stdio::piped());
    let client = command.spawn().expect("it runs");
    let is_applied = || count(&host.agent.output(), "configuration read again") == 2;
    wait_until("the change is applied", is_applied, || host.agent.output());
    host.agent.signal("INT");
    host.agent.wait_for("Gracefully shutting down");
    write(&host, "go", "");

    let output = client.wait_with_output().expect("it is ours");
    assert_eq!((output.status.code(), &*host.dir.read("lb.cfg")), (Some(1), "old b\n"), "{output:?}");
}

#[test]
fn next_agent_reloads_only_after_the_command_that_its_predecessor_has_left_running() {
    // Only the first run is slow, and it loads what it has read before.
    let slow = format!("if rm DIR/slow; then {HANGS}; fi");
    let command = format!("contents=$(cat DIR/lb.cfg); {slow}; echo $contents >>DIR/loaded");
    for (net, signal) in [(193, "TERM"), (194, "KILL")] {
        let mut host = host_with(net, "reload", &command);
        configure(&host, &json!({"files": [entry(&json!({"reload": command, "at_least": 0}))]}));
        write(&host, "slow", "");
        let mut client = hanging_reload(&host);
        write(&host, "lb.j2", "{{ self.name }}\n");
        host.restart(signal);
        client.wait().expect("it is ours");
        wait_until("the file is written", || host.dir.read("lb.cfg") == "one\n", || host.agent.output());

        let drain = villein(&host, "drain -timeout=2s");
        assert_eq!((drain.status, &*host.dir.read("loaded")), (Some(1), ""), "{drain:?}");

        write(&host, "go", "");
        succeeds(&host, "drain");
        assert!(host.dir.read("loaded").starts_with("1\none\n"), "{}", host.dir.read("loaded"));
    }
}
