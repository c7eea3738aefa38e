//! The first part of an update: it reads, renders and checks each file, and changes none that exists.
//!
//! Invariant: a file that fails here keeps its contents, and delays no other.

use super::batch::{Batch, File};
use super::program::Program;
use super::sidecars::{Backup, Sidecar, check_command};
use super::steps::{Event, Part, Purpose, Rendered, Standing, Step, Target, Task, Wanted};
use std::collections::VecDeque;
use std::path::Path;
use villein_model::io::{Contents, FileOp};
use villein_model::render::revision::Revision;

#[derive(Debug)]
pub(super) struct Preparation {
    /// It has the files that are prepared.
    batch: Batch,
    file: File,
    stage: Stage,
    waiting: VecDeque<Target>,
}

#[expect(clippy::large_enum_variant, reason = "it is only returned, and taken apart at once")]
pub(super) enum Prepared {
    Partly(Preparation),
    /// The last file of the batch is written now. These targets follow.
    Interrupted(Batch, VecDeque<Target>),
    All(Batch),
}

#[derive(Debug)]
enum Stage {
    Reading,
    ReadingBackup,
    Rendering { is_own: bool },
    Drafting(Vec<u8>),
    Checking,
    RemovingDraft,
}

impl Preparation {
    /// `conflicts` counts the times that somebody else has changed a file before it could be replaced.
    pub(super) fn new(task: Task, targets: Vec<Target>, conflicts: u32) -> Preparation {
        let mut waiting = VecDeque::from(targets);
        let file = File::new(waiting.pop_front().expect("an update has a target"));
        Preparation { batch: Batch::new(task, conflicts), file, stage: Stage::Reading, waiting }
    }

    /// Goes on with the next of these targets.
    pub(super) fn resume(batch: Batch, mut waiting: VecDeque<Target>) -> Prepared {
        match waiting.pop_front() {
            Some(target) => Prepared::Partly(Preparation {
                batch,
                file: File::new(target),
                stage: Stage::Reading,
                waiting,
            }),
            None => Prepared::All(batch),
        }
    }

    pub(super) fn prepared(&self) -> impl Iterator<Item = (&Path, Standing, Option<&[u8]>)> {
        self.batch
            .files
            .iter()
            .map(|file| (&*file.target.plan.path, file.standing(), file.contents.as_deref()))
    }

    pub(super) fn step(&self) -> Step<'_> {
        let target = &self.file.target;
        let path = &target.plan.path;
        let draft = if self.is_preview() { Sidecar::Preview } else { Sidecar::Draft }.beside(path);
        match &self.stage {
            Stage::Reading if target.part == Part::Directory => {
                let op = FileOp::Directory { creates: !self.is_preview() };
                Step::File { path: path.clone(), op, like: None }
            }
            Stage::Reading => {
                let op = if self.is_preview() { FileOp::Peek } else { FileOp::Read };
                Step::File { path: path.clone(), op, like: Some(target) }
            }
            Stage::ReadingBackup => {
                Step::File { path: Sidecar::Backup.beside(path), op: FileOp::Read, like: None }
            }
            Stage::Rendering { is_own } => Step::Render {
                path,
                present: self.file.contents.as_deref(),
                loaded: self.file.last_loaded(),
                is_own: *is_own,
            },
            Stage::Drafting(new) => {
                Step::File { path: draft, op: FileOp::Keep(Contents(new)), like: Some(target) }
            }
            Stage::Checking => {
                Step::Check(check_command(target.plan.check.as_deref().unwrap_or_default(), &draft))
            }
            Stage::RemovingDraft => Step::File { path: draft, op: FileOp::Remove, like: None },
        }
    }

    pub(super) fn handle(mut self, event: Event, program: &Program) -> Prepared {
        if let Some(stage) = self.advance(event, program) {
            return Prepared::Partly(Preparation { stage, ..self });
        }

        let Preparation { mut batch, file, waiting, .. } = self;
        let is_written_early = file.is_written_early();
        batch.files.push(file);
        if is_written_early {
            Prepared::Interrupted(batch, waiting)
        } else {
            Preparation::resume(batch, waiting)
        }
    }

    fn is_preview(&self) -> bool {
        self.batch.task.purpose == Purpose::Preview
    }

    /// The next stage of the present file; `None` if it is prepared.
    fn advance(&mut self, event: Event, program: &Program) -> Option<Stage> {
        match (std::mem::replace(&mut self.stage, Stage::Reading), event) {
            (Stage::Reading, Event::File(Ok(contents))) => {
                self.file.on_read(contents, program);
                let has_backups = self.batch.task.reload.is_some()
                    && !self.is_preview()
                    && self.file.target.part != Part::Directory;
                Some(if has_backups { Stage::ReadingBackup } else { Stage::Rendering { is_own: false } })
            }
            (Stage::ReadingBackup, Event::File(Ok(backup))) => {
                let present = self.file.contents.as_deref();
                let is_restored = backup
                    .as_deref()
                    .zip(present)
                    .is_some_and(|(backup, present)| Backup::holds(backup, present));
                let backup = backup.map(|backup| Backup::decode(&backup, present));
                let is_own = is_restored || matches!(backup, Some(Backup::Replaced(_)));
                self.file.on_backup_found(backup);
                Some(Stage::Rendering { is_own })
            }
            (Stage::Rendering { .. }, Event::Rendered(rendered)) => self.on_rendered(rendered),
            (Stage::Drafting(new), Event::File(Ok(_))) => {
                self.file.want(Some(new));
                Some(Stage::Checking)
            }
            (Stage::Checking, Event::Ran(result)) => {
                if let Err(why) = result {
                    self.file.refuse(&why);
                }
                Some(Stage::RemovingDraft)
            }
            // A draft that stays is overwritten by the next one.
            (Stage::RemovingDraft, Event::File(_)) => None,
            // A disk that has not answered in time may still write it.
            (Stage::Drafting(_), Event::File(Err(why))) => {
                self.file.hold(why);
                Some(Stage::RemovingDraft)
            }
            (Stage::Reading | Stage::ReadingBackup, Event::File(Err(why))) => {
                self.file.hold(why);
                None
            }
            (_, event) => unreachable!("{event:?} is no result of this step"),
        }
    }

    fn on_rendered(&mut self, Rendered { wanted, trust, existing, mode }: Rendered) -> Option<Stage> {
        let is_preview = self.is_preview();
        let file = &mut self.file;
        file.trust = trust;
        file.existing = existing;
        file.target.plan.mode = mode;

        match wanted {
            Err(why) => file.hold(why),
            Ok(Wanted::Absent) if file.contents.is_some() => file.want(None),
            Ok(Wanted::Present | Wanted::Absent) => {}
            Ok(Wanted::Contents(new)) if !is_preview && has_already(file, &new) => {}
            Ok(Wanted::Contents(new)) if file.target.plan.check.is_some() => {
                return Some(Stage::Drafting(new));
            }
            Ok(Wanted::Contents(new)) => file.want(Some(new)),
        }
        None
    }
}

/// Whether a file has these contents, apart from its revision.
fn has_already(file: &File, new: &[u8]) -> bool {
    let Some(present) = file.contents.as_deref() else { return false };
    match file.revision {
        Some(revision) if new.len() == present.len() => {
            let mut stamped = new.to_vec();
            Revision::PLACEHOLDER.replace(&mut stamped, revision);
            stamped == present
        }
        _ => new == present,
    }
}
