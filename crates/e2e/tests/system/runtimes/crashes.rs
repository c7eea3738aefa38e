//! An agent is killed repeatedly while it runs handlers.

use crate::harness::on_every_runtime;
use crate::runtimes::agents::event_queue::Host;
use crate::support::{Runtime, ask_all, count, event, wait_until};

on_every_runtime! {
    killed_agent_loses_and_repeats_no_event,
}

/// Events come all the time, and scripts end at once. Whatever the agent does when it is killed, each event runs once, or
/// is named in the log.
fn killed_agent_loses_and_repeats_no_event(runtime: Runtime) {
    const ROUNDS: usize = 20;
    const EVENTS: usize = 40;
    let host = Host::new(runtime, "127.49.4.1");
    let handler = format!("-event-handler=user=echo \"$SERF_USER_EVENT.\" >>{}", host.shown("ran"));
    let mut log = String::new();
    for round in 0..ROUNDS {
        let mut agent = host.start(&[&handler]);
        ask_all(&agent, (0..EVENTS).map(|number| event(&format!("e{round}-{number}"), None)));
        // A client is answered before the file is written.
        let last = format!("e{round}-{}", EVENTS - 1);
        let is_kept = || ["snapshot.events", "ran"].iter().any(|file| host.dir.read(file).contains(&last));
        wait_until("all events are in the file", is_kept, || agent.output());
        // Somewhere in the middle.
        host.wait_for("ran", &format!("e{round}-{}.", round % 10), &agent);
        agent.signal("KILL");
        agent.wait();
        log += &agent.output();
    }
    let agent = host.start(&[&handler]);
    ask_all(&agent, [event("last", None)]);
    host.wait_for("ran", "last.\n", &agent);
    log += &agent.output();
    let ran = host.dir.read("ran");
    for name in (0..ROUNDS).flat_map(|round| (0..EVENTS).map(move |number| format!("e{round}-{number}"))) {
        let runs = count(&ran, &format!("{name}.\n"));
        let named = count(&log, &format!("was running for 'user {name}' when the previous agent exited"));
        assert!(
            runs == 1 || (runs == 0 && named == 1),
            "{name} ran {runs} times, and was named {named} times"
        );
    }
}
