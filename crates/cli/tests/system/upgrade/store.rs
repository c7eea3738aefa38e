//! Managed voters of the latest release and of this build, in one store.

use super::catalog::downgrade;
use crate::harness::on_every_runtime;
use crate::harness::releases::V0_5;
use crate::support::host::{Host, succeeds, villein};
use crate::support::{Program, Runtime, first, run, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::process::Command;

on_every_runtime! {
    store_with_0_5_works_under_a_leader_of_each_release,
}

fn store_with_0_5_works_under_a_leader_of_each_release(runtime: Runtime) {
    let Some(program) = V0_5.binary() else { return };
    let [mut a, mut b, c] = [("a", 1), ("b", 2), ("c", 3)].map(|(name, number)| {
        Host::new(
            name,
            &runtime.here(&format!("127.69.50.{number}")),
            runtime,
            |_| json!({"lease_time": "2s"}),
        )
    });
    downgrade(&mut a, &program);
    downgrade(&mut b, &program);
    let token = a.dir.path("token");
    fs::write(&token, succeeds(&a, "init")).expect("the directory is writable");
    for host in [&b, &c] {
        succeeds(host, &format!("join -token-file={}", token.display()));
    }
    share_keys("old", [&a, &b], &c, &program);

    b.runtime = runtime;
    b.restart("TERM");
    share_keys("new", [&b, &c], &a, &program);

    let export = succeeds(&a, "kv export");
    assert!(export.contains("old/c") && export.contains("new/a"), "{export}");
    for host in [&b, &c] {
        let replica = || villein(host, "kv export -stale").stdout;
        wait_until("the replicas are equal", || replica() == export, replica);
    }
    upgrade_log(&mut a, &b, runtime, &program);
}

/// `last` is the only voter of the old release. Its rollback works until a long key is written, and then harms nothing.
fn upgrade_log(last: &mut Host, other: &Host, runtime: Runtime, program: &str) {
    let put = format!("kv put {} long", "k".repeat(4096));
    let is_refused = || {
        let refused = villein(other, &put);
        refused.status == Some(1) && refused.stderr.contains("run Villein 0.6 or later")
    };
    wait_until("a long key is refused", is_refused, || villein(other, &put).stderr);

    last.runtime = runtime;
    last.restart("TERM");
    first("a long key is stored", || villein(other, &put), |printed| printed.status == Some(0));
    first(
        "voters names the version",
        || villein(other, "voters"),
        |printed| printed.stdout.contains("cannot be rolled back"),
    );
    last.agent.wait_for("log now has version 2");

    downgrade(last, program);
    last.agent.wait_for("the log has format 2, which needs a later release");
    assert!(!last.dir.path("snapshot.store/log.old").exists());
    last.runtime = runtime;
    last.restart("TERM");
    first(
        "all vote again",
        || villein(other, "voters"),
        |printed| printed.stdout.contains("tolerates 1 failure"),
    );
    assert!(!villein(other, "status").stdout.contains("differ"));
}

/// Writes and reads keys through all three voters, while one of `pair` leads. `other` runs the other release.
fn share_keys(prefix: &str, pair: [&Host; 2], other: &Host, program: &str) {
    let is_led_by_pair = || leader(pair[0]).is_some_and(|leader| pair.iter().any(|host| host.ip == leader));
    let all = [pair[0], pair[1], other];
    let round = || {
        let has_three =
            || all.iter().all(|host| villein(host, "voters").stdout.contains("tolerates 1 failure"));
        wait_until("all three vote and are up", has_three, || villein(other, "voters").stdout);
        if !is_led_by_pair() {
            // A replica talks only through its agent, so the pair elects one of its own.
            other.agent.signal("STOP");
            wait_until("one of the pair leads", is_led_by_pair, || villein(pair[0], "voters").stdout);
            other.agent.signal("CONT");
        }
        write_and_read(prefix, all, program);
        is_led_by_pair()
    };
    // A busy machine may cause an election during a round.
    wait_until("one of the pair leads for a whole round", round, || villein(other, "voters").stdout);
}

/// Each host writes a key, and all read it, with the commands of both releases.
fn write_and_read(prefix: &str, hosts: [&Host; 3], program: &str) {
    for writer in hosts {
        let key = format!("{prefix}/{}", name(writer));
        for (client, value) in [(program, "first"), (Program::Villein.path(), "second")] {
            let ask = |host: &Host, args: &[&str]| {
                let command = || run(Command::new(client).args(args).env("SERF_RPC_ADDR", &host.agent.rpc));
                first(&args.join(" "), command, |printed| printed.status == Some(0)).stdout
            };
            ask(writer, &["kv", "put", &key, value]);
            for reader in hosts {
                assert_eq!(ask(reader, &["kv", "get", &key]), value, "{key} on {}", name(reader));
            }
        }
    }
}

fn name(host: &Host) -> String {
    let settings: Value = serde_json::from_str(&host.dir.read("etc/0.json")).expect("it is JSON");
    settings["node_name"].as_str().expect("it has a name").to_owned()
}

/// The IP address of the store's leader, as this host knows it.
fn leader(host: &Host) -> Option<String> {
    let listing: Value = serde_json::from_str(&villein(host, "voters -format=json").stdout).ok()?;
    let leader = listing["voters"].as_array()?.iter().find(|voter| voter["node"] == listing["leader"])?;
    Some(leader["address"].as_str()?.strip_suffix(":7946")?.to_owned())
}
