//! Stores which events wait for handlers and which scripts run, so that the next agent resumes where this one stops.
//!
//! Decides when the events file gets a record, and when it is rewritten; [`events_file`] defines the format. Invariant: the
//! driver has the record of a script's start before the script is started.

use std::collections::BTreeSet;

use crate::cx::Cx;
use crate::cx::faults::{FailedFile, Fault};
use crate::features::handlers::events_file::{self, Mark, Record};
use crate::features::handlers::script::Job;
use crate::limits::{EVENTS_FILE_DEAD, EVENTS_FILE_RETRY};
use villein_config::entry::handler::Handler;
use villein_core::note::Level;
use villein_core::text::Text;
use villein_core::time::Instant;
use villein_model::io::{ChildId, Process};

/// Bytes of events that are kept for the next agent: the full queues of four handlers. When more wait, none are kept.
const EVENTS_FILE_BYTES: usize = 64 << 20;

/// Writer of the events file.
#[derive(Debug)]
pub(super) struct EventsWriter {
    mark: Mark,
    state: State,
    /// Records that the driver does not have yet.
    records: Vec<u8>,
    /// Handlers that the file names.
    named: BTreeSet<u64>,
    /// Bytes of the file, and how many it had when it was last written anew.
    size: usize,
    base: usize,
    /// Time of the last failure.
    failed: Option<Instant>,
}

#[derive(Debug)]
enum State {
    /// There is no file.
    Absent,
    Open,
    /// The file cannot be written; the time of the next attempt.
    Failed(Instant),
}

impl EventsWriter {
    /// Makes a keeper that keeps nothing until there is a file.
    pub(super) fn new(seed: [u8; 32]) -> EventsWriter {
        let mark = std::array::from_fn(|at| seed[at]);
        EventsWriter {
            mark,
            state: State::Absent,
            records: Vec::new(),
            named: BTreeSet::new(),
            size: 0,
            base: 0,
            failed: None,
        }
    }

    /// Records an event that waits for these handlers, or waits in another form than before.
    pub(super) fn event<'a>(
        &mut self,
        (number, interrupted): (u64, u8),
        job: &Job,
        lanes: impl Iterator<Item = (u64, &'a Handler)>,
    ) {
        if !self.is_open() {
            return;
        }
        let mut numbers = Vec::new();
        for (lane, handler) in lanes {
            numbers.push(lane);
            if self.named.insert(lane) {
                let filter = handler.filter.words().collect::<Vec<_>>().join(&b","[..]).into();
                self.put(&Record::Handler { lane, filter, command: Text::from(&handler.command[..]) });
            }
        }
        let (values, stdin) = (job.values(), &job.stdin()[..]);
        self.put(&Record::Event { number, lanes: numbers, interrupted, kind: job.kind, values, stdin });
    }

    /// Records that a script is about to start, or runs as a process that an earlier agent has started.
    pub(super) fn started(
        &mut self,
        number: u64,
        lane: u64,
        ChildId(child): ChildId,
        process: Option<&Process>,
    ) {
        self.put(&Record::Started { number, lane, child });
        if let Some(process) = process {
            self.put(&Record::Runs { child, process: process.clone() });
        }
    }

    /// Records that a handler no longer waits for an event.
    pub(super) fn done(&mut self, number: u64, lane: u64) {
        self.put(&Record::Done { number, lane });
    }

    fn put(&mut self, record: &Record<'_>) {
        if self.is_open() {
            events_file::put(self.mark, record, &mut self.records);
        }
    }

    /// Gives the driver all records, before it starts this child if there is one; with whether the child has to prove that
    /// it came to its end.
    pub(super) fn hand_over(&mut self, child: Option<(ChildId, bool)>, cx: &mut Cx<'_>) {
        if !self.records.is_empty() {
            cx.out.keep(child, &self.records);
            self.size += self.records.len();
            self.records.clear();
        }
    }

    /// Whether there is a file, and it can be written.
    pub(super) fn is_open(&self) -> bool {
        matches!(self.state, State::Open)
    }

    /// Whether the file should be written anew: most of it may be out of date, or it could not be written for a while.
    pub(super) fn is_due(&self, now: Instant) -> bool {
        match self.state {
            State::Absent => false,
            State::Open => self.size + self.records.len() > 2 * self.base + EVENTS_FILE_DEAD,
            State::Failed(next) => next <= now,
        }
    }

    /// When the file is tried again, if it cannot be written. The warning would otherwise outlast a full disk.
    pub(super) fn retry_at(&self) -> Option<Instant> {
        if let State::Failed(next) = self.state { Some(next) } else { None }
    }

    /// Begins a new file; the records that follow are all that it has.
    pub(super) fn begin(&mut self) {
        self.state = State::Open;
        self.records = events_file::header(self.mark);
        self.named.clear();
    }

    /// Replaces the file with the records since [`begin`](EventsWriter::begin).
    pub(super) fn replace(&mut self, cx: &mut Cx<'_>) {
        // The driver reports only failures, so the fault comes back if this write fails too.
        cx.faults.on_written(FailedFile::Events);
        if self.records.len() > EVENTS_FILE_BYTES {
            self.on_failed("too many events are queued", cx);
            self.records = events_file::header(self.mark);
        }
        cx.out.keep_only(&self.records);
        (self.size, self.base) = (self.records.len(), self.records.len());
        self.records = Vec::new();
    }

    /// Empties the file, because nothing waits and no script runs.
    pub(super) fn clear(&mut self, cx: &mut Cx<'_>) {
        debug_assert!(self.is_open(), "a file that has failed is written anew");
        let is_empty = self.size + self.records.len() <= events_file::header(self.mark).len();
        if !is_empty {
            self.begin();
            self.replace(cx);
        }
    }

    /// Keeps nothing for a while, because the file cannot be written. Of several failures in a row the first is logged.
    pub(super) fn on_failed(&mut self, why: &str, cx: &mut Cx<'_>) {
        let now = cx.clock.now;
        if self.failed.replace(now).is_none_or(|before| now > before + EVENTS_FILE_RETRY * 2) {
            let text = format!("cannot save queued handler events, so a restart would lose them: {why}");
            cx.log(Level::Warn, "agent", &text);
        }
        cx.faults.record(Fault::WriteFailed(FailedFile::Events, why.to_owned()), now);
        self.state = State::Failed(now + EVENTS_FILE_RETRY);
        self.records.clear();
    }
}
