//! Many agents join one seed at once. How long does it take until all know all, and what does it cost?

use super::Run;
use crate::cluster::Cluster;
use crate::figures::{Figures, Target, Unit};
use std::time::Instant;

pub(super) fn run(run: &Run<'_>, figures: &mut Figures) -> Result<(), String> {
    let size = run.pick(100, 10);
    let mut cluster = Cluster::start(run.program, size, &[])?;
    let begin = Instant::now();
    cluster.join(1..size)?;
    // Gossip sometimes misses an agent, and the next push/pull can be minutes away.
    let nearly = size * 9 / 10;
    cluster.wait(nearly)?;
    figures.put(
        format!("time until all {size} agents see {nearly} members"),
        Unit::Seconds,
        begin.elapsed().as_secs_f64(),
    );
    let usage = cluster.usage()?;
    figures.put("CPU time per agent until then, including startup", Unit::Seconds, usage.cpu / size as f64);
    figures.target(Target::AtMost(1.0 / 3.0));
    cluster.wait(size)?;
    figures.put(
        format!("time until all {size} agents see {size} members"),
        Unit::Seconds,
        begin.elapsed().as_secs_f64(),
    );
    figures.target(Target::AtMost(1.0 / 2.5));
    Ok(())
}
