//! The command that `from-consul` writes for a Docker check.

use super::images::{Images, can_run};
use crate::harness::booted::docker_output;
use crate::support::{Program, TempDir, run};
use serde_json::{Value, json};
use std::fs;
use std::process::Command;

#[test]
fn docker_check_passes_a_warning_only_while_its_container_runs() {
    if !can_run() {
        return;
    }
    let images = Images::new(90);
    let dir = TempDir::new("docker-check");
    let passes = |script: &str| {
        let check = json!({"name": "c", "docker_container_id": images.name, "args": ["sh", "-c", script]});
        fs::write(dir.path("c.json"), json!({"check": check}).to_string())
            .expect("the directory is writable");
        let printed = run(Command::new(Program::Villein.path()).arg("from-consul").arg(dir.root()));
        let config: Value = serde_json::from_str(&printed.stdout).expect("it is JSON");
        let line = config["checks"][0]["command"].as_str().expect("it is a command");
        run(Command::new("sh").args(["-c", line])).status == Some(0)
    };

    docker_output(&["run", "--detach", "--network=none", "--name", &images.name, images.plain()]);
    assert_eq!(["exit 0", "exit 1", "exit 2"].map(passes), [true, true, false]);

    docker_output(&["stop", "-t", "0", &images.name]);
    assert!(!passes("exit 0"));
}
