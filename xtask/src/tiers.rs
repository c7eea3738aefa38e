//! `cargo xtask test`: runs one tier of the tests.
//!
//! The everyday tier is `cargo test --workspace`. It leaves out the tests that are marked as slow. The other tiers are the
//! test targets named `system` and `extended`, which have `test = false`. Their top-level modules are areas.
//! Invariant: a test outside all areas fails every run of its tier.

mod leaks;
mod runner;
mod schedule;

use self::leaks::Mark;
use crate::cargo::{self, OPTIMISED, Skips};
use std::fmt::Write as _;
use std::fs;
use std::process::Command;

/// The top-level modules of the system and extended tests.
const AREAS: [(&str, &str); 11] = [
    ("serf", "clusters with Serf agents, and comparisons with its commands"),
    ("stored", "the files that all earlier releases have stored"),
    ("upgrade", "the binary of the latest release"),
    ("network", "namespaces, partitions, changing addresses and hostile peers"),
    ("services", "DNS, load balancers, templates and monitoring"),
    ("consul", "the Consul API and its clients"),
    ("docker", "containers as services, and the image"),
    ("failover", "duties and floating addresses"),
    ("packaging", "the Debian package, systemd and other C libraries"),
    ("ui", "the web UI in a browser, and the demo"),
    ("runtimes", "io_uring, and the agent under limits, other users and full disks"),
];

/// The area that only `.ci/run --full` runs, because it needs a build of the latest release.
pub(crate) const WITH_RELEASE: &str = "upgrade";

/// The modules whose tests use the output of `cargo xtask dist`.
pub(crate) const WITH_DIST: [&str; 3] =
    ["docker::agent_image", "packaging::distribution", "packaging::glibc"];

/// Kills a test binary that hangs; by then it has printed which tests are still running. `--foreground` lets Ctrl-C reach
/// the tests.
const TIMEOUT: &str = "timeout --foreground --verbose 45m";

/// An agent that starts at a positive nice level keeps it. Otherwise, as root, it would starve the proxies and clients.
const NICE: [&str; 3] = ["nice", "-n", "1"];

/// Runs a command in a new network namespace, whose only interface is loopback.
const ON_LOOPBACK: [&str; 5] = ["--net", "sh", "-c", r#"ip link set lo up && exec "$@""#, "sh"];

/// The interfaces that tests can see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Network {
    OfMachine,
    /// As on a machine that is offline, or in a sandboxed build. This needs root.
    OnlyLoopback,
}

/// Runs the everyday tier, with these further flags for cargo.
pub(crate) fn everyday(flags: &[&str], network: Network, skips: Skips) -> Result<(), String> {
    let mark = Mark::new();
    let runner = format!(
        "--config=target.'cfg(unix)'.runner='{TIMEOUT} {} {}'",
        NICE.join(" "),
        mark.prefix().join(" ")
    );

    // Without this flag, one failure hides the results of all later test binaries.
    let cargo = cargo::announced(&[&["test", "--workspace", "--no-fail-fast", &runner], flags].concat());
    let command = match network {
        Network::OfMachine => cargo,
        Network::OnlyLoopback => on_loopback(&cargo),
    };
    combine([cargo::test(command, skips), mark.check()])
}

fn on_loopback(cargo: &Command) -> Command {
    eprintln!("  in a network namespace with only loopback, which needs root");
    let mut unshare = Command::new("unshare");
    unshare.args(ON_LOOPBACK).arg(cargo.get_program()).args(cargo.get_args()).current_dir(crate::root());
    cargo::forget_own_package(&mut unshare);
    unshare
}

/// Runs the tests with `#[ignore = "slow"]`, which need nothing but seconds of CPU time each.
pub(crate) fn slow(skips: Skips) -> Result<(), String> {
    everyday(&[OPTIMISED, "--tests", "--", "--ignored"], Network::OfMachine, skips)
}

/// Runs the tests of the targets named `tier`: all of them, or those below `paths`, which are areas or modules in them.
pub(crate) fn run(tier: &str, paths: &[&str]) -> Result<(), String> {
    check_areas(paths)?;
    if !exists(tier) {
        println!("There are no {tier} tests.");
        return Ok(());
    }
    run_listed(tier, &list(tier)?, paths)
}

/// Builds the tests of the targets named `tier`, and lists them with their binaries.
pub(crate) fn list(tier: &str) -> Result<String, String> {
    let target = ["test", "--workspace", "--test", tier, OPTIMISED, runner::NAME_BINARIES];
    cargo::output(&[&target[..], &["--", "--list", "--format=terse"]].concat())
}

/// Runs the tests of such a listing that are below `paths`. It needs no toolchain.
pub(crate) fn run_listed(tier: &str, listing: &str, paths: &[&str]) -> Result<(), String> {
    if tier == "system" {
        schedule::check(&select(listing, &[])?)?;
    }
    let names = select(listing, paths)?;

    let needs_dist = |test: &&str| WITH_DIST.iter().any(|path| is_below(test, path));
    if names.iter().any(needs_dist) && !crate::dist::binary().exists() {
        eprintln!(
            "\nSome of these tests need the release build, and are skipped. Run `cargo xtask dist` first."
        );
    }

    let mut tests = runner::parse(listing);
    tests.retain(|test| names.contains(&test.name));
    runner::run(tier, tests)
}

/// The areas that every change must pass.
pub(crate) fn default_areas() -> Vec<&'static str> {
    AREAS.iter().map(|(name, _)| *name).filter(|name| *name != WITH_RELEASE).collect()
}

/// Whether any package has a test target named `tier`.
pub(crate) fn exists(tier: &str) -> bool {
    let (root, line) = (crate::root(), format!("name = \"{tier}\""));
    let crates = fs::read_dir(root.join("crates")).expect("the workspace can be read");
    let packages = crates.flatten().map(|entry| entry.path()).chain([root.join("xtask")]);
    let mut manifests = packages.filter_map(|package| fs::read_to_string(package.join("Cargo.toml")).ok());
    manifests.any(|manifest| manifest.lines().any(|found| found.starts_with(&line)))
}

/// The areas, as a section of a help text.
pub(crate) fn help() -> String {
    AREAS.iter().fold("Areas:".to_owned(), |mut text, (name, about)| {
        let _ = write!(text, "\n    {name:<12}{about}");
        text
    })
}

/// Joins the errors of several checks.
fn combine(results: impl IntoIterator<Item = Result<(), String>>) -> Result<(), String> {
    let errors: Vec<String> = results.into_iter().filter_map(Result::err).collect();
    if errors.is_empty() { Ok(()) } else { Err(errors.join("\n")) }
}

fn area(path: &str) -> &str {
    path.split_once("::").map_or(path, |(area, _)| area)
}

fn is_below(test: &str, path: &str) -> bool {
    test.strip_prefix(path.trim_end_matches(':'))
        .is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
}

fn is_in_an_area(path: &str) -> bool {
    AREAS.iter().any(|(name, _)| *name == area(path))
}

fn check_areas(paths: &[&str]) -> Result<(), String> {
    match paths.iter().find(|path| !is_in_an_area(path)) {
        Some(path) => Err(format!("unknown area '{}'\n\n{}", area(path), help())),
        None => Ok(()),
    }
}

/// The tests in libtest's `listing` that are below one of `paths`, or all if there are none.
fn select<'a>(listing: &'a str, paths: &[&str]) -> Result<Vec<&'a str>, String> {
    let mut tests: Vec<&str> = listing.lines().filter_map(|line| line.strip_suffix(": test")).collect();
    let outside: Vec<&str> = tests.iter().copied().filter(|test| !is_in_an_area(test)).collect();
    if !outside.is_empty() {
        return Err(format!("these tests are in no area: {}\n\n{}", outside.join(", "), help()));
    }
    if let Some(path) = paths.iter().find(|path| !tests.iter().any(|test| is_below(test, path))) {
        return Err(format!("there is no test in {path}"));
    }
    tests.retain(|test| paths.is_empty() || paths.iter().any(|path| is_below(test, path)));
    Ok(tests)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LISTING: &str =
        "serf::keys::rotate: test\nserf::keys_file::load: test\nupgrade::serf::join: test\n";

    #[test]
    fn selection_matches_whole_segments_from_the_start() {
        let selected = |paths| select(LISTING, paths).expect("there are such tests");
        assert_eq!(selected(&["serf"]), ["serf::keys::rotate", "serf::keys_file::load"]);
        assert_eq!(selected(&["serf::keys", "upgrade::"]), ["serf::keys::rotate", "upgrade::serf::join"]);
        assert_eq!(selected(&["serf::keys::rotate"]), ["serf::keys::rotate"]);
        assert_eq!(selected(&[]).len(), 3);
    }

    #[test]
    fn selection_without_tests_fails() {
        assert_eq!(select(LISTING, &["serf", "serf::key"]), Err("there is no test in serf::key".to_owned()));
    }

    #[test]
    fn test_outside_all_areas_fails_any_selection() {
        let listing = format!("{LISTING}support::serf::starts: test\n");
        let error = select(&listing, &["serf"]).expect_err("support is no area");
        assert!(error.starts_with("these tests are in no area: support::serf::starts\n"), "{error}");
    }

    #[test]
    fn unknown_area_lists_the_areas() {
        assert_eq!(check_areas(&["serf", "ui::demo"]), Ok(()));
        let error = check_areas(&["serf", "dns::srv"]).expect_err("dns is no area");
        assert!(error.starts_with("unknown area 'dns'") && error.contains("services    DNS"), "{error}");
    }

    #[test]
    fn modules_with_dist_are_all_listed() {
        let mut grep = Command::new("grep");
        grep.args(["-rl", "--exclude-dir=harness", "has_distribution()", "."]);
        let found = grep.current_dir(crate::root().join("crates/e2e/tests/system")).output();
        let found = String::from_utf8(found.expect("there is grep").stdout).expect("the paths are text");
        let module = |file: &str| file.trim_start_matches("./").trim_end_matches(".rs").replace('/', "::");
        let mut modules: Vec<String> = found.lines().map(module).collect();
        modules.sort();
        assert_eq!(modules, WITH_DIST);
    }

    #[test]
    fn tier_exists_if_a_manifest_names_it() {
        assert_eq!([exists("system"), exists("unheard-of")], [true, false]);
    }
}
