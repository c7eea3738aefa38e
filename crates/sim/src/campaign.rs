//! What all campaigns of random worlds share: their seeds, their threads and their verdict.

use crate::report::numbers::count;
use crate::seed::Seed;
use crate::{progress, say};
use indicatif::ProgressBar;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

/// Number of failures that a campaign shrinks.
pub(crate) const FAILURES_SHRUNK: u64 = 10;

/// Removes parts of a failing world until it needs each of the rest. `fails` runs the world with these parts.
pub(crate) fn shrink<P, F>(parts: &mut Vec<P>, failure: &mut F, fails: impl Fn(&[P]) -> Option<F>) {
    loop {
        let before = parts.len();
        for at in (0..before).rev() {
            let part = parts.remove(at);
            match fails(parts) {
                Some(smaller) => *failure = smaller,
                None => parts.insert(at, part),
            }
        }
        if parts.len() == before {
            return;
        }
    }
}

/// Shrinks a failing world by whole kinds of faults, and returns those that it does not need. `fails` runs it without these.
pub(crate) fn needless_faults<K: Copy + PartialEq>(
    all: &[K],
    without: &[K],
    failure: &mut String,
    fails: impl Fn(&[K]) -> Option<String>,
) -> Vec<K> {
    let others = |kinds: &[K]| all.iter().copied().filter(|kind| !kinds.contains(kind)).collect::<Vec<K>>();
    let mut needed = others(without);
    shrink(&mut needed, failure, |needed| fails(&others(needed)));
    others(&needed)
}

/// The option that leaves these kinds of faults out, after a space; empty if there are none.
pub(crate) fn without_flag(names: impl Iterator<Item = String>) -> String {
    let names: Vec<String> = names.collect();
    if names.is_empty() { String::new() } else { format!(" --without={}", names.join(",")) }
}

/// Runs so many worlds on all cores, and prints the failure that any of them returns.
pub(crate) fn run(seed: &Seed, worlds: u64, is_traced: bool, world: impl Fn(Seed) -> Option<String> + Sync) {
    let next = AtomicU64::new(0);
    let bar = if is_traced { ProgressBar::hidden() } else { progress::bar("worlds", worlds) };
    let work = || {
        while let Some(number) = Some(next.fetch_add(1, Ordering::Relaxed)).filter(|number| *number < worlds)
        {
            // A single world uses the seed itself, so that the printed command reproduces it.
            let seed = if worlds == 1 { seed.clone() } else { Seed::new(format!("{seed}/{number}")) };
            if let Some(failure) = world(seed) {
                bar.suspend(|| say::line(failure));
            }
            bar.inc(1);
        }
    };

    let threads = thread::available_parallelism().map_or(1, usize::from).min(worlds as usize);
    thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(work))));
    bar.finish_and_clear();
}

/// The worlds that have run, and how many of them have broken a rule.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Verdict {
    worlds: u64,
    pub(crate) failures: u64,
    smallest: usize,
    largest: usize,
}

impl Verdict {
    pub(crate) fn add(&mut self, nodes: usize, has_failed: bool) {
        self.smallest = if self.worlds == 0 { nodes } else { self.smallest.min(nodes) };
        self.largest = self.largest.max(nodes);
        self.worlds += 1;
        self.failures += u64::from(has_failed);
    }

    /// The last line of a campaign. `unit` is what its worlds consist of.
    pub(crate) fn text(&self, unit: &str) -> String {
        let [smallest, largest] = [self.smallest, self.largest].map(|nodes| count(nodes as u64));
        let sizes = if smallest == largest { largest } else { format!("{smallest} to {largest}") };
        let plural = if self.worlds == 1 { "" } else { "s" };
        let worlds = format!("{} world{plural} of {sizes} {unit}", count(self.worlds));
        match self.failures {
            0 => format!("every rule held in {worlds}"),
            1 => format!("1 world broke a rule, among {worlds}"),
            failures => format!("{failures} worlds broke a rule, among {worlds}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_is_shrunk_to_the_faults_that_it_needs() {
        let fails =
            |without: &[u8]| (!without.contains(&2) && !without.contains(&4)).then(|| format!("{without:?}"));
        let mut failure = String::new();
        assert_eq!(needless_faults(&[1, 2, 3, 4, 5], &[5], &mut failure, fails), [1, 3, 5]);
        assert_eq!(failure, "[1, 3, 5]");
    }

    #[test]
    fn verdict_states_the_sizes_that_ran() {
        let mut verdict = Verdict::default();
        verdict.add(2000, false);
        assert_eq!(verdict.text("nodes"), "every rule held in 1 world of 2,000 nodes");
        verdict.add(3, true);
        assert_eq!(verdict.text("hosts"), "1 world broke a rule, among 2 worlds of 3 to 2,000 hosts");
    }
}
