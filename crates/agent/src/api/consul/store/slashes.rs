//! Reads under a name with doubled or leading slashes. Consul redirects them, but here writes and locks take a name literally.
//!
//! So both spellings are read at one moment, and a blocking query wakes for either. Invariant: the literal one wins if it exists.

use super::narrow::Listing;
use crate::api::access::Grant;
use villein_core::store::kv::{Found, Item, Op, Query, Scope, Verb};
use villein_core::text::Text;
use villein_model::kv::cleaned;

#[derive(Debug)]
pub(super) struct Spellings {
    /// The literal name, and the cleaned one.
    names: [Text; 2],
    /// Set if the client has asked for names.
    separator: Option<Text>,
}

/// Returns what picks the client's result if the query now has both spellings.
pub(super) fn widen(query: &mut Query, grant: &Grant) -> Option<Spellings> {
    let (name, verb, separator) = match query {
        Query::Get(Scope::Key(name)) => (name, Verb::GetOrEmpty, None),
        Query::Get(Scope::Tree(name)) => (name, Verb::GetTree, None),
        Query::Names { prefix, separator } => (prefix, Verb::GetTree, Some(separator.clone())),
        _ => return None,
    };
    let clean = Text::from(cleaned(str::from_utf8(name).ok()?));
    if clean == *name || clean.is_empty() && verb != Verb::GetTree {
        return None;
    } else if !grant.overlaps(name) {
        *name = clean;
        return None;
    }
    let names =
        Some([name.clone(), clean]).filter(|names| names.iter().all(|name| grant.covers(name, false)))?;
    *query = Query::Transaction(names.iter().map(|name| Op::new(verb, name.clone())).collect());
    Some(Spellings { names, separator })
}

impl Spellings {
    pub(super) fn choose(&self, found: &Found) -> Found {
        let mut entries: Vec<_> = found.entries().filter(|(_, entry)| entry.create_index > 0).collect();
        let [literal, clean] = &self.names;
        let name = if entries.iter().any(|(key, _)| key.starts_with(literal)) { literal } else { clean };
        entries.retain(|(key, _)| key.starts_with(name));
        // The tree `a/` has the keys of `a//` too.
        entries.sort_by_key(|(key, _)| *key);
        entries.dedup_by_key(|(key, _)| *key);
        let items = entries.into_iter().map(|(key, entry)| Item::Key(key.clone(), entry.clone())).collect();
        let chosen = Found { items, ..*found };
        match self.separator.clone() {
            Some(separator) => Listing { start: name.len(), separator }.names(&chosen),
            None => chosen,
        }
    }
}
