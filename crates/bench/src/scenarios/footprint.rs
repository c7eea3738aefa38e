//! Resources that an idle agent uses, alone and in a cluster.

use super::Run;
use crate::cluster::{Agent, Cluster, rpc_addr};
use crate::figures::{Figures, Target, Unit};
use crate::lines::Lines;
use crate::network::Network;
use crate::process::{Memory, threads};
use std::fs;
use std::thread;
use std::time::{Duration, Instant};
use villein_sim::statistics::{mean, median};

/// Interval at which the benchmark tries to connect to a starting agent.
const KNOCK: Duration = Duration::from_micros(100);

pub(super) fn run(run: &Run<'_>, figures: &mut Figures) -> Result<(), String> {
    let path = &run.program.path;
    let binary = fs::metadata(path).map_err(|error| format!("{}: {error}", path.display()))?;
    figures.put("binary size", Unit::Bytes, binary.len() as f64);
    let starts: Vec<f64> = (0..run.pick(20, 3)).map(|_| start(run)).collect::<Result<_, _>>()?;
    figures.put("time from start to first RPC response", Unit::Seconds, median(&starts));
    figures.target(Target::AtMost(0.5));
    run.pick(&[1, 10, 50, 100][..], &[1, 10]).iter().try_for_each(|size| idle(run, *size, figures))
}

/// Seconds until a new agent has answered.
fn start(run: &Run<'_>) -> Result<f64, String> {
    let _network = Network::new();
    let mut lines = Lines::new()?;
    let begin = Instant::now();
    let _agent = Agent::start_bare(&mut run.program.agent(0, &[]))?;
    lines.open(rpc_addr(0), KNOCK)?;
    Ok(begin.elapsed().as_secs_f64())
}

fn idle(run: &Run<'_>, size: usize, figures: &mut Figures) -> Result<(), String> {
    let mut cluster = Cluster::formed(run.program, size, &[])?;
    // An idle agent has no clients, so the connections are closed.
    cluster.lines = Lines::new()?;
    let (before, begin) = (cluster.usage()?, Instant::now());
    thread::sleep(Duration::from_secs(run.pick(20, 5)));
    let (usage, seconds) = (cluster.usage()? - before, begin.elapsed().as_secs_f64());
    let (agents, agent_seconds) = (size as f64, size as f64 * seconds);
    let has_target = size == 100;
    let place = if size == 1 { "alone".to_owned() } else { format!("among {size}") };
    let mut put = |what: &str, unit, value, target| {
        figures.put(format!("{what}, {place}"), unit, value);
        if has_target && let Some(most) = target {
            figures.target(Target::AtMost(most));
        }
    };
    put("CPU time per agent per minute", Unit::Seconds, usage.cpu / agent_seconds * 60.0, Some(0.1));
    put("wake-ups per agent per second", Unit::Count, usage.wakeups / agent_seconds, Some(0.1));
    let memory = cluster.memory()?;
    let of = |what: fn(&Memory) -> f64| mean(&memory.iter().map(what).collect::<Vec<_>>());
    put("resident memory", Unit::Bytes, of(|memory| memory.resident), Some(1.0 / 3.0));
    put("private memory", Unit::Bytes, of(|memory| memory.private), Some(1.0 / 3.0));
    let threads: usize = cluster
        .agents
        .iter()
        .map(|agent| threads(agent.process()).map(|threads| threads.len()))
        .sum::<Result<_, _>>()?;
    put("threads", Unit::Count, threads as f64 / agents, None);
    Ok(())
}
