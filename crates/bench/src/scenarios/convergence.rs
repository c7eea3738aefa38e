//! An agent is told to fire an event. How long does it take until the RPC streams of all agents have shown it?

use super::Run;
use crate::cluster::Cluster;
use crate::figures::{Figures, Target, Unit};
use std::time::{Duration, Instant};
use villein_rpc::request::UserEvent;
use villein_rpc::{Record, Request};
use villein_sim::statistics::quantile;

/// Time to wait for an event. Gossip ends long before; an agent that it missed gets the event with a push/pull, which
/// comes twice a minute.
const PATIENCE: Duration = Duration::from_secs(2);

/// Longest time for which agents may hold back events that are coalesced.
const COALESCING: Duration = Duration::from_secs(3);

pub(super) fn run(run: &Run<'_>, figures: &mut Figures) -> Result<(), String> {
    for profile in ["lan", "local"] {
        for size in run.pick(&[10, 50, 100][..], &[10]) {
            let mut cluster = Cluster::formed(run.program, *size, &[&format!("-profile={profile}")])?;
            cluster.stream("user")?;
            let title = format!("{profile}, {size} agents");
            let (times, late) = measure(&mut cluster, run.pick(30, 5), false)?;
            figures.put(format!("{title}: median"), Unit::Seconds, quantile(&times, 0.5));
            if (profile, *size) == ("lan", 100) {
                figures.target(Target::AtMost(1.0 / 45.0));
                figures.target_against("baseline", Target::AtMost(1.0));
            }
            // With some tens of events, this is also the limit below which 99 % stay.
            figures.put(format!("{title}: maximum"), Unit::Seconds, quantile(&times, 1.0));
            if (profile, *size) == ("lan", 100) {
                figures.target(Target::AtMost(1.0 / 40.0));
            }
            figures.put(format!("{title}: not on all agents after {PATIENCE:?}"), Unit::Share, late);
            figures.target(Target::Within(0.0));
            if profile == "lan" {
                let (times, _) = measure(&mut cluster, run.pick(5, 2), true)?;
                figures.put(format!("{title}, coalesced: median"), Unit::Seconds, quantile(&times, 0.5));
            }
        }
    }
    Ok(())
}

/// Fires one event after another, each on a different agent. Returns the seconds until the last agent showed each
/// event, and the share of the events that did not reach all agents in time.
fn measure(cluster: &mut Cluster, events: usize, coalesce: bool) -> Result<(Vec<f64>, f64), String> {
    let size = cluster.agents.len();
    let patience = if coalesce { PATIENCE + COALESCING } else { PATIENCE };
    let (mut times, mut late) = (Vec::new(), 0);
    for number in 0..events {
        // Gossip has a fixed rhythm. Without a varying pause, the end of one event would fix the phase of the next.
        cluster.lines.rest(Duration::from_millis(100 + number as u64 * 73 % 200))?;
        let name = format!("deploy-{number}{}", if coalesce { "c" } else { "" });
        let event = UserEvent { name: name.as_str().into(), payload: Some(b"1.2.3".to_vec()), coalesce };
        let begin = Instant::now();
        cluster.lines.send(number * 37 % size, &Request::Event(event))?;
        let (mut missing, mut last) = (size, begin);
        while missing > 0 {
            let Some((_, at, record)) = cluster.record(begin + patience)? else { break };
            if matches!(record, Record::User(event) if event.name == name.as_str()) {
                (missing, last) = (missing - 1, at);
            }
        }
        if missing > 0 {
            (late, last) = (late + 1, begin + patience);
        }
        times.push((last - begin).as_secs_f64());
    }
    Ok((times, f64::from(late) / events as f64))
}
