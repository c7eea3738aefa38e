//! The lane `unstable`: the system tests of the examples, of Compose and of the units, with the programs of Debian unstable.
//!
//! The other lanes test the oldest versions that we support. `.ci/unstable` provides the newest ones in a root file system
//! without a toolchain, so the tests are built and listed here, and this binary runs them there.

use super::IN_BACKGROUND;
use crate::{cargo, tiers};
use std::fs;
use std::path::PathBuf;
use std::process::Command;

/// The modules that depend on the behaviour of Docker, Podman, nginx, HAProxy or systemd.
const TESTS: [&str; 10] = [
    "docker::compose",
    "docker::loaded_file",
    "docker::podman",
    "packaging::systemd",
    "services::dns_srv",
    "services::guide_examples",
    "services::handover",
    "services::load_balancers",
    "services::loaded_files",
    "services::readers",
];

fn listing() -> PathBuf {
    crate::target_dir().join("unstable-tests.txt")
}

pub(super) fn run() -> Result<(), String> {
    fs::write(listing(), tiers::list("system")?)
        .map_err(|error| format!("{}: {error}", listing().display()))?;

    let mut command = Command::new(crate::root().join(".ci/unstable"));
    command.arg(cargo::binary("xtask")).args(["ci", IN_BACKGROUND, "unstable"]);
    cargo::test(command, cargo::Skips::Forbidden)
}

/// The part that `.ci/unstable` runs.
pub(super) fn run_inside() -> Result<(), String> {
    let tests = fs::read_to_string(listing()).map_err(|error| format!("{}: {error}", listing().display()))?;
    tiers::run_listed("system", &tests, &TESTS)
}
