//! Drains that older releases do not understand, and `drain` as their client runs it.

use crate::harness::releases::{V0_3, V0_4};
use crate::support::host::{Host, succeeds, villein};
use crate::support::{Runtime, run, wait_until};
use crate::upgrade::catalog::downgrade;
use crate::upgrade::drains::drained_host;
use serde_json::{Map, Value, json};
use std::fs;
use std::process::Command;

#[test]
fn drains_dropped_by_0_3_return_with_the_upgrade() {
    let Some(program) = V0_3.binary() else { return };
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
fn unasked_members_are_reported_only_to_clients_that_know_them() {
    let Some(program) = V0_4.binary() else { return };
    let [host, gone] = [("host", "127.55.44.1"), ("gone", "127.55.44.2")]
        .map(|(name, ip)| Host::new(name, ip, Runtime::Smol, |_| json!({})));
    succeeds(&host, &format!("join {}", gone.ip));
    succeeds(&gone, "leave");
    let new = villein(&host, "drain");
    assert!(new.status == Some(0) && new.stderr.contains("members that have left: gone."), "{new:?}");
    let old = run(Command::new(&program).arg("drain").env("SERF_RPC_ADDR", &host.agent.rpc));
    assert_eq!((old.status, old.stdout, &*old.stderr), (Some(0), new.stdout, ""));
}
