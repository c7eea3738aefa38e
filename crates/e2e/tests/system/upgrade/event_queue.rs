//! The stored event queue across a downgrade and an upgrade.

use crate::harness::on_every_runtime;
use crate::harness::releases::released_binary;
use crate::runtimes::agents::event_queue::Host;
use crate::support::{Agent, Runtime, ask_all, event};
use std::process::Command;

on_every_runtime! {
    queued_events_keep_their_order_across_a_downgrade,
}

/// The events e1 and e2 are queued at the downgrade. The event e3 is sent under the release, and e4 follows the upgrade.
fn queued_events_keep_their_order_across_a_downgrade(runtime: Runtime) {
    let Some(program) = released_binary() else { return };
    let host = Host::new(runtime, "127.49.31.2");
    let handler = format!("-event-handler=user={}", host.patient());
    let mut first = host.start(&[&handler]);
    ask_all(&first, ["e0", "e1", "e2"].map(|name| event(name, None)));
    host.wait_for("ran", "e0\n", &first);
    first.signal("TERM");
    first.wait();
    host.go();
    host.wait_for("ran", "e0 ends\n", &first);

    let mut command = Command::new(program);
    command.args([
        "agent",
        "-node=a",
        "-bind",
        &host.ip,
        "-rpc-addr",
        &first.rpc,
        "-snapshot",
        &host.shown("snapshot"),
        &handler,
    ]);
    let mut older = Agent::spawn(command, &first.rpc);
    older.wait_for("EventMemberJoin: a");
    ask_all(&older, [event("e3", None)]);
    host.wait_for("ran", "e3 ends\n", &older);
    older.signal("TERM");
    older.wait();
    assert!(!older.output().contains("damaged"), "{}", older.output());

    let next = host.start(&[&handler]);
    ask_all(&next, [event("e4", None)]);
    host.wait_for("ran", "e4 ends\n", &next);
    let ran = host.dir.read("ran");
    assert_eq!(
        ran.lines().filter(|line| !line.ends_with("ends")).collect::<Vec<_>>().join(" "),
        "e0 e1 e2 e3 e4"
    );
    assert!(!next.output().contains("has handled later ones since"), "{}", next.output());
}
