//! The instructions for a change among 5,000 emulated members, against those among 500. A scan of the cluster shows here.

use crate::callgrind::{Callgrind, Profile};
use crate::emulator::Change;
use crate::figures::{Figures, Target, Unit};
use crate::scenarios::{Run, scale};
use crate::site::{CONTAINERS, Directories, Outcome, Site, wait_until};
use serde_json::json;
use std::path::Path;
use std::time::Duration;
use std::{fs, thread};

/// Highest ratio between the two sizes.
const BUDGET: f64 = 2.0;

/// Number of changes in a round.
const REPEATS: usize = 4;

/// Time between two changes. An agent may combine those that are less than 100 ms apart.
const INTERVAL: Duration = Duration::from_millis(150);

/// Saves the profiles in `directory`.
pub(super) fn measure(run: &Run<'_>, directory: &Path, figures: &mut Figures) -> Outcome {
    let [small, large] = scale::sizes(run);
    let bases = count(run, small, directory, figures)?;
    let counts = count(run, large, directory, figures)?;

    for (change, (base, count)) in Change::ALL.into_iter().zip(bases.iter().zip(counts)) {
        figures.put(format!("{}, {large} hosts against {small}", change.name()), Unit::Count, count / base);
        figures.target(Target::Budget(BUDGET));
    }
    Ok(())
}

/// The instructions for each of [`Change::ALL`].
fn count(run: &Run<'_>, hosts: usize, directory: &Path, figures: &mut Figures) -> Outcome<Vec<f64>> {
    let mut callgrind = Callgrind::new()?;
    let directories = Directories::new(run, &format!("instructions-{hosts}"))?;
    let mut site = Site::start(run, directories, json!({}), |command| callgrind.wrap(&command))?;
    callgrind.instrument(false)?;
    site.join(hosts, CONTAINERS)?;
    callgrind.instrument(true)?;

    let mut cheapest = |change: Option<Change>| -> Outcome<f64> {
        let name = change.map_or("idle", Change::name);
        let profile = cheapest_round(&mut site, &mut callgrind, change, run.pick(4, 1))?;
        fs::write(directory.join(format!("{name}-among-{hosts}-x{REPEATS}.out")), profile.text)?;
        Ok(profile.instructions as f64)
    };
    let idle = cheapest(None)?;
    figures.put(format!("idle round, {hosts} hosts"), Unit::Count, idle);

    let mut counts = Vec::new();
    for change in Change::ALL {
        let each = (cheapest(Some(change))? - idle) / REPEATS as f64;
        if each <= 0.0 {
            return Err(format!("the agent among {hosts} hosts was not at rest in its idle rounds").into());
        }
        figures.put(format!("{}, {hosts} hosts", change.name()), Unit::Count, each);
        counts.push(each);
    }
    Ok(counts)
}

/// A round lasts until the deferred work is done. Without a change, it only lets the same time pass.
fn cheapest_round(
    site: &mut Site,
    callgrind: &mut Callgrind,
    change: Option<Change>,
    rounds: usize,
) -> Outcome<Profile> {
    let members = match change {
        Some(change) => site.choose(change, rounds * REPEATS)?,
        None => Vec::new(),
    };

    let mut profiles = Vec::new();
    for round in 0..rounds {
        site.wait_until_asleep()?;
        callgrind.zero()?;
        for repeat in 0..REPEATS {
            if let Some(change) = change {
                // The agent is suspended meanwhile, so that it always reads all copies at once.
                site.agent.freeze()?;
                site.wait_until_asleep()?;
                site.emulator.lock().change(members[round * REPEATS + repeat], change);
                site.agent.thaw()?;
            }
            site.wait_until_asleep()?;
            thread::sleep(INTERVAL);
        }
        site.settle()?;
        profiles.push(callgrind.dump()?);
    }

    wait_until("the changes take effect", || Ok(site.outdated(&members)?.is_empty()))?;
    Ok(profiles.into_iter().min_by_key(|profile| profile.instructions).expect("there are rounds"))
}
