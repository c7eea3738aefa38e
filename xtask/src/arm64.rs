//! `cargo xtask arm64`: cross-builds the Debian package, and checks the demo's cluster with its binary under qemu-user.
//!
//! The agent executes itself to start guards and replicas, and qemu leaves `execve` to the kernel. So the task runs in a
//! user namespace in which the kernel passes arm64 programs to qemu. The packager runs that way too, which saves
//! compiling everything for a second architecture. Invariant: the machine's own `binfmt_misc` rules do not change.

use crate::{cargo, demo, dist};
use std::os::unix::fs::PermissionsExt;
use std::path::{self, Path};
use std::process::Command;
use std::{env, fs};

/// The argument with which this task calls itself inside the namespace.
pub(crate) const IN_NAMESPACE: &str = "--in-namespace";

const TARGET: &str = "aarch64-unknown-linux-gnu";
const OBJCOPY: &str = "aarch64-linux-gnu-objcopy";

/// The oldest qemu that is known to run a guard. Release 7 refuses `PR_SET_CHILD_SUBREAPER`.
const QEMU_MAJOR: u32 = 10;

/// Where Debian installs the C library for arm64.
const SYSROOT: &str = "/usr/aarch64-linux-gnu";
const BINFMT_MISC: &str = "/proc/sys/fs/binfmt_misc";

/// `directory` has the `cargo` and `rustc` to build with. Without it, those that have built this task are used.
pub(crate) fn run(directory: Option<&str>) -> Result<(), String> {
    dist::require(&[
        (&qemu(), "qemu-user"),
        (OBJCOPY, "binutils-aarch64-linux-gnu"),
        ("unshare", "util-linux"),
    ])?;
    if !Path::new(SYSROOT).join("lib/libc.so.6").exists() {
        return Err(format!("{SYSROOT} has no C library: install the package libc6-arm64-cross"));
    }
    let this = env::current_exe().map_err(|error| format!("cannot find the path of xtask: {error}"))?;
    let mut command = Command::new("unshare");
    command.args(["--user", "--map-root-user", "--mount"]).arg(this).args(["arm64", IN_NAMESPACE]);
    command.env("CARGO_TARGET_DIR", crate::target_dir().join("arm64")).env("OBJCOPY", OBJCOPY);
    if let Some(directory) = directory {
        let toolchain = path::absolute(directory).ok().filter(|path| path.join("rustc").exists());
        let toolchain =
            toolchain.ok_or_else(|| format!("{directory} has no rustc: name a toolchain's bin"))?;
        cargo::select_toolchain(&mut command, &toolchain)?;
    }
    if cargo::succeeds(&mut command) { Ok(()) } else { Err("the check for arm64 failed".to_owned()) }
}

/// The part of the task that [`run`] starts in the namespace.
pub(crate) fn run_in_namespace() -> Result<(), String> {
    let target_dir = crate::target_dir();
    register_qemu(&target_dir)?;
    require_standard_library()?;
    dist::deb_for("aarch64")?;
    let package = target_dir.join(format!("dist/villein_{}_arm64.deb", env!("CARGO_PKG_VERSION")));
    let unpacked = target_dir.join("unpacked");
    if !cargo::succeeds(Command::new("dpkg-deb").arg("--extract").args([&package, &unpacked])) {
        return Err(format!("cannot unpack {}", package.display()));
    }
    // An older qemu runs the packager, so it is refused only now.
    require_recent_qemu()?;
    demo::check(&unpacked.join("usr/bin/villein"))?;
    println!("\nThe binary of {} has passed under qemu-user.", package.display());
    Ok(())
}

/// The emulator: a name in `PATH`, or an absolute path.
fn qemu() -> String {
    env::var("VILLEIN_QEMU").unwrap_or_else(|_| "qemu-aarch64".to_owned())
}

fn require_recent_qemu() -> Result<(), String> {
    let output = Command::new(qemu()).arg("--version").output();
    let output = output.map_err(|error| format!("cannot run {}: {error}", qemu()))?;
    if major_version(&String::from_utf8_lossy(&output.stdout)) >= Some(QEMU_MAJOR) {
        return Ok(());
    }
    Err(format!(
        "the package is built, but its check needs qemu {QEMU_MAJOR} or newer: set VILLEIN_QEMU to its path"
    ))
}

fn major_version(banner: &str) -> Option<u32> {
    banner.split_once(" version ")?.1.split('.').next()?.parse().ok()
}

fn require_standard_library() -> Result<(), String> {
    let output = Command::new("rustc").args(["--print=target-libdir", "--target", TARGET]).output();
    let output = output.map_err(|error| format!("cannot run rustc: {error}"))?;
    if Path::new(String::from_utf8_lossy(&output.stdout).trim_end()).exists() {
        return Ok(());
    }
    Err(format!(
        "Rust lacks the target: run `rustup target add {TARGET}`, or name the directory of another rustc"
    ))
}

/// Has the kernel run arm64 programs with qemu, in this user namespace.
fn register_qemu(dir: &Path) -> Result<(), String> {
    if !fs::read_to_string("/proc/self/uid_map").is_ok_and(|map| maps_one_user(&map)) {
        return Err(format!("{IN_NAMESPACE} is internal: run `cargo xtask arm64`"));
    }
    if !cargo::succeeds(Command::new("mount").args(["-t", "binfmt_misc", "none", BINFMT_MISC])) {
        return Err("cannot mount binfmt_misc in a user namespace, which needs Linux 6.7 or newer".to_owned());
    }

    // With qemu's `-L`, opening `/` would open the sysroot, and the agent resolves each path from there.
    let layers = format!("lowerdir=/lib:{SYSROOT}/lib");
    if !cargo::succeeds(Command::new("mount").args(["-t", "overlay", "-o", &layers, "none", "/lib"])) {
        return Err(format!("cannot add {SYSROOT}/lib to /lib in a user namespace, which needs overlayfs"));
    }

    let qemu = demo::quoted(Path::new(&qemu()));
    // A rule cannot pass options.
    let script = format!("#!/bin/sh\npath=$1 name=$2\nshift 2\nexec {qemu} -0 \"$name\" \"$path\" \"$@\"\n");
    let interpreter = dir.join("emulate");
    fs::create_dir_all(dir)
        .and_then(|()| fs::write(&interpreter, script))
        .and_then(|()| fs::set_permissions(&interpreter, fs::Permissions::from_mode(0o755)))
        .map_err(|error| format!("{}: {error}", interpreter.display()))?;
    // Matches the machine (183) and version (1) at offset 18 of an ELF header. The flag P also passes argv[0].
    let rule = format!(r":arm64:M:18:\xb7\x00\x01\x00\x00\x00::{}:P", interpreter.display());
    fs::write(Path::new(BINFMT_MISC).join("register"), rule)
        .map_err(|error| format!("cannot register {}: {error}", interpreter.display()))
}

/// Whether a `uid_map` is like that of `unshare --map-root-user`. That of a machine or a container has a range of users.
fn maps_one_user(map: &str) -> bool {
    map.split_whitespace().skip(2).eq(["1"])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn qemu_version_is_read_from_banner() {
        assert_eq!(major_version("qemu-aarch64 version 7.2.22 (Debian 1:7.2+dfsg-7)"), Some(7));
        assert_eq!(major_version("qemu-execve-aarch64 version 10.2.2"), Some(10));
        assert_eq!(major_version("usage: qemu"), None);
    }

    #[test]
    fn uid_map_of_machine_or_container_is_refused() {
        assert!(maps_one_user("         0       1000          1\n"));
        assert!(!maps_one_user("         0          0 4294967295\n"));
        assert!(!maps_one_user("0 1000 1\n1 100000 65536\n"));
    }
}
