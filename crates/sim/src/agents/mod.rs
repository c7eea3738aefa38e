//! Worlds of whole agents, under operations that overlap.
//!
//! A seed gives a [`plan`]: a few hosts and the operations on them. The [`world`] runs a production agent on each host of
//! a [`site`], [`truth`] records what the operator has been promised, and [`rules`] compare the two. A failing plan is shrunk
//! to the operations that it needs.

mod bootstrap;
pub(crate) mod elections;
pub(crate) mod fleet;
pub(crate) mod handwritten;
pub(crate) mod incident;
pub(crate) mod operator;
pub(crate) mod partial;
pub(crate) mod plan;
pub(crate) mod planted;
mod rerun;
pub(crate) mod rollout;
pub(crate) mod rules;
pub(crate) mod run;
mod site;
mod truth;
pub(crate) mod world;

use self::partial::Partial;
use self::plan::{Ending, Kind, Plan, Store};
use self::planted::Fault;
use self::rules::Rule;
use self::run::{Coverage, Outcome};
use crate::campaign::{self, Verdict};
use crate::report::numbers::count;
use crate::say;
use crate::seed::Seed;
use clap::ValueEnum;
use std::path::PathBuf;
use std::sync::Mutex;

/// Purpose, in one line.
pub const ABOUT: &str = "check whole agents under overlapping drains, restarts, reloads and disk failures";

/// Number of worlds from which on a campaign fails if an operation or a rule never came up.
const FULL_CAMPAIGN: u64 = 200;

/// Number of failures that a campaign shrinks and prints.
const FAILURES_SHOWN: u64 = 10;

/// Number of worlds in which a planted fault must be found.
const SEARCH: u64 = 5000;

/// Options.
#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// Comma-separated kinds of operations to omit
    #[arg(long, value_name = "KINDS", value_delimiter = ',', value_enum)]
    omit: Vec<Kind>,
    /// Run only the operations with these numbers, as printed in a failure report
    #[arg(long, value_name = "NUMBERS", value_delimiter = ',')]
    only: Option<Vec<usize>>,
    /// Run `villein init` in each world, instead of a fifth of them
    #[arg(long, value_name = "FATE", value_enum)]
    store: Option<Store>,
    /// End each world in this way, instead of a tenth of them in full
    #[arg(long, value_name = "ENDING", value_enum)]
    ending: Option<Ending>,
    /// Check only this rule
    #[arg(long, value_name = "RULE", value_enum)]
    rule: Option<Rule>,
    /// Instead of random worlds, run the plan in this file, or all plans in this directory
    #[arg(long, value_name = "PATH")]
    plan: Option<PathBuf>,
    /// Instead of running the world of --seed, print its plan as --plan reads it
    #[arg(long)]
    print_plan: bool,
    /// Report all failing worlds, without shrinking them
    #[arg(long)]
    no_shrink: bool,
    /// Plant each known bug in turn, and fail unless the random worlds find it
    #[arg(long)]
    planted: bool,
    /// Instead of worlds with faults, run those in which an operator follows the manual
    #[arg(long)]
    operator: bool,
    /// Have that operator perform this procedure in every world, between two random ones
    #[arg(long, requires = "operator")]
    procedure: Option<operator::Procedure>,
    /// Instead of those, run worlds of two to five hosts whose duty has no quorum
    #[arg(long)]
    elections: bool,
    /// Instead of those, run worlds whose hosts create the store from one identical file
    #[arg(long)]
    bootstrap: bool,
    /// Instead of random worlds, run a rolling deployment in a cluster of this size
    #[arg(long, value_name = "AGENTS")]
    rollout: Option<usize>,
    /// Number of web servers in the rolling deployment
    #[arg(long, value_name = "N", default_value_t = 100)]
    servers: usize,
}

impl Options {
    /// The flag that decides what [`run`] does, and the further options that it uses then.
    pub fn mode(&self) -> (&'static str, &'static [&'static str]) {
        if self.rollout.is_some() {
            ("rollout", &["seed", "servers", "trace"])
        } else if self.elections {
            ("elections", &["seed", "seeds", "trace"])
        } else if self.bootstrap {
            ("bootstrap", &["seed", "seeds", "trace"])
        } else if self.operator {
            ("operator", &["seed", "seeds", "procedure", "trace"])
        } else if self.plan.is_some() {
            ("plan", &["omit", "only", "store", "ending", "rule", "trace"])
        } else if self.print_plan {
            ("print-plan", &["seed", "seeds", "omit", "only", "store", "ending", "rule"])
        } else if self.planted {
            ("planted", &["seed"])
        } else {
            ("", &["seed", "seeds", "omit", "only", "store", "ending", "rule", "no-shrink", "trace"])
        }
    }

    /// The plan without the operations and rules that are not wanted.
    fn narrow(&self, mut plan: Plan) -> Plan {
        if let Some(store) = self.store {
            plan = plan.with_store(store);
        }
        // Number 0 belongs to the world itself.
        plan.steps.retain(|step| {
            let is_chosen = self.only.as_ref().is_none_or(|only| only.contains(&step.number));
            step.number == 0 || is_chosen && !self.omit.contains(&step.operation.kind())
        });
        Plan { only_rule: self.rule, ending: self.ending.unwrap_or(plan.ending), ..plan }
    }
}

#[derive(Default)]
struct Tally {
    verdict: Verdict,
    inputs: u64,
    coverage: Coverage,
}

/// Does what the options ask for, and returns whether that has passed.
pub fn run(seed: &Seed, worlds: u64, options: &Options, is_traced: bool) -> bool {
    if let Some(hosts) = options.rollout {
        let result = rollout::run(seed, hosts, options.servers, is_traced);
        say::line(result.as_ref().unwrap_or_else(|what| what));
        result.is_ok()
    } else if options.elections {
        elections::campaign(seed, worlds, is_traced)
    } else if options.bootstrap {
        bootstrap::campaign(seed, worlds, is_traced)
    } else if options.operator {
        operator::campaign(seed, worlds, options.procedure, is_traced)
    } else if let Some(path) = &options.plan {
        rerun::check(path, options, is_traced)
    } else if options.print_plan {
        say::line(options.narrow(Plan::draw(seed.clone())).encode().trim_end());
        true
    } else if options.planted {
        Fault::ALL.map(|(fault, rule)| find(seed, fault, rule)).iter().all(|is_found| *is_found)
    } else {
        campaign(seed, worlds, options, is_traced)
    }
}

/// Runs random worlds with a planted fault until its rule breaks, and returns whether it did.
fn find(seed: &Seed, fault: Fault, rule: Rule) -> bool {
    let breaks = |number: &u64| {
        let plan = Plan::draw_from(Seed::new(format!("{seed}/{number}")), fault.operations());
        let plan = if Rule::OF_STORE.contains(&rule) { plan.with_store(Store::Managed) } else { plan };
        let plan = Plan { planted: Some(fault), only_rule: Some(rule), ..fault.adapt(plan) };
        run::run(&plan, false).violation.is_some_and(|violation| violation.rule == rule)
    };
    let found = (1..=SEARCH).find(breaks);
    match found {
        Some(number) => say::line(format_args!("{fault:?}: breaks {rule:?} in world {number}")),
        None => say::line(format_args!("{fault:?}: NOT FOUND in {} worlds", count(SEARCH))),
    }
    found.is_some()
}

/// Runs so many worlds, and returns whether every rule held in each.
fn campaign(seed: &Seed, worlds: u64, options: &Options, is_traced: bool) -> bool {
    let tally = run_worlds(seed, worlds, |seed, tally| {
        let plan = options.narrow(Plan::draw(seed));
        let Outcome { violation, coverage, inputs } = run::run(&plan, is_traced);
        let failures = tally.lock().expect("no worker panics").add(
            plan.roles.len(),
            violation.is_some(),
            &coverage,
            inputs,
        );
        let violation = violation.filter(|_| options.no_shrink || failures <= FAILURES_SHOWN)?;
        Some(if options.no_shrink {
            format!("{}: {violation}", plan.seed)
        } else {
            describe(&shrink(plan, violation.rule))
        })
    });
    let is_full = worlds >= FULL_CAMPAIGN
        && options.omit.is_empty()
        && options.store.is_none()
        && options.only.is_none();
    let operations = Kind::value_variants().iter().map(|kind| kind.counter());
    let failures = Partial::value_variants().iter().map(|partial| partial.counter());
    let rules = Rule::COUNTED.into_iter().chain(Rule::OF_STORE).map(Rule::counter);
    tally.print(operations.chain(failures).chain(rules).filter(|_| is_full))
}

/// Runs a world for each of so many seeds, on all cores, and prints what each returns.
fn run_worlds(seed: &Seed, worlds: u64, run: impl Fn(Seed, &Mutex<Tally>) -> Option<String> + Sync) -> Tally {
    let tally = Mutex::new(Tally::default());
    campaign::run(seed, worlds, false, |seed| run(seed, &tally));
    tally.into_inner().expect("no worker panics")
}

impl Tally {
    /// Adds a world, and returns the number of failures so far.
    fn add(&mut self, hosts: usize, has_failed: bool, coverage: &Coverage, inputs: u64) -> u64 {
        self.verdict.add(hosts, has_failed);
        self.inputs += inputs;
        for (name, times) in coverage {
            *self.coverage.entry(name.clone()).or_default() += times;
        }
        self.verdict.failures
    }

    /// Prints the summary, and returns whether every rule has held and all that is `expected` has come up.
    fn print(&self, expected: impl Iterator<Item = String>) -> bool {
        for (name, times) in &self.coverage {
            say::line(format_args!("{:>12}  {name}", count(*times)));
        }

        let gaps: Vec<String> = expected.filter(|name| !self.coverage.contains_key(name)).collect();
        say::line(format_args!("{} inputs", count(self.inputs)));
        if !gaps.is_empty() {
            say::line(format_args!("not covered: {}", gaps.join(", ")));
        }
        say::line(self.verdict.text("hosts"));
        self.verdict.failures == 0 && gaps.is_empty()
    }
}

/// Removes operations until the rule holds without any one of the rest.
pub fn shrink(mut plan: Plan, rule: Rule) -> Plan {
    loop {
        let before = plan.steps.len();
        for at in (0..before).rev() {
            let step = plan.steps.remove(at);
            if run::run(&plan, false).violation.is_none_or(|violation| violation.rule != rule) {
                plan.steps.insert(at, step);
            }
        }
        if plan.steps.len() == before {
            return plan;
        }
    }
}

/// The violation of a failing plan, its operations, and the command that reproduces it.
fn describe(plan: &Plan) -> String {
    let violation = run::run(plan, false).violation.expect("runs are reproducible");
    let mut lines = vec![violation.to_string()];
    lines.extend(plan.steps.iter().map(|step| format!("    {step}")));
    // Number 0 selects no further operation.
    let numbers: Vec<String> = plan.steps.iter().map(|step| step.number.to_string()).collect();
    let only = if numbers.is_empty() { "0".to_owned() } else { numbers.join(",") };
    let rule = plan.only_rule.map(|rule| format!(" --rule {rule:?}")).unwrap_or_default();
    let store = plan.store.map(|store| format!(" --store {store:?}").to_lowercase()).unwrap_or_default();
    lines.push(format!(
        "    cargo xtask sim agents --seeds 1 --seed '{}' --only {only}{rule}{store} --trace",
        plan.seed
    ));
    lines.join("\n")
}

#[cfg(test)]
mod tests;
