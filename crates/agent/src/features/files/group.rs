//! The generated files that share a `reload`, and when their [update](super::update) runs.
//!
//! Invariant: a group has at most one update under way, even across a reload of the configuration.

mod driver;
mod ending;
mod mirroring;
mod rendering;

pub(crate) use self::driver::Arrival;

use self::driver::Running;
use super::file::GeneratedFile;
use super::manifest::Manifest;
use super::mirror::listings::Directories;
use super::report::{FileState, HoldReason, Wait};
use super::schedule::{Schedule, Urgency};

use super::update::{Part, ProcessView, Program, Purpose, Revisions, Target, Task};
use super::verdicts::Sighting;
use crate::cx::Cx;
use crate::limits::FILE_LOOK;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use villein_config::entry::file::{FileRule, Probing};
use villein_config::generation::Withdrawn;
use villein_core::backoff::Backoff;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::contact::StaleReason;
use xxhash_rust::xxh64::xxh64;

/// Pause before a program that does not run its file is asked again. The usual interval limits it.
const SHORT_LOOK: Backoff = Backoff::unbounded(Duration::from_secs(2));

/// Files with the same `reload`, or one without.
#[derive(Debug)]
pub(super) struct Group {
    reader: Reader,
    pub(super) files: Vec<GeneratedFile>,
    /// Each with the error of the last attempt, if there has been one.
    pub(super) withdrawn: Vec<(Withdrawn, Option<String>)>,
    pub(super) program: Program,
    /// The paths of its entries. That a program has read other files says nothing about these.
    paths: BTreeSet<PathBuf>,
    /// The directories that other groups mirror.
    foreign_directories: Directories,
    schedule: Schedule,
    activity: Activity,
    /// The reason for the next update, if it is more than a change of the cluster.
    requested: Option<Purpose>,
    /// Time at which the files are looked at, although no member has changed.
    look: Instant,
    /// The pause before that look while the program does not run its files.
    short_look: Backoff,
    /// The count of created files when its last update began.
    created_before: u64,
    is_host_stopping: bool,
}

/// Reader of the files of a group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reader {
    /// The program that this command has read them.
    Program(Text),
    /// Whoever opens the file at this path.
    Anybody(PathBuf),
}

#[derive(Debug)]
enum Activity {
    Idle,
    /// An update is due, but the member list cannot be trusted.
    Held,
    Updating(Box<Running>),
}

/// A group's part of a generation.
#[derive(Debug, Default)]
pub(super) struct Share {
    pub(super) files: Vec<GeneratedFile>,
    pub(super) withdrawn: Vec<Withdrawn>,
}

impl Reader {
    pub(super) fn of(rule: &FileRule) -> Reader {
        match &rule.reload {
            Some(reload) => Reader::Program(reload.clone()),
            None => Reader::Anybody(rule.plan.path.clone()),
        }
    }

    fn command(&self) -> Option<&Text> {
        if let Reader::Program(command) = self { Some(command) } else { None }
    }
}

impl Group {
    /// A group without files, whose first update is due now.
    pub(super) fn new(reader: Reader, revisions: Revisions, now: Instant) -> Group {
        Group {
            reader,
            files: Vec::new(),
            withdrawn: Vec::new(),
            program: Program::new(revisions),
            paths: BTreeSet::new(),
            foreign_directories: Directories::new(),
            schedule: Schedule::new(now),
            activity: Activity::Idle,
            requested: None,
            look: now + FILE_LOOK,
            short_look: SHORT_LOOK,
            created_before: 0,
            is_host_stopping: false,
        }
    }

    pub(super) fn reader(&self) -> &Reader {
        &self.reader
    }

    /// Takes up its files of another generation, for which an update is due now.
    pub(super) fn restart(&mut self, Share { files, withdrawn }: Share, purpose: Purpose, now: Instant) {
        let settle = files.iter().map(|file| file.rule.settle).max();
        self.schedule.restart(settle.unwrap_or_default(), now);
        self.files = files;
        self.withdrawn = withdrawn.into_iter().map(|file| (file, None)).collect();
        self.requested = Some(purpose);
        self.release();
        if let Activity::Updating(running) = &mut self.activity {
            running.record.is_superseded = true;
        }

        // The program may have been seen only because of a file that has gone.
        let paths = self.files.iter().map(|file| file.rule.plan.path.clone()).collect();
        let before = std::mem::replace(&mut self.paths, paths);
        let present: BTreeSet<&PathBuf> = self.rules().map(|rule| &rule.plan.path).collect();
        if !before.iter().all(|path| present.contains(path)) {
            self.program.sighting = None;
        }
        // The operator may have removed the reason why the last repair has not helped.
        self.program.is_repaired = false;
        if !self.rules().any(FileRule::has_program) {
            self.program.forget_evidence();
        }
    }

    pub(super) fn on_host_stopping(&mut self) {
        self.is_host_stopping = true;
    }

    /// The entries of its files, and those that the withdrawn ones have had.
    pub(super) fn rules(&self) -> impl Iterator<Item = &FileRule> {
        self.files.iter().map(|file| &file.rule).chain(self.withdrawn.iter().map(|(file, _)| &file.rule))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.files.is_empty() && self.withdrawn.is_empty()
    }

    pub(super) fn is_busy(&self) -> bool {
        matches!(self.activity, Activity::Updating(_))
    }

    /// Whether each file has had an update in this generation, and none that is up to date lacks these changes of the cluster.
    pub(super) fn has_caught_up(&self, changes: u64) -> bool {
        self.files.iter().all(|file| file.report.state.is_some() && !file.lags_behind(changes))
            && self.withdrawn.iter().all(|(_, error)| error.is_some())
    }

    /// Has an update begin at once if a file lacks a change of the cluster. One that has failed keeps its pause.
    pub(super) fn refresh(&mut self, cx: &Cx<'_>) {
        self.files.iter_mut().for_each(|file| file.confirm(cx));
        if self.files.iter().any(|file| file.lags_behind(cx.changes())) {
            self.change(Urgency::Unblocked, cx.clock.now);
        }
    }

    /// Ends the pause after a failure if a file has been created since that update began. A check may have lacked it.
    pub(super) fn retry_after_creation(&mut self, created: u64, now: Instant) {
        if self.is_busy() || self.created_before == created {
            return;
        }
        for file in
            self.files.iter_mut().filter(|file| matches!(file.report.state, Some(FileState::Failed { .. })))
        {
            file.report.state = None;
            self.schedule.change(Urgency::Unblocked, now);
        }
    }

    /// What the running update waits for, and since when.
    pub(super) fn wait(&self) -> Option<(Wait, Instant)> {
        if let Activity::Updating(running) = &self.activity { Some(running.record.wait) } else { None }
    }

    /// The files of the running update that a reload has taken from this group.
    pub(super) fn lost_files(&self) -> impl Iterator<Item = &PathBuf> {
        let own: BTreeSet<&PathBuf> = self.rules().map(|rule| &rule.plan.path).collect();
        let paths =
            if let Activity::Updating(running) = &self.activity { &running.record.paths[..] } else { &[] };
        paths.iter().filter(move |path| !own.contains(path))
    }

    /// Whether this agent or an earlier one has seen the program's processes since the boot.
    pub(super) fn has_run_since_boot(&self, manifest: &Manifest, cx: &Cx<'_>) -> bool {
        self.program.sighting.is_some()
            || self.stored_sightings(manifest).any(|stored| stored.boot == boot(cx))
    }

    /// How the backends of one of its files are probed. By default that needs a program whose way to them is the agent's own.
    pub(super) fn probing(&self, file: &GeneratedFile) -> Probing {
        let shares_network = self.program.sighting.is_some_and(|sighting| sighting.shares_network);
        match file.rule.probing() {
            Probing::Once if !shares_network => Probing::Never,
            probing => probing,
        }
    }

    /// Schedules an update for the files that changes of the cluster have affected, if there are any.
    pub(super) fn follow(&mut self, urgency: Urgency, cx: &Cx<'_>) {
        let mut has_news = false;
        for file in &mut self.files {
            has_news |= file.take_news(cx);
        }

        if has_news {
            self.schedule.change(urgency, cx.clock.now);
            self.release();
        }
    }

    /// Schedules an update for all files.
    pub(super) fn change(&mut self, urgency: Urgency, now: Instant) {
        self.files.iter_mut().for_each(GeneratedFile::outdate);
        self.plan_update(urgency, now);
    }

    /// Schedules an update, which renders only the files that need it.
    pub(super) fn plan_update(&mut self, urgency: Urgency, now: Instant) {
        self.schedule.change(urgency, now);
        self.release();
    }

    /// Lets an update that was held be tried again.
    pub(super) fn release(&mut self) {
        if matches!(self.activity, Activity::Held) {
            self.activity = Activity::Idle;
        }
    }

    /// Begins the update that is due. `stale` says why the member list cannot be trusted, if so.
    pub(super) fn begin_due(&mut self, stale: Option<StaleReason>, manifest: &mut Manifest, cx: &mut Cx<'_>) {
        let now = cx.clock.now;
        let is_due = self.schedule.due().is_some_and(|due| due <= now);
        let is_look = self.next_look().is_some_and(|look| look <= now);
        // A template that follows this host may need the names of a mirror.
        let needs_no_members = |file: &GeneratedFile| file.follows_own_host(cx) || file.mirror.is_some();
        let needs_cluster = || self.withdrawn.is_empty() && !self.files.iter().any(needs_no_members);
        match stale {
            Some(reason) if is_due && needs_cluster() => {
                self.activity = Activity::Held;
                self.files.iter_mut().for_each(|file| file.hold(HoldReason::Stale(reason), cx));
            }
            _ if is_due => {
                if stale.is_none() {
                    self.files.iter_mut().for_each(GeneratedFile::end_stale_hold);
                }
                let usual = if self.schedule.has_changes() { Purpose::Follow } else { Purpose::Retry };
                let purpose = self.requested.take().unwrap_or(usual);
                self.schedule.begin(now);
                self.begin(purpose, manifest, cx);
            }
            Some(_) if is_look => self.look = now + FILE_LOOK,
            None if is_look => self.begin(Purpose::Look, manifest, cx),
            _ => {}
        }
    }

    /// Time at which the next update, or the next step of the running one, is due.
    pub(super) fn deadline(&self) -> Option<Instant> {
        match &self.activity {
            Activity::Updating(running) => running.deadline(),
            // An input reports that the member list is no longer stale.
            Activity::Held => None,
            Activity::Idle => self.schedule.due().into_iter().chain(self.next_look()).min(),
        }
    }

    /// The pause after one file's failure may last minutes, and must not keep another file from coming back.
    fn next_look(&self) -> Option<Instant> {
        (!self.schedule.has_changes()).then_some(self.look)
    }

    fn begin(&mut self, purpose: Purpose, manifest: &mut Manifest, cx: &mut Cx<'_>) {
        self.created_before = manifest.created;
        let stored = self.stored_sightings(manifest).next();
        self.program.seen_earlier = stored.map(|stored| stored.view);
        self.program.recall_reached(stored.and_then(|stored| stored.reached));

        // A restart would not survive a file that fails its check.
        let fails_check = self.files.iter().any(|file| file.disk.check_failure.is_some());
        let task = Task {
            reload: self.reader.command().cloned(),
            purpose,
            may_repair: !self.is_host_stopping && !fails_check,
            log: self.rules().next().map_or("its log", FileRule::program_log),
        };

        let (mut targets, removed) = self.plan_mirrors(purpose, manifest, cx);
        for file in self.files.iter().filter(|file| file.mirror.is_none()) {
            let part = if file.may_list_any() { Part::Listing } else { Part::Alone };
            targets.push(Target { part, ..Target::of(&file.rule) });
        }

        // A withdrawn file goes last, and has no revision to ask for.
        let withdrawn =
            self.withdrawn.iter().map(|(file, _)| Target { loaded: None, ..Target::of(&file.rule) });
        targets.extend(removed.into_iter().chain(withdrawn));
        self.start(task, targets, manifest, cx);
    }

    /// Identifies the program by its `reload` and its files.
    fn program_hash(&self) -> u64 {
        let command = xxh64(self.reader.command().map_or_default(Text::as_bytes), 0);
        self.paths.iter().fold(command, |hash, path| xxh64(path.as_os_str().as_encoded_bytes(), hash))
    }

    fn sighting(&self, view: ProcessView, cx: &Cx<'_>) -> Sighting {
        Sighting { program: self.program_hash(), boot: boot(cx), view, reached: self.program.reached() }
    }

    fn stored_sightings(&self, manifest: &Manifest) -> impl Iterator<Item = Sighting> {
        let program = self.program_hash();
        let all =
            self.files.iter().filter_map(|file| manifest.verdicts.history(&file.rule.plan.path).sighting);
        all.filter(move |stored| stored.program == program)
    }

    fn file_mut(&mut self, path: &Path) -> Option<&mut GeneratedFile> {
        find_file(&mut self.files, path)
    }
}

/// The entry with this path, or the file of a mirrored directory.
fn find_file<'a>(files: &'a mut [GeneratedFile], path: &Path) -> Option<&'a mut GeneratedFile> {
    files.iter_mut().find_map(|file| {
        if file.rule.plan.path == path { Some(file) } else { file.mirror.as_mut()?.file_mut(path) }
    })
}

fn boot(cx: &Cx<'_>) -> u64 {
    xxh64(cx.settings.process_env.boot.as_bytes(), 0)
}
