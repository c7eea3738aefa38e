//! The tasks of the Ansible role that need no host. The extended tier runs the playbooks.

use crate::harness::available;
use crate::support::{Printed, Program, TempDir, run};
use serde_json::json;
use std::env;
use std::process::Command;

const TASKS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../dist/examples/ansible/roles/villein/tasks");

/// Runs the role's check with this output of `villein version`.
fn check_release(ansible: &str, output: &str) -> Printed {
    let home = TempDir::new("ansible-release");
    let variables = json!({"villein_version": {"stdout_lines": output.lines().collect::<Vec<_>>()}});
    let mut command = Command::new(ansible);
    command.args([
        "localhost",
        "-m",
        "import_tasks",
        "-a",
        &format!("{TASKS}/release.yml"),
        "-e",
        &variables.to_string(),
    ]);
    run(command.env("HOME", home.root()).env("LC_ALL", "C.UTF-8"))
}

#[test]
fn role_refuses_only_releases_before_0_9() {
    let ansible = env::var("VILLEIN_ANSIBLE").unwrap_or_default();
    if !available("Ansible in $VILLEIN_ANSIBLE", !ansible.is_empty()) {
        return;
    }

    let own = run(Command::new(Program::Villein.path()).arg("version")).stdout;
    for output in ["0.9.0", "0.10.0", &own] {
        let printed = check_release(&ansible, output);
        assert_eq!(printed.status, Some(0), "{output}: {printed:?}");
    }

    let refused = check_release(&ansible, "0.8.0");
    assert!(refused.status != Some(0) && refused.stdout.contains("Run upgrade.yml first"), "{refused:?}");
}
