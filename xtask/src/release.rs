//! `cargo xtask release`: checks the working tree, builds everything anew, and collects what is published.
//!
//! Invariant: the directory has `SHA256SUMS` only if every step has passed.

pub(crate) mod checksums;
pub(crate) mod sbom;

use crate::dist::{self, require};
use crate::{book, demo, tidy};
use std::env::consts::ARCH;
use std::path::Path;
use std::process::Command;
use std::{fs, io};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Makes the release. `key` is the file of the SSH key that signs its checksums.
pub(crate) fn run(key: Option<&Path>) -> Result<(), String> {
    require(&[("rpmbuild", "rpm"), ("git", "git")])?;
    if let Some(key) = key {
        checksums::check_key(key)?;
    }
    let read = |name: &str| fs::read_to_string(crate::root().join(name)).unwrap_or_default();
    let mut gaps = gaps(VERSION, read);
    let changes = Command::new("git").args(["status", "--porcelain"]).current_dir(crate::root()).output();
    if !changes.is_ok_and(|output| output.status.success() && output.stdout.is_empty()) {
        gaps.push("the working tree is not a clean checkout: commit your changes".to_owned());
    }
    if !gaps.is_empty() {
        return Err(format!("{VERSION} is not ready:\n  {}", gaps.join("\n  ")));
    }
    if !tidy::run() {
        return Err("a check has failed".to_owned());
    }
    // This comes before the long builds, so that a missing tool costs no time.
    let dependencies = sbom::generate()?;
    book::build()?;
    dist::dist()?;
    demo::check(&dist::binary())?;

    let dir = crate::target_dir().join(format!("villein-{VERSION}"));
    collect(&dir).map_err(at(&dir))?;
    let manual = format!("villein-{VERSION}-manual.tar.gz");
    dist::run(
        Command::new("tar")
            .args(["-czf", &manual, "--owner=0", "--group=0", "-C", "..", "book"])
            .current_dir(&dir),
    )?;
    sbom::write(&dir, &dependencies)?;
    checksums::write(&dir, key)?;
    println!("\nThe release is in {}", dir.display());
    Ok(())
}

/// Puts the path in front of an error.
fn at(path: &Path) -> impl Fn(io::Error) -> String {
    move |error| format!("{}: {error}", path.display())
}

/// What the files lack, each with its remedy. `read` gives an empty text for a missing one.
fn gaps(version: &str, read: impl Fn(&str) -> String) -> Vec<String> {
    let mut gaps = Vec::new();
    if read("CHANGELOG.md").lines().find_map(|line| line.strip_prefix("## ")) != Some(version) {
        gaps.push(format!("CHANGELOG.md does not begin with '## {version}': write the release notes"));
    }
    for page in ["README.md", "docs/getting-started/install.md", "docs/guides/upgrading.md"] {
        if !read(page).contains(&format!("villein_{version}_")) {
            gaps.push(format!("{page} installs another release: update the name of the package"));
        }
    }
    gaps
}

fn collect(dir: &Path) -> io::Result<()> {
    if dir.exists() {
        fs::remove_dir_all(dir)?;
    }
    fs::create_dir(dir)?;
    let built = crate::target_dir().join("dist");
    fs::copy(built.join("villein-static"), dir.join(format!("villein-{VERSION}-{ARCH}-linux-static")))?;
    for entry in fs::read_dir(&built)? {
        let name = entry?.file_name();
        if name.to_string_lossy().contains(VERSION) {
            fs::copy(built.join(&name), dir.join(&name))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_outdated_file_is_named() {
        let read = |_: &str| "## 1.2\nvillein_1.2_amd64.deb".to_owned();
        assert_eq!(gaps("1.2", read), [""; 0]);
        assert_eq!(gaps("1.3", read).len(), 4);
    }
}
