//! The two lists that a refusal can hold back, `files` and `duties`, and the form in which their entries are stored.
//!
//! Invariant: a stored entry has its keys by name, and only those that are set. So its bytes and its hash stay the same in a
//! release that has more keys.

use super::entry::file::FileRule;
use super::generation::{Entry, Generation};
use super::raw::{File, RawDuty, RawFile, Record, Slot};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use villein_core::text::Text;
use villein_core::wire::native;
use villein_model::render::template::Template;
use xxhash_rust::xxh64::xxh64;

/// Lists that take the place of those in the configuration files. `None` leaves a list as the files have it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Lists {
    pub files: Option<Vec<RawFile>>,
    pub duties: Option<Vec<RawDuty>>,
}

/// The entries of `files`, each with its template.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FileSet(pub Vec<FileDefinition>);

#[derive(Clone, Debug, PartialEq)]
pub struct FileDefinition {
    pub entry: RawFile,
    /// `None` if the entry has none, or if it has not been read.
    pub template: Option<Template>,
}

/// The two lists on disk, and whether each must not take effect.
#[derive(Debug)]
pub struct Verdict {
    pub files: FileSet,
    pub duties: Vec<RawDuty>,
    pub holds_files: bool,
    pub holds_duties: bool,
}

/// An entry of a list, as it is stored.
#[derive(Debug, Serialize, Deserialize)]
pub struct StoredEntry(BTreeMap<String, Value>);

/// A new variant goes at the end.
#[derive(Debug, Serialize, Deserialize)]
enum Value {
    Bytes(Vec<u8>),
    Flag(bool),
    Number(i64),
    List(Vec<Vec<u8>>),
    Pairs(Vec<(Vec<u8>, Vec<u8>)>),
}

impl Lists {
    /// Replaces the lists of these settings.
    pub fn apply(&self, file: &mut File) {
        if let Some(files) = &self.files {
            file.files.clone_from(files);
        }
        if let Some(duties) = &self.duties {
            file.duties.clone_from(duties);
        }
    }

    /// The form in which the driver gets them.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        native::append(&(self.files.as_deref().map(store), self.duties.as_deref().map(store)), &mut bytes);
        bytes
    }

    /// The lists of a [`PreflightRequest`](villein_model::io::preflight::PreflightRequest); none if the bytes are anything else.
    pub fn decode(bytes: &[u8]) -> Lists {
        let (files, duties): (Option<_>, Option<_>) = postcard::from_bytes(bytes).unwrap_or_default();
        Lists { files: files.and_then(load), duties: duties.and_then(load) }
    }
}

impl FileSet {
    pub fn new<'a>(files: impl Iterator<Item = (&'a FileRule, Option<Template>)>) -> FileSet {
        FileSet(
            files.map(|(rule, template)| FileDefinition { entry: rule.spec().clone(), template }).collect(),
        )
    }

    pub fn entries(&self) -> Vec<RawFile> {
        self.0.iter().map(|file| file.entry.clone()).collect()
    }

    /// The template of the file that is generated at this path.
    pub fn template(&self, path: &Path) -> Option<&Template> {
        self.0.iter().find(|file| file.entry.path.as_deref() == Some(path))?.template.as_ref()
    }

    /// Whether another set defines any file differently. A template that this one has yet to read is not compared.
    pub fn is_changed_by(&self, other: &FileSet) -> bool {
        let is_kept = |old: &FileDefinition| {
            let mut same_entry = other.0.iter().filter(|new| new.entry == old.entry);
            same_entry.any(|new| old.template.is_none() || new.template == old.template)
        };
        self.0.len() != other.0.len() || !self.0.iter().all(is_kept)
    }

    /// These rules with its templates.
    pub fn generation(&self, rules: &[FileRule]) -> Generation {
        let entries = rules
            .iter()
            .map(|rule| Entry { rule: rule.clone(), template: self.template(&rule.plan.path).cloned() });
        Generation { entries: entries.collect(), ..Generation::default() }
    }

    /// It is stored, so no release may change it.
    pub fn hash(&self) -> u64 {
        let texts: Vec<Option<&str>> =
            self.0.iter().map(|file| Some(&*file.template.as_ref()?.text)).collect();
        hash(&(store(&self.entries()), texts))
    }
}

/// It is stored, so no release may change it.
pub fn hash_duties(duties: &[RawDuty]) -> u64 {
    hash(&store(duties))
}

pub fn store<R: Record>(list: &[R]) -> Vec<StoredEntry> {
    let stored = |mut entry: R| {
        let values = entry.places().filter_map(|(setting, slot)| Some((setting.key.to_owned(), take(slot)?)));
        StoredEntry(values.collect())
    };
    list.iter().cloned().map(stored).collect()
}

/// `None` if an entry has a key that this release lacks, or a value of another type.
pub fn load<R: Record>(list: Vec<StoredEntry>) -> Option<Vec<R>> {
    let loaded = |StoredEntry(mut values)| {
        let mut entry = R::default();
        for (setting, slot) in entry.places() {
            if let Some(value) = values.remove(setting.key) {
                put(value, slot)?;
            }
        }
        values.is_empty().then_some(entry)
    };
    list.into_iter().map(loaded).collect()
}

fn hash(value: &impl Serialize) -> u64 {
    let mut bytes = Vec::new();
    native::append(value, &mut bytes);
    xxh64(&bytes, 0)
}

fn take(slot: Slot<'_>) -> Option<Value> {
    if !slot.is_set() {
        return None;
    }
    match slot {
        Slot::Text(text) => text.take().map(|text| Value::Bytes(text.into())),
        Slot::Path(path) => path.take().map(|path| Value::Bytes(path.into_os_string().into_encoded_bytes())),
        Slot::Flag(flag) | Slot::Switch(flag) => flag.map(Value::Flag),
        Slot::Number(number) | Slot::Positive(number) | Slot::Duration(number) => number.map(Value::Number),
        Slot::Texts(texts) => Some(Value::List(texts.drain(..).map(Vec::from).collect())),
        Slot::Tags(pairs) => {
            Some(Value::Pairs(pairs.drain(..).map(|(name, value)| (name.into(), value.into())).collect()))
        }
        _ => unreachable!("the entries of files and duties have no secrets and no entries"),
    }
}

/// `None` if the types differ.
fn put(value: Value, slot: Slot<'_>) -> Option<()> {
    match (value, slot) {
        (Value::Bytes(bytes), Slot::Text(place)) => *place = Some(bytes.into()),
        (Value::Bytes(bytes), Slot::Path(place)) => *place = Some(OsStr::from_bytes(&bytes).into()),
        (Value::Flag(flag), Slot::Flag(place) | Slot::Switch(place)) => *place = Some(flag),
        (Value::Number(number), Slot::Number(place) | Slot::Positive(place) | Slot::Duration(place)) => {
            *place = Some(number);
        }
        (Value::List(texts), Slot::Texts(place)) => *place = texts.into_iter().map(Text::from).collect(),
        (Value::Pairs(pairs), Slot::Tags(place)) => {
            *place = pairs.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
        }
        _ => return None,
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An entry in which every key is set.
    fn full<R: Record>() -> R {
        let mut entry = R::default();
        for (setting, slot) in entry.places() {
            let text = Text::from(setting.key);
            match slot {
                Slot::Text(place) => *place = Some(text),
                Slot::Path(place) => *place = Some(OsStr::from_bytes(b"/\xff").into()),
                Slot::Flag(place) | Slot::Switch(place) => *place = Some(false),
                Slot::Number(place) | Slot::Positive(place) | Slot::Duration(place) => *place = Some(-1),
                Slot::Texts(place) => place.push(text),
                Slot::Tags(place) => place.push((text, "value".into())),
                _ => panic!("{} cannot be stored", setting.key),
            }
        }
        entry
    }

    #[test]
    fn every_key_of_both_lists_survives() {
        let lists = Lists { files: Some(vec![full(), RawFile::default()]), duties: Some(vec![full()]) };
        assert_eq!(Lists::decode(&lists.encode()), lists);
        assert_eq!(Lists::decode(&[]), Lists::default());
    }

    #[test]
    fn entry_of_a_later_release_is_refused() {
        for (key, value) in [("colour", Value::Flag(true)), ("name", Value::Number(1))] {
            let entry = StoredEntry(BTreeMap::from([(key.to_owned(), value)]));
            assert_eq!(load::<RawDuty>(vec![entry]), None);
        }
    }

    #[test]
    fn hash_covers_only_the_keys_that_are_set() {
        let duty = RawDuty { name: Some("www".into()), ..RawDuty::default() };
        assert_eq!(hash_duties(&[duty]), xxh64(b"\x01\x01\x04name\x00\x03www", 0));
    }
}
