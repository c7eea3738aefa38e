//! `cargo xtask ci`: all checks that a change must pass, in lanes that can also run alone.
//!
//! A single build leaves cores idle, because crates wait for each other. The simulator and the distribution have their own
//! build directories, so they run in the background, and their output is printed when they finish. The lanes with real agents
//! run last and alone, because they are sensitive to timing. Invariant: no process outlives this command.

use crate::{cargo, release, tidy, tiers};
use std::fmt::Write as _;
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const LANES: [(&str, &str); 7] = [
    ("lint", "formatting, tidy, clippy, documentation, the public API and the crates' packages"),
    ("dist", "the release build and its packages"),
    ("sim", "simulations"),
    ("test", "the everyday tests, none of which may be skipped"),
    ("slow", "the tests that are marked as slow"),
    ("budgets", "the instruction budgets of the release build; needs valgrind, and includes dist"),
    ("system", "the system tests; includes dist"),
];

/// The summary's row for the compilation of what `test`, `slow`, `budgets` and `system` run.
const BUILD: &str = "(build)";

/// Ten seeds whose runs must not have changed, 200 worlds with faults, 500 with leases, 500 with managed voters,
/// 300 with whole agents, their planted bugs, a rolling deployment, and a thousand nodes that join at once.
const SIMULATIONS: [&[&str]; 10] = [
    &["sim", "digests"],
    &["sim", "swarm", "--seeds=200"],
    &["sim", "leases", "--seeds=500"],
    &["sim", "store", "--seeds=500"],
    &["sim", "agents", "--seeds=300"],
    &["sim", "agents", "--seeds=30", "--store=managed"],
    &["sim", "agents", "--seeds=30", "--store=lost"],
    &["sim", "agents", "--planted"],
    &["sim", "agents", "--rollout=200", "--servers=20"],
    &["sim", "bootstrap"],
];

/// Runs the named lanes, or all, and prints a summary.
pub(crate) fn run(names: &[&str]) -> Result<(), String> {
    let (ci, started) = (Ci::new(names)?, Instant::now());
    // These checks take seconds, so a failure does not wait for a build in the background.
    if ci.has("lint") && !(cargo::run(&["fmt", "--all", "--check"]) && tidy::run()) {
        ci.record("lint", false, started.elapsed());
    } else if ci.build() {
        ci.lane("test", || cargo::succeeds_without_skips(cargo::announced(&tiers::EVERYDAY)));
        ci.lane("slow", || cargo::succeeds_without_skips(cargo::announced(&tiers::SLOW)));
        ci.lane("budgets", budgets);
        ci.lane("system", || crate::report(tiers::run("system", &[])));
    }
    println!("\n{}", ci.summary(started.elapsed()));
    if ci.has_failed() { Err("CI has failed".to_owned()) } else { Ok(()) }
}

/// The lanes, as a section of a help text.
pub(crate) fn help() -> String {
    LANES.iter().fold("Lanes:".to_owned(), |mut text, (name, about)| {
        let _ = write!(text, "\n    {name:<12}{about}");
        text
    })
}

/// One run of some lanes.
struct Ci {
    /// The chosen lanes with those that they need, and [`BUILD`] if it is needed.
    lanes: Vec<&'static str>,
    /// Each finished lane, whether it has passed, and its time.
    results: Mutex<Vec<(&'static str, bool, Duration)>>,
    has_failed: AtomicBool,
}

impl Ci {
    fn new(names: &[&str]) -> Result<Ci, String> {
        let mut lanes = LANES.map(|(lane, _)| lane).to_vec();
        if let Some(name) = names.iter().find(|name| !lanes.contains(name)) {
            return Err(format!("unknown lane '{name}'\n\n{}", help()));
        }
        lanes.insert(1, BUILD);
        let any_of = |lanes: &[&str]| names.is_empty() || lanes.iter().any(|lane| names.contains(lane));
        lanes.retain(|lane| match *lane {
            BUILD => any_of(&["test", "slow", "budgets", "system"]),
            "dist" => any_of(&["dist", "budgets", "system"]),
            lane => any_of(&[lane]),
        });
        Ok(Ci { lanes, results: Mutex::default(), has_failed: AtomicBool::new(false) })
    }

    fn has(&self, lane: &str) -> bool {
        self.lanes.contains(&lane)
    }

    fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    /// Runs a lane if it was chosen.
    fn lane(&self, lane: &'static str, run: impl FnOnce() -> bool) {
        if self.has(lane) {
            let started = Instant::now();
            let passed = run();
            self.record(lane, passed, started.elapsed());
        }
    }

    fn record(&self, lane: &'static str, passed: bool, time: Duration) {
        println!("\nci: {lane} {} after {}", verdict(passed), minutes(time));
        self.results.lock().expect("no lane panics").push((lane, passed, time));
        self.has_failed.fetch_or(!passed, Ordering::Relaxed);
    }

    /// Runs the lanes that may share the machine, and returns whether they passed. After a failure, no further one starts.
    fn build(&self) -> bool {
        let unless_failed = |lane, run: &dyn Fn() -> bool| {
            if !self.has_failed() {
                self.lane(lane, run);
            }
        };
        let tasks = |tasks: &[&[&str]]| run_tasks(tasks, self.has("lint") || self.has(BUILD));
        std::thread::scope(|scope| {
            scope.spawn(|| {
                // The distribution is first, because its link uses only one core.
                unless_failed("dist", &|| tasks(&[&["dist", "--quick"]]));
                unless_failed("sim", &|| tasks(&SIMULATIONS));
            });
            unless_failed("lint", &lint);
            unless_failed(BUILD, &|| self.build_tests());
        });
        !self.has_failed()
    }

    fn build_tests(&self) -> bool {
        // A test or an example among the targets selects the features of `cargo test`, so no crate is built twice.
        let builds: [(&str, &[&str]); 3] = [
            ("test", &["test", "--workspace", "--no-run"]),
            ("system", &["test", "--workspace", "--test=system", "--no-run"]),
            ("budgets", &["build", "--workspace", "--bin=villein-bench", "--example=members"]),
        ];
        builds.iter().filter(|(lane, _)| self.has(lane)).all(|(_, arguments)| cargo::run(arguments))
    }

    fn summary(&self, total: Duration) -> String {
        let results = self.results.lock().expect("no lane panics");
        let row = |lane: &str, passed, time| format!("{lane:<10}{:<8}{:>12}", verdict(passed), minutes(time));
        let rows = self.lanes.iter().map(|lane| match results.iter().find(|(name, ..)| name == lane) {
            Some((_, passed, time)) => row(lane, *passed, *time),
            None => format!("{lane:<10}not run"),
        });
        rows.chain([row("total", !self.has_failed(), total)]).collect::<Vec<_>>().join("\n")
    }
}

fn verdict(passed: bool) -> &'static str {
    if passed { "passed" } else { "FAILED" }
}

fn minutes(time: Duration) -> String {
    format!("{} min {:02} s", time.as_secs() / 60, time.as_secs() % 60)
}

fn lint() -> bool {
    let clippy = |flags: &[&str]| cargo::run(&[&["clippy"], flags, &["--", "-D", "warnings"]].concat());
    let doc = ["doc", "--workspace", "--features=sim", "--no-deps", "--document-private-items"];
    clippy(&["--workspace", "--all-targets"])
        // `--all-targets` leaves out targets with `test = false`, even if `--test` names them.
        && ["system", "extended"].iter().all(|tier| !tiers::exists(tier) || clippy(&["--workspace", "--test", tier]))
        // The crate `villein` as its users build it: its own tests enable all features. With the binary's package,
        // third-party crates have the features with which they are checked already.
        && clippy(&["--package=villein", "--package=villein-cli", "--lib"])
        && clippy(&["--package=villein", "--no-default-features", "--lib"])
        && cargo::succeeds(cargo::announced(&doc).env("RUSTDOCFLAGS", "-D warnings"))
        && cargo::run_package(&[], "villein-api", &[])
        && cargo::run(&["package", "--workspace", "--no-verify", "--allow-dirty", "--quiet"])
}

/// Measures the binary that ships. The benchmark itself only waits for it, so its debug build is enough.
fn budgets() -> bool {
    let mut bench = Command::new(crate::target_dir().join("debug/villein-bench"));
    bench.args(["instructions", "--runs=1", "--villein"]).arg(release::binary());
    bench.arg("--out").arg(crate::target_dir().join("bench"));
    cargo::succeeds_without_skips(bench)
}

/// Runs xtask commands until one fails. If `is_quiet`, their output is printed together at the end.
fn run_tasks(tasks: &[&[&str]], is_quiet: bool) -> bool {
    let mut log = Vec::new();
    let passed = tasks.iter().all(|arguments| {
        // Building the tests replaces this binary, so its path may no longer exist.
        let mut command = Command::new("/proc/self/exe");
        command.args(*arguments);
        if !is_quiet {
            return cargo::succeeds(&mut command);
        }
        let output = command.output().inspect_err(|error| eprintln!("cannot run xtask: {error}"));
        output.is_ok_and(|output| {
            log.extend([output.stderr, output.stdout].concat());
            output.status.success()
        })
    });
    print!("{}", String::from_utf8_lossy(&log));
    passed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lanes_include_what_they_need() {
        let lanes = |names| Ci::new(names).expect("the lanes exist").lanes;
        assert_eq!(lanes(&[]), ["lint", BUILD, "dist", "sim", "test", "slow", "budgets", "system"]);
        assert_eq!(lanes(&["sim", "lint"]), ["lint", "sim"]);
        assert_eq!(lanes(&["test"]), [BUILD, "test"]);
        assert_eq!(lanes(&["budgets"]), [BUILD, "dist", "budgets"]);
    }

    #[test]
    fn unknown_lane_lists_the_lanes() {
        let error = Ci::new(&["lint", "tests"]).err().expect("there is no such lane");
        assert!(error.starts_with("unknown lane 'tests'") && error.contains("\n    test  "), "{error}");
    }

    #[test]
    fn summary_shows_failed_and_missing_lanes() {
        let ci = Ci::new(&["lint", "dist", "sim"]).expect("the lanes exist");
        ci.record("dist", false, Duration::from_secs(605));
        ci.record("lint", true, Duration::from_secs(59));
        ci.lane("test", || panic!("it was not chosen"));
        let expected = [
            "lint      passed    0 min 59 s",
            "dist      FAILED   10 min 05 s",
            "sim       not run",
            "total     FAILED   10 min 06 s",
        ];
        assert_eq!(ci.summary(Duration::from_secs(606)), expected.join("\n"));
    }
}
