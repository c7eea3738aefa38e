//! A fifth of all packets is lost, and all are delayed. Which live members are reported as failed, and which events are
//! missed?

use super::Run;
use crate::cluster::Cluster;
use crate::figures::{Figures, Target, Unit};
use std::time::{Duration, Instant};
use villein_rpc::request::UserEvent;
use villein_rpc::{Record, Request};

/// Share of the packets that are lost, in percent.
const LOST: u32 = 20;
/// Delay in each direction.
const DELAY: Duration = Duration::from_millis(100);
/// Time between two events.
const PAUSE: Duration = Duration::from_secs(2);
/// Time until the last event has arrived at all agents that it reaches.
const ECHO: Duration = Duration::from_secs(10);

pub(super) fn run(run: &Run<'_>, figures: &mut Figures) -> Result<(), String> {
    let size = run.pick(20, 5);
    let mut cluster = Cluster::formed(run.program, size, &[])?;
    cluster.stream("user,member-failed")?;
    if let Err(reason) = cluster.network.lose(LOST) {
        figures.note(format!("cannot inject packet loss: {reason}"));
        return Ok(());
    }
    let delay = cluster.network.delay(DELAY);
    if let Err(reason) = &delay {
        figures.note(format!("cannot inject delay, only packet loss: {reason}"));
    }
    let end = Instant::now() + Duration::from_secs(run.pick(180, 10));
    let (mut fired, mut shown, mut failures) = (0_usize, 0_usize, 0_usize);
    loop {
        let is_over = Instant::now() >= end;
        if !is_over {
            let event = UserEvent { name: format!("deploy-{fired}").into(), payload: None, coalesce: false };
            cluster.lines.send(fired % size, &Request::Event(event))?;
            fired += 1;
        }
        let next = Instant::now() + if is_over { ECHO } else { PAUSE };
        while let Some((_, _, record)) = cluster.record(next)? {
            match record {
                Record::User(_) => shown += 1,
                Record::Members(members) => failures += members.members.len(),
                _ => {}
            }
        }
        if is_over {
            break;
        }
    }
    if let Ok(delay) = delay {
        delay.end()?;
    }
    figures.put(format!("false failure reports among {size} agents"), Unit::Count, failures as f64);
    figures.target(Target::AtMost(1.0));
    figures.put("events delivered, across all agents", Unit::Share, shown as f64 / (fired * size) as f64);
    figures.target(Target::AtLeast(1.0));
    Ok(())
}
