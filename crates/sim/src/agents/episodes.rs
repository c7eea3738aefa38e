//! Campaigns of worlds that are a series of episodes, which are drawn as the world goes on.
//!
//! Each episode has its own randomness, so a world can be shrunk to the episodes that its failure needs.

use super::Tally;
use super::run::Coverage;
use super::site::SiteWorld;
use super::usage::Usage;
use crate::campaign::{self, FAILURES_SHRUNK, shrink};
use crate::say;
use crate::seed::Seed;
use std::sync::Mutex;
use villein_core::rng::Rng;

/// Further batches of worlds that a campaign may run until all that it expects has come up. Some outcomes occur in one world
/// of 80, so a single batch would often miss them by chance.
const EXTRA_BATCHES: u32 = 5;

/// Runs the world of a seed.
pub(super) type Trial<'a> = dyn Fn(&Seed, &Selection) -> Outcome + Sync + 'a;

/// The episodes that run, and what is recorded of them.
#[derive(Clone, Debug, Default)]
pub(super) struct Selection {
    /// Their numbers, from 1; `None` for all.
    pub(super) only: Option<Vec<usize>>,
    pub(super) is_traced: bool,
    pub(super) records_usage: bool,
}

pub(super) struct Outcome {
    /// The name of the rule that was broken, and how.
    pub(super) violation: Option<(String, String)>,
    hosts: usize,
    coverage: Coverage,
    inputs: u64,
    #[cfg_attr(not(test), expect(dead_code, reason = "only a test asks for it"))]
    pub(super) usage: Option<Usage>,
}

impl Selection {
    /// The randomness of an episode, unless it is left out.
    pub(super) fn episode(&self, seed: &Seed, number: usize) -> Option<Rng> {
        let is_chosen = self.only.as_ref().is_none_or(|only| only.contains(&number));
        is_chosen.then(|| seed.rng(&format!("episode {number}")))
    }
}

impl Outcome {
    pub(super) fn of(world: SiteWorld<'_>, hosts: usize, violation: Option<(String, String)>) -> Outcome {
        Outcome {
            violation,
            hosts,
            inputs: world.inputs,
            coverage: world.env.coverage,
            usage: world.env.usage,
        }
    }
}

/// Runs so many worlds with at most so many episodes, and returns whether every rule has held and all that is `expected` has
/// come up. `flags` select their kind on the command line.
pub(super) fn campaign(
    seed: &Seed,
    worlds: u64,
    (flags, episodes): (&str, usize),
    selection: &Selection,
    trial: &Trial<'_>,
    expected: impl Iterator<Item = String>,
) -> bool {
    if let Some(number) = selection.only.iter().flatten().find(|number| **number > episodes) {
        say::line(format_args!("no world has an episode {number}: correct --only"));
        return false;
    }

    let tally = Mutex::new(Tally::default());
    let run_world = |seed: Seed| {
        let Outcome { violation, hosts, coverage, inputs, .. } = trial(&seed, selection);
        let failures =
            tally.lock().expect("no worker panics").add(hosts, violation.is_some(), &coverage, inputs);
        let mut violation = violation?;

        let mut kept = selection.only.clone().unwrap_or_else(|| (1..=episodes).collect());
        if failures <= FAILURES_SHRUNK && !selection.is_traced {
            let rule = violation.0.clone();
            let fails = |only: &[usize]| {
                let selection = Selection { only: Some(only.to_vec()), ..Selection::default() };
                trial(&seed, &selection).violation.filter(|(broken, _)| *broken == rule)
            };
            shrink(&mut kept, &mut violation, fails);
        }

        let (rule, what) = violation;
        Some(format!(
            "{rule}: {what}\n    cargo xtask sim agents {flags} --seeds 1 --seed '{seed}' --only {} --trace",
            super::numbers(kept)
        ))
    };
    campaign::run(seed, worlds, false, run_world);

    let expected: Vec<String> = expected.collect();
    let needs_more = || {
        let tally = tally.lock().expect("no worker panics");
        tally.verdict.failures == 0 && expected.iter().any(|name| !tally.coverage.contains_key(name))
    };
    for batch in (1..=EXTRA_BATCHES).take_while(|_| needs_more()) {
        campaign::run(&Seed::new(format!("{seed}+{batch}")), worlds, false, run_world);
    }
    tally.into_inner().expect("no worker panics").print(expected.into_iter())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU64, Ordering};

    /// Runs batches of ten worlds, of which only this one has the expected outcome. Returns the result and the number of worlds.
    fn with_outcome_in(world: u64) -> (bool, u64) {
        let worlds = AtomicU64::new(0);
        let trial = |_: &Seed, _: &Selection| {
            let has_outcome = worlds.fetch_add(1, Ordering::Relaxed) == world;
            let coverage = has_outcome.then(|| ("rare".to_owned(), 1)).into_iter().collect();
            Outcome { violation: None, hosts: 1, coverage, inputs: 0, usage: None }
        };
        let expected = std::iter::once("rare".to_owned());
        let has_passed = campaign(&Seed::new("a"), 10, ("", 1), &Selection::default(), &trial, expected);
        (has_passed, worlds.into_inner())
    }

    #[test]
    fn campaign_runs_more_worlds_until_it_has_covered_all() {
        assert_eq!(with_outcome_in(3), (true, 10));
        assert_eq!(with_outcome_in(25), (true, 30));
        assert_eq!(with_outcome_in(60), (false, 60));
    }
}
