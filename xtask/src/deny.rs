//! Checks the dependencies against `deny.toml`, with cargo-deny.
//!
//! Invariant: only a failed download of the advisory database is tolerated. Every finding fails.

use crate::cargo;
use std::ffi::OsString;
use std::process::Command;

/// Limits the download, which may hang behind a firewall.
const FETCH_TIMEOUT: &str = "2m";

/// The result of a check of the advisories.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Advisories {
    /// All that apply are listed in `deny.toml`.
    Known,
    /// There is a new one, or cargo-deny does not work.
    Failed,
    /// Their database cannot be reached, so nothing was checked.
    Unreachable,
}

/// Checks bans, licences and sources, and returns whether they pass.
pub(crate) fn check_policy() -> bool {
    run(&["check", "--allow=duplicate", "bans", "licenses", "sources"])
}

/// Downloads the advisory database, and checks the dependencies against it.
pub(crate) fn check_advisories() -> Advisories {
    check_advisories_with(run)
}

fn check_advisories_with(mut run: impl FnMut(&[&str]) -> bool) -> Advisories {
    // A missing program or an invalid configuration would fail the download too, and must not pass for a network problem.
    if !run(&["check", "sources"]) {
        Advisories::Failed
    } else if !run(&["fetch", "db"]) {
        Advisories::Unreachable
    } else if run(&["check", "--disable-fetch", "advisories"]) {
        Advisories::Known
    } else {
        Advisories::Failed
    }
}

fn run(arguments: &[&str]) -> bool {
    let program = std::env::var_os("VILLEIN_CARGO_DENY").unwrap_or_else(|| OsString::from("cargo-deny"));
    eprintln!("\n$ cargo deny --workspace {}", arguments.join(" "));
    if Command::new(&program).arg("--version").output().is_err() {
        eprintln!("error: {} not found: install cargo-deny, or set VILLEIN_CARGO_DENY", program.display());
        return false;
    }
    let mut command = Command::new("timeout");
    // A timeout of zero is none.
    command.args(["--foreground", if arguments[0] == "fetch" { FETCH_TIMEOUT } else { "0" }]).arg(program);
    cargo::succeeds(command.args(["--workspace", "--locked"]).args(arguments).current_dir(crate::root()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advisories_only_failed_download_is_tolerated() {
        let failing_at = |step: &str| check_advisories_with(|arguments| arguments.last() != Some(&step));
        assert_eq!(failing_at("none"), Advisories::Known);
        assert_eq!(failing_at("sources"), Advisories::Failed);
        assert_eq!(failing_at("db"), Advisories::Unreachable);
        assert_eq!(failing_at("advisories"), Advisories::Failed);
    }
}
