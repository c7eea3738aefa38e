//! Which keys of a prefix become files, and under which names.
//!
//! Invariant: each name is one component of a path, and no other entry writes its file.

use crate::limits::MIRRORED_FILES;
use std::collections::BTreeMap;
use std::sync::Arc;
use villein_config::entry::file::FileRule;
use villein_core::store::kv::{Found, Item};
use villein_model::encryption::{EncryptedPrefixes, has_header};
use villein_model::render::mirrored::file_name;

/// The result of one read of a prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::features::files) struct Tree {
    /// Every key, whether its value can be decrypted or not.
    pub(in crate::features::files) all: Arc<Found>,
    /// The keys that have a plain value.
    pub(in crate::features::files) plain: Arc<Found>,
}

#[derive(Debug, Default)]
pub(in crate::features::files) struct Keys {
    /// By the names of their files, each as a read of that key alone finds it. `None` if it cannot be decrypted.
    pub(in crate::features::files) values: BTreeMap<String, Option<Arc<Found>>>,
    /// The keys that get no file, each with a sentence that says why.
    pub(in crate::features::files) left_out: BTreeMap<String, String>,
}

impl Keys {
    /// `rules` are all entries of the host. The keys for which `has_file` holds keep their place if there are too many.
    pub(in crate::features::files) fn new(
        tree: &Tree,
        mirror: &FileRule,
        (rules, prefixes): (&[FileRule], &EncryptedPrefixes),
        has_file: impl Fn(&str) -> bool,
    ) -> Keys {
        let prefix = mirror.prefix().expect("the entry is a mirror");
        let plain: BTreeMap<_, _> = tree.plain.entries().collect();
        let mut keys = Keys::default();

        for (key, stored) in tree.all.entries() {
            // Consul's UI stores an empty key for each directory.
            let is_folder = key.ends_with(b"/") && plain.get(key).unwrap_or(&stored).value.is_empty();
            let Some(rest) = key.strip_prefix(prefix.as_bytes()).filter(|_| !is_folder) else { continue };
            let name = match file_name(rest) {
                Ok(name) if is_taken(mirror, name, rules) => Err("another entry of 'files' writes that path"),
                name => name,
            };
            let name = match name {
                Ok(name) => name,
                Err(why) => {
                    keys.leave_out(&key.to_string(), why);
                    continue;
                }
            };

            // A host that lacks even the setting must not copy ciphertext to a file.
            let mut entry = plain.get(key).copied();
            if entry.take_if(|entry| has_header(&entry.value) && prefixes.of(key).is_none()).is_some() {
                keys.leave_out(
                    &key.to_string(),
                    "it is encrypted, and not in this host's encrypted_prefixes",
                );
            }
            let item = entry.map(|entry| Item::Key(key.clone(), entry.clone()));
            let found = item.map(|item| Arc::new(Found { items: vec![item], ..Found::default() }));
            keys.values.insert(name.to_owned(), found);
        }

        let excess = keys.values.len().saturating_sub(MIRRORED_FILES);
        let newcomers = keys.values.keys().rev().filter(|name| !has_file(name));
        for name in newcomers.take(excess).cloned().collect::<Vec<_>>() {
            keys.values.remove(&name);
            keys.leave_out(
                &format!("{prefix}{name}"),
                &format!("an entry mirrors at most {MIRRORED_FILES} keys"),
            );
        }
        keys
    }

    fn leave_out(&mut self, key: &str, why: &str) {
        self.left_out.insert(key.to_owned(), not_written(key, why));
    }
}

/// Whether the file with this name in a mirrored directory has an entry of its own.
pub(super) fn is_taken(mirror: &FileRule, name: &str, rules: &[FileRule]) -> bool {
    let path = mirror.plan.path.join(name);
    rules.iter().any(|rule| rule.plan.path == path)
}

pub(in crate::features::files) fn not_written(key: &str, why: &str) -> String {
    format!("the key '{key}' is not written: {why}")
}
