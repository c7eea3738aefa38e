//! An agent that starts as soon as another one has ended, with the same addresses and the same snapshot: what scripts do,
//! and service managers.

use crate::support::{
    Agent, Folder, Kind, Program, Runtime, client, count, on_every_runtime, serf_is_here, wait_until,
};
use std::thread;

on_every_runtime! {
    the_next_agent_starts_at_once,
    a_restart_by_sigterm_is_a_failure_only_for_serf,
}

/// Some addresses at the same time, because a leave takes a second.
fn the_next_agent_starts_at_once(runtime: Runtime) {
    const HOSTS: usize = 10;
    thread::scope(|scope| {
        for host in 1..=HOSTS {
            scope.spawn(move || restart(runtime, &runtime.here(&format!("127.48.16.{host}"))));
        }
    });
}

fn restart(runtime: Runtime, ip: &str) {
    const ROUNDS: usize = 6;
    let folder = Folder::new("restarts");
    let snapshot = format!("-snapshot={}", folder.path("snapshot").display());
    let start = || {
        let rpc = format!("{ip}:7373");
        let mut command = Kind::from(runtime).command();
        command.args(["-node=again", &format!("-bind={ip}"), &format!("-rpc-addr={rpc}"), &snapshot]);
        command.arg("-event-handler=member-leave=true");
        Agent::spawn(command, &rpc)
    };
    let mut agent = start();
    for round in 0..ROUNDS {
        let output = || agent.output();
        let has_begun = || output().contains("EventMemberJoin: again") || output().contains("rror");
        wait_until("the agent starts", has_begun, output);
        assert!(output().contains("EventMemberJoin: again"), "round {round}: {}", output());
        if round % 3 < 2 {
            let left = client(Program::Villein, &agent, &["leave"]);
            assert_eq!(left.stdout, "Graceful leave complete\n", "{left:?}");
        } else {
            agent.signal("TERM");
            while !agent.has_ended() {
                thread::yield_now();
            }
        }
        let next = start();
        agent = next;
    }
}

/// So other supervisors than systemd restart an agent.
fn a_restart_by_sigterm_is_a_failure_only_for_serf(runtime: Runtime) {
    if !serf_is_here() {
        return;
    }
    let folder = Folder::new("sigterm");
    let [first, second, third] = [1, 2, 3].map(|host| runtime.here(&format!("127.48.17.{host}")));
    let (join, snapshot) =
        (format!("-join={first}"), format!("-snapshot={}", folder.path("snapshot").display()));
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
