//! A real guard, whose agent has no Unix socket and replaces `rpc_auth`.

use crate::support::host::Host;
use crate::support::{Runtime, first};
use serde_json::json;
use std::fs;

agent_tests! {
    duty_survives_a_new_token_and_a_later_restart,
}

fn duty_survives_a_new_token_and_a_later_restart(runtime: Runtime) {
    let mut host = Host::new("one", &runtime.here("127.69.141.1"), runtime, |dir| {
        let root = dir.root().display();
        json!({
            "rpc_auth": "old-secret", "lease_voters": ["one"], "lease_time": "10s", "run_dir": dir.path("run"),
            "duties": [{
                "name": "job",
                "run": format!("echo started >> {root}/starts; exec sleep 600"),
                "check": format!("echo $SERF_RPC_AUTH >> {root}/tokens"),
            }],
        })
    });
    first("the duty runs", || host.dir.read("starts"), |starts| !starts.is_empty());

    fs::write(host.dir.path("etc/2.json"), r#"{"rpc_auth": "new-secret"}"#)
        .expect("the directory is writable");
    host.agent.signal("HUP");
    first("its check has the new token", || host.dir.read("tokens"), |tokens| tokens.contains("new-secret"));

    host.restart("KILL");
    host.agent.wait_for("adopted the running guard of duty job");
    host.agent.signal("INT");
    host.agent.wait();
    assert_eq!(host.dir.read("starts"), "started\n");
}
