//! An entry with `prefix`: which files its directory should have, and which of them templates may list.
//!
//! Each file is a [`GeneratedFile`] of one key, and takes part in the [updates](super::update) of the entry's group only when it
//! needs to. The keys come from a watch at any replica, which may lag. So a key that the watch lacks is only missing.
//!
//! Invariant: a file is removed only if the agent has written it, a read with a quorum has found other keys but not its own, and
//! no template [lists](listings) it any more.

pub(super) mod keys;
pub(super) mod listings;
pub mod record;
mod rounds;

pub(super) use self::rounds::{Audience, Order};

use self::keys::{Keys, Tree, is_taken};
use super::file::GeneratedFile;
use super::report::HoldReason;
use super::update::Standing;
use crate::cx::Cx;
use crate::cx::effect::Effect;
use crate::cx::request::{KvAsk, KvClient};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use villein_config::entry::file::FileRule;
use villein_core::note::Level;
use villein_core::store::kv::Outcome;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::io::Clock;
use villein_model::render::mirrored::file_name;
use villein_model::text::escape;

/// Pause before the quorum is asked again about a missing key, after it has failed or still had the key.
const CONFIRMATION_PAUSE: Duration = Duration::from_secs(5);

/// Keys that the log names when one change leaves them out. `status` counts them all.
const LEFT_OUT_LOGGED: usize = 5;

#[derive(Debug)]
pub(super) struct Mirror {
    rule: FileRule,
    prefix: Text,
    files: BTreeMap<String, MirroredFile>,
    /// The last result of the watch; `None` until there is one.
    tree: Option<Result<Tree, HoldReason>>,
    /// Whether that has no key which could be a file.
    is_empty: bool,
    left_out: BTreeMap<String, String>,
    knowledge: Knowledge,
    confirmation: Confirmation,
    /// Whether anything has changed since the last update was planned.
    has_news: bool,
    /// The last file that a look has read. The next one goes on from there.
    looked_at: String,
    /// When this agent has last changed the directory.
    written: Option<Clock>,
}

/// How much is known about the files in the directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Knowledge {
    /// No update has begun, so the stored list has not been consulted.
    Unopened,
    /// Neither that list nor the store has said which files there should be. An empty list would take all sites away.
    Lacking,
    /// An update reads all of them.
    Reading,
    Complete,
}

/// The read with a quorum that must precede a removal.
#[derive(Debug)]
enum Confirmation {
    Idle,
    Due(Instant),
    /// It says nothing about keys that have gone missing since it began.
    Asked(BTreeSet<String>),
}

#[derive(Debug)]
struct MirroredFile {
    file: GeneratedFile,
    key: Key,
    standing: Standing,
    /// Whether the agent has written what it holds, or has found its key's value there.
    is_own: bool,
    has_backup: bool,
    /// Whether its value has changed since it was last in an update.
    has_news: bool,
    /// When and why `check` has refused that value.
    refusal: Option<(Instant, String)>,
    task: rounds::Task,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Key {
    Readable,
    /// It cannot be decrypted, or the store has not answered yet.
    Unreadable,
    Missing,
    /// A quorum has confirmed that, but a file of another program may still list it.
    Gone,
    Removable,
}

impl Mirror {
    /// `None` for an entry without `prefix`.
    pub(super) fn of(rule: &FileRule) -> Option<Box<Mirror>> {
        Some(Box::new(Mirror {
            prefix: rule.prefix()?.clone(),
            rule: rule.clone(),
            files: BTreeMap::new(),
            tree: None,
            is_empty: false,
            left_out: BTreeMap::new(),
            knowledge: Knowledge::Unopened,
            confirmation: Confirmation::Idle,
            has_news: true,
            looked_at: String::new(),
            written: None,
        }))
    }

    /// Takes up another generation with the same entry. The operator may have repaired anything, so all files are made again.
    pub(super) fn restart(&mut self, cx: &mut Cx<'_>) {
        for one in self.files.values_mut() {
            one.has_news = true;
            one.refusal = None;
        }
        self.has_news = true;
        self.reconcile(cx);
    }

    pub(super) fn files(&self) -> impl Iterator<Item = &GeneratedFile> {
        self.files.values().map(|one| &one.file)
    }

    pub(super) fn file_mut(&mut self, path: &Path) -> Option<&mut GeneratedFile> {
        Some(&mut self.find(path)?.file)
    }

    pub(super) fn has(&self, path: &Path) -> bool {
        self.name_of(path).is_some_and(|name| self.files.contains_key(name))
    }

    /// Takes the present result of the watch. Returns whether it is new.
    fn follow(&mut self, tree: Option<Result<Tree, HoldReason>>, cx: &mut Cx<'_>) -> bool {
        if tree.is_none() || tree == self.tree {
            return false;
        }
        self.tree = tree;
        self.has_news = true;
        self.reconcile(cx);
        true
    }

    /// Gives each file the state of its key, and each key a file.
    fn reconcile(&mut self, cx: &mut Cx<'_>) {
        let settings = &cx.settings.dynamic;
        self.files.retain(|name, _| !is_taken(&self.rule, name, &settings.files));
        let Some(Ok(tree)) = &self.tree else { return };
        let host = (&settings.files[..], &*settings.encrypted_prefixes);
        let Keys { values, left_out } =
            Keys::new(tree, &self.rule, host, |name| self.files.contains_key(name));

        let new = left_out.iter().filter(|(key, _)| !self.left_out.contains_key(*key));
        for (_, why) in new.take(LEFT_OUT_LOGGED) {
            let text = format!("directory {}: {}", self.rule.shown_path(), escape::line(why.as_bytes()));
            cx.log(Level::Warn, "agent", &text);
        }
        self.left_out = left_out;
        self.is_empty = values.is_empty();

        for (_, one) in self.files.iter_mut().filter(|(name, _)| !values.contains_key(*name)) {
            if self.is_empty || !one.key.is_gone() {
                one.key = Key::Missing;
            }
        }
        for (name, value) in values {
            let one = self.files.entry(name).or_insert_with_key(|name| MirroredFile::new(&self.rule, name));
            one.key = if value.is_some() { Key::Readable } else { Key::Unreadable };
            let lookups = one.file.lookups.as_mut().expect("a file with a key looks it up");
            if value.is_some() && lookups.update(|_| value.clone().map(Ok)).is_some() {
                one.has_news = true;
                one.refusal = None;
            }
        }
        if !matches!(self.confirmation, Confirmation::Asked(_)) {
            self.plan_confirmation(cx.clock.now);
        }
    }

    fn missing(&self) -> impl Iterator<Item = &String> {
        let missing = self.files.iter().filter(|(_, one)| one.key == Key::Missing && !self.is_empty);
        missing.map(|(name, _)| name)
    }

    fn plan_confirmation(&mut self, at: Instant) {
        let has_missing = self.missing().next().is_some();
        self.confirmation = if has_missing { Confirmation::Due(at) } else { Confirmation::Idle };
    }

    /// Asks the quorum about the missing keys if that is due. Returns when it is due next.
    fn confirm(&mut self, cx: &mut Cx<'_>) -> Option<Instant> {
        let Confirmation::Due(due) = self.confirmation else { return None };
        if cx.clock.now < due {
            return Some(due);
        }
        self.confirmation = Confirmation::Asked(self.missing().cloned().collect());
        let ask = KvAsk::of_names(self.prefix.clone());
        cx.emit(Effect::AskStore(KvClient::Mirror(self.rule.plan.path.clone()), Some(ask)));
        None
    }

    /// Takes the quorum's list of keys.
    fn on_confirmed(&mut self, outcome: &Outcome, now: Instant) {
        let Confirmation::Asked(asked) = &self.confirmation else { return };
        let keys = outcome.iter().flat_map(|found| found.entries());
        let names = keys.filter_map(|(key, _)| file_name(key.strip_prefix(self.prefix.as_bytes())?).ok());
        let names: BTreeSet<&str> = names.collect();

        // An empty prefix is more likely a mistake, or a store that was lost, than the end of all sites.
        let mut is_decided = !names.is_empty() && !self.is_empty;
        if is_decided {
            for (name, one) in self.files.iter_mut().filter(|(name, _)| asked.contains(*name)) {
                if names.contains(name.as_str()) {
                    is_decided = false;
                } else if one.key == Key::Missing {
                    one.key = Key::Gone;
                }
            }
        }
        self.plan_confirmation(if is_decided { now } else { now + CONFIRMATION_PAUSE });
    }

    /// Frees the files of gone keys that no other program's file lists. Returns whether there are any.
    fn release(&mut self, is_listed: impl Fn(&Path) -> bool) -> bool {
        let mut has_any = false;
        for one in self.files.values_mut() {
            if one.key == Key::Gone && !is_listed(&one.file.rule.plan.path) {
                one.key = Key::Removable;
                has_any = true;
            }
        }
        self.has_news |= has_any;
        has_any
    }

    fn find(&mut self, path: &Path) -> Option<&mut MirroredFile> {
        let name = self.name_of(path)?;
        self.files.get_mut(name)
    }

    fn name_of<'a>(&self, path: &'a Path) -> Option<&'a str> {
        path.file_name().filter(|_| path.parent() == Some(&self.rule.plan.path))?.to_str()
    }
}

impl MirroredFile {
    fn new(mirror: &FileRule, name: &str) -> MirroredFile {
        MirroredFile {
            file: GeneratedFile::new(mirror.mirrored_file(name), Arc::default()),
            key: Key::Unreadable,
            standing: Standing::Unknown,
            is_own: false,
            has_backup: false,
            has_news: true,
            refusal: None,
            task: rounds::Task::Verify,
        }
    }
}

impl Key {
    fn is_gone(self) -> bool {
        matches!(self, Key::Gone | Key::Removable)
    }
}
