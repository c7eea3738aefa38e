//! Runs system and extended tests, each in its own process.
//!
//! Cargo runs one crate's tests after another's, in alphabetical order. Here all crates share one queue, in the order of the
//! [`schedule`], and a leaked process is traced to its test.
//! Invariant: each test runs exactly once.

use super::leaks::{self, Mark};
use super::schedule::{self, Phase};
use super::{NICE, combine};
use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

/// Makes cargo print the directory and the path of each test binary before it runs it.
pub(super) const NAME_BINARIES: &str = r#"--config=target.'cfg(unix)'.runner=['sh', '-c', 'printf "%s: package\n%s: binary\n" "$PWD" "$0"; exec "$0" "$@"']"#;

/// A test that takes longer is killed.
const TIMEOUT: Duration = Duration::from_mins(30);

const POLL: Duration = Duration::from_millis(50);

/// Characters that the summary of a failure keeps at each end of a line.
const LINE_END: usize = 400;

/// One test of a test binary.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Test<'a> {
    pub(super) name: &'a str,
    binary: &'a str,
    /// The directory of its crate.
    package: &'a str,
}

impl Test<'_> {
    /// Runs the test, and prints its result. All its output goes to `log`.
    fn run(&self, phase: Phase, log: &Path) -> io::Result<Outcome> {
        let (mark, started) = (Mark::new(), Instant::now());
        let mut command = Command::new(NICE[0]);
        command.args(&NICE[1..]).args(mark.prefix()).args([self.binary, "--exact", self.name]);
        crate::cargo::forget_own_package(&mut command);
        command.current_dir(self.package).env("CARGO_MANIFEST_DIR", self.package);
        command.env("VILLEIN_TEST_PHASE", phase.name());

        // A leaked process would keep a pipe open.
        let file = File::create(log)?;
        let mut child = command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file).spawn()?;
        let exit = wait(&mut child)?;
        let leaks = mark.check();

        let output = String::from_utf8_lossy(&fs::read(log)?).into_owned();
        let exit = exit.map_err(|cause| format!("{cause}\n{}", first_panic(&output)));
        let result = combine([exit, leaks]).map_err(|error| format!("{}: {error}", self.name));

        let mut lines: Vec<String> = output.lines().map(str::to_owned).collect();
        if result.is_ok() {
            lines.retain(|line| line.contains("SKIPPED"));
        }
        let verdict = if result.is_ok() { "ok" } else { "FAILED" };
        lines.insert(
            0,
            format!("test {} ... {verdict} ({:.1} s)", self.name, started.elapsed().as_secs_f64()),
        );
        println!("{}", lines.join("\n"));
        Ok(Outcome { pid: child.id(), result })
    }
}

/// The tests in the output of `cargo test -- --list --format=terse` with [`NAME_BINARIES`].
pub(super) fn parse(listing: &str) -> Vec<Test<'_>> {
    let (mut package, mut binary) = ("", "");
    let mut tests = Vec::new();
    for line in listing.lines() {
        match line.rsplit_once(": ") {
            Some((path, "package")) => package = path,
            Some((path, "binary")) => binary = path,
            Some((name, "test")) => tests.push(Test { name, binary, package }),
            _ => {}
        }
    }
    tests
}

/// Runs all these tests, also after a failure. An error repeats the messages of the failed ones.
pub(super) fn run(tier: &str, mut tests: Vec<Test<'_>>) -> Result<(), String> {
    // Two runs may have the same process ID, each in its own namespace.
    let logs = crate::target_dir().join(format!("tmp/{tier}-{:x}", RandomState::new().hash_one(())));
    fs::create_dir_all(&logs).map_err(|error| format!("{}: {error}", logs.display()))?;
    tests.sort_by_key(|test| schedule::rank(test.name));

    let mut outcomes = Vec::new();
    for phase in Phase::ALL {
        let own: Vec<_> = tests.iter().filter(|test| Phase::of(tier, test.name) == phase).collect();
        if !own.is_empty() {
            outcomes.extend(
                run_phase(phase, &own, &logs).map_err(|error| format!("cannot run a test: {error}"))?,
            );
        }
    }
    // The logs of failed tests have been printed.
    let _ = fs::remove_dir_all(logs);

    let failed = outcomes.iter().filter(|outcome| outcome.result.is_err()).count();
    println!("\n{} passed; {failed} failed", outcomes.len() - failed);
    let pids: Vec<u32> = outcomes.iter().map(|outcome| outcome.pid).collect();
    combine(outcomes.into_iter().map(|outcome| outcome.result).chain([leaks::check_containers(&pids)]))
}

struct Outcome {
    pid: u32,
    result: Result<(), String>,
}

fn run_phase(phase: Phase, tests: &[&Test<'_>], logs: &Path) -> io::Result<Vec<Outcome>> {
    println!("\nThe {} phase has {} tests.", phase.name(), tests.len());
    let started = Instant::now();
    let outcomes = thread::scope(|scope| {
        let mut threads = Vec::new();
        for (number, test) in tests.iter().enumerate() {
            wait_for_room(phase, &threads);
            threads.push(scope.spawn(move || test.run(phase, &logs.join(number.to_string()))));
        }
        threads.into_iter().map(|thread| thread.join().expect("a failure is a result")).collect()
    });
    println!("The {} phase took {} s.", phase.name(), started.elapsed().as_secs());
    outcomes
}

/// Waits until another test may start beside these.
fn wait_for_room<T>(phase: Phase, started: &[ScopedJoinHandle<'_, T>]) {
    let (least, most) = phase.concurrency().into_inner();
    loop {
        let running = started.iter().filter(|thread| !thread.is_finished()).count();
        if running < least || (running < most && schedule::has_spare_cpu()) {
            return;
        }
        thread::sleep(POLL);
    }
}

/// Waits for a test to exit, or kills it after [`TIMEOUT`]. The inner error says how it has failed.
fn wait(child: &mut Child) -> io::Result<Result<(), String>> {
    let started = Instant::now();
    while started.elapsed() < TIMEOUT {
        match child.try_wait()? {
            Some(status) if status.success() => return Ok(Ok(())),
            Some(status) => return Ok(Err(status.to_string())),
            None => thread::sleep(POLL),
        }
    }
    child.kill()?;
    child.wait()?;
    Ok(Err(format!("killed after {TIMEOUT:?}")))
}

/// The beginning of the message that a test has failed with.
fn first_panic(output: &str) -> String {
    let message = output.lines().skip_while(|line| !line.contains(" panicked at "));
    let lines = message.take_while(|line| !["failures:", "stack backtrace:"].contains(line)).take(25);
    lines.map(shortened).collect::<Vec<_>>().join("\n")
}

/// Keeps both ends of a long line, because it may quote a command's output, whose error comes last.
fn shortened(line: &str) -> String {
    let characters: Vec<char> = line.chars().collect();
    if characters.len() <= 2 * LINE_END {
        return line.to_owned();
    }

    let head = String::from_iter(&characters[..LINE_END]);
    let tail = String::from_iter(&characters[characters.len() - LINE_END..]);
    format!("{head} […] {tail}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tests_with_the_same_name_keep_their_binaries() {
        let listing = "/a: package\n/t/1: binary\nui::x: test\n/b: package\n/t/2: binary\nui::x: test\n";
        let test = |package, binary| Test { name: "ui::x", binary, package };
        assert_eq!(parse(listing), [test("/a", "/t/1"), test("/b", "/t/2")]);
    }

    #[test]
    fn summary_keeps_the_error_at_the_end_of_a_long_line() {
        let output = format!(
            "started\nthread 'x' panicked at x.rs:1:\nreload: {} refused\nfailures:",
            "é".repeat(5_000)
        );
        let summary = first_panic(&output);
        assert!(summary.starts_with("thread 'x' panicked at x.rs:1:\nreload: é"), "{summary}");
        assert!(summary.ends_with("é refused"), "{summary}");
        assert!(summary.chars().count() < 1_000, "{summary}");
    }

    #[test]
    fn exit_status_decides_the_result() {
        let log = tempfile::NamedTempFile::new().expect("the temporary file can be made");
        let results = ["true", "false"].map(|binary| {
            let test = Test { name: "ui::x", binary, package: "/" };
            test.run(Phase::Shared, log.path()).expect("it starts").result
        });
        assert_eq!(results, [Ok(()), Err("ui::x: exit status: 1\n".to_owned())]);
    }
}
