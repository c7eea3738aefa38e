//! The names that the binary gives the completion scripts.

use crate::support::host::{Host, succeeds, villein};
use crate::support::{Printed, Program, Runtime, TempDir, first, run};
use serde_json::json;
use std::os::unix::net::UnixListener;
use std::process::Command;

#[test]
fn names_of_the_cluster_are_offered_unless_a_shell_would_interpret_them() {
    let host = Host::new("web1", "127.53.8.1", Runtime::Smol, |_| {
        json!({
            "services": [{"name": "web", "port": 1, "check": "none"}],
            "duties": [{"name": "worker", "run": "sleep 1000", "quorum": false}],
        })
    });
    let odd = Host::new("odd", "127.53.8.2", Runtime::Smol, |_| json!({"node_name": "w$(id)"}));
    succeeds(&host, &format!("join {}", odd.ip));
    assert!(succeeds(&host, "members").contains("w$(id)"));

    for (line, expected) in [
        ("status w", "web\nweb1\nworker\n"),
        ("force-leave ", "web1\n"),
        ("drain -service=", "web\n"),
        ("duties ", "move\nworker\n"),
        ("why wo", "worker\n"),
    ] {
        // A busy machine may miss the command's short deadline.
        first(
            line,
            || villein(&host, &format!("complete-names {line}")),
            |printed| printed.stdout == expected,
        );
    }
    assert_eq!(villein(&host, "complete-names status -format=").status, Some(1));
}

#[test]
fn missing_or_hung_agent_gives_no_names_and_no_error() {
    let dir = TempDir::new("completion");
    let _hung = UnixListener::bind(dir.path("hung")).expect("the directory is writable");

    for socket in ["missing", "hung"] {
        let addr = format!("unix:{}", dir.path(socket).display());
        for (words, expected) in [(["status", ""], ""), (["help", "host-fa"], "host-failed\n")] {
            let mut command = Command::new(Program::Villein.path());
            let Printed { stdout, stderr, status } =
                run(command.arg("complete-names").args(words).env("SERF_RPC_ADDR", &addr));
            assert_eq!((&*stdout, &*stderr, status), (expected, "", Some(0)), "{socket} {words:?}");
        }
    }
}
