//! `villein doctor -security` reports the present state of each host, and names those that it cannot examine.

use crate::support::host::{Host, TOKEN, succeeds, villein};
use crate::support::{Runtime, wait_until};
use serde_json::{Value, json};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

agent_tests! {
    findings_follow_the_files_and_settings_of_another_host,
    unencrypted_call_gets_no_details,
}

const KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZg==";

fn chmod(host: &Host, name: &str, mode: u32) {
    fs::set_permissions(host.dir.path(name), Permissions::from_mode(mode)).expect("the file exists");
}

/// Starts a host whose directory others cannot enter.
fn start(name: &str, ip: &str, runtime: Runtime, config: &Value) -> Host {
    let host = Host::new(name, &runtime.here(ip), runtime, |_| config.clone());
    chmod(&host, "", 0o700);
    host
}

/// Waits for the exit status and the findings, as in `1 a:rpc-open`. A busy machine can delay an answer.
fn finds(host: &Host, names: &str, expected: &str) {
    let audit = || {
        let printed = villein(host, format!("doctor -security -format=json {names}").trim_end());
        assert!(!printed.stdout.contains(KEY) && !printed.stdout.contains(TOKEN), "{printed:?}");

        let mut words = vec![printed.status.expect("it exits").to_string()];
        for line in printed.stdout.lines() {
            let finding: Value = serde_json::from_str(line).expect(line);
            words.push(format!("{}:{}", finding["node"], finding["code"]).replace('"', ""));
        }
        words.join(" ")
    };
    wait_until(expected, || audit() == expected, audit);
}

fn findings_follow_the_files_and_settings_of_another_host(runtime: Runtime) {
    let config = json!({"encrypt_key": KEY, "rpc_changes": "group"});
    let a = start("a", "127.53.1.21", runtime, &config);
    let b = start("b", "127.53.1.22", runtime, &config);
    let write = |name: &str, text: &str| {
        fs::write(b.dir.path(name), text).expect("the directory is writable");
        chmod(&b, name, 0o644);
    };
    succeeds(&a, &format!("join {}", b.ip));

    chmod(&b, "etc", 0o755);
    chmod(&b, "etc/0.json", 0o640);
    chmod(&b, "etc/1.json", 0o644);
    finds(&a, "", "0");
    chmod(&b, "", 0o711);
    finds(&a, "", "1 b:secret-readable");
    finds(&b, "a", "0");
    chmod(&b, "etc/1.json", 0o600);
    finds(&a, "", "0");

    fs::create_dir_all(b.dir.path("snapshot.store")).expect("the directory is writable");
    chmod(&b, "snapshot.store", 0o755);
    write("snapshot.store/copy", "values");
    finds(&a, "", "1 b:secret-readable");
    chmod(&b, "snapshot.store", 0o750);

    write("etc/2.json", &format!("{{\"rpc_auth\": {TOKEN}"));
    finds(&a, "", "2 b:not-examined");
    write("etc/2.json", r#"{"exec": {"allow": ["echo *"]}}"#);
    b.agent.signal("HUP");
    finds(&a, "", "1 b:exec-unsigned");
    write("etc/2.json", r#"{"exec": {"allow": ["echo *"], "require_signature": true}}"#);
    b.agent.signal("HUP");
    finds(&a, "", "0");

    finds(&a, "a c", "2 c:not-examined");
    b.agent.signal("KILL");
    finds(&a, "", "2 b:not-examined");
}

fn unencrypted_call_gets_no_details(runtime: Runtime) {
    let a = start("a", "127.53.1.23", runtime, &json!({}));
    let b = start("b", "127.53.1.24", runtime, &json!({}));
    let c = start("c", "127.53.1.25", runtime, &json!({"dialect": "serf"}));
    succeeds(&a, &format!("join {} {}", b.ip, c.ip));

    finds(&a, "", "1 a:gossip-unencrypted b:gossip-unencrypted b:not-examined c:not-examined");
    let text = || villein(&a, "doctor -security").stdout;
    wait_until("hosts share a line", || text().starts_with("a, b: gossip is not encrypted"), text);
    for command in ["doctor", "status"] {
        assert!(!villein(&a, command).stdout.contains("gossip-unencrypted"), "{command}");
    }
}
