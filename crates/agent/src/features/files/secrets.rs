//! Whether a new configuration gives a file encrypted values that it does not get now.

use super::lookups::Lookups;
use super::report::HoldReason;
use super::verified::Values;
use crate::model::encryption::{EncryptedPrefixes, has_header, is_in_scope};
use villein_core::store::kv::Scope;

/// The scopes whose values a running file gets, or would get if the store answered.
pub(super) fn readable_scopes(running: &Lookups) -> Vec<Scope> {
    let readable = running.scopes.iter().filter(|(_, values)| match values {
        // A host that lacks the setting gets the ciphertext of a tree.
        Some(Ok(found)) => !found.entries().any(|(_, entry)| has_header(&entry.value)),
        Some(Err(reason)) => *reason != HoldReason::Unverified,
        None => true,
    });
    readable.map(|(scope, _)| scope.clone()).collect()
}

/// Whether a file with these lookups reads a secret outside the `readable` scopes.
pub(super) fn gains_secret(proposed: &Lookups, readable: &[Scope], prefixes: &EncryptedPrefixes) -> bool {
    let is_new_secret = |name: &[u8]| {
        let can_decrypt = prefixes.of(name).is_some_and(|prefix| !prefix.keys.is_empty());
        can_decrypt && !readable.iter().any(|scope| is_in_scope(name, scope))
    };
    proposed.scopes.iter().any(|(scope, values)| names(scope, values.as_ref()).any(is_new_secret))
}

/// The keys that were found, and the name of the scope itself, because a value that is stored later gets there without a preview.
fn names<'a>(scope: &'a Scope, values: Option<&'a Values>) -> impl Iterator<Item = &'a [u8]> {
    let own = match scope {
        Scope::Key(name) | Scope::Tree(name) => Some(&**name),
        Scope::Sessions => None,
    };
    let found = values.into_iter().flatten().flat_map(|found| found.entries());
    own.into_iter().chain(found.map(|(key, _)| &**key))
}
