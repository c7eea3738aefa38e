//! Runs the examples as their readers would. `cargo test` builds them, unless it is restricted to one test.

use std::io::{BufRead, BufReader};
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
    let path =
        tests.ancestors().nth(2).expect("it is below the target directory").join("examples").join(example);
    let mut child = Command::new(path)
        .args(args)
        .stdout(Stdio::piped())
        .spawn()
        .expect("the examples are built: add --examples");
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
