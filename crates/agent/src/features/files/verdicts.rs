//! What the agent has written to each file, and what its program has made of that, kept in `SNAPSHOT.file-verdicts`.
//!
//! A stopped program cannot judge a new file, so its earlier verdicts decide whether it gets one. They must outlast a reboot,
//! because the agent may then start before the program.
//!
//! Invariant: a template stops being a suspect only when its program runs it, or its entry is removed.

use super::mirror::record::Records;
use super::update::{ProcessView, Trust};
use crate::cx::Cx;
use crate::cx::file_stamps::FileKey;
use crate::cx::state_file::{Outcome, StateFile};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use villein_core::wire::native;
use villein_model::io::processes::ProcessId;
use villein_model::io::{FileContents, FileId};
use xxhash_rust::xxh64::xxh64;

/// Rejected templates that are remembered for each file. An operator tries a few, and may go back to one.
const REJECTED_TEMPLATES: usize = 8;

/// First bytes of the file. A list of hashes of paths, each with its [`Verdict`], follows in postcard. A second such
/// list with each [`History`] ends it, unless that would be empty.
const MAGIC: &[u8] = b"villein file-verdicts 1\n";

#[derive(Debug, Default)]
pub(super) struct Verdicts {
    is_read: bool,
    files: BTreeMap<FileKey, Verdict>,
    histories: BTreeMap<FileKey, History>,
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
    /// The [keys](Origin::key) of suspects, the latest last.
    rejected: Vec<u64>,
}

/// What is known about a file from earlier updates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct History {
    /// The mark of the contents that the agent has put into it last. Until that is stored, the file's backup vouches for them.
    pub(super) written: Option<u64>,
    /// Whether those have an encrypted value.
    pub(super) has_secret: bool,
    pub(super) sighting: Option<Sighting>,
}

/// Hashes of a program whose processes the agent has seen, and of the boot in which it last has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Sighting {
    pub(super) program: u64,
    pub(super) boot: u64,
    pub(super) view: ProcessView,
    /// The master that `reload` has reached last, if that has always had an effect.
    pub(super) reached: Option<ProcessId>,
}

impl Origin {
    /// What is blamed for a rejection: a new template with any values, or else just this combination.
    fn key(self, accepted: Option<Origin>) -> u64 {
        let is_new_template =
            self.template != 0 && accepted.is_none_or(|accepted| accepted.template != self.template);
        if is_new_template {
            self.template
        } else {
            xxh64(&self.values.to_le_bytes(), self.entry ^ self.template)
        }
    }
}

impl Verdicts {
    /// Begins to read the file, once.
    pub(super) fn begin(&mut self, mirrors: &Records, cx: &mut Cx<'_>) {
        if self.is_read {
            self.forget_removed(mirrors, cx);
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
        mirrors: &Records,
        cx: &mut Cx<'_>,
    ) {
        if let Some(Outcome::Read(stored)) = StateFile::FileVerdicts.on_file(id, result, cx) {
            (self.files, self.histories) = stored.and_then(decode).unwrap_or_default();
            self.is_read = true;
            self.forget_removed(mirrors, cx);
        }
        self.save(cx);
    }

    pub(super) fn trust(&self, path: &Path, origin: Origin) -> Trust {
        match self.files.get(&FileKey::of(path)) {
            Some(verdict) if verdict.accepted == Some(origin) => Trust::Accepted,
            Some(verdict) if verdict.rejected.contains(&origin.key(verdict.accepted)) => Trust::Suspect,
            _ => Trust::Untried,
        }
    }

    pub(super) fn accept(&mut self, path: &Path, origin: Origin) {
        let verdict = self.files.entry(FileKey::of(path)).or_default();
        let keys = [origin.template, origin.key(verdict.accepted)];
        self.is_behind |= verdict.rejected.extract_if(.., |key| keys.contains(key)).count() > 0;
        self.is_behind |= verdict.accepted.replace(origin) != Some(origin);
    }

    /// The program has rejected contents of this origin, or has ended while it should load them.
    pub(super) fn suspect(&mut self, path: &Path, origin: Origin) {
        let Verdict { accepted, rejected } = self.files.entry(FileKey::of(path)).or_default();
        let key = origin.key(*accepted);
        if rejected.contains(&key) {
            return;
        }

        rejected.push(key);
        rejected.drain(..rejected.len().saturating_sub(REJECTED_TEMPLATES));
        self.is_behind = true;
    }

    /// Forgets a file that the agent has removed.
    pub(super) fn forget(&mut self, path: &Path) {
        self.is_behind |= self.files.remove(&FileKey::of(path)).is_some();
        self.is_behind |= self.histories.remove(&FileKey::of(path)).is_some();
    }

    pub(super) fn history(&self, path: &Path) -> History {
        self.histories.get(&FileKey::of(path)).copied().unwrap_or_default()
    }

    pub(super) fn set_history(&mut self, path: &Path, history: History) {
        if history != self.history(path) {
            self.histories.insert(FileKey::of(path), history);
            self.is_behind = true;
        }
    }

    pub(super) fn set_written(&mut self, path: &Path, mark: u64) {
        self.set_history(path, History { written: Some(mark), ..self.history(path) });
    }

    /// Writes the file, one version at a time: many changes share a few writes.
    pub(super) fn save(&mut self, cx: &mut Cx<'_>) {
        if !self.is_behind || StateFile::FileVerdicts.is_busy(cx) {
            return;
        }
        self.is_behind = false;
        StateFile::FileVerdicts.write(encode(&self.files, &self.histories), cx);
    }

    fn forget_removed(&mut self, mirrors: &Records, cx: &mut Cx<'_>) {
        if mirrors.is_loading() {
            return;
        }
        let rules = &cx.settings.dynamic.files;
        let mut configured: BTreeSet<FileKey> =
            rules.iter().map(|rule| FileKey::of(&rule.plan.path)).collect();
        configured.extend(rules.iter().flat_map(|rule| mirrors.files(rule)));
        self.is_behind |= self.files.extract_if(.., |file, _| !configured.contains(file)).count() > 0;

        // The entry may come back after somebody has edited its file, and only the mark shows that.
        for (_, history) in self.histories.iter_mut().filter(|(file, _)| !configured.contains(file)) {
            let kept = History { written: history.written, ..History::default() };
            self.is_behind |= std::mem::replace(history, kept) != kept;
        }
        self.histories.retain(|_, history| *history != History::default());
        self.save(cx);
    }
}

fn decode(file: &[u8]) -> Option<(BTreeMap<FileKey, Verdict>, BTreeMap<FileKey, History>)> {
    let (verdicts, rest) = postcard::take_from_bytes(file.strip_prefix(MAGIC)?).ok()?;
    let histories = if rest.is_empty() { Vec::new() } else { postcard::from_bytes(rest).ok()? };
    Some((by_key(verdicts), by_key(histories)))
}

fn by_key<T>(list: Vec<(u64, T)>) -> BTreeMap<FileKey, T> {
    list.into_iter().map(|(file, value)| (FileKey(file), value)).collect()
}

fn encode(verdicts: &BTreeMap<FileKey, Verdict>, histories: &BTreeMap<FileKey, History>) -> Vec<u8> {
    let mut file = MAGIC.to_vec();
    native::append(&as_list(verdicts), &mut file);
    if !histories.is_empty() {
        native::append(&as_list(histories), &mut file);
    }
    file
}

fn as_list<T>(map: &BTreeMap<FileKey, T>) -> Vec<(u64, &T)> {
    map.iter().map(|(file, value)| (file.0, value)).collect()
}

/// Decodes a file and encodes it again, for the fuzzer. `None` if the file is damaged.
pub fn rewrite(file: &[u8]) -> Option<Vec<u8>> {
    decode(file).map(|(verdicts, histories)| encode(&verdicts, &histories))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    #[test]
    fn suspects_are_bounded_and_end_one_by_one() {
        let (mut verdicts, path) = (Verdicts::default(), Path::new("/lb.cfg"));
        let origin = |template| Origin { entry: 1, template, values: 0 };
        let last = REJECTED_TEMPLATES as u64 + 1;
        (1..=last).chain([last]).for_each(|template| verdicts.suspect(path, origin(template)));
        verdicts.accept(path, origin(2));
        verdicts.accept(path, origin(3));
        let trust = [1, 2, 3, 4, last].map(|template| verdicts.trust(path, origin(template)));
        assert_eq!(trust, [Trust::Untried, Trust::Untried, Trust::Accepted, Trust::Suspect, Trust::Suspect]);
        assert_eq!(verdicts.trust(Path::new("/other.cfg"), origin(4)), Trust::Untried);
    }

    #[test]
    fn rejected_value_does_not_condemn_its_template() {
        let (mut verdicts, path) = (Verdicts::default(), Path::new("/lb.cfg"));
        let origin = |values| Origin { entry: 1, template: 2, values };
        verdicts.accept(path, origin(3));
        verdicts.suspect(path, origin(4));
        let trust = [3, 4, 5].map(|values| verdicts.trust(path, origin(values)));
        assert_eq!(trust, [Trust::Accepted, Trust::Suspect, Trust::Untried]);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn damaged_file_is_refused_or_stable(hashes: [u64; 3], index: prop::sample::Index, byte: u8) {
            let [entry, template, values] = hashes;
            let verdict = Verdict { accepted: Some(Origin { entry, template, values }), rejected: hashes.to_vec() };
            let files = BTreeMap::from([(FileKey(entry), verdict)]);
            let reached = Some(ProcessId { pid: byte.into(), start: entry });
            let sighting = Some(Sighting { program: template, boot: values, view: ProcessView::Own, reached });
            let histories = BTreeMap::from([(FileKey(entry), History { written: Some(values), has_secret: true, sighting })]);
            let mut file = encode(&files, &histories);
            prop_assert_eq!(decode(&file), Some((files, histories)));

            *index.get_mut(&mut file) = byte;
            let once = rewrite(&file);
            prop_assert_eq!(once.as_deref().and_then(rewrite), once);
        }
    }
}
