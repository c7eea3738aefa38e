//! Notifying hosts of the latest release and of this build, in one group.

use crate::harness::releases::released_binary;
use crate::support::host::{Host, succeeds};
use crate::support::{Kind, Runtime, TempDir, wait_until};
use serde_json::{Value, json};
use std::process::Command;

#[test]
fn dead_host_gives_two_messages_while_the_first_notifier_is_upgraded() {
    report_dead_host(0);
}

#[test]
fn dead_host_gives_two_messages_while_the_first_notifier_is_rolled_back() {
    report_dead_host(1);
}

/// Of the notifying hosts `a` and `b`, the one at the index `old` runs the release. They swap their releases while the alert is open.
fn report_dead_host(old: usize) {
    let Some(program) = released_binary() else { return };
    let released = || {
        let mut command = Command::new(&program);
        command.arg("agent");
        command
    };

    let net = "127.69.88";
    let inbox = TempDir::new(&format!("mixed-alerts-{net}-{old}"));
    let start = |name: &str, number: usize| {
        let settings = json!({
            "node_name": name, "retry_join": [format!("{net}.{}", 10 * old + 1)], "failure_after": "8s",
            "event_handlers": [format!("problem=cat >> {}", inbox.path("alerts").display())],
        });
        let ip = format!("{net}.{}", 10 * old + number);
        Host::new(&format!("mixed-alerts-{net}-{old}{name}"), &ip, Runtime::Smol, |_| settings)
    };
    let mut notifiers = [start("a", 1), start("b", 2)];
    let [mut first, mut second] = [start("c", 3), start("d", 4)];
    let _bystander = start("e", 5);
    succeeds(&notifiers[0], "wait -count=5");
    notifiers[old].replace("KILL", released());

    let states_of = |host: &str| -> Vec<Value> {
        let text = inbox.read("alerts");
        let bodies = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let alerts = bodies.flat_map(|body| body["alerts"].as_array().cloned().unwrap_or_default());
        alerts
            .filter(|alert| alert["host"] == host && alert["kind"] == "failed")
            .map(|alert| alert["state"].clone())
            .collect()
    };
    let wait_for = |host: &str, state: &str| {
        wait_until(
            &format!("{host} {state}"),
            || states_of(host).contains(&state.into()),
            || inbox.read("alerts"),
        );
    };

    // The message about the second host shows that the notifiers have stored the first one.
    for (host, name) in [(&mut first, "c"), (&mut second, "d")] {
        host.agent.signal("KILL");
        wait_for(name, "began");
    }
    notifiers[old].replace("KILL", Kind::from(Runtime::Smol).command());
    notifiers[1 - old].replace("KILL", released());

    for (host, name) in [(&mut first, "c"), (&mut second, "d")] {
        host.restart("KILL");
        wait_for(name, "ended");
    }
    assert_eq!(states_of("c"), ["began", "ended"]);
}
