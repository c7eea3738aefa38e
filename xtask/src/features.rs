//! Checks that `cargo test --workspace` reuses the third-party crates that `cargo build` has built.
//!
//! Cargo builds a crate with all features that the packages of one build ask for. If the tests, the simulator or a tool
//! ask for one more than the binary does, cargo builds that crate again, and every crate that depends on it.

use std::collections::BTreeSet;
use std::process::Command;

/// Reports each third-party crate that is built twice. Add the missing feature to the workspace's manifest.
pub(crate) fn check(problems: &mut Vec<String>) {
    let binary = crates(&["--package=villein-cli", "--edges=normal,build"]);
    let all = crates(&["--workspace", "--edges=normal,build,dev"]);
    match (binary, all) {
        (Ok(binary), Ok(all)) => problems.extend(twice(&binary, &all)),
        (Err(error), _) | (_, Err(error)) => problems.push(format!("Cargo.toml: {error}")),
    }
}

fn twice(binary: &BTreeSet<String>, all: &BTreeSet<String>) -> Vec<String> {
    let is_ours = |line: &&String| line.starts_with("villein-");
    let differing = binary.difference(all).filter(|line| !is_ours(line));
    differing.map(|line| format!("Cargo.toml: the tests build with different features: {line}")).collect()
}

/// Lists the crates of a build, each with its version and features.
fn crates(flags: &[&str]) -> Result<BTreeSet<String>, String> {
    let cargo = crate::cargo_path();
    let mut tree = Command::new(cargo);
    tree.args(["tree", "--locked", "--prefix=none", "--no-dedupe", "--format={p}: {f}"]).args(flags);
    let output = tree.current_dir(super::root()).output().map_err(|error| format!("cargo tree: {error}"))?;
    if !output.status.success() {
        return Err(format!("cargo tree: {}", String::from_utf8_lossy(&output.stderr).trim_end()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_feature_that_only_tests_want_is_found() {
        let set = |lines: &[&str]| lines.iter().map(|line| (*line).to_owned()).collect();
        let binary = set(&["one v1.0.0: std", "two v2.0.0: ", "villein-host v0.1.0 (/x): "]);
        let all = set(&["one v1.0.0: std", "two v2.0.0: std", "villein-host v0.1.0 (/x): conformance"]);
        let expected = "Cargo.toml: the tests build with different features: two v2.0.0: ";
        assert_eq!(twice(&binary, &all), [expected]);
    }
}
