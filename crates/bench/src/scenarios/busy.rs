//! Do floating addresses stay where they are while their hosts are overloaded?
//!
//! The same three hosts run HAProxy, and Villein with a duty of one address and a duty of 26. Two of them also run keepalived, and
//! a duty without a quorum. All processes
//! share this program's session, cgroup and CPU affinity with the busy ones, so only their nice level can protect them.

use super::Run;
use crate::balancers::{self, HOSTS, PAIR};
use crate::beat::{self, Interval};
use crate::cluster::Program;
use crate::figures::{self, Figures, Target, Unit};
use crate::hosts::{Host, Kind, Site};
use crate::timeline::Summary;
use std::process::{Child, Command};
use std::time::{Duration, Instant};
use std::{io, thread};

const PAIR_ADDRESS: &str = "10.78.0.102";
const BUSY_PER_HOST: usize = 50;
/// Time within which all addresses must have a host at the beginning.
const START: Duration = Duration::from_secs(60);

pub(super) fn run(run: &Run<'_>, figures: &mut Figures) -> Result<(), String> {
    let many: Vec<String> = (200..226).map(|last| format!("10.78.0.{last}")).collect();
    let one = vec![Kind::Villein.address().to_owned()];
    let duties = [
        balancers::checked_duty("one", &one),
        balancers::checked_duty("many", &many),
        balancers::duty_without_quorum("pair", PAIR_ADDRESS),
    ];
    let mut rows = vec![
        (Kind::Villein, "1 address", one),
        (Kind::Villein, "26 addresses", many),
        (Kind::Villein, "pair", vec![PAIR_ADDRESS.to_owned()]),
    ];
    let (haproxy, mut keepalived) = (balancers::haproxy()?, None);
    if Program::find("keepalived").is_some() {
        let address = Kind::Keepalived.address();
        keepalived = Some(balancers::keepalived(address, true));
        rows.push((Kind::Keepalived, "pair", vec![address.to_owned()]));
    } else {
        figures.note(figures::skipped("the comparison with keepalived", "keepalived"));
    }
    Site::with(run.out.join("busy-hosts"), |site| {
        let mut hosts = Vec::new();
        for number in 0..HOSTS {
            let mut files = vec![haproxy.clone()];
            files.extend(keepalived.clone().filter(|_| number < PAIR));
            let duties: Vec<_> =
                duties.iter().filter(|duty| number < PAIR || duty["quorum"] != false).cloned().collect();
            files.push(balancers::villein(number, balancers::tutorial_lease_time(), &duties));
            hosts.push(Host::new(site, &run.program.path, number, &files)?);
        }
        hosts.iter_mut().try_for_each(Host::start)?;
        wait_for_holders(site, &rows.iter().flat_map(|row| &row.2).collect::<Vec<_>>())?;
        let load = Load::start(HOSTS * BUSY_PER_HOST).map_err(|error| format!("busy process: {error}"))?;
        thread::sleep(Duration::from_secs(run.pick(600, 20)));
        let time = Interval { from: load.since, until: beat::now() };
        drop(load);
        for (kind, name, addresses) in &rows {
            let summaries = addresses.iter().map(|address| site.timeline.summary(address, time));
            report(*kind, name, &summaries.collect::<Result<Vec<_>, _>>()?, figures);
        }
        Ok(())
    })
}

/// Waits until each address has had the same single holder for a second.
fn wait_for_holders(site: &Site, addresses: &[&String]) -> Result<(), String> {
    let (start, mut before) = (Instant::now(), Vec::new());
    while start.elapsed() < START {
        let now: Vec<_> = addresses.iter().map(|address| site.timeline.holders(address)).collect();
        if now == before && now.iter().all(|holders| holders.len() == 1) {
            return Ok(());
        }
        before = now;
        thread::sleep(Duration::from_secs(1));
    }
    Err("not every address has found a host".to_owned())
}

/// Each figure is that of the address for which it is worst.
fn report(kind: Kind, name: &str, summaries: &[Summary], figures: &mut Figures) {
    let mut put = |what: &str, unit, of: fn(&Summary) -> f64| {
        figures.put(
            format!("{}{name}: {what}", kind.prefix()),
            unit,
            summaries.iter().map(of).fold(0.0, f64::max),
        );
        if kind == Kind::Villein {
            figures.target(Target::Within(0.0));
        }
    };
    put("moves", Unit::Count, |summary| summary.moves as f64);
    put("times lost", Unit::Count, |summary| summary.losses as f64);
    put("time on no host", Unit::Seconds, |summary| summary.nowhere_seconds);
    put("overlaps", Unit::Count, |summary| summary.overlaps as f64);
}

/// Processes that spin until this is dropped.
struct Load {
    processes: Vec<Child>,
    since: f64,
}

impl Load {
    fn start(count: usize) -> io::Result<Load> {
        // They all begin when the pipe closes, because spawning is slow once the first ones spin.
        let (gate, _opener) = io::pipe()?;
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "--", "sh", "-c", "read -r _; while :; do :; done"]).stdin(gate);
        let mut load = Load { processes: Vec::new(), since: beat::now() };
        for _ in 0..count {
            load.processes.push(command.spawn()?);
        }
        Ok(load)
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        // Neither can fail for a child that has not been reaped.
        for process in &mut self.processes {
            let _ = process.kill();
        }
        for process in &mut self.processes {
            let _ = process.wait();
        }
    }
}
