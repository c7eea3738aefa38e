//! Measures Villein beside Serf or Consul on real sockets: `cargo xtask bench`.
//!
//! Every binary is measured externally and in the same way. Their runs are interleaved, so that other load on the
//! machine affects all of them. Figures are medians of several runs; targets are ratios within one run.

mod backend;
mod beat;
mod cluster;
mod crowd;
mod datacenter;
mod delay;
mod figures;
mod hosts;
mod http;
mod lines;
mod network;
mod process;
mod scenarios;

use clap::Parser;
use cluster::Program;
use figures::{Figures, Results};
use scenarios::{Run, Scenario};
use serde_json::json;
use std::ffi::OsString;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::{env, fs, io, thread};
use villein_sim::report::Report;

/// Measures agents on this machine.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask bench", disable_help_flag = true)]
struct Arguments {
    what: Vec<String>,
    #[arg(long)]
    quick: bool,
    #[arg(long, default_value_t = 3)]
    runs: usize,
    #[arg(long)]
    villein: Vec<PathBuf>,
    #[arg(long)]
    consul: Option<PathBuf>,
    #[arg(long)]
    alone: bool,
    #[arg(long, default_value = "target/bench")]
    out: PathBuf,
    #[arg(long, short)]
    help: bool,
}

const USAGE: &str = "\
Usage: cargo xtask bench [SCENARIO ...] [OPTIONS]

  --quick          Smoke test: small clusters and a single run
  --runs N         Number of interleaved runs per binary [default: 3]
  --villein PATH   Measure this binary instead of building one; can be repeated
  --consul PATH    The binary of Consul [default: consul in $PATH]
  --alone          Skip the comparison with Serf or Consul
  --out DIR        Output directory for HTML reports, plots and JSON [default: target/bench]

Scenarios (default: all):
";

fn help() -> String {
    let line = |scenario: &Scenario| format!("  {:<16} {}\n", scenario.name, scenario.about);
    USAGE.to_owned() + &scenarios::ALL.iter().map(line).collect::<String>()
}

fn main() -> ExitCode {
    let words: Vec<OsString> = env::args_os().skip(1).collect();
    match words.split_first() {
        Some((word, words)) if word == "beat" => return beat::run(words),
        Some((word, _)) if word == "answer" => return hosts::answer(),
        _ => {}
    }
    let arguments = Arguments::parse();
    if arguments.help {
        print!("{}", help());
        return ExitCode::SUCCESS;
    }
    match run(&arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the chosen scenarios. A missed target is a result; only a failed measurement is an error.
fn run(arguments: &Arguments) -> Result<(), String> {
    let find = |name: &String| {
        let found = scenarios::ALL.iter().find(|scenario| scenario.name == name);
        found.ok_or_else(|| format!("unknown scenario '{name}'.\n\n{}", help()))
    };
    let mut chosen: Vec<&Scenario> = arguments.what.iter().map(find).collect::<Result<_, _>>()?;
    if chosen.is_empty() {
        chosen.extend(scenarios::ALL);
    }
    if let Some(path) = arguments.consul.as_ref().filter(|path| !path.is_file()) {
        return Err(format!("--consul {}: no such file; give the path of Consul's binary", path.display()));
    }
    let villeins = villeins(arguments)?;
    let _turn = turn().map_err(|error| format!("lock: {error}"))?;
    let mut failures = Vec::new();
    for scenario in chosen {
        let reference = reference(scenario.reference, arguments);
        let has_reference = reference.is_some();
        let programs: Vec<Program> = villeins.iter().cloned().chain(reference).collect();
        let results = measure(scenario, arguments, &programs, has_reference, &mut failures);
        show(scenario, arguments, &programs, &results)?;
    }
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n")) }
}

/// Waits until no other benchmark runs on this machine, because they would disturb each other. The returned file holds
/// the lock.
fn turn() -> io::Result<File> {
    let file = File::create(env::temp_dir().join("villein-bench.lock"))?;
    if file.try_lock().is_err() {
        eprintln!("waiting for another benchmark on this machine to finish");
        file.lock()?;
    }
    Ok(file)
}

/// Measures all programs in turns. A run that fails is reported and left out.
fn measure(
    scenario: &Scenario,
    arguments: &Arguments,
    programs: &[Program],
    has_reference: bool,
    failures: &mut Vec<String>,
) -> Results {
    let mut results = Results::new(programs, has_reference);
    let runs = if arguments.quick { 1 } else { arguments.runs };
    for number in 1..=runs {
        for (place, program) in programs.iter().enumerate() {
            eprintln!("{}: {}, run {number} of {runs}", scenario.name, program.name);
            let mut figures = Figures::default();
            if let Err(error) = (scenario.run)(&Run { program, quick: arguments.quick }, &mut figures) {
                eprintln!("{error}");
                figures.note(format!("run {number} ended early: {error}"));
                failures.push(format!("{}: {}: {error}", scenario.name, program.name));
            }
            if arguments.quick {
                figures.forget_targets();
            }
            results.add(place, figures);
        }
    }
    results
}

fn show(
    scenario: &Scenario,
    arguments: &Arguments,
    programs: &[Program],
    results: &Results,
) -> Result<(), String> {
    let mut about = scenario.about.to_owned();
    about[..1].make_ascii_uppercase();
    let mut report = Report::new(scenario.name, &about);
    let machine = machine();
    let versions: Vec<String> =
        programs.iter().map(|program| format!("{}: {}", program.name, version(&program.path))).collect();
    report.text(format!("{machine}. {}.", versions.join("; ")));
    results.tell(&mut report);
    println!("{}", report.text_form(110));
    results.draw(&mut report);
    println!("{}\n", report.save(&arguments.out)?.display());
    let words: Vec<String> = env::args().skip(1).collect();
    let file = arguments.out.join(format!("{}.json", scenario.name));
    let value = json!({
        "scenario": scenario.name, "arguments": words, "machine": machine, "versions": versions,
        "results": results.json(),
    });
    fs::write(&file, format!("{value:#}\n")).map_err(|error| format!("write {}: {error}", file.display()))
}

/// The binaries of Villein to measure.
fn villeins(arguments: &Arguments) -> Result<Vec<Program>, String> {
    let mut programs = Vec::new();
    let built = if arguments.villein.is_empty() { Some(build()?) } else { None };
    for path in arguments.villein.iter().chain(&built) {
        let name =
            if arguments.villein.len() < 2 { "villein".to_owned() } else { path.display().to_string() };
        let path = path.canonicalize().map_err(|error| format!("{}: {error}", path.display()))?;
        programs.push(Program { name, path });
    }
    Ok(programs)
}

/// The program with this name to compare with, unless it is unwanted or missing.
fn reference(name: &str, arguments: &Arguments) -> Option<Program> {
    if arguments.alone {
        return None;
    }
    let given =
        arguments.consul.as_ref().filter(|_| name == "consul").and_then(|path| path.canonicalize().ok());
    let folders = env::var_os("PATH").unwrap_or_default();
    let path = given
        .or_else(|| env::split_paths(&folders).map(|folder| folder.join(name)).find(|path| path.is_file()));
    if path.is_none() {
        eprintln!(
            "`{name}` is not in $PATH: skipping the comparison. See \"Benchmarks\" in CONTRIBUTING.md."
        );
    }
    Some(Program { name: name.to_owned(), path: path? })
}

/// Builds `villein` in release mode, and returns its path.
fn build() -> Result<PathBuf, String> {
    let arguments = ["build", "--release", "--package", "villein-cli"];
    eprintln!("$ cargo {}", arguments.join(" "));
    let cargo = env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let built = Command::new(cargo).args(arguments).status();
    let this = env::current_exe().map_err(|error| format!("cannot find the path of this binary: {error}"))?;
    let target = this.ancestors().nth(2).expect("cargo puts programs into a folder for each profile");
    match built {
        Ok(status) if status.success() => Ok(target.join("release/villein")),
        Ok(_) => Err("the build of villein failed".to_owned()),
        Err(error) => Err(format!("cannot run cargo: {error}")),
    }
}

/// First line that a program prints about its version.
fn version(program: &Path) -> String {
    let printed =
        Command::new(program).arg("version").output().map(|output| output.stdout).unwrap_or_default();
    String::from_utf8_lossy(&printed).lines().next().unwrap_or("unknown version").to_owned()
}

fn machine() -> String {
    let cores = thread::available_parallelism().map_or(0, usize::from);
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    format!("{cores} CPUs, Linux {}", kernel.trim())
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn help_tells_of_every_flag() {
        Arguments::command().debug_assert();
        let help = help();
        for flag in Arguments::command().get_arguments().filter_map(clap::Arg::get_long) {
            assert!(flag == "help" || help.contains(&format!("  --{flag} ")), "{flag}: {help}");
        }
    }
}
