//! The simulator's program: `cargo xtask sim`.

mod command_line;

use self::command_line::{Reports, Task};
use std::fs;
use std::path::Path;
use std::process::ExitCode;
use villein_sim::agents::{files, fleet};
use villein_sim::scenarios::settings;
use villein_sim::{agents, fuzz, leases, pages, say, search, store, swarm};
use xxhash_rust::xxh64::xxh64;

const DIGESTS: &str = "crates/sim/tests/golden/digests.txt";

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let result = match &words[..] {
        [task, dir] if task == "fuzz-seeds" => write_fuzz_seeds(Path::new(dir)).map(|()| true),
        _ => command_line::parse(&words).and_then(|tasks| {
            pages::enlarge();
            tasks.iter().try_fold(true, |holds, task| Ok(holds & run(task, &words)?))
        }),
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{}", error.trim_end());
            ExitCode::from(2)
        }
    }
}

/// Returns whether every rule and claim holds.
fn run(task: &Task, words: &[String]) -> Result<bool, String> {
    Ok(match task {
        Task::Help(text) => {
            say::line(text);
            true
        }
        Task::Swarm(seed, campaign, nodes) => swarm::run_with_size(seed, campaign, *nodes),
        Task::Leases(seed, worlds, without) => leases::run_without(seed, worlds.seeds, without, worlds.trace),
        Task::Store(seed, worlds, without) => store::run(seed, worlds.seeds, without, worlds.trace)?,
        Task::Search(options) => search::run(options)?,
        Task::Files(options) => files::run(options)?,
        Task::Agents(seed, worlds, options) => agents::run(seed, worlds.seeds, options, worlds.trace),
        Task::Fleet { seed, options, is_traced } => fleet::run(seed, options, *is_traced),
        Task::Digests => digests(),
        Task::Reports(reports) => write_reports(reports, words)?,
    })
}

/// Whether the nodes do the same as when the digests were last reviewed. A change of the protocol changes the digests;
/// after a review they are written to the file again.
fn digests() -> bool {
    let (known, now) = (include_str!("../tests/golden/digests.txt"), swarm::digests());
    say::line(now.trim_end());
    if known != now {
        eprintln!(
            "node behaviour has changed; if that is intended, run: cargo xtask sim digests > {DIGESTS}"
        );
    }
    known == now
}

fn write_reports(
    Reports { scenarios, request, zones, out }: &Reports,
    words: &[String],
) -> Result<bool, String> {
    let mut holds = true;
    for scenario in scenarios {
        let mut report = match scenario.name {
            "settings" => settings::run_in_zones(request, zones),
            _ => (scenario.run)(request),
        };
        report.ran(&format!("cargo xtask sim {}", words.join(" ")), request.seed.to_string());
        say::line(report.text_form(110));
        say::line(format_args!("{}\n", report.save(out)?.display()));
        holds &= report.holds();
    }
    Ok(holds)
}

/// Writes the first inputs of each fuzz target into a directory of its name, for `crates/fuzzer`.
fn write_fuzz_seeds(dirs: &Path) -> Result<(), String> {
    let seeds =
        fuzz::seeds(Path::new("crates")).map_err(|error| format!("cannot read the golden bytes: {error}"))?;
    for (target, bytes) in seeds {
        let dir = dirs.join(target);
        let written = fs::create_dir_all(&dir)
            .and_then(|()| fs::write(dir.join(format!("{:016x}", xxh64(&bytes, 0))), &bytes));
        written.map_err(|error| format!("{}: {error}", dir.display()))?;
    }
    Ok(())
}
