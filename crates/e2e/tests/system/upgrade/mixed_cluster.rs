//! The binary of the latest release shares a cluster with this one.

use crate::harness::on_every_runtime;
use crate::harness::releases::released_binary;
use crate::stored::release_0_1::KEYS;
use crate::support::{Agent, Printed, Program, Runtime, TempDir, client, count, first, run, wait_until};
use std::path::{Path, PathBuf};
use std::process::Command;

on_every_runtime! {
    mixed_cluster_shares_events_queries_and_keys,
}

/// Everything that members do together works both ways.
fn mixed_cluster_shares_events_queries_and_keys(runtime: Runtime) {
    let Some(program) = released_binary().map(PathBuf::from) else { return };
    let net = "127.74.7";
    let dir = TempDir::new("released-cluster");
    let start = |program: &Path, event_loop: Runtime, host: u8, name: &str| {
        let ip = runtime.here(&format!("{net}.{host}"));
        let (rpc, mut command) = (format!("{ip}:7373"), Command::new(program));
        let heard = dir.path(name).display().to_string();
        command.args(["agent", &event_loop.flag()]);
        command.args([&format!("-node={name}"), &format!("-bind={ip}"), &format!("-rpc-addr={rpc}")]);
        command.args(["-profile=local", &format!("-encrypt={}", KEYS[0])]);
        command.arg(format!("-keyring-file={heard}.keys"));
        command.args([
            format!("-event-handler=user=wc -c >> {heard}"),
            format!("-event-handler=query:who=echo {name}"),
        ]);
        command.arg(format!("-retry-join={}", runtime.here(&format!("{net}.1"))));
        Agent::start(event_loop, command, &rpc)
    };
    // On which event loop the old ones run makes no difference to others.
    let mut old = start(&program, Runtime::Smol, 1, "old");
    let new = start(Path::new(Program::Villein.path()), runtime, 2, "new");
    let other = start(&program, Runtime::Smol, 3, "other");
    let all = [&old, &new, &other];
    let alive = |agent: &Agent| count(&client(Program::Villein, agent, &["members"]).stdout, " alive");
    for agent in all {
        wait_until("all see each other", || alive(agent) == 3, || agent.output());
    }

    // One that fits into a packet, and one that is fetched over a stream.
    let long = "x".repeat(20_000);
    for (number, from) in all.into_iter().enumerate() {
        for payload in ["1.2", &long] {
            let sent =
                client(Program::Villein, from, &["event", "-coalesce=false", &format!("e{number}"), payload]);
            assert_eq!(sent.status, Some(0), "{sent:?}");
        }
        let names = ["old", "new", "other"].map(|name| format!("Response from '{name}': {name}"));
        let are_all = |printed: &Printed| names.iter().all(|name| printed.stdout.contains(name));
        first("all answer", || client(Program::Villein, from, &["query", "who"]), are_all);
    }
    for name in ["old", "new", "other"] {
        let heard = || {
            let mut lengths: Vec<String> = dir.read(name).lines().map(str::to_owned).collect();
            lengths.sort();
            lengths
        };
        // A payload on standard input ends with a line break.
        let wanted = ["20001", "20001", "20001", "4", "4", "4"];
        wait_until(&format!("{name} hears every event"), || heard() == wanted, || heard().join(" "));
    }

    for (agent, step) in [(&new, "-install"), (&old, "-use")] {
        let changed = client(Program::Villein, agent, &["keys", &format!("{step}={}", KEYS[1])]);
        assert_eq!(changed.status, Some(0), "{changed:?}");
    }
    let mut command = Command::new(&program);
    command.args(["keys", &format!("-remove={}", KEYS[0])]).env("SERF_RPC_ADDR", &new.rpc);
    let removed = run(&mut command);
    assert_eq!(removed.status, Some(0), "{removed:?}");

    assert_eq!(client(Program::Villein, &old, &["leave"]).status, Some(0));
    old.wait();
    for agent in [&new, &other] {
        let members = || client(Program::Villein, agent, &["members"]).stdout;
        wait_until("the leave is heard of", || count(&members(), " left") == 1, members);
    }
}
