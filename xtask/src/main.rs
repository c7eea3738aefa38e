//! Development tasks: `cargo xtask <command>`.

mod arm64;
mod book;
mod campaign;
mod cargo;
mod ci;
mod citations;
mod demo;
mod deny;
mod dist;
mod features;
mod fuzz;
mod layers;
mod links;
mod order;
mod portability;
mod release;
mod tidy;
mod tiers;
mod vocabulary;

use self::release::{checksums, sbom};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

const USAGE: &str = "\
Usage: cargo xtask <command>

Try it:
    demo [--villein PATH]     Run a three-node cluster on this machine until Ctrl-C

Package it, into target/dist:
    deb                       Build the Debian package
    dist                      Build both packages, the archive, the static binary, man pages and completions
    dist --quick              The same from the tests' libraries, which is fit only for tests
    image [NAME:TAG ...]      Build a container image from the output of `dist`

Publish it:
    book                      Render the manual with mdBook, into target/book
    order PATH                Record which functions of this binary an idle agent runs, for the linker
    release [--key PATH]      Check what a release needs, and collect its files in target/villein-VERSION
    sbom DIR                  One step of `release`: list the binary's dependencies in CycloneDX format
    checksums DIR [--key PATH]
                              Its last step: write SHA256SUMS, and sign that file with this SSH key

Check it:
    test                      Run the everyday tests, which need neither root nor other programs
    test --slow               Run the tests that are left out of those because they take seconds each
    test --system [AREA ...]  Run the tests with Serf, namespaces, Docker and more; AREA::MODULE runs part of an area
    test --extended [AREA ...]
                              Run the tests that take minutes each, which CI leaves out
    tidy                      Check file and function lengths, layering, names, leftovers and links
    portability               Check that the library compiles for macOS
    arm64 [DIR]               Cross-build the arm64 package, with the Rust in DIR, and check it under qemu-user
    demo --check PATH         Check a binary with the demo's cluster, and exit
    ci [LANE ...]             Run all checks that a change must pass, or some lanes of them
    ci --additions            Run the lanes that `.ci/run --full` adds to those
    sim [SCENARIO ...]        Simulate thousands of nodes; without arguments, list the scenarios
    campaign MINUTES SEED     Run random worlds of every kind for so long, and keep the failing ones in target/campaign
    bench [SCENARIO ...]      Benchmark Villein against Serf, Consul and others; see --help
    fuzz [TARGET ...]         Run all or some fuzz targets; --seconds N sets the duration, and --repack stores new inputs";

fn main() -> ExitCode {
    let line: Vec<String> = std::env::args().skip(1).collect();
    let line: Vec<&str> = line.iter().map(String::as_str).collect();
    let passed = match line[..] {
        ["help" | "--help" | "-h"] | ["test" | "ci" | "portability" | "arm64", .., "--help" | "-h"] => {
            println!("{}", help());
            true
        }
        ["arm64"] => report(arm64::run(None)),
        ["arm64", arm64::IN_NAMESPACE] => report(arm64::run_in_namespace()),
        ["arm64", directory] => report(arm64::run(Some(directory))),
        ["bench", ref arguments @ ..] => cargo::run_package(&["--profile=sim"], "villein-bench", arguments),
        ["book"] => report(book::build()),
        ["campaign", minutes, seed] => report(campaign::run(minutes, seed)),
        ["checksums", dir] => report(checksums::write(Path::new(dir), None)),
        ["checksums", dir, "--key", key] => report(checksums::write(Path::new(dir), Some(Path::new(key)))),
        ["ci", ci::IN_BACKGROUND, lane] => ci::run_background(lane),
        ["ci", ref lanes @ ..] => report(ci::run(lanes)),
        ["deb"] => report(dist::deb()),
        ["demo"] => report(demo::build_and_run()),
        ["demo", "--villein", binary] => report(demo::run(Path::new(binary))),
        ["demo", "--check", binary] => report(demo::check(Path::new(binary))),
        ["dist"] => report(dist::dist()),
        ["dist", "--quick"] => report(dist::quick()),
        ["fuzz", ref arguments @ ..] => fuzz::run(arguments),
        ["image", ref tags @ ..] => report(dist::image(tags)),
        ["order", binary] => report(order::record(Path::new(binary))),
        ["portability"] => report(portability::run()),
        ["release"] => report(release::run(None)),
        ["release", "--key", key] => report(release::run(Some(Path::new(key)))),
        ["sbom", dir] => report(sbom::generate().and_then(|list| sbom::write(Path::new(dir), &list))),
        ["sim", ref arguments @ ..] => simulate(arguments),
        ["test"] => report(tiers::everyday(&[], tiers::Network::OfMachine, cargo::Skips::Allowed)),
        ["test", "--slow"] => report(tiers::slow(cargo::Skips::Allowed)),
        ["test", "--system", ref areas @ ..] => report(tiers::run("system", areas)),
        ["test", "--extended", ref areas @ ..] => report(tiers::run("extended", areas)),
        ["tidy"] => tidy::run(),
        _ => {
            eprintln!("{}", help());
            false
        }
    };
    if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn simulate(arguments: &[&str]) -> bool {
    eprintln!("Building the simulator. The first build takes several minutes.");
    // Only whole agents run the code of these crates, and optimising it takes nearly half of the build.
    let runs_agents = arguments.iter().any(|word| ["agents", "files", "fleet"].contains(word));
    let mut flags = vec![cargo::OPTIMISED];
    if !runs_agents {
        flags.push("--config=profile.dev.package.villein-agent.opt-level=0");
        flags.push("--config=profile.dev.package.villein-model.opt-level=0");
    }
    cargo::run_tool("sim", &flags, arguments)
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

fn help() -> String {
    [USAGE.to_owned(), tiers::help(), ci::help()].join("\n\n")
}
