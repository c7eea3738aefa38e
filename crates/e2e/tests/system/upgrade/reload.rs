//! `villein reload` while the command and the agent are of different releases.

use super::catalog::hosts;
use crate::harness::releases::released_binary;
use crate::support::{Program, Runtime, run};
use serde_json::json;
use std::fs;
use std::process::Command;

#[test]
fn reload_is_previewed_and_applied_both_ways() {
    let Some(program) = released_binary() else { return };
    let [new, old] = hosts(Runtime::Smol, &program, "127.69.178");

    for (client, host) in [(Program::Villein.path(), &old), (&program, &new)] {
        let settings = json!({"services": [{"name": "web", "port": 8080, "check": "true"}]});
        fs::write(host.dir.path("etc/1.json"), settings.to_string()).expect("the directory is writable");
        let reload = |flags: &[&str]| {
            let printed =
                run(Command::new(client).arg("reload").args(flags).env("SERF_RPC_ADDR", &host.agent.rpc));
            assert_eq!(printed.status, Some(0), "{client}: {printed:?}");
            printed.stdout
        };

        let preview = reload(&["-dry-run"]);
        assert!(preview.contains("services[web]"), "{preview}");
        assert_eq!(host.instances(), "");

        reload(&[]);
        host.sees("web=well");
    }
}
