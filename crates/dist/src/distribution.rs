//! The contents of `target/dist`, and the checks that they must pass.
//!
//! The main binary needs glibc [`GLIBC`] or newer and no other library. It is linked dynamically, because name lookups
//! load the modules listed in `nsswitch.conf`, and those only work with the host's own glibc. A second, static binary is
//! for hosts without glibc, and resolves names itself. Completions and man pages are generated from the command-line
//! definition. Invariants: the same sources produce the same bytes; `SHA256SUMS` exists only after a complete run.

use crate::platform::Platform;
use crate::tools::{self, Epoch, Tree};
use crate::{completions, elf, licences, manual, package, rpm, snippet, zig};
use std::fs;
use std::path::Path;
use std::process::Command;

/// The oldest supported glibc, that of RHEL 8 and Debian 10.
const GLIBC: (u32, u32) = (2, 28);

/// What the package and the archive have in common.
pub struct Contents {
    /// The release, such as `1.2.3`.
    pub version: &'static str,
    /// The architecture of the binary.
    pub platform: Platform,
    /// The stripped binary.
    pub binary: Vec<u8>,
    /// The completions of each shell, by file name.
    pub completions: [(&'static str, String); 3],
    /// The man pages, by file name.
    pub pages: Vec<(String, String)>,
    /// The agent's systemd unit.
    pub unit: String,
    /// The licences of third-party code.
    pub licences: String,
    /// The manual and its pictures, by their paths in the repository.
    pub documents: Vec<(String, Vec<u8>)>,
    /// Whether the result is only for tests. It is then compressed as fast as possible.
    pub is_quick: bool,
}

/// Builds only the Debian package, and prints its path.
///
/// # Errors
/// The first step that fails.
pub(crate) fn make_package(platform: Platform) -> Result<(), String> {
    let (target, epoch) = (crate::target(), Epoch::find()?);
    let contents = gather(platform, &target, epoch)?;
    let (dist, work) = (target.join("dist"), target.join("dist-work"));
    check(&contents, &work)?;
    fs::create_dir_all(&dist).map_err(|error| format!("{}: {error}", dist.display()))?;
    // The checksums of an earlier `dist` would not match the new package.
    let sums = dist.join("SHA256SUMS");
    if sums.exists() {
        fs::remove_file(&sums).map_err(|error| format!("{}: {error}", sums.display()))?;
    }
    let file = dist.join(platform.package_name(contents.version));
    package::build(&contents, &work.join("package"), &file, epoch)?;
    fs::remove_dir_all(&work).map_err(|error| format!("{}: {error}", work.display()))?;
    println!("\nBuilt {}", file.display());
    Ok(())
}

/// Builds all artefacts, and lists them.
///
/// # Errors
/// The first step that fails.
pub(crate) fn make_all(platform: Platform, is_quick: bool) -> Result<(), String> {
    let (target, epoch) = (crate::target(), Epoch::find()?);
    let contents = Contents { is_quick, ..gather(platform, &target, epoch)? };
    let (dist, work) = (Tree::new(target.join("dist"))?, target.join("dist-work"));
    check(&contents, &work)?;
    write(&contents, &dist)?;
    dist.put("villein-static", elf::stripped(&platform.compiled("villein-static"))?, 0o755)?;

    let name = platform.archive_name(contents.version);
    archive(&contents, &work.join(&name), &dist.path().join(format!("{name}.tar.gz")), epoch)?;
    let package = dist.path().join(platform.package_name(contents.version));
    package::build(&contents, &work.join("package"), &package, epoch)?;
    if Command::new("rpmbuild").arg("--version").output().is_ok() {
        let file = dist.path().join(format!("villein-{}-1.{}.rpm", contents.version, platform.arch));
        rpm::build(&contents, &work.join("rpm"), &file, epoch)?;
    } else {
        println!("SKIPPED: there is no RPM, because rpmbuild is not installed");
    }
    fs::remove_dir_all(&work).map_err(|error| format!("{}: {error}", work.display()))?;

    let files = dist.files()?;
    dist.put("SHA256SUMS", dist.sums("sha256sum", &files)?, 0o644)?;
    println!("\n{}:", dist.path().display());
    for name in dist.files()? {
        let size = fs::metadata(dist.path().join(&name)).map_or(0, |found| found.len());
        println!("{size:>10}  {name}");
    }
    Ok(())
}

/// The dynamically linked binary, if it runs on the oldest supported glibc.
fn binary(platform: Platform) -> Result<Vec<u8>, String> {
    let path = platform.compiled("villein");
    if let Some(missing) = elf::unmet_requirement(&path, platform, GLIBC)? {
        let (major, minor) = GLIBC;
        return Err(format!("{} needs {missing}, which glibc {major}.{minor} lacks", path.display()));
    }
    elf::stripped(&path)
}

fn gather(platform: Platform, target: &Path, epoch: Epoch) -> Result<Contents, String> {
    let version = env!("CARGO_PKG_VERSION");
    let definition = villein_cli::args::program();
    let date = epoch.formatted("+%F")?;
    Ok(Contents {
        version,
        platform,
        binary: binary(platform)?,
        completions: completions::all(&definition)?,
        pages: manual::all(&definition, version, &date)?,
        unit: snippet("villein.service")?,
        licences: licences::text(&platform.triple(), zig::added(target)?)?,
        documents: documents()?,
        is_quick: false,
    })
}

/// The Markdown and licence files in the workspace root, the manual below `docs`, and the source that the README links to.
pub fn documents() -> Result<Vec<(String, Vec<u8>)>, String> {
    let root = crate::root();
    let mut names: Vec<String> =
        tools::files_below(&root.join("docs"))?.iter().map(|name| format!("docs/{name}")).collect();
    for entry in fs::read_dir(&root).map_err(|error| format!("{}: {error}", root.display()))? {
        let entry = entry.map_err(|error| format!("{}: {error}", root.display()))?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if is_markdown(&name) || name.starts_with("LICENSE-") {
            names.push(name);
        }
    }
    names.push("crates/core/examples/node.rs".to_owned());
    // Hidden files are those of editors. The specification of Serf is only for readers of the code.
    names.retain(|name| !name.contains("/.") && !name.starts_with("docs/spec/"));
    names.sort();
    let read = |name: String| {
        let content = tools::read(&root.join(&name))?;
        // The examples are installed next to the manual.
        let content = relink(&name, &content, "crates/dist/examples", "examples");
        Ok((name, content))
    };
    names.into_iter().map(read).collect()
}

fn is_markdown(name: &str) -> bool {
    Path::new(name).extension().is_some_and(|extension| extension == "md")
}

/// Redirects the links of a Markdown file from one path to another, both relative to the workspace root.
pub(crate) fn relink(name: &str, content: &[u8], from: &str, to: &str) -> Vec<u8> {
    if !is_markdown(name) {
        return content.to_vec();
    }
    let up = "../".repeat(name.matches('/').count());
    String::from_utf8_lossy(content).replace(&format!("]({up}{from}"), &format!("]({up}{to}")).into_bytes()
}

/// Writes the files that are both in `target/dist` and in the archive.
fn write(contents: &Contents, tree: &Tree) -> Result<(), String> {
    tree.put("villein", &contents.binary, 0o755)?;
    for (name, text) in &contents.completions {
        tree.put(&format!("completions/{name}"), text, 0o644)?;
    }
    for (name, text) in &contents.pages {
        tree.put(&format!("man/{name}"), text, 0o644)?;
    }
    tree.put("villein-drain.service", snippet("villein-drain.service")?, 0o644)?;
    tree.put("villein.service", &contents.unit, 0o644)
}

/// Packs the `.tar.gz` archive into `file`. Its content is assembled in `dir`, whose name it contains.
pub fn archive(contents: &Contents, dir: &Path, file: &Path, epoch: Epoch) -> Result<(), String> {
    let tree = Tree::new(dir.to_owned())?;
    write(contents, &tree)?;
    // Not world-readable, because operators may add their encryption key.
    tree.put("agent.json", snippet("agent.json")?, 0o640)?;
    tree.put("hardening.conf", snippet("hardening.conf")?, 0o644)?;
    package::put_examples(&tree, "")?;
    tree.put("hold-address", snippet("hold-address")?, 0o755)?;
    package::put_cloud_address(&tree, "")?;
    tree.put("villein.init", snippet("villein.init")?, 0o755)?;
    tree.put("villein.logrotate", snippet("villein.logrotate")?, 0o644)?;
    tree.put("firewalld.xml", snippet("firewalld.xml")?, 0o644)?;
    tree.put("ufw.ini", snippet("ufw.ini")?, 0o644)?;
    tree.put("third-party.txt", &contents.licences, 0o644)?;
    for (name, content) in &contents.documents {
        tree.put(name, content, 0o644)?;
    }
    tree.settle(epoch)?;
    let parent = dir.parent().expect("it has a parent");
    let name = dir.file_name().expect("it has a name");
    let packed = parent.join("packed.tar");
    let mut tar = Command::new("tar");
    tar.args(["--create", "--format=gnu", "--sort=name", "--owner=root:0", "--group=root:0"]);
    tools::output(tar.arg("--file").arg(&packed).arg("--directory").arg(parent).arg(name))?;
    let level = if contents.is_quick { "-1" } else { "-9" };
    tools::output(Command::new("gzip").args([level, "--no-name", "--force"]).arg(&packed))?;
    fs::rename(parent.join("packed.tar.gz"), file).map_err(|error| format!("{}: {error}", file.display()))
}

/// Runs the binary and verifies the units, as far as that is possible without installing them.
fn check(contents: &Contents, work: &Path) -> Result<(), String> {
    let scratch = Tree::new(work.to_owned())?;
    scratch.put("villein", &contents.binary, 0o755)?;
    let binary = scratch.path().join("villein");
    let version = tools::output(Command::new(&binary).arg("version"))?;
    if version.lines().next() != Some(contents.version) {
        return Err(format!("the binary reports version {version:?}, expected {}", contents.version));
    }
    tools::output(Command::new(&binary).args(["agent", "-help"]))?;
    let configuration = "agent.json";
    scratch.put(configuration, snippet(configuration)?, 0o644)?;
    tools::output(
        Command::new(&binary).args(["validate", "-elsewhere"]).arg(scratch.path().join(configuration)),
    )?;

    // Nothing is installed, so the units must point to this copy of the binary.
    let here = |text: String| text.replace("/usr/bin/villein", &binary.to_string_lossy());
    scratch.put("villein-drain.service", here(snippet("villein-drain.service")?), 0o644)?;
    scratch.put("villein.service", here(snippet("villein.service")?), 0o644)?;
    verify(&scratch)?;
    scratch.put("villein.service.d/hardening.conf", here(snippet("hardening.conf")?), 0o644)?;
    verify(&scratch)
}

/// Verifies the units with systemd, if it is installed. Its warnings count as errors.
fn verify(units: &Tree) -> Result<(), String> {
    if Command::new("systemd-analyze").arg("--version").output().is_err() {
        println!("SKIPPED: the units are not verified, because systemd-analyze is not installed");
        return Ok(());
    }
    let mut analyze = Command::new("systemd-analyze");
    analyze.args(["verify", "--man=no"]);
    analyze.args(["villein.service", "villein-drain.service"].map(|unit| units.path().join(unit)));
    let (_, warnings) = tools::both_outputs(&mut analyze)?;
    // It may also warn about other units of this host.
    let ours: Vec<&str> = warnings.lines().filter(|line| line.contains("villein")).collect();
    if ours.is_empty() { Ok(()) } else { Err(ours.join("\n")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_follow_relocated_file() {
        let moved = |name, text: &[u8]| relink(name, text, "CHANGELOG.md", "NEWS.md.gz");
        assert_eq!(moved("README.md", b"[CHANGELOG.md](CHANGELOG.md)"), b"[CHANGELOG.md](NEWS.md.gz)");
        assert_eq!(moved("docs/guides/hosts.md", b"[a](../../CHANGELOG.md#b)"), b"[a](../../NEWS.md.gz#b)");
        assert_eq!(moved("a.png", b"\xff](CHANGELOG.md)"), b"\xff](CHANGELOG.md)");
    }

    #[test]
    fn default_config_matches_unit_and_keeps_cluster() {
        let unit = snippet("villein.service").expect("it is there");
        assert!(unit.contains("\nExecStart=/usr/bin/villein agent -config-dir=/etc/villein\n"));
        assert!(unit.contains("\nStateDirectory=villein\n"));
        let configuration = snippet("agent.json").expect("it is there");
        let configuration: serde_json::Value = serde_json::from_str(&configuration).expect("it is JSON");
        assert_eq!(configuration["snapshot_path"], "/var/lib/villein/snapshot");
        // Stopping the service leaves the cluster. Without this setting the agent would not rejoin.
        assert_eq!(configuration["rejoin_after_leave"], true);
    }
}
