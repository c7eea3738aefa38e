//! What programs have made of their files' templates, kept in `SNAPSHOT.file-verdicts`.
//!
//! A stopped program cannot judge a new file, so its earlier verdicts decide whether the file stays. They must outlast a reboot,
//! because the agent may then start before the program.
//!
//! Invariant: only a program that runs a template, or the removal of the entry, ends its rejection.

use crate::cx::Cx;
use crate::cx::file_stamps::FileKey;
use crate::cx::state_file::{Outcome, StateFile};
use crate::io::{FileContents, FileId};
use crate::limits::REJECTED_TEMPLATES;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use villein_core::wire::native;

/// First bytes of the file. A list of hashes of paths, each with its [`Verdict`], follows in postcard.
const MAGIC: &[u8] = b"villein file-verdicts 1\n";

#[derive(Debug, Default)]
pub(super) struct Verdicts {
    is_read: bool,
    files: BTreeMap<FileKey, Verdict>,
    /// Whether they have changed since they were last handed to the disk.
    is_behind: bool,
}

/// Hashes of all that a file is made from, apart from the cluster's members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Origin {
    pub(super) entry: u64,
    pub(super) template: u64,
    pub(super) values: u64,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Verdict {
    /// The origin of the contents that a rollback restores.
    accepted: Option<Origin>,
    /// Hashes of templates, the latest last.
    rejected: Vec<u64>,
}

impl Verdicts {
    /// Begins to read the file, once.
    pub(super) fn begin(&mut self, cx: &mut Cx<'_>) {
        if self.is_read {
            self.forget_removed(cx);
        } else if !StateFile::FileVerdicts.is_busy(cx) {
            self.is_read = !StateFile::FileVerdicts.open(true, cx);
        }
    }

    pub(super) fn is_read(&self) -> bool {
        self.is_read
    }

    /// Handles the end of an operation, if it is one of this part.
    pub(super) fn on_file(
        &mut self,
        id: FileId,
        result: &Result<Option<FileContents>, &str>,
        cx: &mut Cx<'_>,
    ) {
        if let Some(Outcome::Read(stored)) = StateFile::FileVerdicts.on_file(id, result, cx) {
            self.files = stored.and_then(decode).unwrap_or_default();
            self.is_read = true;
            self.forget_removed(cx);
        }
        self.save(cx);
    }

    pub(super) fn accepted(&self, path: &Path) -> Option<Origin> {
        self.files.get(&FileKey::of(path))?.accepted
    }

    pub(super) fn accept(&mut self, path: &Path, origin: Origin) {
        let verdict = self.files.entry(FileKey::of(path)).or_default();
        self.is_behind |= verdict.accepted.replace(origin) != Some(origin);
    }

    /// The hashes of the templates that this file's program has rejected.
    pub(super) fn rejected(&self, path: &Path) -> &[u64] {
        self.files.get(&FileKey::of(path)).map_or(&[], |verdict| &verdict.rejected)
    }

    pub(super) fn reject(&mut self, path: &Path, template: u64) {
        let rejected = &mut self.files.entry(FileKey::of(path)).or_default().rejected;
        if rejected.contains(&template) {
            return;
        }

        rejected.push(template);
        rejected.drain(..rejected.len().saturating_sub(REJECTED_TEMPLATES));
        self.is_behind = true;
    }

    /// Ends the rejection of a template that the program runs now.
    pub(super) fn clear_rejection(&mut self, path: &Path, template: u64) {
        if let Some(verdict) = self.files.get_mut(&FileKey::of(path)) {
            self.is_behind |= verdict.rejected.contains(&template);
            verdict.rejected.retain(|other| *other != template);
        }
    }

    /// Writes the file, one version at a time: many changes share a few writes.
    pub(super) fn save(&mut self, cx: &mut Cx<'_>) {
        if !self.is_behind || StateFile::FileVerdicts.is_busy(cx) {
            return;
        }
        self.is_behind = false;
        StateFile::FileVerdicts.write(encode(&self.files), cx);
    }

    fn forget_removed(&mut self, cx: &mut Cx<'_>) {
        let rules = cx.settings.dynamic.files.iter();
        let configured: BTreeSet<FileKey> = rules.map(|rule| FileKey::of(&rule.plan.path)).collect();
        self.is_behind |= self.files.extract_if(.., |file, _| !configured.contains(file)).count() > 0;
        self.save(cx);
    }
}

fn decode(file: &[u8]) -> Option<BTreeMap<FileKey, Verdict>> {
    let saved: Vec<(u64, Verdict)> = postcard::from_bytes(file.strip_prefix(MAGIC)?).ok()?;
    Some(saved.into_iter().map(|(file, verdict)| (FileKey(file), verdict)).collect())
}

fn encode(files: &BTreeMap<FileKey, Verdict>) -> Vec<u8> {
    let saved: Vec<(u64, &Verdict)> = files.iter().map(|(file, verdict)| (file.0, verdict)).collect();
    let mut file = MAGIC.to_vec();
    native::append(&saved, &mut file);
    file
}

/// Decodes a file and encodes it again, for the fuzzer. `None` if the file is damaged.
pub fn rewrite(file: &[u8]) -> Option<Vec<u8>> {
    decode(file).as_ref().map(encode)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    #[test]
    fn rejections_are_bounded_and_end_one_by_one() {
        let (mut verdicts, path) = (Verdicts::default(), Path::new("/lb.cfg"));
        let last = REJECTED_TEMPLATES as u64;
        (0..=last).chain([last]).for_each(|template| verdicts.reject(path, template));
        verdicts.clear_rejection(path, 1);
        assert_eq!(verdicts.rejected(path), (2..=last).collect::<Vec<_>>());
        assert_eq!(verdicts.rejected(Path::new("/other.cfg")), [0; 0]);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn damaged_file_is_refused_or_stable(hashes: [u64; 3], index: prop::sample::Index, byte: u8) {
            let [entry, template, values] = hashes;
            let verdict = Verdict { accepted: Some(Origin { entry, template, values }), rejected: hashes.to_vec() };
            let files = BTreeMap::from([(FileKey(entry), verdict)]);
            let mut file = encode(&files);
            prop_assert_eq!(decode(&file), Some(files));

            *index.get_mut(&mut file) = byte;
            let once = rewrite(&file);
            prop_assert_eq!(once.as_deref().and_then(rewrite), once);
        }
    }
}
