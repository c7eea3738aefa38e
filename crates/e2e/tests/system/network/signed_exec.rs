//! Signed `exec` among real agents, with keys from `ssh-keygen`.

use crate::harness::has_programs;
use crate::runtimes::agents::exec::Hosts;
use crate::support::{Printed, Program, Runtime, TempDir, first, run};
use serde_json::json;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

/// Makes a key, and returns the flag that names it.
pub(crate) fn keygen(dir: &TempDir, name: &str, kind: &str, passphrase: &str) -> String {
    let mut command = Command::new("ssh-keygen");
    let made = run(command.args(["-t", kind, "-N", passphrase, "-C", name, "-f"]).arg(dir.path(name)));
    assert_eq!(made.status, Some(0), "{made:?}");
    format!("-signing-key={}", dir.path(name).display())
}

/// Writes `signed.json`, which lists this key.
pub(crate) fn authorize(dir: &TempDir, name: &str) {
    let config = json!({
        "rpc_auth": "sekret",
        "services": [{"name": "web", "port": 80, "check": "true", "tags": {"colour": "blue"}}],
        "exec": {"allow": ["true", "wc *"], "authorized_keys": [dir.read(&format!("{name}.pub"))]},
    });
    fs::write(dir.path("signed.json"), config.to_string()).expect("the directory can be written");
}

#[track_caller]
pub(crate) fn assert_prints(printed: &Printed, status: i32, text: &str) {
    let has_text = printed.stdout.contains(text) || printed.stderr.contains(text);
    assert!(printed.status == Some(status) && has_text, "{text}: {printed:?}");
}

#[test]
fn only_requests_signed_with_a_listed_key_run() {
    if !has_programs(&["ssh-keygen"]) {
        return;
    }
    let mut hosts = Hosts::new(Runtime::Smol, 6);
    let [alice, bob] = ["alice", "bob"].map(|name| keygen(&hosts.dir, name, "ed25519", ""));
    authorize(&hosts.dir, "alice");
    for (name, file) in [("admin", "exec.json"), ("web1", "signed.json"), ("web2", "signed.json")] {
        hosts.add(Runtime::Smol, name, file);
    }
    hosts.see(3, "alive");

    fs::write(hosts.dir.path("input"), vec![b'x'; 1 << 20]).expect("the directory can be written");
    let mut command = hosts.client(&["exec", "-stdin", "--", "wc", "-c"]);
    command.env("VILLEIN_SIGNING_KEY", hosts.dir.path("alice"));
    let output = command.stdin(fs::File::open(hosts.dir.path("input")).unwrap()).output().expect("it runs");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "admin web1 web2 (3): 1048576\n", "{output:?}");
    let listed = run(Command::new("ssh-keygen").arg("-lf").arg(hosts.dir.path("alice.pub"))).stdout;
    hosts.agents[1].wait_for(&format!("signed with {} alice)", listed.split(' ').nth(1).unwrap()));
    let selected =
        hosts.exec(&[&alice, "-service=web", "-tag=colour=bl.e", "-name=web.", "-at-once=1", "--", "true"]);
    assert_prints(&selected, 0, "web1 web2 (2)");

    assert_prints(&hosts.exec(&["--", "true"]), 1, "refused: web1 web2 (this host runs only signed requests");
    hosts.agents[1].wait_for("): this host runs only signed requests");
    assert_prints(
        &hosts.exec(&[&bob, "-node=web1", "--", "true"]),
        1,
        "is not in this host's exec.authorized_keys",
    );

    authorize(&hosts.dir, "bob");
    hosts.agents[1].signal("HUP");
    let as_bob = || hosts.exec(&[&bob, "-node=web1", "--", "true"]);
    first("the reload has listed the key", as_bob, |printed| printed.status == Some(0));
    assert_prints(&hosts.exec(&[&alice, "--", "true"]), 1, "refused: web1 (the key SHA256:");
}

#[test]
fn unusable_key_is_reported_before_connecting() {
    if !has_programs(&["ssh-keygen"]) {
        return;
    }
    let dir = TempDir::new("signing-keys");
    let plain = keygen(&dir, "plain", "ed25519", "");
    fs::set_permissions(dir.path("plain"), fs::Permissions::from_mode(0o644)).expect("it is this user's");
    let socket = format!("-rpc-addr=unix:{}", dir.path("no-agent").display());
    for (flag, text) in [
        (keygen(&dir, "locked", "ed25519", "passphrase"), "locked has a passphrase. Add it to ssh-agent"),
        (keygen(&dir, "ecdsa", "ecdsa", ""), "ecdsa is not a plain Ed25519 key. Create one with: ssh-keygen"),
        (format!("{plain}.pub"), "plain.pub is a public key"),
        (format!("-signing-key={}", dir.path("ecdsa.pub").display()), "ecdsa.pub is not a plain Ed25519 key"),
        (format!("{plain}.gone"), "plain.gone: no such file"),
        (plain, "plain is world-readable"),
    ] {
        assert_prints(
            &run(Command::new(Program::Villein.path())
                .env_remove("SSH_AUTH_SOCK")
                .args(["exec", &socket, &flag, "--", "true"])),
            1,
            text,
        );
    }
}
