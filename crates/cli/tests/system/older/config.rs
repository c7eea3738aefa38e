//! `villein config` with an agent that lacks the request.

use crate::harness::releases::V0_6;
use crate::support::{Agent, Program, Runtime, client};
use std::process::Command;

#[test]
fn agent_of_0_6_is_reported_as_too_old() {
    let Some(program) = V0_6.binary() else { return };
    let rpc = "127.69.177.5:7373";
    let mut command = Command::new(program);
    command.args(["agent", "-bind=127.69.177.5", "-rpc-addr", rpc]);
    let agent = Agent::start(Runtime::Smol, command, rpc);

    let printed = client(Program::Villein, &agent, &["config"]);
    assert_eq!((printed.status, &*printed.stdout), (Some(1), ""));
    assert!(printed.stderr.contains("older than Villein 0.7"), "{printed:?}");
}
