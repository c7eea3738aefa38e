//! `cargo xtask fuzz`: runs the targets of `fuzz/` one after the other, and says what came of it.
//!
//! cargo-fuzz builds and runs them, on the stable toolchain and without a sanitizer. Each target begins with its corpus
//! and with the golden bytes; afterwards its corpus is cut down to inputs that reach something of their own. The canary
//! comes first: if its fault is not found, the others would find none either.

use std::ffi::OsString;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use villein_sim::fuzz::{self, seeds};
use villein_sorted::internal::SortedSet;

/// Target that has a fault on purpose.
const CANARY: &str = "canary";

/// Seconds in which the canary is found: some hundred times longer than it takes.
const CANARY_SECONDS: u32 = 60;

/// Seconds for each target if nothing else is said.
const SECONDS: u32 = 60;

/// Result of one target.
#[derive(Default)]
struct Outcome {
    executions: u64,
    per_second: u64,
    /// Files of the corpus that were not there before.
    new_inputs: usize,
    /// Input that makes the target fail.
    finding: Option<PathBuf>,
}

/// `[TARGET ...] [--seconds N]`; says whether nothing was found but the canary.
pub(crate) fn run(arguments: &[String]) -> Result<bool, String> {
    let (targets, seconds) = wanted(arguments)?;
    fuzz(&targets, seconds)
}

fn wanted(arguments: &[String]) -> Result<(Vec<&'static str>, u32), String> {
    let (mut targets, mut seconds) = (Vec::new(), SECONDS);
    let mut arguments = arguments.iter();
    while let Some(argument) = arguments.next() {
        if argument == "--seconds" {
            let number = arguments.next().and_then(|number| number.parse().ok());
            seconds = number.filter(|number| *number > 0).ok_or("--seconds requires a positive number")?;
        } else {
            let mut names = fuzz::targets().map(|(name, _)| name);
            targets.push(names.find(|name| name == argument).ok_or_else(|| {
                let names: Vec<&str> = fuzz::targets().map(|(name, _)| name).collect();
                format!("unknown target '{argument}'; the targets are {}", names.join(", "))
            })?);
        }
    }
    if targets.is_empty() {
        targets.extend(fuzz::targets().map(|(name, _)| name));
    }
    Ok((targets, seconds))
}

fn fuzz(targets: &[&'static str], seconds: u32) -> Result<bool, String> {
    let installed = Command::new("cargo-fuzz").arg("--version").output();
    if !installed.is_ok_and(|output| output.status.success()) {
        return Err("cargo-fuzz is not installed: run 'cargo install --locked cargo-fuzz'".to_owned());
    }
    if run_target(CANARY, CANARY_SECONDS)?.finding.is_none() {
        return Err(format!("the fuzzer did not find the canary's planted bug within {CANARY_SECONDS} s"));
    }
    println!("\nThe fuzzer found the canary's planted bug, as expected.");
    let mut outcomes = Vec::new();
    // The result of the first is reported also if another cannot be run.
    let result = targets.iter().try_for_each(|target| {
        let corpus = corpus(target);
        let before = files(&corpus);
        let outcome = run_target(target, seconds)?;
        outcomes.push((*target, outcome));
        cut_down(target)?;
        let (_, outcome) = outcomes.last_mut().expect("it was just added");
        outcome.new_inputs = files(&corpus).difference(&before).count();
        Ok::<(), String>(())
    });
    println!("\n{:<12}{:>14}{:>10}{:>12}  finding", "target", "executions", "per s", "new inputs");
    for (target, Outcome { executions, per_second, new_inputs, finding }) in &outcomes {
        let shown = finding.as_ref().map_or("none".to_owned(), |path| path.display().to_string());
        println!("{target:<12}{executions:>14}{per_second:>10}{new_inputs:>12}  {shown}");
    }
    for (target, outcome) in &outcomes {
        if let Some(path) = &outcome.finding {
            println!("\nTo reproduce: cargo fuzz run -s none {target} {}", path.display());
        }
    }
    result.map(|()| outcomes.iter().all(|(_, outcome)| outcome.finding.is_none()))
}

/// Fuzzes one target until something is found or the time is over.
fn run_target(target: &str, seconds: u32) -> Result<Outcome, String> {
    let corpus = corpus(target);
    seed(target, &corpus)?;
    let mut outcome = Outcome::default();
    let time = format!("-max_total_time={seconds}");
    // An input that takes so many seconds or megabytes is a finding too.
    let limits = ["--", "-timeout=10", "-rss_limit_mb=2048", "-print_final_stats=1", &time];
    let arguments = [&["run", "-s", "none", target], &limits[..]].concat();
    let complaint = cargo_fuzz(&arguments, |line| outcome.read(line))?;
    if let (Some(said), None) = (&complaint, &outcome.finding) {
        return Err(format!("cannot run {target}: {said}"));
    }
    if target == CANARY {
        // The next search is to find it alone.
        fs::remove_dir_all(&corpus).map_err(|error| format!("{}: {error}", corpus.display()))?;
        return Ok(outcome);
    }
    eprintln!("{}", complaint.unwrap_or_default());
    Ok(outcome)
}

/// One input for each branch is enough to go on from. How often each was taken would make ten times as many.
fn cut_down(target: &str) -> Result<(), String> {
    match cargo_fuzz(&["cmin", "-s", "none", target, "--", "-use_counters=0"], |_| ())? {
        Some(said) => Err(format!("cannot minimise the corpus of {target}: {said}")),
        None => Ok(()),
    }
}

/// The directory of the workspace. Cargo says at each start where it is: it does not build anew what was moved.
fn root() -> PathBuf {
    let here = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into());
    Path::new(&here).ancestors().nth(2).expect("the crate lies in the workspace").to_owned()
}

/// Where the inputs of a target are.
fn corpus(target: &str) -> PathBuf {
    root().join("fuzz/corpus").join(target)
}

impl Outcome {
    /// Takes a line of libFuzzer's.
    fn read(&mut self, line: &str) {
        let number = |name: &str| line.strip_prefix(name)?.trim().parse().ok();
        if let Some(count) = number("stat::number_of_executed_units:") {
            self.executions = count;
        } else if let Some(count) = number("stat::average_exec_per_sec:") {
            self.per_second = count;
        } else if let Some((_, path)) = line.split_once("Test unit written to ") {
            self.finding = Some(path.into());
        }
    }
}

/// Puts the golden bytes into the corpus of the target.
fn seed(target: &str, corpus: &Path) -> Result<(), String> {
    let failed = |error: std::io::Error| format!("{}: {error}", corpus.display());
    fs::create_dir_all(corpus).map_err(failed)?;
    let seeds = seeds(&root().join("crates")).map_err(failed)?;
    for (number, (_, bytes)) in seeds.iter().filter(|(name, _)| *name == target).enumerate() {
        fs::write(corpus.join(format!("seed-{number}")), bytes).map_err(failed)?;
    }
    Ok(())
}

/// The names of the files in a directory, if it is there.
fn files(dir: &Path) -> SortedSet<OsString> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.file_name()).collect()
}

/// Runs cargo-fuzz. `Some` has what libFuzzer said if it ended badly.
fn cargo_fuzz(arguments: &[&str], mut read: impl FnMut(&str)) -> Result<Option<String>, String> {
    println!("\n$ cargo fuzz {}", arguments.join(" "));
    let failed = |error| format!("cannot run cargo-fuzz: {error}");
    let mut command = Command::new("cargo");
    command.arg("fuzz").args(arguments).current_dir(root()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(failed)?;
    let output = child.stderr.take().expect("the output is piped");
    let (mut is_built, mut said) = (false, Vec::new());
    for line in BufReader::new(output).split(b'\n') {
        let line = String::from_utf8_lossy(&line.map_err(failed)?).into_owned();
        read(&line);
        if !is_built {
            eprintln!("{line}");
            is_built = line.trim_start().starts_with("Running");
        } else if !line.starts_with('#') {
            said.push(line);
        }
    }
    let succeeded = child.wait().map_err(failed)?.success();
    Ok((!succeeded).then(|| said.join("\n")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn libfuzzer_output_is_parsed() {
        let mut outcome = Outcome::default();
        for line in [
            "#1024\tpulse  cov: 99 ft: 300 corp: 7/90b exec/s: 512 rss: 40Mb",
            "artifact_prefix='/a/'; Test unit written to /a/crash-1f",
            "stat::number_of_executed_units: 1234",
            "stat::average_exec_per_sec:     617",
        ] {
            outcome.read(line);
        }
        assert_eq!((outcome.executions, outcome.per_second), (1234, 617));
        assert_eq!(outcome.finding.as_deref(), Some(Path::new("/a/crash-1f")));
    }

    #[test]
    fn targets_and_duration_are_selectable() {
        let wanted = |words: &str| wanted(&words.split_whitespace().map(str::to_owned).collect::<Vec<_>>());
        assert_eq!(wanted("rpc --seconds 5 mdns"), Ok((vec!["rpc", "mdns"], 5)));
        assert_eq!(wanted("").map(|(targets, _)| targets.len()), Ok(fuzz::targets().count()));
        assert!(
            wanted("rcp").is_err_and(|why| why.starts_with("unknown target 'rcp'; the targets are config,"))
        );
        assert!(wanted("--seconds 0").is_err());
    }
}
