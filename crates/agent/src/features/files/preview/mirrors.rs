//! The part of a preview that concerns mirrored directories. Their files are previewed as entries with `key` are, before all
//! templates, and their effects become those of the one entry.
//!
//! Invariant: a directory that is mirrored already gets no file from a preview, because templates could list that meanwhile.

use super::{Fate, FileEffect, Previews};
use crate::features::files::Files;
use crate::features::files::lookups::Lack;
use crate::features::files::mirror::Audience;
use crate::features::files::mirror::keys::{Keys, Tree, not_written};
use crate::features::files::mirror::listings::{self, Names};
use std::sync::Arc;
use villein_config::entry::file::FileRule;
use villein_config::generation::Entry;
use villein_core::store::kv::Found;
use villein_model::text::escape;

/// Keys that are named in the warnings of one directory.
const WARNINGS_NAMED: usize = 5;

/// What an entry's directory would hold.
#[derive(Debug)]
pub(super) struct Directory {
    names: Result<Vec<String>, Lack>,
    /// Whether those are the names of the entry that runs.
    is_running: bool,
    warnings: Vec<String>,
}

/// A file of such a directory.
#[derive(Debug)]
pub(super) struct Part {
    /// The place of the directory's entry.
    entry: usize,
    name: String,
    pub(super) value: Arc<Found>,
}

impl Previews {
    /// Takes the keys that the preview of a mirror has found, and queues its files. Their checks need the directory.
    pub(super) fn expand(&mut self, at: usize, effect: &FileEffect, has_directory: bool, files: &Files) {
        let rule = self.entries[at].rule.clone();
        let running = files.groups.files().find(|file| file.rule.plan.path == rule.plan.path);
        let running =
            running.filter(|file| file.rule.source == rule.source).and_then(|file| file.mirror.as_ref());
        let running = running.and_then(|mirror| mirror.names(Audience::SameProgram).ok());

        let keys = effect.keys.as_ref().map_or_default(|found| {
            let rules: Vec<FileRule> =
                self.entries[..self.count].iter().map(|entry| entry.rule.clone()).collect();
            let tree = Tree { all: found.clone(), plain: found.clone() };
            Keys::new(&tree, &rule, (&rules, &self.cluster.prefixes), |_| false)
        });
        let values: Vec<_> =
            keys.values.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
        let is_running = running.is_some();
        let names = match (running, &effect.fate) {
            (Some(names), _) => Ok(names),
            (None, Fate::Held(reason)) => Err(Lack::Lasting(*reason)),
            (None, _) => Ok(values.iter().map(|(name, _)| name.clone()).collect()),
        };
        self.directories
            .insert(at, Directory { names, is_running, warnings: keys.left_out.into_values().collect() });

        if !has_directory || !effect.is_redefined {
            return;
        }
        for (name, value) in values.into_iter().rev() {
            let place = self.entries.len();
            self.entries.push(Entry { rule: rule.mirrored_file(&name), template: None });
            self.parts.insert(place, Part { entry: at, name, value });
            self.waiting.push_front(place);
            if is_running {
                self.tried.insert(place);
            }
        }
    }

    /// Takes the effect of the entry at this place, if that is a mirrored file.
    pub(super) fn on_part_previewed(&mut self, at: usize, effect: &FileEffect) {
        let Some(Part { entry, name, .. }) = self.parts.get(&at) else { return };
        let why = match (&effect.fate, &effect.check) {
            (_, Some(Err(why))) => format!("check: {why}"),
            (Fate::Failed(why), _) => why.clone(),
            _ => return,
        };

        let directory = self.directories.get_mut(entry).expect("a directory precedes its files");
        let prefix = self.entries[*entry].rule.prefix().expect("the entry is a mirror");
        directory.warnings.push(not_written(&format!("{prefix}{name}"), &why));
        if let (Ok(names), false) = (&mut directory.names, directory.is_running) {
            names.retain(|other| other != name);
        }
    }

    /// The names that templates would get.
    pub(super) fn names(&self, files: &Files) -> Names {
        let mut all = listings::Directories::new();
        // A rollback previews only the entries that differ.
        if self.cluster.proposal.is_none() {
            let running = files.groups.files().filter_map(|file| file.mirror.as_ref());
            all.extend(running.map(|mirror| mirror.listing(Audience::SameProgram)));
        }
        for (at, directory) in &self.directories {
            all.insert(self.entries[*at].rule.plan.path.clone(), directory.names.clone());
        }
        listings::names(&all)
    }

    /// Replaces the effects of mirrored files with one for their directory, whose lines are their names.
    pub(super) fn fold_parts(&mut self) {
        let of_parts = self.effects.split_off(&self.count);
        for (at, Directory { names, is_running, warnings }) in std::mem::take(&mut self.directories) {
            let Some(effect) = self.effects.get_mut(&at) else { continue };
            if let (Fate::Contents(lines), Ok(names)) = (&mut effect.fate, names) {
                *lines = names.iter().flat_map(|name| name.bytes().chain(*b"\n")).collect();
                if is_running {
                    effect.old = Some(lines.clone());
                }
            }

            // One bad value harms no other file, but a check that refuses all is itself wrong.
            let own = of_parts.iter().filter(|(place, _)| self.parts[*place].entry == at);
            let checks: Vec<_> = own.filter_map(|(_, part)| part.check.as_ref()).collect();
            effect.check = checks.iter().find(|check| check.is_ok()).or(checks.first()).copied().cloned();

            let has_check = self.entries[at].rule.plan.check.is_some();
            if has_check && !self.may_create && effect.creates().is_some() {
                effect
                    .warnings
                    .push("its check could not be run, because the directory does not exist yet".to_owned());
            }

            let named = warnings.iter().take(WARNINGS_NAMED);
            effect.warnings.extend(named.map(|why| escape::line(why.as_bytes()).into_owned()));
            if warnings.len() > WARNINGS_NAMED {
                effect
                    .warnings
                    .push(format!("{} more keys are not written", warnings.len() - WARNINGS_NAMED));
            }
        }
    }
}
