//! Generates the cases from a site's own files and processes, so that a new setting is covered without new code.

use super::faults::{Damage, Edit, Fault, Mishap, words};
use super::site::{CONFIG_FILE, Site, TEMPLATE_FILE};
use nix::sys::signal::Signal;
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;
use std::{fmt, fs, thread};

/// One in so many cases happens while the unrelated host is drained.
const DRAINED_EVERY: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Leader,
    Standby,
    All,
}

#[derive(Clone, Debug)]
pub(crate) struct Case {
    pub(super) fault: Fault,
    pub(super) target: Target,
    pub(super) has_drained_host: bool,
    /// Whether it stands for the cases that are like it.
    pub(crate) is_in_sample: bool,
}

impl Case {
    /// Whether an operator removes a whole duty or service.
    pub(super) fn is_intended(&self) -> bool {
        let Fault::Setting { pointer, edit: Edit::Remove, .. } = &self.fault else { return false };
        matches!(pointer.split('/').collect::<Vec<_>>()[..], ["", "duties" | "services", _])
    }
}

/// Every fault on every target.
pub(super) fn all(site: &Site<'_>) -> Vec<Case> {
    let of_program = vec![Mishap::ALL.map(Fault::Program).into()];
    let subjects =
        [of_settings(site), of_template(site), of_processes(site), of_files(site), of_program].concat();
    let targets = [Target::Leader, Target::Standby, Target::All];

    let mut cases = Vec::new();
    for (number, faults) in subjects.iter().enumerate() {
        for (row, fault) in faults.iter().enumerate() {
            for (column, target) in targets.into_iter().enumerate() {
                // The sample is a Latin square: each fault of a subject strikes another target.
                let is_on_diagonal = (number + row) % targets.len() == column;
                let is_in_sample = match fault {
                    Fault::Word { is_keyword: true, .. } => {
                        is_on_diagonal && row == number / targets.len() % faults.len()
                    }
                    Fault::Setting { .. } | Fault::Word { .. } if faults.len() > 1 => is_on_diagonal,
                    Fault::File { .. } => is_on_diagonal,
                    _ => true,
                };
                let has_drained_host = cases.len() % DRAINED_EVERY == 0;
                cases.push(Case { fault: fault.clone(), target, has_drained_host, is_in_sample });
            }
        }
    }
    cases
}

/// Each value can be edited, and each entry of a list removed.
fn of_settings(site: &Site<'_>) -> Vec<Vec<Fault>> {
    let config: Value = serde_json::from_str(&site.read(site.leader, CONFIG_FILE)).expect("it is JSON");
    let mut subjects = Vec::new();
    let mut pending = vec![(String::new(), &config, "")];
    while let Some((pointer, value, entry)) = pending.pop() {
        let entry = value["name"].as_str().unwrap_or(entry);
        let fault = |edit| Fault::Setting { pointer: pointer.clone(), entry: entry.to_owned(), edit };
        match value {
            Value::Array(items) => {
                pending.extend(
                    items.iter().enumerate().map(|(at, item)| (format!("{pointer}/{at}"), item, entry)),
                );
            }
            Value::Object(fields) => {
                subjects.extend((!pointer.is_empty()).then(|| vec![fault(Edit::Remove)]));
                pending.extend(fields.iter().map(|(key, field)| (format!("{pointer}/{key}"), field, entry)));
            }
            _ => subjects.push(Edit::ALL.map(fault).into()),
        }
    }
    subjects
}

fn of_template(site: &Site<'_>) -> Vec<Vec<Fault>> {
    let template = site.read(site.leader, TEMPLATE_FILE);
    let mut subjects = Vec::new();
    for place in words(&template) {
        let (before, word) = (&template[..place.start], &template[place.clone()]);
        let last = |marks: [&str; 2]| marks.iter().filter_map(|mark| before.rfind(mark)).max();
        let is_in_tag = last(["{{", "{%"]) > last(["}}", "%}"]);

        // HAProxy's own check refuses most mistakes in its words, so those cases are alike.
        let is_keyword = !is_in_tag && !word.starts_with(|first: char| first.is_ascii_digit());
        let line = before.matches('\n').count() + 1;
        let fault =
            |edit| Fault::Word { place: place.clone(), word: word.to_owned(), line, is_keyword, edit };
        subjects.push(Edit::ALL.map(fault).into());
    }
    subjects
}

fn of_processes(site: &Site<'_>) -> Vec<Vec<Fault>> {
    let labels = || -> BTreeSet<String> {
        thread::sleep(Duration::from_millis(300));
        site.processes(site.leader).into_iter().map(|(_, label)| label).collect()
    };

    // A process that only serves one request is gone at the next look.
    let lasting =
        std::iter::repeat_with(labels).take(4).reduce(|one, other| &one & &other).unwrap_or_default();
    let faults = |label: String| {
        [Signal::SIGKILL, Signal::SIGSTOP]
            .map(|signal| Fault::Process { label: label.clone(), signal })
            .into()
    };
    lasting.into_iter().map(faults).collect()
}

fn of_files(site: &Site<'_>) -> Vec<Vec<Fault>> {
    let mut paths = BTreeSet::new();
    for directory in ["etc", "www"] {
        let entries = fs::read_dir(site.path(site.leader, directory)).expect("it was made").flatten();
        let names = entries.map(|entry| entry.file_name().display().to_string());
        paths.extend(names.filter(|name| !name.starts_with('.')).map(|name| format!("{directory}/{name}")));
    }

    let faults = |path: String| Damage::ALL.map(|damage| Fault::File { path: path.clone(), damage }).into();
    paths.into_iter().map(faults).collect()
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let target = match self.target {
            Target::Leader => "the leader",
            Target::Standby => "the standby",
            Target::All => "all hosts",
        };
        write!(f, "{} on {target}{}", self.fault, if self.has_drained_host { ", beside a drain" } else { "" })
    }
}
