//! A complete set of entries with their templates. The agent runs one generation at a time, and a rollback switches back to a whole one.

use super::entry::file::FileRule;
use std::path::Path;
use villein_model::render::template::Template;

#[derive(Clone, Debug, Default)]
pub struct Generation {
    pub entries: Vec<Entry>,
    /// What a generation that is taken back has added.
    pub withdrawn: Vec<Withdrawn>,
    /// Whether it replaces a generation that has failed, so that no update may fall back on the present files.
    pub is_rollback: bool,
}

#[derive(Clone, Debug)]
pub struct Entry {
    pub rule: FileRule,
    /// `None` if it needs none, or if that is still to be read from the disk.
    pub template: Option<Template>,
}

/// A file without an entry. One update gives it its previous contents, together with the other files of its program.
#[derive(Clone, Debug)]
pub struct Withdrawn {
    pub rule: FileRule,
    /// `None` if there was no file.
    pub contents: Option<Vec<u8>>,
}

impl Generation {
    /// These entries, with their templates as they will be found on the disk.
    pub fn unread(rules: &[FileRule]) -> Generation {
        let entries = rules.iter().map(|rule| Entry { rule: rule.clone(), template: None });
        Generation { entries: entries.collect(), ..Generation::default() }
    }

    pub fn rules(&self) -> Vec<FileRule> {
        self.entries.iter().map(|entry| entry.rule.clone()).collect()
    }

    pub fn entry(&self, path: &Path) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.rule.plan.path == path)
    }
}

impl PartialEq for Withdrawn {
    fn eq(&self, other: &Withdrawn) -> bool {
        self.rule.is_same(&other.rule) && self.contents == other.contents
    }
}
