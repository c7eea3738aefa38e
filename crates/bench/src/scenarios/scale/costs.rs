//! The CPU time of single changes and of bursts, less what the agent would have used while idle.

use super::{Run, period, row};
use crate::emulator::Change;
use crate::figures::{Figures, Target, Unit};
use crate::site::{Outcome, Site, wait_until};
use std::thread;
use std::time::{Duration, Instant};
use villein_sim::statistics::median;

/// Time between single changes. An agent may combine those that are less than 100 ms apart.
pub(super) const INTERVAL: Duration = Duration::from_millis(250);

const BURST: Duration = Duration::from_secs(2);

/// The agent keeps a list that it has sent for up to 10 s. Freeing all members costs as much as several changes, so the list
/// that confirms one measurement must be gone before the next begins.
const LIST_LIFETIME: Duration = Duration::from_secs(11);

/// A change of a fifth of all hosts within [`BURST`].
pub(super) struct Burst {
    pub(super) name: String,
    change: Change,
    members: Vec<usize>,
    dropped_before: u64,
}

impl Burst {
    pub(super) fn new(site: &mut Site, change: Change) -> Outcome<Burst> {
        let members = site.choose(change, site.hosts / 5)?;
        let name = format!("{} {}s", members.len(), change.name());
        Ok(Burst { name, change, members, dropped_before: site.dropped_packets()? })
    }

    pub(super) fn send(&self, site: &Site) -> Outcome {
        site.change(self.change, &self.members, BURST / self.members.len() as u32);
        site.settle()
    }

    /// Reports what was lost, and repeats it until the agent has every change.
    pub(super) fn finish(self, site: &mut Site, figures: &mut Figures) -> Outcome {
        let dropped = site.dropped_packets()? - self.dropped_before;
        let mut outdated = site.outdated(&self.members)?;
        for (what, count) in
            [("dropped packets", dropped as f64), ("hosts left outdated", outdated.len() as f64)]
        {
            figures.put(row(site, &format!("{}, {what}", self.name)), Unit::Count, count);
            figures.target(Target::Within(0.0));
        }

        wait_until("the agent has all changes of the burst", || {
            for group in outdated.chunks(50) {
                site.change(self.change, group, Duration::ZERO);
                site.wait_until_asleep()?;
            }
            site.settle()?;
            outdated = site.outdated(&outdated)?;
            Ok(outdated.is_empty())
        })
    }
}

/// Returns the mean CPU time of each kind of change.
pub(super) fn single(
    run: &Run<'_>,
    site: &mut Site,
    changes: &[Change],
    figures: &mut Figures,
) -> Outcome<Vec<f64>> {
    let idle = idle_rate(site, figures)?;
    let mut costs = Vec::new();
    for change in changes {
        let members = site.choose(*change, run.pick(12, 3))?;
        let total = cost(site, change.name(), idle, || {
            for member in &members {
                // A slow agent must not gain from finding several changes at once.
                site.wait_until_asleep()?;
                site.emulator.lock().change(*member, *change);
                thread::sleep(INTERVAL);
            }
            site.settle()
        })?;
        site.confirm(&members)?;
        thread::sleep(run.pick(LIST_LIFETIME, Duration::ZERO));

        let each = total / members.len() as f64;
        figures.put(row(site, &format!("{}, CPU time", change.name())), Unit::Seconds, each);
        costs.push(each);
    }
    Ok(costs)
}

/// The target is this share of the reference's CPU time.
pub(super) fn bursts(site: &mut Site, share: f64, figures: &mut Figures) -> Outcome {
    let idle = idle_rate(site, figures)?;
    for change in [Change::Failure, Change::Return] {
        let burst = Burst::new(site, change)?;
        let total = cost(site, &burst.name, idle, || burst.send(site))?;
        figures.put(row(site, &format!("{}, CPU time", burst.name)), Unit::Seconds, total);
        figures.target(Target::AtMost(share));
        burst.finish(site, figures)?;
    }
    Ok(())
}

/// The CPU time of an idle second. It is a median, so that late work from the start is not subtracted from every change.
pub(super) fn idle_rate(site: &Site, figures: &mut Figures) -> Outcome<f64> {
    let second = |_| {
        let before = site.cpu()?;
        thread::sleep(Duration::from_secs(1));
        Ok(site.cpu()? - before)
    };
    let seconds: Vec<f64> = period(site, "idle", || (0..5).map(second).collect())?;

    let rate = median(&seconds);
    figures.put(row(site, "idle second, CPU time"), Unit::Seconds, rate);
    Ok(rate)
}

pub(super) fn cost(site: &Site, what: &str, idle_rate: f64, work: impl FnOnce() -> Outcome) -> Outcome<f64> {
    site.wait_until_asleep()?;
    let begin = Instant::now();
    let before = site.cpu()?;
    period(site, what, work)?;
    Ok(site.cpu()? - before - idle_rate * begin.elapsed().as_secs_f64())
}
