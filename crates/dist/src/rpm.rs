//! The RPM: the files of the Debian package, packed by `rpmbuild` from `villein.spec`.

use crate::distribution::Contents;
use crate::tools::{self, Epoch, Tree};
use crate::{package, snippet};
use std::fs;
use std::path::Path;
use std::process::Command;

/// Stages the contents in `dir`, and packs them as `file`.
pub fn build(contents: &Contents, dir: &Path, file: &Path, epoch: Epoch) -> Result<(), String> {
    let (top, files) = (Tree::new(dir.to_owned())?, Tree::new(dir.join("SOURCES"))?);
    package::fill(contents, &files, "site-functions")?;
    files.settle(epoch)?;
    let control = snippet("debian/control")?;
    let about = control.split_once("Description: ").and_then(|(_, about)| about.split_once('\n'));
    let (summary, description) = about.ok_or("debian/control has no description")?;
    let description = description.replace("\n .\n", "\n\n").replace("\n ", "\n");
    let spec = snippet("villein.spec")?.replace("@VERSION@", contents.version).replace("@SUMMARY@", summary);
    let spec = spec.replace("@GZIP_LEVEL@", if contents.is_quick { "1" } else { "6" });
    top.put("villein.spec", spec.replace("@DESCRIPTION@", description.trim()), 0o644)?;

    let mut rpmbuild = Command::new("rpmbuild");
    rpmbuild.args(["-bb", "--quiet", "--nodeps", "--target", contents.platform.arch]);
    rpmbuild.arg(format!("--define=_topdir {}", dir.display())).arg("--define=_rpmfilename villein.rpm");
    tools::output(rpmbuild.arg(dir.join("villein.spec")).env("SOURCE_DATE_EPOCH", epoch.0.to_string()))?;
    fs::rename(dir.join("RPMS/villein.rpm"), file).map_err(|error| format!("{}: {error}", file.display()))
}
