//! Maps a key of the merged settings back to its file and line, and finds entries that several files define.
//!
//! Invariant: a list element is reported with its index in its own file.

use std::collections::BTreeMap;

use super::decoder::{Decoded, Problem};
use super::entry::Entry;
use super::merge::same_names;
use super::raw::{File, Record, Slot};
use crate::lint::Flaw;

/// Sources of settings in their order, each with its path.
#[derive(Debug, Default)]
pub struct Origins {
    files: Vec<(String, Decoded)>,
    flags: File,
}

impl Origins {
    /// Takes files, and the flags that override them.
    pub fn new(files: Vec<(String, Decoded)>, flags: &File) -> Origins {
        Origins { files, flags: flags.clone() }
    }

    /// All settings together.
    pub fn merged(&self) -> File {
        File::merged(self.files.iter().map(|(_, decoded)| decoded.file.clone()), &self.flags)
    }

    /// Gives a problem of the merged settings the key and the line that it has in its file. Also returns the index of
    /// that file; `None` if no file has caused it.
    pub fn place(&self, problem: Problem) -> (Option<usize>, Problem) {
        let has_key = |(_, decoded): &(String, Decoded)| decoded.line(&problem.key).is_some();
        let has_element = |(_, decoded): &(String, Decoded)| decoded.has(&problem.key);
        let (at, key) = self.element(&problem.key).unwrap_or_else(|| {
            let at =
                self.files.iter().rposition(has_element).or_else(|| self.files.iter().rposition(has_key));
            (at.filter(|_| !self.is_flag(&problem.key)), problem.key.clone())
        });
        (at, Problem { line: at.and_then(|at| self.files[at].1.line(&key)), key, ..problem })
    }

    /// A problem of the merged settings as a line for the operator.
    pub fn told(&self, problem: Problem) -> String {
        let (at, problem) = self.place(problem);
        problem.in_file(at.map_or("command line", |at| &self.files[at].0))
    }

    /// Entries whose path or name is also defined in an earlier file. They prevent the start.
    pub fn copies(&self) -> Vec<Problem> {
        let files = self.duplicates(|file| &file.files);
        let (checks, duties) = (self.duplicates(|file| &file.checks), self.duplicates(|file| &file.duties));
        [files, checks, duties, self.duplicates(|file| &file.services), self.duplicates(|file| &file.jobs)]
            .concat()
    }

    fn duplicates<E: Entry>(&self, list: fn(&File) -> &Vec<E>) -> Vec<Problem> {
        let (mut found, mut first) = (Vec::new(), BTreeMap::new());
        let key = |index: usize| format!("{}[{index}].{}", E::LIST, E::ID);
        let entries = self.files.iter().enumerate().flat_map(|(at, (_, decoded))| {
            list(&decoded.file).iter().enumerate().map(move |(index, entry)| (at, index, entry.id()))
        });
        for (merged, (at, index, id)) in entries.enumerate() {
            let Some(id) = id else { continue };
            let (earlier, index) = *first.entry(id.clone()).or_insert((at, index));
            if earlier != at {
                let reason = format!("'{id}' is also defined in {}", self.shown(earlier, &key(index)));
                let remedy =
                    "delete one entry; if one file is a backup, rename it so that it does not end in .json";
                found.push(Flaw::new(reason, remedy).at(&key(merged)));
            }
        }
        found
    }

    /// Warning about files with different lists of voters, which are combined.
    pub fn other_voters(&self) -> Option<Problem> {
        let lists = self.files.iter().map(|(_, decoded)| &decoded.file.lease_voters).enumerate();
        let mut lists = lists.filter(|(_, voters)| !voters.is_empty());
        let (_, last) = lists.next_back()?;
        let (at, _) = lists.find(|(_, voters)| !same_names(voters, last))?;
        let reason =
            format!("differs from the list in {}, so the two are combined", self.shown(at, "lease_voters"));
        Some(Flaw::new(reason, "list all voters in one file").at("lease_voters"))
    }

    fn shown(&self, at: usize, key: &str) -> String {
        let (path, decoded) = &self.files[at];
        decoded.line(key).map_or_else(|| path.clone(), |line| format!("{path}:{line}"))
    }

    /// Finds the file that has an element such as `duties[3].name`, and its key in that file.
    fn element(&self, key: &str) -> Option<(Option<usize>, String)> {
        let (list, rest) = key.split_once('[')?;
        let (index, part) = rest.split_once(']')?;
        let mut index: usize = index.parse().ok()?;
        let mut files = self.files.iter().map(|(_, decoded)| length(decoded, list)).enumerate();
        let at = loop {
            match files.next() {
                Some((at, count)) if index < count? => break Some(at),
                Some((_, count)) => index -= count?,
                None => break None,
            }
        };
        Some((at, format!("{list}[{index}]{part}")))
    }

    fn is_flag(&self, key: &str) -> bool {
        self.flags.clone().places().any(|(setting, slot)| match slot {
            Slot::Text(Some(_)) | Slot::Path(Some(_)) | Slot::Duration(Some(_)) => setting.key == key,
            Slot::Tags(tags) => tags.iter().any(|(tag, _)| format!("tags[{tag}]") == key),
            _ => false,
        })
    }
}

/// Number of elements in the list with this key; `None` if it is no list.
fn length(decoded: &Decoded, list: &str) -> Option<usize> {
    let mut file = decoded.file.clone();
    let (_, slot) = file.places().find(|(setting, _)| setting.key == list)?;
    slot.list_len()
}
