//! Lists the merged settings for `villein config`, each with the file or flag that has set it.
//!
//! This knows only the sources; `ops/config.rs` corrects the list by the state of a running agent. Invariant: the values come
//! from the same merge as the agent's, and pass through `leaves`, which hides secrets.

pub mod differences;
pub mod leaves;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use self::leaves::leaves;
use super::decoder::{Decoded, decode};
use super::lint::effect::unmet_needs;
use super::merge::same_names;
use super::raw::{File, Record, Setting, all_settings, find_setting};
use super::values;
use serde_json::Value;
use villein_core::text::Text;
use villein_model::io::ConfigFile;
use villein_model::tags::is_reserved;
use villein_rpc::config::{ConfigValue, Configuration};

/// What these files configure without an agent. `Err` is the message for the operator.
pub fn list_files(files: &[ConfigFile]) -> Result<Configuration, String> {
    Listing::new(files, &File::default()).map(Listing::into_reply)
}

/// Values of settings, by whether they are in effect.
#[derive(Clone, Debug, Default)]
pub struct Listing {
    pub settings: Vec<Row>,
    pub ignored: Vec<Row>,
    pub pending: Vec<Row>,
}

impl Listing {
    /// `Err` is the message for the operator.
    pub fn new(files: &[ConfigFile], flags: &File) -> Result<Listing, String> {
        let mut attribution = Attribution::default();
        let mut layers = Vec::new();
        for ConfigFile { path, bytes } in files {
            let decoded = decode(bytes).map_err(|why| why.in_file(path))?;
            // Merging a file alone removes its values that override nothing, such as an empty string.
            let layer = File::merged([decoded.file.clone()], &File::default());
            attribution.add(layer, |key| Source::File { path: path.clone(), line: line_of(&decoded, key) });
            layers.push(decoded.file);
        }
        attribution.add(File::merged([], flags), |key| {
            Source::Flag(find_setting(setting_of(key)).and_then(Setting::flag).map_or("", |(name, _)| name))
        });

        let mut merged = File::merged(layers, flags);
        let rows = leaves(&mut merged).into_iter().map(|(key, value)| {
            Row::new(&key, value, attribution.sources.remove(&key).unwrap_or(Source::Default))
        });
        let mut listing = Listing { settings: rows.collect(), ..Listing::default() };
        listing.interpret(&merged);
        Ok(listing)
    }

    /// Applies the rules by which an agent departs from what is written.
    fn interpret(&mut self, merged: &File) {
        self.ignore(|row| row.tag().is_some_and(|name| is_reserved(&name)), "this tag is reserved");
        if merged.role.is_some() {
            self.ignore(|row| row.key == "tags[role]", "the setting role overrides it");
        }

        for (key, _) in values::raised_durations(merged) {
            if let Some(row) = self.settings.iter_mut().find(|row| row.key == key) {
                row.value = leaves::duration(values::LEAST);
                row.note = "raised to the minimum".into();
            }
        }

        let unmet: BTreeMap<String, String> =
            unmet_needs(merged).into_iter().map(|found| (found.key, found.reason)).collect();
        for row in &mut self.settings {
            // The need of a list or a map applies to each of its elements.
            let whole = row.key.rsplit_once('[').map_or("", |(whole, _)| whole);
            if let Some(reason) = unmet.get(&row.key).or_else(|| unmet.get(whole)) {
                row.note.clone_from(reason);
            }
        }
    }

    /// Removes these rows from the settings in effect, and returns them.
    pub fn take(&mut self, is_taken: impl Fn(&Row) -> bool) -> Vec<Row> {
        self.settings.extract_if(.., |row| is_taken(row)).collect()
    }

    /// Moves these rows to the ignored ones, for this reason.
    pub fn ignore(&mut self, is_ignored: impl Fn(&Row) -> bool, note: &str) {
        let rows = self.take(is_ignored);
        self.ignored.extend(rows.into_iter().map(|row| row.noted(note)));
    }

    /// Adds a value in effect, unless its key has one.
    pub fn fill(&mut self, key: &str, value: Value, source: Source) {
        if !self.settings.iter().any(|row| row.key == key) {
            self.settings.push(Row::new(key, value, source));
        }
    }

    /// Sorts each list as the manual's table is sorted.
    pub fn into_reply(self) -> Configuration {
        let order = all_settings().into_iter().enumerate();
        let order: BTreeMap<&str, usize> = order.map(|(at, setting)| (setting.key, at)).collect();
        let [settings, ignored, pending] = [self.settings, self.ignored, self.pending].map(|mut rows| {
            rows.sort_by_cached_key(|row| order.get(row.setting()).copied());
            rows.into_iter().map(Row::into_record).collect()
        });
        Configuration { settings, ignored, pending, reload_failed: false }
    }
}

/// One value. The fields are those of [`ConfigValue`].
#[derive(Clone, Debug)]
pub struct Row {
    pub key: String,
    pub value: Value,
    pub source: Source,
    pub note: String,
}

impl Row {
    pub fn new(key: &str, value: Value, source: Source) -> Row {
        Row { key: key.to_owned(), value, source, note: String::new() }
    }

    #[must_use]
    pub fn noted(self, note: &str) -> Row {
        Row { note: note.to_owned(), ..self }
    }

    /// The top-level setting that the value belongs to.
    pub fn setting(&self) -> &str {
        setting_of(&self.key)
    }

    /// The name of the host's tag that it sets, if any.
    pub fn tag(&self) -> Option<Text> {
        match &*self.key {
            "role" => Some("role".into()),
            key => Some(key.strip_prefix("tags[")?.strip_suffix(']')?.into()),
        }
    }

    fn into_record(self) -> ConfigValue {
        let (kind, source, line) = match self.source {
            Source::File { path, line } => ("file", path, line),
            Source::Flag(name) => ("flag", format!("-{name}"), None),
            Source::Environment(what) => ("environment", what.to_owned(), None),
            Source::State(what) => ("state", what.to_owned(), None),
            Source::Default => ("default", "default".to_owned(), None),
        };
        ConfigValue {
            key: self.key.into(),
            value: self.value.to_string().into(),
            kind: kind.into(),
            source: source.into(),
            line: line.unwrap_or(0) as u64,
            note: self.note.into(),
        }
    }
}

/// Where a value comes from.
#[derive(Clone, Debug)]
pub enum Source {
    File {
        path: String,
        line: Option<usize>,
    },
    Flag(&'static str),
    /// The machine, or a variable of the agent's process.
    Environment(&'static str),
    /// Something that the agent remembers, such as the effect of a command.
    State(&'static str),
    Default,
}

/// Finds the last source of each key of the merged settings.
#[derive(Default)]
struct Attribution {
    sources: BTreeMap<String, Source>,
    /// The lengths of the merged lists so far, by which the indexes of the next source are shifted.
    lengths: BTreeMap<&'static str, usize>,
    voters: Vec<Text>,
}

impl Attribution {
    fn add(&mut self, mut layer: File, source_of: impl Fn(&str) -> Source) {
        // The merge counts a repeated list of voters once.
        if same_names(&self.voters, &layer.lease_voters) {
            layer.lease_voters.clear();
        }
        self.voters.extend_from_slice(&layer.lease_voters);

        for (key, _) in leaves(&mut layer) {
            let source = source_of(&key);
            let merged_key = self.shifted(&key).unwrap_or(key);
            self.sources.insert(merged_key, source);
        }

        for (setting, slot) in layer.places() {
            if let Some(length) = slot.list_len() {
                *self.lengths.entry(setting.key).or_default() += length;
            }
        }
    }

    /// The key that an element of a list has after the merge.
    fn shifted(&self, key: &str) -> Option<String> {
        let (list, rest) = key.split_once('[')?;
        let (index, field) = rest.split_once(']')?;
        let index = self.lengths.get(list)? + index.parse::<usize>().ok()?;
        Some(format!("{list}[{index}]{field}"))
    }
}

fn setting_of(key: &str) -> &str {
    key.split_once('[').map_or(key, |(setting, _)| setting)
}

/// The line of a value, or else of the nearest list or object around it.
fn line_of(decoded: &Decoded, mut key: &str) -> Option<usize> {
    while !decoded.has(key) {
        key = &key[..key.rfind(['.', '['])?];
    }
    decoded.line(key)
}
