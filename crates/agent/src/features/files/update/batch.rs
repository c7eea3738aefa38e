//! The files of an update, and how they are replaced, restored and put back.
//!
//! Invariant: no contents are overwritten that somebody else has written since they were read.

mod order;

use super::answers::Questions;
use super::confirmation::{Conclusion, Confirmation, Request};
use super::evidence::{Doubt, Evidence, ReloadFault};
use super::preparation::Preparation;
use super::program::Program;
use super::sidecars::{Backup, Sidecar};
use super::steps::{Change, Event, Existing, FileOutcome, Outcome, Standing, Step, Target, Task, Trust};
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use villein_core::time::Instant;
use villein_model::io::{Contents, FileOp};
use villein_model::render::revision::Revision;

/// Times that a file is made anew because somebody else has changed it while it was written.
const FILE_TRIES: u32 = 20;

/// Why a reload fails whatever the files say.
const LIKELY_CAUSE: &str = "the program is probably not running, or the command is wrong";

/// The contents of a file; `None` if there is no file.
type Version = Option<Vec<u8>>;

#[derive(Debug)]
pub(super) struct Batch {
    pub(super) task: Task,
    pub(super) files: Vec<File>,
    pub(super) is_repair: bool,
    conflicts: u32,
}

#[derive(Debug)]
pub(super) struct File {
    pub(super) target: Target,
    /// What is on the disk, and the revision in it if the entry has `loaded`.
    pub(super) contents: Version,
    pub(super) revision: Option<Revision>,
    pub(super) trust: Trust,
    pub(super) existing: Existing,
    was_read: bool,
    /// What it gets in the present pass over the files.
    next: Option<Replacement>,
    /// What the last pass has taken out of it.
    displaced: Option<Replacement>,
    backing: Backing,
    role: Role,
    outcome: FileOutcome,
}

#[derive(Debug)]
struct Replacement {
    contents: Version,
    revision: Option<Revision>,
}

/// The state of a file's backup.
#[derive(Debug)]
enum Backing {
    None,
    /// There is one, but the file was not replaced.
    Unused,
    /// The program may not have loaded the file. It has loaded this last.
    Due(Version),
    /// That could not be restored, so the backup is its only copy.
    Needed,
}

/// Whether a file shares the result of the reload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    /// It gets at most a new revision.
    Bystander,
    /// It has contents that its program has not confirmed.
    Changed,
}

/// One operation on the way to a file's new contents.
#[derive(Debug)]
pub(super) enum Write {
    ReadOriginal,
    Save(Sidecar),
    Backup(Vec<u8>),
    Replace,
    RemoveBackup,
}

pub(super) enum Written {
    Next(Write),
    Done,
    /// Somebody else has changed the file, so it must be rendered again.
    Conflict,
}

/// Why the previous files are restored.
#[derive(Debug)]
pub(super) struct Cause {
    pub(super) fault: ReloadFault,
    why: String,
}

impl Batch {
    pub(super) fn new(task: Task, conflicts: u32) -> Batch {
        Batch { task, files: Vec::new(), is_repair: false, conflicts }
    }

    pub(super) fn has_program(&self) -> bool {
        self.task.reload.is_some() || self.files.iter().any(|file| file.target.loaded.is_some())
    }

    pub(super) fn has_new_contents(&self) -> bool {
        self.files.iter().any(|file| file.next.is_some() || file.outcome.is_created)
    }

    pub(super) fn has_backups(&self) -> bool {
        self.files.iter().any(|file| matches!(file.backing, Backing::Due(_)))
    }

    pub(super) fn written(&self) -> impl Iterator<Item = (&Path, &[u8])> {
        let files = self.files.iter().filter(|file| file.outcome.is_written);
        files.filter_map(|file| Some((&*file.target.plan.path, file.contents.as_deref()?)))
    }

    /// Whether a file differs from what the program has loaded.
    pub(super) fn has_unloaded(&self) -> bool {
        self.has_backups() || self.files.iter().any(|file| file.role == Role::Changed)
    }

    /// A reload loads all files, and nobody has checked an edit.
    pub(super) fn may_repair(&self) -> bool {
        self.task.may_repair
            && self.task.reload.is_some()
            && self.files.iter().all(|file| file.existing != Existing::Edited)
    }

    /// The questions about the files as they are on the disk.
    pub(super) fn questions(&self) -> Questions {
        let mut questions = Questions::default();
        for file in &self.files {
            if let Some((source, revision)) = file.target.loaded.as_ref().zip(file.revision) {
                questions.add(source, revision);
            }
        }
        questions
    }

    pub(super) fn confirmation(&self, now: Instant) -> Confirmation {
        let sizes = self.files.iter().filter_map(|file| file.contents.as_ref().map(Vec::len));
        let request = Request {
            command: self.task.reload.clone(),
            questions: self.questions(),
            may_add_listener: self.changed().any(|file| file.trust != Trust::Accepted),
            bytes: sizes.max().unwrap_or_default(),
        };
        Confirmation::new(request, now)
    }

    /// Keeps suspect contents from a stopped program. It could start before they are restored, as at a boot.
    pub(super) fn withhold_suspects(&mut self) {
        let why = self.why_withheld();
        for file in self.files.iter_mut().filter(|file| file.next.is_some() && file.trust == Trust::Suspect) {
            file.hold(why.clone());
            file.outcome.fault = Some(ReloadFault::Withheld);
        }
    }

    /// Gives every file with `loaded` one new revision, so that one answer confirms the changes of all files.
    pub(super) fn stamp(&mut self, program: &mut Program) {
        if self.files.iter().all(|file| file.target.loaded.is_none()) {
            return;
        }

        let revision = program.issue_revision();
        for file in &mut self.files {
            let unchanged = || Replacement { contents: file.contents.clone(), revision: file.revision };
            let next = file.next.take().or_else(|| file.revision.is_some().then(unchanged));
            file.next = next.map(|next| next.stamped(revision));
        }
    }

    pub(super) fn first_write(&self, at: usize) -> Write {
        let file = &self.files[at];
        match file.existing {
            _ if file.contents.is_none() || file.role == Role::Bystander => self.backup_or_replace(at),
            Existing::Generated => self.backup_or_replace(at),
            Existing::Foreign => Write::ReadOriginal,
            Existing::Edited => Write::Save(Sidecar::Edited),
        }
    }

    fn backup_or_replace(&self, at: usize) -> Write {
        let file = &self.files[at];
        if self.task.reload.is_none() {
            return Write::Replace;
        }
        let new = file.next.as_ref().and_then(|next| next.contents.as_deref());
        let fallback = if file.trust == Trust::Restored { new } else { file.last_loaded() };
        Write::Backup(Backup::encode(fallback, new))
    }

    pub(super) fn on_written(&mut self, at: usize, write: Write, event: Event) -> Written {
        let Event::File(result) = event else { unreachable!("{event:?} is no result of a write") };
        let has_reload = self.task.reload.is_some();
        let file = &mut self.files[at];
        match (write, result) {
            (Write::ReadOriginal, Ok(None)) => return Written::Next(Write::Save(Sidecar::Original)),
            // Where no file can be made beside this one, as in a container, it can still be overwritten.
            (write @ (Write::ReadOriginal | Write::Save(_)), result) => {
                if let (Write::Save(sidecar), Ok(_)) = (write, result) {
                    file.outcome.saved = Some((file.existing, sidecar.beside(&file.target.plan.path)));
                }
                return Written::Next(self.backup_or_replace(at));
            }
            (Write::Backup(_), Ok(_)) => {
                if matches!(file.backing, Backing::None) {
                    file.backing = Backing::Unused;
                }
                return Written::Next(Write::Replace);
            }
            (Write::Replace, Ok(None)) => file.on_replaced(has_reload),
            (Write::Replace, Ok(Some(_))) if self.conflicts < FILE_TRIES => return Written::Conflict,
            (_, result) => {
                file.hold(result.err().unwrap_or_else(|| "another process keeps changing it".to_owned()));
            }
        }
        Written::Done
    }

    /// `waiting` are the targets that have not been prepared yet.
    pub(super) fn prepare_again(self, waiting: VecDeque<Target>) -> Preparation {
        let targets = self.files.into_iter().map(|file| file.target).chain(waiting).collect();
        Preparation::new(self.task, targets, self.conflicts + 1)
    }

    /// Why the new files must go again; `None` if they stay.
    pub(super) fn cause_of(&self, conclusion: &Conclusion) -> Option<Cause> {
        // Without a command, the agent cannot have the program load the previous files.
        self.task.reload.as_ref()?;
        if let Some(why) = &conclusion.failure {
            return Some(Cause { fault: ReloadFault::Command, why: why.clone() });
        }

        let log = self.task.log;
        let (fault, why) = match &conclusion.evidence {
            Evidence::Rejected => {
                (ReloadFault::Rejected, format!("the program has rejected the file (see {log})"))
            }
            Evidence::Died => (
                ReloadFault::Died,
                format!("the program has rejected the file and ended, or was stopped (see {log})"),
            ),
            Evidence::Stopped if self.changed().any(|file| file.trust == Trust::Suspect) => {
                (ReloadFault::Withheld, self.why_withheld())
            }
            // The processes show that the files are in use or on their way, so restoring them would only add a load.
            Evidence::Loaded
            | Evidence::Stopped
            | Evidence::Unknown(Doubt::Loading | Doubt::Leftover | Doubt::Unclear | Doubt::Unobserved) => {
                return None;
            }
            Evidence::Unknown(_) if conclusion.has_new_workers => return None,
            Evidence::Unknown(doubt @ Doubt::Silent) => (ReloadFault::Frozen, format!("the program {doubt}")),
            Evidence::Unknown(doubt) => {
                let why = format!("the program has not loaded the file in time, and {doubt} (see {log})");
                (ReloadFault::Unconfirmed, why)
            }
        };
        Some(Cause { fault, why })
    }

    /// The restored files get a revision of their own. A worker that has run them all along must not confirm them, because the
    /// program may still be loading the new ones.
    pub(super) fn plan_restoration(&mut self, program: &mut Program) {
        let revision = program.issue_revision();
        for file in &mut self.files {
            if let Backing::Due(previous) = &file.backing {
                let old = file.target.loaded.as_ref().and(previous.as_deref());
                let old = old.and_then(|old| program.revision_in(old));
                file.next = Some(Replacement { contents: previous.clone(), revision: old }.stamped(revision));
            }
        }
    }

    /// Whether the new files are no worse than the restored ones, although no program has loaded them.
    pub(super) fn may_reinstate(&self, fault: ReloadFault, evidence: &Evidence) -> bool {
        let mut changed = self.changed();
        match (fault, evidence) {
            _ if self.files.iter().any(|file| matches!(file.backing, Backing::Needed)) => false,
            (ReloadFault::FailsEitherWay, Evidence::Stopped) => {
                changed.all(|file| file.trust != Trust::Suspect)
            }
            // A program may need its first file in order to start.
            (ReloadFault::FailsEitherWay, _) => changed.all(|file| match file.trust {
                Trust::Accepted | Trust::Restored => true,
                Trust::Untried => file.contents.is_none(),
                Trust::Suspect => false,
            }),
            (ReloadFault::Died, Evidence::Stopped) => {
                changed.all(|file| matches!(file.trust, Trust::Accepted | Trust::Restored))
            }
            _ => false,
        }
    }

    pub(super) fn plan_reinstatement(&mut self) {
        for file in self.files.iter_mut().filter(|file| matches!(file.backing, Backing::Due(_))) {
            file.next = file.displaced.take();
        }
    }

    /// A reload that was due counts as a change too.
    pub(super) fn succeed(&mut self) {
        for file in self.files.iter_mut().filter(|file| file.role == Role::Changed) {
            if let Ok(change) = &mut file.outcome.change {
                *change = Change::Written;
            }
        }
    }

    pub(super) fn fail_as_restored(&mut self, cause: &Cause, has_failed_again: bool) {
        let sequel = match cause.fault {
            ReloadFault::FailsEitherWay => format!(", but reloading it failed too: {LIKELY_CAUSE}"),
            _ if has_failed_again => ", but reloading it failed too".to_owned(),
            _ => String::new(),
        };
        for file in self.files.iter_mut().filter(|file| file.shares_failure()) {
            let undone = if file.contents.is_some() {
                "the previous file was restored"
            } else {
                "the new file was removed"
            };
            file.fail(cause, &format!("{undone}{sequel}"));
        }
    }

    pub(super) fn fail_as_kept(&mut self, cause: &Cause) {
        for file in self.files.iter_mut().filter(|file| file.shares_failure()) {
            // To the operator, the new contents of a rollback are the previous file.
            let kept = if file.trust == Trust::Restored { "restored" } else { "new" };
            let sequel =
                format!("the {kept} file was kept, because reloading fails without it too: {LIKELY_CAUSE}");
            file.fail(cause, &sequel);
            file.outcome.has_kept_new = true;
        }
    }

    pub(super) fn into_outcome(self) -> Outcome {
        let files = self.files.into_iter().map(|file| FileOutcome {
            is_created: file.outcome.is_created && file.contents.is_some(),
            standing: file.standing(),
            has_backup: file.outcome.has_backup || !matches!(file.backing, Backing::None),
            contents: file.contents,
            revision: file.revision,
            ..file.outcome
        });
        Outcome { files: files.collect(), is_repair: self.is_repair }
    }

    fn changed(&self) -> impl Iterator<Item = &File> {
        self.files.iter().filter(|file| file.role == Role::Changed)
    }

    fn why_withheld(&self) -> String {
        format!(
            "the program is not running, and has failed to load this template before (see {})",
            self.task.log
        )
    }
}

impl File {
    pub(super) fn new(target: Target) -> File {
        let outcome = FileOutcome {
            path: target.plan.path.clone(),
            change: Ok(Change::None),
            fault: None,
            has_kept_new: false,
            is_refused: false,
            standing: Standing::Unknown,
            has_backup: false,
            contents: None,
            is_written: false,
            is_created: false,
            revision: None,
            saved: None,
        };
        File {
            target,
            contents: None,
            revision: None,
            trust: Trust::Untried,
            existing: Existing::Generated,
            was_read: false,
            next: None,
            displaced: None,
            backing: Backing::None,
            role: Role::Bystander,
            outcome,
        }
    }

    pub(super) fn on_read(&mut self, contents: Version, program: &Program) {
        let asked = self.target.loaded.as_ref().and(contents.as_deref());
        self.revision = asked.and_then(|contents| program.revision_in(contents));
        self.contents = contents;
        self.was_read = true;
    }

    pub(super) fn on_backup_found(&mut self, backup: Option<Backup>) {
        self.backing = match backup {
            None => return,
            Some(Backup::Replaced(previous)) => Backing::Due(previous),
            Some(Backup::Obsolete) => Backing::Due(self.contents.clone()),
        };
        self.role = Role::Changed;
    }

    /// What the program has loaded last.
    pub(super) fn last_loaded(&self) -> Option<&[u8]> {
        if let Backing::Due(previous) = &self.backing {
            previous.as_deref()
        } else {
            self.contents.as_deref()
        }
    }

    /// Plans new contents, which have the placeholder for a revision.
    pub(super) fn want(&mut self, contents: Version) {
        let asked = self.target.loaded.as_ref().and(contents.as_deref());
        let has_placeholder = asked.is_some_and(|contents| Revision::PLACEHOLDER.is_in(contents));
        self.next =
            Some(Replacement { contents, revision: has_placeholder.then_some(Revision::PLACEHOLDER) });
        self.role = Role::Changed;
    }

    /// Leaves it as it is, for a reason of its own.
    pub(super) fn hold(&mut self, why: String) {
        self.next = None;
        self.outcome.change = Err(why);
        if !matches!(self.backing, Backing::Due(_)) {
            self.role = Role::Bystander;
        }
    }

    /// Leaves it as it is, because `check` has failed.
    pub(super) fn refuse(&mut self, why: &str) {
        self.hold(format!("check: {why}"));
        self.outcome.is_refused = true;
    }

    /// Takes the result of removing its backup. One that stays only causes another reload.
    pub(super) fn on_cleaned(&mut self, event: &Event) {
        self.backing = Backing::None;
        self.outcome.has_backup = !matches!(event, Event::File(Ok(_)));
    }

    pub(super) fn step<'a>(&'a self, write: &'a Write) -> Step<'a> {
        let path = &self.target.plan.path;
        let private = |path: PathBuf, op| Step::File { path, op, like: None };
        match write {
            Write::ReadOriginal => private(Sidecar::Original.beside(path), FileOp::Read),
            Write::Save(sidecar) => private(
                sidecar.beside(path),
                FileOp::Keep(Contents(self.contents.as_deref().unwrap_or_default())),
            ),
            Write::Backup(bytes) => private(Sidecar::Backup.beside(path), FileOp::Keep(Contents(bytes))),
            Write::RemoveBackup => private(Sidecar::Backup.beside(path), FileOp::Remove),
            Write::Replace => {
                let next = self.next.as_ref().expect("only a planned file is replaced");
                let old = self.contents.as_deref().map(Contents);
                let op = next.contents.as_deref().map_or(FileOp::Remove, |new| FileOp::Replace {
                    old,
                    new: Contents(new),
                    mode: self.target.plan.mode,
                });
                Step::File { path: path.clone(), op, like: Some(&self.target) }
            }
        }
    }

    fn on_replaced(&mut self, has_reload: bool) {
        let displaced = self.swap();
        self.outcome.is_created = displaced.contents.is_none();
        if self.role == Role::Changed {
            self.outcome.is_written = true;
            self.outcome.change = self.outcome.change.clone().map(|_| Change::Written);
        }
        if has_reload && self.trust == Trust::Restored {
            self.backing = Backing::Due(self.contents.clone());
        } else if has_reload && !matches!(self.backing, Backing::Due(_)) {
            self.backing = Backing::Due(displaced.contents);
        }
    }

    /// Takes the result of restoring it, or of putting it back.
    pub(super) fn on_swapped(&mut self, event: Event, cause: &Cause, failure: &str) {
        let why = match event {
            Event::File(Ok(None)) => {
                self.displaced = Some(self.swap());
                // An edit that is restored is still one.
                self.outcome.is_written = self.existing != Existing::Edited;
                return;
            }
            Event::File(Ok(Some(_))) => "another process has changed the file since".to_owned(),
            Event::File(Err(why)) => format!("{failure}: {why}"),
            other => unreachable!("{other:?} is no result of a write"),
        };
        self.give_up(cause, &why);
    }

    fn give_up(&mut self, cause: &Cause, why: &str) {
        self.next = None;
        self.backing = Backing::Needed;
        self.fail(cause, why);
    }

    fn swap(&mut self) -> Replacement {
        let next = self.next.take().expect("only a planned file is replaced");
        Replacement {
            contents: std::mem::replace(&mut self.contents, next.contents),
            revision: std::mem::replace(&mut self.revision, next.revision),
        }
    }

    /// A file that is held for a reason of its own keeps that reason.
    fn shares_failure(&self) -> bool {
        self.role == Role::Changed && self.outcome.change.is_ok()
    }

    fn fail(&mut self, cause: &Cause, sequel: &str) {
        self.outcome.change = Err(format!("reload: {}; {sequel}", cause.why));
        self.outcome.fault = Some(cause.fault);
    }
}

impl Replacement {
    fn stamped(mut self, new: Revision) -> Replacement {
        if let Some((old, contents)) = self.revision.as_mut().zip(self.contents.as_mut()) {
            std::mem::replace(old, new).replace(contents, new);
        }
        self
    }
}
