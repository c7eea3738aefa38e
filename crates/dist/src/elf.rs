//! Inspects and strips ELF binaries with binutils: which libraries and symbol versions they require.
//!
//! Invariant: a file that is not a dynamically linked binary is an error, never a binary without requirements.

use crate::platform::Platform;
use crate::tools;
use std::path::Path;
use std::process::Command;

/// The libraries that belong to glibc, apart from the loader. Most of them have been empty since glibc 2.34.
const GLIBC: [&str; 6] =
    ["libc.so.6", "libm.so.6", "libpthread.so.0", "libdl.so.2", "librt.so.1", "libutil.so.1"];

/// The first library or symbol version, such as `GLIBC_2.34`, that `binary` needs and this release of glibc lacks.
///
/// # Errors
/// The file is not a binary that is dynamically linked against glibc.
pub fn unmet_requirement(
    binary: &Path,
    platform: Platform,
    glibc: (u32, u32),
) -> Result<Option<String>, String> {
    let listing =
        tools::output(Command::new("readelf").args(["--wide", "--dynamic", "--version-info"]).arg(binary))?;
    if !listing.contains("Shared library: [libc.so.6]") {
        return Err(format!("{} is not dynamically linked against glibc", binary.display()));
    }
    Ok(listing.lines().find_map(|line| missing(line, platform, glibc)).map(str::to_owned))
}

/// The binary without its debug information. Function names stay, for the backtrace of a panic.
///
/// # Errors
/// binutils fail, or the binary has no symbols.
pub(crate) fn stripped(binary: &Path) -> Result<Vec<u8>, String> {
    let copy = binary.with_extension("stripped");
    // Unlike readelf, objcopy handles only the architecture that it was built for.
    let objcopy = std::env::var_os("OBJCOPY").unwrap_or_else(|| "objcopy".into());
    tools::output(Command::new(objcopy).arg("--strip-debug").args([binary, &copy]))?;
    let sections = tools::output(Command::new("readelf").args(["--wide", "--sections"]).arg(&copy))?;
    if !sections.contains(".symtab") {
        return Err(format!("{} was linked without symbols", binary.display()));
    }
    tools::read(&copy)
}

fn missing(line: &str, platform: Platform, (major, minor): (u32, u32)) -> Option<&str> {
    if let Some((_, library)) = line.split_once("Shared library: [") {
        let is_glibc =
            |library: &str| GLIBC.contains(&library) || Path::new(platform.loader).ends_with(library);
        return library.strip_suffix(']').filter(|library| !is_glibc(library));
    }
    let version = line.split_once("  Name: ")?.1.split(' ').next()?;
    let numbers: Result<Vec<u32>, _> =
        version.strip_prefix("GLIBC_").unwrap_or_default().split('.').map(str::parse).collect();
    (!numbers.is_ok_and(|numbers| numbers[..] <= [major, minor, u32::MAX][..])).then_some(version)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::platform::{AARCH64, X86_64};

    #[test]
    fn only_platform_loader_counts_as_glibc() {
        let line = " 0x0000000000000001 (NEEDED)  Shared library: [ld-linux-aarch64.so.1]";
        assert_eq!(missing(line, AARCH64, (2, 28)), None);
        assert_eq!(missing(line, X86_64, (2, 28)), Some("ld-linux-aarch64.so.1"));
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
            assert_eq!(missing(&line, X86_64, (2, 28)), (!is_there).then_some(version));
        }
    }
}
