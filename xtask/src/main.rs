//! What a developer runs: `cargo xtask <command>`.

mod ci;
mod citations;
mod demo;
mod features;
mod layers;
mod tidy;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

const USAGE: &str = "\
Usage: cargo xtask <command>

    api     check that the public Rust interface still fits every release [record VERSION]
    bench   measure villein beside serf on this machine [SCENARIO ...] [--quick] [--help]
    demo    build villein and run a small cluster on this host until Ctrl-C
    dist    build villein for every Linux, its manual, completions, unit and packages in target/dist
    image   build a container image of target/dist/villein, busybox and bash [NAME:TAG ...]
    fuzz    try what nobody thought of, on all targets or some [TARGET ...] [--seconds N]
    sim     run thousands of nodes on a simulated network [WHAT ...]; alone it tells what there is
    test    build and run every test
    tidy    check what the compiler does not: lengths, layers, left-overs
    ci      everything that a change must pass";

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let (command, arguments) = words.split_first().unwrap_or((&"", &[]));
    let passed = match *command {
        "api" => run(&[], "villein-api", arguments),
        "bench" => run(FAST, "villein-bench", arguments),
        "demo" => demo::run(),
        "dist" => run(&[], "villein-dist", arguments),
        "fuzz" => run(&[], "villein-sim", &words),
        "image" => run(&[], "villein-dist", &words),
        "sim" => run(FAST, "villein-sim", arguments),
        "test" => test(),
        "tidy" => tidy::run(),
        "ci" => ci::run(),
        _ => {
            eprintln!("{USAGE}");
            false
        }
    };
    if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// The folder of the workspace. Cargo says at each start where it is: it does not build anew what was moved.
fn root() -> PathBuf {
    let here = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into());
    Path::new(&here).parent().expect("xtask lies in the workspace").to_owned()
}

/// The folder of the build.
fn target() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), PathBuf::from)
}

/// Runs cargo, shows what is run, and says whether it went well.
fn cargo(arguments: &[&str], env: &[(&str, &str)]) -> bool {
    let shown: Vec<String> = env.iter().map(|(name, value)| format!("{name}={value:?} ")).collect();
    eprintln!("\n$ {}cargo {}", shown.concat(), arguments.join(" "));
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.args(arguments).current_dir(root()).envs(env.iter().copied());
    match command.status() {
        Ok(status) => status.success(),
        Err(error) => {
            eprintln!("cargo cannot be run: {error}");
            false
        }
    }
}

/// Flags for the simulator and the benchmark, which need an optimised build.
const FAST: &[&str] = &["--profile=sim"];

/// Builds the program of another package with these flags, and runs it with these arguments.
fn run(flags: &[&str], package: &str, arguments: &[&str]) -> bool {
    cargo(&[&["run", "--package", package][..], flags, &["--"], arguments].concat(), &[])
}

/// Ends a program of tests that hangs; it has named the tests that still run by then. The slowest one takes five minutes on
/// two cores. `--foreground` lets Ctrl-C reach the tests.
const LIMIT: &str = "--config=target.'cfg(unix)'.runner='timeout --foreground --verbose 30m'";

fn test() -> bool {
    cargo(&["test", "--workspace", LIMIT], &[])
}
