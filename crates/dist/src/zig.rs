//! The linker that knows how old hosts name things: `cargo zigbuild`, which calls zig.
//!
//! A program that this host's own linker makes needs this host's glibc, or a newer one. Zig knows which symbols each
//! release of glibc has. Both come from the Python Package Index into a folder of the build. Invariant: only the releases
//! that [`RELEASES`] names are used, whatever else is installed, because with others the program would differ.

use crate::licences::{self, Part};
use crate::tools;
use std::fs;
use std::path::Path;
use std::process::Command;

/// Packages that pip installs, one a line.
const RELEASES: &str = "zig.txt";

/// Installs both, if they are not there yet. Gives the `PATH` with which cargo finds them.
///
/// # Errors
/// Names the command that failed, and says what it said.
pub(crate) fn path(target: &Path) -> Result<String, String> {
    let folder = target.join("zig");
    let (wanted, done) = (crate::snippet(RELEASES)?, folder.join(RELEASES));
    if fs::read_to_string(&done).ok().as_ref() != Some(&wanted) {
        println!("\nzig, cargo-zigbuild: from PyPI into {}", folder.display());
        tools::output(Command::new("python3").args(["-m", "venv", "--clear"]).arg(&folder))
            .map_err(|why| format!("{why}: on Debian it needs the package python3-venv"))?;
        let mut pip = Command::new(folder.join("bin/python3"));
        pip.args(["-m", "pip", "install", "--quiet", "--requirement"]);
        tools::output(pip.arg(crate::home().join(RELEASES)))?;
        fs::write(&done, wanted).map_err(|error| format!("{}: {error}", done.display()))?;
    }
    let others = std::env::var("PATH").unwrap_or_default();
    Ok(format!("{}:{others}", folder.join("bin").display()))
}

/// Third-party code that zig links into every program.
///
/// # Errors
/// Says what Python says, or names the file that cannot be read.
pub(crate) fn added(target: &Path) -> Result<Vec<Part>, String> {
    let parts = [
        ("compiler_rt of zig", "MIT", "LICENSE"),
        ("libunwind of LLVM", "Apache-2.0 WITH LLVM-exception", "lib/libunwind/LICENSE.TXT"),
        // The usual program has only its start-up code, which is free to link.
        (
            "GNU C Library (all of it in villein-static, else its start-up code)",
            "LGPL-2.1-or-later",
            "lib/libc/glibc/LICENSES",
        ),
    ];
    let script = "import pathlib, ziglang; print(pathlib.Path(ziglang.__file__).parent)";
    let folder = tools::output(Command::new(target.join("zig/bin/python3")).args(["-c", script]))?;
    let folder = Path::new(folder.trim_end());
    let part = |(name, licence, file): (&str, &str, &str)| {
        let texts = vec![licences::read(&folder.join(file))?];
        Ok(Part { name: name.to_owned(), licence: licence.to_owned(), texts })
    };
    parts.into_iter().map(part).collect()
}
