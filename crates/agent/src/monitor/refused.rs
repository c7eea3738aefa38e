//! The `files` and `duties` that were refused or taken back, kept in `SNAPSHOT.refused`.
//!
//! For each list, it has a hash of what the disk held, and a copy of what runs instead. While the disk still holds exactly that, a
//! start uses the copy. It has no other setting, so tokens and keys always come from the disk.
//!
//! Invariant: a copy equals the list that runs. Whatever applies a list from the disk removes its copy.

use crate::cx::Cx;
use crate::cx::state_file::StateFile;
use serde::{Deserialize, Serialize};
use villein_config::entry::file::FileRule;
use villein_config::generation::{Generation, Withdrawn};
use villein_config::lists::{self, FileDefinition, FileSet, Lists, StoredEntry};
use villein_config::raw::RawDuty;
use villein_core::wire::native;
use villein_model::io::FileContents;
use villein_model::render::template::Template;

/// First bytes of the file. [`Stored`] follows in postcard.
const MAGIC: &[u8] = b"villein refused 1\n";

#[derive(Debug, Default, PartialEq)]
pub(crate) struct Refused {
    files: Option<HeldFiles>,
    duties: Option<HeldDuties>,
    /// What the previous agent has left of its rollback, until the generated files start.
    unfinished: Vec<Withdrawn>,
}

#[derive(Debug, PartialEq)]
struct HeldFiles {
    refused: u64,
    running: FileSet,
    /// The files that a rollback has restored, as their paths are shown; empty if the change was never applied.
    restored: Vec<String>,
    withdrawals: Vec<Withdrawal>,
}

/// A file that the failed change has added, until the rollback has given it these previous contents.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Withdrawal {
    /// The place of its entry in the list that was taken back.
    entry: u64,
    contents: Option<FileContents>,
}

#[derive(Debug, PartialEq)]
struct HeldDuties {
    refused: u64,
    running: Vec<RawDuty>,
}

#[derive(Serialize, Deserialize)]
struct Stored {
    files: Option<StoredFiles>,
    duties: Option<(u64, Vec<StoredEntry>)>,
}

#[derive(Serialize, Deserialize)]
struct StoredFiles {
    refused: u64,
    entries: Vec<StoredEntry>,
    /// For each entry, the name and the text of its template.
    templates: Vec<Option<(String, String)>>,
    restored: Vec<String>,
    withdrawals: Vec<Withdrawal>,
}

impl Refused {
    /// Whether these are the entries and templates that were refused or taken back.
    pub(crate) fn has_files(&self, on_disk: &FileSet) -> bool {
        self.files.as_ref().is_some_and(|held| held.refused == on_disk.hash())
    }

    pub(crate) fn has_duties(&self, on_disk: &[RawDuty]) -> bool {
        self.duties.as_ref().is_some_and(|held| held.refused == lists::hash_duties(on_disk))
    }

    /// The files whose change was taken back.
    pub(crate) fn restored(&self) -> &[String] {
        self.files.as_ref().map_or(&[], |held| &held.restored)
    }

    /// The copy of `files`, with its templates.
    pub(crate) fn files(&self) -> Option<&FileSet> {
        self.files.as_ref().map(|held| &held.running)
    }

    /// The copies of those lists that the disk still holds as they were refused.
    pub(crate) fn copies(&self, files: &FileSet, duties: &[RawDuty]) -> Lists {
        Lists {
            files: self.files().filter(|_| self.has_files(files)).map(FileSet::entries),
            duties: self.duties.as_ref().filter(|_| self.has_duties(duties)).map(|held| held.running.clone()),
        }
    }

    /// A refusal of what was taken back before leaves the record of that rollback.
    pub(crate) fn refuse_files(&mut self, on_disk: &FileSet, running: FileSet, cx: &mut Cx<'_>) {
        let restored = if self.has_files(on_disk) { self.restored().to_vec() } else { Vec::new() };
        self.files = Some(HeldFiles { refused: on_disk.hash(), running, restored, withdrawals: Vec::new() });
        self.save(cx);
    }

    /// Records the switch from the `failed` entries and templates back to this generation.
    pub(crate) fn take_back_files(
        &mut self,
        failed: &FileSet,
        previous: &Generation,
        restored: Vec<String>,
        cx: &mut Cx<'_>,
    ) {
        let running =
            FileSet::new(previous.entries.iter().map(|entry| (&entry.rule, entry.template.clone())));
        let withdrawals = previous.withdrawn.iter().filter_map(|Withdrawn { rule, contents }| {
            let entry = failed.0.iter().position(|file| file.entry == *rule.spec())? as u64;
            Some(Withdrawal { entry, contents: contents.clone().map(FileContents) })
        });
        self.files =
            Some(HeldFiles { refused: failed.hash(), running, restored, withdrawals: withdrawals.collect() });
        self.save(cx);
    }

    /// Takes the entries on disk at a start, because the files that they have added may not have been withdrawn yet.
    pub(crate) fn find_unfinished(&mut self, on_disk: &[FileRule]) {
        let withdrawals = self.files.iter().flat_map(|held| &held.withdrawals);
        let found = withdrawals.filter_map(|Withdrawal { entry, contents }| {
            let rule = on_disk.get(usize::try_from(*entry).ok()?)?.clone();
            Some(Withdrawn { rule, contents: contents.clone().map(|contents| contents.0) })
        });
        self.unfinished = found.collect();
    }

    /// The generation with which the files start, if it is not the one on disk.
    pub(crate) fn take_generation(&mut self, rules: &[FileRule]) -> Option<Generation> {
        let withdrawn = std::mem::take(&mut self.unfinished);
        let held = self.files.as_ref()?;
        Some(Generation {
            withdrawn,
            is_rollback: !held.restored.is_empty(),
            ..held.running.generation(rules)
        })
    }

    pub(crate) fn has_withdrawals(&self) -> bool {
        self.files.as_ref().is_some_and(|held| !held.withdrawals.is_empty())
    }

    /// They are done, and a later start must not touch files that have no entry.
    pub(crate) fn forget_withdrawals(&mut self, cx: &mut Cx<'_>) {
        if let Some(held) = &mut self.files {
            held.withdrawals.clear();
        }
        self.save(cx);
    }

    pub(crate) fn refuse_duties(&mut self, on_disk: &[RawDuty], running: Vec<RawDuty>, cx: &mut Cx<'_>) {
        self.duties = Some(HeldDuties { refused: lists::hash_duties(on_disk), running });
        self.save(cx);
    }

    /// Forgets all lists but the `held` ones, because they come from the disk now.
    pub(crate) fn keep_only(&mut self, held: &Lists, cx: &mut Cx<'_>) {
        let files = self.files.take_if(|_| held.files.is_none());
        let duties = self.duties.take_if(|_| held.duties.is_none());
        if files.is_some() || duties.is_some() {
            self.save(cx);
        }
    }

    fn save(&self, cx: &mut Cx<'_>) {
        if self.files.is_none() && self.duties.is_none() {
            StateFile::Refused.remove(cx);
        } else {
            StateFile::Refused.write(self.encode(), cx);
        }
    }

    /// `None` if the file is damaged, or has keys of a later release.
    pub(crate) fn decode(file: &[u8]) -> Option<Refused> {
        let stored: Stored = postcard::from_bytes(file.strip_prefix(MAGIC)?).ok()?;
        let mut refused = Refused::default();
        if let Some(StoredFiles { refused: hash, entries, templates, restored, withdrawals }) = stored.files {
            if entries.len() != templates.len() {
                return None;
            }
            let files = lists::load(entries)?.into_iter().zip(templates).map(|(entry, template)| {
                FileDefinition { entry, template: template.map(|(name, text)| Template::new(&name, &text)) }
            });
            refused.files =
                Some(HeldFiles { refused: hash, running: FileSet(files.collect()), restored, withdrawals });
        }
        if let Some((hash, entries)) = stored.duties {
            refused.duties = Some(HeldDuties { refused: hash, running: lists::load(entries)? });
        }
        Some(refused)
    }

    fn encode(&self) -> Vec<u8> {
        let files = self.files.as_ref().map(|held| {
            let templates = held.running.0.iter().map(|file| file.template.clone());
            StoredFiles {
                refused: held.refused,
                entries: lists::store(&held.running.entries()),
                templates: templates.map(|template| template.map(|one| (one.name, one.text))).collect(),
                restored: held.restored.clone(),
                withdrawals: held.withdrawals.clone(),
            }
        });
        let duties = self.duties.as_ref().map(|held| (held.refused, lists::store(&held.running)));

        let mut file = MAGIC.to_vec();
        native::append(&Stored { files, duties }, &mut file);
        file
    }
}

/// Decodes a file and encodes it again, for the fuzzer. `None` if the file is damaged.
pub fn rewrite(file: &[u8]) -> Option<Vec<u8>> {
    Refused::decode(file).as_ref().map(Refused::encode)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use villein_config::raw::RawFile;

    fn files(text: &str) -> FileSet {
        let entry = RawFile { path: Some("/a".into()), ..RawFile::default() };
        let template = Some(Template::new("t", text));
        FileSet(vec![FileDefinition { entry, template }])
    }

    fn duties(name: &str) -> Vec<RawDuty> {
        vec![RawDuty { name: Some(name.into()), ..RawDuty::default() }]
    }

    fn record(text: &str, [files_hash, duties_hash]: [u64; 2]) -> Refused {
        Refused {
            files: Some(HeldFiles {
                refused: files_hash,
                running: files(text),
                restored: vec!["/a".to_owned()],
                withdrawals: vec![Withdrawal { entry: 1, contents: Some(FileContents(text.into())) }],
            }),
            duties: Some(HeldDuties { refused: duties_hash, running: duties(text) }),
            unfinished: Vec::new(),
        }
    }

    #[test]
    fn each_copy_is_used_only_while_the_disk_holds_what_was_refused() {
        let refused = record("good", [files("bad").hash(), lists::hash_duties(&duties("bad"))]);
        for (template, duty) in [("bad", "bad"), ("bad", "other"), ("bad ", "bad"), ("good", "good")] {
            let copies = refused.copies(&files(template), &duties(duty));
            assert_eq!(copies.files, (template == "bad").then(|| files("good").entries()));
            assert_eq!(copies.duties, (duty == "bad").then(|| duties("good")));
        }
    }

    #[test]
    fn format_is_stable() {
        let file = b"villein refused 1\n\x01\x07\x01\x01\x04path\x00\x02/a\x01\x01\x01t\x01x\x01\x02/a\
                     \x01\x01\x01\x01x\
                     \x01\x08\x01\x01\x04name\x00\x01x";
        assert_eq!(Refused::decode(file), Some(record("x", [7, 8])));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn damaged_file_is_refused_or_stable(text: String, hashes: [u64; 2], index: prop::sample::Index, byte: u8) {
            let refused = record(&text, hashes);
            let mut file = refused.encode();
            prop_assert_eq!(Refused::decode(&file), Some(refused));

            *index.get_mut(&mut file) = byte;
            let once = rewrite(&file);
            prop_assert_eq!(once.as_deref().and_then(rewrite), once);
        }
    }
}
