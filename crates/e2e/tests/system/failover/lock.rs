//! `villein lock` with a command that only Python can provide.

use crate::harness::{available, exists};
use crate::support::{Agent, Program, Runtime, Spawned, TempDir, is_running, run, signal, wait_until};
use nix::unistd::Pid;
use std::fs;
use std::process::Command;

/// Its first thread exits with system call 60, as by `pthread_exit` on x86-64, and the process keeps running.
const PROGRAM: &str = "import ctypes, os, threading, time
threading.Thread(target=lambda: time.sleep(1000)).start()
open('pid', 'w').write(f'{os.getpid()}\\n')
ctypes.CDLL(None).syscall(60, 0)
";

#[test]
fn process_whose_main_thread_exited_is_stopped_before_release() {
    if !available("python3 on x86-64", exists("python3") && cfg!(target_arch = "x86_64")) {
        return;
    }
    let dir = TempDir::new("main-thread");
    let settings = serde_json::json!({"lease_voters": ["a"], "run_dir": dir.root()});
    fs::write(dir.path("agent.json"), settings.to_string()).expect("the directory is writable");
    let config = format!("-config-file={}", dir.path("agent.json").display());
    let agent = Agent::on_loopback(Runtime::Smol, "127.51.6.1", "a", &[&config]);
    let lock = |args: &[&str]| {
        let mut command = Command::new(Program::Villein.path());
        command.args(["lock", "-grace=100ms", "backup", "--"]).args(args);
        command.env("SERF_RPC_ADDR", &agent.rpc).current_dir(dir.root());
        command
    };
    let holder = Spawned::of(&mut lock(&["python3", "-c", PROGRAM]));
    wait_until("the program runs", || dir.read("pid").ends_with('\n'), || agent.output());
    let pid = Pid::from_raw(dir.read("pid").trim_end().parse().expect("it is a number"));
    wait_until("its first thread has exited", || !is_running(pid), String::new);
    let threads = format!("/proc/{pid}/task");
    assert_eq!(fs::read_dir(&threads).map_or(0, Iterator::count), 2);

    signal(&holder.0, "TERM");
    let next = run(&mut lock(&["test", "!", "-e", &threads]));
    assert_eq!(next.status, Some(0), "the next holder finds no thread: {next:?}");
}
