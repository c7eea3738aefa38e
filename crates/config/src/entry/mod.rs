//! Parsers for structured configuration entries, one file for each kind.

pub mod check;
pub mod consul;
pub mod docker;
pub mod duty;
pub(crate) mod encrypted_prefix;
pub mod exec;
pub mod file;
pub mod handler;
pub mod http_check;
pub mod job;
pub mod join;
pub mod kv_token;
pub mod registration;
pub mod registration_json;
pub mod service;
pub mod several;
pub mod site_check;
pub mod tls;

use std::collections::BTreeSet;

use super::diagnostic::Diagnostic;
use villein_core::text::Text;

/// An element of a list of objects, such as `checks`, as it is written in the configuration.
pub trait Entry {
    /// Key of the list.
    const LIST: &'static str;
    /// What error messages call one element.
    const NOUN: &'static str;
    /// Key whose value must be unique in the list.
    const ID: &'static str = "name";
    /// Whether two such values that differ only in case are duplicates.
    const IGNORES_CASE: bool = false;
    /// The remedy for a duplicate.
    const IF_DUPLICATE: &'static str = "change or remove one of them";

    /// Value of the key [`ID`](Entry::ID).
    fn id(&self) -> Option<Text>;

    /// What must be unique instead, if the entry has an ID of its own: that key, and its value.
    fn own_id(&self) -> Option<(&'static str, Text)> {
        None
    }
}

/// A parsed list.
pub struct Entries<T> {
    /// The entries that could be parsed, including duplicates.
    pub parsed: Vec<T>,
    /// All errors, in the order of the list.
    pub errors: Vec<Diagnostic>,
    noun: &'static str,
}

/// Parses every entry of a list, and finds duplicates. `parse` names keys relative to its entry.
pub fn entries<E: Entry, T>(list: &[E], parse: impl Fn(&E) -> Result<T, Diagnostic>) -> Entries<T> {
    let (mut parsed, mut errors, mut ids) = (Vec::new(), Vec::new(), BTreeSet::new());
    for (index, entry) in list.iter().enumerate() {
        let full = |key: &str| format!("{}[{index}].{key}", E::LIST);
        match parse(entry) {
            Ok(value) => parsed.push(value),
            Err(error) => errors.push(Diagnostic { key: full(&error.key), ..error }),
        }
        let (key, id) = entry.own_id().map_or_else(|| (E::ID, entry.id()), |(key, id)| (key, Some(id)));
        let id = id.map(|id| if E::IGNORES_CASE { id.to_ascii_lowercase() } else { id.to_vec() });
        if id.is_some_and(|id| !ids.insert(id)) {
            errors.push(Diagnostic::fatal(
                full(key),
                format!("duplicates an earlier entry: {}", E::IF_DUPLICATE),
            ));
        }
    }
    Entries { parsed, errors, noun: E::NOUN }
}

impl<T> Entries<T> {
    /// Returns all entries, or the first error as a message for the operator.
    pub fn strict(self) -> Result<Vec<T>, String> {
        match self.errors.first() {
            Some(Diagnostic { key, reason, .. }) => Err(format!("Invalid {}: '{key}' {reason}", self.noun)),
            None => Ok(self.parsed),
        }
    }
}
