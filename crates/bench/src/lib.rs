//! An implementation detail of Villein: measures it beside Serf, Consul and others on real sockets, for `cargo xtask bench`.
//!
//! Every binary is measured externally and in the same way. Their runs are interleaved, so that other load on the
//! machine affects all of them. Figures are medians of several runs; targets are ratios within one run.

mod backend;
mod balancers;
mod beat;
mod callgrind;
mod cluster;
mod crowd;
mod datacenter;
mod delay;
mod emulator;
mod figures;
mod grpc;
mod hosts;
mod http;
mod lines;
mod network;
mod process;
mod quorum;
mod resolver;
mod scenarios;
mod site;
mod timeline;
mod tls;

pub use delay::Delay;
pub use network::Network;

use clap::Parser;
use cluster::Program;
use figures::{Figures, Results, timings};
use rustix::process::{getpriority_process, setpriority_process};
use scenarios::{Method, Run, Scenario, TimingTable};
use serde_json::{Value, json};
use std::ffi::OsString;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};
use std::{env, fs, io, thread};
use villein_sim::report::Report;

/// The nice level that a Villein agent gives itself. In a comparison, all programs and their clients get it.
const AGENT_NICE: i32 = -15;

/// Time in which one run of a scenario with tables must begin all its rows, so that it ends within six minutes.
const TABLES_TIME: Duration = Duration::from_secs(340);

/// Columns of the terminal.
const WIDTH: usize = 110;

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
    etcd: Option<PathBuf>,
    #[arg(long)]
    baseline: Option<PathBuf>,
    #[arg(long)]
    alone: bool,
    #[arg(long, default_value = "target/bench")]
    out: PathBuf,
    #[command(flatten)]
    scale: scenarios::scale::Options,
    #[arg(long, short)]
    help: bool,
}

impl Arguments {
    /// The references whose paths are given, by name.
    fn given(&self) -> impl Iterator<Item = (&'static str, &PathBuf)> {
        let options = [("consul", &self.consul), ("etcd", &self.etcd), ("baseline", &self.baseline)];
        options.into_iter().filter_map(|(name, path)| Some((name, path.as_ref()?)))
    }
}

const USAGE: &str = "\
Usage: cargo xtask bench [SCENARIO ...] [OPTIONS]

  --quick          Smoke test: small clusters and a single run
  --runs N         Number of interleaved runs per binary [default: 3]
  --villein PATH   Measure this binary instead of building one; can be repeated
  --consul PATH    The binary of Consul [default: consul in $PATH]
  --etcd PATH      The binary of etcd [default: etcd in $PATH]
  --baseline PATH  An earlier release of Villein, for comparison in commands, convergence, rpc and watches
  --alone          Skip all comparisons with other programs
  --out DIR        Output directory for HTML reports, plots, JSON and profiles [default: target/bench]
  --part LIST      Run only these parts of scale: plain, bursts, balancer, requests, churn, templates, writes
  --hosts N        Size of the larger emulated cluster in commands, scale and instructions [default: 5000]
  --seconds N      Time for which scale counts writes [default: 180]

Scenarios (default: all):
";

fn help() -> String {
    let line = |scenario: &Scenario| format!("  {:<16} {}\n", scenario.name, scenario.about);
    USAGE.to_owned() + &scenarios::ALL.iter().map(line).collect::<String>()
}

/// Runs the command line.
pub fn main() -> ExitCode {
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

/// Runs the chosen scenarios. A missed target is a result; only a failed measurement or an exceeded budget is an error.
fn run(arguments: &Arguments) -> Result<(), String> {
    let find = |name: &String| {
        let found = scenarios::ALL.iter().find(|scenario| scenario.name == name);
        found.ok_or_else(|| format!("unknown scenario '{name}'.\n\n{}", help()))
    };
    let mut chosen: Vec<&Scenario> = arguments.what.iter().map(find).collect::<Result<_, _>>()?;
    if chosen.is_empty() {
        chosen.extend(scenarios::ALL);
    }
    if let Some((name, path)) = arguments.given().find(|(_, path)| !path.is_file()) {
        return Err(format!("--{name} {}: no such file; give the path of the binary", path.display()));
    }
    let villeins = villeins(arguments)?;
    let _turn = turn().map_err(|error| format!("lock: {error}"))?;
    let own_nice = getpriority_process(None).unwrap_or_default();
    let mut failures = Vec::new();
    for scenario in chosen {
        // Children inherit the level. If this process may not raise its priority, neither may Villein. At a positive
        // level, Villein does not try.
        let keeps_level = scenario.references.is_empty() || own_nice > 0;
        let _ = setpriority_process(None, if keeps_level { own_nice } else { AGENT_NICE });
        let (mut programs, mut skipped) = (villeins.clone(), Vec::new());
        for name in scenario.references.iter().filter(|_| !arguments.alone) {
            match reference(name, arguments) {
                Some(program) => programs.push(program),
                None => skipped.push(figures::skipped(&format!("the comparison with {name}"), name)),
            }
        }
        let comparison = Comparison { scenario, arguments, programs, tested: villeins.len(), skipped };
        match scenario.method {
            Method::Figures(run) => comparison.show_figures(run, &mut failures)?,
            Method::Timings(tables) => comparison.show_timings(tables, &mut failures)?,
        }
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

/// A scenario with the programs that take part in it.
struct Comparison<'a> {
    scenario: &'a Scenario,
    arguments: &'a Arguments,
    /// The binaries under test, and then the references.
    programs: Vec<Program>,
    /// Number of binaries under test.
    tested: usize,
    /// A note for each reference that is missing.
    skipped: Vec<String>,
}

impl Comparison<'_> {
    fn show_figures(
        &self,
        measure: impl Fn(&Run<'_>, &mut Figures) -> Result<(), String>,
        failures: &mut Vec<String>,
    ) -> Result<(), String> {
        let results = self.take_turns(measure, failures);
        failures
            .extend(results.over_budget().map(|text| format!("OVER BUDGET: {}: {text}", self.scenario.name)));

        let mut report = self.begin_report();
        results.add_to(&mut report);
        println!("{}", report.text_form(WIDTH));
        results.draw(&mut report);
        self.save(&report, &results.json())
    }

    fn show_timings(&self, tables: &[TimingTable], failures: &mut Vec<String>) -> Result<(), String> {
        let deadline = Instant::now() + TABLES_TIME * (self.runs() * self.tested) as u32;
        let mut report = self.begin_report();
        println!("{}", report.text_form(WIDTH));

        let mut all = Vec::new();
        for table in tables {
            let results = self.take_turns(|run, figures| (table.run)(run, deadline, figures), failures);
            let mut part = Report::new(self.scenario.name, table.title);
            timings::add_table("Medians", &results, &mut part);
            println!("{}", part.text_form(WIDTH));
            timings::add_table(table.title, &results, &mut report);
            all.push((table.title, results));
        }

        let worst = timings::worst_rows(&all);
        report.table(worst.clone());
        let by_title = all.iter().map(|(title, results)| ((*title).to_owned(), results.json()));
        self.save(&report, &Value::Object(by_title.collect()))?;

        let mut summary = Report::new(self.scenario.name, "Summary");
        summary.table(worst);
        println!("{}", summary.text_form(WIDTH));
        Ok(())
    }

    fn runs(&self) -> usize {
        if self.arguments.quick { 1 } else { self.arguments.runs }
    }

    /// Measures all programs in turns. A run that fails is reported and left out.
    fn take_turns(
        &self,
        measure: impl Fn(&Run<'_>, &mut Figures) -> Result<(), String>,
        failures: &mut Vec<String>,
    ) -> Results {
        let Comparison { scenario, arguments, programs, .. } = self;
        let mut results = Results::new(programs, self.tested, scenario.references, self.skipped.clone());
        let runs = self.runs();
        for number in 1..=runs {
            for (place, program) in programs.iter().enumerate() {
                eprintln!("{}: {}, run {number} of {runs}", scenario.name, program.name);
                let mut figures = Figures::default();
                let run =
                    Run { program, quick: arguments.quick, out: &arguments.out, scale: &arguments.scale };
                if let Err(error) = measure(&run, &mut figures) {
                    eprintln!("{error}");
                    figures.note(format!("run {number} is incomplete: {error}"));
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

    fn begin_report(&self) -> Report {
        let mut about = self.scenario.about.to_owned();
        about[..1].make_ascii_uppercase();
        let mut report = Report::new(self.scenario.name, &about);
        report.text(format!("{}. {}.", machine(), self.versions().join("; ")));
        report
    }

    fn versions(&self) -> Vec<String> {
        self.programs.iter().map(|program| format!("{}: {}", program.name, version(&program.path))).collect()
    }

    /// Writes the report's page, and the results as JSON.
    fn save(&self, report: &Report, results: &Value) -> Result<(), String> {
        let Comparison { scenario, arguments, .. } = self;
        println!("{}\n", report.save(&arguments.out)?.display());
        let words: Vec<String> = env::args().skip(1).collect();
        let file = arguments.out.join(format!("{}.json", scenario.name));
        let value = json!({
            "scenario": scenario.name, "arguments": words, "machine": machine(), "versions": self.versions(),
            "results": results,
        });
        fs::write(&file, format!("{value:#}\n")).map_err(|error| format!("write {}: {error}", file.display()))
    }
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

/// The program with this name to compare with, unless it is missing.
fn reference(name: &str, arguments: &Arguments) -> Option<Program> {
    match arguments.given().find(|(given, _)| *given == name) {
        Some((_, path)) => Some(Program { name: name.to_owned(), path: path.canonicalize().ok()? }),
        None => Program::find(name),
    }
}

/// Builds `villein` with the profile of the packages, and returns its path.
fn build() -> Result<PathBuf, String> {
    let arguments = ["build", "--profile=packaged", "--package", "villein-cli"];
    eprintln!("$ cargo {}", arguments.join(" "));
    let cargo = env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let built = Command::new(cargo).args(arguments).status();
    let this = env::current_exe().map_err(|error| format!("cannot find the path of this binary: {error}"))?;
    let target = this.ancestors().nth(2).expect("cargo puts programs into a directory for each profile");
    match built {
        Ok(status) if status.success() => Ok(target.join("packaged/villein")),
        Ok(_) => Err("the build of villein failed".to_owned()),
        Err(error) => Err(format!("cannot run cargo: {error}")),
    }
}

/// First line that a program prints about its version.
fn version(program: &Path) -> String {
    let output = Command::new(program).arg("--version").output();
    let printed = output.map_or_default(|output| [output.stdout, output.stderr].concat());
    let printed = String::from_utf8_lossy(&printed);
    // dnsmasq appends its copyright after two spaces.
    printed.lines().next().and_then(|line| line.split("  ").next()).unwrap_or("unknown version").to_owned()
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
    fn help_lists_every_flag() {
        Arguments::command().debug_assert();
        let help = help();
        for flag in Arguments::command().get_arguments().filter_map(clap::Arg::get_long) {
            assert!(flag == "help" || help.contains(&format!("  --{flag} ")), "{flag}: {help}");
        }
    }
}
