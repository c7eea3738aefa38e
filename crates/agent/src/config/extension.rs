//! Values of the keys that were added after release 0.3.0.
//!
//! [`File`], the entry types, [`Sources`] and [`Config`] are frozen, so these values travel beside them. Everything here
//! is driven by the rows of [`NewKeys`] and [`NewEntryKeys`]. Invariant: while no new key is set, messages, fingerprints
//! and recordings are the same as without an extension.

pub use super::table::added::{NewEntryKeys, NewKeys};

use super::decode::Decoded;
use super::decode::decode;
use super::lint::suspicious::lint_source;
use super::merge::{changed_static_keys, merge_slots};
use super::origin::Origins;
use super::settings::Merged;
use super::table::{Record, SETTINGS, Setting, Slot};
use super::{Config, File, HostFacts, RecordedConfig, Sources};
use crate::io::ConfigFile;
use std::collections::BTreeMap;

/// What one source, or all sources merged, set beyond a [`File`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Extension {
    /// Top-level keys.
    pub keys: NewKeys,
    /// Keys of entries, by list and index. Entries without a new key are absent.
    entries: Vec<((String, usize), NewEntryKeys)>,
}

/// The counterpart of [`Sources`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SourcesExtension {
    /// From the command line.
    pub flags: NewKeys,
    /// From all sources, as they were at the start.
    pub merged: Extension,
    /// Fingerprint of the machine's ID, or 0 if it has none. Without this, the agent takes any snapshot for its own.
    pub machine_id: Option<u64>,
}

/// All top-level settings, released and new, in the order in which they are listed.
pub fn all_settings() -> Vec<&'static Setting> {
    let rows = || SETTINGS.iter().chain(NewKeys::KEYS);
    let mut all: Vec<&Setting> = rows().collect();
    all.sort_by_cached_key(|setting| rows().position(|first| first.group == setting.group));
    all
}

/// The top-level setting with this key, released or new.
pub fn find_setting(key: &str) -> Option<&'static Setting> {
    SETTINGS.iter().chain(NewKeys::KEYS).find(|setting| setting.key == key)
}

/// The new keys that a file sets.
pub fn of_file(decoded: &Decoded) -> &Extension {
    &decoded.extension
}

/// Decodes files in their order, and then applies the flags. `Err` is the message for the operator.
pub fn merge(files: &[ConfigFile], flags: &File, new_flags: &NewKeys) -> Result<(Merged, Extension), String> {
    let (mut decoded, mut warnings) = (Vec::new(), Vec::new());
    for ConfigFile { path, bytes } in files {
        let read = decode(bytes).map_err(|why| why.in_file(path))?;
        warnings.extend(read.mistakes.iter().chain(&read.warnings).map(|warning| warning.in_file(path)));
        decoded.push((path.clone(), read));
    }
    warnings.extend(lint_source(flags).iter().map(|warning| warning.in_file("command line")));
    let extension = Extension::merged(decoded.iter().map(|(_, decoded)| decoded), new_flags);
    let origins = Origins::new(decoded, flags);
    match origins.copies().into_iter().next() {
        Some(copy) => Err(origins.told(copy)),
        None => Ok((Merged { file: origins.merged(), warnings }, extension)),
    }
}

impl Extension {
    /// Merges these files, and then these flags, by the rules of [`File::merged`].
    pub fn merged<'a>(files: impl IntoIterator<Item = &'a Decoded>, flags: &NewKeys) -> Extension {
        let (mut merged, mut lengths) = (Extension::default(), BTreeMap::<&str, usize>::new());
        for decoded in files {
            let Extension { mut keys, entries } = decoded.extension.clone();
            merge_slots(&mut merged.keys, &mut keys, false);
            // Lists are concatenated, so the entries of earlier files shift the indices.
            for ((list, index), keys) in entries {
                let index = index + lengths.get(&*list).unwrap_or(&0);
                merged.entries.push(((list, index), keys));
            }
            for (setting, slot) in decoded.file.clone().slots() {
                *lengths.entry(setting.key).or_default() += slot.list_len().unwrap_or(0);
            }
        }
        merge_slots(&mut merged.keys, &mut flags.clone(), true);
        merged
    }

    /// Runs the checks in the rows of the top-level keys. `Err` is the message for the operator.
    pub fn check(&self) -> Result<(), String> {
        self.keys.refusals().next().map_or(Ok(()), |(_, reason)| Err(reason))
    }

    /// Makes the configuration that goes with these merged values, as [`Config::of`] does.
    pub fn config(&self, sources: Sources, facts: HostFacts) -> Result<Config, String> {
        Config::extended(sources, self, facts)
    }

    /// The new keys of one entry.
    pub(super) fn entry(&self, list: &str, index: usize) -> NewEntryKeys {
        let found = self.entries.iter().find(|(at, _)| at.0 == list && at.1 == index);
        found.map(|(_, keys)| keys.clone()).unwrap_or_default()
    }

    pub(super) fn set_entry(&mut self, list: &str, index: usize, keys: NewEntryKeys) {
        self.entries.retain(|(at, _)| at.0 != list || at.1 != index);
        if keys != NewEntryKeys::default() {
            self.entries.push(((list.to_owned(), index), keys));
        }
    }

    /// Visits a copy of each value that is set, with its full key such as `services[2].weight`.
    pub fn visit(&self, mut visit: impl FnMut(&str, Slot<'_>)) {
        let Extension { mut keys, entries } = self.clone();
        for (setting, slot) in keys.places().filter(|(_, slot)| slot.is_set()) {
            visit(setting.key, slot);
        }
        for ((list, index), mut keys) in entries {
            for (key, slot) in keys.places_in(&list).filter(|(_, slot)| slot.is_set()) {
                visit(&format!("{list}[{index}].{key}"), slot);
            }
        }
    }

    /// Has `put` store a value under a key that [`visit`](Extension::visit) names. Returns whether that succeeded.
    pub(super) fn store(&mut self, key: &str, put: impl FnOnce(Slot<'_>) -> bool) -> bool {
        let Some((list, (index, key))) =
            key.split_once('[').and_then(|(list, rest)| Some((list, rest.split_once("].")?)))
        else {
            return self
                .keys
                .places()
                .find(|(setting, _)| setting.key == key)
                .is_some_and(|(_, slot)| put(slot));
        };
        let Ok(index) = index.parse() else { return false };
        let mut keys = self.entry(list, index);
        let is_stored =
            keys.places_in(list).find(|(known, _)| *known == key).is_some_and(|(_, slot)| put(slot));
        self.set_entry(list, index, keys);
        is_stored
    }

    /// Keys whose values differ in `other` and take effect only after a restart.
    pub(super) fn changed_static_keys(&self, other: &Extension) -> Vec<&'static str> {
        changed_static_keys(&self.keys, &other.keys)
    }

    /// Warning for a program that uses only the released interface, and so gets the defaults of these keys.
    pub(super) fn unsupported_warning(&self) -> Option<String> {
        let mut keys = Vec::new();
        self.visit(|key, _| keys.push(key.to_owned()));
        (!keys.is_empty()).then(|| {
            format!("this program does not support these settings, and ignores them: {}", keys.join(", "))
        })
    }
}

impl SourcesExtension {
    /// Records a configuration with these values, as [`RecordedConfig::new`] does.
    pub fn record(&self, sources: &Sources, facts: HostFacts) -> RecordedConfig {
        let flags = Extension { keys: self.flags.clone(), ..Extension::default() };
        RecordedConfig::new(sources, facts).extended(&flags, &self.merged).with_machine_id(self.machine_id)
    }
}

impl NewEntryKeys {
    /// The keys that the entries of this list have, without the name of the list, each with the place of its value.
    pub(super) fn places_in(&mut self, list: &str) -> impl Iterator<Item = (&'static str, Slot<'_>)> {
        self.places().filter_map(move |(setting, slot)| {
            Some((setting.key.strip_prefix(list)?.strip_prefix('.')?, slot))
        })
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::config::Settings;
    use crate::config::diagnostic::key_errors;
    use crate::config::reload::Reloader;
    use crate::config::settings;
    use crate::cx::testing;
    use villein_core::member::Tags;

    /// The check in the row of `example_limit`, a key that exists only in unit tests.
    pub(crate) fn check_limit(keys: &NewKeys) -> Result<(), String> {
        if keys.example_limit > Some(9) { Err("too high".to_owned()) } else { Ok(()) }
    }

    const PLAIN: &str = r#"{"lease_voters": ["n"], "duties": [{"name": "a", "run": "true"}]}"#;
    const NEW: &str = r#"{"example_limit": 3, "example": {"names": ["x"]}, "duties": [{"name": "b", "run": "true", "example": 7}]}"#;

    fn files(texts: &[&str]) -> Vec<ConfigFile> {
        texts
            .iter()
            .map(|text| ConfigFile { path: "f.json".to_owned(), bytes: text.as_bytes().into() })
            .collect()
    }

    fn read(texts: &[&str], flags: NewKeys) -> (Sources, SourcesExtension) {
        let (released, merged) = merge(&files(texts), &File::default(), &flags).expect("the files are valid");
        (
            Sources { merged: released.file, ..Sources::default() },
            SourcesExtension { flags, merged, machine_id: None },
        )
    }

    fn facts() -> HostFacts {
        HostFacts::new(([127, 0, 0, 1], 7946).into(), testing::config().machine)
    }

    #[test]
    fn new_keys_merge_like_released_ones() {
        let mut flags = NewKeys { example_limit: Some(4), ..NewKeys::default() };
        flags.example_names.push("y".into());
        let merged = read(&[PLAIN, NEW], flags).1.merged;
        assert_eq!(merged.keys.example_limit, Some(4));
        assert_eq!(merged.keys.example_names, ["x".into(), "y".into()] as [villein_core::text::Text; 2]);
        assert_eq!([0, 1].map(|index| merged.entry("duties", index).duty_example), [None, Some(7)]);
    }

    #[test]
    fn a_new_key_of_one_list_is_unknown_in_another() {
        let error = decode(br#"{"checks": [{"example": 1}]}"#).expect_err("only duties have it");
        assert_eq!(error.problems[0].key, "checks[0].example");
    }

    #[test]
    fn the_check_of_a_row_applies_to_start_validate_and_reload() {
        let text = r#"{"example_limit": 10}"#;
        let (sources, extension) = read(&[text], NewKeys::default());
        assert_eq!(key_errors(&sources.merged, &extension.merged)[0].key, "example_limit");
        assert_eq!(extension.merged.config(sources, facts()).err().as_deref(), Some("too high"));
        let mut reloader = Reloader::new(Sources::default(), Some(SourcesExtension::default()));
        let plan = reloader.plan(&files(&[text]), &Settings::new(testing::config()), &Tags::new());
        assert_eq!(plan.err().as_deref(), Some("too high"));
    }

    #[test]
    fn a_reload_applies_new_keys_unless_the_agent_was_made_through_the_released_interface() {
        let current = Settings::new(testing::config());
        let plan = |extension| {
            let plan = Reloader::new(Sources::default(), extension).plan(
                &files(&[PLAIN, NEW]),
                &current,
                &Tags::new(),
            );
            plan.expect("the files are valid")
        };
        let (extended, released) = (plan(Some(SourcesExtension::default())), plan(None));
        assert_eq!(extended.dynamic.duties[0], released.dynamic.duties[0]);
        assert_ne!(extended.dynamic.duties[1].fingerprint, released.dynamic.duties[1].fingerprint);
        assert_eq!(
            extended.warnings,
            ["restart the agent to apply these settings: lease_voters, example.names"]
        );
        assert!(
            released.warnings[0].ends_with("ignores them: example_limit, example.names, duties[1].example")
        );
        assert_eq!(
            settings::merge(&files(&[PLAIN]), &File::default()).map(|merged| merged.warnings),
            Ok(vec![])
        );
    }

    #[test]
    fn a_recording_holds_only_the_new_keys_that_are_set() {
        let bytes =
            |recorded: RecordedConfig| postcard::to_extend(&recorded, Vec::new()).expect("it can be encoded");
        let (sources, extension) = read(&[PLAIN], NewKeys::default());
        assert_eq!(bytes(extension.record(&sources, facts())), bytes(RecordedConfig::new(&sources, facts())));

        let (sources, extension) =
            read(&[PLAIN, NEW], NewKeys { example_limit: Some(4), ..NewKeys::default() });
        let (config, restored) =
            extension.record(&sources, facts()).into_parts().expect("all keys are known");
        assert_eq!((config.sources, restored), (sources, extension));
    }

    #[test]
    fn new_keys_are_unique_and_listed_in_their_group() {
        let all = all_settings();
        for (at, setting) in all.iter().enumerate() {
            let flag = |setting: &Setting| setting.flag().map(|(name, _)| name);
            let clashes = |other: &&Setting| {
                other.key == setting.key || flag(other).is_some() && flag(other) == flag(setting)
            };
            assert!(!all[..at].iter().any(clashes), "{}", setting.key);
        }
        let at = all.iter().position(|setting| setting.key == "example_limit").expect("it is listed");
        assert_eq!(all[at - 1].group, "Options");
    }
}
