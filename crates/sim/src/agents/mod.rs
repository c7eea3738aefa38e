//! Worlds of whole agents, under operations that overlap.
//!
//! A seed gives a [`plan`]: a few hosts and the operations on them. The [`world`] runs a production agent on each host of
//! a [`site`], [`truth`] records what the operator has been promised, and [`rules`] compare the two. A failing plan is shrunk
//! to the operations that it needs.

mod bootstrap;
pub(crate) mod elections;
mod episodes;
pub mod files;
pub mod fleet;
pub mod handwritten;
pub mod incident;
pub(crate) mod operator;
pub(crate) mod partial;
pub mod plan;
pub mod planted;
mod rerun;
pub mod rollout;
pub mod rules;
pub mod run;
mod site;
mod truth;
mod usage;
pub mod world;

use self::episodes::Selection;
use self::partial::Partial;
use self::plan::{Ending, Kind, Plan, Store};
use self::planted::Fault;
use self::rules::{Rule, Violation};
use self::run::{Coverage, Outcome};
use crate::campaign::{self, FAILURES_SHRUNK, Verdict};
use crate::report::numbers::count;
use crate::say;
use crate::seed::Seed;
use clap::ValueEnum;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use villein_core::time::Instant;

/// Purpose, in one line.
pub const ABOUT: &str = "check whole agents under overlapping drains, restarts, reloads and disk failures";

/// Number of worlds from which on a campaign fails if an operation or a rule never came up.
const FULL_CAMPAIGN: u64 = 200;

/// Number of worlds from which on it also fails if a rule is rare, and no world aims at it.
const LONG_CAMPAIGN: u64 = 1000;

/// Number of worlds in which a planted fault must be found.
const SEARCH: u64 = 5000;

/// Options.
#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// Comma-separated kinds of operations to omit
    #[arg(long, value_name = "KINDS", value_delimiter = ',', value_enum)]
    omit: Vec<Kind>,
    /// Run only the operations or episodes with these numbers, as in a failure report, a trace or a plan
    #[arg(long, value_name = "NUMBERS", value_delimiter = ',')]
    only: Option<Vec<usize>>,
    /// Run `villein init` in each world, instead of a fifth of them
    #[arg(long, value_name = "FATE", value_enum)]
    store: Option<Store>,
    /// End each world in this way, instead of a tenth of them in full
    #[arg(long, value_name = "ENDING", value_enum)]
    ending: Option<Ending>,
    /// Let every world aim at this rule, instead of a fifth at rules that seldom apply
    #[arg(long, value_name = "RULE", value_enum)]
    aim: Option<Rule>,
    /// Save the plan of each failing world in this directory
    #[arg(long, value_name = "DIR")]
    keep: Option<PathBuf>,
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
    /// The flag that decides what [`run()`] does, and the further options that it uses then.
    pub fn mode(&self) -> (&'static str, &'static [&'static str]) {
        if self.rollout.is_some() {
            ("rollout", &["seed", "servers", "trace"])
        } else if self.elections {
            ("elections", &["seed", "seeds", "only", "trace"])
        } else if self.bootstrap {
            ("bootstrap", &["seed", "seeds", "only", "trace"])
        } else if self.operator {
            ("operator", &["seed", "seeds", "procedure", "only", "trace"])
        } else if self.plan.is_some() {
            ("plan", &["omit", "only", "store", "ending", "rule", "trace"])
        } else if self.print_plan {
            ("print-plan", &["seed", "seeds", "omit", "only", "store", "ending", "aim", "rule"])
        } else if self.planted {
            ("planted", &["seed", "rule"])
        } else {
            (
                "",
                &[
                    "seed",
                    "seeds",
                    "omit",
                    "only",
                    "store",
                    "ending",
                    "aim",
                    "keep",
                    "rule",
                    "no-shrink",
                    "trace",
                ],
            )
        }
    }

    fn draw(&self, seed: Seed) -> Plan {
        self.narrow(if self.aim.is_some() { Plan::draw_aimed(seed, self.aim) } else { Plan::draw(seed) })
    }

    /// The options that change what a seed draws, each after a space.
    fn flags(&self) -> String {
        let flags = [
            self.store.map(|store| format!(" --store {store:?}").to_lowercase()),
            self.ending.map(|ending| format!(" --ending {ending:?}").to_lowercase()),
            self.aim.map(|rule| format!(" --aim {rule:?}")),
            self.rule.map(|rule| format!(" --rule {rule:?}")),
        ];
        flags.into_iter().flatten().collect()
    }

    /// Checks that a narrowed plan has each chosen operation. A mistyped number would otherwise look like a fix.
    fn check_numbers(&self, plan: &Plan) -> Result<(), String> {
        let is_absent =
            |number: &&usize| **number > 0 && plan.steps.iter().all(|step| step.number != **number);
        match self.only.iter().flatten().find(is_absent) {
            Some(number) => Err(format!("has no operation {number}: correct --only")),
            None => Ok(()),
        }
    }

    /// What the summary must add about the rules that were asked for, so that a pass claims no more than it has shown.
    fn caveats(&self, coverage: &Coverage) -> Vec<String> {
        let mut lines: Vec<String> =
            self.rule.iter().map(|rule| format!("only {rule:?} was checked")).collect();
        let is_named = |rule: &Rule| [self.aim, self.rule].contains(&Some(*rule));
        let unused = Rule::counted().filter(is_named).filter(|rule| !coverage.contains_key(&rule.counter()));
        lines.extend(unused.map(|rule| format!("{rule:?} applied in no world")));
        lines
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
    let selection = Selection { only: options.only.clone(), is_traced, records_usage: false };
    if let Some(hosts) = options.rollout {
        let result = rollout::run(seed, hosts, options.servers, is_traced);
        say::line(result.as_ref().unwrap_or_else(|what| what));
        result.is_ok()
    } else if options.elections {
        elections::campaign(seed, worlds, &selection)
    } else if options.bootstrap {
        bootstrap::campaign(seed, worlds, &selection)
    } else if options.operator {
        operator::campaign(seed, worlds, options.procedure, &selection)
    } else if let Some(path) = &options.plan {
        rerun::check(path, options, is_traced)
    } else if options.print_plan {
        say::line(options.draw(seed.clone()).encode().trim_end());
        true
    } else if options.planted {
        let planted =
            Fault::ALL.into_iter().filter(|(_, rule)| options.rule.is_none_or(|only| only == *rule));
        planted.filter(|(fault, rule)| !find(seed, *fault, *rule)).count() == 0
    } else {
        campaign(seed, worlds, options, is_traced)
    }
}

/// Runs random worlds with a planted fault until its rule breaks, and returns whether it did.
fn find(seed: &Seed, fault: Fault, rule: Rule) -> bool {
    let breaks = |number: &u64| {
        let plan = fault.draw(Seed::new(format!("{seed}/{number}")), rule);
        run::run(&plan, false).violation.is_some_and(|violation| violation.rule == rule)
    };
    let found = (fault.first_world()..).take(SEARCH as usize).find(breaks);
    match found {
        Some(number) => say::line(format_args!("{fault:?}: breaks {rule:?} in world {number}")),
        None => say::line(format_args!("{fault:?}: NOT FOUND in {} worlds", count(SEARCH))),
    }
    found.is_some()
}

/// Runs so many worlds, and returns whether every rule held in each.
fn campaign(seed: &Seed, worlds: u64, options: &Options, is_traced: bool) -> bool {
    if worlds == 1
        && let Err(why) = options.check_numbers(&options.draw(seed.clone()))
    {
        say::line(format_args!("the world {seed} {why}"));
        return false;
    }

    let tally = Mutex::new(Tally::default());
    campaign::run(seed, worlds, false, |seed| {
        let mut plan = options.draw(seed);
        let Outcome { violation, coverage, inputs, .. } = run::run(&plan, is_traced);
        let failures = tally.lock().expect("no worker panics").add(
            plan.roles.len(),
            violation.is_some(),
            &coverage,
            inputs,
        );
        let mut violation = violation?;

        let is_shrunk = !options.no_shrink && failures <= FAILURES_SHRUNK;
        if is_shrunk {
            shrink_steps(&mut plan, &mut violation);
        }
        let saved =
            options.keep.as_ref().map(|directory| format!("\n    {}", keep(&plan, &violation, directory)));
        let text = if is_shrunk {
            describe(&plan, &violation, options)
        } else {
            format!("{}: {violation}", plan.seed)
        };
        Some(text + &saved.unwrap_or_default())
    });
    let tally = tally.into_inner().expect("no worker panics");

    let is_full = worlds >= FULL_CAMPAIGN
        && options.omit.is_empty()
        && options.only.is_none()
        && options.flags().is_empty();
    if !is_full {
        let has_passed = tally.print(std::iter::empty());
        options.caveats(&tally.coverage).iter().for_each(say::line);
        return has_passed;
    }

    // An aimed rule may still be missing from a few hundred worlds.
    let operations = Kind::value_variants().iter().map(|kind| kind.counter());
    let failures = Partial::value_variants().iter().map(|partial| partial.counter());
    let rules = Rule::counted().filter(|rule| worlds >= LONG_CAMPAIGN || !rule.has_aim()).map(Rule::counter);
    let jobs = rules::jobs::counters(worlds >= LONG_CAMPAIGN);
    let has_passed = tally.print(operations.chain(failures).chain(rules).chain(jobs));

    let is_rare = |rule: &Rule| tally.coverage.get(&rule.counter()).is_none_or(|times| times * 10 < worlds);
    let rare: Vec<Rule> =
        Rule::counted().filter(|rule| worlds >= LONG_CAMPAIGN && !rule.has_aim() && is_rare(rule)).collect();
    if !rare.is_empty() {
        say::line(format_args!(
            "{rare:?} applied in fewer than a tenth of the worlds: add an aim to agents/plan/aims.rs"
        ));
    }
    has_passed && rare.is_empty()
}

/// Saves a plan, and returns a line that says where.
fn keep(plan: &Plan, violation: &Violation, directory: &Path) -> String {
    let name: String = plan
        .seed
        .to_string()
        .chars()
        .map(|letter| if letter.is_ascii_alphanumeric() { letter } else { '-' })
        .collect();
    let path = directory.join(format!("{name}.jsonl"));
    let text = format!("# {}\n{}", violation.to_string().replace('\n', " "), plan.encode());
    match fs::create_dir_all(directory).and_then(|()| fs::write(&path, text)) {
        Ok(()) => format!("the plan is in {}", path.display()),
        Err(error) => format!("cannot save the plan as {}: {error}", path.display()),
    }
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
    shrink_steps(&mut plan, &mut Violation { rule, at: Instant::ORIGIN, what: String::new() });
    plan
}

fn shrink_steps(plan: &mut Plan, violation: &mut Violation) {
    let (mut steps, rule) = (std::mem::take(&mut plan.steps), violation.rule);
    campaign::shrink(&mut steps, violation, |steps| {
        let smaller = Plan { steps: steps.to_vec(), ..plan.clone() };
        run::run(&smaller, false).violation.filter(|violation| violation.rule == rule)
    });
    plan.steps = steps;
}

/// The violation of a failing plan, its operations, and the command that reproduces it.
fn describe(plan: &Plan, violation: &Violation, options: &Options) -> String {
    let mut lines = vec![violation.to_string()];
    lines.extend(plan.steps.iter().map(|step| format!("    {step}")));
    let only = numbers(plan.steps.iter().map(|step| step.number).collect());
    lines.push(format!(
        "    cargo xtask sim agents --seeds 1 --seed '{}' --only {only}{} --trace",
        plan.seed,
        options.flags()
    ));
    lines.join("\n")
}

/// The value of `--only`. Number 0 selects nothing.
fn numbers(mut all: Vec<usize>) -> String {
    all.extend(all.is_empty().then_some(0));
    all.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests;
