//! A model of HAProxy or nginx: a master that loads files, and workers that serve with what it has loaded.
//!
//! A load reads all files at its beginning. If it succeeds, a new worker starts, and the old one accepts connections for
//! [`OVERLAP`] more. HAProxy drops a reload signal while it loads, and nginx queues it. New connections to a port go to
//! the accepting workers in turn.

use super::contents::{Contents, Disk, Effect};
use super::schedules::Fault;
use std::collections::BTreeMap;
use villein_core::time::{Duration, Instant, earliest};
use villein_model::io::processes::{self, Family, Observation, ProcessId, Reader};

const USUAL_LOAD: Duration = Duration::from_millis(200);

/// One load within the time for which the agent waits for `loaded`, and one beyond it.
const SLOW_LOAD: Duration = Duration::from_secs(7);
const SLOWER_LOAD: Duration = Duration::from_secs(30);

const OVERLAP: Duration = Duration::from_millis(100);

/// Time for which a restart leaves it stopped, and after which the service manager repeats a start that has failed.
const START_DELAY: Duration = Duration::from_secs(2);

/// Bytes that the master reads when a load begins, and between two observations of it.
const READ_BYTES: u64 = 4096;

pub(super) struct Program {
    family: Family,
    /// `None` while it is stopped.
    master: Option<Master>,
    /// A leftover instance. It shares the ports, and gets no signal.
    second: Option<Master>,
    start_at: Option<Instant>,
    load_time: Duration,
    /// Whether it rejects good files too, as when another program has taken a port.
    rejects_all: bool,
    last_pid: u32,
    /// Number of connections so far, by port.
    connections: BTreeMap<u16, usize>,
    /// Number of loads that have ended, with any result.
    pub(super) loads: u32,
}

struct Master {
    id: ProcessId,
    /// The oldest first.
    workers: Vec<Worker>,
    load: Option<Load>,
    has_pending_signal: bool,
    /// Whether it and its workers stand still.
    is_frozen: bool,
    bytes_read: u64,
}

struct Worker {
    id: ProcessId,
    contents: Contents,
    /// Set once it has a successor.
    ends_at: Option<Instant>,
}

struct Load {
    contents: Contents,
    began: Instant,
}

/// What becomes of a new connection.
pub(super) enum Connection {
    Accepted(Contents),
    /// A frozen worker has got it.
    Unanswered,
    Refused,
}

impl Program {
    /// A program that has run with these files for some time.
    pub(super) fn new(family: Family, disk: &Disk) -> Program {
        let mut program = Program {
            family,
            master: None,
            second: None,
            start_at: None,
            load_time: USUAL_LOAD,
            rejects_all: false,
            last_pid: 100,
            connections: BTreeMap::new(),
            loads: 0,
        };
        program.master = Some(program.new_instance(Contents::read(disk), Instant::ORIGIN));
        program
    }

    /// Takes the reload signal, and returns whether a process was there for it.
    pub(super) fn signal(&mut self) -> bool {
        let Some(master) = &mut self.master else { return false };
        master.has_pending_signal |= master.load.is_none() || self.family == Family::Nginx;
        true
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let Some(master) = &self.master else { return self.start_at };
        if master.is_frozen {
            return None;
        }
        let load_ends = master.load.as_ref().map(|load| load.began + self.load_time);
        earliest([load_ends, master.workers.iter().filter_map(|worker| worker.ends_at).min()])
    }

    /// Does what is due, and returns the files that it has read if a load begins.
    pub(super) fn advance(&mut self, now: Instant, disk: &Disk) -> Option<Contents> {
        if self.start_at.take_if(|at| *at <= now).is_some() {
            self.master = Some(Master { has_pending_signal: true, ..Master::new(self.new_process(now)) });
        }

        let master = self.master.as_mut().filter(|master| !master.is_frozen)?;
        master.workers.retain(|worker| worker.ends_at.is_none_or(|at| now < at));
        if let Some(load) = master.load.take_if(|load| load.began + self.load_time <= now) {
            self.end_load(load.contents, now);
        }

        let master =
            self.master.as_mut().filter(|master| master.has_pending_signal && master.load.is_none())?;
        let contents = Contents::read(disk);
        master.has_pending_signal = false;
        master.bytes_read += READ_BYTES;
        master.load = Some(Load { contents: contents.clone(), began: now });
        Some(contents)
    }

    fn end_load(&mut self, contents: Contents, now: Instant) {
        self.loads += 1;
        let id = self.new_process(now);
        let master = self.master.as_mut().expect("it has loaded");
        if self.rejects_all || contents.has(Effect::Rejected) {
            if master.workers.is_empty() {
                self.master = None;
                self.start_at = Some(now + START_DELAY);
            }
            return;
        }

        for worker in &mut master.workers {
            worker.ends_at.get_or_insert(now + OVERLAP);
        }
        master.workers.push(Worker { id, contents, ends_at: None });
    }

    /// Whether this fault would change anything.
    pub(super) fn is_affected_by(&self, fault: Fault) -> bool {
        let will_run = self.master.is_some() || self.start_at.is_some();
        let will_load = will_run && !self.is_frozen();
        match fault {
            Fault::Slow | Fault::Slower => will_load && self.load_time == USUAL_LOAD,
            Fault::Reject => will_load && !self.rejects_all,
            Fault::Twice => self.second.is_none() && self.newest().is_some(),
            Fault::Freeze => self.master.is_some() && !self.is_frozen(),
            Fault::Restart => self.master.is_some(),
            Fault::Stop => will_run,
            Fault::Change | Fault::Kill => false,
        }
    }

    pub(super) fn suffer(&mut self, fault: Fault, now: Instant) {
        match fault {
            Fault::Slow => self.load_time = SLOW_LOAD,
            Fault::Slower => self.load_time = SLOWER_LOAD,
            Fault::Reject => self.rejects_all = true,
            Fault::Twice => self.second = self.newest().cloned().map(|old| self.new_instance(old, now)),
            Fault::Freeze => self.set_frozen(true),
            Fault::Restart | Fault::Stop => {
                self.master = None;
                self.start_at = (fault == Fault::Restart).then_some(now + START_DELAY);
            }
            Fault::Change | Fault::Kill => unreachable!("{fault} does not strike the program"),
        }
    }

    /// Ends all its faults.
    pub(super) fn heal(&mut self, now: Instant) {
        self.load_time = USUAL_LOAD;
        self.rejects_all = false;
        self.second = None;
        self.set_frozen(false);
        self.start_at = self.master.is_none().then_some(now);
    }

    /// Connects to a port on which the workers with these files listen.
    pub(super) fn connect(&mut self, port: u16, listens: impl Fn(&Contents) -> bool) -> Connection {
        let count = self.connections.entry(port).or_default();
        *count += 1;
        let count = *count;

        let workers = self.masters().flat_map(|master| master.workers.iter().map(move |one| (master, one)));
        let listeners: Vec<_> = workers.filter(|(_, worker)| listens(&worker.contents)).collect();
        match count.checked_rem(listeners.len()).map(|turn| listeners[turn]) {
            None => Connection::Refused,
            Some((master, _)) if master.is_frozen => Connection::Unanswered,
            Some((_, worker)) => Connection::Accepted(worker.contents.clone()),
        }
    }

    pub(super) fn observe(&mut self) -> Observation {
        let mut observation = Observation::default();
        for master in self.master.iter_mut().chain(&mut self.second) {
            if master.load.is_some() && !master.is_frozen {
                master.bytes_read += READ_BYTES;
            }
            if self.family == Family::Nginx && master.workers.is_empty() {
                observation.is_starting = true;
            } else {
                observation.readers.push(master.reader(self.family));
            }
        }
        observation.readers.sort_by_key(|reader| reader.id);
        observation
    }

    /// The files of each worker that accepts connections.
    pub(super) fn running(&self) -> impl Iterator<Item = &Contents> {
        self.masters().flat_map(|master| &master.workers).map(|worker| &worker.contents)
    }

    /// The files with which it is starting.
    pub(super) fn starting(&self) -> Option<&Contents> {
        let master = self.master.as_ref().filter(|master| master.workers.is_empty())?;
        Some(&master.load.as_ref()?.contents)
    }

    /// The files of the newest worker, unless that is of the second instance.
    pub(super) fn newest(&self) -> Option<&Contents> {
        Some(&self.master.as_ref()?.workers.last()?.contents)
    }

    pub(super) fn is_frozen(&self) -> bool {
        self.master.as_ref().is_some_and(|master| master.is_frozen)
    }

    /// Whether it has no process, and nothing will start one.
    pub(super) fn stays_stopped(&self) -> bool {
        self.masters().next().is_none() && self.start_at.is_none()
    }

    fn set_frozen(&mut self, is_frozen: bool) {
        if let Some(master) = &mut self.master {
            master.is_frozen = is_frozen;
        }
    }

    fn masters(&self) -> impl Iterator<Item = &Master> {
        self.master.iter().chain(&self.second)
    }

    fn new_instance(&mut self, contents: Contents, now: Instant) -> Master {
        let mut master = Master::new(self.new_process(now));
        master.workers.push(Worker { id: self.new_process(now), contents, ends_at: None });
        master
    }

    fn new_process(&mut self, now: Instant) -> ProcessId {
        self.last_pid += 1;
        // The kernel counts a hundred ticks in a second.
        ProcessId { pid: self.last_pid, start: now.since(Instant::ORIGIN).as_millis() as u64 / 10 }
    }
}

impl Master {
    fn new(id: ProcessId) -> Master {
        Master {
            id,
            workers: Vec::new(),
            load: None,
            has_pending_signal: false,
            is_frozen: false,
            bytes_read: READ_BYTES,
        }
    }

    fn reader(&self, family: Family) -> Reader {
        Reader {
            id: self.id,
            family,
            is_busy: self.load.is_some() || self.has_pending_signal,
            bytes_read: Some(self.bytes_read),
            shares_network: true,
            workers: self.workers.iter().map(|one| processes::Worker { id: one.id, accepts: true }).collect(),
        }
    }
}
