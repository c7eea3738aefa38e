//! `cargo xtask dist`: the program for every Linux and everything around it, in `target/dist`.
//!
//! Decides what is in a distribution and what it must hold to. The program needs a glibc of release [`GLIBC`] or newer
//! and no other library. It is not linked statically, because looking up a name loads what `nsswitch.conf` names, and
//! that fits only the host's own glibc. A second, static program is for hosts without one, and looks names up itself.
//! Completions and manual pages come from the
//! program's definition of the command line; the unit, the default configuration and the package's scripts are files
//! of this crate. Invariants: two runs on the same sources make the same bytes; `SHA256SUMS` is there only if
//! everything before it went well.

use crate::tools::{self, Epoch, Tree};
use crate::{completions, elf, licences, manual, package, snippet, zig};
use std::fs;
use std::path::Path;
use std::process::Command;

/// The oldest glibc that the program runs with: that of RHEL 8.
const GLIBC: (u32, u32) = (2, 28);

/// Hosts that the program runs on.
const TARGET: &str = "x86_64-unknown-linux-gnu";

/// Files that are made before anything is packed.
pub(crate) struct Made {
    pub(crate) version: &'static str,
    pub(crate) program: Vec<u8>,
    pub(crate) completions: [(&'static str, String); 3],
    pub(crate) pages: Vec<(String, String)>,
    pub(crate) unit: String,
    pub(crate) licences: String,
    /// Pages to read, by their paths in the repository.
    pub(crate) documents: Vec<(String, String)>,
}

/// Makes the distribution, and prints what it made.
///
/// # Errors
/// Says what went wrong first.
pub(crate) fn make() -> Result<(), String> {
    let target = crate::target()?;
    let epoch = Epoch::find()?;
    let program = build(&target, epoch)?;
    let made = gather(program, &target, epoch)?;
    let dist = Tree::new(target.join("dist"))?;
    write(&made, &dist)?;
    check(&dist, &target)?;
    dist.put("villein-static", build_static(&target, epoch)?, 0o755)?;

    let room = target.join("dist-work");
    let name = format!("villein-{}-x86_64-linux", made.version);
    archive(&made, &room.join(&name), &dist.path().join(format!("{name}.tar.gz")), epoch)?;
    let package = dist.path().join(format!("villein_{}_amd64.deb", made.version));
    package::build(&made, &room.join("package"), &package, epoch)?;
    fs::remove_dir_all(&room).map_err(|error| format!("{}: {error}", room.display()))?;

    let files = dist.files()?;
    dist.put("SHA256SUMS", dist.sums("sha256sum", &files)?, 0o644)?;
    println!("\n{}:", dist.path().display());
    for name in dist.files()? {
        let size = fs::metadata(dist.path().join(&name)).map_or(0, |found| found.len());
        println!("{size:>10}  {name}");
    }
    Ok(())
}

/// Command that builds the program with this subcommand of cargo, and with more flags for the compiler.
fn compiler(subcommand: &str, more: &[String], epoch: Epoch) -> Command {
    // Where it was built is nobody's business, and would make it differ from place to place.
    let mut flags = vec![format!("--remap-path-prefix={}=villein", crate::root().display())];
    let cargo_home =
        std::env::var("CARGO_HOME").or_else(|_| std::env::var("HOME").map(|home| home + "/.cargo"));
    flags.extend(cargo_home.ok().map(|home| format!("--remap-path-prefix={home}=cargo")));
    flags.extend_from_slice(more);
    let mut cargo = tools::cargo();
    cargo.args([subcommand, "--package=villein-cli", "--release", "--locked"]);
    cargo.env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f"));
    cargo.env("SOURCE_DATE_EPOCH", epoch.0.to_string());
    cargo
}

/// Builds the program that needs no library. It has a folder of its own, or each build would undo the other.
fn build_static(target: &Path, epoch: Epoch) -> Result<Vec<u8>, String> {
    let folder = target.join("static");
    let mut cargo = compiler("build", &["-Ctarget-feature=+crt-static".to_owned()], epoch);
    tools::show(cargo.arg(format!("--target={TARGET}")).arg("--target-dir").arg(&folder))?;
    let path = folder.join(TARGET).join("release/villein");
    fs::read(&path).map_err(|error| format!("{}: {error}", path.display()))
}

/// Builds the program, and holds it to what is promised.
fn build(target: &Path, epoch: Epoch) -> Result<Vec<u8>, String> {
    // Zig strips all symbols when it is asked to strip debug information, so that is done afterwards.
    let mut cargo = compiler("zigbuild", &["-Cstrip=none".to_owned()], epoch);
    cargo.arg(format!("--target={TARGET}.{}.{}", GLIBC.0, GLIBC.1));
    tools::show(cargo.env("PATH", zig::path(target)?))?;
    let linked = target.join(TARGET).join("release/villein");
    let path = linked.with_extension("stripped");
    elf::strip(&linked, &path)?;
    let program = fs::read(&path).map_err(|error| format!("{}: {error}", path.display()))?;
    if let Some(missing) = elf::beyond(&path, GLIBC)? {
        let (major, minor) = GLIBC;
        return Err(format!(
            "{} needs {missing}, which hosts with glibc {major}.{minor} lack",
            path.display()
        ));
    }
    Ok(program)
}

fn gather(program: Vec<u8>, target: &Path, epoch: Epoch) -> Result<Made, String> {
    let version = env!("CARGO_PKG_VERSION");
    let definition = villein_cli::args::program();
    let date = epoch.formatted("+%F")?;
    Ok(Made {
        version,
        program,
        completions: completions::all(&definition)?,
        pages: manual::all(&definition, version, &date)?,
        unit: snippet("villein.service")?,
        licences: licences::text(TARGET, zig::added(target)?)?,
        documents: documents()?,
    })
}

/// Pages to read, and everything that they lead to: the pages of the workspace's folder and those below `docs`.
fn documents() -> Result<Vec<(String, String)>, String> {
    let root = crate::root();
    let failed = |path: &Path, error: &std::io::Error| format!("{}: {error}", path.display());
    let mut documents = Vec::new();
    for folder in ["", "docs", "docs/protocol", "docs/recipes"] {
        let path = root.join(folder);
        for entry in fs::read_dir(&path).map_err(|error| failed(&path, &error))? {
            let path = entry.map_err(|error| failed(&path, &error))?.path();
            let name = path.strip_prefix(&root).expect("it lies in the workspace").display().to_string();
            if path.extension().is_some_and(|extension| extension == "md") || name.starts_with("LICENSE-") {
                let text = fs::read_to_string(&path).map_err(|error| failed(&path, &error))?;
                documents.push((name, text));
            }
        }
    }
    documents.sort();
    Ok(documents)
}

/// Files that stand alone in `target/dist`, and in the archive.
fn write(made: &Made, tree: &Tree) -> Result<(), String> {
    tree.put("villein", &made.program, 0o755)?;
    for (name, text) in &made.completions {
        tree.put(&format!("completions/{name}"), text, 0o644)?;
    }
    for (name, text) in &made.pages {
        tree.put(&format!("man/{name}"), text, 0o644)?;
    }
    tree.put("villein-drain.service", snippet("villein-drain.service")?, 0o644)?;
    tree.put("villein.service", &made.unit, 0o644)
}

fn archive(made: &Made, folder: &Path, file: &Path, epoch: Epoch) -> Result<(), String> {
    let tree = Tree::new(folder.to_owned())?;
    write(made, &tree)?;
    // Operators put the keys of their cluster into it.
    tree.put("agent.json", snippet("agent.json")?, 0o640)?;
    tree.put("hardening.conf", snippet("hardening.conf")?, 0o644)?;
    package::put_examples(&tree, "")?;
    tree.put("hold-address", snippet("hold-address")?, 0o755)?;
    tree.put("villein.init", snippet("villein.init")?, 0o755)?;
    tree.put("third-party.txt", &made.licences, 0o644)?;
    for (name, text) in &made.documents {
        tree.put(name, text, 0o644)?;
    }
    tree.settle(epoch)?;
    let above = folder.parent().expect("it lies in a folder");
    let name = folder.file_name().expect("it has a name");
    let packed = above.join("packed.tar");
    let mut tar = Command::new("tar");
    tar.args(["--create", "--format=gnu", "--sort=name", "--owner=root:0", "--group=root:0"]);
    tools::output(tar.arg("--file").arg(&packed).arg("--directory").arg(above).arg(name))?;
    tools::output(Command::new("gzip").args(["-9", "--no-name", "--force"]).arg(&packed))?;
    fs::rename(above.join("packed.tar.gz"), file).map_err(|error| format!("{}: {error}", file.display()))
}

/// Tries what was made, as far as that is possible without installing it.
fn check(dist: &Tree, target: &Path) -> Result<(), String> {
    let program = dist.path().join("villein");
    let said = tools::output(Command::new(&program).arg("version"))?;
    if said.lines().next() != Some(env!("CARGO_PKG_VERSION")) {
        return Err(format!("the program says that it is {said:?}"));
    }
    tools::output(Command::new(&program).args(["agent", "-help"]))?;
    let room = Tree::new(target.join("dist-work"))?;
    let configuration = "agent.json";
    room.put(configuration, snippet(configuration)?, 0o644)?;
    tools::output(
        Command::new(&program).args(["validate", "-elsewhere"]).arg(room.path().join(configuration)),
    )?;

    // The units are checked with the program where it is now, because nothing is installed.
    let here = |text: String| text.replace("/usr/bin/villein", &program.to_string_lossy());
    room.put("villein-drain.service", here(snippet("villein-drain.service")?), 0o644)?;
    room.put("villein.service", here(snippet("villein.service")?), 0o644)?;
    verify(&room)?;
    room.put("villein.service.d/hardening.conf", here(snippet("hardening.conf")?), 0o644)?;
    verify(&room)
}

/// Has systemd read the units, if it is there. Mistakes that it ignores are mistakes.
fn verify(room: &Tree) -> Result<(), String> {
    let mut analyze = Command::new("systemd-analyze");
    analyze.args(["verify", "--man=no"]);
    analyze.args(["villein.service", "villein-drain.service"].map(|unit| room.path().join(unit)));
    match tools::both_outputs(&mut analyze) {
        Err(why) if why.contains("is not there") => println!("SKIPPED: the unit is not verified: {why}"),
        Err(why) => return Err(why),
        // It may also have something to say about other units of this host.
        Ok((_, said)) => {
            let ours: Vec<&str> = said.lines().filter(|line| line.contains("villein")).collect();
            if !ours.is_empty() {
                return Err(ours.join("\n"));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::PathBuf;

    fn made() -> Made {
        let text = |name: &str| (name.to_owned(), name.to_owned());
        Made {
            version: "1.2.3",
            program: b"program".to_vec(),
            completions: ["villein.bash", "_villein", "villein.fish"].map(|name| (name, name.to_owned())),
            pages: vec![text("villein.1"), text("villein-agent.1")],
            unit: "[Service]\n".to_owned(),
            licences: "texts\n".to_owned(),
            documents: documents().expect("they are there"),
        }
    }

    fn room(name: &str) -> Tree {
        let folder = format!("villein-dist-{}-{name}", std::process::id());
        Tree::new(std::env::temp_dir().join(folder)).expect("there is room")
    }

    /// Packs twice, and gives the second of two equal results.
    fn packed(name: &str, pack: impl Fn(&Path, &Path) -> Result<(), String>) -> (Tree, PathBuf) {
        let room = room(name);
        let files = ["first", "second"].map(|time| {
            let file = room.path().join(format!("{time}.packed"));
            // The folder has the same name each time, because it stands in the archive.
            pack(&room.path().join(time).join("content"), &file).expect("it can be packed");
            file
        });
        let [first, second] = [0, 1].map(|at| fs::read(&files[at]).expect("it was packed"));
        assert!(first == second && !first.is_empty(), "{name}: two runs differ");
        let [_, file] = files;
        (room, file)
    }

    /// Every link of the documents in `folder` leads to a file that is there.
    fn follow_links(folder: &Path) {
        let tree =
            tools::output(Command::new("find").arg(folder).args(["-name", "*.md"])).expect("it is there");
        let mut links = 0;
        for path in tree.lines().map(Path::new) {
            let text = fs::read_to_string(path).expect("it is text");
            let targets = text.split("](").skip(1).filter_map(|rest| rest.split([')', '#']).next());
            for target in targets.filter(|target| !target.is_empty() && !target.contains("://")) {
                let there = path.parent().expect("it lies in a folder").join(target);
                assert!(there.exists(), "{} leads to {target}", path.display());
                links += 1;
            }
        }
        assert!(links > 5, "only {links} links were found");
    }

    #[test]
    fn the_archive_holds_everything_and_is_the_same_each_time() {
        let epoch = Epoch(1_000_000_000);
        let (room, file) = packed("archive", |folder, file| archive(&made(), folder, file, epoch));
        let mut list = Command::new("tar");
        list.args(["--list", "--verbose", "--numeric-owner", "--full-time", "--file"]).arg(file);
        let list = tools::output(&mut list).expect("tar reads what it wrote");
        for name in [
            "villein",
            "agent.json",
            "hold-address",
            "examples/duties/address.json",
            "man/villein-agent.1",
            "completions/_villein",
            "docs/compatibility.md",
        ] {
            assert!(list.lines().any(|line| line.ends_with(&format!(" content/{name}"))), "{name}: {list}");
        }
        assert!(
            list.lines().any(|line| line.starts_with("-rw-r-----") && line.ends_with("/agent.json")),
            "{list}"
        );
        follow_links(&room.path().join("second/content"));
        let is_settled = |line: &str| line.contains(" 0/0 ") && line.contains(" 2001-09-09 01:46:40 ");
        assert!(list.lines().all(is_settled), "{list}");
        fs::remove_dir_all(room.path()).expect("it is ours");
    }

    #[test]
    fn the_package_holds_everything_and_is_the_same_each_time() {
        if tools::output(Command::new("dpkg-deb").arg("--version")).is_err() {
            assert!(std::env::var_os("VILLEIN_REQUIRE_INTEROP").is_none(), "dpkg-deb is not there");
            eprintln!("SKIPPED: dpkg-deb is not there");
            return;
        }
        let epoch = Epoch(1_000_000_000);
        let (room, file) = packed("package", |folder, file| package::build(&made(), folder, file, epoch));
        let list =
            tools::output(Command::new("dpkg-deb").arg("--contents").arg(&file)).expect("dpkg-deb reads it");
        let modes = [
            ("-rwxr-xr-x", "usr/bin/villein"),
            ("-rw-r-----", "etc/villein/agent.json"),
            ("-rw-r--r--", "usr/lib/systemd/system/villein.service"),
            ("-rw-r--r--", "usr/lib/systemd/system/villein-drain.service"),
            ("-rwxr-xr-x", "usr/lib/villein/hold-address"),
            ("-rwxr-xr-x", "etc/init.d/villein"),
            ("-rw-r--r--", "usr/share/villein/examples/hosts.json"),
            ("-rw-r--r--", "usr/share/doc/villein/examples/hosts.json"),
            ("-rw-r--r--", "usr/share/bash-completion/completions/villein"),
            ("-rw-r--r--", "usr/share/zsh/vendor-completions/_villein"),
            ("-rw-r--r--", "usr/share/fish/vendor_completions.d/villein.fish"),
            ("-rw-r--r--", "usr/share/man/man1/villein-agent.1.gz"),
            ("-rw-r--r--", "usr/share/doc/villein/copyright"),
        ];
        for (mode, path) in modes {
            let is_it = |line: &str| {
                line.starts_with(&format!("{mode} root/root ")) && line.ends_with(&format!(" ./{path}"))
            };
            assert!(list.lines().any(is_it), "{path}: {list}");
        }
        follow_links(&room.path().join("second/content/usr/share/doc/villein"));
        let fields =
            tools::output(Command::new("dpkg-deb").arg("--field").arg(&file)).expect("dpkg-deb reads it");
        assert!(
            fields.contains("\nVersion: 1.2.3\n") && fields.contains("\nArchitecture: amd64\n"),
            "{fields}"
        );
        assert!(["VERSION", "MAINTAINER", "SIZE"].iter().all(|word| !fields.contains(word)), "{fields}");
        fs::remove_dir_all(room.path()).expect("it is ours");
    }

    #[test]
    fn the_default_configuration_is_where_the_unit_looks_and_keeps_its_cluster() {
        let unit = snippet("villein.service").expect("it is there");
        assert!(unit.contains("\nExecStart=/usr/bin/villein agent -config-dir=/etc/villein\n"));
        assert!(unit.contains("\nStateDirectory=villein\n"));
        let configuration = snippet("agent.json").expect("it is there");
        let configuration: serde_json::Value = serde_json::from_str(&configuration).expect("it is JSON");
        assert_eq!(configuration["snapshot_path"], "/var/lib/villein/snapshot");
        // A stop is a leave, after which the agent would stay away.
        assert_eq!(configuration["rejoin_after_leave"], true);
    }
}
