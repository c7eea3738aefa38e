//! Campaigns of worlds that are a series of episodes, which are drawn as the world goes on.
//!
//! Each episode has its own randomness, so a world can be shrunk to the episodes that its failure needs.

use super::run::Coverage;
use super::run_worlds;
use super::site::SiteWorld;
use super::usage::Usage;
use crate::campaign::{FAILURES_SHRUNK, shrink};
use crate::say;
use crate::seed::Seed;
use villein_core::rng::Rng;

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

    let tally = run_worlds(seed, worlds, |seed, tally| {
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
    });
    tally.print(expected)
}
