//! The catalog's instances between the latest release and this build, on the wire and in the state files.

use crate::consul::register;
use crate::harness::on_every_runtime;
use crate::harness::releases::released_binary;
use crate::support::host::{Host, http, succeeds, villein};
use crate::support::{Runtime, run, wait_until};
use serde_json::{Value, json};
use std::process::Command;

on_every_runtime! {
    instances_spread_both_ways,
    instances_survive_a_downgrade_and_an_upgrade,
}

#[test]
fn https_markers_spread_both_ways() {
    let Some(program) = released_binary() else { return };
    let [mut new, mut old] = hosts(Runtime::Smol, &program, "127.55.89");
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
fn twins_spread_both_ways_and_survive_a_downgrade() {
    let Some(program) = released_binary() else { return };
    let [mut new, mut old] = hosts(Runtime::Smol, &program, "127.55.88");
    for host in [&new, &old] {
        host.reload(&json!({"consul_addr": [format!("{}:8500", host.ip)], "exact_registrations": true}));
    }
    new.restart("TERM");
    downgrade(&mut old, &program);
    succeeds(&old, &format!("join {}", new.ip));

    let twin = |id: &str| json!({"Name": "snmp", "ID": id, "Port": 9116});
    for (host, id) in [(&new, "n1"), (&new, "n2"), (&old, "o1"), (&old, "o2")] {
        register(host, &twin(id));
    }
    assert_see_twins([&new, &old], "n1 n2 o1 o2");

    // A further twin shows that each list is current, and that its host still knows the first one.
    downgrade(&mut new, &program);
    old.restart("TERM");
    register(&new, &twin("n3"));
    register(&old, &twin("o3"));
    assert_see_twins([&new, &old], "n1 n2 n3 o1 o2 o3");
}

/// Asserts that the Consul API of both hosts has these registrations, and that all other readers see one instance on each host.
fn assert_see_twins(hosts: [&Host; 2], expected: &str) {
    for host in hosts {
        let ids = || {
            let (_, body) = http(&format!("{}:8500", host.ip), "GET /v1/catalog/service/snmp", "", "");
            let entries: Vec<Value> = serde_json::from_str(&body).unwrap_or_default();
            let mut ids: Vec<&str> = entries.iter().filter_map(|entry| entry["ServiceID"].as_str()).collect();
            ids.sort_unstable();
            ids.join(" ")
        };
        wait_until(expected, || ids() == expected, ids);
        host.sees("n1=well o1=well");
    }
}

/// Replaces the agent of a host with one of `program`, on smol: `.ci/releases` builds it without glommio.
pub(super) fn downgrade(host: &mut Host, program: &str) {
    host.runtime = Runtime::Smol;
    let mut command = Command::new(program);
    command.args(["agent", &host.runtime.flag()]);
    host.replace("TERM", command);
}

/// A host that runs this build, and one that runs `program`. They have not met yet.
pub(super) fn hosts(runtime: Runtime, program: &str, net: &str) -> [Host; 2] {
    let host = |name, number, runtime_of_host| {
        Host::new(name, &runtime.here(&format!("{net}.{number}")), runtime_of_host, |_| json!({}))
    };
    let mut old = host("old", 2, Runtime::Smol);
    downgrade(&mut old, program);
    [host("new", 1, runtime), old]
}

fn instances_spread_both_ways(runtime: Runtime) {
    let Some(program) = released_binary() else { return };
    let [new, old] = hosts(runtime, &program, "127.55.80");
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
    on_old("drain -force -instance=o1");
    both_see("n1=drained n2=well o1=drained o2=well");
    on_new("deregister n2");
    on_old("deregister o2");
    both_see("n1=drained o1=drained");
    for (host, gone) in [(&new, "db\t84\tgone"), (&old, "db\t83\tgone")] {
        let changes = || host.dir.read("changes");
        wait_until("the handler gets the removal", || changes().contains(gone), changes);
    }
}

fn instances_survive_a_downgrade_and_an_upgrade(runtime: Runtime) {
    let Some(program) = released_binary() else { return };
    let [mut new, mut old] = hosts(runtime, &program, "127.55.81");
    succeeds(&new, &format!("join {}", old.ip));
    for (host, id) in [(&new, "n"), (&old, "o")] {
        succeeds(host, &format!("register -service=web -id={id} -port=80 -check=none"));
        succeeds(host, &format!("drain -force -instance={id}"));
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
