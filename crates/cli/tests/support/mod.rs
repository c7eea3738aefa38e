//! Starts and watches real processes. The tests of `cli` and those of `e2e` compile this module.

pub(crate) mod descendants;
pub(crate) mod host;
pub(crate) mod library;
mod runtime;
pub(crate) mod terminal;
pub(crate) mod transcript;

pub(crate) use self::runtime::Runtime;

use self::descendants::Descendants;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use std::fs;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::{Duration, Instant};
use villein_rpc::Request;
use villein_rpc::request::{Handshake, UserEvent};

/// The timeout for anything that is expected to happen. It is generous, because a disk may stall for a minute.
pub(crate) const PATIENCE: Duration = Duration::from_mins(3);

/// Which program a process runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Program {
    Villein,
    Serf,
}

impl Program {
    pub(crate) fn path(self) -> &'static str {
        match self {
            Program::Villein => binary(),
            Program::Serf => "serf",
        }
    }
}

/// The `villein` binary of this build. Cargo names it only to the tests of its own package, and `e2e` is another one.
pub(crate) fn binary() -> &'static str {
    static PATH: LazyLock<PathBuf> = LazyLock::new(|| {
        let test = std::env::current_exe().expect("the test has a path");
        let found = test.ancestors().map(|dir| dir.join("villein")).find(|path| path.is_file());
        found.expect("the binary is built: run the tests with --workspace")
    });
    PATH.to_str().expect("the path is text")
}

thread_local! {
    /// The run directory of a test's agents. In the machine's, they would find the drains of an earlier run of the test.
    static RUN_DIR: TempDir = TempDir::new("run");
}

/// What runs an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Villein(Runtime),
    Serf,
}

impl Kind {
    /// The program of such an agent, with the arguments that start it.
    pub(crate) fn command(self) -> Command {
        let mut command = Command::new(Program::from(self).path());
        command.arg("agent");
        if let Kind::Villein(runtime) = self {
            command.arg(runtime.flag());
            RUN_DIR.with(|dir| command.env("RUNTIME_DIRECTORY", dir.root()));
        }
        command
    }
}

impl From<Runtime> for Kind {
    fn from(runtime: Runtime) -> Kind {
        Kind::Villein(runtime)
    }
}

/// Where the event loop does not matter.
impl From<Program> for Kind {
    fn from(program: Program) -> Kind {
        match program {
            Program::Villein => Kind::Villein(Runtime::Smol),
            Program::Serf => Kind::Serf,
        }
    }
}

impl From<Kind> for Program {
    fn from(kind: Kind) -> Program {
        match kind {
            Kind::Villein(_) => Program::Villein,
            Kind::Serf => Program::Serf,
        }
    }
}

/// A directory that is removed when dropped.
pub(crate) struct TempDir(tempfile::TempDir);

impl TempDir {
    pub(crate) fn new(name: &str) -> TempDir {
        let made = tempfile::TempDir::with_prefix(format!("villein-{name}-"));
        TempDir(made.expect("the temporary directory can be made"))
    }

    pub(crate) fn root(&self) -> &Path {
        self.0.path()
    }

    pub(crate) fn path(&self, file: &str) -> PathBuf {
        self.root().join(file)
    }

    /// What a handler wrote; empty before it ran.
    pub(crate) fn read(&self, file: &str) -> String {
        String::from_utf8_lossy(&fs::read(self.path(file)).unwrap_or_default()).into_owned()
    }

    pub(crate) fn script(&self, file: &str, body: &str) -> String {
        use std::os::unix::fs::PermissionsExt;
        let path = self.path(file);
        fs::write(&path, format!("#!/bin/sh\n{body}\n")).expect("the script can be written");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("it can be executable");
        path.display().to_string()
    }
}

/// A child that is killed when dropped.
pub(crate) struct Spawned(pub(crate) Child);

impl Drop for Spawned {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A running agent. It is killed when dropped.
pub(crate) struct Agent {
    pub(crate) child: Child,
    output: Arc<Mutex<String>>,
    pub(crate) rpc: String,
    _descendants: Arc<Descendants>,
}

impl Agent {
    /// Starts `command`, which runs an agent whose RPC address is `rpc`.
    pub(crate) fn spawn(mut command: Command, rpc: &str) -> Agent {
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let descendants = Descendants::of(&mut command);
        let mut child = command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}"));
        let output = Arc::new(Mutex::new(String::new()));
        let stdout = child.stdout.take().expect("stdout is piped");
        let stderr = child.stderr.take().expect("stderr is piped");
        collect(stdout, Arc::clone(&output));
        collect(stderr, Arc::clone(&output));
        Agent { child, output, rpc: rpc.to_owned(), _descendants: descendants }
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
        if let Kind::Villein(runtime) = kind.into() {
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

/// The parent of a process; `None` once the process has exited.
pub(crate) fn parent(pid: Pid) -> Option<Pid> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let mut fields = stat.rsplit(')').next()?.split_ascii_whitespace();
    let (state, parent) = (fields.next()?, fields.next()?.parse().ok()?);
    (state != "Z" && state != "X").then(|| Pid::from_raw(parent))
}

/// A zombie has exited. It stays in `/proc` for ever in a container whose process 1 does not reap orphans.
pub(crate) fn is_running(pid: Pid) -> bool {
    parent(pid).is_some()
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

/// The interval between two polls.
fn pause() {
    std::thread::park_timeout(Duration::from_millis(100));
}

/// Polls until the condition holds. `state` describes the situation after a timeout.
pub(crate) fn wait_until(what: &str, mut done: impl FnMut() -> bool, state: impl Fn() -> String) {
    let start = Instant::now();
    while !done() {
        assert!(start.elapsed() < PATIENCE, "{what}: not within {PATIENCE:?}; now:\n{}", state());
        pause();
    }
}

/// Sends these requests and checks that all succeed. They are pipelined, because round trips are slow on a busy machine.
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

/// Repeats a command until its output is accepted: a response may arrive after its query has timed out.
pub(crate) fn first<T: std::fmt::Debug>(what: &str, ask: impl Fn() -> T, is_so: impl Fn(&T) -> bool) -> T {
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
pub(crate) fn client(program: Program, agent: &Agent, args: &[&str]) -> Printed {
    let mut command = Command::new(program.path());
    command.arg(args[0]).arg(format!("-rpc-addr={}", agent.rpc)).args(&args[1..]);
    run(&mut command)
}

/// How often `needle` is in `text`.
pub(crate) fn count(text: &str, needle: &str) -> usize {
    text.matches(needle).count()
}

/// Writes these files and a configuration with these `files` entries, in which `DIR` stands for the directory. Returns the
/// path of the configuration.
pub(crate) fn write_files_config(dir: &TempDir, texts: &[(&str, &str)], entries: &Value) -> String {
    // `validate` refuses the default address on a machine without a private one.
    let config = json!({"bind": "127.0.0.1", "files": entries})
        .to_string()
        .replace("DIR", &dir.root().display().to_string());
    for (name, text) in texts.iter().chain([&("agent.json", config.as_str())]) {
        fs::write(dir.path(name), text).expect("the directory can be written");
    }
    dir.path("agent.json").display().to_string()
}
