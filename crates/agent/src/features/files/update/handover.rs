//! Tells from the processes of HAProxy or nginx what a reload has done.
//!
//! A master that loads a file starts new workers, and the earlier ones stop accepting. A master that rejects it reads it, and
//! keeps its workers. Neither program documents this, so `e2e/tests/system/services/handover.rs` tests it with both.
//!
//! Invariant: a state counts only after a later observation has agreed with it, because an observation is not atomic.

use std::collections::BTreeSet;
use villein_core::time::{Duration, Instant};
use villein_model::io::processes::{Family, Gap, Observation, ProcessId, Reader, Worker};

/// A master that has read this much has read its configuration, and not only messages from its workers.
const CONFIGURATION_BYTES: u64 = 256;

#[derive(Debug)]
pub(super) struct Handover {
    /// The readers before the reload.
    before: Vec<Reader>,
    least_read: u64,
    /// The masters that have had a new and an earlier worker at once.
    overlapped: BTreeSet<ProcessId>,
    /// The earlier workers that still accept.
    pub(super) leftovers: Vec<ProcessId>,
    /// The masters of the last observation, each with what it shows.
    masters: Vec<(ProcessId, Progress)>,
    state: Progress,
    since: Instant,
    observed_at: Instant,
}

/// What the processes show.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Progress {
    /// The last observation is incomplete.
    Unobserved,
    /// The agent may not inspect a process, as when a new worker has changed its user.
    Denied,
    Loading,
    /// The workers of nginx have changed in another way than by a reload.
    Unclear,
    /// One reader has loaded the files, and another still accepts.
    Partly,
    Rejected,
    Loaded,
    /// Nothing has reacted.
    Untouched,
    /// No worker is left, and none is starting.
    Gone,
}

impl Handover {
    /// `bytes` is the size of the largest file.
    pub(super) fn new(before: Vec<Reader>, bytes: usize, now: Instant) -> Handover {
        Handover {
            before,
            least_read: (bytes as u64).clamp(1, CONFIGURATION_BYTES),
            overlapped: BTreeSet::new(),
            leftovers: Vec::new(),
            masters: Vec::new(),
            state: Progress::Unobserved,
            since: now,
            observed_at: now,
        }
    }

    pub(super) fn was_running(&self) -> bool {
        !self.before.is_empty()
    }

    /// The command has ended. What was seen before may only have preceded its signal.
    pub(super) fn on_command_ended(&mut self) {
        self.state = Progress::Unobserved;
    }

    pub(super) fn observe(&mut self, now: Instant, observation: &Observation) {
        let state = self.classify(observation);
        if state != self.state {
            self.state = state;
            self.since = now;
        }
        self.observed_at = now;
    }

    /// The state of the last observation.
    pub(super) fn latest(&self) -> Progress {
        self.state
    }

    /// That state, if it has lasted long enough to be the result.
    pub(super) fn settled(&self) -> Option<Progress> {
        let needed = match self.state {
            Progress::Unobserved | Progress::Loading => return None,
            Progress::Loaded | Progress::Rejected => Duration::from_millis(500),
            // A service manager may send its signal after the command has returned.
            Progress::Denied | Progress::Unclear | Progress::Partly | Progress::Untouched => {
                Duration::from_secs(2)
            }
            // The reload may be a restart.
            Progress::Gone if self.was_running() => Duration::from_secs(5),
            Progress::Gone => Duration::ZERO,
        };
        (self.observed_at.since(self.since) >= needed).then_some(self.state)
    }

    /// The masters that have reacted to the command, and the others.
    pub(super) fn reactions(&self) -> (Vec<ProcessId>, Vec<ProcessId>) {
        let those = |is_untouched| {
            let masters =
                self.masters.iter().filter(|(_, state)| (*state == Progress::Untouched) == is_untouched);
            masters.map(|(id, _)| *id).collect()
        };
        (those(false), those(true))
    }

    fn classify(&mut self, observation: &Observation) -> Progress {
        match observation.gap {
            Some(Gap::Unanswered) => return Progress::Unobserved,
            Some(Gap::NoPermission) => return Progress::Denied,
            Some(Gap::HiddenProcesses) | None => {}
        }

        self.leftovers.clear();
        self.masters = observation
            .readers
            .iter()
            .filter_map(|reader| Some((reader.id, self.of_reader(reader)?)))
            .collect();
        let states: BTreeSet<Progress> = self.masters.iter().map(|(_, state)| *state).collect();
        // A master that has appeared beside a reloaded one may have read the files before they were written.
        let accepting =
            observation.readers.iter().filter(|reader| reader.workers.iter().any(|worker| worker.accepts));
        let (known, new): (Vec<&Reader>, Vec<&Reader>) =
            accepting.partition(|reader| self.before.iter().any(|before| before.id == reader.id));
        let have_all_read = states.iter().all(|state| matches!(state, Progress::Loaded | Progress::Rejected));
        if have_all_read && !known.is_empty() && !new.is_empty() {
            self.leftovers.extend(new.iter().flat_map(|reader| &reader.workers).map(|worker| worker.id));
            return Progress::Partly;
        }

        match states.first() {
            Some(Progress::Rejected | Progress::Loaded)
                if states.len() > 1 && states.contains(&Progress::Loaded) =>
            {
                Progress::Partly
            }
            Some(most_important) => *most_important,
            None if observation.is_starting => Progress::Loading,
            // An HAProxy that listens only with UDP never accepts.
            None if observation.readers.iter().any(|reader| serving(reader).next().is_some()) => {
                Progress::Untouched
            }
            None => Progress::Gone,
        }
    }

    /// `None` for a master whose workers only finish their connections.
    fn of_reader(&mut self, reader: &Reader) -> Option<Progress> {
        let has_new = serving(reader).any(|worker| !self.is_earlier(worker));
        let earlier = reader.workers.iter().filter(|worker| worker.accepts && self.is_earlier(worker));
        let earlier: Vec<ProcessId> = earlier.map(|worker| worker.id).collect();
        let has_earlier = !earlier.is_empty();
        self.leftovers.extend(earlier);
        if has_new && has_earlier {
            self.overlapped.insert(reader.id);
        }

        let before = self.before.iter().find(|before| before.id == reader.id);
        let bytes_read = match (before.and_then(|before| before.bytes_read), reader.bytes_read) {
            (Some(before), Some(now)) => now.saturating_sub(before),
            _ => 0,
        };
        // nginx replaces a crashed worker by one with the old file. Only a reload starts one while the old one lives.
        let is_by_reload =
            reader.family == Family::HaProxy || before.is_none() || self.overlapped.contains(&reader.id);

        Some(match (has_new, has_earlier) {
            _ if reader.is_busy => Progress::Loading,
            (true, true) if reader.family == Family::HaProxy => Progress::Loading,
            (true, false) if is_by_reload => Progress::Loaded,
            (true, _) => Progress::Unclear,
            (false, _) if bytes_read >= self.least_read && serving(reader).next().is_some() => {
                Progress::Rejected
            }
            (false, true) => Progress::Untouched,
            (false, false) => return None,
        })
    }

    fn is_earlier(&self, worker: &Worker) -> bool {
        self.before.iter().flat_map(|reader| &reader.workers).any(|earlier| earlier.id == worker.id)
    }
}

/// The workers that may serve. One of HAProxy does not need a socket that listens.
fn serving(reader: &Reader) -> impl Iterator<Item = &Worker> {
    reader.workers.iter().filter(|worker| worker.accepts || reader.family == Family::HaProxy)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each reader is `MASTER:WORKERS`. `!` marks a busy master, `+` one that has read its files, and `-` a worker that drains.
    fn observation(family: Family, text: &str) -> Observation {
        let id =
            |word: &str| ProcessId { pid: word.trim_matches(['!', '+', '-']).parse().unwrap(), start: 0 };
        let reader = |word: &str| {
            let (master, workers) = word.split_once(':').unwrap();
            let workers = workers.split_terminator(',');
            Reader {
                id: id(master),
                family,
                is_busy: master.contains('!'),
                bytes_read: Some(if master.contains('+') { 5000 } else { 1000 }),
                shares_network: true,
                workers: workers.map(|one| Worker { id: id(one), accepts: !one.contains('-') }).collect(),
            }
        };
        Observation { readers: text.split_whitespace().map(reader).collect(), ..Observation::default() }
    }

    /// The first observation precedes the reload, and the last one lasts.
    fn verdict(family: Family, observations: &[&str]) -> Option<Progress> {
        let mut now = Instant::ORIGIN;
        let mut handover = Handover::new(observation(family, observations[0]).readers, 4000, now);
        for text in &observations[1..] {
            now = now + Duration::from_millis(20);
            handover.observe(now, &observation(family, text));
            assert!(handover.settled().is_none() || !handover.was_running(), "one observation is not enough");
        }
        handover.observe(now + Duration::from_secs(5), &observation(family, observations.last().unwrap()));
        handover.settled()
    }

    #[test]
    fn verdict_follows_the_workers() {
        use Family::{HaProxy, Nginx};
        let cases: [(Family, &[&str], Option<Progress>); 17] = [
            (HaProxy, &["1:2", "1!:2", "1+:2-,3"], Some(Progress::Loaded)),
            (HaProxy, &["2:2", "2:2- 3:3"], Some(Progress::Loaded)),
            (HaProxy, &["1:2-", "1+:3-"], Some(Progress::Loaded)),
            (HaProxy, &["1:2", "1!:2-", "1+:2"], Some(Progress::Rejected)),
            (HaProxy, &["1:2-,3", "1+:2-,3"], Some(Progress::Rejected)),
            (HaProxy, &["1:2", "1!:2"], None),
            (HaProxy, &["1:2", "1+:2,3"], None),
            (HaProxy, &["1:2 7:7", "1+:3 7:7"], Some(Progress::Partly)),
            (HaProxy, &["1:2", "1+:3 7:7"], Some(Progress::Partly)),
            (HaProxy, &["1:2", "1:2"], Some(Progress::Untouched)),
            (HaProxy, &["1:2", ""], Some(Progress::Gone)),
            (Nginx, &["1:2", "1+:2,3", "1+:2-,3"], Some(Progress::Loaded)),
            (Nginx, &["1:2", "", "5:6"], Some(Progress::Loaded)),
            (Nginx, &["1:2", "1+:3"], Some(Progress::Unclear)),
            (Nginx, &["1:2,3", "1+:2,4"], Some(Progress::Unclear)),
            (Nginx, &["1:2", "1+:2"], Some(Progress::Rejected)),
            (Nginx, &["", ""], Some(Progress::Gone)),
        ];
        for (family, observations, expected) in cases {
            assert_eq!(verdict(family, observations), expected, "{family:?} {observations:?}");
        }
    }

    #[test]
    fn master_that_appears_beside_a_reloaded_one_is_a_leftover() {
        for after in ["1+:3 7:7", "1+:2 7:7"] {
            let mut handover =
                Handover::new(observation(Family::HaProxy, "1:2").readers, 4000, Instant::ORIGIN);
            handover.observe(Instant::ORIGIN, &observation(Family::HaProxy, after));
            assert!(handover.leftovers.iter().any(|worker| worker.pid == 7), "{after}");
        }
    }

    #[test]
    fn lost_permission_is_no_exit() {
        let mut handover = Handover::new(observation(Family::Nginx, "1:2").readers, 4000, Instant::ORIGIN);
        let blind = Observation { gap: Some(Gap::NoPermission), ..Observation::default() };
        for seconds in [0, 60] {
            handover.observe(Instant::ORIGIN + Duration::from_secs(seconds), &blind);
        }
        assert_eq!(handover.settled(), Some(Progress::Denied));
    }
}
