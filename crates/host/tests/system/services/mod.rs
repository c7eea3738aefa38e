//! The programs that use generated files.

mod mounted_files;
mod readers;

use std::env;
use std::io::{self, Write};
use std::process::{Child, Command};
use std::thread;
use std::time::{Duration, Instant};

/// Whether the test runs as root, with these programs. Otherwise it prints `SKIPPED`, or fails if `VILLEIN_REQUIRE_INTEROP` is set.
fn can_run(programs: &[&str]) -> bool {
    let path = env::var_os("PATH").unwrap_or_default();
    let exists = |program: &&str| env::split_paths(&path).any(|dir| dir.join(program).exists());
    if nix::unistd::geteuid().is_root() && programs.iter().all(exists) {
        return true;
    }
    assert!(env::var_os("VILLEIN_REQUIRE_INTEROP").is_none(), "root and {programs:?} are required");
    // The test runner would hide the output of `eprintln!`.
    let _ = writeln!(io::stderr(), "SKIPPED: root or one of {programs:?} is absent");
    false
}

/// A shell command with its process group, which ends with the test.
struct Running(Child);

impl Running {
    fn start(script: &str, dir: &tempfile::TempDir) -> Running {
        use std::os::unix::process::CommandExt;
        let mut command = Command::new("sh");
        command.args(["-c", script]).current_dir(dir).process_group(0);
        Running(command.spawn().expect("the shell starts"))
    }

    fn pid(&self) -> nix::unistd::Pid {
        nix::unistd::Pid::from_raw(self.0.id().cast_signed())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = nix::sys::signal::killpg(self.pid(), nix::sys::signal::Signal::SIGKILL);
        let _ = self.0.wait();
    }
}

/// Polls as often as the agent does during a reload.
#[track_caller]
fn wait_for<T: std::fmt::Debug>(mut look: impl FnMut() -> T, is_done: impl Fn(&T) -> bool) -> T {
    let give_up = Instant::now() + Duration::from_mins(1);
    loop {
        let seen = look();
        if is_done(&seen) {
            return seen;
        }
        assert!(Instant::now() < give_up, "the state stays {seen:?}");
        thread::sleep(Duration::from_millis(20));
    }
}
