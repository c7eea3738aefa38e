//! What do idle watches cost the voters? Each host waits for a change of one key, with a stale read as a template does.

use super::Run;
use crate::datacenter::SERVERS;
use crate::figures::{Figures, Target, Unit};
use crate::process::Usage;
use crate::quorum::{Client, Quorum};
use std::time::Duration;
use std::{io, thread};

const KEY: &str = "watched";

/// An agent lists its watches at this interval. They begin evenly within it, because requests that coincide cost less.
const PING: Duration = Duration::from_secs(2);

pub(super) fn run(run: &Run<'_>, figures: &mut Figures) -> Result<(), String> {
    if !run.program.has_command(" kv ")? {
        figures.note("This binary has no key/value store.");
        return Ok(());
    }
    measure(run, figures).map_err(|error| error.to_string())
}

fn measure(run: &Run<'_>, figures: &mut Figures) -> io::Result<()> {
    let hosts = run.pick(100, 6);
    let quorum = Quorum::among(run.program, hosts)?;
    let voters = quorum.roles()?;
    quorum.connect(voters[0])?.put(KEY, "old")?;
    let without = idle_cpu(run, &quorum, voters)?;
    let watch = |host| {
        thread::sleep(PING / hosts as u32);
        let mut client = quorum.connect(host)?;
        client.begin_stale_watch(KEY).map(|()| client)
    };
    let mut watchers: Vec<Client> = (0..hosts).map(watch).collect::<io::Result<_>>()?;
    let with = idle_cpu(run, &quorum, voters)?;
    // A watch that had ended would have cost nothing.
    quorum.connect(voters[0])?.put(KEY, "new")?;
    watchers.iter_mut().try_for_each(|watcher| watcher.receive("new"))?;

    figures.put("CPU time of the leader per minute, without watches", Unit::Seconds, without[0]);
    figures.put(format!("more with a watch on each of {hosts} hosts"), Unit::Seconds, with[0] - without[0]);
    figures.target(Target::AtMost(0.2));
    let extra = with.iter().sum::<f64>() - without.iter().sum::<f64>();
    figures.put("the same for all three voters together", Unit::Seconds, extra);
    Ok(())
}

/// Seconds of CPU time per minute for each voter, once it is at rest.
fn idle_cpu(run: &Run<'_>, quorum: &Quorum, voters: [usize; SERVERS]) -> io::Result<Vec<f64>> {
    let cpu = |voter| quorum.processes(voter).into_iter().map(|process| Ok(Usage::of(process)?.cpu)).sum();
    let read = || voters.into_iter().map(cpu).collect::<Result<Vec<f64>, String>>().map_err(io::Error::other);
    // An agent turns to its favourite voter within 20 s.
    thread::sleep(Duration::from_secs(run.pick(25, 1)));
    let (before, time) = (read()?, Duration::from_secs(run.pick(40, 2)));
    thread::sleep(time);
    Ok(read()?
        .iter()
        .zip(before)
        .map(|(after, before)| (after - before) * 60.0 / time.as_secs_f64())
        .collect())
}
