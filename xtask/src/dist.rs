//! `cargo xtask deb`, `dist` and `image`: compiles the release binaries, then runs the packager (`crates/dist`).
//!
//! The binary is linked with zig, which knows the symbols of every glibc release. The host's own linker would make it
//! depend on the host's glibc or a newer one. Invariant: the packager is built with the same target, profile and flags
//! as the binary, so the crates that they share are compiled once.

use crate::cargo;
use std::env::consts::{ARCH, OS};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The profile with link-time optimisation. The packager looks for the binaries in its directory too.
const PROFILE: &str = "packaged";

/// The glibc release to link against. The packager checks that the result needs nothing newer.
const GLIBC: &str = "2.28";

/// Pins zig and cargo-zigbuild, because other versions would produce a different binary.
const REQUIREMENTS: &str = "crates/dist/zig.txt";

/// [`PROFILE`] leaves LLVM bitcode in the libraries, so the packager needs link-time code generation too. It
/// runs for only a moment, and without optimisation that step takes seconds instead of minutes.
const PACKAGER_FLAGS: [&str; 2] = ["-Copt-level=0", "-Clto=thin"];

/// The command line is optimised for size. Link-time optimisation at that level would leave the agent's loops unvectorised.
const LINK_FOR_SPEED: &str = "-Copt-level=3";

/// The host's linker makes the static binary, because zig has no static glibc.
const STATIC: [&str; 2] = ["-Ctarget-feature=+crt-static", "-Clinker=cc"];

/// The programs that a build needs, each with its Debian package.
const TOOLS: [(&str, &str); 3] = [("dpkg-deb", "dpkg"), ("objcopy", "binutils"), ("git", "git")];

/// Builds the Debian package.
pub(crate) fn deb() -> Result<(), String> {
    deb_for(ARCH)
}

/// Builds the Debian package for an architecture whose programs this process can run, if only in an emulator.
pub(crate) fn deb_for(arch: &str) -> Result<(), String> {
    let build = Build::new(arch)?;
    require(&TOOLS)?;
    build.install_zig()?;
    build.compile_binary_and_packager()?;
    build.package(&["deb"])
}

/// Builds every release artefact.
pub(crate) fn dist() -> Result<(), String> {
    let build = Build::new(ARCH)?;
    require(&TOOLS)?;
    build.install_zig()?;
    build.compile_static_binary()?;
    build.compile_binary_and_packager()?;
    build.package(&["dist"])
}

/// Builds the same artefacts from the libraries of the tests, so that only the links are new work.
pub(crate) fn quick() -> Result<(), String> {
    let build = Build::new(ARCH)?;
    require(&TOOLS)?;
    build.install_zig()?;

    let packager = cargo::build_binary("villein-dist", &[cargo::OPTIMISED, cargo::AS_IN_TESTS])?;
    build.adopt(&packager, "villein-dist")?;
    build.link_test_libraries(&STATIC, "villein-static")?;
    let linker = format!("-Clinker={}", crate::root().join("crates/dist/zig-cc").display());
    build.link_test_libraries(&[&linker, "-Cstrip=none"], "villein")?;

    build.package(&["dist", "--quick"])?;
    println!(
        "\nThese binaries are fit only for tests. To ship Villein, run `cargo xtask dist` without --quick."
    );
    Ok(())
}

/// Builds the container image from the results of [`dist`], and compiles nothing.
pub(crate) fn image(tags: &[&str]) -> Result<(), String> {
    let build = Build::new(ARCH)?;
    if !build.output("villein-dist").exists() {
        return Err("there is no release build: run `cargo xtask dist` first".to_owned());
    }
    build.package(&[&["image"], tags].concat())
}

/// The binary that [`dist`] makes.
pub(crate) fn binary() -> PathBuf {
    crate::target_dir().join("dist/villein")
}

/// The target triple for a machine, given Rust's names of its system and architecture.
fn triple(os: &str, arch: &str) -> Result<String, String> {
    match (os, arch) {
        ("linux", "x86_64" | "aarch64") => Ok(format!("{arch}-unknown-linux-gnu")),
        _ => Err(format!("packages can be built on Linux for x86_64 or aarch64, not on {os} for {arch}")),
    }
}

struct Build {
    target_dir: PathBuf,
    triple: String,
}

impl Build {
    fn new(arch: &str) -> Result<Build, String> {
        Ok(Build { target_dir: crate::target_dir(), triple: triple(OS, arch)? })
    }

    fn output(&self, name: &str) -> PathBuf {
        self.target_dir.join(&self.triple).join(PROFILE).join(name)
    }

    /// Installs zig and cargo-zigbuild into a Python virtual environment, unless the pinned versions are there.
    fn install_zig(&self) -> Result<(), String> {
        let requirements = crate::root().join(REQUIREMENTS);
        let wanted = fs::read(&requirements).map_err(|error| format!("{REQUIREMENTS}: {error}"))?;
        let venv = self.target_dir.join("zig");
        let installed = venv.join("zig.txt");
        if fs::read(&installed).is_ok_and(|installed| installed == wanted) {
            return Ok(());
        }
        eprintln!("Installing zig and cargo-zigbuild from PyPI into {}", venv.display());
        run(Command::new("python3").args(["-m", "venv", "--clear"]).arg(&venv))
            .map_err(|error| format!("{error}: on Debian, install the package python3-venv"))?;
        let mut pip = Command::new(venv.join("bin/python3"));
        pip.args(["-m", "pip", "install", "--quiet", "--no-compile", "--disable-pip-version-check"]);
        run(pip.arg("--requirement").arg(requirements))?;
        fs::write(&installed, wanted).map_err(|error| format!("{}: {error}", installed.display()))
    }

    /// Whether the libraries have the bitcode for link-time optimisation. Without it, rustc refuses `-Clto`.
    fn has_bitcode() -> bool {
        let lto = std::env::var("CARGO_PROFILE_PACKAGED_LTO");
        !matches!(lto.as_deref(), Ok("off" | "false"))
    }

    fn compile_binary_and_packager(&self) -> Result<(), String> {
        let order = format!("-Clink-arg=-T{}", crate::order::write_script()?.display());
        let optimised = [LINK_FOR_SPEED, &order];
        self.compile("villein-cli", "villein", if Build::has_bitcode() { &optimised } else { &[] })?;
        self.compile("villein-dist", "villein-dist", if Build::has_bitcode() { &PACKAGER_FLAGS } else { &[] })
    }

    /// Links the same crates once more, statically. Few hosts need this binary, so it gets the quicker kind of link-time
    /// optimisation.
    fn compile_static_binary(&self) -> Result<(), String> {
        let mut flags = STATIC.to_vec();
        if Build::has_bitcode() {
            flags.extend(["-Clto=thin", LINK_FOR_SPEED]);
        }
        self.compile("villein-cli", "villein", &flags)?;
        self.adopt(&self.output("villein"), "villein-static")
    }

    /// Compiles only `main.rs` of the binary, with these flags.
    fn link_test_libraries(&self, flags: &[&str], name: &str) -> Result<(), String> {
        let mut rustc =
            cargo::command(&["rustc", cargo::OPTIMISED, "--package=villein-cli", "--bin=villein"]);
        // The tests enable this feature. Without it, `host` and the crates above it would be compiled again.
        rustc.args(["--features=villein-host/conformance", "--"]).args(flags);
        rustc
            .env("PATH", self.path_with_zig())
            .env("VILLEIN_ZIG_TARGET", format!("{ARCH}-linux-gnu.{GLIBC}"));
        run(&mut rustc)?;
        self.adopt(&cargo::binary("villein"), name)
    }

    /// Copies a binary and cargo's list of its sources to where the packager looks for `name`.
    fn adopt(&self, binary: &Path, name: &str) -> Result<(), String> {
        let copy = self.output(name);
        let replace = || {
            fs::create_dir_all(copy.parent().expect("it is below the target directory"))?;
            // An earlier file may be a hard link into cargo's cache, which must stay as it is.
            if copy.exists() {
                fs::remove_file(&copy)?;
            }
            fs::copy(binary, &copy)?;
            fs::copy(binary.with_extension("d"), copy.with_extension("d"))
        };
        replace().map(drop).map_err(|error| format!("{}: {error}", copy.display()))
    }

    fn path_with_zig(&self) -> String {
        format!("{}/zig/bin:{}", self.target_dir.display(), std::env::var("PATH").unwrap_or_default())
    }

    /// Compiles one binary. `flags` apply only to its own crate and its link, so its dependencies stay cached.
    fn compile(&self, package: &str, binary: &str, flags: &[&str]) -> Result<(), String> {
        let mut cargo = Command::new(self.target_dir.join("zig/bin/cargo-zigbuild"));
        cargo.args(["rustc", "--package", package, "--bin", binary, "--profile", PROFILE, "--locked"]);
        cargo.arg(format!("--target={}.{GLIBC}", self.triple)).arg("--").args(flags);
        cargo.env("PATH", self.path_with_zig());
        cargo.env("CARGO_ENCODED_RUSTFLAGS", rustflags());
        run(cargo.env("CARGO_TARGET_DIR", &self.target_dir).current_dir(crate::root()))
    }

    fn package(&self, arguments: &[&str]) -> Result<(), String> {
        let mut packager = Command::new(self.output("villein-dist"));
        packager.args(arguments).env("CARGO_TARGET_DIR", &self.target_dir);
        run(packager.env("CARGO_MANIFEST_DIR", crate::root().join("crates/dist")).current_dir(crate::root()))
    }
}

/// Reports a missing tool before the build, which takes minutes, and not after it.
pub(crate) fn require(tools: &[(&str, &str)]) -> Result<(), String> {
    for (tool, package) in tools {
        if Command::new(tool).arg("--version").output().is_err() {
            return Err(format!("{tool} not found: install the package {package}"));
        }
    }
    Ok(())
}

/// Flags for all crates. They keep the paths of the build machine out of the binary, which makes it reproducible.
fn rustflags() -> String {
    let mut flags = vec![format!("--remap-path-prefix={}=villein", crate::root().display())];
    let cargo_home =
        std::env::var("CARGO_HOME").or_else(|_| std::env::var("HOME").map(|home| home + "/.cargo"));
    flags.extend(cargo_home.ok().map(|home| format!("--remap-path-prefix={home}=cargo")));
    // Asked to strip debug information, zig strips the symbols too. The packager strips with objcopy instead.
    flags.push("-Cstrip=none".to_owned());
    flags.join("\x1f")
}

pub(crate) fn run(command: &mut Command) -> Result<(), String> {
    let name = command.get_program().display().to_string();
    let arguments: Vec<_> = command.get_args().map(|argument| argument.to_string_lossy()).collect();
    eprintln!("\n$ {name} {}", arguments.join(" "));
    match command.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{name} failed with {status}")),
        Err(error) => Err(format!("cannot run {name}: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn triple_matches_the_build_machine() {
        assert_eq!(triple("linux", "x86_64").as_deref(), Ok("x86_64-unknown-linux-gnu"));
        assert_eq!(triple("linux", "aarch64").as_deref(), Ok("aarch64-unknown-linux-gnu"));
        for (os, arch) in [("linux", "riscv64"), ("macos", "aarch64")] {
            let error = triple(os, arch).expect_err("the platform is not supported");
            assert!(error.ends_with(&format!("not on {os} for {arch}")), "{error}");
        }
    }
}
