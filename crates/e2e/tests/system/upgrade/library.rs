//! The crate `villein` as the client of an agent of the latest release.

use crate::harness::releases::released_binary;
use crate::support::library::{connector, finish};
use crate::support::{Agent, Runtime, TempDir};
use std::process::Command;
use villein::{Error, Instance, Service};

#[test]
fn connector_gives_services_events_and_leases() -> Result<(), Error> {
    let Some(program) = released_binary() else { return Ok(()) };
    let ip = "127.85.68.1";
    let (dir, rpc) = (TempDir::new("library-released"), format!("{ip}:7373"));
    std::fs::write(dir.path("agent.json"), r#"{"lease_voters": ["old"], "lease_time": "2s"}"#)
        .expect("the directory is writable");
    let mut command = Command::new(program);
    command.args(["agent", "-node=old", "-bind", ip, "-rpc-addr", &rpc, "-config-file=agent.json"]);
    command.current_dir(dir.root());
    let agent = Agent::start(Runtime::Smol, command, &rpc);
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
