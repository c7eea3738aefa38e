//! `villein config`, with real agents and with files alone.

use crate::support::host::{Host, TOKEN, succeeds, villein};
use crate::support::{Program, Runtime, TempDir, count, first, run};
use serde_json::{Value, json};
use std::fs;
use std::process::Command;

const OLD_KEY: &str = "5K9OtfP7efFrNKe5WCQvXg==";
const NEW_KEY: &str = "PZYYYaNJvYIOp6awK+uByldcQ9+nnGgYR1a/96FEPfE=";

/// Replaces `2.json`, and waits until the agent has accepted or rejected it.
fn reload(host: &Host, settings: &Value) {
    let reloads = || count(&host.agent.output(), " read again");
    let before = reloads();
    fs::write(host.dir.path("etc/2.json"), settings.to_string()).expect("the directory is writable");
    host.agent.signal("HUP");
    first("the agent has read its files", reloads, |now| *now > before);
}

/// Compares the lines of all keys that `expected` names, without padding and directories.
#[track_caller]
fn assert_lists(host: &Host, expected: &[&str]) {
    let text = succeeds(host, "config").replace(&format!("{}/", host.dir.path("etc").display()), "");
    assert!(![TOKEN, OLD_KEY, NEW_KEY].iter().any(|secret| text.contains(secret)), "{text}");

    let is_named = |line: &&str| expected.iter().any(|one| one.split(' ').next() == line.split(' ').next());
    let lines =
        text.lines().filter(is_named).map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
    assert_eq!(lines.collect::<Vec<_>>(), expected);
}

#[test]
fn reloads_change_only_what_they_have_applied() {
    let host = Host::new("one", "127.69.177.1", Runtime::Smol, |_| json!({"profile": "local"}));
    reload(&host, &json!({"profile": "wan", "log_level": "debug", "http_read_token": NEW_KEY}));
    let accepted = [
        r#"profile "local" 1.json:1"#,
        r#"log_level "debug" 2.json:1"#,
        r#"profile "wan" 2.json:1 (after a restart)"#,
    ];
    assert_lists(&host, &accepted);

    reload(&host, &json!({"log_level": "trace", "rpc_changes": "nobody"}));
    assert_lists(&host, &accepted);
    assert!(villein(&host, "config").stderr.contains("The last reload failed"));

    reload(&host, &json!({"log_level": "loud"}));
    let kept = [
        r#"http_read_token "(hidden)" an earlier configuration"#,
        r#"profile "local" 1.json:1"#,
        r#"log_level "debug" an earlier configuration"#,
        r#"log_level "loud" 2.json:1 (ignored: invalid, so the agent would fail to restart)"#,
        "http_read_token null default (after a restart: no longer set)",
    ];
    assert_lists(&host, &kept);
    assert_eq!(villein(&host, "config").stderr, "");
}

#[test]
fn tags_changed_by_command_override_the_files_until_a_reload() {
    let host = Host::new("one", "127.69.177.2", Runtime::Smol, |_| json!({"tags": {"a": "1", "b": "1"}}));
    succeeds(&host, "tags -set a=2 -delete b -set c=2");
    let changed = [
        r#"tags[a] "2" villein tags"#,
        r#"tags[c] "2" villein tags"#,
        r#"tags[a] "1" 1.json:1 (ignored: changed by 'villein tags')"#,
        r#"tags[b] "1" 1.json:1 (ignored: changed by 'villein tags')"#,
    ];
    assert_lists(&host, &changed);

    reload(&host, &json!({}));
    assert_lists(&host, &[r#"tags[a] "1" 1.json:1"#, r#"tags[b] "1" 1.json:1"#, changed[1]]);
}

#[test]
fn rotated_key_overrides_encrypt_key_for_good_only_if_the_agent_can_store_it() {
    let stored = ("the keyring file", "1.json:1 (ignored: the keyring file overrides it)");
    for (setting, (in_use, configured)) in [
        ("keyring_file", stored),
        ("snapshot_path", stored),
        ("", ("a key change at run time", "1.json:1 (after a restart)")),
    ] {
        let mut host = Host::new("one", "127.69.177.3", Runtime::Smol, |dir| match setting {
            "" => json!({"encrypt_key": OLD_KEY, "snapshot_path": "/dev/null"}),
            _ => json!({"encrypt_key": OLD_KEY, setting: dir.path("state")}),
        });
        let key = |source: &str| format!(r#"encrypt_key "(hidden)" {source}"#);
        assert_lists(&host, &[&key("1.json:1")]);

        succeeds(&host, &format!("keys -install={NEW_KEY}"));
        succeeds(&host, &format!("keys -use={NEW_KEY}"));
        assert_lists(&host, &[&key(in_use), &key(configured)]);

        reload(&host, &json!({"encrypt_key": NEW_KEY}));
        assert_lists(&host, &[&key("2.json:1")]);
        host.agent.signal("KILL");
        host.agent.wait();
    }
}

#[test]
fn recording_with_the_request_replays() {
    let mut host =
        Host::new("one", "127.69.177.4", Runtime::Smol, |dir| json!({"record": dir.path("recording")}));
    succeeds(&host, "config");
    host.agent.signal("INT");
    host.agent.wait();
    succeeds(&host, &format!("replay {}", host.dir.path("recording").display()));
}

#[test]
fn files_are_listed_without_an_agent() {
    let dir = TempDir::new("config");
    let config = |text: &str, format: &str| {
        fs::write(dir.path("a.json"), text).expect("the directory is writable");
        run(Command::new(Program::Villein.path()).args(["config", format, "a.json"]).current_dir(dir.root()))
    };

    let printed = config("{\n\"protocol\": 9}", "-format=json");
    let expected = json!({
        "from": "files", "reload_failed": false, "ignored": [], "pending": [],
        "settings": [{"key": "protocol", "value": 9, "kind": "file", "source": "a.json", "line": 2, "note": ""}],
    });
    assert_eq!(serde_json::from_str::<Value>(&printed.stdout).expect("it is JSON"), expected);
    assert!(printed.stderr.starts_with("'protocol' has an error"), "{printed:?}");

    let printed = config(r#"{"tags": {"a\u001b": "b\n\u009b"}}"#, "-format=text");
    assert!(printed.stdout.contains(r#"tags[a\x1b]  "b\n\u009b"  a.json:1"#), "{printed:?}");

    let printed = config(r#"{"bnd": "x"}"#, "-format=json");
    assert_eq!((printed.status, &*printed.stdout), (Some(1), ""));
    assert!(printed.stderr.contains("a.json:1: 'bnd'"), "{printed:?}");
}
