//! The supported architectures, and what Rust, Debian, ELF and glibc call each of them.
//!
//! Invariant: the packager has the architecture of the binary, so it can run and check it. A cross-build emulates both.

use std::path::PathBuf;

/// A processor architecture under Linux with glibc.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Platform {
    /// The name used by Rust, RPM and `uname -m`.
    pub(crate) arch: &'static str,
    /// The name used by dpkg.
    pub(crate) debian: &'static str,
    /// The dynamic loader, relative to the root directory.
    pub(crate) loader: &'static str,
}

/// 64-bit x86.
pub const X86_64: Platform =
    Platform { arch: "x86_64", debian: "amd64", loader: "lib64/ld-linux-x86-64.so.2" };
/// 64-bit Arm.
pub const AARCH64: Platform =
    Platform { arch: "aarch64", debian: "arm64", loader: "lib/ld-linux-aarch64.so.1" };

impl Platform {
    /// The platform of this machine.
    ///
    /// # Errors
    /// The architecture is not supported.
    pub fn host() -> Result<Platform, String> {
        Platform::named(std::env::consts::ARCH)
    }

    fn named(arch: &str) -> Result<Platform, String> {
        let found = [X86_64, AARCH64].into_iter().find(|platform| platform.arch == arch);
        found.ok_or_else(|| format!("packages can be built for x86_64 or aarch64, not for {arch}"))
    }

    pub(crate) fn triple(self) -> String {
        format!("{}-unknown-linux-gnu", self.arch)
    }

    /// The path of a file that xtask has compiled for this platform.
    pub(crate) fn compiled(self, name: &str) -> PathBuf {
        crate::target().join(self.triple()).join("packaged").join(name)
    }

    /// Debian's directory of shared libraries, relative to the root directory.
    pub(crate) fn library_dir(self) -> String {
        format!("lib/{}-linux-gnu", self.arch)
    }

    pub(crate) fn package_name(self, version: &str) -> String {
        format!("villein_{version}_{}.deb", self.debian)
    }

    /// The name of the archive without `.tar.gz`, which is also its top-level directory.
    pub(crate) fn archive_name(self, version: &str) -> String {
        format!("villein-{version}-{}-linux", self.arch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_architecture_has_its_names() {
        let names = |arch| {
            let platform = Platform::named(arch).expect("the architecture is supported");
            [
                platform.triple(),
                platform.package_name("1.2"),
                platform.archive_name("1.2"),
                platform.library_dir(),
            ]
        };
        assert_eq!(
            names("x86_64"),
            [
                "x86_64-unknown-linux-gnu",
                "villein_1.2_amd64.deb",
                "villein-1.2-x86_64-linux",
                "lib/x86_64-linux-gnu"
            ]
        );
        assert_eq!(
            names("aarch64"),
            [
                "aarch64-unknown-linux-gnu",
                "villein_1.2_arm64.deb",
                "villein-1.2-aarch64-linux",
                "lib/aarch64-linux-gnu"
            ]
        );
        assert!(Platform::named("riscv64").is_err_and(|error| error.ends_with("not for riscv64")));
    }

    #[test]
    fn loader_matches_host_binaries() {
        let loader = format!("/{}\0", Platform::host().expect("the host is supported").loader);
        let binary = std::fs::read("/bin/sh").expect("there is a shell");
        assert!(binary.windows(loader.len()).any(|bytes| bytes == loader.as_bytes()), "{loader}");
    }
}
