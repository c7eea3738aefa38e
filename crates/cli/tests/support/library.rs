//! Helpers for tests of the crate `villein`.

use crate::support::{Agent, PATIENCE, Program, TempDir, client, wait_until};
use smol::{Timer, future};
use std::net::SocketAddr;
use std::process::Command;
use villein::{Builder, Connector, Error, MemberChange, MemberChanges};

/// Runs a future to its end.
#[track_caller]
pub(crate) fn finish<T>(work: impl Future<Output = T>) -> T {
    let timeout = async {
        Timer::after(PATIENCE).await;
        None
    };
    future::block_on(future::or(async { Some(Box::pin(work).await) }, timeout)).expect("it finishes")
}

/// Skips changes until `is_wanted` accepts one.
#[track_caller]
pub(crate) fn until(changes: &mut MemberChanges, is_wanted: impl Fn(&MemberChange) -> bool) {
    finish(async { while !is_wanted(&changes.next().await.expect("the stream goes on")) {} });
}

pub(crate) fn has_tag(change: &MemberChange, name: &str, value: &str) -> bool {
    change.member().tags.get(name).is_some_and(|own| own == value)
}

pub(crate) fn connector(agent: &Agent) -> Connector {
    Connector::new().address(agent.rpc.parse::<SocketAddr>().expect("it is an address"))
}

#[track_caller]
pub(crate) fn succeed(program: Program, agent: &Agent, arguments: &[&str]) {
    let printed = client(program, agent, arguments);
    assert_eq!(printed.status, Some(0), "{printed:?}");
}

/// Members, tags, events and queries, each in both directions.
pub(crate) fn work_with(program: Program, net: u8) -> Result<(), Error> {
    let (dir, ip) = (TempDir::new("library"), format!("127.85.{net}.1"));
    let handler = format!("-event-handler=user:deploy=cat >> {}", dir.path("heard").display());
    let flags = ["-tag=role=db", &handler, "-event-handler=query:load=printf 0.3"];
    let peer = Agent::on_loopback(program, &ip, "peer", &flags);
    let app =
        finish(Builder::new("app").bind(([127, 85, net, 2], 7946)).seeds([&ip]).tag("role", "app").start())?;
    let listed = || client(program, &peer, &["members", "-name=app"]).stdout;
    let wait_for = |text: &str| wait_until(text, || listed().contains(text), listed);

    let mut changes = app.member_changes();
    until(&mut changes, |change| matches!(change, MemberChange::Joined(_)) && has_tag(change, "role", "db"));
    wait_for("role=app");
    succeed(program, &peer, &["tags", "-set=zone=west"]);
    until(&mut changes, |change| {
        matches!(change, MemberChange::Updated(_)) && has_tag(change, "zone", "west")
    });
    finish(app.set_tag("zone", "east"))?;
    wait_for("zone=east");

    finish(app.send_event("deploy", "1.4"))?;
    wait_until("the handler runs", || dir.read("heard").trim_end() == "1.4", || dir.read("heard"));
    let mut events = app.events("rollback");
    succeed(program, &peer, &["event", "rollback", "1.3"]);
    assert_eq!(finish(events.next()).expect("it runs").expect("none is missed").payload, b"1.3");

    let mut responses = finish(app.query("load").with_tag("role", "db").timeout(PATIENCE).send())?;
    let response = finish(responses.next()).expect("the peer responds")?;
    assert_eq!((&*response.from, &*response.payload), ("peer", &b"0.3"[..]));
    let (mut queries, mut command) = (app.queries("version"), Command::new(program.path()));
    command.args(["query", &format!("-rpc-addr={}", peer.rpc), "-timeout=180s", "version", "short"]);
    let asker = Agent::spawn(command, &peer.rpc);
    let query = finish(queries.next()).expect("it runs").expect("none is missed");
    assert_eq!(query.payload(), b"short");
    finish(query.respond("1.4"))?;
    asker.wait_for("Response from 'app': 1.4");

    finish(app.leave());
    wait_for(" left ");
    Ok(())
}
