//! What release 0.2.0 stored is opened whole. The files are in `tests/released/0.2.0`.

use crate::harness::namespaces::{Net, can_create_namespaces};
use crate::support::{Agent, Program, TempDir, run, wait_until};
use std::process::Command;

const STORED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/0.2.0");

#[test]
fn agent_resumes_from_stored_state() {
    if !can_create_namespaces() {
        return;
    }
    let (net, dir) = (Net::new("stored-0-2"), TempDir::new("stored-0-2"));
    assert_eq!(run(Command::new("cp").arg("-R").arg(format!("{STORED}/.")).arg(dir.root())).status, Some(0));
    let start = |number: u8, flags: &[&str]| {
        let mut command = net.command(Program::Villein.path());
        command.arg("agent").args(flags).current_dir(dir.root());
        let agent = Agent::spawn(command, &format!("127.45.0.{number}:7373"));
        agent.wait_for(&format!("EventMemberJoin: rel{number} "));
        agent
    };

    let key = "-encrypt=rur6ZqfaAxemKRri390h3IZnJhVHWcNpgIze4ViOoQU=";
    let rel2 = start(2, &["-node=rel2", "-bind=127.45.0.2", "-rpc-addr=127.45.0.2:7373", key]);
    let rel1 = start(1, &["-config-file=agent.json"]);

    // The stored drain ends in 2027, so its tag is not expected.
    let members = || net.client(&rel2, &["members", "-status=alive", "-name=rel1"]).stdout;
    wait_until("rel2 sees rel1 with its tags", || members().contains("dc=東京,role=db"), members);

    let heard = || dir.read("heard");
    let queued = "deploy v4\ndeploy v5\ndeploy v6\ndeploy v7\n";
    wait_until("the queued events have run", || heard() == queued, || heard() + &rel1.output());
}

#[test]
fn recording_has_its_inputs() {
    let recording = format!("{STORED}/recording");
    let log = super::recordings::log_with_all_inputs(&recording);
    assert!(log.contains("EventMemberFailed: rel3"), "{log}");
    assert!(super::recordings::has_request(&recording, &["lock", "queue"]));
}
