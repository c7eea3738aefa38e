//! A Docker daemon of its own, behind the guide's firewall, which is stopped while the agent runs in one of its containers.

use super::host::GUIDE;
use crate::consul::conda;
use crate::docker::images::{Images, can_run};
use crate::harness::has_programs;
use crate::harness::namespaces::can_create_namespaces;
use crate::support::{Program, TempDir};
use std::process::Command;

#[test]
fn containers_pass_the_firewall_and_are_out_when_docker_stops() {
    let is_possible = || can_run() && can_create_namespaces() && has_programs(&["dockerd", "iptables"]);
    let Some(compose) = conda("docker-compose").filter(|_| is_possible()) else { return };
    let (images, dir) = (Images::new(38), TempDir::new("daemon"));
    let rules: Vec<&str> = GUIDE.lines().filter(|line| line.starts_with("iptables ")).collect();
    let mut command = Command::new("unshare");
    command.args([
        "--net",
        "--pid",
        "--fork",
        "--mount-proc",
        "--kill-child",
        "sh",
        "-c",
        include_str!("daemon.sh"),
    ]);
    command.env("IMAGE", images.root()).env("COMPOSE", compose).env("VILLEIN", Program::Villein.path());
    let output =
        command.env("FIREWALL", rules.join("\n")).current_dir(dir.root()).output().expect("it starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
}
