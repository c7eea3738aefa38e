//! Commands that know of a harm refuse, and name the way to do it on purpose.

use crate::support::host::{Host, succeeds, villein};
use crate::support::{Agent, Program, Runtime, TempDir, client, run, wait_until};
use serde_json::json;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::process::Command;

agent_tests! {
    drain_of_the_last_instance_needs_force,
    drain_without_a_snapshot_outlasts_a_restart,
    drain_that_cannot_be_stored_needs_force,
    event_and_query_have_serfs_defaults_only_under_its_name,
    reload_refuses_only_a_new_check_that_cannot_fail,
    kv_delete_spares_neighbours_and_put_keeps_a_value,
    kv_import_reverts_a_value_only_with_overwrite,
    rotated_key_outlasts_a_restart_and_waits_for_a_stopped_agent,
    readable_token_is_a_problem_until_its_path_is_closed,
}

const KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZg==";

#[track_caller]
fn refuses(host: &Host, line: &str, status: i32, why: &str) {
    let printed = villein(host, line);
    let has_reason = printed.stdout.contains(why) || printed.stderr.contains(why);
    assert!(printed.status == Some(status) && has_reason, "{line}: {printed:?}");
}

fn set_mode(dir: &TempDir, file: &str, mode: u32) {
    fs::set_permissions(dir.path(file), fs::Permissions::from_mode(mode)).expect("it is ours");
}

fn drain_of_the_last_instance_needs_force(runtime: Runtime) {
    let instance = |id, port| json!({"name": "web", "id": id, "port": port, "check": "true"});
    let services = json!([instance("blue", 80), instance("green", 81)]);
    let host = Host::new("web1", &runtime.here("127.71.1.1"), runtime, |_| json!({"services": services}));
    host.sees("blue=well green=well");

    succeeds(&host, "drain -instance=blue");
    for line in ["drain", "drain -safe", "drain -service=web", "drain -instance=green"] {
        refuses(&host, line, 1, "last healthy instance of the service web");
    }
    assert_eq!(host.instances(), "blue=drained green=well");

    succeeds(&host, "drain -force");
    succeeds(&host, "drain");
    succeeds(&host, "drain -off -safe");
}

fn drain_without_a_snapshot_outlasts_a_restart(runtime: Runtime) {
    let config = json!({"snapshot_path": "/dev/null"});
    let mut host = Host::new("web1", &runtime.here("127.71.2.1"), runtime, |_| config);

    succeeds(&host, "drain");
    host.restart("KILL");
    assert!(succeeds(&host, "members").contains("villein_out=drained"));

    succeeds(&host, "drain -off");
    host.restart("KILL");
    assert!(!succeeds(&host, "members").contains("villein_out"));
}

fn drain_that_cannot_be_stored_needs_force(runtime: Runtime) {
    let config = json!({"snapshot_path": "/dev/null", "run_dir": "/dev/null/run"});
    let host = Host::new("web1", &runtime.here("127.71.3.1"), runtime, |_| config);

    refuses(&host, "drain", 1, "no place to store it");
    succeeds(&host, "drain -force");
}

fn event_and_query_have_serfs_defaults_only_under_its_name(runtime: Runtime) {
    let arguments =
        ["-tag=role=webmail", "-event-handler=query:fail=exit 3", "-event-handler=query:ok=echo fine"];
    let agent = Agent::on_loopback(runtime, &runtime.here("127.71.4.1"), "mail1", &arguments);
    let dir = TempDir::new("persona");
    symlink(Program::Villein.path(), dir.path("serf")).expect("the directory is writable");

    // Each row has the exit status and a part of the output, as `villein` and as `serf`.
    for (line, as_villein, as_serf) in [
        ("event deploy", (0, "enabled: false"), (0, "enabled: true")),
        ("event -coalesce deploy", (0, "enabled: true"), (0, "enabled: true")),
        ("event -coalesce=false deploy", (0, "enabled: false"), (0, "enabled: false")),
        ("query -tag=role=web ok", (0, "Total Acks: 0"), (0, "fine")),
        ("query -tag=role=db|web.* ok", (0, "fine"), (0, "fine")),
        ("query -tag=role=*mail ok", (0, "fine"), (0, "Total Acks: 0")),
        ("query fail", (1, "Total Acks: 1"), (0, "Total Acks: 1")),
        ("query unhandled", (0, "Total Acks: 1"), (0, "Total Acks: 1")),
        ("query ok -node=other", (1, ""), (0, "fine")),
    ] {
        let words: Vec<&str> = line.split(' ').collect();
        let villein = client(Program::Villein, &agent, &words);
        let serf = run(Command::new(dir.path("serf")).args(&words).env("SERF_RPC_ADDR", &agent.rpc));
        for (printed, (status, part)) in [(villein, as_villein), (serf, as_serf)] {
            assert!(printed.status == Some(status) && printed.stdout.contains(part), "{line}: {printed:?}");
        }
    }
}

fn reload_refuses_only_a_new_check_that_cannot_fail(runtime: Runtime) {
    let service =
        |name: &str, port: u16| json!({"name": name, "port": port, "check": "test -e /none || true"});
    let host = Host::new(
        "web1",
        &runtime.here("127.71.5.1"),
        runtime,
        |_| json!({"services": [service("old", 80)]}),
    );
    let configure = |services| {
        let text = json!({"services": services}).to_string();
        fs::write(host.dir.path("etc/1.json"), text).expect("the directory is writable");
    };

    configure(json!([{"name": "sound", "port": 81, "check": "true"}, service("old", 80)]));
    succeeds(&host, "reload");

    configure(
        json!([{"name": "sound", "port": 81, "check": "true"}, service("old", 80), service("new", 82)]),
    );
    refuses(&host, "reload", 1, "never fails");
    host.sees("old=well sound=well");

    succeeds(&host, "reload -force");
    host.sees("new=well old=well sound=well");
}

fn store(ip: &str, runtime: Runtime, keys: &[&str]) -> Host {
    let host = Host::new("kv", &runtime.here(ip), runtime, |_| json!({}));
    succeeds(&host, "init");
    for key in keys {
        succeeds(&host, &format!("kv put {key} old"));
    }
    host
}

fn kv_delete_spares_neighbours_and_put_keeps_a_value(runtime: Runtime) {
    let host = store("127.71.6.1", runtime, &["shop", "shop/a", "shopping/b", "mail", "mail/c"]);

    refuses(&host, "kv delete -recurse shop", 1, "also covers shopping/b");
    refuses(&host, "kv delete -recurse /", 1, "covers all keys");
    succeeds(&host, "kv delete -recurse mail");
    succeeds(&host, "kv delete -recurse shop/");
    assert_eq!(succeeds(&host, "kv list"), "shop\nshopping/b\n");

    // Standard input is empty here.
    for source in ["-", "@/dev/null"] {
        refuses(&host, &format!("kv put shop {source}"), 1, "the input is empty");
        succeeds(&host, &format!("kv put marker {source}"));
    }
    assert_eq!(succeeds(&host, "kv get shop"), "old");
    succeeds(&host, "kv put shop ");
    assert_eq!(succeeds(&host, "kv get shop"), "");

    succeeds(&host, "kv delete -recurse -all /");
    assert_eq!(succeeds(&host, "kv list"), "");
}

fn kv_import_reverts_a_value_only_with_overwrite(runtime: Runtime) {
    let host = store("127.71.7.1", runtime, &["limit", "password"]);
    let path = host.dir.path("export").display().to_string();
    fs::write(&path, succeeds(&host, "kv export")).expect("the directory is writable");
    let values = || succeeds(&host, "kv get -recurse");

    assert!(succeeds(&host, &format!("kv import {path}")).starts_with("Imported 0 keys; kept 2"));
    succeeds(&host, "kv put password new");
    succeeds(&host, "kv delete limit");

    refuses(&host, &format!("kv import {path}"), 2, "other values for: password");
    assert_eq!(values(), "password:new\n");
    succeeds(&host, &format!("kv import -missing {path}"));
    assert_eq!(values(), "limit:old\npassword:new\n");
    succeeds(&host, &format!("kv import -overwrite {path}"));
    assert_eq!(values(), "limit:old\npassword:old\n");
}

fn rotated_key_outlasts_a_restart_and_waits_for_a_stopped_agent(runtime: Runtime) {
    let ips = ["127.71.8.1", "127.71.8.2", "127.71.8.3"].map(|ip| runtime.here(ip));
    let config = json!({"encrypt_key": KEY, "retry_join": [ips[0]]});
    let [first, mut second, mut third] =
        [0, 1, 2].map(|at| Host::new(&format!("web{at}"), &ips[at], runtime, |_| config.clone()));
    succeeds(&first, "wait -count=3");

    succeeds(&third, "leave");
    third.agent.wait();
    let left = || succeeds(&first, "members -status=left");
    wait_until("it has left", || left().contains("web2"), left);
    refuses(&first, "keys -rotate", 1, "web2 (left)");

    succeeds(&first, "force-leave -prune web2");
    succeeds(&first, "keys -rotate");

    second.restart("KILL");
    let keys = || villein(&first, "keys -list").stdout;
    wait_until("both have the new key", || keys().contains("[2/2]"), keys);
    assert!(!keys().contains(KEY) && !second.dir.read("keyring.json").contains(KEY));
}

fn readable_token_is_a_problem_until_its_path_is_closed(runtime: Runtime) {
    let host = Host::new("web1", &runtime.here("127.71.9.1"), runtime, |_| json!({}));
    let validate = format!("validate -strict {}", host.dir.path("etc").display());
    let status = || villein(&host, "status -format=json").stdout;
    set_mode(&host.dir, "", 0o755);
    set_mode(&host.dir, "etc/0.json", 0o644);
    succeeds(&host, &validate);

    set_mode(&host.dir, "etc", 0o755);
    refuses(&host, &validate, 1, "world-readable");
    succeeds(&host, "reload");
    wait_until("it is a problem", || status().contains("secret-file-readable"), status);

    set_mode(&host.dir, "etc/0.json", 0o640);
    wait_until("it is over", || !status().contains("secret-file-readable"), status);
}
