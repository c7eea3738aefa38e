//! Lists the dependencies of the binary in the `CycloneDX` format, with cargo-cyclonedx.
//!
//! The tool writes a file beside every manifest, so it runs on a copy of the sources. Invariant: the list has no path of the
//! build machine.

use super::{VERSION, at};
use crate::dist;
use std::env::consts::ARCH;
use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::process::Command;

const SOURCES: [&str; 4] = ["Cargo.toml", "Cargo.lock", "crates", "xtask"];
const INSTALL: &str = "run `cargo install --locked cargo-cyclonedx@0.5.10`, or set VILLEIN_CARGO_CYCLONEDX";

/// How cargo's ID of a package in the workspace begins.
const LOCAL_ID: &str = "path+file://";

/// Returns the list, as JSON.
pub(crate) fn generate() -> Result<String, String> {
    let program = std::env::var_os("VILLEIN_CARGO_CYCLONEDX").unwrap_or_else(|| "cargo-cyclonedx".into());
    if Command::new(&program).arg("--help").output().is_err() {
        return Err(format!("{} not found: {INSTALL}", program.display()));
    }

    let copy = crate::target_dir().join("sbom");
    if copy.exists() {
        fs::remove_dir_all(&copy).map_err(at(&copy))?;
    }
    fs::create_dir_all(&copy).map_err(at(&copy))?;
    let list = generate_in(&copy, Command::new(program));
    fs::remove_dir_all(&copy).map_err(at(&copy))?;
    without_build_path(&list?)
        .ok_or_else(|| format!("cargo-cyclonedx wrote IDs of an unknown form: {INSTALL}"))
}

/// Writes the list into the directory of a release.
pub(crate) fn write(dir: &Path, list: &str) -> Result<(), String> {
    let file = dir.join(format!("villein-{VERSION}-{ARCH}-linux.cdx.json"));
    fs::write(&file, list).map_err(at(&file))?;
    println!("Wrote {}", file.display());
    Ok(())
}

fn generate_in(copy: &Path, mut tool: Command) -> Result<String, String> {
    let root = crate::root();
    dist::run(Command::new("cp").arg("-R").args(SOURCES).arg(copy).current_dir(&root))?;

    tool.args(["cyclonedx", "--format=json", "--spec-version=1.5", "--describe=binaries"]);
    tool.arg(format!("--target={ARCH}-unknown-linux-gnu"))
        .arg("--manifest-path")
        .arg(copy.join("Cargo.toml"));
    // With a fixed time, the tool also leaves out its random serial number.
    dist::run(tool.env("SOURCE_DATE_EPOCH", source_date()?))?;

    // The tool has no `--locked`.
    let read = |file: &Path| fs::read_to_string(file).map_err(at(file));
    if read(&copy.join("Cargo.lock"))? != read(&root.join("Cargo.lock"))? {
        return Err("Cargo.lock is outdated: run `cargo update --workspace`".to_owned());
    }
    read(&copy.join("crates/cli/villein_bin.cdx.json"))
}

/// The time that the packages have too.
fn source_date() -> Result<OsString, String> {
    if let Some(seconds) = std::env::var_os("SOURCE_DATE_EPOCH") {
        return Ok(seconds);
    }
    match Command::new("git").args(["log", "-1", "--format=%ct"]).current_dir(crate::root()).output() {
        Ok(output) if output.status.success() => Ok(String::from_utf8_lossy(&output.stdout).trim().into()),
        _ => Err("cannot determine the date of the last commit: set SOURCE_DATE_EPOCH".to_owned()),
    }
}

/// Renames the workspace's directory to `/villein`. Cargo has percent-encoded it, so it is taken from the binary's own ID.
fn without_build_path(list: &str) -> Option<String> {
    let mut ids = list.split('"').filter(|text| text.starts_with(LOCAL_ID));
    let (workspace, _) = ids.find_map(|id| id.rsplit_once("/crates/cli#"))?;
    Some(list.replace(workspace, &format!("{LOCAL_ID}/villein")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn build_path_is_replaced_in_every_id() {
        let list = |dir: &str| {
            format!(r#"["path+file://{dir}/crates/core#a@1", "path+file://{dir}/crates/cli#b@1"]"#)
        };
        assert_eq!(without_build_path(&list("/home/a%20b/crates/cli/sbom")), Some(list("/villein")));
        assert_eq!(without_build_path(r#"["b 1 (path+file:///home/a/crates/cli)"]"#), None);
    }
}
