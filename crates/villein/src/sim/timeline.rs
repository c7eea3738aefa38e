//! The record of a simulation, for the person who has to understand its failure.
//!
//! Invariant: recording never changes what happens.

use serde_json::Value;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

/// Number of entries that are kept. A simulation may run for days.
const ENTRIES_MAX: usize = 10_000;

/// Number of entries in a summary.
const SUMMARY_MAX: usize = 60;

/// A summary has only the log lines that mention one of these. The details of gossip would bury the faults.
const SUMMARY_TOPICS: [&str; 2] = ["lease", " has failed: "];

/// What has happened in a simulation: faults, the agents' logs, notable requests to a [`Storage`](super::Storage), and your notes.
///
/// It displays the last 10,000 entries, one on each line. The text is for people, and may change. Clones share their entries.
#[derive(Clone)]
pub struct Timeline(Rc<RefCell<State>>);

#[derive(Default)]
struct State {
    now: Duration,
    /// The host whose program is running. A panic leaves it set.
    running: Option<String>,
    entries: VecDeque<Entry>,
    /// Number of entries so far, including those that were dropped.
    total: usize,
}

struct Entry {
    at: Duration,
    host: String,
    text: String,
    is_in_summary: bool,
}

/// Displays a time in seconds, to the millisecond.
pub(super) struct Seconds(pub(super) Duration);

impl Timeline {
    /// Adds an entry with the present time. In a program, it also gets the name of the host.
    pub fn note(&self, text: impl fmt::Display) {
        self.record(&self.running().unwrap_or_default(), format_args!("note: {text}"));
    }

    pub(super) fn new() -> Timeline {
        Timeline(Rc::default())
    }

    pub(super) fn now(&self) -> Duration {
        self.0.borrow().now
    }

    pub(super) fn set_time(&self, now: Duration) {
        self.0.borrow_mut().now = now;
    }

    pub(super) fn running(&self) -> Option<String> {
        self.0.borrow().running.clone()
    }

    pub(super) fn set_running(&self, host: Option<&str>) {
        self.0.borrow_mut().running = host.map(str::to_owned);
    }

    pub(super) fn record(&self, host: &str, text: impl fmt::Display) {
        self.push(host, text.to_string(), true);
    }

    fn push(&self, host: &str, text: String, is_in_summary: bool) {
        let entry = Entry { at: self.now(), host: host.to_owned(), text, is_in_summary };
        let mut state = self.0.borrow_mut();
        if state.entries.len() == ENTRIES_MAX {
            state.entries.pop_front();
        }
        state.entries.push_back(entry);
        state.total += 1;
    }

    /// Records an agent's output. Debug lines are left out, because they depend on the test's `tracing` subscriber.
    pub(super) fn record_log(&self, host: &str, output: &[u8]) {
        for line in String::from_utf8_lossy(output).lines() {
            if let Some(why) = line.strip_prefix("==> Error: ") {
                self.record(host, format_args!("agent: {why}"));
            } else if let Ok(record) = serde_json::from_str::<Value>(line)
                && let (Some("INFO" | "WARN" | "ERR"), Some(message)) =
                    (record["level"].as_str(), record["message"].as_str())
            {
                let is_in_summary = SUMMARY_TOPICS.iter().any(|topic| message.contains(topic));
                self.push(host, format!("agent: {message}"), is_in_summary);
            }
        }
    }

    /// The last entries that are likely to explain a failure, as lines.
    pub(super) fn summary(&self) -> String {
        self.tail(SUMMARY_MAX, |entry| entry.is_in_summary)
    }

    fn tail(&self, count: usize, is_wanted: fn(&Entry) -> bool) -> String {
        let state = self.0.borrow();
        let wanted: Vec<_> = state.entries.iter().filter(|entry| is_wanted(entry)).collect();
        let shown = wanted[wanted.len().saturating_sub(count)..].iter();
        let width = shown.clone().map(|entry| entry.host.chars().count()).max().unwrap_or(0);
        let omitted = state.total - shown.len();
        let head = (omitted > 0).then(|| format!("  (entries omitted: {omitted})\n"));
        let lines = shown
            .map(|Entry { at, host, text, .. }| format!("{:>11}  {host:width$}  {text}\n", Seconds(*at)));
        head.into_iter().chain(lines).collect()
    }
}

impl fmt::Display for Timeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.tail(ENTRIES_MAX, |_| true))
    }
}

impl fmt::Debug for Timeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Timeline").field("entries", &self.0.borrow().total).finish_non_exhaustive()
    }
}

impl fmt::Display for Seconds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{}.{:03} s", self.0.as_secs(), self.0.subsec_millis()))
    }
}
