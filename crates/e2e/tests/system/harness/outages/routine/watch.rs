//! Watches a site as its users do: a client sends requests, a monitor runs `status` on each host in turn, and a pager gets the
//! notifications.

use super::super::pause_unless;
use super::super::site::{FLOATING, Site};
use super::{Breach, FalseAlert, Record};
use crate::harness::namespaces::GUESTS;
use serde_json::Value;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::thread::{self, Scope};
use std::time::{Duration, Instant};

/// How soon after a procedure `status` must be green on all hosts. A new host gets its vote after about ten seconds.
const SOON: Duration = Duration::from_secs(30);

/// A change is sent when it has lasted 8 s.
const NOTIFICATION_DELAY: Duration = Duration::from_secs(12);

/// The problems that describe the machine of the test, and not the procedure.
const OF_LOAD: [&str; 2] = ["agent-overloaded", "agent-stalled"];

pub(super) struct Watch<'a> {
    site: &'a Site<'a>,
    state: Mutex<State>,
    is_done: AtomicBool,
}

#[derive(Default)]
struct State {
    procedure: String,
    record: Record,
    /// The lines of each host's notifications that have been evaluated.
    evaluated: [usize; GUESTS.len()],
    /// The problems that an earlier procedure has left. They count once, and nothing waits for their end again.
    lasting: Vec<String>,
}

/// Stops the threads, even if a procedure panics.
pub(super) struct Running<'a>(&'a AtomicBool);

impl<'a> Watch<'a> {
    pub(super) fn new(site: &'a Site<'a>) -> Watch<'a> {
        let state = State { procedure: "setup".to_owned(), ..State::default() };
        Watch { site, state: Mutex::new(state), is_done: AtomicBool::new(false) }
    }

    pub(super) fn start<'scope>(&'scope self, scope: &'scope Scope<'scope, '_>) -> Running<'scope> {
        let is_running = || !self.is_done.load(Ordering::Relaxed);
        scope.spawn(move || {
            while is_running() {
                let is_lost = self.site.request(FLOATING).is_err();
                self.count(|record| record.requests += 1);
                self.count(|record| record.lost_requests += usize::from(is_lost));
                thread::sleep(Duration::from_millis(500));
            }
        });
        scope.spawn(move || {
            for host in GUESTS.iter().cycle().take_while(|_| is_running()) {
                self.problems(host);
                self.read_notifications();
                thread::sleep(Duration::from_millis(700));
            }
        });
        Running(&self.is_done)
    }

    pub(super) fn begin(&self, procedure: String) {
        eprintln!("{procedure}");
        self.state().procedure = procedure;
    }

    /// Waits until the site is served and `status` is green on all hosts.
    pub(super) fn settle(&self) {
        let start = Instant::now();
        let mut left = self.new_problems();
        while !pause_unless(left.is_empty()) && start.elapsed() < SOON {
            left = self.new_problems();
        }
        for (name, details) in left {
            self.raise(Breach::NotGreen, &name, &details);
            self.state().lasting.push(name);
        }

        if !self.site.is_served() {
            self.raise(Breach::NotServed, FLOATING, &self.site.describe());
        }
    }

    pub(super) fn await_notifications(&self) {
        thread::sleep(NOTIFICATION_DELAY);
        self.read_notifications();
    }

    /// Records an alert, once for each procedure.
    pub(super) fn raise(&self, breach: Breach, subject: &str, details: &str) {
        let mut state = self.state();
        if is_of_load(subject) {
            state.record.was_overloaded = true;
            return;
        }

        let during = state.procedure.clone();
        let is_same =
            |old: &FalseAlert| old.during == during && old.breach == breach && old.subject == subject;
        if !state.record.alerts.iter().any(is_same) {
            let alert =
                FalseAlert { during, breach, subject: subject.to_owned(), details: details.to_owned() };
            eprintln!("{alert}");
            state.record.alerts.push(alert);
        }
    }

    pub(super) fn count(&self, change: impl FnOnce(&mut Record)) {
        change(&mut self.state().record);
    }

    pub(super) fn record(&self) -> Record {
        std::mem::take(&mut self.state().record)
    }

    /// What keeps any host's `status` from being green, apart from what is known already.
    fn new_problems(&self) -> Vec<(String, String)> {
        GUESTS.iter().flat_map(|host| self.problems(host)).collect()
    }

    /// The name and the description of each new problem that `status` shows on this host. A critical one raises an alert.
    fn problems(&self, host: &str) -> Vec<(String, String)> {
        let printed = self.site.villein(host, "status -format=json");
        let status: Value = serde_json::from_str(&printed.stdout).unwrap_or_default();
        let faults = status["faults"].as_array().map_or(&[][..], Vec::as_slice);
        if faults.is_empty() && printed.status != Some(0) {
            return vec![("unknown".to_owned(), format!("on {host}: {printed:?}"))];
        }

        let mut problems = Vec::new();
        for fault in faults {
            let name = format!("{} of {}", text(&fault["code"]), text(&fault["subject"]));
            if self.state().lasting.contains(&name) {
                continue;
            }

            let details = format!("on {host}: {fault}");
            if fault["severity"] == "critical" || is_of_load(&name) {
                self.raise(Breach::Critical, &name, &details);
            }
            if !is_of_load(&name) {
                problems.push((name, details));
            }
        }
        problems
    }

    fn read_notifications(&self) {
        for (at, host) in GUESTS.iter().enumerate() {
            let all = self.site.read(host, "notifications");
            // The handler may be writing the last line.
            let lines: Vec<&str> = all.split_inclusive('\n').filter(|line| line.ends_with('\n')).collect();
            let evaluated = std::mem::replace(&mut self.state().evaluated[at], lines.len());

            for line in lines.iter().skip(evaluated) {
                let message: Value = serde_json::from_str(line).expect("a message is a line of JSON");
                for alert in message["alerts"].as_array().expect("a message has alerts") {
                    self.evaluate(alert);
                }
            }
        }
    }

    fn evaluate(&self, alert: &Value) {
        match text(&alert["state"]) {
            "moved" if alert["severity"] == "info" => self.count(|record| record.moves += 1),
            "moved" => self.raise(Breach::Notified, "unplanned move", &alert.to_string()),
            // Its beginning has counted.
            "ended" if alert["sequence"].as_u64() > Some(1) => {}
            _ => self.raise(Breach::Notified, text(&alert["code"]), &alert.to_string()),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no holder panics")
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn is_of_load(problem: &str) -> bool {
    OF_LOAD.iter().any(|code| problem.starts_with(code))
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
