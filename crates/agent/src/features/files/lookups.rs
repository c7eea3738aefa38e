//! The values of the store that one file reads.
//!
//! Invariant: a key that cannot be read counts as missing only if the same template has had all its values before. So a file
//! follows a new host without the store, but a new host never replaces its file by one of defaults.

use super::report::HoldReason;
use super::schedule::Urgency;
use super::verified;
use std::collections::BTreeMap;
use std::sync::Arc;
use villein_core::store::kv::Scope;
use villein_core::text::Text;
use villein_model::render::extras::{Lookup, Values};
use villein_model::render::template::Template;
use xxhash_rust::xxh64::xxh64;

/// Why contents cannot be made, although nothing has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lack {
    /// A value is on its way.
    Brief,
    Lasting(HoldReason),
}

#[derive(Clone, Debug)]
pub(super) struct Lookups {
    /// A hash of the template, and whether it has ever had all its values.
    pub(super) template: u64,
    pub(super) was_complete: bool,
    /// What it reads; `None` until there is an answer.
    pub(super) scopes: BTreeMap<Scope, Option<verified::Values>>,
    /// Whether the cache has not seen the last render yet.
    pub(super) has_news: bool,
}

impl Lookups {
    pub(super) fn new(template: &Template) -> Lookups {
        Lookups {
            template: xxh64(template.text.as_bytes(), 0),
            was_complete: false,
            scopes: BTreeMap::new(),
            has_news: true,
        }
    }

    /// For a file that is the value of one key, or a directory that mirrors a prefix.
    pub(super) fn of_scope(scope: Scope) -> Lookups {
        Lookups { scopes: [(scope, None)].into(), ..Lookups::new(&Template::default()) }
    }

    /// That value, if the key exists.
    pub(super) fn only_value(&self) -> Result<Option<&Text>, Lack> {
        match self.scopes.values().flatten().next().ok_or(Lack::Brief)? {
            Ok(found) => Ok(found.entries().next().map(|(_, entry)| &entry.value)),
            Err(reason) => Err(Lack::Lasting(*reason)),
        }
    }

    pub(super) fn table(&self) -> Arc<Values> {
        let mut table = Values::default();
        for (scope, outcome) in &self.scopes {
            let (lookup, outcome) = match (scope, outcome) {
                (Scope::Key(key), Some(outcome)) => (Lookup::Key(key.to_string()), outcome),
                (Scope::Tree(prefix), Some(outcome)) => (Lookup::Tree(prefix.to_string()), outcome),
                _ => continue,
            };
            table.insert(
                lookup,
                outcome.iter().flat_map(|found| found.entries()).map(|(key, entry)| (&**key, &*entry.value)),
            );
        }
        table.into()
    }

    /// A hash of all keys and values that it has.
    pub(super) fn hash_of_values(&self) -> u64 {
        let entries = self.scopes.values().flatten().flatten().flat_map(|found| found.entries());
        entries.fold(0, |hash, (key, entry)| xxh64(&entry.value, xxh64(key, hash)))
    }

    /// Returns whether a render with this table had all its values, or why its result must not be used.
    pub(super) fn on_rendered(&mut self, table: &Values, has_succeeded: bool) -> Result<bool, Lack> {
        let scope = |lookup| match lookup {
            Lookup::Key(key) => Scope::Key(key.into()),
            Lookup::Tree(prefix) => Scope::Tree(prefix.into()),
        };
        let used = table.used().into_iter().map(scope);
        let used: BTreeMap<_, _> =
            used.map(|scope| (scope.clone(), self.scopes.remove(&scope).flatten())).collect();
        let reasons = || used.values().flatten().filter_map(|outcome| outcome.as_ref().err().copied());
        let verdict = match reasons().next() {
            _ if used.values().any(Option::is_none) => Err(Lack::Brief),
            // A default must not stand in for a secret that exists.
            _ if reasons().any(|reason| reason == HoldReason::Unverified) => {
                Err(Lack::Lasting(HoldReason::Unverified))
            }
            Some(reason) if !(self.was_complete && has_succeeded) => Err(Lack::Lasting(reason)),
            reason => Ok(reason.is_none()),
        };
        // A render that has ended early says nothing of the other lookups.
        self.scopes.retain(|_, _| !has_succeeded || verdict.is_err());
        self.scopes.extend(used);
        self.was_complete |= has_succeeded && verdict == Ok(true);
        self.has_news = true;
        verdict
    }

    /// Continues with the copy that a render has used, unless that was of another template. The next [`update`](Lookups::update)
    /// then finds the values that have changed during the render.
    pub(super) fn adopt(&mut self, rendered: Lookups) {
        if self.template == rendered.template {
            *self = Lookups { was_complete: self.was_complete || rendered.was_complete, ..rendered };
        }
    }

    /// Takes the present outcomes, and returns whether the file needs a round.
    pub(super) fn update(&mut self, outcome: impl Fn(&Scope) -> Option<verified::Values>) -> Option<Urgency> {
        let (was_waiting, mut has_changed) = (self.is_waiting(), false);
        for (scope, own) in &mut self.scopes {
            let new = outcome(scope);
            has_changed |= *own != new;
            *own = new;
        }
        self.has_news = false;
        (has_changed && !self.is_waiting()).then_some(if was_waiting {
            Urgency::Unblocked
        } else {
            Urgency::Usual
        })
    }

    fn is_waiting(&self) -> bool {
        self.scopes.values().any(Option::is_none)
    }
}
