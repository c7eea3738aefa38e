//! A problem with a severity, in the form that `status`, `doctor` and the web UI share.

use crate::limits::{PROBLEM_NAMES, PROBLEM_TEXT};
use crate::model::remedy::Remedy;
use crate::text::time::span;
use serde::{Deserialize, Serialize};
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_sorted::internal::StableSort;

/// Kinds of problems. They are sent as strings, so that a later release can add some.
pub(crate) mod kind {
    pub(crate) const CHECK: &str = "check";
    pub(crate) const CONFLICT: &str = "conflict";
    pub(crate) const DUTY: &str = "duty";
    pub(crate) const FILE: &str = "file";
    pub(crate) const HANDLER: &str = "handler";
    pub(crate) const KEY: &str = "key";
    pub(crate) const OVERLOAD: &str = "overload";
    pub(crate) const PORT: &str = "port";
    pub(crate) const SERVICE: &str = "service";
    pub(crate) const SETTINGS: &str = "settings";
    pub(crate) const STUCK: &str = "stuck";
    pub(crate) const VOTERS: &str = "voters";
    pub(crate) const WRITE: &str = "write";
    /// Faults that an agent finds on its own host and counts in a metric. A lost contact has a metric of its own.
    pub(crate) const COUNTED: [&str; 13] =
        [CHECK, CONFLICT, DUTY, FILE, HANDLER, KEY, OVERLOAD, PORT, SERVICE, SETTINGS, STUCK, VOTERS, WRITE];

    pub(crate) const CONTACT: &str = "contact";
    pub(crate) const CLOCK: &str = "clock";
    pub(crate) const FAILED: &str = "failed";
    pub(crate) const FLAPPING: &str = "flapping";
    pub(crate) const MOVES: &str = "moves";
    pub(crate) const NO_HOLDER: &str = "nobody";
    pub(crate) const QUORUM: &str = "quorum";
    pub(crate) const ROUTE: &str = "route";
    pub(crate) const SILENT: &str = "silent";
    pub(crate) const STANDBY: &str = "standby";
    pub(crate) const STORE: &str = "store";
    pub(crate) const STOPPED: &str = "stopped";
    pub(crate) const UNAVAILABLE: &str = "unavailable";

    /// Problems of a service, a duty or the voters as a whole, which belong to no host.
    pub(crate) const OF_CLUSTER: [&str; 7] = [QUORUM, STOPPED, UNAVAILABLE, ROUTE, NO_HOLDER, STANDBY, MOVES];
    pub(crate) const VOTER: &str = "voter";
}

/// Beginning of a finding of `doctor` that is about no host. Its record still has the name of the agent that found it.
pub const CLUSTER_PREFIX: &str = "cluster: ";

/// How much a problem matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Severity {
    /// Something does not work.
    Critical,
    /// Somebody should look.
    Warning,
    /// No fault: nothing is wrong, or nothing is known.
    Info,
}

impl Severity {
    /// Word for programs.
    pub(crate) fn word(self) -> &'static str {
        match self {
            Severity::Critical => "bad",
            Severity::Warning => "odd",
            Severity::Info => "note",
        }
    }
}

/// Time of a problem, in seconds before now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Age {
    Unknown,
    /// It has been so since then.
    For(u64),
    /// It happened then.
    Ago(u64),
}

/// Something that was found on a host. Agents send it to each other, so a new field needs a new message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Problem {
    pub(crate) severity: Severity,
    pub(crate) kind: String,
    /// The file, check or duty; empty for the host itself.
    pub(crate) subject: String,
    pub(crate) what: String,
    /// Evidence, such as the output of a command; may be empty.
    pub(crate) why: String,
    pub(crate) remedy: String,
    pub(crate) age: Age,
}

/// A problem with the name of its host.
pub(crate) type Placed = (Text, Problem);

impl Problem {
    pub(crate) fn new(weight: Severity, kind: &str, what: impl Into<String>, remedy: Remedy) -> Problem {
        let (subject, why) = (String::new(), String::new());
        Problem {
            severity: weight,
            kind: kind.to_owned(),
            subject,
            what: what.into(),
            why,
            remedy: remedy.into(),
            age: Age::Unknown,
        }
    }

    pub(crate) fn of(self, subject: impl Into<String>) -> Problem {
        Problem { subject: subject.into(), ..self }
    }

    pub(crate) fn because(self, why: &str) -> Problem {
        let end = why.floor_char_boundary(PROBLEM_TEXT);
        Problem { why: [&why[..end], if end < why.len() { "…" } else { "" }].concat(), ..self }
    }

    pub(crate) fn aged(self, age: Age) -> Problem {
        Problem { age, ..self }
    }

    pub(crate) fn is_fault(&self) -> bool {
        self.severity != Severity::Info
    }

    /// The same problem after this time.
    pub(crate) fn later(self, time: Duration) -> Problem {
        let age = match self.age {
            Age::Unknown => Age::Unknown,
            Age::For(seconds) => Age::For(seconds.saturating_add(time.as_secs())),
            Age::Ago(seconds) => Age::Ago(seconds.saturating_add(time.as_secs())),
        };
        self.aged(age)
    }

    /// The problem without its subject: `failing for 12 min: exit status 1`.
    pub(crate) fn text(&self) -> String {
        let colon = if self.why.is_empty() { "" } else { ": " };
        format!("{}{}{colon}{}", self.what, self.age.describe(), self.why)
    }

    /// The problem with its subject, as one sentence.
    pub(crate) fn sentence(&self) -> String {
        match &*self.kind {
            _ if self.subject.is_empty() => self.text(),
            kind::NO_HOLDER | kind::STANDBY | kind::MOVES => {
                format!("duty {} has {}", self.subject, self.text())
            }
            kind::UNAVAILABLE => format!("service {} has {}", self.subject, self.text()),
            kind::STUCK => format!("{} is {}", self.subject, self.text()),
            kind::FILE | kind::WRITE | kind::CONFLICT => format!("{}: {}", self.subject, self.text()),
            _ => format!("{} {}", self.subject, self.text()),
        }
    }
}

impl Age {
    /// Words for it, with a space before them.
    pub(crate) fn describe(self) -> String {
        match self {
            Age::Unknown => String::new(),
            Age::For(seconds) => format!(" for {}", span(Duration::from_secs(seconds))),
            Age::Ago(seconds) => format!(" {} ago", span(Duration::from_secs(seconds))),
        }
    }
}

/// Groups equal problems of several hosts, the most severe first. Each group has the age of its oldest problem.
pub(crate) fn folded(mut findings: Vec<Placed>) -> Vec<(Vec<Text>, Problem)> {
    // Hosts fail each for itself.
    let key = |(host, finding): &Placed| {
        (finding.clone().aged(Age::Unknown), (finding.kind == kind::FAILED).then(|| host.clone()))
    };
    findings.stable_sort_by_key(|placed| (key(placed), placed.0.clone()));
    let fold = |equal: &[Placed]| {
        let age = equal.iter().map(|(_, finding)| finding.age).max().unwrap_or(Age::Unknown);
        (equal.iter().map(|(host, _)| host.clone()).collect(), equal[0].1.clone().aged(age))
    };
    let mut all: Vec<(Vec<Text>, Problem)> =
        findings.chunk_by(|one, other| key(one) == key(other)).map(fold).collect();
    all.stable_sort_by_key(|(_, finding)| (finding.severity, finding.kind != kind::FAILED));
    all
}

/// The beginning of a headline, for problems of these severities: `1 critical problem, 2 warnings.`
pub(crate) fn counted(severities: impl Iterator<Item = Severity>) -> String {
    let severities: Vec<Severity> = severities.collect();
    let part = |wanted, noun| match severities.iter().filter(|severity| **severity == wanted).count() {
        0 => None,
        1 => Some(format!("1 {noun}")),
        count => Some(format!("{count} {noun}s")),
    };
    let parts: Vec<String> =
        [part(Severity::Critical, "critical problem"), part(Severity::Warning, "warning")]
            .into_iter()
            .flatten()
            .collect();
    if parts.is_empty() { "Nothing is wrong.".to_owned() } else { parts.join(", ") + "." }
}

/// `a`, `a and b`, `a, b and c`; of a long list the first names and the number of the others.
pub fn listed(names: &[Text]) -> String {
    let shown: Vec<String> = names.iter().take(PROBLEM_NAMES).map(ToString::to_string).collect();
    match shown.split_last() {
        _ if names.len() > shown.len() => {
            format!("{} and {} more", shown.join(", "), names.len() - shown.len())
        }
        Some((last, first @ [_, ..])) => format!("{} and {last}", first.join(", ")),
        _ => shown.concat(),
    }
}
