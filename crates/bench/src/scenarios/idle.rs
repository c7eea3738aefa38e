//! What does an agent cost while it only checks its ten services? Villein and Consul get the same services and checks.

use super::Run;
use crate::backend::{Backend, PORT};
use crate::cluster::Agent;
use crate::datacenter::{Datacenter, SERVERS, Service, has_api, wait_for};
use crate::figures::{Figures, Target, Unit};
use crate::process::{Memory, Usage};
use std::time::{Duration, Instant};
use std::{io, thread};

/// Number of services. Every agent has an instance of each.
const SERVICES: u16 = 10;

/// Time in which the gossip about joins and first checks dies down.
const SETTLING: Duration = Duration::from_secs(10);

pub(super) fn run(run: &Run<'_>, figures: &mut Figures) -> Result<(), String> {
    start(run, figures).map_err(|error| error.to_string())
}

fn start(run: &Run<'_>, figures: &mut Figures) -> io::Result<()> {
    if !has_api(run.program)? {
        figures.note("This binary has no Consul API.");
        return Ok(());
    }
    let (size, interval) = run.pick((50, "10s"), (SERVERS + 2, "1s"));
    let on = |agent| {
        (0..SERVICES).map(move |number| Service { name: name(number), agent, port: PORT + number, interval })
    };
    let datacenter = Datacenter::start(run.program, size, &(0..size).flat_map(on).collect::<Vec<_>>())?;
    let _backend = Backend::start()?;
    // The first agents are not measured, because in Consul they are servers. So the large responses come from one of them.
    let healthy = |number| wait_for(0, &format!("/v1/health/service/{}?passing", name(number)), size);
    (0..SERVICES).try_for_each(healthy)?;
    thread::sleep(run.pick(SETTLING, Duration::ZERO));
    measure(run, &datacenter.agents[SERVERS..], figures).map_err(io::Error::other)?;
    (0..SERVICES).try_for_each(healthy)
}

fn name(number: u16) -> String {
    format!("shop-{number}")
}

fn measure(run: &Run<'_>, agents: &[Agent], figures: &mut Figures) -> Result<(), String> {
    let usage = || agents.iter().map(|agent| Usage::of(agent.process())).sum::<Result<Usage, _>>();
    let (before, begin) = (usage()?, Instant::now());
    // The time is a multiple of the interval, so that every check counts equally often.
    thread::sleep(Duration::from_secs(run.pick(30, 2)));
    let (used, count) = (usage()? - before, agents.len() as f64);
    let agent_seconds = count * begin.elapsed().as_secs_f64();
    figures.put("CPU time per agent per minute", Unit::Seconds, used.cpu / agent_seconds * 60.0);
    figures.target(Target::AtMost(1.0 / 10.0));
    figures.put("wake-ups per agent per second", Unit::Count, used.wakeups / agent_seconds);
    let memory = agents.iter().map(|agent| Memory::of(agent.process())).collect::<Result<Vec<_>, _>>()?;
    let mean = |what: fn(&Memory) -> f64| memory.iter().map(what).sum::<f64>() / count;
    figures.put("private memory", Unit::Bytes, mean(|memory| memory.private));
    figures.target(Target::AtMost(1.0 / 5.0));
    figures.put("resident memory", Unit::Bytes, mean(|memory| memory.resident));
    Ok(())
}
