//! How long does each command, each route and DNS take, on new hosts, in a small cluster and in a large one?
//!
//! [`command_rows`] and [`route_rows`] say what is timed, [`testbed`] starts the agents, and [`steps`] performs one
//! operation. [`coverage`] compares the rows with the tables that define the commands and the routes.
//!
//! Invariant: only an operation that has succeeded has a time.

mod command_rows;
mod coverage;
mod peers;
mod route_rows;
mod row;
mod steps;
mod testbed;

use self::row::{Kind, Row, Sampling, Step};
use self::steps::Absent;
use self::testbed::{Testbed, Topology};
use super::{Method, Run, Scenario, TimingTable};
use crate::figures::timings::{ABSENT, FAILED};
use crate::figures::{Figures, Target, Unit};
use crate::site::Outcome;
use std::thread;
use std::time::{Duration, Instant};
use villein_agent::limits::STATUS_PAUSE;
use villein_sim::statistics::median;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "commands",
    about: "time of each command, route and DNS name, compared with peers and an earlier release",
    references: &["baseline", "serf", "consul", "dnsmasq"],
    method: Method::Timings(&[
        TimingTable {
            title: "New hosts",
            run: |run, deadline, figures| time_rows(run, Topology::New, deadline, figures),
        },
        TimingTable {
            title: "Large cluster",
            run: |run, deadline, figures| time_rows(run, Topology::Large, deadline, figures),
        },
        // If a busy machine runs out of time, the peers in this table are the smallest loss.
        TimingTable {
            title: "Small cluster",
            run: |run, deadline, figures| time_rows(run, Topology::Small, deadline, figures),
        },
    ]),
};

/// Most samples of a row.
const SAMPLES: usize = 5;

/// After this time, a row gets no further sample. Some 800 rows share six minutes.
const SAMPLING_TIME: Duration = Duration::from_millis(100);

/// The rows of a table, in the order in which they run.
fn rows(topology: Topology) -> Vec<Row> {
    if topology == Topology::New {
        return [command_rows::on_new_hosts(), route_rows::on_new_hosts()].concat();
    }
    let mut rows = [command_rows::in_cluster(), route_rows::in_cluster()].concat();
    rows.retain(|row| topology == Topology::Small || !row.needs_real_members);
    rows
}

/// Gives each row of the program a figure. `Err` names the rows that have failed.
fn time_rows(
    run: &Run<'_>,
    topology: Topology,
    deadline: Instant,
    figures: &mut Figures,
) -> Result<(), String> {
    let kind = Kind::of(run.program);
    let is_baseline = run.program.name == "baseline";
    if topology == Topology::Small && kind == Kind::Villein && !is_baseline {
        coverage::add_notes(figures);
    }

    let rows = rows(topology);
    let rows: Vec<(&Row, Step)> = rows.iter().filter_map(|row| Some((row, row.step_of(kind)?))).collect();
    if rows.is_empty() {
        return Ok(());
    }

    let mut testbed = match check_deadline(deadline).and_then(|()| Testbed::start(run, topology)) {
        Ok(testbed) => testbed,
        Err(error) => {
            for (row, _) in rows {
                put(row, FAILED, topology, figures);
            }
            return Err(format!("no row has run: {error}"));
        }
    };

    let mut failed = Vec::new();
    let mut next_fan_out = Instant::now();
    for (row, step) in rows {
        let result =
            check_deadline(deadline).and_then(|()| time_row(&mut testbed, row, step, &mut next_fan_out));
        let time = match result {
            Ok(time) => time,
            Err(error) if is_baseline && error.is::<Absent>() => ABSENT,
            Err(error) => {
                figures.note(format!("{}: {error}", row.name));
                failed.push(row.name.as_str());
                FAILED
            }
        };
        put(row, time, topology, figures);
    }
    if failed.is_empty() { Ok(()) } else { Err(format!("these rows have failed: {}", failed.join(", "))) }
}

fn check_deadline(deadline: Instant) -> Outcome {
    if Instant::now() < deadline { Ok(()) } else { Err("the scenario has used up its time".into()) }
}

/// Returns the median in seconds. Before `next_fan_out`, the agent would reuse the reports of its members.
fn time_row(testbed: &mut Testbed<'_>, row: &Row, step: Step, next_fan_out: &mut Instant) -> Outcome<f64> {
    testbed.perform_all(&row.setup)?;

    let needs_pause = row.sampling == Sampling::FanOut
        && testbed.topology == Topology::Large
        && testbed.kind == Kind::Villein;
    if needs_pause {
        thread::sleep(next_fan_out.saturating_duration_since(Instant::now()));
    }

    testbed.wait_until_asleep()?;

    let samples = if row.sampling == Sampling::Repeated { SAMPLES } else { 1 };
    let begin = Instant::now();
    let mut times = Vec::new();
    while times.is_empty() || (times.len() < samples && begin.elapsed() < SAMPLING_TIME) {
        testbed.perform_all(&row.before)?;
        times.push(testbed.perform(step, row.expected)?.as_secs_f64());
        testbed.perform_all(&row.after)?;
    }

    if needs_pause {
        *next_fan_out = Instant::now() + STATUS_PAUSE;
    }
    Ok(median(&times))
}

fn put(row: &Row, time: f64, topology: Topology, figures: &mut Figures) {
    figures.put(&row.name, Unit::Seconds, time);
    figures.target(Target::Within(row.limit_seconds));

    // In the small cluster, the start of a process or a round trip dominates every row.
    if let Some(share) = row.share_of_peer
        && topology != Topology::Small
    {
        for (peer, _) in &row.peers {
            figures.target_against(peer.name(), Target::AtMost(share));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn rows_of_one_table_have_different_names() {
        for topology in [Topology::New, Topology::Small, Topology::Large] {
            let mut names = BTreeSet::new();
            for row in rows(topology) {
                assert!(names.insert(row.name.clone()), "{topology:?} has '{}' twice", row.name);
            }
        }
    }
}
