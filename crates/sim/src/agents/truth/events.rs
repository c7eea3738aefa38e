//! User events: which were accepted, and where their handlers have run.
//!
//! The manual promises that an event runs once on each host, also over restarts. It excepts a full disk, the events
//! before a loss of power, and a kill within 10 ms of an event.

use std::collections::BTreeMap;

use crate::network::HostId;
use villein_core::time::{Duration, Instant};

/// Time in which a host without a past has joined. Until then it may take events for older than itself.
const JOIN: Duration = Duration::from_secs(150);

/// Time for which gossip may carry an event. A new host runs what it gets that way.
const GOSSIP: Duration = Duration::from_secs(45);

/// Time from the delivery of an event to its record in the snapshot.
const RECORD: Duration = Duration::from_millis(10);

#[derive(Default)]
pub(in crate::agents) struct Events {
    sent: BTreeMap<String, Sent>,
    /// For each host, the time until which events that are sent may run twice there, or not at all.
    excused_until: BTreeMap<HostId, Instant>,
    /// Hosts that are new or a copy of another, and since when.
    born: BTreeMap<HostId, Instant>,
    /// What has run against the promise.
    pub(in crate::agents) surplus: Vec<String>,
}

struct Sent {
    at: Instant,
    is_refused: bool,
    /// Hosts on which it has run, and when.
    runs: Vec<(HostId, Instant)>,
}

impl Events {
    pub(in crate::agents) fn on_sent(&mut self, name: &str, at: Instant) {
        self.sent.insert(name.to_owned(), Sent { at, is_refused: false, runs: Vec::new() });
    }

    pub(in crate::agents) fn on_answer(&mut self, name: &str, is_accepted: bool) {
        self.sent.get_mut(name).expect("it was sent").is_refused = !is_accepted;
    }

    pub(in crate::agents) fn excuse(&mut self, host: HostId, until: Instant) {
        let excused = self.excused_until.entry(host).or_insert(until);
        *excused = until.max(*excused);
    }

    pub(in crate::agents) fn on_killed(&mut self, host: HostId, now: Instant) {
        let mut runs = self.sent.values().flat_map(|sent| sent.runs.iter().map(|run| (sent.at, run)));
        let is_recent = |time: Instant| now.since(time) <= 2 * RECORD;
        if runs.any(|(sent, (other, ran))| is_recent(sent) || *other == host && is_recent(*ran)) {
            self.excuse(host, now);
        }
    }

    pub(super) fn on_disk_replaced(&mut self, host: HostId, is_backup: bool, now: Instant) {
        self.excuse(host, now + JOIN);
        if is_backup {
            self.born.remove(&host);
        } else {
            self.born.insert(host, now);
        }
    }

    pub(in crate::agents) fn on_run(&mut self, name: &str, host: HostId, now: Instant) {
        let is_excused = self.is_excused(host, self.sent[name].at);
        let sent = self.sent.get_mut(name).expect("it was sent");
        let why = match () {
            () if sent.is_refused => Some("although it was refused"),
            () if !is_excused && sent.runs.iter().any(|(earlier, _)| *earlier == host) => Some("again"),
            () if self.born.get(&host).is_some_and(|born| born.since(sent.at) > GOSSIP) => {
                Some("which started after it was sent")
            }
            () => None,
        };
        self.surplus.extend(why.map(|why| format!("{name} has run on h{}, {why}", host.index())));
        sent.runs.push((host, now));
    }

    /// Whether any handler has run.
    pub(in crate::agents) fn have_run(&self) -> bool {
        self.sent.values().any(|sent| !sent.runs.is_empty())
    }

    /// An event that has not run on this host, although an agent has got it that has been running since it was sent. A later
    /// agent may have it only in its events file, from which it is not passed on.
    pub(in crate::agents) fn missed_by(
        &self,
        host: HostId,
        runs_since: impl Fn(HostId, Instant) -> bool,
    ) -> Option<&str> {
        let is_missed = |sent: &Sent| {
            sent.runs.iter().any(|(other, _)| runs_since(*other, sent.at))
                && !sent.runs.iter().any(|(other, _)| *other == host)
                && !self.is_excused(host, sent.at)
        };
        self.sent.iter().find(|(_, sent)| is_missed(sent)).map(|(name, _)| &**name)
    }

    fn is_excused(&self, host: HostId, sent: Instant) -> bool {
        self.excused_until.get(&host).is_some_and(|until| sent <= *until)
    }
}
