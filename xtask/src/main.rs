//! Development tasks: `cargo xtask <command>`.

mod ci;
mod citations;
mod demo;
mod features;
mod layers;
mod links;
mod release;
mod tidy;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

const USAGE: &str = "\
Usage: cargo xtask <command>

Try it:
    demo [--villein PATH]     Run a three-node cluster on this machine until Ctrl-C

Package it, into target/dist:
    deb                       Build the Debian package
    dist                      Build the package, the archive, the static binary, man pages and completions
    image [NAME:TAG ...]      Build a container image from the output of `dist`

Check it:
    test                      Build and run all tests
    tidy                      Check file and function lengths, layering, leftovers and links
    api [record VERSION]      Check that the public Rust API is compatible with every release
    ci                        Run all checks that a change must pass
    sim [SCENARIO ...]        Simulate thousands of nodes; without arguments, list the scenarios
    bench [SCENARIO ...]      Benchmark Villein against Serf on this machine; see --help
    fuzz [TARGET ...]         Run all or some fuzz targets; --seconds N sets the duration";

fn main() -> ExitCode {
    let line: Vec<String> = std::env::args().skip(1).collect();
    let line: Vec<&str> = line.iter().map(String::as_str).collect();
    let passed = match line[..] {
        ["api", ref arguments @ ..] => run(&[], "villein-api", arguments),
        ["bench", ref arguments @ ..] => run(OPTIMISED, "villein-bench", arguments),
        ["ci"] => ci::run(),
        ["deb"] => report(release::deb()),
        ["demo"] => report(demo::build_and_run()),
        ["demo", "--villein", binary] => report(demo::run(Path::new(binary))),
        ["dist"] => report(release::dist()),
        ["fuzz", ..] => run(&[], "villein-sim", &line),
        ["image", ref tags @ ..] => report(release::image(tags)),
        ["sim", ref arguments @ ..] => run(OPTIMISED, "villein-sim", arguments),
        ["test"] => test(),
        ["tidy"] => tidy::run(),
        ["help" | "--help" | "-h"] => {
            println!("{USAGE}");
            true
        }
        _ => {
            eprintln!("{USAGE}");
            false
        }
    };
    if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Prints the error, if any, and returns whether the task succeeded.
fn report(result: Result<(), String>) -> bool {
    result.inspect_err(|error| eprintln!("error: {error}")).is_ok()
}

/// The workspace root. It is read at run time, because cargo does not rebuild a checkout that was moved.
fn root() -> PathBuf {
    let here = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into());
    Path::new(&here).parent().expect("xtask is inside the workspace").to_owned()
}

/// Cargo's target directory, as an absolute path.
fn target_dir() -> PathBuf {
    root().join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}

fn cargo_path() -> OsString {
    std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into())
}

/// Prints a cargo command, runs it, and returns whether it succeeded.
fn cargo(arguments: &[&str], env: &[(&str, &str)]) -> bool {
    let shown: Vec<String> = env.iter().map(|(name, value)| format!("{name}={value:?} ")).collect();
    eprintln!("\n$ {}cargo {}", shown.concat(), arguments.join(" "));
    let mut command = Command::new(cargo_path());
    command.args(arguments).current_dir(root()).envs(env.iter().copied());
    match command.status() {
        Ok(status) => status.success(),
        Err(error) => {
            eprintln!("cannot run cargo: {error}");
            false
        }
    }
}

/// Flags for the simulator and the benchmark, which need an optimised build.
const OPTIMISED: &[&str] = &["--profile=sim"];

/// Builds the binary of another package with `flags`, and runs it with `arguments`.
fn run(flags: &[&str], package: &str, arguments: &[&str]) -> bool {
    cargo(&[&["run", "--package", package][..], flags, &["--"], arguments].concat(), &[])
}

/// Kills a test binary that hangs; by then it has printed which tests are still running. The slowest binary takes five
/// minutes on two cores. `--foreground` lets Ctrl-C reach the tests.
const TIMEOUT: &str = "--config=target.'cfg(unix)'.runner='timeout --foreground --verbose 30m'";

fn test() -> bool {
    cargo(&["test", "--workspace", TIMEOUT], &[])
}
