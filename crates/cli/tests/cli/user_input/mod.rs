//! Values and command lines as users type them. The cases are in `inputs`: `values.txt`, `commands.txt` and `habits.txt`.

mod commands;
mod config_values;
mod endless;
mod ineffective;
mod secrets;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, thread};

pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_villein");

/// A line of a table, split behind its first word, with the indented lines below it.
pub(crate) struct Case {
    verdict: &'static str,
    input: &'static str,
    words: Vec<&'static str>,
}

pub(crate) fn cases(table: &'static str) -> Vec<Case> {
    let mut cases: Vec<Case> = Vec::new();
    for line in table.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        match line.split_once(' ').expect("a line has two parts") {
            ("", words) => cases.last_mut().expect("words follow a case").words.push(words.trim_start()),
            (verdict, input) => cases.push(Case { verdict, input, words: Vec::new() }),
        }
    }
    cases
}

/// Working directory of the programs of a test.
pub(crate) struct WorkDir(PathBuf);

impl WorkDir {
    fn new(name: &str) -> WorkDir {
        let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join("user-input").join(name);
        // Only an earlier run leaves one.
        let _ = fs::remove_dir_all(&path);
        fs::create_dir_all(path.join("bin")).expect("the directory is writable");
        WorkDir(path)
    }

    fn write(&self, name: &str, text: &str, mode: u32) {
        fs::write(self.0.join(name), text).expect("the directory is writable");
        fs::set_permissions(self.0.join(name), Permissions::from_mode(mode)).expect("the file is ours");
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.join(name)).unwrap_or_default()
    }

    fn command(&self, program: &str) -> Command {
        let ours = Path::new(PROGRAM).parent().expect("it is in a directory").display();
        let mut command = Command::new(program);
        command.current_dir(&self.0).stdin(Stdio::null()).env_clear();
        command
            .env("PATH", format!("{ours}:/usr/bin:/bin:{}/bin", self.0.display()))
            .env("RUNTIME_DIRECTORY", &self.0);
        command
    }
}

/// Exit status of a command, and everything that it prints.
pub(crate) fn run(command: &mut Command) -> (Option<i32>, String) {
    let output = command.output().expect("the program starts");
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

/// Returns whether the state has come within a time that no loaded machine needs.
pub(crate) fn eventually(mut state: impl FnMut() -> bool) -> bool {
    let end = Instant::now() + Duration::from_secs(60);
    while !state() {
        if Instant::now() > end {
            return false;
        }
        thread::sleep(Duration::from_millis(10));
    }
    true
}

pub(crate) fn signal(child: &Child, signal: Signal) {
    kill(Pid::from_raw(child.id().cast_signed()), signal).expect("it is our child");
}

/// An agent, which is ended when dropped.
pub(crate) struct Agent {
    child: Child,
    log: PathBuf,
}

impl Agent {
    /// Starts it; it runs then, or has ended.
    fn new(dir: &WorkDir, name: &str, words: &[&str]) -> Agent {
        let log = dir.0.join(format!("{name}.log"));
        let file = File::create(&log).expect("the directory is writable");
        let mut command = dir.command(PROGRAM);
        command.arg("agent").args(words).stderr(file.try_clone().expect("it is open")).stdout(file);
        let mut agent = Agent { child: command.spawn().expect("the program starts"), log };
        assert!(
            eventually(|| !agent.runs() || agent.output().contains("EventMemberJoin")),
            "{}",
            agent.output()
        );
        agent
    }

    fn runs(&mut self) -> bool {
        self.child.try_wait().expect("it is our child").is_none()
    }

    fn output(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).expect("it is there")).into_owned()
    }

    fn rpc(&self) -> String {
        let output = self.output();
        output.split("RPC addr: '").nth(1).and_then(|rest| rest.split('\'').next()).expect(&output).to_owned()
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        if self.runs() {
            // An agent that is killed would leave the guards of its duties behind.
            signal(&self.child, Signal::SIGCONT);
            signal(&self.child, Signal::SIGTERM);
            if !eventually(|| !self.runs()) {
                let _ = self.child.kill();
                let _ = self.child.wait();
            }
        }
    }
}
