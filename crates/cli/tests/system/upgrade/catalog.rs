//! The catalog's instances between an earlier release and this build, on the wire and in the state files.

use crate::consul::{put, register};
use crate::harness::on_every_runtime;
use crate::harness::releases::{Release, V0_7};
use crate::support::host::{Host, succeeds, villein};
use crate::support::{Runtime, run, wait_until};
use serde_json::json;
use std::process::Command;

on_every_runtime! {
    instances_spread_both_ways_with_0_7,
    instances_survive_a_downgrade_to_0_7_and_an_upgrade,
}

fn instances_spread_both_ways_with_0_7(runtime: Runtime) {
    spread_both_ways(runtime, V0_7, "127.55.70");
}

fn instances_survive_a_downgrade_to_0_7_and_an_upgrade(runtime: Runtime) {
    downgrade_and_upgrade(runtime, V0_7, "127.55.71");
}

#[test]
fn https_markers_spread_both_ways_with_0_7() {
    let Some(program) = V0_7.binary() else { return };
    let [mut new, mut old] = hosts(Runtime::Smol, &program, "127.55.79");
    for host in [&new, &old] {
        // A port is announced even while its certificate is missing.
        let (address, missing) = (format!("{}:7381", host.ip), host.dir.path("missing.pem"));
        let tls = json!([{"address": address, "cert_file": missing, "key_file": missing}]);
        host.reload(&json!({"http_addr": [address], "tls": tls}));
    }
    new.restart("TERM");
    downgrade(&mut old, &program);
    succeeds(&old, &format!("join {}", new.ip));

    for host in [&new, &old] {
        let targets = || villein(host, "render -format=prometheus -port=7381").stdout;
        wait_until("both targets have a scheme", || targets().matches("__scheme__").count() == 2, targets);
    }
}

#[test]
fn twins_are_one_instance_for_0_7_and_after_a_downgrade() {
    let Some(program) = V0_7.binary() else { return };
    let [mut new, old] = hosts(Runtime::Smol, &program, "127.55.78");
    new.reload(&json!({"consul_addr": [format!("{}:8500", new.ip)], "exact_registrations": true}));
    new.restart("TERM");
    succeeds(&old, &format!("join {}", new.ip));
    let twin = |id: &str| json!({"Name": "snmp", "ID": id, "Port": 9116, "Check": {"TTL": "1h"}});
    for id in ["a", "b", "c"] {
        register(&new, &twin(id));
    }

    for (change, expected) in [
        ("check/pass/service:b", "a=well"),
        ("service/deregister/a", "a=well"),
        ("check/fail/service:c", "a=well"),
        ("check/fail/service:b", "a=ill"),
        ("check/pass/service:c", "a=well"),
    ] {
        put(&new, change, "");
        old.sees(expected);
    }
    succeeds(&new, "drain -instance=c");
    old.sees("a=drained");
    succeeds(&new, "undrain -instance=a");
    old.sees("a=well");
    assert!(!old.dir.read("changes").contains("gone"), "{}", old.dir.read("changes"));

    // The earlier release announces the first of the twins by ID.
    new.reload(&json!({"consul_addr": [format!("{}:8500", new.ip)]}));
    downgrade(&mut new, &program);
    old.sees("b=ill");
}

/// Replaces the agent of a host with one of `program`, on smol: an earlier release may be built without glommio.
pub(crate) fn downgrade(host: &mut Host, program: &str) {
    host.runtime = Runtime::Smol;
    let mut command = Command::new(program);
    command.args(["agent", &host.runtime.flag()]);
    host.replace("TERM", command);
}

/// A host that runs this build, and one that runs `program`. They have not met yet.
pub(crate) fn hosts(runtime: Runtime, program: &str, net: &str) -> [Host; 2] {
    let host = |name, number, runtime_of_host| {
        Host::new(name, &runtime.here(&format!("{net}.{number}")), runtime_of_host, |_| json!({}))
    };
    let mut old = host("old", 2, Runtime::Smol);
    downgrade(&mut old, program);
    [host("new", 1, runtime), old]
}

pub(crate) fn spread_both_ways(runtime: Runtime, release: Release, net: &str) {
    let Some(program) = release.binary() else { return };
    let [new, old] = hosts(runtime, &program, net);
    // Each agent gets its commands from the other release's binary.
    let on_old = |args: &str| drop(succeeds(&old, args));
    let on_new = |args: &str| {
        let printed = run(Command::new(&program).args(args.split(' ')).env("SERF_RPC_ADDR", &new.agent.rpc));
        assert_eq!(printed.status, Some(0), "{args}: {printed:?}");
    };
    let both_see = |wanted: &str| {
        new.sees(wanted);
        old.sees(wanted);
    };

    // These two are exchanged at the join, and later ones by gossip.
    on_new("register -service=web -id=n1 -port=81 -check=none -tag=version=2");
    on_old("register -service=web -id=o1 -port=82 -check=none -tag=version=1");
    on_new(&format!("join {}", old.ip));
    both_see("n1=well o1=well");
    let long = "x".repeat(900);
    on_new(&format!("register -service=db -id=n2 -port=83 -check=none -address=10.0.0.1 -tag=long={long}"));
    on_old(&format!("register -service=db -id=o2 -port=84 -check=none -address=10.0.0.2 -tag=long={long}"));
    both_see("n1=well n2=well o1=well o2=well");
    let listed = succeeds(&new, "services -format=json");
    assert!(listed.matches(&long).count() == 2 && listed.contains("10.0.0.2"), "{listed}");
    assert_eq!(succeeds(&old, "services -format=json"), listed);

    on_new("drain -instance=n1");
    on_old("drain -instance=o1");
    both_see("n1=drained n2=well o1=drained o2=well");
    on_new("deregister n2");
    on_old("deregister o2");
    both_see("n1=drained o1=drained");
    for (host, gone) in [(&new, "db\t84\tgone"), (&old, "db\t83\tgone")] {
        let changes = || host.dir.read("changes");
        wait_until("the handler gets the removal", || changes().contains(gone), changes);
    }
}

pub(crate) fn downgrade_and_upgrade(runtime: Runtime, release: Release, net: &str) {
    let Some(program) = release.binary() else { return };
    let [mut new, mut old] = hosts(runtime, &program, net);
    succeeds(&new, &format!("join {}", old.ip));
    for (host, id) in [(&new, "n"), (&old, "o")] {
        succeeds(host, &format!("register -service=web -id={id} -port=80 -check=none"));
        succeeds(host, &format!("drain -instance={id}"));
    }

    downgrade(&mut new, &program);
    old.runtime = runtime;
    old.restart("TERM");
    // A change after the restarts shows that each list is current, and not only remembered by the other host.
    for (host, id) in [(&new, "n2"), (&old, "o2")] {
        succeeds(host, &format!("register -service=web -id={id} -port=81 -check=none"));
    }
    for host in [&new, &old] {
        host.sees("n2=well n=drained o2=well o=drained");
    }
}
