//! What generated files get of a result of the store that may have encrypted values.
//!
//! A value that does not verify is replaced with the last one that did, and a new key in a tree is skipped. Otherwise the files
//! are held. Invariant: what is stored for a restart has no decrypted value, and no value that was never accepted.

use super::report::HoldReason;
use crate::limits::UNVERIFIED_KEYS;
use std::collections::BTreeMap;
use std::sync::Arc;
use villein_core::store::kv::{Entry, Found, Item, Scope};
use villein_core::text::Text;
use villein_model::encryption::{EncryptedPrefixes, Fault, KeyFault, has_header, is_in_scope};

/// The plain values of a scope, or why its files are held.
pub(super) type Values = Result<Arc<Found>, HoldReason>;

#[derive(Debug)]
pub(super) struct Verified {
    /// The entries in their stored form. One without an accepted value is empty, so that its files stay held.
    pub(super) stored: Arc<Found>,
    pub(super) values: Values,
    /// The values that are accepted, even if others hold the files.
    pub(super) plain: Arc<Found>,
    pub(super) faults: Vec<KeyFault>,
}

impl Verified {
    /// `earlier` is [`Verified::stored`] of the result before.
    pub(super) fn new(
        scope: &Scope,
        found: &Arc<Found>,
        earlier: Option<&Found>,
        prefixes: &EncryptedPrefixes,
    ) -> Verified {
        // A host that lacks even the setting must not copy ciphertext to a file.
        let is_stray = |key: &Text, entry: &Entry| {
            matches!(scope, Scope::Key(_)) && has_header(&entry.value) && prefixes.of(key).is_none()
        };
        if found.entries().all(|(key, entry)| {
            is_in_scope(key, scope) && prefixes.of(key).is_none() && !is_stray(key, entry)
        }) {
            return Verified {
                stored: found.clone(),
                values: Ok(found.clone()),
                plain: found.clone(),
                faults: Vec::new(),
            };
        }

        let decrypt = |key: &Text, entry: &Entry| {
            if is_stray(key, entry) { Err(Fault::NoKey) } else { prefixes.decrypt(key, &entry.value) }
        };
        let entries = found.entries().filter(|(key, _)| is_in_scope(key, scope));
        let entries: Vec<_> = entries.map(|(key, entry)| (key, entry, decrypt(key, entry))).collect();
        let known: BTreeMap<&Text, &Entry> = earlier.into_iter().flat_map(Found::entries).collect();
        // If nothing verifies at the first read, the host's key is more likely wrong than all values.
        let may_skip = matches!(scope, Scope::Tree(_))
            && (earlier.is_some()
                || entries.iter().any(|(_, entry, plain)| has_header(&entry.value) && plain.is_ok()));

        let (mut stored, mut plain, mut faults, mut is_held) = (Vec::new(), Vec::new(), Vec::new(), false);
        for (key, entry, result) in entries {
            let last = known.get(key).copied();
            if let Err(fault) = &result {
                note(&mut faults, key, fault);
            }
            let accepted = match result {
                Ok(value) => Some((entry, value)),
                Err(fault) if last.is_none() && may_skip && fault != Fault::NoKey => continue,
                Err(_) => last.and_then(|last| Some((last, decrypt(key, last).ok()?))),
            };

            if let Some((entry, value)) = accepted {
                stored.push(Item::Key(key.clone(), entry.clone()));
                plain.push(Item::Key(key.clone(), Entry { value, ..entry.clone() }));
            } else {
                // The last value verifies again when a missing key file is back.
                stored.push(Item::Key(
                    key.clone(),
                    last.filter(|last| has_header(&last.value)).cloned().unwrap_or_default(),
                ));
                is_held = true;
            }
        }

        let with = |items| Arc::new(Found { items, ..**found });
        let plain = with(plain);
        Verified {
            stored: with(stored),
            values: if is_held { Err(HoldReason::Unverified) } else { Ok(plain.clone()) },
            plain,
            faults,
        }
    }
}

/// A missing key file is one fault, however many keys it affects.
fn note(faults: &mut Vec<KeyFault>, key: &Text, fault: &Fault) {
    let is_repeated = *fault == Fault::NoKey && faults.iter().any(|known| known.fault == Fault::NoKey);
    if faults.len() < UNVERIFIED_KEYS && !is_repeated {
        faults.push(KeyFault { key: key.clone(), fault: fault.clone() });
    }
}
