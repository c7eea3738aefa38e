//! Real processes, watched.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use villein_rpc::Request;
use villein_rpc::request::{Handshake, UserEvent};

pub(crate) use crate::runtime::{Runtime, available, on_every_runtime};

/// How long anything may take that is expected to happen. Generous: machines are slow, disks stand still for a minute, hangs are for ever.
pub(crate) const PATIENCE: Duration = Duration::from_mins(3);

/// Which program a process runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Program {
    Villein,
    Serf,
}

impl Program {
    pub(crate) const BOTH: [Program; 2] = [Program::Villein, Program::Serf];

    pub(crate) fn path(self) -> &'static str {
        match self {
            Program::Villein => env!("CARGO_BIN_EXE_villein"),
            Program::Serf => "serf",
        }
    }
}

/// What runs an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Ours(Runtime),
    Serf,
}

impl Kind {
    /// Of all that a cluster can have.
    pub(crate) const ALL: [Kind; 3] = [Kind::Ours(Runtime::Smol), Kind::Serf, Kind::Ours(Runtime::Glommio)];

    /// The program of such an agent, with the words that make it one.
    pub(crate) fn command(self) -> Command {
        let mut command = Command::new(Program::from(self).path());
        command.arg("agent");
        if let Kind::Ours(runtime) = self {
            command.arg(runtime.flag());
        }
        command
    }
}

impl Runtime {
    /// Itself, or else one that is here: for clusters whose members are of every kind.
    pub(crate) fn or_smol(self) -> Runtime {
        if self.found().is_ok() { self } else { Runtime::Smol }
    }
}

impl From<Runtime> for Kind {
    fn from(runtime: Runtime) -> Kind {
        Kind::Ours(runtime)
    }
}

/// Where the event loop does not matter.
impl From<Program> for Kind {
    fn from(program: Program) -> Kind {
        match program {
            Program::Villein => Kind::Ours(Runtime::Smol),
            Program::Serf => Kind::Serf,
        }
    }
}

impl From<Kind> for Program {
    fn from(kind: Kind) -> Program {
        match kind {
            Kind::Ours(_) => Program::Villein,
            Kind::Serf => Program::Serf,
        }
    }
}

pub(crate) fn serf_is_here() -> bool {
    let present = Command::new("serf").arg("version").output().is_ok_and(|output| output.status.success());
    available("the real serf (Debian's package `serf`)", present)
}

/// The program of the earlier release that this variable names, if it is here.
pub(crate) fn released(variable: &str) -> Option<String> {
    let program = std::env::var(variable).ok();
    available(&format!("the program of an earlier release ({variable})"), program.is_some())
        .then_some(program?)
}

/// A folder that is gone after the test.
pub(crate) struct Folder(PathBuf);

impl Folder {
    pub(crate) fn new(name: &str) -> Folder {
        static MADE: AtomicUsize = AtomicUsize::new(0);
        let number = MADE.fetch_add(1, Ordering::Relaxed);
        let path = std::env::temp_dir().join(format!("villein-{name}-{}-{number}", std::process::id()));
        let _ = std::fs::remove_dir_all(&path);
        std::fs::create_dir_all(&path).expect("the temporary folder can be made");
        Folder(path)
    }

    pub(crate) fn root(&self) -> &Path {
        &self.0
    }

    pub(crate) fn path(&self, file: &str) -> PathBuf {
        self.0.join(file)
    }

    /// What a handler wrote; empty before it ran.
    pub(crate) fn read(&self, file: &str) -> String {
        String::from_utf8_lossy(&std::fs::read(self.path(file)).unwrap_or_default()).into_owned()
    }

    pub(crate) fn script(&self, file: &str, body: &str) -> String {
        use std::os::unix::fs::PermissionsExt;
        let path = self.path(file);
        std::fs::write(&path, format!("#!/bin/sh\n{body}\n")).expect("the script can be written");
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755))
            .expect("it can be executable");
        path.display().to_string()
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// A child that is killed when dropped.
pub(crate) struct Spawned(pub(crate) Child);

impl Spawned {
    pub(crate) fn of(command: &mut Command) -> Spawned {
        Spawned(command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}")))
    }
}

impl Drop for Spawned {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A running agent. It is killed when dropped.
pub(crate) struct Agent {
    child: Child,
    output: Arc<Mutex<String>>,
    pub(crate) rpc: String,
}

impl Agent {
    /// Starts `command`, which runs an agent whose RPC address is `rpc`.
    pub(crate) fn spawn(mut command: Command, rpc: &str) -> Agent {
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}"));
        let output = Arc::new(Mutex::new(String::new()));
        let stdout = child.stdout.take().expect("stdout is piped");
        let stderr = child.stderr.take().expect("stderr is piped");
        collect(stdout, Arc::clone(&output));
        collect(stderr, Arc::clone(&output));
        Agent { child, output, rpc: rpc.to_owned() }
    }

    /// An agent on a loopback address of its own.
    pub(crate) fn on_loopback(kind: impl Into<Kind>, ip: &str, name: &str, arguments: &[&str]) -> Agent {
        let (kind, rpc) = (kind.into(), format!("{ip}:7373"));
        let mut command = kind.command();
        command.args([&format!("-node={name}"), &format!("-bind={ip}"), &format!("-rpc-addr={rpc}")]);
        command.args(arguments);
        Agent::start(kind, command, &rpc)
    }

    /// Starts `command`, which runs such an agent, and waits until it does.
    pub(crate) fn start(kind: impl Into<Kind>, command: Command, rpc: &str) -> Agent {
        let agent = Agent::spawn(command, rpc);
        agent.wait_for("agent: Serf agent starting");
        if let Kind::Ours(runtime) = kind.into() {
            runtime.check(&agent.output());
        }
        agent
    }

    pub(crate) fn output(&self) -> String {
        self.output.lock().expect("no reader panics").clone()
    }

    pub(crate) fn wait_for(&self, text: &str) {
        wait_until(&format!("the agent prints {text:?}"), || self.output().contains(text), || self.output());
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// A number of `/proc/PID/status`, such as `VmRSS`, which is in KiB.
    pub(crate) fn status(&self, name: &str) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid())).expect("it runs");
        let line = status.lines().find(|line| line.starts_with(&format!("{name}:")));
        let number = line.and_then(|line| line.split_whitespace().nth(1)?.parse().ok());
        number.unwrap_or_else(|| panic!("{name} in {status}"))
    }

    pub(crate) fn open_files(&self) -> usize {
        std::fs::read_dir(format!("/proc/{}/fd", self.pid())).expect("it runs").count()
    }

    pub(crate) fn signal(&self, signal: &str) {
        self::signal(&self.child, signal);
    }

    pub(crate) fn has_ended(&mut self) -> bool {
        self.child.try_wait().expect("the child is ours").is_some()
    }

    pub(crate) fn wait(&mut self) -> ExitStatus {
        let start = Instant::now();
        loop {
            if let Some(status) = self.child.try_wait().expect("the child is ours") {
                return status;
            }
            assert!(start.elapsed() < PATIENCE, "the agent does not end: {}", self.output());
            pause();
        }
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            eprintln!("--- output of the agent with RPC {}:\n{}", self.rpc, self.output());
        }
    }
}

/// Sends a signal, which is named without `SIG`. No program is started for it, because some must not come late.
pub(crate) fn signal(child: &Child, name: &str) {
    let signal: Signal = format!("SIG{name}").parse().expect("there is such a signal");
    let pid = Pid::from_raw(i32::try_from(child.id()).expect("Linux has no larger numbers"));
    kill(pid, signal).expect("it is our child");
}

fn collect(from: impl Read + Send + 'static, output: Arc<Mutex<String>>) {
    std::thread::spawn(move || {
        let mut reader = BufReader::new(from);
        let mut line = Vec::new();
        while reader.read_until(b'\n', &mut line).is_ok_and(|length| length > 0) {
            output.lock().expect("no reader panics").push_str(&String::from_utf8_lossy(&line));
            line.clear();
        }
    });
}

/// Receives from a socket with a time limit. If the machine or this process stood still for a moment, the system call is
/// interrupted, and the time begins anew.
pub(crate) fn received(mut receive: impl FnMut() -> io::Result<usize>) -> io::Result<usize> {
    loop {
        match receive() {
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            outcome => return outcome,
        }
    }
}

/// Between two looks at something that other processes do.
fn pause() {
    std::thread::park_timeout(Duration::from_millis(100));
}

/// Looks again and again until it is so.
pub(crate) fn wait_until(what: &str, mut done: impl FnMut() -> bool, state: impl Fn() -> String) {
    let start = Instant::now();
    while !done() {
        assert!(start.elapsed() < PATIENCE, "{what}: not within {PATIENCE:?}; now:\n{}", state());
        pause();
    }
}

/// Has an agent do all of this, and sees that it does. It is asked in one go: on a busy machine each answer takes its time.
pub(crate) fn ask_all(agent: &Agent, requests: impl IntoIterator<Item = Request>) {
    const DONE: &[u8] = b"\x82\xa5Error\xa0\xa3Seq";
    let (mut bytes, mut asked) = (Vec::new(), 0);
    for request in [Request::Handshake(Handshake { version: 1 })].into_iter().chain(requests) {
        request.encode(asked, &mut bytes);
        asked += 1;
    }
    let mut stream = TcpStream::connect(&agent.rpc).expect("the agent takes connections");
    let mut answers = stream.try_clone().expect("a socket can be shared");
    answers.set_read_timeout(Some(PATIENCE)).expect("a timeout can be set");
    let answers = std::thread::spawn(move || {
        let mut said = Vec::new();
        answers.read_to_end(&mut said).map(|_| said)
    });
    // A client that closes its sending side still gets all answers.
    stream.write_all(&bytes).and_then(|()| stream.shutdown(Shutdown::Write)).expect("the agent listens");
    let answers = answers.join().expect("it only reads").expect("the agent answers all and closes");
    let done = answers.windows(DONE.len()).filter(|window| *window == DONE).count() as u64;
    assert_eq!(done, asked, "{}", String::from_utf8_lossy(&answers));
}

/// An event that is not merged with others of its name.
pub(crate) fn event(name: &str, payload: Option<Vec<u8>>) -> Request {
    Request::Event(UserEvent { name: name.into(), payload, coalesce: false })
}

/// Asks until everybody has answered. A query has an end, and an answer may miss it: each node tells a few others, who are
/// drawn by lot, and a busy machine takes its time. What comes must be right and come once even so.
pub(crate) fn ask_until(wanted: &[String], ask: impl Fn() -> Vec<String>) {
    /// So often at least, and then for half a minute.
    const ATTEMPTS: usize = 4;
    let start = Instant::now();
    for asked in 1.. {
        let lines = ask();
        if lines == wanted {
            return;
        }
        let surplus = |line: &&String| {
            !line.starts_with("Total") && count(&lines.join("\n"), line) > count(&wanted.join("\n"), line)
        };
        assert_eq!(lines.iter().find(surplus), None, "an answer too many among {lines:?}");
        let may_ask = asked < ATTEMPTS || start.elapsed() < PATIENCE / 6;
        assert!(may_ask, "asked {asked} times, and each time somebody was missed: {lines:?}, not {wanted:?}");
    }
}

/// Runs a command that asks others until all is said that is wanted: an answer may come when the query has ended.
pub(crate) fn first(what: &str, ask: impl Fn() -> Printed, is_so: impl Fn(&Printed) -> bool) -> Printed {
    let start = Instant::now();
    loop {
        let printed = ask();
        if is_so(&printed) {
            return printed;
        }
        assert!(start.elapsed() < PATIENCE, "{what}: not within {PATIENCE:?}; now: {printed:?}");
        pause();
    }
}

/// What a command printed, and its exit status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Printed {
    pub(crate) stdout: String,
    pub(crate) stderr: String,
    pub(crate) status: Option<i32>,
}

pub(crate) fn run(command: &mut Command) -> Printed {
    let output = command.stdin(Stdio::null()).output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    Printed {
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        status: output.status.code(),
    }
}

/// Runs a client command against an agent.
pub(crate) fn client(program: Program, agent: &Agent, words: &[&str]) -> Printed {
    let mut command = Command::new(program.path());
    command.arg(words[0]).arg(format!("-rpc-addr={}", agent.rpc)).args(&words[1..]);
    run(&mut command)
}

/// The lines of a text in byte order: what both programs print in an order of their own.
pub(crate) fn sorted(text: &str) -> Vec<String> {
    let mut lines: Vec<String> = text.lines().map(|line| line.trim_end().to_owned()).collect();
    lines.sort();
    lines
}

/// Name, address and status of each member, as an agent's list shows them, sorted.
pub(crate) fn members(list: &str) -> Vec<String> {
    let mut rows: Vec<String> = list
        .lines()
        .map(|line| line.split_whitespace().take(3).collect::<Vec<_>>().join(" "))
        .filter(|row| !row.is_empty())
        .collect();
    rows.sort();
    rows
}

/// How often `needle` is in `text`.
pub(crate) fn count(text: &str, needle: &str) -> usize {
    text.matches(needle).count()
}

/// The folder of the build.
pub(crate) fn target() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).parent().expect("it lies in the target folder").to_owned()
}

pub(crate) fn exists(program: &str) -> bool {
    std::env::var_os("PATH").is_some_and(|path| {
        std::env::split_paths(&path).any(|folder| Path::new(&folder).join(program).exists())
    })
}
