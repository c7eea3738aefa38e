//! Which files of a mirrored directory take part in an update, and what becomes of its results.
//!
//! Invariant: an update reads only the files that need it, so a drain does not wait for hundreds of certificates.

use super::keys::not_written;
use super::record::Records;
use super::{Key, Knowledge, Mirror, MirroredFile};
use crate::cx::Cx;
use crate::features::files::file::MirrorSummary;
use crate::features::files::lookups::Lack;
use crate::features::files::update::{Change, FileOutcome, Part, Purpose, Standing, Target};
use std::collections::BTreeSet;
use std::ops::Bound;
use std::path::Path;
use villein_core::note::Level;
use villein_core::time::{Duration, Instant};
use villein_model::text::escape;

/// Files that one look reads, to find those that somebody has deleted or edited. It takes milliseconds.
const FILES_PER_LOOK: usize = 32;

/// Time after which a look checks a refused value again. The check may have failed for a passing reason.
const REFUSAL_PAUSE: Duration = Duration::from_mins(1);

/// Why a file is in the running update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Task {
    /// It is only read, and made again if it is missing.
    Verify,
    Make,
    Remove,
}

/// What the update does with a file that it has read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::features::files) enum Order {
    Keep,
    Make,
    Remove,
}

/// The templates that ask for the names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::features::files) enum Audience {
    /// Their files are restored together with the mirrored ones, so they may list one that no reload has confirmed.
    SameProgram,
    OtherProgram,
}

impl Mirror {
    /// Chooses the files of an update: those that precede the group's other files, and those that are to be removed after them.
    /// With `reads_all`, it reads every file.
    pub(in crate::features::files) fn plan(
        &mut self,
        purpose: Purpose,
        reads_all: bool,
        records: &Records,
        cx: &mut Cx<'_>,
    ) -> (Vec<Target>, Vec<Target>) {
        self.open(records, cx);
        self.has_news = false;
        let looked = if purpose == Purpose::Look { self.next_look() } else { BTreeSet::new() };

        let (mut first, mut last) = (Vec::new(), Vec::new());
        for (name, one) in &mut self.files {
            let Some(task) = one.next_task(purpose, reads_all, looked.contains(name), cx.clock.now) else {
                continue;
            };
            one.task = task;
            one.has_news = false;
            let target = Target { part: Part::Mirrored, ..Target::of(&one.file.rule) };
            if task == Task::Remove { last.push(target) } else { first.push(target) }
        }
        (first, last)
    }

    /// Decides about a file that the update has just read. `is_listed` says whether a file of the same program may go on listing it.
    pub(in crate::features::files) fn order(
        &mut self,
        path: &Path,
        exists: bool,
        is_listed: bool,
        cx: &mut Cx<'_>,
    ) -> Order {
        let one = self.find(path).expect("only another generation takes a file out of an update");
        match (one.task, one.key) {
            (Task::Remove, Key::Removable) if one.file.disk.edited_since.is_some() => {
                one.is_own = false;
                let text = format!(
                    "file {} stays although its key is gone, because it was edited",
                    one.file.shown()
                );
                cx.log(Level::Warn, "agent", &text);
                Order::Keep
            }
            (Task::Remove, Key::Removable) if one.is_own && !is_listed => {
                // Its key may return before the file has gone, and nobody must list it then.
                one.standing = Standing::Absent;
                Order::Remove
            }
            (Task::Make, Key::Readable) => Order::Make,
            (_, Key::Readable) if !exists && one.refusal.is_none() => Order::Make,
            _ => Order::Keep,
        }
    }

    /// Takes the state of a file in the middle of an update.
    pub(in crate::features::files) fn on_prepared(
        &mut self,
        path: &Path,
        standing: Standing,
        contents: Option<&[u8]>,
    ) {
        if let Some(one) = self.find(path) {
            one.on_found(standing, contents);
        }
    }

    /// The running update has read all files that it was planned to.
    pub(in crate::features::files) fn on_all_read(&mut self) {
        if self.knowledge == Knowledge::Reading {
            self.knowledge = Knowledge::Complete;
        }
    }

    /// Takes the outcome for one of its files. Returns whether that is to end as any other generated file does.
    pub(in crate::features::files) fn on_ended(
        &mut self,
        end: &FileOutcome,
        was_made: bool,
        cx: &mut Cx<'_>,
    ) -> bool {
        let one = self.find(&end.path).expect("the caller has found it");
        one.on_found(end.standing, end.contents.as_deref());
        one.has_backup = end.has_backup;
        // A backup may bring a removed file back.
        if end.standing == Standing::Absent && !end.has_backup {
            one.is_own = false;
        }

        if let (Err(why), true) = (&end.change, end.is_refused) {
            if one.refusal.is_none() {
                let text = format!("file {} not updated: {}", one.file.shown(), escape::line(why.as_bytes()));
                cx.log(Level::Warn, "agent", &text);
            }
            // A value that has arrived during the check is another one.
            one.refusal = (!one.has_news).then(|| (cx.clock.now, why.clone()));
            one.file.report.failure = None;
            return false;
        }
        if was_made {
            one.refusal = None;
        } else if end.change.is_ok() && one.key != Key::Readable {
            one.file.report.failure = None;
        }

        if end.change == Ok(Change::Written) {
            if end.contents.is_none() {
                cx.log(Level::Info, "agent", &format!("file {} removed: its key is gone", one.file.shown()));
            }
            self.written = Some(cx.clock);
        }
        was_made || end.change.is_err()
    }

    /// Ends an update: forgets the files that are no longer its own, and stores the names of the others.
    pub(in crate::features::files) fn finish(&mut self, records: &mut Records, cx: &mut Cx<'_>) {
        self.files.retain(|_, one| one.is_own || matches!(one.key, Key::Readable | Key::Unreadable));
        if self.knowledge == Knowledge::Complete {
            let own = self.files.iter().filter(|(_, one)| one.is_own);
            records.set(&self.rule, own.map(|(name, _)| name.clone()).collect(), cx);
        }
    }

    /// The sorted names that templates may list.
    pub(in crate::features::files) fn names(&self, audience: Audience) -> Result<Vec<String>, Lack> {
        if self.knowledge != Knowledge::Complete {
            let is_lacking = self.knowledge == Knowledge::Lacking;
            return Err(self.lack().filter(|_| is_lacking).unwrap_or(Lack::Brief));
        }
        let listed = self.files.iter().filter(|(_, one)| one.is_listed(audience));
        Ok(listed.map(|(name, _)| name.clone()).collect())
    }

    /// The state of the whole entry.
    pub(in crate::features::files) fn summary(&self) -> MirrorSummary {
        let mut invalid_keys = self.left_out.clone();
        for (name, one) in self.files.iter().filter(|(_, one)| one.key == Key::Readable) {
            if let Some((_, why)) = &one.refusal {
                let key = format!("{}{name}", self.prefix);
                invalid_keys.insert(key.clone(), not_written(&key, why));
            }
        }

        let mut failing = self.files.iter().filter(|(_, one)| one.file.report.failure.is_some());
        let first = failing.next();
        let others = match failing.count() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        let failure =
            first.and_then(|(name, one)| one.file.report.failure.as_ref().map(|(_, why)| (name, why)));

        MirrorSummary {
            files: self.files.values().filter(|one| one.is_listed(Audience::SameProgram)).count(),
            written: self.written,
            lack: self.lack(),
            has_news: self.has_news,
            is_empty: self.is_empty,
            invalid_keys,
            failure: failure.map(|(name, why)| format!("{name}{others}: {why}")),
            reload_fault: first.and_then(|(_, one)| one.file.report.reload_fault),
            edited_since: self.files().filter_map(|file| file.disk.edited_since).min(),
            overwritten_at: self.files().filter_map(|file| file.report.overwritten_at).max(),
        }
    }

    fn lack(&self) -> Option<Lack> {
        match &self.tree {
            None => Some(Lack::Brief),
            Some(Err(reason)) => Some(Lack::Lasting(*reason)),
            Some(Ok(_)) => None,
        }
    }

    /// Takes over the files that earlier runs have written, before the first update.
    fn open(&mut self, records: &Records, cx: &mut Cx<'_>) {
        if self.knowledge == Knowledge::Unopened {
            self.knowledge = Knowledge::Lacking;
            if let Some(names) = records.names(&self.rule) {
                for name in names {
                    let one = self.files.entry(name.clone());
                    one.or_insert_with(|| MirroredFile::new(&self.rule, name)).is_own = true;
                }
                self.knowledge = Knowledge::Reading;
                self.reconcile(cx);
            }
        }
        if self.knowledge == Knowledge::Lacking && self.lack().is_none() {
            self.knowledge = Knowledge::Reading;
        }
    }

    fn next_look(&mut self) -> BTreeSet<String> {
        let later = self.files.range::<str, _>((Bound::Excluded(&*self.looked_at), Bound::Unbounded));
        let names: BTreeSet<String> = later.take(FILES_PER_LOOK).map(|(name, _)| name.clone()).collect();
        let is_last = names.last() == self.files.keys().next_back();
        self.looked_at = if is_last { String::new() } else { names.last().cloned().unwrap_or_default() };
        names
    }
}

impl MirroredFile {
    /// `None` if the update can do without it.
    fn next_task(&self, purpose: Purpose, reads_all: bool, is_looked_at: bool, now: Instant) -> Option<Task> {
        let is_retried = self.file.report.failure.is_some() && purpose != Purpose::Look;
        let is_rechecked =
            is_looked_at && self.refusal.as_ref().is_some_and(|(at, _)| *at + REFUSAL_PAUSE <= now);
        // A file with a backup is restored or confirmed together with the files that may list it.
        let is_unsettled = self.has_backup || self.standing == Standing::Unknown;

        match self.key {
            Key::Removable => Some(Task::Remove),
            Key::Readable if self.has_news || is_retried || is_rechecked => Some(Task::Make),
            _ if reads_all || is_looked_at || is_retried || is_unsettled => Some(Task::Verify),
            _ => None,
        }
    }

    fn on_found(&mut self, standing: Standing, contents: Option<&[u8]>) {
        self.is_own |= self.file.has_made(contents);
        match (self.standing, standing) {
            // Neither a failed read nor the return of a deleted file is a reason to take its site away.
            (_, Standing::Unknown) | (Standing::Present, Standing::Provisional) => {}
            _ => self.standing = standing,
        }
    }

    fn is_listed(&self, audience: Audience) -> bool {
        let is_there = match self.standing {
            Standing::Absent => false,
            Standing::Provisional => audience == Audience::SameProgram,
            Standing::Unknown | Standing::Present => true,
        };
        self.is_own && is_there && !self.key.is_gone()
    }
}
