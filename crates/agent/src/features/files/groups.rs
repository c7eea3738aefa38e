//! All groups of files, with the busy ones and a queue of the others, so that an input costs nothing for idle groups.
//!
//! Invariants: a group is busy, queued, held or empty. One round at a time works on a file, also if a reload moves the file
//! to another group: the old round could otherwise roll back what the new one has written.

use super::file::GeneratedFile;
use super::group::{Group, Reader, Share};
use super::manifest::Manifest;
use super::update::{Purpose, Revisions};
use crate::cx::Cx;
use crate::limits::FILE_ROUNDS;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use villein_config::entry::file::FileRule;
use villein_config::generation::Withdrawn;
use villein_core::time::Instant;
use villein_model::contact::StaleReason;

#[derive(Debug, Default)]
pub(super) struct Groups {
    all: Vec<Group>,
    /// Places of the groups whose round is under way.
    busy: Vec<usize>,
    /// Places of those whose round has ended since [`take_ended`](Groups::take_ended).
    ended: Vec<usize>,
    /// Places of the others, by the time of their next round.
    queue: BTreeSet<(Instant, usize)>,
    /// Files on which the round of their former group still works.
    moved: BTreeSet<PathBuf>,
    /// The doubt under which the queue was made.
    stale: Option<StaleReason>,
    revisions: Revisions,
}

impl Groups {
    pub(super) fn new(seed: [u8; 32]) -> Groups {
        Groups { revisions: Revisions::new(seed), ..Groups::default() }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Group> {
        self.all.iter()
    }

    /// Each file with its group.
    pub(super) fn members(&self) -> impl Iterator<Item = (&Group, &GeneratedFile)> {
        self.all.iter().flat_map(|group| group.files.iter().map(move |file| (group, file)))
    }

    pub(super) fn files(&self) -> impl Iterator<Item = &GeneratedFile> {
        self.all.iter().flat_map(|group| &group.files)
    }

    pub(super) fn files_mut(&mut self) -> impl Iterator<Item = &mut GeneratedFile> {
        self.all.iter_mut().flat_map(|group| &mut group.files)
    }

    /// The files on which no round works.
    pub(super) fn idle_files(&self) -> impl Iterator<Item = &GeneratedFile> {
        self.all.iter().filter(|group| !group.is_busy()).flat_map(|group| &group.files)
    }

    /// The groups whose update has ended since the last call.
    pub(super) fn take_ended(&mut self) -> impl Iterator<Item = &Group> {
        let all = &self.all;
        std::mem::take(&mut self.ended).into_iter().map(move |at| &all[at])
    }

    /// The groups whose round is under way.
    pub(super) fn busy(&self) -> impl Iterator<Item = &Group> {
        self.busy.iter().map(|at| &self.all[*at])
    }

    /// Takes all files out, until [`restart`](Groups::restart) brings them back.
    pub(super) fn take_files(&mut self) -> impl Iterator<Item = GeneratedFile> {
        self.all.iter_mut().flat_map(|group| std::mem::take(&mut group.files))
    }

    /// Takes up the files of a generation, for which an update is due now. A group that has none any more ends its update.
    pub(super) fn restart(
        &mut self,
        files: Vec<GeneratedFile>,
        withdrawn: Vec<Withdrawn>,
        purpose: Purpose,
        now: Instant,
    ) {
        let mut places: BTreeMap<Reader, usize> =
            self.all.iter().map(|group| group.reader().clone()).zip(0..).collect();
        let mut place = |reader| {
            *places.entry(reader).or_insert_with_key(|reader| {
                self.all.push(Group::new(reader.clone(), self.revisions.fork(), now));
                self.all.len() - 1
            })
        };

        let mut shares: BTreeMap<usize, Share> = BTreeMap::new();
        for file in files {
            shares.entry(place(Reader::of(&file.rule))).or_default().files.push(file);
        }
        for file in withdrawn {
            shares.entry(place(Reader::of(&file.rule))).or_default().withdrawn.push(file);
        }
        for (at, group) in self.all.iter_mut().enumerate() {
            group.restart(shares.remove(&at).unwrap_or_default(), purpose, now);
        }

        self.all.retain(|group| group.is_busy() || !group.is_empty());
        self.ended.clear();
        self.moved = self.find_moved();
        self.change(|_| {});
    }

    fn find_moved(&self) -> BTreeSet<PathBuf> {
        self.all.iter().filter(|group| group.is_busy()).flat_map(Group::lost_files).cloned().collect()
    }

    /// Lets each group change the time of its next round.
    pub(super) fn change(&mut self, change: impl FnMut(&mut Group)) {
        self.all.iter_mut().for_each(change);
        self.busy.clear();
        self.queue.clear();
        (0..self.all.len()).for_each(|at| self.place(at));
    }

    /// Lets each group act whose round is under way.
    pub(super) fn advance(&mut self, mut act: impl FnMut(&mut Group)) {
        for at in std::mem::take(&mut self.busy) {
            act(&mut self.all[at]);
            if !self.all[at].is_busy() {
                self.ended.push(at);
            }
            self.place(at);
        }
        if !self.moved.is_empty() {
            let moved = self.find_moved();
            if moved != self.moved {
                self.moved = moved;
                self.change(|_| {});
            }
        }
    }

    /// Begins the rounds that are due, as far as there is room.
    pub(super) fn begin_due(&mut self, stale: Option<StaleReason>, manifest: &mut Manifest, cx: &mut Cx<'_>) {
        if std::mem::replace(&mut self.stale, stale) != stale {
            self.change(Group::release);
        }
        for _ in self.busy.len()..FILE_ROUNDS {
            let Some(&(due, at)) = self.queue.first().filter(|(due, _)| *due <= cx.clock.now) else { break };
            self.queue.remove(&(due, at));
            self.all[at].begin_due(stale, manifest, cx);
            self.place(at);
        }
    }

    /// Time at which the next round, if any may begin, or the next step to end a command is due.
    pub(super) fn deadline(&self, may_begin: bool) -> Option<Instant> {
        let next = self.queue.first().filter(|_| may_begin && self.busy.len() < FILE_ROUNDS);
        self.busy.iter().filter_map(|at| self.all[*at].deadline()).chain(next.map(|(due, _)| *due)).min()
    }

    fn place(&mut self, at: usize) {
        let group = &self.all[at];
        let is_moved = |rule: &FileRule| self.moved.contains(&rule.plan.path);
        if group.is_busy() {
            self.busy.push(at);
        } else if !group.is_empty() && (self.moved.is_empty() || !group.rules().any(is_moved)) {
            self.queue.extend(group.deadline().map(|due| (due, at)));
        }
    }
}
