//! Errors and warnings about the configuration.

use super::decoder::Problem;
use super::entry::handler::Handler;
use super::entry::{check, duty, entries, file, service};
use super::raw::{File, Record};
use super::values::allowed;

/// Consequence of a [`Diagnostic`], the most serious first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The agent refuses to start.
    Fatal,
    /// The agent starts, but something does not work. `validate` fails.
    Error,
    /// Probably a mistake. Only `validate -strict` fails.
    Warning,
    /// Unusual, but possibly intended.
    Info,
}

/// One error or warning about the configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    /// Its consequence.
    pub severity: Severity,
    /// Line number, from 1, if it is known.
    pub line: Option<usize>,
    /// Key, such as `checks[2].command`; empty if the diagnostic is not about one key.
    pub key: String,
    /// What is wrong.
    pub reason: String,
    /// How to fix it; empty if the reason already says so.
    pub remedy: String,
    /// Whether a required value is absent. That is also the effect of a value that could not be decoded.
    pub is_missing: bool,
    /// Whether the remedy says what to write instead. Then it also fixes an error about the same value.
    pub is_correction: bool,
}

impl Diagnostic {
    /// Creates a diagnostic without a line or a remedy.
    pub fn new(severity: Severity, key: impl Into<String>, reason: impl Into<String>) -> Diagnostic {
        let (key, reason) = (key.into(), reason.into());
        Diagnostic {
            severity,
            line: None,
            key,
            reason,
            remedy: String::new(),
            is_missing: false,
            is_correction: false,
        }
    }

    /// Creates an error that prevents the start.
    pub fn fatal(key: impl Into<String>, reason: impl Into<String>) -> Diagnostic {
        Diagnostic::new(Severity::Fatal, key, reason)
    }

    /// Creates the error for a required key that is not set.
    pub fn missing(key: &str, reason: impl Into<String>) -> Diagnostic {
        Diagnostic { is_missing: true, ..Diagnostic::fatal(key, reason) }
    }

    /// Gives a problem of the decoder its severity.
    pub fn of(severity: Severity, Problem { line, key, reason, remedy }: Problem) -> Diagnostic {
        Diagnostic { severity, line, key, reason, remedy, is_missing: false, is_correction: false }
    }

    /// Formats it as one line: `FILE:LINE: 'KEY': REASON: REMEDY`, without the unknown parts.
    pub fn in_file(&self, path: &str) -> String {
        Problem::from(self.clone()).in_file(path)
    }
}

impl From<Diagnostic> for Problem {
    fn from(Diagnostic { line, key, reason, remedy, .. }: Diagnostic) -> Problem {
        Problem { line, key, reason, remedy }
    }
}

/// Finds all errors of single keys, whatever the machine and the other sources are.
pub fn key_errors(file: &File) -> Vec<Diagnostic> {
    let handlers = file.event_handlers.iter().enumerate().filter_map(|(index, spec)| {
        let error = Handler::from_spec(spec).err()?;
        Some(Diagnostic::fatal(format!("event_handlers[{index}]"), error.to_string()))
    });
    let mut errors: Vec<Diagnostic> = handlers.collect();
    errors.extend(file.refusals().map(|(key, reason)| Diagnostic::fatal(key, reason)));
    errors.extend(entries(&file.files, file::parse).errors);
    errors.extend(entries(&file.checks, check::parse).errors);
    errors.extend(entries(&file.kv_tokens, super::entry::kv_token::parse).errors);
    errors.extend(super::entry::site_check::all(&file.site_checks).errors);
    errors.extend(super::entry::encrypted_prefix::errors(file));
    errors.extend(entries(&file.tls, super::entry::tls::parse).errors);
    errors.extend(duty::validate(file).errors);
    errors.extend(super::entry::job::all(&file.jobs).errors);
    errors.extend(entries(&file.services, service::parse).errors);
    errors.extend(allowed(file).err().map(|(at, why)| Diagnostic::fatal(format!("exec.allow[{at}]"), why)));
    errors.extend(
        super::values::authorized_keys(file)
            .filter_map(Result::err)
            .map(|(key, why)| Diagnostic::fatal(key, why.to_owned())),
    );
    errors
}
