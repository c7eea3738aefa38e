//! One line about each check, service, file and duty of this host, for `info` and for `status NODE`.

use std::collections::BTreeMap;

use crate::features::duties::LeaseState;
use crate::features::files::FileState;
use crate::features::health::{CheckOutcome, CheckResult};
use crate::view::View;
use villein_config::entry::check::{CheckRule, Method};
use villein_core::gotext::duration;
use villein_model::report_details::{Description, Section};
use villein_model::status_items::InfoFailure;
use villein_model::text::escape;
use villein_model::text::time::time_text;

/// Lines by the name or path of what they describe.
pub(crate) type Lines = BTreeMap<String, String>;

/// The lines of all sections, for a report.
pub(super) fn descriptions(view: View<'_>) -> Vec<Description> {
    let mut all = Vec::new();
    for section in Section::ALL {
        let lines = match section {
            Section::Checks => checks(view),
            Section::Services => services(view),
            Section::ServiceChecks => service_checks(view),
            Section::Files => files(view),
            Section::Duties => duties(view),
        };
        all.extend(lines.into_iter().map(|(name, text)| Description { section, name, text }));
    }
    all
}

pub(crate) fn checks(view: View<'_>) -> Lines {
    view.features.health.report().checks().map(of_check).collect()
}

pub(crate) fn services(view: View<'_>) -> Lines {
    view.features.health.report().services().map(of_check).collect()
}

/// How each instance is checked.
fn service_checks(view: View<'_>) -> Lines {
    let mut lines = Lines::new();
    for (label, rule) in view.features.health.report().service_rules() {
        let line = lines.entry(label.to_owned()).or_default();
        let gap = if line.is_empty() { "" } else { "; " };
        line.extend([gap, &of_rule(rule)]);
    }
    lines
}

/// The kind, port and interval of a check. Its command, host, path and headers may hold secrets, and every reader sees this.
fn of_rule(rule: &CheckRule) -> String {
    let every = duration(rule.every);
    let (kind, port) = match &rule.method {
        Method::Nothing => return "no check".to_owned(),
        Method::Reported(_) => return "reported by a client".to_owned(),
        Method::Command(_) => return format!("command, every {every}"),
        Method::Http(url, _) => (if url.is_tls { "HTTPS" } else { "HTTP" }, url.port),
        Method::Grpc(url) => ("gRPC", url.port),
        Method::Tcp(url) => ("TCP", url.port),
        Method::Accepts(port) => ("TCP", *port),
        Method::Listens(port) => ("listener", *port),
    };
    format!("{kind} on port {port}, every {every}")
}

fn of_check((name, CheckResult { at, outcome }): (&str, &CheckResult)) -> (String, String) {
    let time = time_text(*at);
    let line = match outcome {
        CheckOutcome::Passing => format!("passes, last run {time}"),
        CheckOutcome::Failing { why, .. } => {
            format!("{}, last run {time}: {why}", InfoFailure::Check.encode())
        }
        CheckOutcome::Recovering { successes, limit, .. } => {
            format!("{successes} of {limit} successes, last run {time}")
        }
        CheckOutcome::Tolerated { failures, limit, why } => {
            format!("{failures} of {limit} failures, last run {time}: {why}")
        }
    };
    (name.to_owned(), line)
}

pub(crate) fn files(view: View<'_>) -> Lines {
    let line = |state: &FileState| match state {
        FileState::Current { extent, written: None } => format!("{extent}, up to date"),
        FileState::Current { extent, written: Some(at) } => {
            format!("{extent}, written {}", time_text(*at))
        }
        FileState::Held(reason) => format!("{}: {reason}", InfoFailure::FileHeld.encode()),
        FileState::Failed { at, why } => {
            format!("{} {}: {why}", InfoFailure::FileNotWritten.encode(), time_text(*at))
        }
    };
    let files = view.features.files.report().files();
    files.filter_map(|(path, file)| Some((path, line(file.state.as_ref()?)))).collect()
}

/// Duties and locks that this host holds, waits for, or cannot run.
pub(crate) fn duties(view: View<'_>) -> Lines {
    let line = |state: &LeaseState| match state {
        LeaseState::Held(lease) => format!("held, {lease}"),
        LeaseState::Waiting(why) => format!("waiting: {}", escape::line(why)),
        LeaseState::Stopping(Some(why)) => format!("stopping: {}", escape::line(why)),
        LeaseState::Stopping(None) => "stopping".to_owned(),
    };
    let report = view.features.duties.report();
    let mut lines: Lines =
        report.leases().iter().map(|(name, state)| (name.to_string(), line(state))).collect();
    for (name, blocked) in report.blocked() {
        let line = lines.entry(name.to_string()).or_default();
        let gap = if line.is_empty() { "" } else { "; " };
        line.extend([gap, &escape::line(blocked.why)]);
    }
    lines
}
