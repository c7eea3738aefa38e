//! Whether a file gets encrypted values that it has not had before.

use super::loaded::mentions;
use super::lookups::Lookups;
use super::report::HoldReason;
use super::verified::Values;
use std::path::Path;
use villein_core::store::kv::Scope;
use villein_model::encryption::{EncryptedPrefixes, has_header, is_in_scope};
use villein_model::remedy::argument;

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

/// Whether a file with these lookups has got a decrypted value.
pub(super) fn has_secret(lookups: &Lookups, prefixes: &EncryptedPrefixes) -> bool {
    secrets(lookups, prefixes).next().is_some()
}

/// Whether it has, and its present contents have none of them. Only those tell about a file that an earlier release has written.
pub(super) fn is_first_secret(lookups: &Lookups, present: &[u8], prefixes: &EncryptedPrefixes) -> bool {
    let is_present = |value: &[u8]| mentions(present, value.trim_ascii());
    has_secret(lookups, prefixes) && !secrets(lookups, prefixes).any(is_present)
}

fn secrets<'a>(lookups: &'a Lookups, prefixes: &'a EncryptedPrefixes) -> impl Iterator<Item = &'a [u8]> {
    let entries = lookups.scopes.values().flatten().flatten().flat_map(|found| found.entries());
    entries.filter(|(key, _)| prefixes.of(key).is_some()).map(|(_, entry)| &*entry.value)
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

/// Why a file does not get its first secret. Narrowing its mode could lock its service out, so the operator must choose.
pub(crate) fn would_expose(path: &Path) -> String {
    let path = argument(path.as_os_str().as_encoded_bytes());
    format!(
        "would get an encrypted value, and every user can read it: set \"mode\": \"0600\" for the file, or run 'chmod o-r {path}'"
    )
}
