//! Faults that parts of the agent notice while they work, kept until they are over.
//!
//! The part also writes the line for the log. Invariant: a fault that goes on keeps the time at which it began.

use crate::limits::FAULT_MEMORY;
use crate::model::problem::{Age, Problem, Severity, kind};
use std::collections::BTreeMap;
use villein_core::time::{Duration, Instant};

/// Faults by their kind and subject.
#[derive(Debug, Default)]
pub(crate) struct Faults(BTreeMap<(String, String), Fault>);

#[derive(Debug)]
struct Fault {
    problem: Problem,
    since: Instant,
    /// Time at which it is forgotten, if nothing will say that it is over.
    until: Option<Instant>,
}

impl Faults {
    /// Notes a fault that lasts until it is cleared.
    pub(crate) fn raise(&mut self, finding: Problem, now: Instant) {
        let key = (finding.kind.clone(), finding.subject.clone());
        let since = self.0.get(&key).map_or(now, |known| known.since);
        self.0.insert(key, Fault { problem: finding, since, until: None });
    }

    /// Notes something that has happened, and counts as a fault for a while.
    pub(crate) fn remember(&mut self, finding: Problem, now: Instant, time: Duration) {
        self.0.retain(|_, known| known.until.is_none_or(|until| now < until));
        let key = (finding.kind.clone(), finding.subject.clone());
        self.0.insert(key, Fault { problem: finding, since: now, until: Some(now + time) });
    }

    /// Notes that one of the agent's own files could not be written.
    pub(crate) fn not_written(&mut self, file: &str, why: &str, now: Instant) {
        let finding = Problem::new(
            Severity::Warning,
            kind::WRITE,
            "not written, last tried",
            "make room on its disk, and look at its rights",
        );
        self.remember(finding.of(file).because(why), now, FAULT_MEMORY);
    }

    /// Ends the faults of a kind whose subjects are not to stay.
    pub(crate) fn retain(&mut self, kind: &str, stays: impl Fn(&str) -> bool) {
        self.0.retain(|(of, subject), _| of != kind || stays(subject));
    }

    pub(crate) fn clear(&mut self, kind: &str, subject: &str) {
        self.retain(kind, |other| other != subject);
    }

    pub(crate) fn problems(&self, now: Instant) -> impl Iterator<Item = Problem> {
        self.0.values().filter_map(move |Fault { problem: finding, since, until }| {
            let seconds = now.since(*since).as_secs();
            let age = if until.is_some() { Age::Ago(seconds) } else { Age::For(seconds) };
            until.is_none_or(|until| now < until).then(|| finding.clone().aged(age))
        })
    }
}
