//! Runs the examples as their readers would. `cargo test` builds them, unless it is restricted to one test.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::Duration;
use std::{env, thread};

const PATIENCE: Duration = Duration::from_mins(3);

/// A line that the process with this number has printed.
type Line = (usize, String);

struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn run(example: &str, args: &[&str], number: usize, lines: Sender<Line>) -> Process {
    let tests = env::current_exe().expect("this test has a path");
    // Cargo has no variable for an example, and does not promise how deep a test's binary lies.
    let path = tests.ancestors().map(|dir| dir.join("examples").join(example)).find(|path| path.exists());
    let mut command = Command::new(path.expect("the examples are built: add --examples"));
    let mut child = command.args(args).stdout(Stdio::piped()).spawn().expect("it can be started");
    let output = BufReader::new(child.stdout.take().expect("it is piped"));
    thread::spawn(move || {
        output.lines().map_while(Result::ok).try_for_each(|line| lines.send((number, line)))
    });
    Process(child)
}

/// The next line that is wanted.
fn expect(lines: &Receiver<Line>, is_wanted: impl Fn(&Line) -> bool) -> Line {
    let mut all = std::iter::repeat_with(|| lines.recv_timeout(PATIENCE).expect("the line is printed"));
    all.find(is_wanted).expect("there is no end")
}

#[test]
fn members_prints_who_joins_and_fails() {
    let (sender, lines) = mpsc::channel();
    let _first = run("members", &["a", "127.85.0.1:7950"], 0, sender.clone());
    let second = run("members", &["b", "127.85.0.2:7950", "127.85.0.1:7950"], 1, sender);
    expect(&lines, |(number, line)| *number == 0 && line == "b has joined at 127.85.0.2:7950");
    drop(second);
    expect(&lines, |(number, line)| *number == 0 && line == "b is gone: Failed");
}

#[test]
fn leader_fails_over_after_a_kill() {
    let (sender, lines) = mpsc::channel();
    let mut all =
        [0, 1, 2].map(|number| Some(run("leader", &[&(number + 1).to_string()], number, sender.clone())));
    let token = |line: &str| line.strip_prefix("working with the token ")?.parse::<u64>().ok();
    let (leader, first) = expect(&lines, |(_, line)| token(line).is_some());
    drop(all[leader].take());
    expect(&lines, |(number, line)| *number != leader && token(line) > token(&first));
}

/// Three replicas of `web`, and the lines of all.
fn web(net: u8) -> (impl Fn(usize) -> Process, Receiver<Line>) {
    let (sender, lines) = mpsc::channel();
    let ip = move |number| format!("127.84.{net}.{number}");
    (move |number| run("web", &[&format!("web{number}"), &ip(number), &ip(1)], number, sender.clone()), lines)
}

fn await_healthy(lines: &Receiver<Line>, count: usize) {
    expect(lines, |line| *line == (1, format!("{count} healthy")));
}

#[test]
#[ignore = "slow"]
fn web_loses_no_request_in_ten_graceful_restarts() {
    let (start, lines) = web(70);
    let mut replicas = [1, 2, 3].map(&start);
    await_healthy(&lines, 3);
    let restarts = thread::spawn(move || {
        for at in [1, 2].repeat(5) {
            kill(Pid::from_raw(replicas[at].0.id().cast_signed()), Signal::SIGTERM).expect("it runs");
            assert!(replicas[at].0.wait().expect("it is ours").success());
            await_healthy(&lines, 2);
            replicas[at] = start(at + 1);
            await_healthy(&lines, 3);
        }
        (replicas, lines)
    });
    let mut responses = Vec::new();
    while !restarts.is_finished() {
        let (mut stream, mut response) =
            (TcpStream::connect("127.84.70.1:8080").expect("it listens"), String::new());
        let _ = stream
            .write_all(b"GET /call HTTP/1.0\r\n\r\n")
            .and_then(|()| stream.read_to_string(&mut response));
        responses.push(response.starts_with("HTTP/1.0 200"));
        thread::sleep(Duration::from_millis(2));
    }
    restarts.join().expect("each restart succeeds");
    assert!(responses.len() > 100 && !responses.contains(&false), "of {}", responses.len());
}

#[test]
fn web_drops_two_killed_replicas_of_three() {
    let (start, lines) = web(71);
    let [_survivor, others @ ..] = [1, 2, 3].map(start);
    await_healthy(&lines, 3);
    drop(others);
    await_healthy(&lines, 1);
}
