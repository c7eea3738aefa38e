//! Processor time of a voter while every host wants the same ten leases, and nothing changes.

use super::Run;
use crate::cluster::{Cluster, name};
use crate::figures::{Figures, Target, Unit};
use crate::process::Usage;
use serde_json::json;
use std::fs;
use std::time::Duration;
use villein_rpc::Request;
use villein_rpc::request::Lock;

const LEASES: usize = 10;

/// Time in which voters begin to vote, and each host finds its place in the queues.
const SETTLING: Duration = Duration::from_secs(20);

pub(super) fn run(run: &Run<'_>, figures: &mut Figures) -> Result<(), String> {
    if run.program.name == "serf" {
        figures.note("leases are not supported");
        return Ok(());
    }
    let config = tempfile::NamedTempFile::new().map_err(|error| error.to_string())?.into_temp_path();
    let voters = json!({"lease_voters": [name(0), name(1), name(2)]});
    fs::write(&config, voters.to_string()).map_err(|error| format!("{}: {error}", config.display()))?;
    let flag = format!("-config-file={}", config.display());
    let sizes = run.pick([10, 100], [4, 10]);
    let costs = sizes.iter().map(|size| cost(run, *size, &flag)).collect::<Result<Vec<f64>, String>>()?;
    for (size, cost) in sizes.iter().zip(&costs) {
        figures.put(format!("CPU time of a voter per minute, among {size}"), Unit::Seconds, *cost);
    }
    figures.put("ratio of the larger cluster to the smaller", Unit::Count, costs[1] / costs[0]);
    figures.target(Target::Within(2.0));
    Ok(())
}

fn cost(run: &Run<'_>, size: usize, flag: &str) -> Result<f64, String> {
    let mut cluster = Cluster::formed(run.program, size, &[flag])?;
    for host in (0..size).rev() {
        for lease in 0..LEASES {
            let lock =
                Lock { name: format!("lease{lease}").into(), at_most: 1, wait: true, ..Lock::default() };
            cluster.lines.send(host, &Request::Lock(lock))?;
        }
        cluster.lines.rest(Duration::from_millis(20))?;
    }
    cluster.lines.rest(SETTLING)?;
    let (before, time) = (Usage::of(cluster.agents[0].process())?, Duration::from_secs(run.pick(60, 5)));
    cluster.lines.rest(time)?;
    Ok((Usage::of(cluster.agents[0].process())? - before).cpu * 60.0 / time.as_secs_f64())
}
