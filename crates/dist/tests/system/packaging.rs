//! The archive, the packages and the check of the binary, with the real tools.

mod completions;

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};
use tempfile::TempDir;
use villein_dist::{
    AARCH64, Contents, Epoch, Platform, X86_64, archive, build_package, build_rpm, documents, output,
    unmet_requirement,
};

/// Whether these programs run. If not, it prints that the test is skipped, or fails if `VILLEIN_REQUIRE_INTEROP` is set.
fn are_installed(programs: &[&str]) -> bool {
    let is_missing = |program: &&&str| output(Command::new(program).arg("--version")).is_err();
    let Some(missing) = programs.iter().find(is_missing) else { return true };
    assert!(env::var_os("VILLEIN_REQUIRE_INTEROP").is_none(), "{missing} is not installed");
    // The test runner would hide the output of `eprintln!`.
    let _ = writeln!(io::stderr(), "SKIPPED: {missing} is not installed");
    false
}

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
        is_quick: false,
    }
}

/// Packs twice, asserts that the results are equal, and returns the second.
fn packed(name: &str, pack: impl Fn(&Path, &Path) -> Result<(), String>) -> (TempDir, PathBuf) {
    let scratch = tempfile::tempdir().expect("the temporary directory can be made");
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
    let tree = output(Command::new("find").arg(dir).args(["-name", "*.md"])).expect("it is there");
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
fn archive_is_complete_and_reproducible() {
    if !are_installed(&["tar", "gzip", "find"]) {
        return;
    }
    let epoch = Epoch(1_000_000_000);
    let (scratch, file) = packed("archive", |dir, file| archive(&contents(X86_64), dir, file, epoch));
    let mut list = Command::new("tar");
    list.args(["--list", "--verbose", "--numeric-owner", "--full-time", "--file"]).arg(file);
    let list = output(&mut list).expect("tar reads what it wrote");
    for name in [
        "villein",
        "agent.json",
        "hold-address",
        "cloud-address",
        "cloud-providers/hetzner.sh",
        "villein.logrotate",
        "firewalld.xml",
        "ufw.ini",
        "examples/duties/address.json",
        "examples/duties/gateway.json",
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
    assert!(!list.contains("docs/spec/"), "{list}");
    follow_links(&scratch.path().join("second/content"));
    let is_settled = |line: &str| line.contains(" 0/0 ") && line.contains(" 2001-09-09 01:46:40 ");
    assert!(list.lines().all(is_settled), "{list}");
}

#[test]
fn deb_is_complete_and_reproducible() {
    if !are_installed(&["dpkg-deb", "gzip", "find"]) {
        return;
    }
    let epoch = Epoch(1_000_000_000);
    let (scratch, file) = packed("package", |dir, file| build_package(&contents(X86_64), dir, file, epoch));
    let list = output(Command::new("dpkg-deb").arg("--contents").arg(&file)).expect("dpkg-deb reads it");
    let modes = [
        ("-rwxr-xr-x", "usr/bin/villein"),
        ("-rw-r-----", "etc/villein/agent.json"),
        ("-rw-r--r--", "usr/lib/systemd/system/villein.service"),
        ("-rw-r--r--", "usr/lib/systemd/system/villein-drain.service"),
        ("-rwxr-xr-x", "usr/lib/villein/hold-address"),
        ("-rwxr-xr-x", "usr/lib/villein/cloud-address"),
        ("-rw-r--r--", "usr/lib/villein/cloud-providers/aws.sh"),
        ("-rwxr-xr-x", "etc/init.d/villein"),
        ("-rw-r--r--", "etc/logrotate.d/villein"),
        ("-rw-r--r--", "etc/ufw/applications.d/villein"),
        ("-rw-r--r--", "usr/lib/firewalld/services/villein.xml"),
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
    let fields = output(Command::new("dpkg-deb").arg("--field").arg(&file)).expect("dpkg-deb reads it");
    assert!(fields.contains("\nVersion: 1.2.3\n") && fields.contains("\nArchitecture: amd64\n"), "{fields}");
    assert!(["VERSION", "MAINTAINER", "SIZE"].iter().all(|word| !fields.contains(word)), "{fields}");

    let file = scratch.path().join("arm64.deb");
    build_package(&contents(AARCH64), &scratch.path().join("arm64"), &file, epoch).expect("it can be packed");
    let architecture = output(Command::new("dpkg-deb").arg("--field").arg(&file).arg("Architecture"));
    assert_eq!(architecture.as_deref(), Ok("arm64\n"));
}

#[test]
fn rpm_is_complete_and_reproducible() {
    if !are_installed(&["rpmbuild", "gzip"]) {
        return;
    }
    let (_scratch, file) =
        packed("rpm", |dir, file| build_rpm(&contents(AARCH64), dir, file, Epoch(1_000_000_000)));
    let format =
        "--queryformat=%{NVRA}\n[%{FILEMODES:perms} %{FILEUSERNAME} %{FILEFLAGS:fflags} %{FILENAMES}\n]";
    let list = output(Command::new("rpm").args(["-qp", format]).arg(file)).expect("rpm reads it");
    for wanted in [
        "villein-1.2.3-1.aarch64",
        "-rwxr-xr-x root  /usr/bin/villein",
        "-rw-r----- root cn /etc/villein/agent.json",
        "-rw-r--r-- root cn /etc/ufw/applications.d/villein",
        "-rw-r--r-- root  /usr/lib/firewalld/services/villein.xml",
        "-rw-r--r-- root  /usr/share/zsh/site-functions/_villein",
    ] {
        assert!(list.lines().any(|line| line == wanted), "{wanted}: {list}");
    }
}

#[test]
fn host_linked_binary_needs_more_than_glibc() {
    if !are_installed(&["readelf"]) {
        return;
    }
    let binary = env::current_exe().expect("it runs");
    let host = Platform::host().expect("the host is supported");
    assert_eq!(unmet_requirement(&binary, host, (9, 0)), Ok(Some("libgcc_s.so.1".to_owned())));
    assert!(unmet_requirement(Path::new("/etc/passwd"), host, (2, 28)).is_err());
}
