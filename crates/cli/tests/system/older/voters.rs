//! `villein init` in a cluster with Serf and an earlier release.

use crate::harness::releases::V0_4;
use crate::harness::{has_serf, on_every_runtime};
use crate::support::host::{Host, succeeds, villein};
use crate::support::{Agent, Program, Runtime, TempDir, first, run};
use serde_json::json;
use std::ffi::OsStr;
use std::process::Command;

const KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZg==";

on_every_runtime! {
    init_waits_for_0_4_to_leave_and_names_it_afterwards,
}

fn init_waits_for_0_4_to_leave_and_names_it_afterwards(runtime: Runtime) {
    let Some(release) = V0_4.binary().filter(|_| has_serf()) else { return };
    let (dir, ip) = (TempDir::new("init-releases"), |number: u8| runtime.here(&format!("127.69.9.{number}")));
    let new = Host::new("new", &ip(1), runtime, |_| json!({"encrypt_key": KEY, "lease_voters": ["new"]}));
    std::fs::write(dir.path("old.json"), r#"{"lease_voters": ["new"]}"#).expect("the directory is writable");
    let start = |program: &OsStr, name: &str, number| {
        let (mut command, rpc) = (Command::new(program), format!("{}:7373", ip(number)));
        command.args([
            "agent",
            "-node",
            name,
            "-bind",
            &ip(number),
            "-rpc-addr",
            &rpc,
            "-encrypt",
            KEY,
            "-join",
            &ip(1),
        ]);
        command.args((name == "old").then_some("-config-file=old.json"));
        command.current_dir(dir.root()).env("RUNTIME_DIRECTORY", dir.root());
        let agent = Agent::spawn(command, &rpc);
        agent.wait_for("Join completed");
        agent
    };
    let serf = start(Program::Serf.path().as_ref(), "serf", 2);
    let mut old = start(release.as_ref(), "old", 3);
    succeeds(&new, "wait -count=3");
    let refused = villein(&new, "init");
    assert!(refused.status == Some(1) && refused.stdout.contains("no more leases: old."), "{refused:?}");

    old.signal("INT");
    old.wait();
    first("init succeeds", || villein(&new, "init"), |printed| printed.status == Some(0));
    succeeds(&new, "lock job -- true");

    let old = start(release.as_ref(), "old", 3);
    first("status names it", || villein(&new, "status"), |printed| printed.stdout.contains("gets no lease"));
    let denied = run(Command::new(&release)
        .args(["lock", "-try", "job", "--", "true"])
        .env("SERF_RPC_ADDR", &old.rpc));
    assert!(denied.status != Some(0) && denied.stderr.contains("different voter list"), "{denied:?}");
    assert!(!serf.output().contains("[ERR]"), "{}", serf.output());
}
