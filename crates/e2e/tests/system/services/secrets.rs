//! The secrets guide with real agents: a conversion, a rotation under writes, a backup, and a voter without the key.

use crate::support::host::{Host, succeeds, villein};
use crate::support::{Program, Runtime, first, run, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

const GUIDE: &str = include_str!("../../../../../docs/guides/secrets.md");
const SECRET: &str = "correct-horse-battery";

/// The first block of JSON in the guide that has this setting.
fn from_guide(setting: &str) -> Value {
    let blocks = GUIDE
        .split("```json\n")
        .skip(1)
        .filter_map(|rest| serde_json::from_str(rest.split("```").next()?).ok());
    blocks
        .into_iter()
        .find(|block: &Value| block.get(setting).is_some())
        .expect("the guide shows the setting")
}

fn key(host: &Host, id: &str) -> Value {
    let printed = run(Command::new(Program::Villein.path()).arg("keygen").current_dir(host.dir.root()));
    let mut entry = from_guide("kv_keys")["kv_keys"][0].take();
    (entry["id"], entry["key"]) = (id.into(), printed.stdout.trim().into());
    entry
}

fn configure(host: &Host, keys: &[&Value], accepts_plain: bool) {
    let mut settings = from_guide("encrypted_prefixes");
    settings["encrypted_prefixes"][0]["accept_plain"] = accepts_plain.into();
    settings["kv_keys"] = json!(keys);
    fs::write(host.dir.path("etc/secrets.json"), settings.to_string()).expect("the directory is writable");
}

fn fails(host: &Host, line: &str, why: &str) {
    let printed = villein(host, line);
    assert!(printed.status == Some(1) && format!("{printed:?}").contains(why), "{line}: {printed:?}");
}

#[test]
fn secret_is_converted_rotated_and_restored_without_reaching_the_voter() {
    let voter = Host::new("voter", "127.55.83.1", Runtime::Smol, |_| json!({}));
    keep_a_secret(&voter, "127.55.83.2");

    configure(&voter, &[], false);
    succeeds(&voter, "reload");
    fails(&voter, "kv get secret/db", "it is encrypted");
    fails(&voter, "kv put secret/db plain", "no entry of kv_keys");

    // An export is restored without the key, unless it has a plain value below the prefix.
    let (export, path) = (succeeds(&voter, "kv export"), voter.dir.path("export"));
    succeeds(&voter, "kv delete -force -recurse secret/");
    fs::write(&path, export.replacen('[', r#"[{"key": "public"}, {"key": "secret/plain"},"#, 1))
        .expect("it is writable");
    fails(&voter, &format!("kv import {}", path.display()), "Nothing was imported");
    fs::write(&path, &export).expect("it is writable");
    succeeds(&voter, &format!("kv import {}", path.display()));
    assert_eq!(succeeds(&voter, "kv export"), export);
}

/// Has a new host with the key use a store whose only voter knows nothing of encrypted prefixes.
fn keep_a_secret(voter: &Host, ip: &str) {
    let holder = &Host::new(
        "holder",
        ip,
        Runtime::Smol,
        |dir| json!({"voter": false, "files": [{"path": dir.path("password"), "key": "secret/db"}]}),
    );
    fs::write(holder.dir.path("token"), succeeds(voter, "init")).expect("the directory is writable");
    succeeds(holder, &format!("join -token-file={}", holder.dir.path("token").display()));
    let has = |value: &str| {
        wait_until(
            "the file has the value",
            || holder.dir.read("password") == value,
            || holder.agent.output(),
        );
    };
    succeeds(voter, "kv put secret/db before");
    has("before");

    let (mut old, new) = (key(holder, "old"), key(holder, "new"));
    configure(holder, &[&old], false);
    fails(holder, "reload", "cannot decrypt or verify");
    configure(holder, &[&old], true);
    succeeds(holder, "reload");
    assert!(succeeds(holder, "kv encrypt secret/").starts_with("Encrypted 1 of 1 values with the key 'old'"));
    succeeds(holder, &format!("kv put secret/db {SECRET}"));
    has(SECRET);

    old["encrypts"] = false.into();
    configure(holder, &[&old, &new], false);
    rotate_under_writes(holder);
    configure(holder, &[&new], false);
    succeeds(holder, "reload");
    assert_eq!(succeeds(holder, "kv get secret/db"), SECRET);
    assert!(!succeeds(holder, "config").contains(new["key"].as_str().expect("it is text")));

    let search = run(Command::new("grep").args(["-rl", SECRET]).args([voter.dir.root(), holder.dir.root()]));
    assert_eq!(search.stdout.trim(), holder.dir.path("password").display().to_string());

    succeeds(voter, "kv put -force secret/db forged");
    first(
        "the forged value is a problem",
        || villein(holder, "status"),
        |printed| printed.stdout.contains("secret/db"),
    );
    fails(holder, "kv encrypt secret/", "its value is not encrypted");
    assert_eq!(holder.dir.read("password"), SECRET);
    succeeds(holder, &format!("kv put secret/db {SECRET}"));
}

/// Applies the new key and encrypts the prefix with it, while a client counts in one of its keys.
fn rotate_under_writes(holder: &Host) {
    succeeds(holder, "kv put secret/count 0");
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            for count in (0..500).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                assert_eq!(succeeds(holder, "kv get secret/count"), count.to_string(), "a write was lost");
                succeeds(holder, &format!("kv put secret/count {}", count + 1));
            }
        });
        succeeds(holder, "reload");
        for _ in 0..10 {
            succeeds(holder, "kv encrypt secret/");
        }
        is_done.store(true, Ordering::Relaxed);
    });
}
