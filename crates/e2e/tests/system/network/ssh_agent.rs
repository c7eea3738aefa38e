//! Signed `exec` through a real ssh-agent, which each test starts on its own socket.

use super::signed_exec::{assert_prints, authorize, keygen};
use crate::harness::has_programs;
use crate::runtimes::agents::exec::Hosts;
use crate::support::{Program, Runtime, Spawned, TempDir, count, first, run, signal, wait_until};
use std::fs;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Command, Stdio};

const PASSPHRASE: &str = "open-sesame";

pub(crate) struct SshAgent {
    _process: Spawned,
    dir: TempDir,
}

impl SshAgent {
    pub(crate) fn start() -> SshAgent {
        let dir = TempDir::new("ssh-agent");
        dir.script("passphrase", &format!("echo {PASSPHRASE}"));
        let dialog = dir.script("dialog", r#"cd "$(dirname "$0")"; echo asked >>prompts; . ./answer"#);

        let mut command = Command::new("ssh-agent");
        command.args(["-D", "-a"]).arg(dir.path("socket")).stdout(Stdio::null());
        command.env("SSH_ASKPASS", dialog).env("SSH_ASKPASS_REQUIRE", "force");
        let process = Spawned(command.spawn().expect("it comes with ssh-keygen"));
        wait_until("ssh-agent listens", || UnixStream::connect(dir.path("socket")).is_ok(), String::new);
        SshAgent { _process: process, dir }
    }

    pub(crate) fn socket(&self) -> PathBuf {
        self.dir.path("socket")
    }

    /// Runs `ssh-add`, and types the passphrase.
    pub(crate) fn add(&self, args: &[&str]) {
        let mut command = Command::new("ssh-add");
        command.env("SSH_ASKPASS", self.dir.path("passphrase")).env("SSH_ASKPASS_REQUIRE", "force");
        let printed = run(command.env("SSH_AUTH_SOCK", self.socket()).args(args));
        assert_eq!(printed.status, Some(0), "{printed:?}");
    }

    /// Sets the script that answers each confirmation, and starts to count those anew.
    fn answer_with(&self, script: &str) {
        fs::write(self.dir.path("answer"), script).expect("the directory can be written");
        fs::write(self.dir.path("prompts"), "").expect("the directory can be written");
    }

    fn prompts(&self) -> usize {
        count(&self.dir.read("prompts"), "asked")
    }
}

/// A host that needs no signature, three hosts that do, and an encrypted key whose every use needs a confirmation.
fn site(net: u8) -> (Hosts, SshAgent) {
    let mut hosts = Hosts::new(Runtime::Smol, net);
    let ssh = SshAgent::start();
    for (name, kind, passphrase) in
        [("login", "ecdsa", ""), ("bob", "ed25519", ""), ("alice", "ed25519", PASSPHRASE)]
    {
        keygen(&hosts.dir, name, kind, passphrase);
        ssh.add(&["-c", &hosts.dir.path(name).to_string_lossy()]);
    }

    authorize(&hosts.dir, "alice");
    hosts.add(Runtime::Smol, "admin", "exec.json");
    for name in ["web1", "web2", "web3"] {
        hosts.add(Runtime::Smol, name, "signed.json");
    }
    hosts.see(4, "alive");
    (hosts, ssh)
}

fn exec(hosts: &Hosts, ssh: &SshAgent, flags: &[&str]) -> Command {
    let mut command = hosts.client(&["exec"]);
    command.env("VILLEIN_SIGNING_KEY", hosts.dir.path("alice.pub")).env("SSH_AUTH_SOCK", ssh.socket());
    command.args(flags).args(["--", "true"]);
    command
}

#[test]
fn each_host_needs_one_confirmation_and_a_refusal_ends_the_run() {
    if !has_programs(&["ssh-keygen"]) {
        return;
    }
    let (hosts, ssh) = site(61);
    ssh.answer_with("true");
    assert_prints(&run(&mut exec(&hosts, &ssh, &[])), 0, "admin web1 web2 web3 (4)");
    assert_eq!(ssh.prompts(), 3);

    ssh.answer_with("false");
    let declined = run(&mut exec(&hosts, &ssh, &[]));
    assert_prints(&declined, 1, "ssh-agent refused to sign");
    assert_prints(&declined, 1, "refused: web1 web2 web3 (it was cancelled before it started)");
    assert_eq!(ssh.prompts(), 1);

    ssh.answer_with("[ $(wc -l <prompts) = 1 ]");
    let rollout = run(&mut exec(&hosts, &ssh, &["-at-once=1"]));
    for text in ["admin web1 (2)", "refused: web2 (", "not asked: web3 (signing failed)"] {
        assert_prints(&rollout, 1, text);
    }
}

#[test]
fn ctrl_c_during_a_confirmation_cancels_the_waiting_hosts() {
    if !has_programs(&["ssh-keygen"]) {
        return;
    }
    let (hosts, ssh) = site(62);
    ssh.answer_with("while [ -e answer ]; do sleep 0.1; done");
    let output = fs::File::create(hosts.dir.path("output")).expect("the directory can be written");
    let mut command = exec(&hosts, &ssh, &[]);
    let mut client =
        Spawned(command.stderr(output.try_clone().unwrap()).stdout(output).spawn().expect("it starts"));
    first(
        "the wait is explained",
        || hosts.dir.read("output"),
        |text| text.contains("Waiting for ssh-agent"),
    );

    signal(&client.0, "INT");
    assert_eq!(client.0.wait().unwrap().code(), Some(1));
    let output = hosts.dir.read("output");
    assert!(output.contains("refused: web1 web2 web3 (it was cancelled before it started)"), "{output}");

    // ssh-agent responds again once the dialog has exited.
    fs::remove_file(ssh.dir.path("answer")).expect("it exists");
    ssh.add(&["-l"]);
    assert_eq!(ssh.prompts(), 1);
}

#[test]
fn unavailable_key_is_reported_before_connecting() {
    if !has_programs(&["ssh-keygen"]) {
        return;
    }
    let ssh = SshAgent::start();
    let [alice, _] = ["alice", "bob"].map(|name| keygen(&ssh.dir, name, "ed25519", ""));
    let rpc = format!("-rpc-addr=unix:{}", ssh.dir.path("no-villein").display());
    let command = || {
        let mut command = Command::new(Program::Villein.path());
        command.args(["exec", &rpc, &format!("{alice}.pub"), "--", "true"]);
        command.env("SSH_AUTH_SOCK", ssh.socket()).env_remove("SUDO_USER");
        command
    };

    assert_prints(&run(command().env("SSH_AUTH_SOCK", "")), 1, "is not set. Start ssh-agent");
    let with_sudo = run(command().env_remove("SSH_AUTH_SOCK").env("SUDO_USER", "alice"));
    assert_prints(&with_sudo, 1, "sudo --preserve-env=SSH_AUTH_SOCK");
    assert_prints(&run(command().env("SSH_AUTH_SOCK", ssh.dir.path("gone"))), 1, "gone: no such file");

    ssh.add(&[&ssh.dir.path("bob").to_string_lossy()]);
    assert_prints(&run(&mut command()), 1, "does not have the key SHA256:");
    ssh.add(&[&ssh.dir.path("alice").to_string_lossy()]);
    ssh.add(&["-x"]);
    assert_prints(&run(&mut command()), 1, "unlock with 'ssh-add -X'");
    ssh.add(&["-X"]);
    assert_prints(&run(&mut command()), 1, "no-villein");
}
