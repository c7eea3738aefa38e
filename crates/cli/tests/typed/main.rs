//! Values and command lines as people type them. The tables `inputs/values.txt` and `inputs/commands.txt` have the cases.

mod commands;
mod values;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, thread};

const PROGRAM: &str = env!("CARGO_BIN_EXE_villein");

/// A line of a table, split behind its first word, with the indented lines below it.
struct Case {
    verdict: &'static str,
    input: &'static str,
    words: Vec<&'static str>,
}

fn cases(table: &'static str) -> Vec<Case> {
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
struct Folder(PathBuf);

impl Folder {
    fn new(name: &str) -> Folder {
        let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join("typed").join(name);
        // Only an earlier run leaves one.
        let _ = fs::remove_dir_all(&path);
        fs::create_dir_all(path.join("bin")).expect("the folder is ours");
        Folder(path)
    }

    fn write(&self, name: &str, text: &str, mode: u32) {
        fs::write(self.0.join(name), text).expect("the folder is ours");
        fs::set_permissions(self.0.join(name), Permissions::from_mode(mode)).expect("the file is ours");
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.join(name)).unwrap_or_default()
    }

    fn command(&self, program: &str) -> Command {
        let ours = Path::new(PROGRAM).parent().expect("it is in a folder").display();
        let mut command = Command::new(program);
        command.current_dir(&self.0).stdin(Stdio::null()).env_clear();
        command
            .env("PATH", format!("{ours}:/usr/bin:/bin:{}/bin", self.0.display()))
            .env("RUNTIME_DIRECTORY", &self.0);
        command
    }
}

/// Exit status of a command, and everything that it prints.
fn run(command: &mut Command) -> (Option<i32>, String) {
    let output = command.output().expect("the program starts");
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

/// Returns whether the state has come within a time that no loaded machine needs.
fn comes(mut state: impl FnMut() -> bool) -> bool {
    let end = Instant::now() + Duration::from_secs(60);
    while !state() {
        if Instant::now() > end {
            return false;
        }
        thread::sleep(Duration::from_millis(10));
    }
    true
}

fn signal(child: &Child, signal: Signal) {
    kill(Pid::from_raw(child.id().cast_signed()), signal).expect("it is our child");
}

/// An agent, which is ended when dropped.
struct Agent {
    child: Child,
    log: PathBuf,
}

impl Agent {
    /// Starts it; it runs then, or has ended.
    fn new(folder: &Folder, name: &str, words: &[&str]) -> Agent {
        let log = folder.0.join(format!("{name}.log"));
        let file = File::create(&log).expect("the folder is ours");
        let mut command = folder.command(PROGRAM);
        command.arg("agent").args(words).stderr(file.try_clone().expect("it is open")).stdout(file);
        let mut agent = Agent { child: command.spawn().expect("the program starts"), log };
        assert!(comes(|| !agent.runs() || agent.said().contains("EventMemberJoin")), "{}", agent.said());
        agent
    }

    fn runs(&mut self) -> bool {
        self.child.try_wait().expect("it is our child").is_none()
    }

    fn said(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).expect("it is there")).into_owned()
    }

    fn rpc(&self) -> String {
        let said = self.said();
        said.split("RPC addr: '").nth(1).and_then(|rest| rest.split('\'').next()).expect(&said).to_owned()
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        if self.runs() {
            // An agent that is killed would leave the guards of its duties behind.
            signal(&self.child, Signal::SIGCONT);
            signal(&self.child, Signal::SIGTERM);
            if !comes(|| !self.runs()) {
                let _ = self.child.kill();
                let _ = self.child.wait();
            }
        }
    }
}
