//! Observes the HAProxy and nginx processes that read some files, from `/proc` alone. The agent judges what it sees.
//!
//! A look lists the candidates (`table`), groups them into masters and workers (`haproxy`, `nginx`), keeps the masters whose
//! configuration has one of the files (`inclusion`), and finds out which workers take connections (`listeners`).
//!
//! Invariant: only a process that has ended is missing from a look. Any other failure gives a [`Gap`], and no readers.

mod haproxy;
mod inclusion;
mod listeners;
mod nginx;
mod procfs;
mod root;
mod table;

use super::namespaces::hides_processes;
use inclusion::Inclusions;
use listeners::{Listeners, Sockets, Tables};
use nix::sys::signal::Signal;
use procfs::Signals;
use std::collections::BTreeSet;
use std::time::Instant;
use table::{Candidate, Table};
use villein_model::io::processes::{Family, Gap, Observation, ProcessId, Reader, Worker};

/// Remembers between looks what is costly to find out, for as long as the processes live.
#[derive(Debug, Default)]
pub struct Observer {
    table: Table,
    inclusions: Inclusions,
    listeners: Listeners,
    /// The processes that were seen to be masters. One that reloads does not look like one.
    masters: BTreeSet<ProcessId>,
}

impl Observer {
    /// Looks at the programs whose configuration includes any of these paths. It blocks while their file systems do.
    pub fn observe(&mut self, paths: &[Vec<u8>]) -> Observation {
        self.look(paths).unwrap_or_else(|gap| Observation { gap: Some(gap), ..Observation::default() })
    }

    fn look(&mut self, paths: &[Vec<u8>]) -> Result<Observation, Gap> {
        let now = Instant::now();
        let all = self.table.scan()?;
        let living: BTreeSet<ProcessId> = all.iter().map(|process| process.id).collect();
        self.masters.retain(|id| living.contains(id));
        self.inclusions.retain(&living, now);
        self.listeners.retain(&living);

        let mut tables = Tables::default();
        let mut readers = Vec::new();
        for top in &all {
            let is_top = match top.family {
                Family::HaProxy => haproxy::is_top(top, &all),
                Family::Nginx => self.masters.contains(&top.id) || nginx::is_master(top, &all),
            };
            if is_top && self.inclusions.reads(top, paths, now)? {
                readers.extend(match top.family {
                    Family::HaProxy => self.haproxy(top, &all, &mut tables)?,
                    Family::Nginx => self.nginx(top, &all)?,
                });
            }
        }

        let gap = hides_processes().then_some(Gap::HiddenProcesses);
        Ok(Observation { readers, is_starting: all.iter().any(nginx::is_starting), gap })
    }

    /// `None` if it has ended, or only drains.
    fn haproxy(
        &mut self,
        top: &Candidate,
        all: &[Candidate],
        tables: &mut Tables,
    ) -> Result<Option<Reader>, Gap> {
        let Some(signals) = Signals::of(top.id)? else { return Ok(None) };

        // Children prove nothing, because a lone HAProxy forks to become a daemon, and for external checks.
        if haproxy::Arguments::parse(&top.args).has_master || signals.catches(Signal::SIGUSR2) {
            self.masters.insert(top.id);
        }
        let is_master = self.masters.contains(&top.id);
        let (is_busy, processes) = if is_master {
            (signals.defers(Signal::SIGUSR2), top.children(all).collect())
        } else {
            // It installs its handlers once it has parsed its files.
            (!signals.catches(Signal::SIGUSR1), vec![top])
        };

        let mut workers = Vec::new();
        let mut is_serving = false;
        for process in processes {
            let sockets = self.listeners.of(process, is_busy, tables)?;
            is_serving |= sockets != Sockets::None;
            workers.push(Worker { id: process.id, accepts: sockets == Sockets::Streams });
        }
        if is_busy || is_serving { reader(top, is_master, is_busy, workers).map(Some) } else { Ok(None) }
    }

    /// `None` if it has ended, or only drains.
    fn nginx(&mut self, master: &Candidate, all: &[Candidate]) -> Result<Option<Reader>, Gap> {
        self.masters.insert(master.id);
        let Some(signals) = Signals::of(master.id)? else { return Ok(None) };
        let is_busy = signals.defers(Signal::SIGHUP);

        let children = master.children(all).filter(|child| !self.masters.contains(&child.id));
        let workers: Vec<Worker> = children.filter_map(|child| nginx::worker(child, all)).collect();
        let is_serving = workers.iter().any(|worker| worker.accepts);
        if is_busy || is_serving { reader(master, true, is_busy, workers).map(Some) } else { Ok(None) }
    }
}

fn reader(top: &Candidate, is_master: bool, is_busy: bool, workers: Vec<Worker>) -> Result<Reader, Gap> {
    let bytes_read = if is_master { procfs::bytes_read(top.id)? } else { None };
    let shares_network = procfs::link(top.id, "ns/net")? == std::fs::read_link("/proc/self/ns/net").ok();
    Ok(Reader { id: top.id, family: top.family, is_busy, bytes_read, shares_network, workers })
}
