//! Managed voters among real agents, with their replicas as processes on real files.

use crate::support::host::{Host, succeeds, villein};
use crate::support::{Program, Runtime, first, run};
use serde_json::{Value, json};
use std::os::unix::fs::MetadataExt;
use std::process::Command;
use std::{fs, thread};

agent_tests! {
    voters_replace_a_leaver_and_take_back_a_damaged_replica,
    recovery_needs_a_confirmation_and_raises_fencing_tokens,
    commands_warn_when_the_quorum_needs_their_host,
    safe_drains_at_once_leave_one_instance,
    renamed_host_exports_and_recovers_its_keys,
}

/// A cluster whose voters are `NAME1` to `NAME3`.
pub(super) fn cluster(runtime: Runtime, net: u8, name: &str, count: u8) -> Vec<Host> {
    let start = |number: u8, config: Value| {
        Host::new(
            &format!("{name}{number}"),
            &runtime.here(&format!("127.69.{net}.{number}")),
            runtime,
            |_| config,
        )
    };
    let mut hosts = vec![start(1, json!({"lease_time": "2s"}))];
    let token = hosts[0].dir.path("token");
    fs::write(&token, succeeds(&hosts[0], "init")).expect("the directory is writable");
    hosts.extend((2..=3).map(|number| start(number, json!({"join_token_file": token}))));
    settled(&hosts[0], &format!("{name}1 {name}2 {name}3"));
    hosts.extend((4..=count).map(|number| start(number, json!({"join_token_file": token}))));
    hosts
}

/// Waits until exactly these hosts vote and are up, and returns the listing.
pub(super) fn settled(host: &Host, names: &str) -> Value {
    let parse = |text: &str| serde_json::from_str::<Value>(text).unwrap_or_default();
    let printed = first(
        &format!("{names} vote"),
        || villein(host, "voters -format=json"),
        |printed| {
            let listing = parse(&printed.stdout);
            let voters = listing["voters"].as_array().into_iter().flatten();
            let up = voters.map(|voter| voter["node"].as_str().filter(|_| voter["up"] == true));
            listing["change"].is_null() && listing["leader"].is_string() && up.eq(names.split(' ').map(Some))
        },
    );
    parse(&printed.stdout)
}

fn fencing_token(host: &Host) -> u64 {
    succeeds(host, "lock job -- printenv VILLEIN_LEASE_NUMBER").trim().parse().expect("it is a number")
}

fn voters_replace_a_leaver_and_take_back_a_damaged_replica(runtime: Runtime) {
    let mut hosts = cluster(runtime, 1, "seat", 4);
    settled(&hosts[3], "seat1 seat2 seat3");
    let token = fencing_token(&hosts[3]);
    succeeds(&hosts[0], "leave");
    let before = settled(&hosts[3], "seat2 seat3 seat4");

    let store = hosts[1].dir.path("snapshot.store");
    assert_eq!(fs::metadata(&store).expect("it exists").mode() & 0o777, 0o700);
    for (name, contents) in [("log", "damaged"), ("log.old", "earlier")] {
        fs::write(store.join(name), contents).expect("the directory is writable");
    }
    hosts[1].restart("KILL");
    hosts[1].agent.wait_for("was set aside, because it is damaged");
    hosts[1].agent.wait_for("voters are changing");
    assert_ne!(settled(&hosts[3], "seat2 seat3 seat4")["voters"][0]["id"], before["voters"][0]["id"]);
    assert!(fencing_token(&hosts[3]) > token);

    let kept = ["log.old", "log.old.1"].map(|name| fs::read_to_string(store.join(name)).expect("it is kept"));
    assert_eq!(kept, ["earlier", "damaged"]);
    let doctor = || villein(&hosts[3], "doctor");
    first("doctor names both logs", doctor, |printed| printed.stdout.matches("was set aside").count() == 2);
    fs::remove_file(store.join("log.old.1")).expect("it is there");
    first("doctor forgets one", doctor, |printed| printed.stdout.matches("was set aside").count() == 1);
}

fn recovery_needs_a_confirmation_and_raises_fencing_tokens(runtime: Runtime) {
    let mut hosts = cluster(runtime, 2, "lost", 3);
    let survivor = hosts.pop().expect("there are three");
    let token = fencing_token(&survivor);
    drop(hosts);
    let unconfirmed = villein(&survivor, "voters recover");
    assert!(
        unconfirmed.status == Some(1) && unconfirmed.stderr.contains("lost: lost1, lost2"),
        "{unconfirmed:?}"
    );
    first(
        "there is no leader",
        || villein(&survivor, "voters"),
        |listed| listed.status == Some(1) && listed.stdout.contains("voters recover"),
    );
    assert!(succeeds(&survivor, "voters recover -yes").starts_with("lost3 "));
    assert!(fencing_token(&survivor) > token + (1 << 45));
}

fn commands_warn_when_the_quorum_needs_their_host(runtime: Runtime) {
    let mut hosts = cluster(runtime, 21, "m", 3);
    assert_eq!(villein(&hosts[2], "drain -safe").stderr, "");
    let refused = villein(&hosts[1], "drain -safe");
    assert!(refused.status == Some(1) && refused.stdout.contains("because m3 is drained"), "{refused:?}");
    assert!(!succeeds(&hosts[0], "members -name=m2").contains("villein_out"));
    let (drained, reset) = (villein(&hosts[1], "drain"), villein(&hosts[1], "voters reset"));
    assert_eq!((drained.status, reset.status), (Some(0), Some(1)));
    for printed in [drained, reset] {
        assert!(printed.stderr.contains("Warning: the quorum needs this host"), "{printed:?}");
    }
    succeeds(&hosts[1], "drain -off");

    assert_eq!(villein(&hosts[2], "leave").stderr, "");
    hosts[2].agent.wait();
    let removed = villein(&hosts[0], "force-leave m3");
    assert!(
        removed.stderr.contains("No host could take the vote of m3, so there is now 1 voter"),
        "{removed:?}"
    );
    assert_eq!(succeeds(&hosts[0], "voters").matches("learner").count(), 1);
}

fn safe_drains_at_once_leave_one_instance(runtime: Runtime) {
    let hosts = cluster(runtime, 22, "s", 3);
    for host in &hosts[..2] {
        succeeds(host, "register -check=none -service=web -port=80");
    }
    for host in &hosts[..2] {
        succeeds(host, "wait -service=web -count=2");
    }
    let drain = |at: usize| {
        let mut command = Command::new(Program::Villein.path());
        command.args(["drain", "-safe", "-service=web"]).env("SERF_RPC_ADDR", &hosts[at].agent.rpc);
        thread::spawn(move || run(&mut command))
    };
    let mut printed = [drain(0), drain(1)].map(|drain| drain.join().expect("it runs"));
    printed.sort_by_key(|one| one.status);
    assert_eq!(printed.each_ref().map(|one| one.status), [Some(0), Some(1)], "{printed:?}");
    assert!(printed[1].stdout.contains("last healthy instance of the service web"), "{printed:?}");
}

fn renamed_host_exports_and_recovers_its_keys(runtime: Runtime) {
    let mut host = Host::new("old", &runtime.here("127.69.23.1"), runtime, |_| json!({"lease_time": "2s"}));
    succeeds(&host, "init");
    succeeds(&host, "kv put app/limit 5");
    let (exported, log) = (succeeds(&host, "kv export"), host.dir.path("snapshot.store/log"));
    fs::write(host.dir.path("etc/2.json"), r#"{"node_name": "new"}"#).expect("the directory is writable");
    host.restart("INT");

    first(
        "status is critical",
        || villein(&host, "status"),
        |printed| printed.stdout.contains("last written by old"),
    );
    assert!(villein(&host, "init").stdout.contains("villein voters recover"));
    assert!(villein(&host, "voters reset").stderr.contains("no other live host is known to have a copy"));
    assert_eq!(
        succeeds(&host, &format!("kv export -rpc-addr=unix:/absent -log={}", log.display())),
        exported
    );
    let no_log = villein(&host, &format!("kv export -log={}", host.dir.path("etc/2.json").display()));
    assert!(no_log.status == Some(1) && no_log.stderr.contains("is no log of the store"), "{no_log:?}");

    succeeds(&host, "voters recover -yes");
    assert_eq!(succeeds(&host, "kv export"), exported);
}
