//! Signed `exec` between the latest release and this build.

use crate::harness::has_programs;
use crate::harness::releases::released_binary;
use crate::network::signed_exec::{assert_prints, authorize, keygen};
use crate::network::ssh_agent::SshAgent;
use crate::runtimes::agents::exec::{Hosts, KEY};
use crate::support::{Agent, Program, Runtime, run};
use std::process::Command;

#[test]
fn signed_requests_run_both_ways() {
    let Some(program) = released_binary().filter(|_| has_programs(&["ssh-keygen"])) else { return };
    let mut hosts = Hosts::new(Runtime::Smol, 80);
    let key = keygen(&hosts.dir, "alice", "ed25519", "");
    authorize(&hosts.dir, "alice");
    hosts.add(Runtime::Smol, "new", "signed.json");

    let rpc = format!("{}:7373", hosts.ip(2));
    let mut command = Command::new(&program);
    command.args([
        "agent",
        "-node=old",
        KEY,
        "-rpc-addr",
        &rpc,
        "-bind",
        &hosts.ip(2),
        "-join",
        &hosts.ip(1),
    ]);
    command.arg("-config-file").arg(hosts.dir.path("signed.json"));
    let old = Agent::start(Runtime::Smol, command, &rpc);
    old.wait_for("EventMemberJoin: new ");
    hosts.see(2, "alive");

    for client in [Program::Villein.path(), &program] {
        for agent in [&hosts.agents[0], &old] {
            let args = ["exec", &key, "-rpc-addr", &agent.rpc, "-rpc-auth=sekret", "--", "true"];
            assert_prints(&run(Command::new(client).args(args)), 0, "new old (2)");
        }
    }

    // The release accepts and forwards a signature of ssh-agent too.
    let ssh = SshAgent::start();
    ssh.add(&[&hosts.dir.path("alice").to_string_lossy()]);
    for agent in [&hosts.agents[0], &old] {
        let mut command =
            hosts.client(&["exec", &format!("{key}.pub"), "-rpc-addr", &agent.rpc, "--", "true"]);
        assert_prints(&run(command.env("SSH_AUTH_SOCK", ssh.socket())), 0, "new old (2)");
    }
}
