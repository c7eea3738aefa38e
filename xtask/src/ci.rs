//! `cargo xtask ci`: all checks that a change must pass, in lanes that can also run alone.
//!
//! Every change needs the default lanes. The additions are slow to build, so only `.ci/run --full` runs them, afterwards.
//!
//! A single build leaves cores idle, because crates wait for each other. The simulator and the distribution have their own
//! build directories, so they run in the background, and their output is printed when they finish. The lanes with real agents
//! run last and alone, because they are sensitive to timing. Invariant: no process outlives this command.

use crate::cargo::{self, Skips};
use crate::deny::{self, Advisories};
use crate::{book, dist, tidy, tiers};
use std::fmt::Write as _;
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const DEFAULT_LANES: [(&str, &str); 6] = [
    ("lint", "formatting, tidy, licences, clippy, documentation, the public API and the crates' packages"),
    ("dist", "the packages, with unoptimised binaries"),
    ("sim", "simulations"),
    ("test", "the everyday tests, none of which may be skipped"),
    ("slow", "the tests that are marked as slow"),
    ("system", "the system tests, except for the area `older`; includes dist"),
];

const ADDITIONS: [(&str, &str); 7] = [
    ("optimised", "the packages as they ship; they replace those of dist"),
    ("releases", "the binaries of the releases before the latest one"),
    ("budgets", "the instruction budgets; needs valgrind, and includes optimised"),
    ("packages", "the system tests of the packages and the image; includes optimised"),
    ("older", "the system tests of the area `older`; includes releases"),
    ("book", "the manual as a web site; needs mdBook"),
    ("advisories", "the security advisories of all dependencies; needs their database"),
];

/// The summary's row for the compilation of the tests and the benchmark.
const BUILD: &str = "(build)";

/// Each lane that others include, with those others.
const INCLUDED: [(&str, &[&str]); 4] = [
    (BUILD, &["test", "slow", "system", "budgets", "packages", "older"]),
    ("dist", &["system"]),
    ("optimised", &["budgets", "packages"]),
    ("releases", &["older"]),
];

const UNCHECKED_WARNING: &str = "WARNING: THE ADVISORIES WERE NOT CHECKED, because their database cannot be reached. \
     Run `cargo xtask ci advisories` on a machine with access to github.com.";

/// How a lane has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Passed,
    Failed,
    /// The advisory database cannot be reached. That does not fail the run.
    Unchecked,
}

impl Verdict {
    fn text(self) -> &'static str {
        match self {
            Verdict::Passed => "passed",
            Verdict::Failed => "FAILED",
            Verdict::Unchecked => "NOT CHECKED",
        }
    }
}

impl From<bool> for Verdict {
    fn from(passed: bool) -> Verdict {
        if passed { Verdict::Passed } else { Verdict::Failed }
    }
}

/// Ten seeds whose runs must not have changed, 200 worlds with faults, 500 with leases, 500 with managed voters,
/// 300 with whole agents, their planted bugs and saved plans, 200 with an operator, 200 without a quorum, 100 from one
/// file, a rolling deployment, a fleet of 300, and a thousand nodes that join at once.
const SIMULATIONS: [&[&str]; 15] = [
    &["sim", "digests"],
    &["sim", "swarm", "--seeds=200"],
    &["sim", "leases", "--seeds=500"],
    &["sim", "store", "--seeds=500"],
    &["sim", "agents", "--seeds=300"],
    &["sim", "agents", "--seeds=30", "--store=managed"],
    &["sim", "agents", "--seeds=30", "--store=lost"],
    &["sim", "agents", "--planted"],
    &["sim", "agents", "--plan=crates/sim/tests/plans"],
    &["sim", "agents", "--operator", "--seeds=200"],
    &["sim", "agents", "--elections", "--seeds=200"],
    &["sim", "agents", "--bootstrap", "--seeds=100"],
    &["sim", "agents", "--rollout=200", "--servers=20"],
    &["sim", "fleet", "--hosts=30,300"],
    &["sim", "bootstrap"],
];

/// Runs the named lanes, or else the default ones, and prints a summary.
pub(crate) fn run(names: &[&str]) -> Result<(), String> {
    let (ci, started) = (Ci::new(names)?, Instant::now());
    // These checks take seconds, so a failure does not wait for a build in the background.
    if ci.has("lint") && !(cargo::run(&["fmt", "--all", "--check"]) && tidy::run() && deny::check_policy()) {
        ci.record("lint", Verdict::Failed, started.elapsed());
    } else if ci.build() {
        ci.test_lane("test", || tiers::everyday(&[cargo::OPTIMISED], Skips::Forbidden));
        ci.test_lane("slow", || tiers::slow(Skips::Forbidden));
        ci.test_lane("system", || tiers::run("system", &tiers::default_areas()));
        ci.test_lane("budgets", budgets);
        ci.test_lane("packages", || tiers::run("system", &tiers::WITH_DIST));
        ci.test_lane("older", || tiers::run("system", &tiers::WITH_RELEASES));
        ci.test_lane("book", book::build);
        ci.lane("advisories", advisories);
    }
    println!("\n{}", ci.summary(started.elapsed()));
    let errors = ci.errors.lock().expect("no lane panics");
    if ci.has_failed() { Err(format!("CI has failed{errors}")) } else { Ok(()) }
}

/// The lanes, as a section of a help text.
pub(crate) fn help() -> String {
    let section = |title: &str, lanes: &[(&str, &str)]| {
        lanes.iter().fold(title.to_owned(), |mut text, (name, about)| {
            let _ = write!(text, "\n    {name:<12}{about}");
            text
        })
    };
    [section("Default lanes:", &DEFAULT_LANES), section("Additions:", &ADDITIONS)].join("\n\n")
}

/// One run of some lanes.
struct Ci {
    /// The chosen lanes with those that they need, and [`BUILD`] if it is needed.
    lanes: Vec<&'static str>,
    /// Each finished lane, its verdict and its time.
    results: Mutex<Vec<(&'static str, Verdict, Duration)>>,
    /// What the lanes with tests have said about their failures.
    errors: Mutex<String>,
    has_failed: AtomicBool,
}

impl Ci {
    fn new(names: &[&str]) -> Result<Ci, String> {
        let (default, additions) = (DEFAULT_LANES.map(|(lane, _)| lane), ADDITIONS.map(|(lane, _)| lane));
        let names = match names {
            [] => &default[..],
            ["--additions"] => &additions,
            names => names,
        };
        let mut lanes = [&default[..], &additions].concat();
        if let Some(name) = names.iter().find(|name| !lanes.contains(name)) {
            return Err(format!("unknown lane '{name}'\n\n{}", help()));
        }
        lanes.insert(1, BUILD);
        let is_included = |lane: &str| {
            INCLUDED.iter().any(|(included, by)| *included == lane && by.iter().any(|by| names.contains(by)))
        };
        lanes.retain(|lane| names.contains(lane) || is_included(lane));
        if lanes.contains(&"dist") && lanes.contains(&"optimised") {
            return Err("dist and optimised both write target/dist: run their lanes separately".to_owned());
        }
        Ok(Ci {
            lanes,
            results: Mutex::default(),
            errors: Mutex::default(),
            has_failed: AtomicBool::new(false),
        })
    }

    fn has(&self, lane: &str) -> bool {
        self.lanes.contains(&lane)
    }

    fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    /// Runs a lane if it was chosen.
    fn lane<V: Into<Verdict>>(&self, lane: &'static str, run: impl FnOnce() -> V) {
        if self.has(lane) {
            let started = Instant::now();
            let verdict = run().into();
            self.record(lane, verdict, started.elapsed());
        }
    }

    fn test_lane(&self, lane: &'static str, run: impl FnOnce() -> Result<(), String>) {
        let keep = |error: &String| {
            let _ = write!(self.errors.lock().expect("no lane panics"), "\n\n{lane}: {error}");
        };
        self.lane(lane, || run().inspect_err(keep).is_ok());
    }

    fn record(&self, lane: &'static str, verdict: Verdict, time: Duration) {
        println!("\nci: {lane} {} after {}", verdict.text(), minutes(time));
        self.results.lock().expect("no lane panics").push((lane, verdict, time));
        self.has_failed.fetch_or(verdict == Verdict::Failed, Ordering::Relaxed);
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
                unless_failed("dist", &|| tasks(&[&["dist", "--quick"]]));
                unless_failed("optimised", &|| tasks(&[&["dist"]]));
                unless_failed("sim", &|| tasks(&SIMULATIONS));
            });
            unless_failed("lint", &lint);
            // A release is built as `target/debug/villein`, so it must precede the build that puts this tree's binary back.
            unless_failed("releases", &build_older_releases);
            unless_failed(BUILD, &|| self.build_tests());
        });
        !self.has_failed()
    }

    fn build_tests(&self) -> bool {
        // A test or an example among the targets selects the features of `cargo test`, so no crate is built twice.
        let builds: [(&[&str], &[&str]); 3] = [
            (&["test"], &["test", "--workspace", "--no-run"]),
            (&["system", "packages", "older"], &["test", "--workspace", "--test=system", "--no-run"]),
            (&["budgets"], &["build", "--workspace", "--bin=villein-bench", "--example=members"]),
        ];
        let mut needed = builds.iter().filter(|(lanes, _)| lanes.iter().any(|lane| self.has(lane)));
        needed.all(|(_, arguments)| cargo::run(arguments))
    }

    fn summary(&self, total: Duration) -> String {
        let results = self.results.lock().expect("no lane panics");
        let row = |lane: &str, verdict: Verdict, time| {
            format!("{lane:<12}{:<11}{:>12}", verdict.text(), minutes(time))
        };
        let row_of = |lane: &&str| match results.iter().find(|(name, ..)| name == lane) {
            Some((_, verdict, time)) => row(lane, *verdict, *time),
            None => format!("{lane:<12}not run"),
        };
        let mut rows: Vec<String> = self.lanes.iter().map(row_of).collect();
        rows.push(row("total", Verdict::from(!self.has_failed()), total));
        if results.iter().any(|(_, verdict, _)| *verdict == Verdict::Unchecked) {
            rows.push(format!("\n{UNCHECKED_WARNING}"));
        }
        rows.join("\n")
    }
}

fn minutes(time: Duration) -> String {
    format!("{} min {:02} s", time.as_secs() / 60, time.as_secs() % 60)
}

fn lint() -> bool {
    let clippy = |flags: &[&str]| cargo::run(&[&["clippy"], flags, &["--", "-D", "warnings"]].concat());
    let doc = ["doc", "--workspace", "--features=sim", "--no-deps", "--document-private-items"];
    clippy(&["--workspace", "--all-targets"])
        // `--all-targets` leaves out targets with `test = false`, even if `--test` names them.
        && clippy(&["--workspace", "--test=system", "--test=extended"])
        // The crate `villein` as its users build it: its own tests enable all features. With the binary's package,
        // third-party crates have the features with which they are checked already.
        && clippy(&["--package=villein", "--package=villein-cli", "--lib"])
        && clippy(&["--package=villein", "--no-default-features", "--lib"])
        && cargo::succeeds(cargo::announced(&doc).env("RUSTDOCFLAGS", "-D warnings"))
        && cargo::run_package(&[], "villein-api", &[])
        && cargo::run(&["package", "--workspace", "--no-verify", "--allow-dirty", "--quiet"])
}

/// At the lowest priority, these builds use the core that the links of the optimised build leave idle.
fn build_older_releases() -> bool {
    let mut command = Command::new("nice");
    cargo::forget_own_package(&mut command);
    cargo::succeeds(command.args(["-n", "19", ".ci/releases", "older"]).current_dir(crate::root()))
}

fn advisories() -> Verdict {
    match deny::check_advisories() {
        Advisories::Known => Verdict::Passed,
        Advisories::Failed => Verdict::Failed,
        Advisories::Unreachable => Verdict::Unchecked,
    }
}

/// Measures the binary that ships. The benchmark itself only waits for it, so its debug build is enough.
fn budgets() -> Result<(), String> {
    let mut bench = Command::new(crate::target_dir().join("debug/villein-bench"));
    bench.args(["instructions", "--runs=1", "--villein"]).arg(dist::binary());
    bench.arg("--out").arg(crate::target_dir().join("bench"));
    cargo::test(bench, Skips::Forbidden)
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
        assert_eq!(lanes(&[]), ["lint", BUILD, "dist", "sim", "test", "slow", "system"]);
        assert_eq!(
            lanes(&["--additions"]),
            [BUILD, "optimised", "releases", "budgets", "packages", "older", "book", "advisories"]
        );
        assert_eq!(lanes(&["sim", "lint"]), ["lint", "sim"]);
        assert_eq!(lanes(&["test"]), [BUILD, "test"]);
        assert_eq!(lanes(&["system"]), [BUILD, "dist", "system"]);
        assert_eq!(lanes(&["budgets"]), [BUILD, "optimised", "budgets"]);
        assert_eq!(lanes(&["older"]), [BUILD, "releases", "older"]);
    }

    #[test]
    fn lanes_with_both_kinds_of_packages_are_refused() {
        let error = Ci::new(&["system", "budgets"]).err().expect("one build would replace the other");
        assert!(error.contains("target/dist"), "{error}");
    }

    #[test]
    fn unknown_lane_lists_the_lanes() {
        let error = Ci::new(&["lint", "tests"]).err().expect("there is no such lane");
        assert!(error.starts_with("unknown lane 'tests'") && error.contains("\n    test  "), "{error}");
    }

    #[test]
    fn summary_shows_failed_and_missing_lanes() {
        let ci = Ci::new(&["lint", "dist", "sim"]).expect("the lanes exist");
        ci.record("dist", Verdict::Failed, Duration::from_secs(605));
        ci.record("lint", Verdict::Passed, Duration::from_secs(59));
        ci.lane("test", || -> bool { panic!("it was not chosen") });
        let expected = [
            "lint        passed       0 min 59 s",
            "dist        FAILED      10 min 05 s",
            "sim         not run",
            "total       FAILED      10 min 06 s",
        ];
        assert_eq!(ci.summary(Duration::from_secs(606)), expected.join("\n"));
    }

    #[test]
    fn summary_with_unchecked_advisories_warns_and_passes() {
        let ci = Ci::new(&["advisories"]).expect("the lane exists");
        ci.record("advisories", Verdict::Unchecked, Duration::from_secs(2));
        let expected = [
            "advisories  NOT CHECKED  0 min 02 s",
            "total       passed       0 min 02 s",
            "",
            UNCHECKED_WARNING,
        ];
        assert_eq!(ci.summary(Duration::from_secs(2)), expected.join("\n"));
    }
}
