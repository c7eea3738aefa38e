//! `villein kv`, and files with values, on a real agent.

use crate::support::host::{Host, succeeds, villein};
use crate::support::{Agent, Program, Runtime, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::process::Command;

agent_tests! {
    kv_commands_store_compare_and_restore,
    kv_watch_and_private_files_follow_a_key_across_a_crash,
}

fn kv_commands_store_compare_and_restore(runtime: Runtime) {
    let host = Host::new("kv", &runtime.here("127.69.11.1"), runtime, |_| json!({}));
    let fails = |line: &str, status, why| {
        let printed = villein(&host, line);
        assert!(
            printed.status == Some(status) && printed.stdout.is_empty() && printed.stderr.contains(why),
            "{line}: {printed:?}"
        );
    };
    villein(&host, "voters");
    fails("kv get a", 1, "villein init");
    succeeds(&host, "init");
    let path = host.dir.path("file").display().to_string();
    fs::write(&path, b"\xff\n").expect("the directory is writable");
    succeeds(&host, &format!("kv put app/binary @{path} -flags=7"));
    succeeds(&host, "kv put -cas=0 /app/limit 100");
    let entry: Value =
        serde_json::from_str(&succeeds(&host, "kv get app/limit -format=json")).expect("it is JSON");
    let swap = format!("kv put -cas={} app/limit -1", entry["index"]);
    succeeds(&host, &swap);
    fails(&swap, 2, "has changed");
    fails("kv get app", 2, "No such key");
    fails("kv put app/limit", 1, "KEY VALUE");
    fails("kv put a @/dev/zero", 1, "512 KiB");
    fails("kv delete -recurse ", 1, "takes a prefix");
    assert_eq!(succeeds(&host, "kv get app/limit"), "-1");
    assert_eq!(succeeds(&host, "kv list"), "app/binary\napp/limit\n");
    let backup = succeeds(&host, "kv export");
    assert!(
        backup.starts_with(
            "[\n\t{\n\t\t\"key\": \"app/binary\",\n\t\t\"flags\": 7,\n\t\t\"value\": \"/wo=\"\n"
        ),
        "{backup}"
    );
    fs::write(&path, &backup).expect("the directory is writable");
    succeeds(&host, "kv delete -recurse app/");
    assert_eq!(succeeds(&host, "kv list"), "");
    assert_eq!(succeeds(&host, &format!("kv import {path}")), "Imported 2 keys\n");
    assert_eq!(succeeds(&host, "kv export"), backup);
}

fn kv_watch_and_private_files_follow_a_key_across_a_crash(runtime: Runtime) {
    let mut host = Host::new("values", &runtime.here("127.69.12.1"), runtime, |dir| {
        fs::write(dir.path("t"), "{{ kv(kv('pointer', 'a'), '') }}").expect("the directory is writable");
        let template = dir.path("t");
        json!({"files": [{"path": dir.path("own"), "template": template}, {"path": dir.path("shared"), "template": template, "mode": "0640"}]})
    });
    succeeds(&host, "init");
    succeeds(&host, "kv put a one");
    let mut command = Command::new(Program::Villein.path());
    command.args(["kv", "watch", "-recurse", "/", "-rpc-addr", &host.agent.rpc]);
    let watcher = Agent::spawn(command, "");
    watcher.wait_for("a:one\n");
    host.restart("KILL");
    for line in ["kv put b two", "kv put pointer b", "kv delete a"] {
        wait_until(line, || villein(&host, line).status == Some(0), || host.agent.output());
    }
    watcher.wait_for("a deleted\n");
    succeeds(
        &host,
        &format!("render -out={} {}", host.dir.path("manual").display(), host.dir.path("t").display()),
    );
    for (file, mode) in [("own", 0o600), ("shared", 0o640), ("manual", 0o600), ("snapshot.values", 0o600)] {
        let has_value = || {
            fs::read(host.dir.path(file)).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains("two"))
        };
        wait_until(file, has_value, || host.agent.output());
        assert_eq!(fs::metadata(host.dir.path(file)).expect("it exists").mode() & 0o777, mode, "{file}");
    }
}
