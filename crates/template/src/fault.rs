//! Faults of a template in the words of its author: the line, the expression, the reason, and a remedy.

use crate::arguments::quoted;
use crate::{budget, foreign, operators};
use minijinja::{Error, ErrorKind};
use std::fmt;
use std::ops::Range;

/// Reason why a template cannot be filled in. It is shown as `LINE: 'PART' WHY`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// Kind of the fault.
    pub cause: Cause,
    /// Line of the template, from 1.
    pub line: usize,
    /// The expression at fault; empty if there is none.
    pub part: String,
    /// The reason, with a remedy if one is known. It may hold control characters.
    pub why: String,
    /// The key of the store that may be at fault, once [`Values::suspect`](crate::Values::suspect) has been asked.
    pub suspect: Option<Suspect>,
}

/// A key of the store, and why it may be the cause of a fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Suspect {
    /// A filter has failed for its value.
    Refused(String),
    /// Its value is the last one that the template has parsed.
    Parsed(String),
    /// It is the last key that the template has looked up. A prefix ends with a slash.
    Read(String),
}

/// Kinds of faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The template is wrong whatever the values are.
    Text,
    /// A value is missing.
    Undefined,
    /// A text that is no number is ordered against a number.
    Comparison,
    /// A value does not fit its use.
    Value,
    /// A limit is exceeded: steps, work, memory or output.
    Steps,
}

impl Fault {
    pub(crate) fn about(cause: Cause, line: usize, part: &str, why: &str) -> Fault {
        Fault { cause, line, part: part.to_owned(), why: why.to_owned(), suspect: None }
    }

    /// Words an error of the engine at this place of the source.
    pub(crate) fn of(error: &Error, source: &str, place: Option<Range<usize>>) -> Fault {
        let line = error.line().unwrap_or(1);
        let why = error.detail().map_or_else(|| error.kind().to_string(), str::to_owned);
        let part = place.clone().and_then(|place| expression_at(source, place)).unwrap_or_default();
        // The engine's place of `A if B` begins one token too early.
        let part = part.trim_start_matches("{{-").trim_start_matches("{{").trim_start();
        let (cause, part, why) = match error.kind() {
            ErrorKind::SyntaxError => {
                match foreign::explain(source, place.map_or(0, |place| place.start), &why) {
                    Some(why) => (Cause::Text, "", why),
                    None => (Cause::Text, part, why),
                }
            }
            ErrorKind::UndefinedError if part.contains([' ', '(', '<', '>', '=', '|']) => {
                (Cause::Undefined, part, "uses a value that is not defined".to_owned())
            }
            ErrorKind::UndefinedError => (Cause::Undefined, part, "is not defined".to_owned()),
            ErrorKind::OutOfFuel => {
                (Cause::Steps, part, error.detail().unwrap_or(budget::TOO_LONG).to_owned())
            }
            ErrorKind::InvalidOperation if why.starts_with(operators::MISMATCH) => {
                (Cause::Comparison, part, why)
            }
            ErrorKind::InvalidOperation | ErrorKind::CannotUnpack | ErrorKind::UnknownMethod => {
                (Cause::Value, part, why)
            }
            ErrorKind::UnknownFilter | ErrorKind::UnknownTest => (Cause::Text, "", why),
            ErrorKind::TemplateNotFound => (
                Cause::Text,
                "",
                "templates cannot load other files: copy the content into this template".to_owned(),
            ),
            _ => (Cause::Text, part, why),
        };
        Fault::about(cause, line, part, &why)
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.part.as_str() {
            "" => write!(f, "{}: {}", self.line, self.why),
            part => write!(f, "{}: {} {}", self.line, quoted(part), self.why),
        }
    }
}

impl std::error::Error for Fault {}

/// The expression that ends at this place. The engine's place of `m.tags.x` is that of its last dots, and the value that a
/// filter cannot take stands before the filter.
fn expression_at(text: &str, place: Range<usize>) -> Option<&str> {
    let (mut before, mut end) = (text.get(..place.start)?, place.end);
    if let Some(filtered) = before.trim_end().strip_suffix('|') {
        before = filtered.trim_end();
        // The fault of a filter with arguments may be in them.
        end = if text.get(place)?.contains('(') { end } else { before.len() };
    }
    loop {
        let mut depth = 0;
        before = before.trim_end_matches(|character: char| {
            depth += i32::from(")]".contains(character)) - i32::from("([".contains(character));
            depth > 0 || depth == 0 && (character.is_alphanumeric() || "_.'\"([".contains(character))
        });
        match before.trim_end().strip_suffix('|') {
            Some(filtered) => before = filtered.trim_end(),
            None => return text.get(before.len()..end).map(str::trim),
        }
    }
}
