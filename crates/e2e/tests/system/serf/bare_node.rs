//! The example of `villein-core`, which drives a node without an agent, as a member of real clusters.

#[expect(dead_code, reason = "the test does what its `main` does")]
#[path = "../../../../core/examples/node.rs"]
mod example;

use crate::harness::has_serf;
use crate::support::{Agent, Kind, Program, Runtime, TempDir, client, first};
use std::net::SocketAddr;

/// An agent in this network that the example has joined. The example has answered a query with an event of that agent.
fn joined(kind: Kind, network: &str, arguments: &[&str]) -> Agent {
    let agent = Agent::on_loopback(kind, &format!("{network}.1"), "agent", arguments);
    let [member, own] =
        [1, 2].map(|host| format!("{network}.{host}:7946").parse::<SocketAddr>().expect("it is one"));
    std::thread::spawn(move || example::run("bare", own, &[member]).expect("its address is free"));

    let ask = |arguments: &[&str]| client(Program::from(kind), &agent, arguments).stdout;
    first(
        "the example is a member",
        || ask(&["members", "-status=alive"]),
        |members| members.contains("bare"),
    );
    let answer = || {
        ask(&["event", "-coalesce=false", "deploy"]);
        ask(&["query", "-node=bare", "-timeout=2s", "last"])
    };
    first("the example answers", answer, |printed| printed.contains("Response from 'bare': deploy"));
    agent
}

#[test]
fn example_joins_serf() {
    if has_serf() {
        joined(Kind::Serf, "127.85.41", &[]);
    }
}

#[test]
fn example_joins_villein_and_disturbs_no_command() {
    // With `exec`, a member that might give its keys to any user causes a warning.
    let dir = TempDir::new("bare-node");
    let config = dir.path("agent.json");
    std::fs::write(&config, r#"{"exec": {"allow": ["echo *"], "plain": true}}"#)
        .expect("the directory is ours");
    let agent =
        joined(Kind::Villein(Runtime::Smol), "127.85.42", &[&format!("-config-file={}", config.display())]);
    for command in ["status", "doctor", "drain", "undrain"] {
        let printed = client(Program::Villein, &agent, &[command]);
        assert_eq!(printed.status, Some(0), "{command}: {printed:?}");
    }
}

#[test]
fn example_without_a_reachable_member_fails() {
    let [own, absent] = ["127.85.43.2:7946", "127.85.43.1:7946"].map(|text| text.parse().expect("it is one"));
    let Err(error) = example::run("bare", own, &[absent]);
    assert_eq!(error.to_string(), "no member could be joined");
}
