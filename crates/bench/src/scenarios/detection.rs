//! An agent is killed, partitioned or frozen, and started again. When do the logs of the others report its failure, and when
//! its return?
//!
//! Logs show it at once. Streams of events hold it back for a second, to report several failures together.

use super::Run;
use crate::cluster::{Cluster, host, name};
use crate::figures::{Figures, Target, Unit};
use std::time::{Duration, Instant};
use villein_rpc::Record;
use villein_sim::statistics::median;

/// Ratio that even identical programs can show, because chance decides when a member is probed.
const CHANCE: f64 = 1.1;

/// Longest time to wait for a report. A suspicion lasts only some seconds, so a later report does not come.
const PATIENCE: Duration = Duration::from_secs(60);

/// Ways to fail, and the longest time until all know, as a ratio to Serf.
const WAYS: [(&str, f64); 3] = [("killed", 0.5), ("partitioned", 0.8), ("frozen", 0.8)];

pub(super) fn run(run: &Run<'_>, figures: &mut Figures) -> Result<(), String> {
    for size in run.pick(&[5, 20, 50][..], &[5]) {
        let mut cluster = Cluster::formed(run.program, *size, &[])?;
        cluster.monitor("INFO")?;
        let witnesses = size - run.pick(3, 1);
        let mut returns = Vec::new();
        for (way, most) in WAYS {
            let mut failures = Vec::new();
            for victim in witnesses..*size {
                let begin = Instant::now();
                match way {
                    "killed" => cluster.kill(victim),
                    "partitioned" => cluster.network.cut_off(host(victim))?,
                    _ => cluster.agents[victim].freeze()?,
                }
                failures.push(reports(&mut cluster, "EventMemberFailed", victim, witnesses, begin)?);
                cluster.kill(victim);
                cluster.network.connect_all()?;
                let begin = Instant::now();
                cluster.restart(victim)?;
                returns.push(reports(&mut cluster, "EventMemberJoin", victim, witnesses, begin)?.1);
            }
            let (first, last): (Vec<f64>, Vec<f64>) = failures.into_iter().unzip();
            figures.put(format!("{way}, first report among {size}"), Unit::Seconds, median(&first));
            figures.put(format!("{way}, last report among {size}"), Unit::Seconds, median(&last));
            figures.target(Target::AtMost(most));
        }
        figures.put(format!("last report of a recovery among {size}"), Unit::Seconds, median(&returns));
        figures.target(Target::AtMost(CHANCE));
    }
    Ok(())
}

/// Seconds until the first and until the last witness reports this about the victim.
fn reports(
    cluster: &mut Cluster,
    event: &str,
    victim: usize,
    witnesses: usize,
    begin: Instant,
) -> Result<(f64, f64), String> {
    let prefix = format!("{event}: {} ", name(victim));
    let mut times = Vec::new();
    while times.len() < witnesses {
        let Some((line, at, record)) = cluster.record(begin + PATIENCE)? else {
            return Err(format!("{} of {witnesses} agents report {event} of {victim}", times.len()));
        };
        if let Record::Log(text) = record
            && text.to_string().contains(&prefix)
            && line < witnesses
        {
            times.push((at - begin).as_secs_f64());
        }
    }
    Ok((times[0], times[witnesses - 1]))
}
