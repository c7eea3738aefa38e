//! `cargo xtask fuzz`: runs the targets of `fuzz/` one after the other, and says what came of it.
//!
//! cargo-fuzz builds and runs them, on the stable toolchain and without a sanitizer. Each target works in a directory below
//! `target`, which gets its packed corpus and, if the simulator is needed anyway, the golden bytes, and is minimised afterwards. The canary comes first: if its
//! fault is not found, the others would find none either. Invariant: only `--repack` changes a tracked file.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use villein_fuzzer::Corpus;
use xxhash_rust::xxh64::xxh64;

/// Target that has a fault on purpose.
const CANARY: &str = "canary";

/// Has a directory of inputs for each target. cargo-fuzz renames those into `fuzz`, so this path ignores `CARGO_TARGET_DIR`,
/// which may be on another file system.
const WORKING_DIRS: &str = "target/fuzz/corpus";

/// Seconds in which the canary is found: some hundred times longer than it takes.
const CANARY_SECONDS: u32 = 60;

/// Seconds for each target if nothing else is said.
const SECONDS: u32 = 60;

#[derive(Debug, PartialEq, Eq)]
struct Options {
    targets: Vec<String>,
    seconds: u32,
    /// Whether the minimised inputs replace the packed corpus.
    repacks: bool,
}

/// Result of one target.
#[derive(Default)]
struct Outcome {
    executions: u64,
    per_second: u64,
    /// Inputs that add coverage, and that the packed corpus lacked.
    new_inputs: usize,
    /// Input that makes the target fail.
    finding: Option<PathBuf>,
}

/// `[TARGET ...] [--seconds N] [--repack]`; succeeds if nothing was found but the canary.
fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match parse(&arguments).and_then(|options| fuzz(&options)) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(2)
        }
    }
}

fn parse(arguments: &[String]) -> Result<Options, String> {
    let (known, mut options) =
        (targets()?, Options { targets: Vec::new(), seconds: SECONDS, repacks: false });
    let mut arguments = arguments.iter();
    while let Some(argument) = arguments.next() {
        if argument == "--seconds" {
            let number = arguments.next().and_then(|number| number.parse().ok());
            options.seconds =
                number.filter(|number| *number > 0).ok_or("--seconds requires a positive number")?;
        } else if argument == "--repack" {
            options.repacks = true;
        } else if known.contains(argument) {
            options.targets.push(argument.clone());
        } else {
            return Err(format!("unknown target '{argument}'; the targets are {}", known.join(", ")));
        }
    }
    if options.targets.is_empty() {
        options.targets = known;
    }
    Ok(options)
}

/// The names of all targets but the canary.
fn targets() -> Result<Vec<String>, String> {
    let dir = root().join("fuzz/targets");
    let files = fs::read_dir(&dir).map_err(|error| failure(&dir, &error))?;
    let names = files.filter_map(|file| Some(file.ok()?.path().file_stem()?.to_str()?.to_owned()));
    Ok(names.filter(|name| name != CANARY).collect::<BTreeSet<_>>().into_iter().collect())
}

/// Whether a target is a function of the simulator. The others build with `villein-core` alone.
fn needs_simulator(target: &str) -> bool {
    fs::read_to_string(root().join(format!("fuzz/targets/{target}.rs")))
        .is_ok_and(|text| text.contains("villein_sim"))
}

/// The arguments of `cargo fuzz` that name a target and its build.
fn build_of(target: &str) -> Vec<&str> {
    let features = (!needs_simulator(target)).then_some("--no-default-features");
    ["-s", "none"].into_iter().chain(features).chain([target]).collect()
}

fn fuzz(options: &Options) -> Result<bool, String> {
    if run_target(CANARY, CANARY_SECONDS)?.finding.is_none() {
        return Err(format!("the fuzzer did not find the canary's planted bug within {CANARY_SECONDS} s"));
    }
    println!("\nThe fuzzer found the canary's planted bug, as expected.");
    if options.targets.iter().any(|target| needs_simulator(target)) {
        add_golden_bytes()?;
    }

    // The results so far are reported even if a later target cannot be run.
    let mut outcomes = Vec::new();
    let result = options.targets.iter().try_for_each(|target| {
        outcomes.push((target, run_target(target, options.seconds)?));
        minimise(target)?;
        let (_, outcome) = outcomes.last_mut().expect("it was just added");
        outcome.new_inputs = collect(&root(), target, options.repacks)?;
        Ok::<(), String>(())
    });

    println!("\n{:<17}{:>14}{:>10}{:>12}  finding", "target", "executions", "per s", "new inputs");
    for (target, Outcome { executions, per_second, new_inputs, finding }) in &outcomes {
        let shown = finding.as_ref().map_or("none".to_owned(), |path| path.display().to_string());
        println!("{target:<17}{executions:>14}{per_second:>10}{new_inputs:>12}  {shown}");
    }
    for (target, outcome) in &outcomes {
        if let Some(path) = &outcome.finding {
            println!("\nTo reproduce: cargo fuzz run {} {}", build_of(target).join(" "), path.display());
        }
    }
    if !options.repacks && outcomes.iter().any(|(_, outcome)| outcome.new_inputs > 0) {
        println!(
            "\nThe new inputs stay in {WORKING_DIRS} for the next run. Add --repack to store them in fuzz/corpus."
        );
    }
    result.map(|()| outcomes.iter().all(|(_, outcome)| outcome.finding.is_none()))
}

/// Fuzzes one target until something is found or the time is over.
fn run_target(target: &str, seconds: u32) -> Result<Outcome, String> {
    unpack(&root(), target)?;
    let corpus = format!("{WORKING_DIRS}/{target}");

    let mut outcome = Outcome::default();
    let time = format!("-max_total_time={seconds}");
    // An input that takes so many seconds or megabytes is a finding too.
    let limits = ["--", "-timeout=10", "-rss_limit_mb=2048", "-print_final_stats=1", &time];
    let arguments = [&["run"][..], &build_of(target), &[&corpus], &limits].concat();
    let complaint = cargo_fuzz(&arguments, |line| outcome.read(line))?;
    if let (Some(said), None) = (&complaint, &outcome.finding) {
        return Err(format!("cannot run {target}: {said}"));
    }
    if target == CANARY {
        // The next search is to find it alone.
        fs::remove_dir_all(root().join(&corpus)).map_err(|error| format!("{corpus}: {error}"))?;
        return Ok(outcome);
    }
    eprintln!("{}", complaint.unwrap_or_default());
    Ok(outcome)
}

/// One input for each branch is enough to go on from. How often each was taken would make ten times as many.
fn minimise(target: &str) -> Result<(), String> {
    let corpus = format!("{WORKING_DIRS}/{target}");
    match cargo_fuzz(
        &[&["cmin"][..], &build_of(target), &[&corpus, "--", "-use_counters=0"]].concat(),
        |_| (),
    )? {
        Some(said) => Err(format!("cannot minimise the corpus of {target}: {said}")),
        None => Ok(()),
    }
}

/// The directory of the workspace. Cargo says at each start where it is: it does not build anew what was moved.
fn root() -> PathBuf {
    let here = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into());
    Path::new(&here).ancestors().nth(2).expect("the crate lies in the workspace").to_owned()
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

/// Adds the packed inputs of a target to its working directory, which keeps what earlier runs have found.
fn unpack(root: &Path, target: &str) -> Result<(), String> {
    add_inputs(&root.join(WORKING_DIRS).join(target), Corpus::read(root, target)?.inputs())
}

/// Has the simulator add the first inputs of all targets to their working directories.
fn add_golden_bytes() -> Result<(), String> {
    let mut command = Command::new("cargo");
    command.args(["run", "--package=villein-sim", "--features=netlink", "--", "fuzz-seeds", WORKING_DIRS]);
    let status =
        command.current_dir(root()).status().map_err(|error| format!("cannot run cargo: {error}"))?;
    if status.success() { Ok(()) } else { Err("the simulator has not written the first inputs".to_owned()) }
}

/// Names each file after its contents, so that it replaces no other input.
fn add_inputs<'a>(dir: &Path, inputs: impl Iterator<Item = &'a [u8]>) -> Result<(), String> {
    fs::create_dir_all(dir).map_err(|error| failure(dir, &error))?;
    for input in inputs {
        let path = dir.join(format!("{:016x}", xxh64(input, 0)));
        fs::write(&path, input).map_err(|error| failure(&path, &error))?;
    }
    Ok(())
}

/// Counts the inputs in the working directory that the packed corpus lacks, and repacks it if asked.
fn collect(root: &Path, target: &str, repacks: bool) -> Result<usize, String> {
    let dir = root.join(WORKING_DIRS).join(target);
    let inputs = read_inputs(&dir).map_err(|error| failure(&dir, &error))?;
    let mut corpus = Corpus::read(root, target)?;
    let new_inputs = inputs.iter().filter(|input| !corpus.contains(input)).count();

    if repacks {
        corpus.replace(inputs);
        let path = Corpus::path(root, target);
        fs::write(&path, corpus.to_string()).map_err(|error| failure(&path, &error))?;
    }
    Ok(new_inputs)
}

fn read_inputs(dir: &Path) -> io::Result<Vec<Vec<u8>>> {
    fs::read_dir(dir)?.map(|entry| fs::read(entry?.path())).collect()
}

fn failure(path: &Path, error: &io::Error) -> String {
    format!("{}: {error}", path.display())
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
        let parsed = |words: &str| parse(&words.split_whitespace().map(str::to_owned).collect::<Vec<_>>());
        let chosen = Options { targets: vec!["rpc".into(), "mdns".into()], seconds: 5, repacks: false };
        assert_eq!(parsed("rpc --seconds 5 mdns"), Ok(chosen));

        let all = parsed("--repack").expect("it is valid");
        assert_eq!((Ok(all.targets), all.repacks), (targets(), true));

        assert!(
            parsed("rcp").is_err_and(|why| why.starts_with("unknown target 'rcp'; the targets are catalog,"))
        );
        assert!(parsed("--seconds 0").is_err());
    }

    #[test]
    fn decoders_build_without_the_simulator() {
        for target in [CANARY, "native_decoder", "serf_decoder"] {
            assert!(build_of(target).contains(&"--no-default-features"), "{target}");
        }
        assert_eq!(build_of("datagrams"), ["-s", "none", "datagrams"]);
    }

    #[test]
    fn packed_corpus_changes_only_when_asked() {
        let temporary = tempfile::tempdir().expect("the temporary directory can be made");
        let root = temporary.path();
        let packed = Corpus::path(root, "rpc");
        fs::create_dir_all(root.join("fuzz/corpus")).expect("the directory is writable");
        fs::write(&packed, "YQ==\n").expect("the directory is writable");

        unpack(root, "rpc").expect("the corpus is valid");
        fs::write(root.join(WORKING_DIRS).join("rpc/found"), "b").expect("it was unpacked");
        assert_eq!(collect(root, "rpc", false), Ok(1));
        assert_eq!(fs::read_to_string(&packed).expect("it is there"), "YQ==\n");

        // A later run keeps what the first one has found.
        unpack(root, "rpc").expect("the corpus is valid");
        assert_eq!(collect(root, "rpc", true), Ok(1));
        assert_eq!(fs::read_to_string(&packed).expect("it is there"), "YQ==\nYg==\n");
    }
}
