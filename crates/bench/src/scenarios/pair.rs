//! The second part of [`failover`](super::failover): two hosts with `"quorum": false`, beside two with keepalived.
//!
//! Each figure is the time until one host has the address, and a client on a third address is served.

use super::Run;
use super::duties::{self, Fault, GREETING, Group, PACE, is_answered};
use super::failover::{TIMEOUT, Trials};
use crate::balancers::{self, PAIR};
use crate::figures::{Figures, Target, Unit};
use crate::hosts::Kind;
use std::thread;
use std::time::{Duration, Instant};
use villein_sim::statistics::median;

/// Time in which a standby takes over from a leader that it does not hear.
const SETTLE: Duration = Duration::from_secs(5);

const PAUSE: Duration = Duration::from_secs(2);

const ROWS: [(&str, Trial); 7] = [
    ("power loss", Trial::Takeover(Fault::Power)),
    ("pulled cables", Trial::Takeover(Fault::Cable)),
    ("dead HAProxy", Trial::Takeover(Fault::Proxy)),
    ("loss of the standby", Trial::LostStandby),
    ("boot of both", Trial::Boot),
    ("healed partition", Trial::Reunion),
    ("pause of both machines for 2 s", Trial::Pause),
];

#[derive(Clone, Copy)]
enum Trial {
    Takeover(Fault),
    LostStandby,
    Boot,
    Reunion,
    Pause,
}

pub(super) fn run(run: &Run<'_>, figures: &mut Figures) -> Result<(), String> {
    let (lease_time, haproxy) = (balancers::tutorial_lease_time(), balancers::haproxy()?);
    let duty = [balancers::duty_without_quorum("address", Kind::Villein.address())];
    let configure = |kind: Kind, number| match kind {
        Kind::Villein => vec![haproxy.clone(), balancers::villein(number, lease_time, &duty)],
        Kind::Keepalived => vec![haproxy.clone(), balancers::keepalived(kind.address(), true)],
    };
    let observe = |group: &Group<'_>| {
        group.wait_for_duties()?;
        let row = |(name, trial)| measure(trial, group, run).map_err(|why| format!("pair, {name}: {why}"));
        ROWS.into_iter().map(row).collect::<Result<Vec<_>, _>>()
    };
    let mut groups = Vec::new();
    let setup = duties::Setup { name: "pair", hosts: PAIR, duties: &["address"], configure: &configure };
    duties::compare(run, figures, &setup, observe, |group, rows, _| groups.push((group.kind, rows)))?;
    for (row, (name, _)) in ROWS.into_iter().enumerate() {
        for (kind, rows) in &groups {
            let (name, longest) = (
                format!("{}pair, {name}: served again", kind.prefix()),
                rows[row].iter().copied().fold(0.0, f64::max),
            );
            figures.put(name.clone(), Unit::Seconds, median(&rows[row]));
            figures.put(format!("{name}, maximum"), Unit::Seconds, longest);
        }
        if let [(_, ours), (_, theirs)] = &groups[..] {
            let behind = (median(&ours[row]) - median(&theirs[row])).max(0.0);
            figures.put(format!("pair, {name}: time behind keepalived"), Unit::Seconds, behind);
            figures.target(Target::Within(0.5));
        }
    }
    Ok(())
}

fn measure(trial: Trial, group: &Group<'_>, run: &Run<'_>) -> Result<Vec<f64>, String> {
    let trials = Trials::new(group, run);
    let repeat = |once: &dyn Fn(u32) -> Result<f64, String>| {
        let rested = |turn| {
            thread::sleep(SETTLE);
            once(turn)
        };
        (0..run.pick(3, 1)).map(rested).collect()
    };
    match trial {
        Trial::Takeover(fault) => trials.take_over(fault, run.pick(6, 1)),
        Trial::LostStandby => repeat(&|_| {
            let standby = 1 - trials.leader()?;
            group.apply(Fault::Power, standby, true)?;
            let outage = outage(&trials, group);
            group.apply(Fault::Power, standby, false).map(|()| outage)
        }),
        Trial::Boot => repeat(&|_| {
            for begins in [true, false] {
                (0..PAIR).try_for_each(|host| group.apply(Fault::Power, host, begins))?;
            }
            Ok(outage(&trials, group))
        }),
        Trial::Reunion => repeat(&|turn| {
            // The result depends on the age of the last heartbeat.
            trials.hold(Fault::Partition, trials.leader()?, SETTLE + Duration::from_secs(1) * turn / 3)?;
            Ok(outage(&trials, group))
        }),
        Trial::Pause => {
            // Whether the lease outlasts the pause depends on the age of its last renewal, so this needs more samples.
            let times = run.pick(6, 1);
            let once = |turn: u32| {
                thread::sleep(SETTLE + Duration::from_secs(1) * turn / times);
                pause_both(group, trials.leader()?)?;
                Ok(outage(&trials, group))
            };
            (0..times).map(once).collect()
        }
    }
}

/// A paused virtual machine runs nothing and loses its packets. The leader resumes first, and so hears nobody at that moment.
fn pause_both(group: &Group<'_>, leader: usize) -> Result<(), String> {
    let standby = 1 - leader;
    let frozen = Fault::Freeze(&[]);

    group.apply(frozen, standby, true)?;
    group.apply(frozen, leader, true)?;
    let start = Instant::now();
    group.apply(Fault::Partition, standby, true)?;
    thread::sleep(PAUSE.saturating_sub(start.elapsed()));

    group.apply(frozen, leader, false)?;
    group.apply(Fault::Partition, standby, false)?;
    group.apply(frozen, standby, false)
}

/// Seconds from now to the last moment with a failed connection, or with the address on both hosts.
fn outage(trials: &Trials<'_>, group: &Group<'_>) -> f64 {
    let (start, mut outage) = (Instant::now(), Duration::ZERO);
    while start.elapsed() < outage + SETTLE && outage < TIMEOUT {
        if trials.holders().count() != 1 || !is_answered(group.address, GREETING) {
            outage = start.elapsed();
        }
        thread::sleep(PACE);
    }
    outage.as_secs_f64()
}
