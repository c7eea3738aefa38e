//! An implementation detail of Villein: the packager behind `cargo xtask deb`, `dist` and `image`. It makes packages, man pages,
//! completions and container images.
//!
//! xtask compiles the binaries and then runs this one. The crate's directory holds the files that are shipped as they are
//! (units, default configuration, examples) and the templates (Debian's control files, the prose of the man pages).

mod completions;
mod distribution;
mod elf;
mod image;
mod licences;
mod manual;
mod package;
mod platform;
mod rpm;
mod surface;
mod tools;
mod zig;

pub use completions::all as completions;
pub use distribution::{Contents, archive, documents};
pub use elf::unmet_requirement;
pub use package::build as build_package;
pub use platform::{AARCH64, Platform, X86_64};
pub use rpm::build as build_rpm;
pub use tools::{Epoch, Tree, output};

use std::path::PathBuf;
use std::process::ExitCode;

/// Runs the command line.
pub fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let result = Platform::host().and_then(|platform| match arguments.split_first() {
        Some((command, [])) if command == "deb" => distribution::make_package(platform),
        Some((command, [])) if command == "dist" => distribution::make_all(platform, false),
        Some((command, [flag])) if command == "dist" && flag == "--quick" => {
            distribution::make_all(platform, true)
        }
        Some((command, tags)) if command == "image" => image::make(platform, tags),
        _ => Err("run this through `cargo xtask deb`, `dist` or `image`".to_owned()),
    });
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// This crate's directory. It is read at run time, because cargo does not rebuild a checkout that was moved.
fn home() -> PathBuf {
    std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into()).into()
}

/// The workspace root.
fn root() -> PathBuf {
    home().ancestors().nth(2).expect("the crate is inside the workspace").to_owned()
}

/// Cargo's target directory, as an absolute path.
fn target() -> PathBuf {
    root().join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}

/// Reads a text file from this crate's directory.
fn snippet(name: &str) -> Result<String, String> {
    let path = home().join(name);
    std::fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))
}
