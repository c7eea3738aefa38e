//! A restart of an agent, as a Serf agent sees it.

use crate::harness::{has_serf, on_every_runtime};
use crate::support::{Agent, Program, Runtime, TempDir, client, count, wait_until};

on_every_runtime! {
    sigterm_restart_is_a_failure_only_for_serf,
}

/// So other supervisors than systemd restart an agent.
fn sigterm_restart_is_a_failure_only_for_serf(runtime: Runtime) {
    if !has_serf() {
        return;
    }
    let dir = TempDir::new("sigterm");
    let [first, second, third] = [1, 2, 3].map(|host| runtime.here(&format!("127.48.17.{host}")));
    let (join, snapshot) =
        (format!("-join={first}"), format!("-snapshot={}", dir.path("snapshot").display()));
    let watcher = Agent::on_loopback(runtime, &first, "watcher", &[]);
    let serf = Agent::on_loopback(Program::Serf, &second, "serf", &[&join, "-profile=local"]);
    let mut agent = Agent::on_loopback(runtime, &third, "again", &[&join, &snapshot]);
    agent.wait_for("Join completed");
    serf.wait_for("EventMemberJoin: again");
    assert_eq!(client(Program::Villein, &agent, &["tags", "-set=role=db"]).status, Some(0));
    watcher.wait_for("EventMemberUpdate: again");

    agent.signal("TERM");
    assert_eq!(agent.wait().code(), Some(1));
    serf.wait_for("EventMemberFailed: again");
    let _next = Agent::on_loopback(runtime, &third, "again", &[&snapshot]);
    wait_until("Serf has it back", || count(&serf.output(), "EventMemberJoin: again") == 2, || serf.output());
    watcher.wait_for("the agent on again has restarted");
    let told = ["Join", "Update", "Failed", "Leave"]
        .map(|kind| count(&watcher.output(), &format!("EventMember{kind}: again")));
    assert_eq!(told, [1, 1, 0, 0], "{}", watcher.output());
    let why = client(Program::Villein, &watcher, &["why", "again"]);
    assert!(why.stdout.starts_with("again is alive; not marked as failed"), "{why:?}");
}
