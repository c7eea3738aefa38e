//! Checks that `cargo test --workspace` reuses the third-party crates that `cargo build` and the demo have built, and that
//! the crate `villein` brings no unwanted dependency into a program.
//!
//! Cargo builds a crate with all features that the packages of one build ask for. If the tests, the simulator or a tool
//! ask for one more than the binary does, cargo builds that crate again, and every crate that depends on it.

use std::collections::BTreeSet;

/// What `villein` must not depend on, with any feature: programs choose their executor, and our patches of glommio's
/// dependencies do not reach them. Nor do they ever hold a replica, or use the simulator's command line and reports.
const UNWANTED: [&str; 6] = ["glommio", "tokio", "raft", "clap", "indicatif", "plotters"];

/// Reports each third-party crate that is built twice, and each unwanted one that the library depends on.
pub(crate) fn check(problems: &mut Vec<String>) {
    problems.extend(find().unwrap_or_else(|error| BTreeSet::from([format!("Cargo.toml: {error}")])));
}

fn find() -> Result<BTreeSet<String>, String> {
    let library = crates(&["--package=villein", "--all-features", "--edges=normal,build"])?;
    let mut found = BTreeSet::from_iter(unwanted(&library));

    // Build scripts and macros get their own copy of a crate, whose features can hide a difference in the binary's copy.
    for edges in ["--edges=normal,build", "--edges=normal,no-proc-macro"] {
        let all = crates(&["--workspace", &format!("{edges},dev")])?;
        found.extend(twice(&shared_crates(edges)?, &all));
    }
    Ok(found)
}

/// The crates that the tests must reuse: all of `cargo build`, and those of the demo's `agent`. The demo's later crates are
/// built again anyway, because it leaves out their optional parts.
fn shared_crates(edges: &str) -> Result<BTreeSet<String>, String> {
    let name = |line: &String| line.split(": ").next().map(str::to_owned);
    let of_agent = crates(&["--package=villein-agent", edges])?;
    let of_agent: BTreeSet<_> = of_agent.iter().map(name).collect();

    let mut shared = crates(&["--package=villein-cli", "--no-default-features", edges])?;
    shared.retain(|line| of_agent.contains(&name(line)));
    shared.extend(crates(&["--package=villein-cli", edges])?);
    Ok(shared)
}

fn unwanted(library: &BTreeSet<String>) -> Vec<String> {
    let is_used = |name: &&str| library.iter().any(|line| line.split(' ').next() == Some(*name));
    let problem =
        |name| format!("crates/villein/Cargo.toml: depends on {name}; see `cargo tree -p villein -i {name}`");
    UNWANTED.into_iter().filter(is_used).map(problem).collect()
}

/// For each of these, add the missing feature to the workspace's manifest.
fn twice(binary: &BTreeSet<String>, all: &BTreeSet<String>) -> Vec<String> {
    let is_own = |line: &&String| line.starts_with("villein-");
    let differing = binary.difference(all).filter(|line| !is_own(line));
    differing.map(|line| format!("Cargo.toml: the tests build with different features: {line}")).collect()
}

/// Lists the crates of a build, each with its version and features.
fn crates(flags: &[&str]) -> Result<BTreeSet<String>, String> {
    let mut tree =
        crate::cargo::command(&["tree", "--locked", "--prefix=none", "--no-dedupe", "--format={p}: {f}"]);
    let output = tree.args(flags).output().map_err(|error| format!("cargo tree: {error}"))?;
    if !output.status.success() {
        return Err(format!("cargo tree: {}", String::from_utf8_lossy(&output.stderr).trim_end()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn feature_enabled_only_by_tests_is_found() {
        let set = |lines: &[&str]| lines.iter().map(|line| (*line).to_owned()).collect();
        let binary = set(&["one v1.0.0: std", "two v2.0.0: ", "villein-host v0.1.0 (/x): "]);
        let all = set(&["one v1.0.0: std", "two v2.0.0: std", "villein-host v0.1.0 (/x): conformance"]);
        let expected = "Cargo.toml: the tests build with different features: two v2.0.0: ";
        assert_eq!(twice(&binary, &all), [expected]);
    }

    #[test]
    fn runtime_dependency_is_found() {
        let found = |edges| unwanted(&crates(&["--package=villein", edges]).expect("cargo lists the tree"));
        assert_eq!(found("--edges=normal,build"), Vec::<String>::new());
        // An example runs on tokio.
        let expected = "crates/villein/Cargo.toml: depends on tokio; see `cargo tree -p villein -i tokio`";
        assert_eq!(found("--edges=normal,dev"), [expected]);
    }
}
