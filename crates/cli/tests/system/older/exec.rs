//! `villein exec` in a cluster with a release that lacks it.

use crate::harness::releases::V0_1;
use crate::runtimes::agents::exec::{Hosts, KEY};
use crate::support::{Agent, Runtime, first};
use std::process::Command;
use std::time::Duration;

/// Agents of 0.1.0 do not know it, and hear nothing of it.
#[test]
fn exec_skips_release_0_1() {
    let Some(program) = V0_1.binary() else { return };
    let mut hosts = Hosts::new(Runtime::Smol, 5);
    hosts.add(Runtime::Smol, "new", "exec.json");
    let (ip, join) = (hosts.ip(2), format!("-join={}", hosts.ip(1)));
    let mut command = Command::new(program);
    command.args(["agent", "-node=released", KEY, "-log-level=debug", &join]);
    command.args([format!("-bind={ip}"), format!("-rpc-addr={ip}:7373")]);
    let released = Agent::start(Runtime::Smol, command, &format!("{ip}:7373"));
    hosts.see(2, "alive");
    let asked = || hosts.exec(&["--", "true"]);
    let printed = first("it is told", asked, |printed| printed.stdout.contains("does not support 'exec'"));
    assert_eq!(printed.status, Some(1));
    std::thread::sleep(Duration::from_millis(200));
    let log = released.output();
    assert!(!log.contains("[ERR]") && !log.contains("[WARN]"), "{log}");
}
