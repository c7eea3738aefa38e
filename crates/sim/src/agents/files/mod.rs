//! Tries every schedule of a few faults over a whole update of generated files, and over a whole `villein reload`.
//!
//! One production agent runs as a black box beside a model of its `program`. `setups` has the hosts and operations,
//! `schedules` the faults, `run` the course of one schedule, and `rules` what must hold. The rules see only replies, the disk
//! and the program. `docs/internals/simulator.md` says what that covers, and what it does not.

mod commands;
mod contents;
mod host;
mod program;
mod rules;
mod run;
mod schedules;
mod setups;
#[cfg(test)]
mod tests;

use self::schedules::{Case, Depth, Strike, Tally};
use self::setups::Operation;
use crate::report::numbers::count;
use crate::say;
use clap::builder::PossibleValuesParser;
use clap::{Args, value_parser};

/// Purpose, in one line.
pub const ABOUT: &str = "try every schedule of a few faults on updates and reloads of generated files";

/// The schedule without a fault.
const NO_FAULT: &str = "none";

/// The options of `cargo xtask sim files`.
#[derive(Clone, Debug, Args)]
pub struct Options {
    /// Search only this host
    #[arg(long, value_name = "NAME", value_parser = PossibleValuesParser::new(setups::ALL.iter().map(|setup| setup.name)))]
    setup: Option<String>,
    /// Search only this operation
    #[arg(long, value_name = "NAME", value_enum)]
    operation: Option<Operation>,
    /// Most faults in a schedule
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = value_parser!(u8).range(0..=3))]
    faults: u8,
    /// Run only one in N of the schedules with several faults
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u16).range(1..))]
    sample: u16,
    /// Trace one schedule instead, with the agent's log, such as 3:slow,7:kill or none
    #[arg(long, value_name = "FAULTS", requires_all = ["setup", "operation"], conflicts_with_all = ["faults", "sample"])]
    schedule: Option<String>,
}

/// Runs the search, and returns whether every rule held in every schedule. `Err` says what is wrong with the options.
pub fn run(options: &Options) -> Result<bool, String> {
    let cases = cases(options)?;
    if let Some(schedule) = &options.schedule {
        return trace(cases[0], schedule);
    }

    let depth = Depth { faults: options.faults.into(), sample: options.sample.into() };
    let (mut schedules, mut holds) = (0, true);
    for case in cases {
        let tally = case.search(depth);
        report(case, &tally);
        schedules += tally.schedules;
        holds &= tally.failures.is_empty();
    }

    let verdict = if holds { "every rule held in" } else { "rules were broken among" };
    let plural = if depth.faults == 1 { "" } else { "s" };
    say::line(format_args!(
        "{verdict} {} schedules of up to {} fault{plural}",
        count(schedules),
        depth.faults
    ));
    Ok(holds)
}

fn cases(options: &Options) -> Result<Vec<Case>, String> {
    let setups =
        setups::ALL.iter().filter(|setup| options.setup.as_ref().is_none_or(|name| name == setup.name));
    let mut cases: Vec<Case> =
        setups.flat_map(|setup| setup.operations().map(move |operation| Case { setup, operation })).collect();
    let known: Vec<String> = cases.iter().map(|case| case.operation.to_string()).collect();

    cases.retain(|case| options.operation.is_none_or(|operation| operation == case.operation));
    if cases.is_empty() {
        return Err(format!("this setup has only the operations {}", known.join(", ")));
    }
    Ok(cases)
}

fn trace(case: Case, schedule: &str) -> Result<bool, String> {
    let strikes = schedule.split(',').filter(|strike| *strike != NO_FAULT);
    let schedule: Vec<Strike> = strikes.map(str::parse).collect::<Result<_, _>>()?;

    let violations = run::run(case, &schedule, true).violations;
    for (rule, how) in &violations {
        say::line(format_args!("{rule:?}: {how}"));
    }
    if violations.is_empty() {
        say::line("every rule held");
    }
    Ok(violations.is_empty())
}

fn report(Case { setup, operation }: Case, tally: &Tally) {
    say::line(format_args!("{:<15} {operation:<15} {:>7} schedules", setup.name, count(tally.schedules)));
    for ((rule, how), failure) in &tally.failures {
        let strikes: Vec<String> = failure.shortest.iter().map(ToString::to_string).collect();
        let schedule = if strikes.is_empty() { NO_FAULT.to_owned() } else { strikes.join(",") };
        say::line(format_args!(
            "  {rule:?}, in {}: {how}\n    cargo xtask sim files --setup={} --operation={operation} --schedule={schedule}",
            count(failure.count),
            setup.name,
        ));
    }
}
