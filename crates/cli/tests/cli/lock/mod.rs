//! `villein lock` with real processes and a mock agent. Whatever dies, freezes or disconnects, the command and all its
//! descendants have exited before the lease expires.

mod mock_agent;

use self::mock_agent::{Agent, LONG, Terms, now};
use crate::support::terminal::{DEFAULT_SIGNALS, Terminal};
use crate::support::{PATIENCE, TempDir, is_running, parent};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs::{self, File};
use std::io::Write;
use std::process::{Child, Command, Output, Stdio};
use std::thread;
use std::time::{Duration, Instant};
use villein_config::guard::{GUARD, GuardSpec, ORDER};

fn wait_until(what: &str, mut is_so: impl FnMut() -> bool) {
    let begin = Instant::now();
    while !is_so() {
        assert!(begin.elapsed() < PATIENCE, "{what}");
        thread::sleep(Duration::from_millis(5));
    }
}

/// Commands leave traces in their directory.
impl TempDir {
    /// Waits for a file with a whole line, and returns the line.
    fn line(&self, name: &str) -> String {
        wait_until(name, || self.read(name).ends_with('\n'));
        self.read(name).trim_end().to_owned()
    }

    /// Waits for a file with the number of a process.
    fn pid(&self, name: &str) -> Pid {
        Pid::from_raw(self.line(name).parse().expect("it is a number"))
    }
}

/// `villein lock` in this directory, with these flags, for a script.
fn lock(agent: &Agent, dir: &TempDir, flags: &[&str], script: &str) -> Command {
    let mut command = Command::new("env");
    command
        .args([DEFAULT_SIGNALS, env!("CARGO_BIN_EXE_villein"), "lock"])
        .arg(format!("-rpc-addr={}", agent.addr))
        .args(flags);
    command.args(["backup", "--", "sh", "-c", script]).current_dir(dir.root());
    // A terminal of the one who runs the tests has nothing to do with them.
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn is_stopped(pid: Pid) -> bool {
    fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| stat.contains(") T "))
}

fn freeze(pid: Pid) {
    kill(pid, Signal::SIGSTOP).expect("it runs");
    wait_until("it stands still", || is_stopped(pid));
}

fn finish(child: Child) -> Output {
    child.wait_with_output().expect("it is ours")
}

fn front(child: &Child) -> Pid {
    Pid::from_raw(child.id().cast_signed())
}

#[test]
fn command_gets_the_lease_and_returns_its_status() {
    let (agent, dir) = (Agent::new(LONG), TempDir::new("lock"));
    let stop = "-stop=echo stopped; echo $VILLEIN_LEASE_NUMBER >stop";
    let script = "echo $VILLEIN_LEASE_NAME $VILLEIN_LEASE_NUMBER; cat; exit 3";
    let output = lock(&agent, &dir, &[stop, "-at-most=2"], script).output().expect("it starts");
    assert_eq!((output.status.code(), text(&output.stdout)), (Some(3), "backup 7\n".to_owned()));
    assert_eq!((text(&output.stderr), dir.line("stop")), ("stopped\n".to_owned(), "7".to_owned()));
    assert_eq!((agent.returned(), agent.wait_asked(1).at_most), (1, 2));
    let mut missing = Command::new(env!("CARGO_BIN_EXE_villein"));
    missing.args(["lock", &format!("-rpc-addr={}", agent.addr), "backup", "--", "no/such/program", "-v"]);
    let output = missing.output().expect("it starts");
    assert_eq!(output.status.code(), Some(127), "{}", text(&output.stderr));
    assert_eq!(agent.returned(), 2);
}

#[test]
fn try_exits_if_the_lease_is_taken() {
    let (agent, dir) = (Agent::new(LONG), TempDir::new("lock"));
    agent.take();
    let output = lock(&agent, &dir, &["-try"], "echo ran").output().expect("it starts");
    assert_eq!((output.status.code(), text(&output.stdout)), (Some(75), String::new()));
    assert!(text(&output.stderr).contains("web1 holds it"), "{}", text(&output.stderr));
}

#[test]
fn timeout_ends_the_wait_for_a_taken_lease() {
    let (agent, dir) = (Agent::new(LONG), TempDir::new("lock"));
    agent.take();
    let output = lock(&agent, &dir, &["-timeout=100ms"], "echo ran").output().expect("it starts");
    assert_eq!((output.status.code(), text(&output.stdout)), (Some(75), String::new()));
    assert!(text(&output.stderr).contains("Timed out"), "{}", text(&output.stderr));
}

#[test]
fn waiting_ends_with_a_grant_or_sigterm() {
    let (agent, dir) = (Agent::new(LONG), TempDir::new("lock"));
    agent.take();
    let waiting = lock(&agent, &dir, &[], "echo ran").spawn().expect("it starts");
    agent.wait_asked(1);
    kill(front(&waiting), Signal::SIGTERM).expect("it runs");
    let output = finish(waiting);
    assert_eq!((output.status.code(), text(&output.stdout)), (Some(143), String::new()));
    let waiting = lock(&agent, &dir, &[], "echo ran").spawn().expect("it starts");
    agent.wait_asked(2);
    agent.free();
    let output = finish(waiting);
    assert_eq!((output.status.code(), text(&output.stdout)), (Some(0), "ran\n".to_owned()));
}

#[test]
fn killed_front_process_stops_the_command() {
    let (agent, dir) = (Agent::new(LONG), TempDir::new("lock"));
    let script = "trap 'echo asked >asked; exit' TERM; echo $$ >pid; while :; do sleep 0.05; done";
    let mut child = lock(&agent, &dir, &["-stop=echo >stop"], script).spawn().expect("it starts");
    let pid = dir.pid("pid");
    child.kill().expect("it runs");
    agent.wait_returned(1);
    assert!(!is_running(pid));
    assert_eq!((dir.read("asked"), dir.read("stop")), ("asked\n".to_owned(), "\n".to_owned()));
    finish(child);
}

#[test]
fn killed_guard_stops_all_descendants() {
    let (agent, dir) = (Agent::new(LONG), TempDir::new("lock"));
    let script = "setsid sh -c 'echo $$ >daemon; exec sleep 1000' & echo $$ >pid; trap '' TERM; wait";
    let child = lock(&agent, &dir, &[], script).spawn().expect("it starts");
    let (pid, daemon) = (dir.pid("pid"), dir.pid("daemon"));
    kill(parent(pid).expect("it runs"), Signal::SIGKILL).expect("the guard runs");
    let output = finish(child);
    assert_eq!(output.status.code(), Some(137), "{}", text(&output.stderr));
    assert!(!is_running(pid) && !is_running(daemon));
    assert_eq!(agent.returned(), 0, "nobody knows whether everything has ended");
}

#[test]
fn stop_runs_under_the_lease_of_a_killed_guard() {
    let (agent, dir) = (Agent::new(LONG), TempDir::new("lock"));
    let stop = "-stop=echo $VILLEIN_LEASE_NUMBER >stop; while [ ! -e go ]; do sleep 0.05; done";
    let child = lock(&agent, &dir, &[stop], "echo $$ >pid; exec sleep 1000").spawn().expect("it starts");
    kill(parent(dir.pid("pid")).expect("it runs"), Signal::SIGKILL).expect("the guard runs");
    assert_eq!(agent.wait_asked(2).resume.map(|lease| lease.number), Some(7));
    assert_eq!((dir.line("stop"), agent.returned()), ("7".to_owned(), 0));
    fs::write(dir.path("go"), "").expect("it can be written");
    agent.wait_returned(1);
    assert_eq!(finish(child).status.code(), Some(137));
}

#[test]
fn token_is_hidden_from_the_command() {
    let (agent, dir) = (Agent::new(LONG), TempDir::new("lock"));
    let output = lock(&agent, &dir, &["-rpc-auth=sekret"], "cat /proc/$PPID/cmdline; env").output();
    let shown = text(&output.expect("it starts").stdout);
    assert!(shown.contains("lock-guard") && !shown.contains("sekret") && !shown.contains(ORDER));
    assert_eq!(agent.token(), b"sekret");
}

#[test]
fn guard_without_agent_releases_at_the_voters() {
    let (agent, dir) = (Agent::new(LONG), TempDir::new("lock"));
    let child = lock(&agent, &dir, &[], "echo $$ >pid; exec sleep 1000").spawn().expect("it starts");
    let pid = dir.pid("pid");
    agent.die();
    assert_eq!(agent.release_packet(), b"7");
    assert!(!is_running(pid), "it has ended before the lease was given back");
    assert_eq!([agent.release_packet(), agent.release_packet()], [b"7", b"7"], "packets can be lost");
    let output = finish(child);
    assert_eq!(output.status.code(), Some(143));
    assert!(
        text(&output.stderr).contains("Lost the connection to the local agent"),
        "{}",
        text(&output.stderr)
    );
}

#[test]
fn command_ignoring_sigterm_is_killed_before_expiry() {
    let terms = Terms { hold: Duration::from_secs(8), rest: Duration::from_secs(6) };
    let (agent, dir) = (Agent::new(LONG), TempDir::new("lock"));
    let script = "trap '' TERM; echo $$ >pid; while :; do sleep 0.05; done";
    let child = lock(&agent, &dir, &["-grace=1h", "-stop=echo >stop"], script).spawn();
    let pid = dir.pid("pid");
    let until = agent.run_out(terms);
    wait_until("it is killed", || !is_running(pid));
    assert!(now() < until);
    let output = finish(child.expect("it starts"));
    assert!(now() < until);
    assert_eq!((output.status.code(), dir.read("stop")), (Some(137), "\n".to_owned()));
    assert!(text(&output.stderr).contains("not renewed in time"), "{}", text(&output.stderr));
}

#[test]
fn leftover_daemon_is_stopped_before_release() {
    let (agent, dir) = (Agent::new(LONG), TempDir::new("lock"));
    let script = "setsid sh -c 'echo $$ >daemon; exec sleep 1000' >/dev/null 2>&1 & \
                  while [ ! -s daemon ]; do sleep 0.01; done; exit 4";
    let output = lock(&agent, &dir, &["-quiet", "-grace=100ms"], script).output().expect("it starts");
    assert_eq!(output.status.code(), Some(4));
    assert!(!is_running(dir.pid("daemon")));
    assert_eq!(agent.returned(), 1);
    assert!(text(&output.stderr).contains("its output may be incomplete"), "{}", text(&output.stderr));
}

#[test]
fn leftover_process_finishes_under_the_lock() {
    let (agent, dir) = (Agent::new(LONG), TempDir::new("lock"));
    let script = "(while [ ! -e go ]; do sleep 0.01; done; echo whole >backup) & echo $$ >shell";
    let child = lock(&agent, &dir, &["-grace=1h"], script).spawn().expect("it starts");
    let shell = dir.pid("shell");
    wait_until("the shell has exited", || !is_running(shell));
    assert_eq!(agent.returned(), 0);

    fs::write(dir.path("go"), "").expect("it can be written");
    let output = finish(child);
    assert_eq!((output.status.code(), text(&output.stderr)), (Some(0), String::new()));
    assert_eq!((dir.read("backup"), agent.returned()), ("whole\n".to_owned(), 1));
}

#[test]
fn guard_paused_past_expiry_kills_at_once() {
    let terms = Terms { hold: Duration::from_secs(2), rest: Duration::from_secs(1) };
    let (agent, dir) = (Agent::new(LONG), TempDir::new("lock"));
    let script = "trap 'echo >asked; exit' TERM; echo $$ >pid; while :; do sleep 0.05; done";
    let child = lock(&agent, &dir, &["-stop=echo >stop"], script).spawn().expect("it starts");
    let pid = dir.pid("pid");
    let guard = parent(pid).expect("it runs");
    freeze(guard);
    let until = agent.run_out(terms);
    wait_until("the lease is over", || now() > until);
    assert!(is_running(pid), "nobody can end it");
    kill(guard, Signal::SIGCONT).expect("the guard is there");
    let output = finish(child);
    assert_eq!(output.status.code(), Some(137), "{}", text(&output.stderr));
    assert!(!is_running(pid));
    assert_eq!((dir.read("asked"), dir.read("stop")), (String::new(), "\n".to_owned()));
}

#[test]
fn paused_guard_continues_if_renewed() {
    let terms = Terms { hold: Duration::from_secs(7), rest: Duration::from_secs(1) };
    let (agent, dir) = (Agent::new(terms), TempDir::new("lock"));
    let script = "echo $$ >pid; while [ ! -e go ]; do sleep 0.05; done";
    let child = lock(&agent, &dir, &[], script).spawn().expect("it starts");
    let guard = parent(dir.pid("pid")).expect("it runs");
    freeze(guard);
    let end = agent.extend(terms);
    agent.extend(LONG);
    wait_until("the times that the guard knows are over", || now() > end);
    kill(guard, Signal::SIGCONT).expect("the guard is there");
    fs::write(dir.path("go"), "").expect("it can be written");
    assert_eq!(finish(child).status.code(), Some(0));
}

#[test]
fn preempted_lease_is_released() {
    let (agent, dir) = (Agent::new(LONG), TempDir::new("lock"));
    let child = lock(&agent, &dir, &[], "echo $$ >pid; exec sleep 1000").spawn().expect("it starts");
    dir.pid("pid");
    agent.end("web2 takes it back");
    agent.wait_returned(1);
    let output = finish(child);
    assert_eq!(output.status.code(), Some(143));
    assert_eq!(text(&output.stderr), "backup: Giving up the lease: web2 takes it back\n");
}

#[test]
fn check_starts_and_stops_the_command() {
    let (agent, dir) = (Agent::new(LONG), TempDir::new("lock"));
    // The interval is also the longest time of a check, which a busy machine must not reach.
    let flags = [
        "-check=test -e healthy",
        "-check-interval=3s",
        "-fence=echo $VILLEIN_LEASE_NUMBER >fence$VILLEIN_LEASE_NUMBER",
    ];
    let script = "test -s fence$VILLEIN_LEASE_NUMBER && echo $$ >pid && exec sleep 1000";
    let child = lock(&agent, &dir, &flags, script).spawn().expect("it starts");
    let healthy = dir.path("healthy");
    fs::write(&healthy, "").expect("it can be written");
    let pid = dir.pid("pid");
    fs::remove_file(&healthy).expect("it is there");
    agent.wait_returned(1);
    assert!(!is_running(pid));
    fs::remove_file(dir.path("pid")).expect("it is there");
    fs::write(&healthy, "").expect("it can be written");
    let pid = dir.pid("pid");
    kill(front(&child), Signal::SIGINT).expect("it runs");
    assert_eq!(finish(child).status.code(), Some(143));
    assert!(!is_running(pid));
}

#[test]
fn inherited_children_are_not_killed() {
    let (agent, dir) = (Agent::new(LONG), TempDir::new("lock"));
    let script = format!(
        "sleep 1000 >/dev/null 2>&1 & echo $! >other; exec {} lock -rpc-addr={} backup -- sh -c 'echo $$ >pid; sleep 1000'",
        env!("CARGO_BIN_EXE_villein"),
        agent.addr
    );
    let mut shell = Command::new("sh");
    shell.args(["-c", &script]).current_dir(dir.root()).stdin(Stdio::null()).stderr(Stdio::null());
    let mut child = shell.spawn().expect("it starts");
    let (pid, other) = (dir.pid("pid"), dir.pid("other"));
    kill(parent(pid).expect("it runs"), Signal::SIGKILL).expect("the guard runs");
    assert_eq!(child.wait().expect("it is ours").code(), Some(137));
    assert!(!is_running(pid) && is_running(other));
    kill(other, Signal::SIGKILL).expect("it runs");
}

#[test]
fn full_stderr_does_not_block_the_guard() {
    let terms = Terms { hold: Duration::from_secs(8), rest: Duration::from_secs(6) };
    let (agent, dir) = (Agent::new(LONG), TempDir::new("lock"));
    let (reader, writer) = std::io::pipe().expect("there are pipes");
    let mut full = File::from(std::os::fd::OwnedFd::from(writer.try_clone().expect("it is open")));
    rustix::io::ioctl_fionbio(&full, true).expect("a pipe can do that");
    while full.write(&[0; 4096]).is_ok() {}
    rustix::io::ioctl_fionbio(&full, false).expect("a pipe can do that");
    let mut command = lock(&agent, &dir, &["-stop=echo >stop"], "echo $$ >pid; exec sleep 1000");
    let mut child = command.stderr(writer).spawn().expect("it starts");
    let pid = dir.pid("pid");
    let until = agent.run_out(terms);
    dir.line("stop");
    assert!(!is_running(pid) && now() < until);
    assert_eq!(child.wait().expect("it is ours").code(), Some(143));
    drop(reader);
}

#[test]
fn lease_is_kept_until_stop_succeeds() {
    let (agent, dir) = (Agent::new(LONG), TempDir::new("lock"));
    let stop = "-stop=echo >>tries; test -e good";
    let child = lock(&agent, &dir, &[stop], "exit 3").spawn().expect("it starts");
    wait_until("it is tried again", || dir.read("tries").len() > 2);
    assert_eq!(agent.returned(), 0);
    fs::write(dir.path("good"), "").expect("it can be written");
    agent.wait_returned(1);
    let output = finish(child);
    assert_eq!(output.status.code(), Some(3));
    assert!(text(&output.stderr).contains("failed with status 1. Retrying."), "{output:?}");
}

#[test]
fn at_least_keeps_the_lease_after_a_short_job() {
    let (agent, dir) = (Agent::new(LONG), TempDir::new("lock"));
    let begin = Instant::now();
    let output = lock(&agent, &dir, &["-at-least=2s"], "exit 3").output().expect("it starts");
    assert_eq!(output.status.code(), Some(3));
    assert!(begin.elapsed() >= Duration::from_secs(2) && agent.returned() == 1);
}

#[test]
fn quiet_try_prints_nothing() {
    let (agent, dir) = (Agent::new(LONG), TempDir::new("lock"));
    agent.take();
    let output = lock(&agent, &dir, &["-try", "-quiet"], "echo ran").output().expect("it starts");
    assert_eq!((output.status.code(), text(&output.stderr)), (Some(75), String::new()));
}

#[test]
fn remote_agent_is_refused() {
    let (agent, dir) = (Agent::new(LONG), TempDir::new("lock"));
    agent.move_away();
    let output = lock(&agent, &dir, &[], "echo ran").output().expect("it starts");
    assert_eq!((output.status.code(), text(&output.stdout)), (Some(1), String::new()));
    assert!(text(&output.stderr).contains("the agent is on another host"), "{output:?}");
    assert_eq!(agent.returned(), 1);
}

#[test]
fn command_survives_agent_restart() {
    let (agent, dir) = (Agent::new(LONG), TempDir::new("lock"));
    agent.offer_run_dir(&dir.path("run"));
    let child = lock(&agent, &dir, &[], "echo $$ >pid; while [ ! -e go ]; do sleep 0.05; done").spawn();
    let pid = dir.pid("pid");
    agent.restart();
    let resumed = agent.wait_asked(2).resume.expect("it has a lease");
    agent.extend(LONG);
    assert!(resumed.number == 7 && is_running(pid));
    fs::write(dir.path("go"), "").expect("it can be written");
    assert_eq!(finish(child.expect("it starts")).status.code(), Some(0));
    agent.wait_returned(1);
}

fn duty_that_stops(stop: &str) -> GuardSpec {
    GuardSpec {
        duty: 5,
        waits: true,
        at_most: 1,
        grace: 10_000_000_000,
        stop: Some(stop.into()),
        ..GuardSpec::default()
    }
}

#[test]
fn new_guard_stops_leftovers_of_a_dead_one() {
    let (agent, dir) = (Agent::new(LONG), TempDir::new("lock"));
    // Processes are found by the name and the number of their lease, and all tests have the same numbers.
    let name = format!("left-{}", std::process::id());
    let duty = |run: &str| {
        let order = GuardSpec {
            folder: Some("run".into()),
            mark: Some("mark/x".into()),
            ..duty_that_stops("echo >>stops")
        };
        let mut command = Command::new(env!("CARGO_BIN_EXE_villein"));
        command.args([GUARD, &name, "/bin/sh", "-c", run]).env(ORDER, order.encode()).current_dir(dir.root());
        command.env("SERF_RPC_ADDR", &agent.addr).stdin(Stdio::null()).stderr(Stdio::null());
        command.spawn().expect("it starts")
    };
    let mut first = duty("setsid sh -c 'echo $$ >left; exec sleep 1000' & wait");
    let left = dir.pid("left");
    let guard = parent(parent(left).expect("it runs")).expect("its shell runs");
    // Either of the two would end everything if it saw the other one die.
    freeze(front(&first));
    for killed in [guard, front(&first)] {
        kill(killed, Signal::SIGKILL).expect("it runs");
    }
    first.wait().expect("it is ours");
    assert!(is_running(left), "nobody is there who could end it");
    let second = duty("echo $$ >pid; exec sleep 1000");
    let pid = dir.pid("pid");
    assert!(!is_running(left) && is_running(pid));
    assert_eq!(dir.read("stops"), "\n\n", "before each of the two, because something might have run");
    kill(front(&second), Signal::SIGTERM).expect("it runs");
    finish(second);
    let third = duty("echo >third; exec sleep 1000");
    dir.line("third");
    assert_eq!(dir.read("stops"), "\n\n\n", "the second one has ended in order");
    kill(front(&third), Signal::SIGTERM).expect("it runs");
    finish(third);
}

#[test]
fn command_gets_terminal_input_and_ctrl_c() {
    let (agent, dir) = (Agent::new(LONG), TempDir::new("lock"));
    let script =
        "read line; echo got $line; trap 'echo caught; exit 9' INT; echo ready; while :; do sleep 0.05; done";
    let mut terminal = Terminal::new(lock(&agent, &dir, &[], script));
    terminal.type_in("hello\n");
    terminal.wait("got hello");
    terminal.wait("ready\r\n");
    terminal.type_in("\x03");
    terminal.wait("caught");
    assert_eq!(terminal.child.wait().expect("it is ours").code(), Some(9));
    assert_eq!(agent.returned(), 1);
}

#[test]
fn job_control_suspends_and_resumes_the_command() {
    let (agent, dir) = (Agent::new(LONG), TempDir::new("lock"));
    let mut shell = Command::new("bash");
    shell.args(["--norc", "--noprofile", "-i"]).current_dir(dir.root());
    let mut terminal = Terminal::new(shell);
    let villein = format!("{} lock -rpc-addr={} backup --", env!("CARGO_BIN_EXE_villein"), agent.addr);
    terminal.type_in(&format!("{villein} sh -c 'echo $$ >pid; read a </dev/tty; echo g\"\"ot $a' | cat\n"));
    let pid = dir.pid("pid");
    terminal.type_in("\x1a");
    terminal.wait("Stopped");
    wait_until("the command stands still", || is_stopped(pid));
    terminal.type_in("fg\n");
    wait_until("it goes on", || {
        fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| stat.contains(") S "))
    });
    terminal.type_in("word\n");
    terminal.wait("got word");
    agent.wait_returned(1);
    terminal.type_in("exit 5\n");
    assert_eq!(terminal.child.wait().expect("it is ours").code(), Some(5));
}

#[test]
fn ctrl_c_cancels_waiting() {
    let (agent, dir) = (Agent::new(LONG), TempDir::new("lock"));
    agent.take();
    let mut terminal = Terminal::new(lock(&agent, &dir, &[], "echo ran"));
    terminal.wait("Waiting for the lease: web1 holds it");
    terminal.type_in("\x03");
    assert_eq!(terminal.child.wait().expect("it is ours").code(), Some(130));
    assert_eq!(agent.returned(), 1);
}

#[test]
fn duty_guard_runs_stop_first_and_may_be_killed() {
    let (agent, dir) = (Agent::new(LONG), TempDir::new("lock"));
    let duty = |start: Option<&str>| {
        let order = GuardSpec { start: start.map(Into::into), ..duty_that_stops("echo stop >>story") };
        let mut command = Command::new(env!("CARGO_BIN_EXE_villein"));
        command.args([GUARD, "vip"]).env(ORDER, order.encode()).current_dir(dir.root());
        command.env("SERF_RPC_ADDR", &agent.addr).stdin(Stdio::null()).stderr(Stdio::piped());
        command
    };
    let started = duty(Some("echo start >>story")).spawn().expect("it starts");
    wait_until("it has started", || dir.read("story") == "stop\nstart\n");
    kill(front(&started), Signal::SIGTERM).expect("it runs");
    finish(started);
    assert_eq!((dir.read("story"), agent.returned()), ("stop\nstart\nstop\n".to_owned(), 1));
    let run = "echo $$ >pid; sh -c 'echo $$ >inner; sleep 1000; :'; :";
    let running = duty(None).args(["/bin/sh", "-c", run]).spawn().expect("it starts");
    let (pid, inner) = (dir.pid("pid"), dir.pid("inner"));
    kill(parent(pid).expect("it runs"), Signal::SIGKILL).expect("the guard runs");
    assert_eq!(finish(running).status.code(), Some(137));
    assert!(!is_running(pid) && !is_running(inner));
}
