//! Drains across a downgrade and the next upgrade, and `drain` with an agent of another release.

use super::catalog::downgrade;
use crate::harness::released;
use crate::support::host::{Host, succeeds, villein};
use crate::support::{Runtime, run, wait_until};
use serde_json::{Map, Value, json};
use std::fs;
use std::process::Command;

/// A host with a drain of each kind, on which only `mail` is in service.
fn drained_host(ip: &str) -> Host {
    let services = [("db", 1), ("mail", 2), ("web", 3)]
        .map(|(name, port)| json!({"name": name, "port": port, "check": "true"}));
    let host = Host::new("host", ip, Runtime::Smol, |_| json!({"services": services}));
    succeeds(&host, "register -service=app -id=blue -port=4 -check=none");
    succeeds(&host, "register -service=api -id=green -port=5 -check=none");
    succeeds(&host, "drain -instance=db -instance=blue -service=API");
    succeeds(&host, "drain -service=Web -for=1h");
    host.sees("blue=drained db=drained green=drained mail=well web=drained");
    host
}

#[test]
fn drains_dropped_by_0_3_return_with_the_upgrade() {
    let Some(program) = released("VILLEIN_RELEASED_0_3") else { return };
    let mut host = drained_host("127.55.42.1");
    // Release 0.3 rejects the keys that it does not know.
    let mut settings: Map<String, Value> =
        serde_json::from_str(&host.dir.read("etc/0.json")).expect("it is JSON");
    settings.remove("http_register_token");
    fs::write(host.dir.path("etc/0.json"), json!(settings).to_string()).expect("the directory is writable");
    downgrade(&mut host, &program);
    let members = || succeeds(&host, "members");
    wait_until("it keeps the drain of the service", || members().contains("-web:3"), members);
    succeeds(&host, "drain -service=web -off");
    succeeds(&host, "drain -service=mail");
    host.restart("TERM");
    host.sees("blue=drained db=drained green=drained mail=drained web=well");
}

#[test]
fn drains_changed_under_0_4_stay_changed_after_the_upgrade() {
    let Some(program) = released("VILLEIN_RELEASED_0_4") else { return };
    let mut host = drained_host("127.55.43.1");
    succeeds(&host, "register -service=app -id=absent -port=6 -check=none");
    succeeds(&host, "drain -instance=absent");
    succeeds(&host, "register -service=app -id=absent -port=6 -check=none -ttl=1s");
    host.sees("blue=drained db=drained green=drained mail=well web=drained");
    downgrade(&mut host, &program);
    host.sees("blue=drained db=drained green=drained mail=well web=drained");
    let status = villein(&host, "status").stdout;
    assert!(status.contains("blue") && !status.contains('~'), "{status}");
    succeeds(&host, "drain -instance=blue -service=api -off");
    succeeds(&host, "drain -instance=mail");
    host.restart("TERM");
    succeeds(&host, "register -service=app -id=absent -port=6 -check=none");
    host.sees("absent=drained blue=well db=drained green=well mail=drained web=drained");
}

#[test]
fn unasked_members_are_reported_only_to_clients_that_know_them() {
    let Some(program) = released("VILLEIN_RELEASED_0_4") else { return };
    let [host, gone] = [("host", "127.55.44.1"), ("gone", "127.55.44.2")]
        .map(|(name, ip)| Host::new(name, ip, Runtime::Smol, |_| json!({})));
    succeeds(&host, &format!("join {}", gone.ip));
    succeeds(&gone, "leave");
    let new = villein(&host, "drain");
    assert!(new.status == Some(0) && new.stderr.contains("members that have left: gone."), "{new:?}");
    let old = run(Command::new(&program).arg("drain").env("SERF_RPC_ADDR", &host.agent.rpc));
    assert_eq!((old.status, old.stdout, &*old.stderr), (Some(0), new.stdout, ""));
}
