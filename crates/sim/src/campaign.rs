//! What all campaigns of random worlds share: their seeds, their threads and their verdict.

use crate::report::numbers::count;
use crate::seed::Seed;
use crate::{progress, say};
use indicatif::ProgressBar;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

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
            failures => format!("{failures} worlds broke a rule, among {worlds}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verdict_states_the_sizes_that_ran() {
        let mut verdict = Verdict::default();
        verdict.add(2000, false);
        assert_eq!(verdict.text("nodes"), "every rule held in 1 world of 2,000 nodes");
        verdict.add(3, true);
        assert_eq!(verdict.text("hosts"), "1 worlds broke a rule, among 2 worlds of 3 to 2,000 hosts");
    }
}
