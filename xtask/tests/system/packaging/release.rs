//! The checksums of a release, signed and verified with `ssh-keygen`.

use crate::support::{Release, root};
use std::fs;

/// The commands with which the manual verifies a release.
fn verification() -> String {
    let page = fs::read_to_string(root().join("docs/getting-started/install.md")).expect("it exists");
    let section = page.split("\n## ").find(|text| text.starts_with("Verify a release")).expect("it exists");
    section.lines().filter_map(|line| line.strip_prefix("$ ")).collect::<Vec<_>>().join("\n")
}

#[test]
fn signed_checksums_verify_as_documented_until_a_file_changes() {
    let release = Release::new("checksums");
    if !release.has_program("ssh-keygen") {
        return;
    }
    let verify = verification();
    release.succeeds(
        "for key in release other; do ssh-keygen -t ed25519 -N '' -f $key; done; echo a >villein.deb",
    );
    release.succeeds(r#""$XTASK" checksums . --key release"#);
    let printed = release.succeeds(&verify);
    assert!(
        printed.starts_with("Good \"villein-release\"") && printed.ends_with("villein.deb: OK\n"),
        "{printed}"
    );

    release.succeeds("echo b >villein.deb");
    release.fails(&verify, "did NOT match");
    release.succeeds("sha256sum villein.deb >SHA256SUMS");
    release.fails(&verify, "incorrect signature");
    release.succeeds(r#""$XTASK" checksums . --key other"#);
    assert!(!release.shell(&verify).status.success());

    assert!(release.succeeds(r#""$XTASK" checksums ."#).contains("is not signed"));
    assert_eq!(release.succeeds("ls SHA*"), "SHA256SUMS\n");
}

#[test]
fn key_that_cannot_sign_leaves_no_checksums() {
    let release = Release::new("bad-key");
    if !release.has_program("ssh-keygen") {
        return;
    }
    release.succeeds("ssh-keygen -t ed25519 -N '' -f key; rm key; echo a >villein.deb");
    release.fails(r#""$XTASK" checksums . --key absent"#, "--key needs");
    release.fails(r#""$XTASK" checksums . --key key.pub"#, "ssh-keygen failed");
    assert_eq!(release.succeeds("ls"), "key.pub\nvillein.deb\n");
}
