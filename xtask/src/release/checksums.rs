//! Writes the checksums of a release, and signs them with `ssh-keygen -Y`.
//!
//! Invariant: a signature never lies beside other checksums than those that it covers.

use super::at;
use crate::dist;
use std::fs;
use std::path::Path;
use std::process::Command;

const SUMS: &str = "SHA256SUMS";
/// The checksums until they are signed.
const DRAFT: &str = "SHA256SUMS-draft";
/// Keeps a signature that the same key has made for another purpose from passing for that of a release.
const NAMESPACE: &str = "villein-release";

/// Checks that the file holds a key, and prints its fingerprint. That needs no passphrase.
pub(super) fn check_key(key: &Path) -> Result<(), String> {
    dist::run(Command::new("ssh-keygen").arg("-lf").arg(key)).map_err(|error| {
        format!("{error}: --key needs OpenSSH, and a private key or the .pub file of a key in ssh-agent")
    })
}

/// Writes `SHA256SUMS` for the files `villein*` in `dir`, and with a key also `SHA256SUMS.sig`.
pub(crate) fn write(dir: &Path, key: Option<&Path>) -> Result<(), String> {
    fs::read_dir(dir).map_err(at(dir))?;
    if let Some(key) = key {
        check_key(key)?;
    }

    // ssh-keygen would ask before it replaces the signature of an interrupted run.
    remove_with_signature(&dir.join(DRAFT))?;
    let result = replace(dir, key);
    result.and(remove_with_signature(&dir.join(DRAFT)))
}

fn replace(dir: &Path, key: Option<&Path>) -> Result<(), String> {
    let draft = dir.join(DRAFT);
    let script = format!("sha256sum villein* >{DRAFT} && cat {DRAFT}");
    dist::run(Command::new("sh").args(["-c", &script]).env("LC_ALL", "C").current_dir(dir))?;
    if let Some(key) = key {
        dist::run(
            Command::new("ssh-keygen").args(["-Y", "sign", "-n", NAMESPACE, "-f"]).arg(key).arg(&draft),
        )?;
    }

    let sums = dir.join(SUMS);
    remove_with_signature(&sums)?;
    if key.is_some() {
        fs::rename(draft.with_extension("sig"), sums.with_extension("sig")).map_err(at(dir))?;
    } else {
        println!(
            "\n{SUMS} is not signed. To sign it, run `cargo xtask checksums {} --key PATH`.",
            dir.display()
        );
    }
    fs::rename(&draft, &sums).map_err(at(&sums))
}

fn remove_with_signature(sums: &Path) -> Result<(), String> {
    for file in [sums.to_owned(), sums.with_extension("sig")] {
        if file.exists() {
            fs::remove_file(&file).map_err(at(&file))?;
        }
    }
    Ok(())
}
