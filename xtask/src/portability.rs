//! Checks that the crate `villein` compiles for macOS, and passes its tests with the oldest Rust version that it declares.
//!
//! That needs a second toolchain and a second build, so it is not part of `ci`. Nothing is linked or run for macOS.

use crate::cargo;
use std::fs;
use std::path::{self, PathBuf};
use std::process::Command;

const MACOS: &str = "aarch64-apple-darwin";

/// `directory` has the `cargo` and `rustc` of the oldest version. Without it, rustup finds them.
pub(crate) fn run(directory: Option<&str>) -> Result<(), String> {
    let version = oldest_version()?;
    let toolchain = find_toolchain(&version, directory).ok_or_else(|| {
        format!(
            "cannot find Rust {version}: run `rustup toolchain install {version} --target {MACOS}`, or name the directory of its rustc"
        )
    })?;
    let steps: [&[&str]; 4] = [
        &["check", "--target", MACOS, "--no-default-features"],
        &["check", "--target", MACOS],
        &["check", "--target", MACOS, "--all-features"],
        &["test"],
    ];
    for step in steps {
        let arguments = [step, &["--package=villein", "--locked"]].concat();
        eprintln!("\n$ cargo +{version} {}", arguments.join(" "));
        let mut command = Command::new(toolchain.join("cargo"));
        command.args(arguments).current_dir(crate::root());
        command.env("CARGO_TARGET_DIR", crate::target_dir().join("portability"));
        cargo::select_toolchain(&mut command, &toolchain)?;
        if !cargo::succeeds(&mut command) {
            return Err(format!("cargo {} failed with Rust {version}", step.join(" ")));
        }
    }
    Ok(())
}

fn oldest_version() -> Result<String, String> {
    const MANIFEST: &str = "crates/villein/Cargo.toml";
    let text =
        fs::read_to_string(crate::root().join(MANIFEST)).map_err(|error| format!("{MANIFEST}: {error}"))?;
    let version = text.lines().find_map(|line| line.strip_prefix("rust-version = \"")?.split('"').next());
    version.map(str::to_owned).ok_or_else(|| format!("{MANIFEST} declares no rust-version"))
}

/// The directory of the toolchain's programs, if they have this version.
fn find_toolchain(version: &str, directory: Option<&str>) -> Option<PathBuf> {
    let output = |command: &mut Command| String::from_utf8(command.output().ok()?.stdout).ok();
    let directory = if let Some(directory) = directory {
        path::absolute(directory).ok()?
    } else {
        let mut rustup = Command::new("rustup");
        rustup.args(["which", "--toolchain", version, "rustc"]).env("RUSTUP_AUTO_INSTALL", "0");
        PathBuf::from(output(&mut rustup)?.trim_end()).parent()?.to_owned()
    };
    let found = output(Command::new(directory.join("rustc")).arg("--version"))?;
    found.starts_with(&format!("rustc {version}.")).then_some(directory)
}
