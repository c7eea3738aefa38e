//! What a command line asks for. Each scenario has its own options and its own help.
//!
//! Invariant: an option is refused unless the scenario uses it.

use clap::{Arg, ArgMatches, Args, Command, FromArgMatches, value_parser};
use std::fmt::Write as _;
use std::path::PathBuf;
use villein_sim::agents::{files, fleet};
use villein_sim::leases::faults::Fault as LeaseFault;
use villein_sim::scenarios::settings::Zones;
use villein_sim::scenarios::{self, ClusterArguments, Request, Scenario, Size};
use villein_sim::seed::Seed;
use villein_sim::{agents, leases, search, store, swarm};

const CHECKS: [(&str, &str); 8] = [
    ("swarm", swarm::ABOUT),
    ("leases", leases::ABOUT),
    ("store", store::ABOUT),
    ("search", search::ABOUT),
    ("files", files::ABOUT),
    ("agents", agents::ABOUT),
    ("fleet", fleet::ABOUT),
    ("digests", "check that ten fixed seeds still produce the recorded runs"),
];

const ALL: (&str, &str) = ("all", "run all scenarios that write a report");

/// The scenarios whose usual size is already the largest.
const WITHOUT_FULL: [&str; 4] = ["flipflop", "loss80", "services", "instances"];

#[derive(Debug)]
pub(crate) enum Task {
    Help(String),
    Swarm(Seed, swarm::Campaign, Option<usize>),
    Leases(Seed, Worlds, Vec<LeaseFault>),
    Store(Seed, Worlds, Vec<String>),
    Search(search::Options),
    Files(files::Options),
    Agents(Seed, Worlds, agents::Options),
    Fleet { seed: Seed, options: fleet::Options, is_traced: bool },
    Digests,
    Reports(Box<Reports>),
}

/// Scenarios that write a report.
#[derive(Debug)]
pub(crate) struct Reports {
    pub(crate) scenarios: Vec<&'static Scenario>,
    pub(crate) request: Request,
    pub(crate) zones: Zones,
    pub(crate) out: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct Worlds {
    /// Number of random worlds to run
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = value_parser!(u64).range(1..))]
    pub(crate) seeds: u64,
    /// Print a line-by-line trace of the world
    #[arg(long)]
    pub(crate) trace: bool,
}

#[derive(Debug, Args)]
struct Output {
    /// Smoke test with small clusters, or with few samples
    #[arg(long)]
    quick: bool,
    /// Output directory for HTML reports and plots
    #[arg(long, value_name = "DIR", default_value = "target/sim")]
    out: PathBuf,
}

/// The name and the purpose of each scenario.
pub(crate) fn all() -> impl Iterator<Item = (&'static str, &'static str)> {
    CHECKS
        .into_iter()
        .chain(scenarios::ALL.iter().map(|scenario| (scenario.name, scenario.about)))
        .chain([ALL])
}

/// The tasks of a command line. All its scenarios get the same options. `Err` says what to change.
pub(crate) fn parse(words: &[String]) -> Result<Vec<Task>, String> {
    let (names, options) = split(words)?;
    if names.is_empty() {
        return Ok(vec![Task::Help(overview())]);
    }
    let wants_help = options.iter().any(|word| ["--help", "-h"].contains(word));
    names
        .into_iter()
        .map(|name| if wants_help { Ok(Task::Help(help(name))) } else { task(name, &options) })
        .collect()
}

/// Tells the names of scenarios from the options and their values.
fn split(words: &[String]) -> Result<(Vec<&'static str>, Vec<&str>), String> {
    let commands: Vec<Command> = all().map(|(name, _)| command(name)).collect();
    let takes_value = |word: &str| {
        let mut arguments = commands.iter().filter_map(|command| option(command, word.strip_prefix("--")?));
        arguments.any(|argument| argument.get_action().takes_values())
    };

    let (mut names, mut options) = (Vec::new(), Vec::<&str>::new());
    let mut is_value = false;
    for word in words {
        if is_value || word.starts_with('-') {
            options.push(word);
        } else if let Some((name, _)) = all().find(|(name, _)| name == word) {
            names.push(name);
        } else {
            return Err(format!("unknown scenario '{word}'.\n\n{}", overview()));
        }
        is_value = !is_value && takes_value(word);
    }
    Ok((names, options))
}

/// The options of a scenario.
pub(crate) fn command(name: &'static str) -> Command {
    let option = |name: &'static str, value: &'static str, help: &'static str| {
        Arg::new(name).long(name).value_name(value).help(help)
    };
    let flag = |name: &'static str, help: &'static str| {
        Arg::new(name).long(name).help(help).action(clap::ArgAction::SetTrue)
    };
    let without = || {
        let help = "Comma-separated kinds of faults to disable; the rest of the run is unchanged";
        option("without", "FAULTS", help).value_delimiter(',').action(clap::ArgAction::Append)
    };
    let full = || {
        flag("full", "Use the largest sizes; slow, and needs up to 16 GiB of memory").conflicts_with("quick")
    };

    let bare = Command::new(format!("cargo xtask sim {name}")).no_binary_name(true).disable_help_flag(true);
    let seed = option("seed", "SEED", "Any text, such as a commit hash; the same seed gives the same run");
    let seeded = bare.clone().arg(seed.default_value("1"));
    match name {
        "digests" => bare,
        "search" => search::Options::augment_args(bare),
        "files" => files::Options::augment_args(bare),
        "swarm" => {
            let nodes = option("nodes", "N", "Number of nodes in each world, instead of 2 to 79 at random");
            swarm::Campaign::augment_args(seeded)
                .arg(nodes.alias("hosts").value_parser(value_parser!(u16).range(2..=10_000)))
        }
        "leases" => Worlds::augment_args(seeded).arg(without().value_parser(value_parser!(LeaseFault))),
        "store" => Worlds::augment_args(seeded).arg(without()),
        "agents" => agents::Options::augment_args(Worlds::augment_args(seeded)),
        "fleet" => fleet::Options::augment_args(seeded)
            .arg(flag("trace", "Print a line-by-line trace of each fleet")),
        "settings" => {
            Zones::augment_args(ClusterArguments::augment_args(Output::augment_args(seeded).arg(full())))
        }
        name if WITHOUT_FULL.contains(&name) => Output::augment_args(seeded),
        _ => Output::augment_args(seeded).arg(full()),
    }
}

fn option<'a>(command: &'a Command, name: &str) -> Option<&'a Arg> {
    let is_named = |argument: &&Arg| {
        argument.get_long() == Some(name) || argument.get_all_aliases().is_some_and(|all| all.contains(&name))
    };
    command.get_arguments().find(is_named)
}

fn task(name: &'static str, options: &[&str]) -> Result<Task, String> {
    let command = command(name);
    let given: Vec<&str> =
        options.iter().filter_map(|word| word.strip_prefix("--")?.split('=').next()).collect();
    if let Some(unknown) = given.iter().find(|given| option(&command, given).is_none()) {
        let known: Vec<&str> = command.get_arguments().filter_map(Arg::get_long).collect();
        return Err(refusal(name, unknown, &known));
    }

    let matches = command.try_get_matches_from(options).map_err(|error| error.to_string())?;
    match name {
        "digests" => return Ok(Task::Digests),
        "search" => return Ok(Task::Search(read(&matches))),
        "files" => return Ok(Task::Files(read(&matches))),
        _ => {}
    }
    let seed = Seed::new(matches.get_one::<String>("seed").expect("it has a default"));
    Ok(match name {
        "swarm" => {
            Task::Swarm(seed, read(&matches), matches.get_one::<u16>("nodes").copied().map(usize::from))
        }
        "leases" => Task::Leases(seed, read(&matches), without(&matches)),
        "store" => Task::Store(seed, read(&matches), without(&matches)),
        "agents" => agents_task(seed, &matches, &given)?,
        "fleet" => Task::Fleet { seed, options: read(&matches), is_traced: matches.get_flag("trace") },
        _ => Task::Reports(reports(name, seed, &matches, &given)?.into()),
    })
}

/// `agents` has several modes, and each uses only some of its options.
fn agents_task(seed: Seed, matches: &ArgMatches, given: &[&str]) -> Result<Task, String> {
    let (worlds, options): (Worlds, agents::Options) = (read(matches), read(matches));
    let (mode, used) = options.mode();
    if let Some(unused) = given.iter().find(|name| **name != mode && !used.contains(name)) {
        let scenario = if mode.is_empty() { "agents".to_owned() } else { format!("agents --{mode}") };
        return Err(refusal(&scenario, unused, used));
    }
    // The command that a failure prints has `--seeds 1`.
    if mode == "print-plan" && given.contains(&"seeds") && worlds.seeds != 1 {
        return Err("`agents --print-plan` prints one world: remove --seeds".to_owned());
    }
    Ok(Task::Agents(seed, worlds, options))
}

fn reports(name: &str, seed: Seed, matches: &ArgMatches, given: &[&str]) -> Result<Reports, String> {
    let Output { quick, out } = read(matches);
    let size = match (quick, given.contains(&"full")) {
        (true, _) => Size::Quick,
        (_, true) => Size::Full,
        _ => Size::Usual,
    };

    let defaults = command("settings").get_matches_from([""; 0]);
    let of_cluster = if name == "settings" { matches } else { &defaults };
    let (cluster, zones): (ClusterArguments, Zones) = (read(of_cluster), read(of_cluster));
    let profile = cluster.profile()?;
    zones.check(cluster.nodes)?;
    if let Some(unused) = given.iter().find(|name| name.starts_with("zone-") && !zones.are_several()) {
        return Err(format!("--{unused} has no effect in one zone: add --zones=2 or more"));
    }

    let scenarios = scenarios::ALL.iter().filter(|scenario| name == ALL.0 || scenario.name == name).collect();
    Ok(Reports { scenarios, request: Request { seed, size, cluster, profile }, zones, out })
}

fn read<T: FromArgMatches>(matches: &ArgMatches) -> T {
    T::from_arg_matches(matches).expect("the command has these options")
}

fn without<T: Clone + Send + Sync + 'static>(matches: &ArgMatches) -> Vec<T> {
    matches.get_many("without").into_iter().flatten().cloned().collect()
}

fn refusal(scenario: &str, option: &str, known: &[&str]) -> String {
    let known = if known.is_empty() { "none".to_owned() } else { format!("--{}", known.join(", --")) };
    format!("`{scenario}` does not use the option --{option}; it takes {known}")
}

fn overview() -> String {
    let mut text = "Usage: cargo xtask sim SCENARIO ... [OPTIONS]\n\nChecks and scenarios:\n".to_owned();
    for (name, about) in all() {
        let _ = writeln!(text, "  {name:<14} {about}");
    }
    text + "\n`cargo xtask sim SCENARIO --help` lists the options of one.\n\
            Example: cargo xtask sim settings --nodes=100 --latency=20 --loss=5 --profile=wan"
}

/// The help of one scenario. The product does not use clap's own either.
fn help(name: &'static str) -> String {
    let (_, about) = all().find(|(known, _)| *known == name).expect("it is a scenario");
    let mut text = format!("Usage: cargo xtask sim {name} [OPTIONS]\n\nPurpose: {about}.\n");
    for argument in command(name).get_arguments() {
        let takes_value = argument.get_action().takes_values();
        let value = argument.get_value_names().and_then(<[_]>::first).filter(|_| takes_value);
        let usage = format!(
            "{} {}",
            argument.get_long().unwrap_or_default(),
            value.map_or("", |value| value.as_str())
        );
        let _ = write!(text, "\n  --{usage:<20} {}", argument.get_help().map_or_default(ToString::to_string));

        if let Some(default) = argument.get_default_values().first().filter(|_| takes_value) {
            let _ = write!(text, " [default: {}]", default.display());
        }
        if let Some(aliases) = argument.get_all_aliases() {
            let _ = write!(text, " [also: --{}]", aliases.join(", --"));
        }
        let values: Vec<String> = match (name, argument.get_long()) {
            ("store", Some("without")) => store::fault_names(),
            _ => argument.get_possible_values().iter().map(|value| value.get_name().to_owned()).collect(),
        };
        if takes_value && !values.is_empty() {
            let _ = write!(text, "\n{:25}[values: {}]", "", values.join(", "));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The tasks of a line, as text that can be compared.
    fn parsed(line: &str) -> Result<String, String> {
        parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
            .map(|tasks| format!("{tasks:?}"))
    }

    /// Each option of any scenario, with a value that is valid somewhere and is no default.
    fn all_options() -> Vec<String> {
        let commands: Vec<Command> = all().map(|(name, _)| command(name)).collect();
        let with_value = |argument: &Arg| {
            let name = argument.get_long().expect("there are only options");
            let value = match (name, argument.get_possible_values().first()) {
                _ if !argument.get_action().takes_values() => return format!("--{name}"),
                (_, Some(value)) => value.get_name().to_owned(),
                ("profile", _) => "wan".to_owned(),
                ("set", _) => "suspicion_mult=6".to_owned(),
                _ => "7".to_owned(),
            };
            format!("--{name}={value}")
        };
        commands.iter().flat_map(Command::get_arguments).map(with_value).collect()
    }

    #[test]
    fn each_option_is_refused_or_changes_the_task() {
        let modes = [
            "--rollout=9",
            "--elections",
            "--bootstrap",
            "--operator",
            "--plan=x",
            "--print-plan",
            "--planted",
        ];
        let lines = all().map(|(name, _)| name.to_owned()).chain(modes.map(|mode| format!("agents {mode}")));
        let options: std::collections::BTreeSet<String> = all_options().into_iter().collect();
        for line in lines {
            let plain = parsed(&line).expect("it needs no option");
            for option in &options {
                assert_ne!(parsed(&format!("{line} {option}")).as_ref(), Ok(&plain), "{line} {option}");
            }
        }
    }

    #[test]
    fn unused_option_is_refused_with_the_known_ones() {
        for (line, expected) in [
            (
                "convergence --nodes=3000",
                "`convergence` does not use the option --nodes; it takes --seed, --quick",
            ),
            ("swarm leases --nodes 9", "`leases` does not use the option --nodes"),
            ("instances --full", "does not use the option --full"),
            ("digests --seed=2", "it takes none"),
            ("agents --elections --omit=wipe", "`agents --elections` does not use the option --omit"),
            ("agents --operator --bootstrap", "`agents --bootstrap` does not use the option --operator"),
            ("agents --operator --aim=StatusIsClean", "`agents --operator` does not use the option --aim"),
            ("agents --servers=3", "`agents` does not use the option --servers"),
            ("settings --zone-loss=1", "add --zones=2"),
            ("swarm --seeds=0", "--seeds"),
            ("sworm", "unknown scenario 'sworm'"),
        ] {
            let error = parsed(line).expect_err(line);
            assert!(error.contains(expected), "{line}: {error}");
        }
    }

    #[test]
    fn nodes_and_hosts_are_one_option() {
        for name in ["swarm", "fleet", "settings"] {
            let with_nodes = parsed(&format!("{name} --nodes=30")).expect("it takes a size");
            assert_eq!(parsed(&format!("--hosts 30 {name}")), Ok(with_nodes));
        }
    }

    #[test]
    fn help_of_a_scenario_has_only_its_options() {
        for (name, _) in all() {
            command(name).debug_assert();
        }
        let help = help("leases");
        assert!(
            help.contains("--without FAULTS") && help.contains("partition") && !help.contains("--nodes"),
            "{help}"
        );
    }
}
