//! The example of `villein-core`, which drives a node without an agent, as a member of real clusters.

#[expect(dead_code, reason = "the test does what its `main` does")]
#[path = "../../../../core/examples/node.rs"]
mod example;

use crate::harness::has_serf;
use crate::support::{Agent, Kind, Program, Runtime, client, first};
use std::net::SocketAddr;

/// An agent in this network that the example has joined. The example has answered a query with an event of that agent.
fn joined(kind: Kind, network: &str) -> Agent {
    let agent = Agent::on_loopback(kind, &format!("{network}.1"), "agent", &[]);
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
        joined(Kind::Serf, "127.85.41");
    }
}

#[test]
fn example_joins_villein_and_disturbs_no_command() {
    let agent = joined(Kind::Villein(Runtime::Smol), "127.85.42");
    for command in ["status", "doctor", "drain", "undrain"] {
        let printed = client(Program::Villein, &agent, &[command]);
        assert_eq!(printed.status, Some(0), "{command}: {printed:?}");
    }
}
