//! The instructions for a scrape after every service was redeployed, against those before. Work that grows with history shows here.

use crate::callgrind::Callgrind;
use crate::figures::{Figures, Target, Unit};
use crate::scenarios::Run;
use crate::site::{CONTAINERS, Directories, Outcome, Site, get};
use serde_json::json;
use std::fs;
use std::path::Path;

/// Highest ratio between the two scrapes.
const BUDGET: f64 = 2.0;

const HOSTS: usize = 200;
const TEMPLATES: usize = 60;

/// Saves the profiles in `directory`.
pub(super) fn measure(run: &Run<'_>, directory: &Path, figures: &mut Figures) -> Outcome {
    let mut callgrind = Callgrind::new()?;
    let directories = Directories::new(run, "instructions-churn")?;
    let settings = json!({"files": directories.templates(TEMPLATES)?});
    let mut site = Site::start(run, directories, settings, |command| callgrind.wrap(&command))?;
    callgrind.instrument(false)?;
    site.join(HOSTS, CONTAINERS)?;

    let mut scrape = |name: &str| -> Outcome<f64> {
        callgrind.instrument(true)?;
        let mut profiles = Vec::new();
        for _ in 0..run.pick(6, 2) {
            site.wait_until_asleep()?;
            callgrind.zero()?;
            let page = get("/metrics")?;
            site.wait_until_asleep()?;
            let profile = callgrind.dump()?;
            // After a long stall the agent takes itself for partitioned, and judges no service, which is cheap.
            profiles.extend(page.lines().any(|line| line == "villein_sees_cluster 1").then_some(profile));
        }
        callgrind.instrument(false)?;

        let cheapest = profiles.into_iter().min_by_key(|profile| profile.instructions);
        let cheapest = cheapest.ok_or("the agent takes itself for partitioned")?;
        fs::write(directory.join(format!("{name}-x1.out")), cheapest.text)?;
        Ok(cheapest.instructions as f64)
    };
    let fresh = scrape("fresh-scrape")?;
    site.redeploy()?;
    let aged = scrape("scrape-after-churn")?;

    figures.put("scrape", Unit::Count, fresh);
    figures.put("scrape after churn, against before", Unit::Count, aged / fresh);
    figures.target(Target::Budget(BUDGET));
    Ok(())
}
