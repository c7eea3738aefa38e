//! Collects what an agent reports during a replay, in order.
//!
//! A live agent has no observer. An observer must change nothing, or the replay would differ from the recording. So it only
//! reads the log, and gets copies of notes and events.

use crate::cx::log::{self, Log};
use villein_core::member::Event;
use villein_core::note::{Level, Note};
use villein_model::io::Clock;
use villein_model::records;
use villein_model::text::escape;
use villein_rpc::Record;

/// One thing that the agent reported.
#[derive(Clone, Debug, PartialEq)]
pub enum Heard {
    /// Log line of any level, as monitors get it.
    Line(Level, String),
    /// Note of the node, formatted as a log line.
    Note(String),
    /// Event, as event streams get it.
    Event(Record),
}

/// Collects the log lines, notes and events of an agent.
#[derive(Debug)]
pub(crate) struct Observer {
    heard: Vec<Heard>,
    /// Number of the next log line to read.
    next_line: u64,
    /// Whether all notes are collected.
    notes: bool,
    /// The last note. Its log line is skipped, because it says the same.
    last_note: String,
    queries: u64,
}

impl Observer {
    pub(crate) fn new(notes: bool) -> Observer {
        Observer { heard: Vec::new(), next_line: 0, notes, last_note: String::new(), queries: 0 }
    }

    /// Collects a note. Call it before the note is logged.
    pub(crate) fn on_note(&mut self, note: &Note, component: &str, clock: Clock, log: &Log) {
        if self.notes {
            self.catch_up(log);
            let text = note.to_string();
            let text = escape::line(text.as_bytes());
            self.last_note =
                format!("{}{component}: {}", log::prefix(clock, note.level()), log::clipped(&text));
            self.heard.push(Heard::Note(self.last_note.clone()));
        }
    }

    /// Collects an event, after the log lines that led to it, as a monitor's connection gets them.
    pub(crate) fn on_event(&mut self, event: &Event, log: &Log) {
        self.catch_up(log);
        if matches!(event, Event::Query { .. }) {
            self.queries += 1;
        }
        self.heard.extend(records::of_event(event, self.queries).map(Heard::Event));
    }

    pub(crate) fn take(&mut self, log: &Log) -> Vec<Heard> {
        self.catch_up(log);
        std::mem::take(&mut self.heard)
    }

    fn catch_up(&mut self, log: &Log) {
        for number in self.next_line.max(log.first())..log.end() {
            let Some(line) = log.line(number) else { continue };
            if line.text != self.last_note {
                self.heard.push(Heard::Line(line.level, line.text.clone()));
            }
        }
        self.next_line = log.end();
    }
}
