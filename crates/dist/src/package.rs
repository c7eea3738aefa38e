//! The Debian package: the path and mode of each file, and the control data.
//!
//! The maintainer scripts, the default configuration and the units are files in this crate. Invariant: two packages with
//! the same content are equal byte for byte.

use crate::distribution::{Contents, relink};
use crate::tools::{self, Epoch, Tree};
use crate::{home, snippet};
use std::fs;
use std::path::Path;
use std::process::Command;

const MAINTAINER: &str = "The Villein maintainers <maintainers@villein.invalid>";

/// Stages the contents in `dir`, and packs them as `file`.
pub fn build(contents: &Contents, dir: &Path, file: &Path, epoch: Epoch) -> Result<(), String> {
    let tree = Tree::new(dir.to_owned())?;
    fill(contents, &tree, "vendor-completions")?;
    add_debian_files(contents, &tree, epoch)?;
    let files = tree.files()?;
    let size = installed_size(&tree, &files)?;
    let sums = tree.sums("md5sum", &files)?;
    let expand = |text: &str| {
        let text = text.replace("@VERSION@", contents.version).replace("@MAINTAINER@", MAINTAINER);
        text.replace("@SIZE@", &size.to_string()).replace("@ARCHITECTURE@", contents.platform.debian)
    };
    tree.put("DEBIAN/control", expand(&snippet("debian/control")?), 0o644)?;
    tree.put("DEBIAN/conffiles", snippet("debian/conffiles")?, 0o644)?;
    tree.put("DEBIAN/md5sums", sums, 0o644)?;
    for script in ["postinst", "prerm", "postrm"] {
        tree.put(&format!("DEBIAN/{script}"), snippet(&format!("debian/{script}"))?, 0o755)?;
    }
    tree.settle(epoch)?;
    let mut dpkg = Command::new("dpkg-deb");
    dpkg.args(contents.is_quick.then_some("-z0"));
    // A fixed compressor and thread count give the same bytes on every machine.
    dpkg.args(["--root-owner-group", "-Zxz", "--threads-max=1", "--build"]).arg(dir).arg(file);
    dpkg.env("SOURCE_DATE_EPOCH", epoch.0.to_string());
    tools::output(&mut dpkg).map(drop)
}

/// Stages the files that the RPM has too. Distributions differ in where zsh looks for completions.
pub(crate) fn fill(contents: &Contents, tree: &Tree, zsh_dir: &str) -> Result<(), String> {
    tree.put("usr/bin/villein", &contents.binary, 0o755)?;
    tree.put("etc/villein/agent.json", snippet("agent.json")?, 0o640)?;
    tree.put("usr/lib/systemd/system/villein.service", &contents.unit, 0o644)?;
    tree.put("usr/lib/systemd/system/villein-drain.service", snippet("villein-drain.service")?, 0o644)?;
    tree.put("usr/lib/villein/hold-address", snippet("hold-address")?, 0o755)?;
    put_cloud_address(tree, "usr/lib/villein/")?;
    tree.put("usr/lib/firewalld/services/villein.xml", snippet("firewalld.xml")?, 0o644)?;
    tree.put("etc/ufw/applications.d/villein", snippet("ufw.ini")?, 0o644)?;
    for (name, text) in &contents.completions {
        let path = match *name {
            "_villein" => &format!("usr/share/zsh/{zsh_dir}/_villein"),
            "villein.fish" => "usr/share/fish/vendor_completions.d/villein.fish",
            _ => "usr/share/bash-completion/completions/villein",
        };
        tree.put(path, text, 0o644)?;
    }
    for (name, text) in &contents.pages {
        tree.put_compressed(&format!("usr/share/man/man1/{name}"), text)?;
    }
    let documents = "usr/share/doc/villein";
    tree.put_compressed(&format!("{documents}/third-party.txt"), &contents.licences)?;
    // Slim images exclude /usr/share/doc, so the examples live outside it. The copy there is for links and existing scripts.
    put_examples(tree, "usr/share/villein/")?;
    put_examples(tree, &format!("{documents}/"))?;
    for (name, content) in &contents.documents {
        match name.as_str() {
            "CHANGELOG.md" => tree.put_compressed(&format!("{documents}/NEWS.md"), content)?,
            name => {
                let content = relink(name, content, "CHANGELOG.md", "NEWS.md.gz");
                tree.put(&format!("{documents}/{name}"), content, 0o644)?;
            }
        }
    }
    Ok(())
}

fn add_debian_files(contents: &Contents, tree: &Tree, epoch: Epoch) -> Result<(), String> {
    tree.put("etc/init.d/villein", snippet("villein.init")?, 0o755)?;
    tree.put("etc/logrotate.d/villein", snippet("villein.logrotate")?, 0o644)?;
    let date = epoch.formatted("+%a, %d %b %Y %T +0000")?;
    let changelog = snippet("debian/changelog")?.replace("@DATE@", &date);
    let changelog = changelog.replace("@VERSION@", contents.version).replace("@MAINTAINER@", MAINTAINER);
    tree.put("usr/share/doc/villein/copyright", snippet("debian/copyright")?, 0o644)?;
    tree.put_compressed("usr/share/doc/villein/changelog", changelog)?;
    tree.put("usr/share/lintian/overrides/villein", snippet("debian/lintian-overrides")?, 0o644)
}

/// Stages the directory `examples` below `prefix`, which is empty or ends with a slash.
pub(crate) fn put_examples(tree: &Tree, prefix: &str) -> Result<(), String> {
    tree.put(&format!("{prefix}examples/hardening.conf"), snippet("hardening.conf")?, 0o644)?;
    let examples = home().join("examples");
    for name in tools::files_below(&examples)? {
        let content = tools::read(&examples.join(&name))?;
        // Decided by content, because the modes in a checkout depend on how it was created.
        let mode = if content.starts_with(b"#!") { 0o755 } else { 0o644 };
        tree.put(&format!("{prefix}examples/{name}"), content, mode)?;
    }
    Ok(())
}

/// The script finds its providers beside itself.
pub(crate) fn put_cloud_address(tree: &Tree, prefix: &str) -> Result<(), String> {
    let directory = home().join("cloud");
    for name in tools::files_below(&directory)? {
        let mode = if name == "cloud-address" { 0o755 } else { 0o644 };
        tree.put(&format!("{prefix}{name}"), tools::read(&directory.join(&name))?, mode)?;
    }
    Ok(())
}

/// The size in KiB as Debian counts it: each file rounded up, plus one for each directory.
fn installed_size(tree: &Tree, files: &[String]) -> Result<u64, String> {
    let mut size = 0;
    let mut dirs = std::collections::BTreeSet::new();
    for name in files {
        let path = tree.path().join(name);
        let found = fs::metadata(&path).map_err(|error| format!("{}: {error}", path.display()))?;
        size += found.len().div_ceil(1024);
        dirs.extend(Path::new(name).ancestors().skip(1).map(Path::to_owned));
    }
    Ok(size + dirs.len() as u64)
}
