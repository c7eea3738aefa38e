//! `cargo xtask ci`: all checks that a change must pass, in lanes that can also run alone.
//!
//! Every change needs the default lanes. They share one build: the tests, the simulator and the packages link the same
//! libraries. The additions need further builds, so only `.ci/run --full` runs them, afterwards.
//!
//! Crates and tests wait for each other, which leaves cores idle, so one lane at a time may run in the background. The system
//! tests run last and alone, because they are sensitive to timing. Invariant: no process outlives this command.

mod cpu;
mod lint;
mod simulations;
mod summary;
mod unstable;

use crate::cargo::{self, OPTIMISED, Skips};
use crate::deny::{self, Advisories};
use crate::tiers::Network;
use crate::{book, dist, tiers};
use std::fmt::Write as _;
use std::io::{self, Read};
use std::process::{Child, Command};
use std::time::{Duration, Instant};
use summary::{Outcome, Verdict};

/// The flag with which this command starts itself for a lane in the background.
pub(crate) const IN_BACKGROUND: &str = "--in-background";

/// A part of a run.
#[derive(Clone, Copy)]
struct Lane {
    name: &'static str,
    /// Its CPU time from cold on a 2.0 GHz Xeon, with a margin. Containers run below Docker's daemon, so they do not count.
    budget_seconds: u64,
    about: &'static str,
}

impl Lane {
    const fn new(name: &'static str, budget_seconds: u64, about: &'static str) -> Lane {
        Lane { name, budget_seconds, about }
    }
}

/// It changes the machine, so only `.ci/run` asks for it.
const INSTALL: Lane = Lane::new("install", 240, "the programs that the tests need");

const DEFAULT_LANES: [Lane; 7] = [
    Lane::new("build", 1_550, "the tests and the simulator; the lanes that need them include it"),
    Lane::new("lint", 750, "formatting, tidy, licences, clippy, documentation and the crates' packages"),
    Lane::new("dist", 150, "the packages, from the libraries of the tests"),
    Lane::new("sim", 650, "simulations of every kind, with a quarter of the random worlds"),
    Lane::new("test", 300, "the everyday tests with only loopback, none of which may be skipped; needs root"),
    Lane::new("slow", 250, "the tests that are marked as slow"),
    Lane::new("system", 1_050, "the system tests that need no earlier release; includes dist"),
];

const ADDITIONS: [Lane; 9] = [
    Lane::new("optimised", 2_000, "the packages as they ship; they replace those of dist"),
    Lane::new("releases", 600, "the binary of the latest release"),
    Lane::new("worlds", 2_400, "all random worlds, a larger fleet, and the deeper searches"),
    Lane::new("budgets", 120, "the instruction budgets; needs valgrind, and includes optimised"),
    Lane::new("packages", 180, "the system tests of the packages and the image; includes optimised"),
    Lane::new("upgrade", 300, "the system tests of the area `upgrade`; includes releases"),
    Lane::new(
        "unstable",
        800,
        "the system tests of the examples, Compose and the units, with Debian unstable",
    ),
    Lane::new("book", 30, "the manual as a web site; needs mdBook"),
    Lane::new("advisories", 30, "the security advisories of all dependencies; needs their database"),
];

/// Each lane that others include, with those others.
const INCLUDED: [(&str, &[&str]); 4] = [
    ("build", &["sim", "test", "slow", "system", "worlds", "budgets", "packages", "upgrade", "unstable"]),
    ("dist", &["system"]),
    ("optimised", &["budgets", "packages"]),
    ("releases", &["upgrade"]),
];

/// Runs the named lanes, or else the default ones, and prints a summary.
pub(crate) fn run(names: &[&str]) -> Result<(), String> {
    let mut ci = Ci::new(names)?;
    let started = Instant::now();
    if ci.has("lint") && !lint::quick() {
        return Err("CI has failed in the first checks of the lane lint".to_owned());
    }
    let slowness = cpu::slowness();

    // A release is built as `target/debug/villein`, so it must precede the build that puts this tree's binary back.
    ci.beside("optimised", |ci| ci.step("releases", build_releases));
    ci.beside("install", |ci| ci.step("build", build));

    // Everything else needs those builds. From here on a failure stops nothing, so that one run reports all of them.
    if !ci.has_failed() {
        ci.beside("sim", |ci| {
            ci.lane("lint", lint::thorough);
            ci.test_lane("dist", dist::quick);
            ci.test_lane("test", || tiers::everyday(&[OPTIMISED], Network::OnlyLoopback, Skips::Forbidden));
            ci.test_lane("slow", || tiers::slow(Skips::Forbidden));
        });
        ci.lane("worlds", simulations::run_full);
        ci.test_lane("system", || tiers::run("system", &tiers::default_areas()));
        ci.test_lane("budgets", budgets);
        ci.test_lane("packages", || tiers::run("system", &tiers::WITH_DIST));
        ci.test_lane("upgrade", || tiers::run("system", &[tiers::WITH_RELEASE]));
        ci.test_lane("unstable", unstable::run);
        ci.test_lane("book", book::build);
        ci.lane("advisories", advisories);
    }

    println!("\n{}", summary::text(&ci.lanes, &ci.outcomes, started.elapsed(), slowness));
    if ci.has_failed() { Err(format!("CI has failed{}", ci.errors)) } else { Ok(()) }
}

/// Runs a lane in the process that [`Ci::beside`] or the lane itself has started for it.
pub(crate) fn run_background(lane: &str) -> bool {
    match lane {
        "install" => cargo::succeeds(&mut Command::new(crate::root().join(".ci/install"))),
        "optimised" => crate::report(dist::dist()),
        "unstable" => crate::report(unstable::run_inside()),
        "sim" => simulations::run_default(),
        _ => crate::report(Err(format!("the lane '{lane}' does not run in the background"))),
    }
}

/// The lanes, as a section of a help text.
pub(crate) fn help() -> String {
    let section = |title: &str, lanes: &[Lane]| {
        lanes.iter().fold(title.to_owned(), |mut text, Lane { name, about, .. }| {
            let _ = write!(text, "\n    {name:<12}{about}");
            text
        })
    };
    [section("Default lanes:", &DEFAULT_LANES), section("Additions:", &ADDITIONS)].join("\n\n")
}

/// One run of some lanes.
struct Ci {
    /// The chosen lanes, with those that they include.
    lanes: Vec<Lane>,
    outcomes: Vec<Outcome>,
    /// What the lanes have said about their failures.
    errors: String,
}

impl Ci {
    fn new(names: &[&str]) -> Result<Ci, String> {
        let default = DEFAULT_LANES.map(|lane| lane.name);
        let names = match names {
            [] => &default[..],
            ["--install"] => &[&[INSTALL.name], &default[..]].concat(),
            ["--additions"] => &ADDITIONS.map(|lane| lane.name),
            names => names,
        };

        let mut lanes = [&[INSTALL], &DEFAULT_LANES[..], &ADDITIONS].concat();
        if let Some(name) = names.iter().find(|name| lanes.iter().all(|lane| lane.name != **name)) {
            return Err(format!("unknown lane '{name}'\n\n{}", help()));
        }

        let is_included = |lane: &str| {
            INCLUDED.iter().any(|(included, by)| *included == lane && by.iter().any(|by| names.contains(by)))
        };
        lanes.retain(|lane| names.contains(&lane.name) || is_included(lane.name));
        let ci = Ci { lanes, outcomes: Vec::new(), errors: String::new() };
        if ci.has("dist") && ci.has("optimised") {
            return Err("dist and optimised both write target/dist: run their lanes separately".to_owned());
        }
        Ok(ci)
    }

    fn has(&self, name: &str) -> bool {
        self.lanes.iter().any(|lane| lane.name == name)
    }

    fn has_failed(&self) -> bool {
        self.outcomes.iter().any(|outcome| outcome.verdict == Verdict::Failed)
    }

    /// Runs a lane if it was chosen.
    fn lane<V: Into<Verdict>>(&mut self, lane: &'static str, run: impl FnOnce() -> V) {
        if self.has(lane) {
            let started = Instant::now();
            let (verdict, cpu) = cpu::measure(run);
            self.record(Outcome { lane, verdict: verdict.into(), time: started.elapsed(), cpu });
        }
    }

    /// The same, unless an earlier lane has failed.
    fn step(&mut self, lane: &'static str, run: impl FnOnce() -> bool) {
        if !self.has_failed() {
            self.lane(lane, run);
        }
    }

    fn test_lane(&mut self, lane: &'static str, run: impl FnOnce() -> Result<(), String>) {
        let mut failure = None;
        self.lane(lane, || {
            failure = run().err();
            failure.is_none()
        });
        if let Some(error) = failure {
            let _ = write!(self.errors, "\n\n{lane}: {error}");
        }
    }

    /// Runs `foreground`, and meanwhile `lane` if it was chosen. That lane's output is printed when both have finished.
    fn beside(&mut self, lane: &'static str, foreground: impl FnOnce(&mut Ci)) {
        if !self.has(lane) || self.has_failed() {
            return foreground(self);
        }

        let started = Instant::now();
        let (mut child, mut output) = match spawn_background(lane) {
            Ok(spawned) => spawned,
            Err(error) => return self.test_lane(lane, || Err(format!("cannot run xtask: {error}"))),
        };
        let reader = std::thread::spawn(move || -> (Vec<u8>, Duration) {
            let mut log = Vec::new();
            let _ = output.read_to_end(&mut log);
            (log, started.elapsed())
        });
        foreground(self);

        // The kernel adds a child's CPU time to ours when we wait for it, so none of it counts for the foreground.
        println!("\nci: waiting for the lane {lane}");
        let (passed, cpu) = cpu::measure(|| child.wait().is_ok_and(|status| status.success()));
        let (log, time) = reader.join().expect("reading does not panic");
        print!("{}", String::from_utf8_lossy(&log));
        self.record(Outcome { lane, verdict: passed.into(), time, cpu });
    }

    fn record(&mut self, outcome: Outcome) {
        println!(
            "\nci: {} {} after {}",
            outcome.lane,
            outcome.verdict.text(),
            summary::minutes(outcome.time)
        );
        self.outcomes.push(outcome);
    }
}

fn spawn_background(lane: &str) -> io::Result<(Child, io::PipeReader)> {
    let (reader, writer) = io::pipe()?;
    // Building the tests replaces this binary, so its path may no longer exist.
    let mut command = Command::new("/proc/self/exe");
    command.args(["ci", IN_BACKGROUND, lane]).stdout(writer.try_clone()?).stderr(writer);
    Ok((command.spawn()?, reader))
}

fn build() -> bool {
    cargo::run(&["test", "--workspace", OPTIMISED, "--no-run"])
        && cargo::run(&["build", "--workspace", OPTIMISED, "--test=system", "--bins"])
}

/// At the lowest priority, this build uses the core that the links of the optimised build leave idle.
fn build_releases() -> bool {
    let mut command = Command::new("nice");
    cargo::forget_own_package(&mut command);
    cargo::succeeds(command.args(["-n", "19", ".ci/releases"]).current_dir(crate::root()))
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
    let mut bench = cargo::tool("bench");
    bench.args(["instructions", "--runs=1", "--villein"]).arg(dist::binary());
    bench.arg("--out").arg(crate::target_dir().join("bench"));
    cargo::test(bench, Skips::Forbidden)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lanes_include_what_they_need() {
        let lanes = |names| -> Vec<&str> {
            Ci::new(names).expect("the lanes exist").lanes.iter().map(|lane| lane.name).collect()
        };
        assert_eq!(lanes(&[]), ["build", "lint", "dist", "sim", "test", "slow", "system"]);
        assert_eq!(lanes(&["--install"]), [vec!["install"], lanes(&[])].concat());
        assert_eq!(
            lanes(&["--additions"]),
            [
                "build",
                "optimised",
                "releases",
                "worlds",
                "budgets",
                "packages",
                "upgrade",
                "unstable",
                "book",
                "advisories"
            ]
        );
        assert_eq!(lanes(&["sim", "lint"]), ["build", "lint", "sim"]);
        assert_eq!(lanes(&["test"]), ["build", "test"]);
        assert_eq!(lanes(&["system"]), ["build", "dist", "system"]);
        assert_eq!(lanes(&["budgets"]), ["build", "optimised", "budgets"]);
        assert_eq!(lanes(&["upgrade"]), ["build", "releases", "upgrade"]);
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
    fn only_chosen_lanes_run_until_a_step_fails() {
        let mut ci = Ci::new(&["lint", "dist"]).expect("the lanes exist");
        ci.step("test", || panic!("it was not chosen"));
        ci.step("lint", || false);
        ci.step("dist", || panic!("an earlier step has failed"));
        assert!(ci.has_failed());
    }
}
