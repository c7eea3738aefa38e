//! An entry of `accept_warnings`: a warning that the operator has accepted for good.
//!
//! Invariant: a critical problem is never accepted.

use super::row::Subject;
use super::{Code, Problem, Severity};
use crate::exposure::Kind;
use crate::text::suggest::nearest;
use std::fmt;
use villein_core::gotext::quote;

/// `CODE`, or `CODE:SUBJECT`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Acceptance {
    pub code: Code,
    subject: Option<String>,
}

impl Acceptance {
    /// `Err` is the message for the operator.
    pub fn parse(text: &str) -> Result<Acceptance, String> {
        let (word, subject) = match text.split_once(':') {
            Some((word, subject)) => (word.trim(), Some(subject.trim().to_owned())),
            None => (text.trim(), None),
        };

        if Kind::acceptable(word.as_bytes()).is_some() {
            return Err(format!("a finding of the security audit has no subject; write \"{word}\" alone"));
        }
        let Some(code) = Code::parse(word) else {
            let codes: Vec<&str> =
                Code::all().map(|code| code.row().code).chain(Kind::ACCEPTABLE.map(Kind::code)).collect();
            let remedy = nearest(word, &codes).map_or_else(
                || "remove it, or write a code that 'villein doctor' shows".to_owned(),
                |other| format!("did you mean \"{other}\"?"),
            );
            return Err(format!("no problem has the code {}; {remedy}", quote(word.as_bytes())));
        };

        match code.row().severities {
            [Severity::Critical] => {
                Err(format!("{word} is critical, and only warnings can be accepted; remove it"))
            }
            [Severity::Info] => Err(format!("{word} is only information already; remove it")),
            _ if code == Code::Other => {
                Err(format!("{word} stands for any problem of an earlier release; remove it"))
            }
            _ if subject.as_deref() == Some("") => {
                Err(format!("the subject after \"{word}:\" is empty; name one, or remove the colon"))
            }
            _ if subject.as_ref().is_some_and(|subject| subject.contains('*')) => {
                Err(format!("a subject is not a pattern; write \"{word}\" alone for all subjects"))
            }
            _ => Ok(Acceptance { code, subject }),
        }
    }

    /// Whether it accepts the warning with this code and name, on this host.
    pub fn covers(&self, code: Code, name: &str, host: &[u8]) -> bool {
        let is_subject = |wanted: &str| match code.row().subject {
            Subject::Host => wanted.as_bytes() == host,
            Subject::Part(label) => wanted == label || wanted.as_bytes() == host,
            // The IDs of containers change with each deployment, so a service stands for all its instances.
            Subject::Instance
                if name.split(':').next().is_some_and(|service| service.eq_ignore_ascii_case(wanted)) =>
            {
                true
            }
            // `status` shows a file without its directory.
            Subject::File | Subject::FileContents if name.rsplit('/').next() == Some(wanted) => true,
            subject => wanted == name || wanted == subject.label(name),
        };
        self.code == code && self.subject.as_deref().is_none_or(is_subject)
    }
}

impl fmt::Display for Acceptance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.code.row().code)?;
        self.subject.as_ref().map_or(Ok(()), |subject| write!(f, ":{subject}"))
    }
}

impl Problem {
    /// Turns a warning of this host into information, if one of the entries covers it.
    pub fn accept(&mut self, accepted: &[Acceptance], host: &[u8]) {
        let is_covered = accepted.iter().any(|entry| entry.covers(self.code, &self.name, host));
        if is_covered && self.severity == Severity::Warning {
            self.severity = Severity::Info;
            self.is_accepted = true;
        }
    }
}
