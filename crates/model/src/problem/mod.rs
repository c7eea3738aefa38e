//! A problem, in the form that `status`, `doctor`, alerts and the web UI share.
//!
//! A problem is a [`Code`] of the [`table`], a name for its subject, and sentences for people. [`Causes`] relates problems,
//! and [`released`] translates those of earlier releases.
//!
//! Invariant: no decision depends on the sentences, so they can be reworded freely.

mod acceptance;
mod causes;
mod dependency;
mod description;
mod page;
mod released;
pub mod row;
mod table;
pub mod testing;
#[cfg(test)]
mod tests;

pub use self::acceptance::Acceptance;
pub use self::causes::Causes;
pub use self::dependency::Dependency;
pub use self::description::{Description, codes, describe};
pub use self::page::reference;
pub use self::released::{Coding, ReleasedProblem};
pub use self::table::Code;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use self::row::{Row, Subject};
use crate::alerts::AlertId;
use crate::limits::{PROBLEM_BACKENDS, PROBLEM_NAMES, PROBLEM_TEXT};
use crate::remedy::Remedy;
use crate::text::time::span;
use serde::{Deserialize, Serialize};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

/// Coarse groups of codes, which programs read in JSON and in the labels of metrics.
pub mod kind {
    pub const CHECK: &str = "check";
    pub const CONFLICT: &str = "conflict";
    pub const DUTY: &str = "duty";
    pub const FILE: &str = "file";
    pub(crate) const HANDLER: &str = "handler";
    pub const KEY: &str = "key";
    pub const OVERLOAD: &str = "overload";
    pub const PORT: &str = "port";
    pub const SERVICE: &str = "service";
    pub(crate) const SETTINGS: &str = "settings";
    pub(crate) const STUCK: &str = "stuck";
    pub const VOTERS: &str = "voters";
    pub(crate) const WRITE: &str = "write";
    /// Faults that an agent finds on its own host and counts in a metric. A lost contact has a metric of its own.
    pub const COUNTED: [&str; 13] =
        [CHECK, CONFLICT, DUTY, FILE, HANDLER, KEY, OVERLOAD, PORT, SERVICE, SETTINGS, STUCK, VOTERS, WRITE];

    pub const CONTACT: &str = "contact";
    pub(crate) const CLOCK: &str = "clock";
    pub const FAILED: &str = "failed";
    pub const FLAPPING: &str = "flapping";
    pub(crate) const MOVES: &str = "moves";
    pub const NO_HOLDER: &str = "nobody";
    pub const QUORUM: &str = "quorum";
    pub(crate) const ROUTE: &str = "route";
    pub const SILENT: &str = "silent";
    pub(crate) const SITE: &str = "site";
    pub(crate) const STANDBY: &str = "standby";
    pub(crate) const STORE: &str = "store";
    pub(crate) const STOPPED: &str = "stopped";
    pub const UNAVAILABLE: &str = "unavailable";
    pub const VOTER: &str = "voter";

    /// The findings of `doctor` have no kind.
    pub const NONE: &str = "";

    /// Problems of a service, a site, a duty or the voters as a whole, which belong to no host.
    pub const OF_CLUSTER: [&str; 8] = [QUORUM, STOPPED, UNAVAILABLE, ROUTE, NO_HOLDER, SITE, STANDBY, MOVES];
}

/// How much a problem matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Severity {
    /// Something does not work.
    Critical,
    /// Somebody should look.
    Warning,
    /// No fault: nothing is wrong, or nothing is known.
    Info,
}

impl Severity {
    /// Its name for people and in notifications.
    pub fn name(self) -> &'static str {
        match self {
            Severity::Critical => "critical",
            Severity::Warning => "warning",
            Severity::Info => "info",
        }
    }

    /// Its word in the replies of `status` and `doctor`.
    pub fn word(self) -> &'static str {
        match self {
            Severity::Critical => "bad",
            Severity::Warning => "odd",
            Severity::Info => "note",
        }
    }
}

/// Time of a problem, in seconds before now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Age {
    Unknown,
    /// It has been so since then.
    For(u64),
    /// It happened then.
    Ago(u64),
}

/// Something that was found on a host, or in the cluster as a whole.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    pub code: Code,
    /// Set if the code is [`Code::Other`].
    foreign: Option<Box<Foreign>>,
    /// Names the [`Subject`] that the code's row has.
    pub name: String,
    pub severity: Severity,
    /// Whether it is information only because the operator has accepted it.
    pub is_accepted: bool,
    is_of_elected_duty: bool,
    /// The duty that serves its site, if that is known. Reports do not carry it.
    site_duty: Option<String>,
    what: String,
    /// Evidence, such as the output of a command; may be empty.
    pub why: String,
    pub remedy: String,
    pub age: Age,
    /// What can explain it, if that is under maintenance or down.
    pub dependencies: Vec<Dependency>,
    /// The backends that its host cannot reach. `drain` does not count on them.
    pub backends: Vec<SocketAddr>,
}

/// How another release has classified a problem that has no row here.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Foreign {
    code: String,
    kind: String,
}

/// A problem with the name of its host.
pub type Placed = (Text, Problem);

impl Problem {
    /// A problem with the usual severity of its code.
    pub fn new(code: Code, what: &str, remedy: Remedy) -> Problem {
        debug_assert!(
            remedy.is_one_of(code.row().remedies),
            "the row of {code:?} lacks the remedy: {remedy}"
        );
        Problem {
            code,
            foreign: None,
            name: String::new(),
            severity: code.row().severities[0],
            is_accepted: false,
            is_of_elected_duty: false,
            site_duty: None,
            what: what.to_owned(),
            why: String::new(),
            remedy: remedy.into(),
            age: Age::Unknown,
            dependencies: Vec::new(),
            backends: Vec::new(),
        }
    }

    #[must_use]
    pub fn of(self, name: impl Into<String>) -> Problem {
        let has_name = !matches!(self.row().subject, Subject::Host | Subject::Part(_));
        debug_assert!(has_name, "the subject of {:?} has no name", self.code);
        Problem { name: name.into(), ..self }
    }

    /// Says whether the duty that it is about elects its leader without a quorum.
    #[must_use]
    pub fn elected(self, is_of_elected_duty: bool) -> Problem {
        Problem { is_of_elected_duty, ..self }
    }

    /// Names the duty that serves the site that it is about.
    #[must_use]
    pub fn served_by(self, site_duty: Option<String>) -> Problem {
        debug_assert_eq!(self.row().subject, Subject::Site);
        Problem { site_duty, ..self }
    }

    #[must_use]
    pub fn with_severity(self, severity: Severity) -> Problem {
        debug_assert!(
            self.row().severities.contains(&severity),
            "the row of {:?} lacks {severity:?}",
            self.code
        );
        Problem { severity, ..self }
    }

    #[must_use]
    pub fn because(self, why: &str) -> Problem {
        let end = why.floor_char_boundary(PROBLEM_TEXT);
        Problem { why: [&why[..end], if end < why.len() { "…" } else { "" }].concat(), ..self }
    }

    #[must_use]
    pub fn aged(self, age: Age) -> Problem {
        Problem { age, ..self }
    }

    #[must_use]
    pub fn depending_on(self, dependencies: impl IntoIterator<Item = Dependency>) -> Problem {
        Problem { dependencies: dependencies.into_iter().collect(), ..self }
    }

    pub fn is_fault(&self) -> bool {
        self.severity != Severity::Info
    }

    /// Whether it is a note that would only clutter `status`.
    pub fn is_only_for_doctor(&self) -> bool {
        !self.is_fault() && self.kind() == kind::NONE
    }

    pub fn row(&self) -> &'static Row {
        self.code.row()
    }

    pub fn code_text(&self) -> &str {
        self.foreign.as_ref().map_or(self.row().code, |foreign| &foreign.code)
    }

    pub fn kind(&self) -> &str {
        self.foreign.as_ref().map_or(self.row().kind, |foreign| &foreign.kind)
    }

    /// Whether it is about a service, a job, a site, a duty or the voters as a whole. The host that has found it is not named.
    pub fn is_of_cluster(&self) -> bool {
        // A job has the kind of a failing instance, which is released.
        kind::OF_CLUSTER.contains(&self.kind()) || self.code == Code::JobOverdue
    }

    /// The label of the file, check or duty; empty for the host itself.
    pub fn subject(&self) -> String {
        self.row().subject.label(&self.name)
    }

    /// The duty that it is about, or that serves its site.
    fn duty(&self) -> Option<&str> {
        match self.row().subject {
            Subject::Duty | Subject::DutyOfHost => Some(&self.name),
            _ => self.site_duty.as_deref(),
        }
    }

    /// Identifies the alert about this problem of a host. The host is empty for the cluster.
    pub fn alert_id(&self, host: &[u8]) -> AlertId {
        let has_own_alert = self.row().has_own_alert || self.foreign.is_some() && self.name.is_empty();
        match released::fixed_words(self.code) {
            Some(words) => self.hash(host, words),
            None if has_own_alert => self.hash(host, &format!("{}:{}", self.code_text(), self.name)),
            None => self.hash(host, ""),
        }
    }

    fn hash(&self, host: &[u8], distinction: &str) -> AlertId {
        AlertId::of(&[self.kind().as_bytes(), self.subject().as_bytes(), host, distinction.as_bytes()])
    }

    /// Cuts its texts to the length that a report may have.
    pub fn truncate(&mut self) {
        let foreign = self.foreign.iter_mut().flat_map(|foreign| [&mut foreign.code, &mut foreign.kind]);
        for text in foreign.chain([&mut self.name, &mut self.what, &mut self.why, &mut self.remedy]) {
            text.truncate(text.floor_char_boundary(2 * PROBLEM_TEXT));
            text.shrink_to_fit();
        }

        self.backends.truncate(PROBLEM_BACKENDS);

        // A part of the list could explain what the whole would not, so a list that is too large is dropped.
        let has_long_name = self.dependencies.iter().any(|dependency| !dependency.fits(PROBLEM_TEXT));
        if has_long_name || self.dependencies.len() > PROBLEM_NAMES {
            self.dependencies = Vec::new();
        }
    }

    /// The same problem after this time.
    #[must_use]
    pub fn later(self, time: Duration) -> Problem {
        let age = match self.age {
            Age::Unknown => Age::Unknown,
            Age::For(seconds) => Age::For(seconds.saturating_add(time.as_secs())),
            Age::Ago(seconds) => Age::Ago(seconds.saturating_add(time.as_secs())),
        };
        self.aged(age)
    }

    /// The problem without its subject: `failing for 12 min: exit status 1`.
    pub fn text(&self) -> String {
        let colon = if self.why.is_empty() { "" } else { ": " };
        let accepted = if self.is_accepted { " (accepted)" } else { "" };
        format!("{}{}{colon}{}{accepted}", self.what, self.age.describe(), self.why)
    }

    /// The problem with its subject, as one sentence.
    pub fn sentence(&self) -> String {
        let subject = self.subject();
        let text = self.text();
        match self.kind() {
            _ if subject.is_empty() => text,
            _ if self.code == Code::JobOverdue => format!("job {subject} {text}"),
            kind::NO_HOLDER | kind::STANDBY | kind::MOVES => format!("duty {subject} has {text}"),
            kind::UNAVAILABLE => format!("service {subject} has {text}"),
            kind::STUCK => format!("{subject} is {text}"),
            kind::FILE | kind::WRITE | kind::CONFLICT => format!("{subject}: {text}"),
            _ => format!("{subject} {text}"),
        }
    }
}

impl Age {
    /// The age of a state that began at `since`, and still lasts.
    pub fn lasting(since: Instant, now: Instant) -> Age {
        Age::For(now.since(since).as_secs())
    }

    /// Words for it, with a space before them.
    pub fn describe(self) -> String {
        match self {
            Age::Unknown => String::new(),
            Age::For(seconds) => format!(" for {}", span(Duration::from_secs(seconds))),
            Age::Ago(seconds) => format!(" {} ago", span(Duration::from_secs(seconds))),
        }
    }
}

/// Groups equal problems of several hosts, the most severe first. Each group has the age of its oldest problem.
pub fn folded(problems: Vec<Placed>) -> Vec<(Vec<Text>, Problem)> {
    let mut groups = BTreeMap::new();
    for (host, problem) in problems {
        // Each failed host has an entry of its own.
        let failed_host = (problem.code == Code::HostFailed).then(|| host.clone());
        let key = (problem.clone().aged(Age::Unknown), failed_host);

        let (hosts, age) = groups.entry(key).or_insert((Vec::new(), Age::Unknown));
        hosts.push(host);
        *age = problem.age.max(*age);
    }

    let mut all = Vec::new();
    for ((problem, _), (mut hosts, age)) in groups {
        hosts.sort();
        all.push((hosts, problem.aged(age)));
    }
    all.sort_by_cached_key(|(_, problem)| {
        (problem.severity, problem.code != Code::HostFailed, problem.kind().to_owned(), problem.subject())
    });
    all
}

/// The beginning of a headline, for problems of these severities: `1 critical problem, 2 warnings.`
pub fn counted(severities: impl Iterator<Item = Severity>) -> String {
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
