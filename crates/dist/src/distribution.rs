//! The contents of `target/dist`, and the checks that they must pass.
//!
//! The main binary needs glibc [`GLIBC`] or newer and no other library. It is linked dynamically, because name lookups
//! load the modules listed in `nsswitch.conf`, and those only work with the host's own glibc. A second, static binary is
//! for hosts without glibc, and resolves names itself. Completions and man pages are generated from the command-line
//! definition. Invariants: the same sources produce the same bytes; `SHA256SUMS` exists only after a complete run.

use crate::platform::Platform;
use crate::tools::{self, Epoch, Tree};
use crate::{completions, elf, licences, manual, package, snippet, zig};
use std::fs;
use std::path::Path;
use std::process::Command;

/// The oldest supported glibc, that of RHEL 8 and Debian 10.
const GLIBC: (u32, u32) = (2, 28);

/// What the package and the archive have in common.
pub(crate) struct Contents {
    pub(crate) version: &'static str,
    pub(crate) platform: Platform,
    pub(crate) binary: Vec<u8>,
    pub(crate) completions: [(&'static str, String); 3],
    pub(crate) pages: Vec<(String, String)>,
    pub(crate) unit: String,
    pub(crate) licences: String,
    /// The manual and its pictures, by their paths in the repository.
    pub(crate) documents: Vec<(String, Vec<u8>)>,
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
pub(crate) fn make_all(platform: Platform) -> Result<(), String> {
    let (target, epoch) = (crate::target(), Epoch::find()?);
    let contents = gather(platform, &target, epoch)?;
    let (dist, work) = (Tree::new(target.join("dist"))?, target.join("dist-work"));
    check(&contents, &work)?;
    write(&contents, &dist)?;
    dist.put("villein-static", elf::stripped(&platform.compiled("villein-static"))?, 0o755)?;

    let name = platform.archive_name(contents.version);
    archive(&contents, &work.join(&name), &dist.path().join(format!("{name}.tar.gz")), epoch)?;
    let package = dist.path().join(platform.package_name(contents.version));
    package::build(&contents, &work.join("package"), &package, epoch)?;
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
    })
}

/// The Markdown and licence files in the workspace root, and everything below `docs`.
fn documents() -> Result<Vec<(String, Vec<u8>)>, String> {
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
    // Hidden files are those of editors.
    names.retain(|name| !name.contains("/."));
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

fn archive(contents: &Contents, dir: &Path, file: &Path, epoch: Epoch) -> Result<(), String> {
    let tree = Tree::new(dir.to_owned())?;
    write(contents, &tree)?;
    // Not world-readable, because operators may add their encryption key.
    tree.put("agent.json", snippet("agent.json")?, 0o640)?;
    tree.put("hardening.conf", snippet("hardening.conf")?, 0o644)?;
    package::put_examples(&tree, "")?;
    tree.put("hold-address", snippet("hold-address")?, 0o755)?;
    tree.put("villein.init", snippet("villein.init")?, 0o755)?;
    tree.put("villein.logrotate", snippet("villein.logrotate")?, 0o644)?;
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
    tools::output(Command::new("gzip").args(["-9", "--no-name", "--force"]).arg(&packed))?;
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
    use crate::platform::{AARCH64, X86_64};
    use std::path::PathBuf;

    fn contents(platform: Platform) -> Contents {
        let text = |name: &str| (name.to_owned(), name.to_owned());
        Contents {
            version: "1.2.3",
            platform,
            binary: b"binary".to_vec(),
            completions: ["villein.bash", "_villein", "villein.fish"].map(|name| (name, name.to_owned())),
            pages: vec![text("villein.1"), text("villein-agent.1")],
            unit: "[Service]\n".to_owned(),
            licences: "texts\n".to_owned(),
            documents: documents().expect("they are there"),
        }
    }

    fn scratch(name: &str) -> Tree {
        let dir = format!("villein-dist-{}-{name}", std::process::id());
        Tree::new(std::env::temp_dir().join(dir)).expect("the directory is writable")
    }

    /// Packs twice, asserts that the results are equal, and returns the second.
    fn packed(name: &str, pack: impl Fn(&Path, &Path) -> Result<(), String>) -> (Tree, PathBuf) {
        let scratch = scratch(name);
        let files = ["first", "second"].map(|time| {
            let file = scratch.path().join(format!("{time}.packed"));
            // The directory's name is part of the archive, so it is the same both times.
            pack(&scratch.path().join(time).join("content"), &file).expect("it can be packed");
            file
        });
        let [first, second] = [0, 1].map(|at| fs::read(&files[at]).expect("it was packed"));
        assert!(first == second && !first.is_empty(), "{name}: two runs differ");
        let [_, file] = files;
        (scratch, file)
    }

    /// Asserts that every link in the documents below `dir` points to an existing file.
    fn follow_links(dir: &Path) {
        let tree = tools::output(Command::new("find").arg(dir).args(["-name", "*.md"])).expect("it is there");
        let mut links = 0;
        for path in tree.lines().map(Path::new) {
            let text = fs::read_to_string(path).expect("it is text");
            let targets = text.split("](").skip(1).filter_map(|rest| rest.split([')', '#']).next());
            for target in targets.filter(|target| !target.is_empty() && !target.contains("://")) {
                let there = path.parent().expect("it has a parent").join(target);
                assert!(there.exists(), "{} has a broken link to {target}", path.display());
                links += 1;
            }
        }
        assert!(links > 5, "only {links} links were found");
    }

    #[test]
    fn the_archive_holds_everything_and_is_the_same_each_time() {
        let epoch = Epoch(1_000_000_000);
        let (scratch, file) = packed("archive", |dir, file| archive(&contents(X86_64), dir, file, epoch));
        let mut list = Command::new("tar");
        list.args(["--list", "--verbose", "--numeric-owner", "--full-time", "--file"]).arg(file);
        let list = tools::output(&mut list).expect("tar reads what it wrote");
        for name in [
            "villein",
            "agent.json",
            "hold-address",
            "villein.logrotate",
            "examples/duties/address.json",
            "man/villein-agent.1",
            "completions/_villein",
            "docs/getting-started/install.md",
            "docs/reference/serf-compatibility.md",
            "docs/protocol/rpc.md",
            "docs/web-ui.png",
        ] {
            assert!(list.lines().any(|line| line.ends_with(&format!(" content/{name}"))), "{name}: {list}");
        }
        assert!(
            list.lines().any(|line| line.starts_with("-rw-r-----") && line.ends_with("/agent.json")),
            "{list}"
        );
        follow_links(&scratch.path().join("second/content"));
        let is_settled = |line: &str| line.contains(" 0/0 ") && line.contains(" 2001-09-09 01:46:40 ");
        assert!(list.lines().all(is_settled), "{list}");
        fs::remove_dir_all(scratch.path()).expect("it is ours");
    }

    #[test]
    fn the_package_holds_everything_and_is_the_same_each_time() {
        if tools::output(Command::new("dpkg-deb").arg("--version")).is_err() {
            assert!(std::env::var_os("VILLEIN_REQUIRE_INTEROP").is_none(), "dpkg-deb is not installed");
            eprintln!("SKIPPED: dpkg-deb is not installed");
            return;
        }
        let epoch = Epoch(1_000_000_000);
        let (scratch, file) =
            packed("package", |dir, file| package::build(&contents(X86_64), dir, file, epoch));
        let list =
            tools::output(Command::new("dpkg-deb").arg("--contents").arg(&file)).expect("dpkg-deb reads it");
        let modes = [
            ("-rwxr-xr-x", "usr/bin/villein"),
            ("-rw-r-----", "etc/villein/agent.json"),
            ("-rw-r--r--", "usr/lib/systemd/system/villein.service"),
            ("-rw-r--r--", "usr/lib/systemd/system/villein-drain.service"),
            ("-rwxr-xr-x", "usr/lib/villein/hold-address"),
            ("-rwxr-xr-x", "etc/init.d/villein"),
            ("-rw-r--r--", "etc/logrotate.d/villein"),
            ("-rwxr-xr-x", "usr/share/villein/examples/tutorial/deploy"),
            ("-rw-r--r--", "usr/share/villein/examples/hosts.json"),
            ("-rw-r--r--", "usr/share/doc/villein/examples/hosts.json"),
            ("-rw-r--r--", "usr/share/bash-completion/completions/villein"),
            ("-rw-r--r--", "usr/share/zsh/vendor-completions/_villein"),
            ("-rw-r--r--", "usr/share/fish/vendor_completions.d/villein.fish"),
            ("-rw-r--r--", "usr/share/man/man1/villein-agent.1.gz"),
            ("-rw-r--r--", "usr/share/doc/villein/copyright"),
            ("-rw-r--r--", "usr/share/doc/villein/docs/getting-started/install.md"),
            ("-rw-r--r--", "usr/share/doc/villein/docs/web-ui.png"),
        ];
        for (mode, path) in modes {
            let is_it = |line: &str| {
                line.starts_with(&format!("{mode} root/root ")) && line.ends_with(&format!(" ./{path}"))
            };
            assert!(list.lines().any(is_it), "{path}: {list}");
        }
        follow_links(&scratch.path().join("second/content/usr/share/doc/villein"));
        let fields =
            tools::output(Command::new("dpkg-deb").arg("--field").arg(&file)).expect("dpkg-deb reads it");
        assert!(
            fields.contains("\nVersion: 1.2.3\n") && fields.contains("\nArchitecture: amd64\n"),
            "{fields}"
        );
        assert!(["VERSION", "MAINTAINER", "SIZE"].iter().all(|word| !fields.contains(word)), "{fields}");

        let file = scratch.path().join("arm64.deb");
        package::build(&contents(AARCH64), &scratch.path().join("arm64"), &file, epoch)
            .expect("it can be packed");
        let architecture =
            tools::output(Command::new("dpkg-deb").arg("--field").arg(&file).arg("Architecture"));
        assert_eq!(architecture.as_deref(), Ok("arm64\n"));
        fs::remove_dir_all(scratch.path()).expect("it is ours");
    }

    #[test]
    fn links_follow_a_file_that_is_installed_elsewhere() {
        let moved = |name, text: &[u8]| relink(name, text, "CHANGELOG.md", "NEWS.md.gz");
        assert_eq!(moved("README.md", b"[CHANGELOG.md](CHANGELOG.md)"), b"[CHANGELOG.md](NEWS.md.gz)");
        assert_eq!(moved("docs/guides/dns.md", b"[a](../../CHANGELOG.md#b)"), b"[a](../../NEWS.md.gz#b)");
        assert_eq!(moved("a.png", b"\xff](CHANGELOG.md)"), b"\xff](CHANGELOG.md)");
    }

    #[test]
    fn the_default_configuration_is_where_the_unit_looks_and_keeps_its_cluster() {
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
