//! Managed voters among real agents, with their replicas as processes on real files.

use crate::support::host::{Host, succeeds, villein};
use crate::support::{Printed, Program, Runtime, TempDir, first, run};
use serde_json::{Value, json};
use std::os::unix::fs::MetadataExt;
use std::process::Command;
use std::{fs, thread};

agent_tests! {
    voters_replace_a_leaver_and_take_back_a_damaged_replica,
    recovery_needs_a_confirmation_and_raises_fencing_tokens,
    commands_warn_when_the_quorum_needs_their_host,
    safe_drains_at_once_leave_one_instance,
    safe_drains_at_once_without_a_store_leave_a_duty_its_host,
    lone_host_of_a_pair_names_its_duty_and_the_other_host,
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
    assert!(
        unconfirmed.stderr.contains("unknown whether there is a log on lost1 and lost2"),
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
    assert_eq!(villein(&hosts[2], "drain").stderr, "");
    let refused = villein(&hosts[1], "drain");
    assert!(refused.status == Some(1) && refused.stdout.contains("because m3 is drained"), "{refused:?}");
    assert!(!succeeds(&hosts[0], "members -name=m2").contains("villein_out"));
    let (drained, reset) = (villein(&hosts[1], "drain -force"), villein(&hosts[1], "voters reset"));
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

/// Runs a command on the first two hosts, and returns the results in the order of their exit statuses.
fn on_two_at_once(hosts: &[Host], args: &str) -> [Printed; 2] {
    let start = |at: usize| {
        let mut command = Command::new(Program::Villein.path());
        command.args(args.split(' ')).env("SERF_RPC_ADDR", &hosts[at].agent.rpc);
        thread::spawn(move || run(&mut command))
    };
    let mut printed = [start(0), start(1)].map(|command| command.join().expect("it runs"));
    printed.sort_by_key(|one| one.status);
    printed
}

fn safe_drains_at_once_leave_one_instance(runtime: Runtime) {
    let hosts = cluster(runtime, 22, "s", 3);
    for host in &hosts[..2] {
        succeeds(host, "register -check=none -service=web -port=80");
    }
    for host in &hosts[..2] {
        succeeds(host, "wait -service=web -count=2");
    }
    let printed = on_two_at_once(&hosts, "drain -service=web");
    assert_eq!(printed.each_ref().map(|one| one.status), [Some(0), Some(1)], "{printed:?}");
    assert!(printed[1].stdout.contains("last healthy instance of the service web"), "{printed:?}");
}

fn safe_drains_at_once_without_a_store_leave_a_duty_its_host(runtime: Runtime) {
    let ips = ["127.69.24.1", "127.69.24.2"].map(|ip| runtime.here(ip));
    let duty = json!({"name": "www", "quorum": false, "run": "exec sleep 1000"});
    let hosts = [0, 1].map(|at| {
        let config = |dir: &TempDir| json!({"retry_join": ips, "run_dir": dir.path("run"), "duties": [duty]});
        Host::new(&format!("pair{at}"), &ips[at], runtime, config)
    });
    for host in &hosts {
        let has_both = |one: &Printed| one.status == Some(0) && one.stdout.contains("waiting: pair");
        first("a leader and a standby", || villein(host, "duties www"), has_both);
    }
    // Nothing orders the two, so both may be refused.
    let [_, refused] = on_two_at_once(&hosts, "drain");
    assert_eq!(refused.status, Some(1), "{refused:?}");
    assert!(refused.stdout.contains("no other host can run the duty www"), "{refused:?}");
    first("a leader", || villein(&hosts[0], "duties www"), |one| one.stdout.starts_with("www  pair"));
}

fn lone_host_of_a_pair_names_its_duty_and_the_other_host(runtime: Runtime) {
    let ips = ["127.69.24.3", "127.69.24.4"].map(|ip| runtime.here(ip));
    let duty = json!({"name": "www", "quorum": false, "run": "exec sleep 1000"});
    let config = |dir: &TempDir| json!({"retry_join": ips, "run_dir": dir.path("run"), "duties": [duty]});
    let host = Host::new("lone", &ips[0], runtime, config);
    let leads = |one: &Printed| one.stdout.contains("Duties: www on lone (needs no quorum)");
    first("it leads", || villein(&host, "status"), leads);
    let status = villein(&host, "status -format=json").stdout;
    assert!(status.contains(&format!("start the agent at {}", ips[1])), "{status}");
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

    let misspelled = villein(&host, "voters recover -yes -from=old");
    assert!(
        misspelled.status == Some(1) && misspelled.stdout.contains("old has reported no log"),
        "{misspelled:?}"
    );
    assert_eq!(villein(&host, "voters -from=new").status, Some(1));
    succeeds(&host, "voters recover -yes");
    assert_eq!(succeeds(&host, "kv export"), exported);
}
