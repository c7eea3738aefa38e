//! Demands of a program on the host before it can run: its libraries, and how old they may be. Also its symbols.
//!
//! `readelf` of binutils reads them; the compiler's linker comes from the same package. Invariant: a file that is no
//! program is an error, never a program that needs nothing.

use crate::tools;
use std::path::Path;
use std::process::Command;

/// Libraries of glibc itself; since its release 2.34 most of them are empty.
const GLIBC: [&str; 7] = [
    "libc.so.6",
    "libm.so.6",
    "libpthread.so.0",
    "libdl.so.2",
    "librt.so.1",
    "libutil.so.1",
    "ld-linux-x86-64.so.2",
];

/// The first library or version, such as `GLIBC_2.34`, that the program needs and a host with only this release of glibc
/// does not have.
///
/// # Errors
/// Says why the file cannot be judged.
pub(crate) fn beyond(program: &Path, glibc: (u32, u32)) -> Result<Option<String>, String> {
    let shown =
        tools::output(Command::new("readelf").args(["--wide", "--dynamic", "--version-info"]).arg(program))?;
    if !shown.contains("Shared library: [libc.so.6]") {
        return Err(format!("readelf finds no C library in {}", program.display()));
    }
    Ok(shown.lines().find_map(|line| missing(line, glibc)).map(str::to_owned))
}

/// Copies a program without its debug information. The names of its functions stay, for the backtrace of a panic.
///
/// # Errors
/// Says what binutils say, or that the names are gone.
pub(crate) fn strip(program: &Path, copy: &Path) -> Result<(), String> {
    tools::output(Command::new("objcopy").arg("--strip-debug").args([program, copy]))?;
    let sections = tools::output(Command::new("readelf").args(["--wide", "--sections"]).arg(copy))?;
    let has_names = sections.contains(".symtab");
    has_names.then_some(()).ok_or_else(|| format!("{} has no symbols: link it with them", program.display()))
}

fn missing(line: &str, (major, minor): (u32, u32)) -> Option<&str> {
    if let Some((_, library)) = line.split_once("Shared library: [") {
        return library.strip_suffix(']').filter(|library| !GLIBC.contains(library));
    }
    let version = line.split_once("  Name: ")?.1.split(' ').next()?;
    let numbers: Result<Vec<u32>, _> =
        version.strip_prefix("GLIBC_").unwrap_or_default().split('.').map(str::parse).collect();
    (!numbers.is_ok_and(|numbers| numbers[..] <= [major, minor, u32::MAX][..])).then_some(version)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_of_this_host_needs_its_glibc() {
        let program = std::env::current_exe().expect("it runs");
        // Programs of Rust that no other linker has made also need libgcc.
        assert_eq!(beyond(&program, (9, 0)), Ok(Some("libgcc_s.so.1".to_owned())));
        assert!(beyond(Path::new("/etc/passwd"), (2, 28)).is_err());
    }

    #[test]
    fn versions_are_compared_as_numbers() {
        for (version, is_there) in [
            ("GLIBC_2.2.5", true),
            ("GLIBC_2.9", true),
            ("GLIBC_2.28.1", true),
            ("GLIBC_2.29", false),
            ("GLIBC_PRIVATE", false),
            ("GCC_3.0", false),
        ] {
            let line = format!("  0x0010:   Name: {version}  Flags: none  Version: 5");
            assert_eq!(missing(&line, (2, 28)), (!is_there).then_some(version));
        }
    }
}
