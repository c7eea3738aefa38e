//! Problems as the lines of a status.

use crate::cx::Cx;
use crate::problems::causes::explanation::{Explainer, Explanation, first_of_all};
use crate::problems::causes::maintenance::PlannedWork;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use villein_core::member::Member;
use villein_core::text::Text;
use villein_model::problem::{Age, Causes, Code, Placed, Problem, Severity, counted, kind, listed};
use villein_model::remedy;
use villein_model::tags::is_reserved;
use villein_rpc::response::StatusFault;

/// Fewest failed hosts whose common tag is named.
const FAILED_TOGETHER: usize = 3;

/// Most failed hosts that get a line each.
const FAILED_APART: usize = 8;

/// A problem that several hosts may share, with the record that clients get.
pub(super) struct Line {
    pub(super) problem: Problem,
    pub(super) record: StatusFault,
}

impl Line {
    pub(super) fn new(hosts: Vec<Text>, problem: Problem) -> Line {
        let is_of_cluster = problem.is_of_cluster();
        let label = problem.subject();
        let text = problem.text();
        let (subject, text) = match &hosts[..] {
            _ if is_of_cluster => (label, text),
            [host] if label.is_empty() => (host.to_string(), text),
            _ if label.is_empty() => {
                (format!("{} hosts", hosts.len()), format!("({}) {text}", listed(&hosts)))
            }
            _ => {
                // People know a generated file by its name.
                let file_name = if problem.kind() == kind::FILE { label.rsplit('/').next() } else { None };
                (file_name.unwrap_or(&label).to_owned(), format!("on {}: {text}", listed(&hosts)))
            }
        };

        // This agent finds the problems of the cluster, but is not to blame for them.
        let names_hosts =
            !is_of_cluster || matches!(problem.code, Code::DutyNoStandby | Code::SiteHostFailing);
        let record = StatusFault {
            weight: problem.severity.word().into(),
            kind: problem.kind().into(),
            subject: subject.into(),
            text: text.into(),
            why: problem.why.as_str().into(),
            remedy: problem.remedy.as_str().into(),
            hosts: if names_hosts { hosts } else { Vec::new() },
            code: problem.code_text().into(),
            name: problem.name.as_str().into(),
            cause: 0,
            explanation: Text::default(),
            backends: problem.backends.iter().map(|addr| addr.to_string().into()).collect(),
        };
        Line { problem, record }
    }

    /// A line that also says what explains the problem, if something does on each of its hosts.
    pub(super) fn explained(
        hosts: Vec<Text>,
        problem: Problem,
        explainer: &Explainer<'_, '_>,
        cx: &Cx<'_>,
    ) -> Line {
        let explanation = first_of_all(hosts.iter().map(|host| explainer.explain(host, &problem)));
        let mut line = Line::new(hosts, problem);
        if let Some(explanation) = explanation.filter(|explanation| is_worth_showing(explanation, cx)) {
            line.record.explanation = explanation.to_string().into();
        }
        line
    }
}

/// The first minute after a start delays notifications, but is no reason for a problem. Without a handler it would only mislead.
fn is_worth_showing(explanation: &Explanation, cx: &Cx<'_>) -> bool {
    let is_start = matches!(explanation, Explanation::Maintenance { work: PlannedWork::JustStarted, .. });
    !is_start || cx.settings.dynamic.alert_group().is_some()
}

/// The records of these lines, each with its cause.
pub(super) fn records(lines: Vec<Line>) -> Vec<StatusFault> {
    let causes = Causes::new(lines.iter().map(|line| (&line.record.hosts[..], &line.problem))).roots();
    let record = |(line, cause): (Line, Option<usize>)| StatusFault {
        cause: cause.map_or(0, |at| at as u64 + 1),
        ..line.record
    };
    lines.into_iter().zip(causes).map(record).collect()
}

/// The beginning of a headline for these problems. An effect is not counted.
pub fn count_problems(all: &[StatusFault]) -> String {
    let severity = |fault: &StatusFault| {
        if fault.weight == Severity::Critical.word() { Severity::Critical } else { Severity::Warning }
    };
    counted(all.iter().filter(|fault| fault.cause == 0).map(severity))
}

/// Lines for the failed hosts. A tag that they share comes before their names, because it points to the cause.
pub(super) fn of_failed(failed: Vec<Placed>, hosts: impl Iterator<Item = Member>) -> Vec<Line> {
    let mut failed: BTreeMap<Text, Problem> = failed.into_iter().collect();
    let hosts: Vec<Member> = if failed.len() >= FAILED_TOGETHER { hosts.collect() } else { Vec::new() };
    let mut tagged: BTreeMap<(&Text, &Text), Vec<&Text>> = BTreeMap::new();
    for host in &hosts {
        for tag in host.tags.iter().filter(|(name, _)| !is_reserved(name)) {
            tagged.entry(tag).or_default().push(&host.name);
        }
    }

    // A tag whose hosts have all failed says more than one that a few more failed hosts share with live ones.
    let failed_among = |names: &[&Text], failed: &BTreeMap<Text, Problem>| {
        names.iter().filter(|name| failed.contains_key(**name)).count()
    };
    let shared = tagged.into_iter().filter(|(_, names)| names.len() >= FAILED_TOGETHER);
    let mut tags: Vec<_> =
        shared.map(|(tag, names)| (failed_among(&names, &failed) * 100 / names.len(), tag, names)).collect();
    tags.sort_by_key(|(percent, _, names)| Reverse((*percent, names.len())));

    let mut lines = Vec::new();
    for (_, (name, value), names) in tags {
        let count = failed_among(&names, &failed);
        if count >= FAILED_TOGETHER && 2 * count > names.len() {
            let share = if count == names.len() {
                format!("all {count} hosts ")
            } else {
                format!("{count} of {} hosts ", names.len())
            };
            let group = names.iter().filter_map(|name| failed.remove_entry(*name)).collect();
            lines.push(of_failed_group(format!("{name}={value}"), &share, group));
        }
    }

    if failed.len() > FAILED_APART {
        lines.push(of_failed_group(format!("{} hosts", failed.len()), "", failed.into_iter().collect()));
    } else {
        lines.extend(failed.into_iter().map(|(host, problem)| Line::new(vec![host], problem)));
    }
    lines
}

fn of_failed_group(subject: String, share: &str, group: Vec<Placed>) -> Line {
    let ages = group.iter().map(|(_, problem)| problem.age);
    let newest = ages.clone().min().unwrap_or(Age::Unknown).describe();
    let oldest = ages.max().unwrap_or(Age::Unknown).describe();
    let when = if newest == oldest { newest } else { format!(", the last{newest}") };

    let hosts: Vec<Text> = group.into_iter().map(|(host, _)| host).collect();
    let text = format!("{share}failed{when}: {}", listed(&hosts));
    let problem = Problem::new(Code::HostFailed, &text, remedy::failed_hosts(remedy::argument(&hosts[0])));

    let mut line = Line::new(hosts, problem);
    line.record.subject = subject.into();
    line.record.text = text.into();
    line
}
