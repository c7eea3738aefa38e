//! The banner, signals, reloads and exit statuses of a running agent.

use crate::support::{Runtime, signal};
use std::ffi::OsStr;
use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

agent_tests! {
    banner_shows_bound_ports_and_sigint_leaves,
    unused_signals_are_ignored,
    closed_stdout_exits_with_141,
    sighup_reloads_the_configuration,
}

/// Free ports of the loopback address, so that tests do not meet.
pub(crate) const FREE: [&str; 3] = ["-node=alpha", "-bind=127.0.0.1:0", "-rpc-addr=127.0.0.1:0"];

pub(crate) fn agent(flags: &[&str]) -> Command {
    let mut command = Command::new(crate::support::binary());
    command.arg("agent").args(flags);
    command
}

/// An agent that starts, on this event loop.
fn agent_on(runtime: Runtime) -> Command {
    let mut command = agent(&FREE);
    command.arg(runtime.flag());
    command
}

fn banner_shows_bound_ports_and_sigint_leaves(runtime: Runtime) {
    let mut child = agent_on(runtime).stdout(Stdio::piped()).spawn().expect("the program starts");
    let mut output = BufReader::new(child.stdout.take().expect("it is piped"));
    let mut banner = String::new();
    while !banner.contains("Log data will now stream in") {
        assert_ne!(output.read_line(&mut banner).expect("the output is text"), 0, "{banner}");
    }
    let expected = "==> Starting Serf agent...\n\
                    ==> Starting Serf agent RPC...\n\
                    ==> Serf agent running!\n\
                    \u{20}                     Node name: 'alpha'\n";
    assert!(banner.starts_with(expected), "{banner}");
    assert!(banner.contains(" Bind addr: '127.0.0.1:") && banner.contains(" RPC addr: '127.0.0.1:"));
    assert!(!banner.contains(":0'"), "{banner}");
    runtime.check(&banner);
    signal(&child, "INT");
    let mut rest = String::new();
    output.read_to_string(&mut rest).expect("the output is text");
    assert_eq!(child.wait().expect("it is our child").code(), Some(0), "{rest}");
    assert!(rest.contains("==> Caught signal: interrupt\n==> Gracefully shutting down agent...\n"), "{rest}");
}

fn unused_signals_are_ignored(runtime: Runtime) {
    let mut child = agent_on(runtime).stdout(Stdio::piped()).spawn().expect("the program starts");
    let mut output = BufReader::new(child.stdout.take().expect("it is piped"));
    let mut text = String::new();
    while !text.contains("EventMemberJoin: alpha") {
        assert_ne!(output.read_line(&mut text).expect("the output is text"), 0, "{text}");
    }
    for name in ["USR1", "USR2", "PIPE", "HUP", "TERM"] {
        signal(&child, name);
    }
    let mut rest = String::new();
    output.read_to_string(&mut rest).expect("the output is text");
    assert_eq!(child.wait().expect("it is our child").code(), Some(1), "{rest}");
    assert!(rest.contains("==> Caught signal: terminated\n"), "{rest}");
    assert!(rest.contains("[WARN] serf: Shutdown without a Leave\n"), "{rest}");
}

fn closed_stdout_exits_with_141(runtime: Runtime) {
    let mut child =
        agent_on(runtime).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the program starts");
    drop(child.stdout.take());
    let output = child.wait_with_output().expect("it is our child");
    assert_eq!((output.status.code(), output.stderr), (Some(141), Vec::new()));
}

/// An empty directory for the files of one test.
pub(crate) fn empty_dir(test: &str) -> PathBuf {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(test);
    // Files that an earlier run has left, if there was one.
    let _ = fs::remove_dir_all(&dir);
    fs::create_dir_all(&dir).expect("the directory is writable");
    dir
}

pub(crate) fn write(dir: &Path, name: &str, text: &str) {
    fs::write(dir.join(name), text).expect("the directory is writable");
}

/// What an agent in this directory prints until it runs; then it is killed.
pub(crate) fn start_in(dir: &Path, flags: &[impl AsRef<OsStr>]) -> String {
    let mut child =
        agent(&FREE).args(flags).current_dir(dir).stdout(Stdio::piped()).spawn().expect("the program starts");
    let mut output = BufReader::new(child.stdout.take().expect("it is piped"));
    let text = read_until(&mut output, "Serf agent starting");
    child.kill().expect("it is our child");
    child.wait().expect("it is our child");
    text
}

/// What is printed until the end of the line that holds this.
fn read_until(output: &mut impl BufRead, wanted: &str) -> String {
    let mut text = String::new();
    while !text.contains(wanted) {
        assert_ne!(output.read_line(&mut text).expect("the output is text"), 0, "{text}");
    }
    text
}

fn sighup_reloads_the_configuration(runtime: Runtime) {
    let dir = empty_dir(&format!("reload-{}", runtime.name()));
    write(&dir, "c.json", "{\"tags\": {\"a\": \"1\"}}");
    let mut child = agent_on(runtime)
        .arg("-config-dir=.")
        .current_dir(&dir)
        .stdout(Stdio::piped())
        .spawn()
        .expect("the program starts");
    let mut output = BufReader::new(child.stdout.take().expect("it is piped"));
    read_until(&mut output, "EventMemberJoin: alpha");
    write(&dir, "c.json", "{\"tags\": {\"a\": \"2\"}, \"leave_on_terminate\": true}");
    signal(&child, "HUP");
    read_until(&mut output, "[INFO] serf: EventMemberUpdate: alpha");
    write(&dir, "d.json", "{bad");
    signal(&child, "HUP");
    let text = read_until(&mut output, "==> Failed to reload configs");
    let why =
        "==> Error decoding 'd.json': invalid character 'b' looking for beginning of object key string\n";
    assert!(text.contains(why), "{text}");
    signal(&child, "TERM");
    assert_eq!(child.wait().expect("it is our child").code(), Some(0));
}
