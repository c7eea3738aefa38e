//! The third-party code that zig links into the binary. xtask installs zig into `target/zig`.

use crate::licences::{self, Part};
use crate::tools;
use std::path::Path;
use std::process::Command;

/// The runtime libraries that zig adds, with their licences.
///
/// # Errors
/// Python cannot find zig, or a licence file cannot be read.
pub(crate) fn added(target: &Path) -> Result<Vec<Part>, String> {
    let parts = [
        ("zig compiler_rt", "MIT", "LICENSE"),
        ("LLVM libunwind", "Apache-2.0 WITH LLVM-exception", "lib/libunwind/LICENSE.TXT"),
        // The dynamic binary contains only the start-up code, whose licence has a linking exception.
        (
            "GNU C Library (all of it in villein-static, otherwise only its start-up code)",
            "LGPL-2.1-or-later",
            "lib/libc/glibc/LICENSES",
        ),
    ];
    let script = "import pathlib, ziglang; print(pathlib.Path(ziglang.__file__).parent)";
    let dir = tools::output(Command::new(target.join("zig/bin/python3")).args(["-c", script]))?;
    let dir = Path::new(dir.trim_end());
    let part = |(name, licence, file): (&str, &str, &str)| {
        let texts = vec![licences::read(&dir.join(file))?];
        Ok(Part { name: name.to_owned(), licence: licence.to_owned(), texts })
    };
    parts.into_iter().map(part).collect()
}
