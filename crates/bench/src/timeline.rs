//! Which hosts had an address at what time, from the kernel's netlink events.
//!
//! One socket receives the events of all hosts, so their order is exact, and even the shortest gap or overlap is counted.
//! Its readers have the highest priority, so that the timestamps are right on a busy machine too.

use crate::beat::{self, Interval};
use crate::hosts::FRONT_INDEX;
use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader};
use std::process::{Child, Command};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;

/// Records the addresses on the second network of the hosts that boot after it has started.
pub(crate) struct Timeline {
    monitor: Child,
    log: Arc<Mutex<Log>>,
}

/// What happened to an address during some time.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Summary {
    /// How often another host than the previous one got it.
    pub(crate) moves: usize,
    /// How often a host lost it, even if that host got it back.
    pub(crate) losses: usize,
    /// How often a host got it while another one had it.
    pub(crate) overlaps: usize,
    pub(crate) nowhere_seconds: f64,
    pub(crate) overlap_seconds: f64,
}

impl Timeline {
    pub(crate) fn start() -> io::Result<Timeline> {
        let (output, pipe) = io::pipe()?;
        let mut command = Command::new("setpriv");
        command.args("--pdeathsig KILL -- nice -n -20 ip -4 -oneline monitor address all-nsid".split(' '));
        let monitor = command.stderr(pipe.try_clone()?).stdout(pipe).spawn()?;
        let timeline = Timeline { monitor, log: Arc::default() };
        let log = timeline.log.clone();
        thread::spawn(move || {
            // If this is not permitted, `nice` reports it.
            let _ = rustix::process::setpriority_process(None, -20);
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                lock(&log).read(beat::now(), &line);
            }
            lock(&log).error.get_or_insert_with(|| "it has exited".to_owned());
        });
        Ok(timeline)
    }

    /// Notes that a host has lost its power. A namespace that is being destroyed sends no events.
    pub(crate) fn power_off(&self, host: usize) {
        let mut log = lock(&self.log);
        for (address, _) in log.held.clone().iter().filter(|(_, holder)| *holder == host) {
            log.record(beat::now(), address, host, false);
        }
    }

    /// The numbers of the hosts that have this address now.
    pub(crate) fn holders(&self, address: &str) -> Vec<usize> {
        lock(&self.log).held.iter().filter(|(held, _)| held == address).map(|(_, host)| *host).collect()
    }

    /// Sums up a time in the past. Fails if events may be missing.
    pub(crate) fn summary(&self, address: &str, time: Interval) -> Result<Summary, String> {
        let log = lock(&self.log);
        match &log.error {
            Some(error) => Err(format!("ip monitor: {error}")),
            None => Ok(log.summary(address, time)),
        }
    }
}

impl Drop for Timeline {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.monitor.kill();
        let _ = self.monitor.wait();
    }
}

fn lock(log: &Mutex<Log>) -> MutexGuard<'_, Log> {
    log.lock().expect("no thread panics")
}

#[derive(Default)]
struct Log {
    held: BTreeSet<(String, usize)>,
    changes: Vec<Change>,
    /// The first line that is no event, such as the report of a full receive buffer.
    error: Option<String>,
}

struct Change {
    at: f64,
    address: String,
    host: usize,
    is_added: bool,
}

impl Log {
    /// Reads a line such as `[nsid 0]Deleted 101: if101 inet 10.78.0.100/24 ...`.
    fn read(&mut self, at: f64, line: &str) {
        let parse = || {
            let (_, event) = line.split_once(']')?;
            let (index, rest) = event.trim_start_matches("Deleted ").split_once(':')?;
            let (address, _) = rest.split_once("inet ")?.1.split_once('/')?;
            Some((index.parse::<usize>().ok()?, address, !event.starts_with("Deleted")))
        };
        match parse() {
            Some((index @ FRONT_INDEX.., address, is_added)) => {
                self.record(at, address, index - FRONT_INDEX, is_added);
            }
            None if self.error.is_none() => self.error = Some(line.to_owned()),
            _ => {}
        }
    }

    fn record(&mut self, at: f64, address: &str, host: usize, is_added: bool) {
        let key = (address.to_owned(), host);
        // Each renewal of the lifetime is an event too.
        let is_change = if is_added { self.held.insert(key) } else { self.held.remove(&key) };
        if is_change {
            self.changes.push(Change { at, address: address.to_owned(), host, is_added });
        }
    }

    fn summary(&self, address: &str, time: Interval) -> Summary {
        let (mut summary, mut holders, mut last_holder) = (Summary::default(), 0_usize, None);
        // The time with no holder, with one, and with several.
        let (mut seconds, mut since) = ([0.0; 3], time.from);
        for change in self.changes.iter().filter(|change| change.address == address && change.at < time.until)
        {
            if change.at >= time.from {
                seconds[holders.min(2)] += change.at - since;
                since = change.at;
                summary.moves += usize::from(change.is_added && last_holder != Some(change.host));
                summary.overlaps += usize::from(change.is_added && holders > 0);
                summary.losses += usize::from(!change.is_added);
            }
            if change.is_added {
                (holders, last_holder) = (holders + 1, Some(change.host));
            } else {
                holders -= 1;
            }
        }
        seconds[holders.min(2)] += time.until - since;
        Summary { nowhere_seconds: seconds[0], overlap_seconds: seconds[2], ..summary }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_counts_gaps_moves_and_overlaps() {
        let mut log = Log::default();
        let events = ["1000", "1000", "Deleted 1000", "1000", "1001", "2", "Deleted 1000", "Deleted 1001"];
        for (second, event) in events.iter().enumerate() {
            log.read(second as f64, &format!("[nsid 3]{event}: eth1    inet 10.78.0.100/24 scope global"));
        }
        let summary = |from, until| log.summary("10.78.0.100", Interval { from, until });
        assert_eq!(summary(0.5, 1.5), Summary::default());
        let all = Summary { moves: 1, losses: 3, overlaps: 1, nowhere_seconds: 4.0, overlap_seconds: 2.0 };
        assert_eq!(summary(0.5, 10.0), all);
        assert_eq!(log.error, None);
        log.read(11.0, "netlink receive error No buffer space available (105)");
        assert!(log.error.is_some());
    }
}
