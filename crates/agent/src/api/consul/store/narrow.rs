//! Narrows the read of a tree to the prefixes that its client may read, so that the rest never leaves the replica.
//!
//! Invariant: the client gets the keys that it would get from the whole tree, and they are of one moment.

use crate::api::access::Grant;
use villein_core::store::kv::{Entry, Found, Item, Op, Query, Scope, Verb, limits};
use villein_core::text::Text;

/// The list of names that a client has asked for.
#[derive(Debug)]
pub(super) struct Listing {
    /// Length of its prefix.
    pub(super) start: usize,
    pub(super) separator: Text,
}

/// Returns what turns the result into the client's list, if it has asked for names.
pub(super) fn to_grant(query: &mut Query, grant: &Grant) -> Option<Listing> {
    let (tree, separator) = match query.clone() {
        Query::Get(Scope::Tree(tree)) => (tree, None),
        Query::Names { prefix, separator } => (prefix, Some(separator)),
        _ => return None,
    };
    if grant.covers(&tree, false) {
        return None;
    }
    let ops = grant.prefixes_in(&tree).into_iter().map(|prefix| Op::new(Verb::GetTree, prefix));
    let ops: Vec<Op> = ops.collect();
    let fits_transaction = (2..=limits::OPERATIONS).contains(&ops.len());
    let each = Query::Transaction(ops);
    // The scope is the only prefix, or what too many of them have in common.
    *query = match (each.scope(), separator.clone()) {
        _ if fits_transaction => each,
        (Scope::Tree(prefix), Some(separator)) => Query::Names { prefix, separator },
        (scope, _) => Query::Get(scope),
    };
    separator.map(|separator| Listing { start: tree.len(), separator })
}

impl Listing {
    pub(super) fn names(&self, found: &Found) -> Found {
        let mut names: Vec<&[u8]> = found.entries().map(|(key, _)| self.name(key)).collect();
        names.dedup();
        let items = names.into_iter().map(|name| Item::Key(name.into(), Entry::default())).collect();
        Found { items, ..*found }
    }

    /// A key up to and including its first separator after the prefix.
    fn name<'a>(&self, key: &'a [u8]) -> &'a [u8] {
        let (rest, length) = (key.get(self.start..).unwrap_or_default(), self.separator.len());
        let found = rest.windows(length.max(1)).position(|part| *part == *self.separator);
        found.map_or(key, |at| &key[..self.start + at + length])
    }
}
