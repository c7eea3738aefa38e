//! An agent starts as soon as the previous one has exited, with the same addresses and snapshot.

use crate::harness::on_every_runtime;
use crate::support::{Agent, Kind, Program, Runtime, TempDir, client, wait_until};
use std::thread;

on_every_runtime! {
    immediate_restart_gets_ports_and_snapshot,
}

/// Some addresses at the same time, because a leave takes a second.
fn immediate_restart_gets_ports_and_snapshot(runtime: Runtime) {
    const HOSTS: usize = 10;
    thread::scope(|scope| {
        for host in 1..=HOSTS {
            scope.spawn(move || restart(runtime, &runtime.here(&format!("127.48.16.{host}"))));
        }
    });
}

fn restart(runtime: Runtime, ip: &str) {
    const ROUNDS: usize = 6;
    let dir = TempDir::new("restarts");
    let snapshot = format!("-snapshot={}", dir.path("snapshot").display());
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
