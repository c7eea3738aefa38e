//! The simulator's command line: `cargo xtask sim`, and `cargo xtask fuzz`.

mod fuzzing;

use clap::{CommandFactory, Parser};
use std::path::PathBuf;
use std::process::ExitCode;
use villein_sim::internal::{agents, fleet, store};
use villein_sim::scenarios::{self, ClusterArguments, Request, Scenario, Size};
use villein_sim::seed::Seed;
use villein_sim::{leases, pages, say, swarm};

/// Runs the production core of thousands of nodes on a simulated network, from one seed.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask sim", disable_help_flag = true)]
struct Arguments {
    /// What to run: `swarm`, `leases`, `store`, `agents`, `fleet`, `all`, or scenario names
    what: Vec<String>,
    /// Any string, such as a commit hash; the same seed gives the same run
    #[arg(long, default_value = "1")]
    seed: String,
    /// Smoke test with small clusters
    #[arg(long)]
    quick: bool,
    /// Use the cluster sizes of the published experiments; slow, and needs up to 16 GiB of memory
    #[arg(long, conflicts_with = "quick")]
    full: bool,
    /// Output directory for HTML reports and plots
    #[arg(long, value_name = "DIR", default_value = "target/sim")]
    out: PathBuf,
    /// Show this help and exit
    #[arg(long, short)]
    help: bool,
    #[command(flatten)]
    swarm: swarm::Campaign,
    #[command(flatten)]
    agents: agents::Options,
    #[command(flatten)]
    fleet: fleet::Options,
    #[command(flatten)]
    cluster: ClusterArguments,
}

/// The arguments of `store`, whose faults are not those of `swarm`.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask sim store", disable_help_flag = true)]
struct StoreArguments {
    #[arg(long, default_value = "1")]
    seed: String,
    #[arg(long, default_value_t = 20)]
    seeds: u64,
    #[arg(long, value_delimiter = ',')]
    without: Vec<String>,
    #[arg(long)]
    trace: bool,
}

const DIGESTS: &str = "crates/sim/tests/golden/digests.txt";

fn list() -> String {
    let line = |(name, about): (&str, &str)| format!("  {name:<14} {about}\n");
    let scenarios: String =
        scenarios::ALL.iter().map(|scenario| line((scenario.name, scenario.about))).collect();
    let checks = [
        ("swarm", swarm::ABOUT),
        ("leases", leases::ABOUT),
        ("store", store::ABOUT),
        ("agents", agents::ABOUT),
        ("fleet", fleet::ABOUT),
        ("digests", "check that ten fixed seeds still produce the recorded runs"),
    ]
    .map(line);
    format!("Checks and scenarios:\n{}{scenarios}", checks.concat())
}

/// List of all scenarios and options. The product does not use clap's own help either.
fn help() -> String {
    let mut lines = vec!["Usage: cargo xtask sim SCENARIO ... [OPTIONS]\n".to_owned(), list()];
    let mut heading = None;
    for flag in Arguments::command().get_arguments().filter(|argument| !argument.is_positional()) {
        if heading.as_deref() != Some(flag.get_help_heading().unwrap_or("Options")) {
            heading = Some(flag.get_help_heading().unwrap_or("Options").to_owned());
            lines.extend(heading.iter().map(|heading| format!("\n{heading}:")));
        }
        let takes_value = flag.get_action().takes_values();
        let value = flag.get_value_names().and_then(|names| names.first()).filter(|_| takes_value);
        let name = [flag.get_long(), value.map(clap::builder::Str::as_str)]
            .into_iter()
            .flatten()
            .collect::<Vec<_>>();
        let default = flag.get_default_values().first().filter(|_| takes_value);
        let default = default.map_or(String::new(), |value| format!(" [default: {}]", value.display()));
        let help = flag.get_help().map(ToString::to_string).unwrap_or_default();
        lines.push(format!("  --{:<19} {help}{default}", name.join(" ")));
    }
    lines.push(
        "\nExample: cargo xtask sim settings --nodes=100 --latency=20 --loss=5 --profile=wan".to_owned(),
    );
    lines.join("\n")
}

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let result = match words.split_first() {
        Some((first, rest)) if first == "fuzz" => fuzzing::run(rest),
        Some((first, _))
            if first == "store"
                && let Ok(arguments) = StoreArguments::try_parse_from(&words) =>
        {
            store::run(&Seed::new(&arguments.seed), arguments.seeds, &arguments.without, arguments.trace)
        }
        _ => {
            pages::enlarge();
            run(&Arguments::parse())
        }
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(2)
        }
    }
}

/// Runs what the command line names, and returns whether every claim holds.
fn run(arguments: &Arguments) -> Result<bool, String> {
    if arguments.what.is_empty() || arguments.help {
        say::line(help());
        return Ok(true);
    }
    let mut holds = true;
    for name in &arguments.what {
        if name == "digests" {
            holds &= digests();
            continue;
        }
        if name == "leases" {
            holds &= leases::run(&Seed::new(&arguments.seed), arguments.swarm.seeds, arguments.swarm.trace);
            continue;
        }
        if name == "store" {
            return Err(
                "`store` runs alone, followed only by --seed, --seeds, --without and --trace".to_owned()
            );
        }
        if name == "agents" {
            let swarm::Campaign { seeds, trace, .. } = arguments.swarm;
            holds &= agents::run(&Seed::new(&arguments.seed), seeds, &arguments.agents, trace);
            continue;
        }
        if name == "fleet" {
            holds &= fleet::run(&Seed::new(&arguments.seed), &arguments.fleet, arguments.swarm.trace);
            continue;
        }
        if name == "swarm" {
            holds &= swarm::run(&Seed::new(&arguments.seed), &arguments.swarm)?;
            continue;
        }
        let chosen: Vec<&Scenario> =
            scenarios::ALL.iter().filter(|scenario| name == "all" || scenario.name == name).collect();
        if chosen.is_empty() {
            return Err(format!("unknown scenario '{name}'. {}", list()));
        }
        for scenario in chosen {
            holds &= answer(scenario, arguments)?;
        }
    }
    Ok(holds)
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

fn answer(scenario: &Scenario, arguments: &Arguments) -> Result<bool, String> {
    let size = match (arguments.quick, arguments.full) {
        (true, _) => Size::Quick,
        (_, true) => Size::Full,
        _ => Size::Usual,
    };
    let request = Request {
        seed: Seed::new(&arguments.seed),
        size,
        cluster: arguments.cluster.clone(),
        profile: arguments.cluster.profile()?,
    };
    let mut report = (scenario.run)(&request);
    let words: Vec<String> = std::env::args().skip(1).collect();
    report.ran(&format!("cargo xtask sim {}", words.join(" ")), &arguments.seed);
    say::line(report.text_form(110));
    say::line(format_args!("{}\n", report.save(&arguments.out)?.display()));
    Ok(report.holds())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_lists_every_flag() {
        Arguments::command().debug_assert();
        let help = help();
        for flag in [
            "--seed SEED",
            "--without FAULTS",
            "--set SETTING=VALUE",
            "[default: 100]",
            "swarm ",
            "lifeguard ",
        ] {
            assert!(help.contains(flag), "{flag}: {help}");
        }
    }
}
