//! Managed voters of the latest release and of this build, in one store.

use super::catalog::downgrade;
use crate::harness::on_every_runtime;
use crate::harness::releases::released_binary;
use crate::stored::{release_0_9, since_0_8};
use crate::support::host::{Host, succeeds, villein};
use crate::support::{Program, Runtime, first, run, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::process::Command;

on_every_runtime! {
    store_works_under_a_leader_of_each_release,
}

fn store_works_under_a_leader_of_each_release(runtime: Runtime) {
    let Some(program) = released_binary() else { return };
    let [old, new, _third] = share_a_store(runtime, &program, "127.69.80");

    // A long key raises the log's version, which both releases support.
    let key = "k".repeat(4096);
    let put = || villein(&old, &format!("kv put {key} long"));
    first("a long key is stored", put, |printed| printed.status == Some(0));
    for host in [&old, &new] {
        host.agent.wait_for("log now has version 2");
        let get = || villein(host, &format!("kv get {key}"));
        first("the long key is read", get, |printed| printed.stdout == "long");
    }
}

#[test]
fn encrypted_values_are_read_both_ways() {
    let Some(program) = released_binary() else { return };
    let key = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";
    let settings = json!({
        "voter": false, "encrypted_prefixes": [{"prefix": "secret/"}],
        "kv_keys": [{"prefix": "secret/", "id": "a", "key": key, "encrypts": true}],
    });
    let voter = Host::new("voter", "127.69.80.201", Runtime::Smol, |_| json!({}));
    let new = Host::new("new", "127.69.80.202", Runtime::Smol, |_| settings.clone());
    let mut old = Host::new("old", "127.69.80.203", Runtime::Smol, |_| settings);
    downgrade(&mut old, &program);
    let token = voter.dir.path("token");
    fs::write(&token, succeeds(&voter, "init")).expect("the directory is writable");
    for host in [&new, &old] {
        succeeds(host, &format!("join -token-file={}", token.display()));
    }

    for (writer, reader, value) in [(&new, &old, "from-new"), (&old, &new, "from-old")] {
        succeeds(writer, &format!("kv put secret/db {value}"));
        assert_eq!(succeeds(reader, "kv get secret/db"), value);

        // In Base64, this is how each encrypted value begins.
        let export = succeeds(&voter, "kv export");
        assert!(export.contains("\"/3ZpbGxlaW4B"), "{export}");
    }
}

/// The steps of the secrets guide, with one holder of the key and one other host of each release.
#[test]
fn prefix_is_converted_and_rotated_without_force_in_a_mixed_cluster() {
    let Some(program) = released_binary() else { return };
    let mut hosts = [("old-voter", 211), ("new-other", 212), ("old-holder", 213), ("new-holder", 214)].map(
        |(name, number)| {
            Host::new(
                name,
                &format!("127.69.80.{number}"),
                Runtime::Smol,
                |_| json!({"voter": name == "old-voter"}),
            )
        },
    );
    downgrade(&mut hosts[0], &program);
    downgrade(&mut hosts[2], &program);
    let [old_voter, new_other, old_holder, new_holder] = &hosts;
    let token = old_voter.dir.path("token");
    fs::write(&token, succeeds(old_voter, "init")).expect("the directory is writable");
    for host in &hosts[1..] {
        succeeds(host, &format!("join -token-file={}", token.display()));
    }

    let key = |id: &str, encrypts: bool| json!({"prefix": "secret/", "id": id, "key": format!("{id}DEyMzQ1Njc4OWFiY2RlZg=="), "encrypts": encrypts});
    let apply = |host: &Host, keys: &[Value], accepts_plain: bool| {
        let settings = json!({"encrypted_prefixes": [{"prefix": "secret/", "accept_plain": accepts_plain}], "kv_keys": keys});
        fs::write(host.dir.path("etc/2.json"), settings.to_string()).expect("the directory is writable");
        succeeds(host, "reload");
    };
    let step = |keys: &[Value], accepts_plain: bool| {
        for (writer, reader) in [(new_holder, old_holder), (old_holder, new_holder)] {
            apply(writer, keys, accepts_plain);
            assert_eq!(succeeds(reader, "kv get secret/db"), "hunter2");
            succeeds(writer, &format!("kv put secret/{} v", name(writer)));
            assert_eq!(succeeds(reader, &format!("kv get secret/{}", name(writer))), "v");
        }
    };

    succeeds(new_other, "kv put secret/db hunter2");
    step(&[key("A", false)], true);
    step(&[key("A", true)], true);
    succeeds(new_other, "kv put secret/late plain");
    succeeds(old_holder, "kv encrypt secret/");
    step(&[key("A", true)], false);

    // Until the announcement has arrived, the write succeeds.
    let put = || villein(new_other, "kv put secret/probe plain");
    first("the write is refused", put, |printed| printed.stderr.contains("new-holder encrypts"));
    succeeds(new_holder, "kv delete secret/probe");
    let status = || villein(old_voter, "status");
    first("the release shows the warning", status, |printed| {
        printed.stdout.contains("is not in encrypted_prefixes")
    });
    assert_eq!(old_voter.instances(), "");
    for host in [old_voter, new_other] {
        apply(host, &[], false);
    }

    step(&[key("A", true), key("B", false)], false);
    step(&[key("A", false), key("B", true)], false);
    succeeds(new_holder, "kv encrypt secret/");
    step(&[key("B", true)], false);
    for host in &hosts {
        first(
            "no problem remains",
            || villein(host, "status"),
            |printed| !printed.stdout.contains("secret/"),
        );
    }
}

#[test]
fn rollback_keeps_what_this_build_has_written() {
    let (Some(program), Some(site)) = (released_binary(), release_0_9::site("rollback")) else { return };
    site.write_and_roll_back(&program, since_0_8::assert_state_is_kept);
}

/// Uses a store under a leader of each release. Of the voters that it returns, only the first still runs `program`.
fn share_a_store(runtime: Runtime, program: &str, net: &str) -> [Host; 3] {
    let [mut a, mut b, c] = [("a", 1), ("b", 2), ("c", 3)].map(|(name, number)| {
        Host::new(name, &runtime.here(&format!("{net}.{number}")), runtime, |_| json!({"lease_time": "2s"}))
    });
    downgrade(&mut a, program);
    downgrade(&mut b, program);
    let token = a.dir.path("token");
    fs::write(&token, succeeds(&a, "init")).expect("the directory is writable");
    for host in [&b, &c] {
        succeeds(host, &format!("join -token-file={}", token.display()));
    }
    share_keys("old", [&a, &b], &c, program);

    b.runtime = runtime;
    b.restart("TERM");
    share_keys("new", [&b, &c], &a, program);

    let export = succeeds(&a, "kv export");
    assert!(export.contains("old/c") && export.contains("new/a"), "{export}");
    for host in [&b, &c] {
        let replica = || villein(host, "kv export -stale").stdout;
        wait_until("the replicas are equal", || replica() == export, replica);
    }
    [a, b, c]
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
pub(super) fn write_and_read(prefix: &str, hosts: [&Host; 3], program: &str) {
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
