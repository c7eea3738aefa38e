//! Runs `cargo xtask demo` with the binary that the system tests of `villein-cli` use, and follows its instructions.

use std::collections::VecDeque;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

const XTASK: &str = env!("CARGO_BIN_EXE_xtask");
const PATIENCE: Duration = Duration::from_secs(90);
const ALL_INSTANCES: &str = "DNS: 127.7.7.1 (web1), 127.7.7.2 (web2), 127.7.7.3 (web3)";
const WITHOUT_WEB2: &str = "DNS: 127.7.7.1 (web1), 127.7.7.3 (web3)";

struct Demo {
    process: Child,
    output: Receiver<String>,
    /// Lines that were printed but not yet expected.
    unread: Vec<String>,
    /// The printed commands that have not been run yet, and the `cd` that precedes them.
    commands: VecDeque<String>,
    cd: String,
}

impl Demo {
    fn start(binary: &Path) -> Demo {
        let mut command = Command::new(XTASK);
        command.args(["demo", "--villein"]).arg(binary).stdout(Stdio::piped());
        let mut process = command.spawn().expect("xtask is built");
        let lines = BufReader::new(process.stdout.take().expect("the output is piped")).lines();
        let (sender, output) = channel();
        std::thread::spawn(move || lines.map_while(Result::ok).try_for_each(|line| sender.send(line)));
        let mut demo =
            Demo { process, output, unread: Vec::new(), commands: VecDeque::new(), cd: String::new() };
        demo.expect("Press Ctrl-C");
        demo.commands =
            demo.unread.iter().filter_map(|line| line.strip_prefix("    ")).map(str::to_owned).collect();
        demo.cd = demo.commands.pop_front().expect("there are commands");
        demo
    }

    /// Waits for a line that contains `text`, consumes it, and returns the rest of it.
    fn expect(&mut self, text: &str) -> String {
        loop {
            if let Some(at) = self.unread.iter().position(|line| line.contains(text)) {
                return self.unread.remove(at).split_once(text).expect("it was found").1.to_owned();
            }
            match self.output.recv_timeout(PATIENCE) {
                Ok(line) => self.unread.push(line),
                Err(error) => panic!("no line with {text:?} ({error}): {:#?}", self.unread),
            }
        }
    }

    fn shell(&self, command: &str) -> String {
        let output = Command::new("sh").arg("-ec").arg(format!("{}; {command}", self.cd)).output();
        let output = output.expect("there is a shell");
        assert!(output.status.success(), "{command}: {output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Runs the next printed command, which must contain `text`.
    fn paste(&mut self, text: &str) -> String {
        let command = self.commands.pop_front().expect("there is another command");
        assert!(command.contains(text), "{command}");
        self.shell(&command)
    }

    /// Repeats the next printed command until its output passes `check`, because agents cache what others report.
    fn paste_until(&mut self, text: &str, check: impl Fn(&str) -> bool) {
        let command = self.commands.front().expect("there is another command").clone();
        let (mut output, started) = (self.paste(text), Instant::now());
        while !check(&output) {
            assert!(started.elapsed() < PATIENCE, "{command}: {output}");
            std::thread::sleep(Duration::from_millis(200));
            output = self.shell(&command);
        }
    }

    /// Returns whether the demo has exited successfully.
    fn interrupt(&mut self) -> bool {
        if let Ok(None) = self.process.try_wait() {
            let _ = Command::new("sh").arg("-c").arg(format!("kill -INT {}", self.process.id())).status();
        }
        self.process.wait().is_ok_and(|status| status.success())
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        self.interrupt();
    }
}

/// Fetches the first URL in `text`.
fn get(text: &str) -> String {
    let address = text.split('/').nth(2).expect("there is a URL");
    let mut stream = TcpStream::connect(address).expect("the server listens");
    write!(stream, "GET / HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n")
        .expect("the server reads");
    let mut response = Vec::new();
    stream.read_to_end(&mut response).expect("the server responds");
    String::from_utf8_lossy(&response).into_owned()
}

/// The number of processes whose working directory is `dir`, even if it has been removed.
fn processes_in(dir: &Path) -> usize {
    let deleted = PathBuf::from(format!("{} (deleted)", dir.display()));
    let processes = fs::read_dir("/proc").expect("/proc is mounted").flatten();
    let dirs = processes.filter_map(|process| fs::read_link(process.path().join("cwd")).ok());
    dirs.filter(|found| found == dir || *found == deleted).count()
}

#[test]
fn printed_commands_work_and_exit_cleans_up() {
    let binary = Path::new(XTASK).with_file_name("villein");
    if !binary.exists() {
        assert!(std::env::var_os("VILLEIN_REQUIRE_INTEROP").is_none(), "villein is not built");
        eprintln!("SKIPPED: villein is not built; use `cargo xtask test --system ui`");
        return;
    }
    let mut demo = Demo::start(&binary);
    let ui = get(&demo.expect("Web UI:"));
    assert!(ui.starts_with("HTTP/1.1 200") && ui.contains("text/html"), "{ui}");
    assert!(get(&demo.expect("Web service:")).ends_with("Hello from web1\n"));
    demo.expect(ALL_INSTANCES);
    assert_eq!(demo.expect("the scheduler now runs on "), "web3");
    assert!(demo.paste("status").contains("scheduler"));

    demo.paste("touch");
    demo.expect(WITHOUT_WEB2);
    demo.paste_until("services", |output| output.contains("503"));
    demo.paste("rm");
    demo.expect(ALL_INSTANCES);

    demo.paste("kill");
    let successor = demo.expect("the scheduler now runs on ");
    assert_ne!(successor, "web3");
    // The leader is the first host that is listed.
    demo.paste_until("duties", |output| {
        output.find("web").is_some_and(|at| output[at..].starts_with(&successor))
    });
    demo.expect("web3: restarted");
    demo.expect("the scheduler now runs on web3");
    demo.expect(ALL_INSTANCES);

    demo.paste("drain");
    demo.expect(WITHOUT_WEB2);
    demo.paste("-off");
    demo.expect(ALL_INSTANCES);
    assert!(demo.commands.is_empty(), "{:?} was not tested", demo.commands);

    let dir = PathBuf::from(demo.shell("pwd").trim_end());
    assert!(processes_in(&dir) > 3, "the agents and the duty run in {}", dir.display());
    assert!(demo.interrupt());
    assert_eq!((processes_in(&dir), dir.exists()), (0, false));
}
