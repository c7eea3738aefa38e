//! Signed `exec` in a cluster with a release that cannot sign.

use crate::harness::has_programs;
use crate::harness::releases::V0_5;
use crate::network::signed_exec::{assert_prints, authorize, keygen};
use crate::runtimes::agents::exec::{Hosts, KEY};
use crate::support::{Agent, Runtime, first, run};
use std::process::Command;

#[test]
fn release_0_5_runs_signed_requests_but_cannot_send_them() {
    let Some(program) = V0_5.binary().filter(|_| has_programs(&["ssh-keygen"])) else { return };
    let mut hosts = Hosts::new(Runtime::Smol, 7);
    let key = keygen(&hosts.dir, "alice", "ed25519", "");
    authorize(&hosts.dir, "alice");
    hosts.add(Runtime::Smol, "new", "signed.json");
    let (ip, mut command) = (hosts.ip(2), Command::new(&program));
    let old_agent = format!("-rpc-addr={ip}:7373");
    command.args([
        "agent",
        "-node=old",
        KEY,
        &old_agent,
        &format!("-bind={ip}"),
        &format!("-join={}", hosts.ip(1)),
    ]);
    command.arg("-config-file").arg(hosts.dir.path("exec.json"));
    let _released = Agent::start(Runtime::Smol, command, &format!("{ip}:7373"));
    hosts.see(2, "alive");
    assert_prints(&hosts.exec(&[&key, "--", "true"]), 0, "new old (2)");

    let refused = "refused: new (this host runs only signed requests: use 'villein exec -signing-key=PATH'";
    let through_old = || hosts.exec(&[&key, &old_agent, "--", "true"]);
    let printed = first("the old agent has joined", through_old, |printed| printed.stdout.contains("new"));
    assert_prints(&printed, 1, refused);
    assert_prints(&printed, 1, "The local agent cannot forward signatures");
    for agent in [old_agent.clone(), format!("-rpc-addr={}", hosts.agents[0].rpc)] {
        assert_prints(
            &run(Command::new(&program).args(["exec", &agent, "-rpc-auth=sekret", "--", "true"])),
            1,
            refused,
        );
    }
}
