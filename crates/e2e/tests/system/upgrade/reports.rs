//! The facts that hosts of the latest release and of this build report to each other as text.

use super::catalog::hosts;
use crate::harness::releases::released_binary;
use crate::support::host::{Host, succeeds};
use crate::support::{Program, Runtime, first, run};
use serde_json::json;
use std::process::Command;

/// Waits until the commands of both releases print this text, through the agents of both.
fn assert_all_show(program: &str, hosts: [&Host; 2], args: &str, text: &str) {
    for client in [Program::Villein.path(), program] {
        for host in hosts {
            let ask =
                || run(Command::new(client).args(args.split(' ')).env("SERF_RPC_ADDR", &host.agent.rpc));
            first(text, ask, |printed| printed.stdout.contains(text));
        }
    }
}

#[test]
fn results_of_site_checks_are_read_both_ways() {
    let Some(program) = released_binary() else { return };
    let [new, old] = hosts(Runtime::Smol, &program, "127.69.179");
    succeeds(&new, &format!("join {}", old.ip));

    // Each site has one observer, so the other host knows of it only from a report.
    for (host, name) in [(&new, "seen-by-new"), (&old, "seen-by-old")] {
        host.reload(&json!({"site_checks": [{"name": name, "check": format!("tcp://{}:7380", host.ip)}]}));
    }
    for text in ["seen-by-new answers", "seen-by-old answers"] {
        assert_all_show(&program, [&new, &old], "status", text);
    }
}

#[test]
fn reasons_of_drains_and_checks_are_read_both_ways() {
    let Some(program) = released_binary() else { return };
    let [new, old] = hosts(Runtime::Smol, &program, "127.69.180");
    succeeds(&new, &format!("join {}", old.ip));

    for (host, name) in [(&new, "new"), (&old, "old")] {
        // A check with `may_fail` causes no problem, so only the status of its host has the output.
        let check = format!("echo replica-on-{name}; false");
        host.reload(&json!({"services": [
            {"name": "web", "port": 80, "check": "true"},
            {"name": "db", "port": 5432, "check": check, "may_fail": true, "every": "1s"},
        ]}));
    }
    for host in [&new, &old] {
        host.sees("db=ill db=ill web=well web=well");
    }
    succeeds(&new, "drain -service=web -reason=deploy-on-new");
    succeeds(&old, "drain -force -service=web -reason=deploy-on-old");

    for name in ["new", "old"] {
        assert_all_show(&program, [&new, &old], "why web", &format!("(reason: deploy-on-{name})"));
        assert_all_show(&program, [&new, &old], "why db", &format!("replica-on-{name}"));
    }
}
