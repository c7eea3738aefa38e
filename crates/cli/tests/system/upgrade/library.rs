//! The crate `villein` as the client of an older agent.

use crate::harness::{has_serf, released};
use crate::support::library::{connector, finish};
use crate::support::{Agent, Runtime, TempDir};
use std::process::Command;
use villein::{Error, Instance, Service};

#[test]
fn connect_to_serf_or_0_3_is_unsupported() {
    let programs = [has_serf().then(|| "serf".to_owned()), released("VILLEIN_RELEASED_0_3")];
    for program in programs.into_iter().flatten() {
        let mut command = Command::new(&program);
        command.args(["agent", "-node=old", "-bind=127.85.5.1", "-rpc-addr=127.85.5.1:7373"]);
        let agent = Agent::spawn(command, "127.85.5.1:7373");
        agent.wait_for("Serf agent running");
        let outcome = finish(connector(&agent).connect());
        assert!(matches!(outcome, Err(Error::UnsupportedAgent)), "{program}: {outcome:?}");
    }
}

#[test]
fn connect_to_0_4_gives_services_events_and_leases() -> Result<(), Error> {
    let Some(program) = released("VILLEIN_RELEASED_0_4") else { return Ok(()) };
    let dir = TempDir::new("library-0-4");
    std::fs::write(dir.path("agent.json"), r#"{"lease_voters": ["old"], "lease_time": "2s"}"#)
        .expect("the directory is writable");
    let mut command = Command::new(program);
    command.args([
        "agent",
        "-node=old",
        "-bind=127.85.40.1",
        "-rpc-addr=127.85.40.1:7373",
        "-config-file=agent.json",
    ]);
    command.current_dir(dir.root());
    let agent = Agent::start(Runtime::Smol, command, "127.85.40.1:7373");
    finish(async {
        let cluster = connector(&agent).connect().await?;
        let (mut events, mut watch) = (cluster.events("deploy"), cluster.watch_service("web"));
        let _registration = cluster.register(Service::new("web", 8080).no_check()).await?;
        while !watch.next().await.expect("the agent runs").iter().any(Instance::is_healthy) {}
        cluster.send_event("deploy", "v2").await?;
        assert_eq!(events.next().await.expect("the agent runs").expect("none is missed").payload, b"v2");
        let first = cluster.lease("leader").acquire().await?.token();
        assert!(cluster.lease("leader").acquire().await?.token() > first);
        Ok(())
    })
}
