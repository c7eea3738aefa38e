//! Worlds whose hosts have one file with `bootstrap_expect`, and boot, crash and are rebuilt in any order, under partitions.
//!
//! Two rules look at the disks: they never hold a second store, and in the end each holds the first.

use super::episodes::{self, Outcome, Selection};
use super::plan::{Operation, Plan, Role, Step, Store};
use super::site::keys::stored;
use super::site::{Event, SiteWorld};
use crate::host::addr;
use crate::network::{Change, HostId};
use crate::seed::Seed;
use serde_json::json;
use villein_core::rng::Rng;
use villein_core::time::Duration;

const EXPECTED: usize = 3;

/// Time between two looks at the disks, before and after a founder has begun.
const LOOKS: [Duration; 2] = [Duration::from_millis(5), Duration::from_millis(250)];

/// Longer than a founder waits, so that a part of the hosts has the time to create a store of its own.
const OUTAGE: Duration = Duration::from_secs(150);

const BOOT: Duration = Duration::from_secs(5);
const PATIENCE: Duration = Duration::from_mins(10);

/// Most faults before a founder has begun, and the number of the last episode, in which all join addresses are rebuilt.
const EARLY: usize = 3;
const REBUILD: usize = EARLY + 5;

const SECOND_STORE: &str = "there is a second store";

type Verdict = Result<(), String>;

struct Trial<'a> {
    world: SiteWorld<'a>,
    rng: Rng,
    hosts: Vec<HostId>,
    /// The hosts at the join addresses.
    seeds: Vec<HostId>,
    store: Option<u64>,
}

/// Runs so many worlds, and returns whether both rules held in each.
pub(super) fn campaign(seed: &Seed, worlds: u64, selection: &Selection) -> bool {
    episodes::campaign(seed, worlds, ("--bootstrap", REBUILD), selection, &run, std::iter::empty())
}

pub(super) fn run(seed: &Seed, selection: &Selection) -> Outcome {
    let hosts = EXPECTED + seed.rng("size").below(4);
    let plan = Plan { records_usage: selection.records_usage, ..plan(seed, hosts) };
    let mut trial = Trial::new(&plan, selection.is_traced);
    let violation = trial.run(selection).err().map(|what| {
        let rule = if what == SECOND_STORE { "OneStore" } else { "StoreEverywhere" };
        (rule.to_owned(), what)
    });
    Outcome::of(trial.world, hosts, violation)
}

fn plan(seed: &Seed, hosts: usize) -> Plan {
    Plan { store: Some(Store::Managed), ..Plan::new(seed.clone(), vec![Role::default(); hosts]) }
}

impl<'a> Trial<'a> {
    fn new(plan: &'a Plan, is_traced: bool) -> Trial<'a> {
        let (mut world, mut rng) = (SiteWorld::without_boots(plan, is_traced), plan.seed.rng("bootstrap"));
        world.env.uses_keys = false;
        let mut hosts: Vec<HostId> = world.hosts.iter().map(|host| host.id).collect();
        rng.shuffle(&mut hosts);
        let seeds = hosts[..[1, 2, 3, 3][rng.below(4)]].to_vec();
        let addresses: Vec<String> = seeds.iter().map(|id| addr(*id).to_string()).collect();
        for id in &hosts {
            world.hosts[id.index()].settings =
                Some(json!({"retry_join": addresses, "bootstrap_expect": EXPECTED}));
            let spread = [BOOT, OUTAGE][rng.below(2)];
            world.plan(rng.duration_below(spread), Event::Start(*id));
        }
        Trial { world, rng, hosts, seeds, store: None }
    }

    /// Begins an episode, unless it is left out.
    fn begin(&mut self, selection: &Selection, number: usize) -> bool {
        selection.episode(&self.world.env.plan.seed, number).map(|rng| self.rng = rng).is_some()
    }

    fn run(&mut self, selection: &Selection) -> Verdict {
        for number in 1..=self.rng.below(EARLY + 1) {
            if !self.begin(selection, number) {
                continue;
            }
            let pause = self.rng.duration_below(OUTAGE / 2);
            self.pass_until(pause, Trial::has_begun)?;
            self.disturb();
        }
        // The moments after a founder's first write are the dangerous ones.
        self.pass_until(PATIENCE, Trial::has_begun)?;
        for (number, longest) in (EARLY + 1..REBUILD).zip([LOOKS[0] * 4, LOOKS[1], BOOT, OUTAGE / 4]) {
            if !self.begin(selection, number) {
                continue;
            }
            let pause = self.rng.duration_below(longest);
            self.pass_until(pause, |_| false)?;
            self.disturb();
        }
        self.settle()?;
        if self.begin(selection, REBUILD) && self.seeds.len() < self.hosts.len() && self.rng.below(3) == 0 {
            self.pass_until(OUTAGE + BOOT, |_| false)?;
            // Beyond the limit, it takes either the ID or another member that gets through.
            let is_named = self.rng.below(2) == 0;
            if is_named {
                self.name_store();
            }
            self.rebuild_all_seeds(is_named)?;
        }
        Ok(())
    }

    fn store_on(&self, id: HostId) -> Option<u64> {
        Some(stored(&self.world.hosts[id.index()])?.list?.version.log.store)
    }

    fn has_begun(&self) -> bool {
        self.world.hosts.iter().any(|host| stored(host).is_some())
    }

    fn disturb(&mut self) {
        self.rng.shuffle(&mut self.hosts);
        let (host, time) = (self.hosts[0], BOOT + self.rng.duration_below(OUTAGE));
        let is_kept = self.seeds.iter().any(|seed| *seed != host && self.store_on(*seed).is_some());
        let may_rebuild = is_kept || !self.seeds.contains(&host) || !self.has_begun();
        match self.rng.below(8) {
            0..3 if may_rebuild => self.operate(host, Operation::Wipe(BOOT + time / 4)),
            3 => self.operate(host, Operation::PowerLoss(time)),
            4 => self.operate(host, Operation::Cut(self.hosts[1], time)),
            5 => self.operate(host, Operation::Freeze(time)),
            _ => {
                let size = 1 + self.rng.below(self.hosts.len() - 1);
                self.part(self.hosts[..size].to_vec(), time);
            }
        }
    }

    fn operate(&mut self, host: HostId, operation: Operation) {
        self.world.operate(Step { number: 0, at: self.world.now, host, operation });
    }

    fn part(&mut self, side: Vec<HostId>, time: Duration) {
        self.world.trace(side[0], format_args!("PARTITION of {side:?} for {time:?}"));
        self.world.count("partitions".to_owned());
        self.world.network.change(&Change::Part(side, self.world.now + time));
    }

    fn name_store(&mut self) {
        for settings in self.world.hosts.iter_mut().filter_map(|host| host.settings.as_mut()) {
            settings["store_id"] = self.store.map(|store| format!("{store:016x}")).into();
        }
    }

    fn rebuild_all_seeds(&mut self, are_cut_off: bool) -> Verdict {
        self.world.count("losses of all join addresses".to_owned());
        for seed in self.seeds.clone() {
            let pause = BOOT + self.rng.duration_below(OUTAGE / 4);
            self.operate(seed, Operation::Wipe(pause));
        }
        if are_cut_off {
            self.part(self.seeds.clone(), OUTAGE);
        }
        self.settle()
    }

    fn settle(&mut self) -> Verdict {
        let is_everywhere = |trial: &Self| trial.hosts.iter().all(|id| trial.store_on(*id).is_some());
        self.pass_until(PATIENCE, is_everywhere)?;
        if is_everywhere(self) { Ok(()) } else { Err(format!("a host has no store after {PATIENCE:?}")) }
    }

    fn pass_until(&mut self, longest: Duration, is_done: impl Fn(&Self) -> bool) -> Verdict {
        let end = self.world.now + longest;
        while self.world.now < end && !is_done(self) {
            self.world.run_until(end.min(self.world.now + LOOKS[usize::from(self.has_begun())]));
            for id in &self.hosts {
                if self.store_on(*id).is_some_and(|store| *self.store.get_or_insert(store) != store) {
                    return Err(SECOND_STORE.to_owned());
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "slow"]
    fn only_store_id_stops_hosts_that_were_all_rebuilt() {
        for (is_named, expected) in [(false, SECOND_STORE), (true, "a host has no store after 600s")] {
            let plan = plan(&Seed::new("limit"), EXPECTED);
            let mut trial = Trial::new(&plan, false);
            assert_eq!(trial.settle(), Ok(()));
            if is_named {
                trial.name_store();
            }
            trial.seeds = trial.hosts.clone();
            assert_eq!(trial.rebuild_all_seeds(false), Err(expected.to_owned()));
        }
    }
}
