//! What an update and its driver tell each other.

use super::evidence::ReloadFault;
use std::path::{Path, PathBuf};
use villein_config::entry::file::{FileRule, Plan, RevisionSource};
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::io::FileOp;
use villein_model::io::ownership::Ownership;
use villein_model::io::processes::Observation;
use villein_model::render::revision::Revision;

/// What holds for all files of an update.
#[derive(Clone, Debug)]
pub struct Task {
    /// The command that has the program read them.
    pub reload: Option<Text>,
    /// Why it runs.
    pub purpose: Purpose,
    /// Whether a program that runs another revision may be reloaded although no file has changed.
    pub may_repair: bool,
    /// Where the program says why it has rejected a file, as a phrase.
    pub log: &'static str,
}

/// The reason for an update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// It only shows what would be written, and ends after `check`.
    Preview,
    /// Nothing is known to have changed, but a file may be gone, or its program may have stopped.
    Look,
    /// The last update has failed.
    Retry,
    /// Something that the files read has changed.
    Follow,
    /// The operator has reloaded the agent, and may have removed the cause of earlier failures.
    Request,
}

/// One file of an update.
#[derive(Clone, Debug)]
pub struct Target {
    pub(crate) plan: Plan,
    pub(crate) loaded: Option<RevisionSource>,
    pub(crate) ownership: Option<Ownership>,
    pub(crate) is_in_place: bool,
    pub(crate) part: Part,
}

/// What a target has to do with mirrored directories.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Alone,
    /// It is such a directory. An update only creates it.
    Directory,
    /// It is a file in one.
    Mirrored,
    /// Its contents may name such files.
    Listing,
}

/// Whether a file is on the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// It has not been read.
    Unknown,
    Absent,
    /// It is new, and is removed again if its program does not load it.
    Provisional,
    Present,
}

/// What the driver must do. Each step has one [`Event`] as its result.
#[derive(Debug)]
pub enum Step<'a> {
    /// Do this with a file. [`Event::File`] follows.
    File {
        /// The target itself, or a file beside it.
        path: PathBuf,
        /// The operation.
        op: FileOp<'a>,
        /// The target whose ownership the file gets; `None` for a file that only the agent reads.
        like: Option<&'a Target>,
    },
    /// Make the contents of a file. [`Event::Rendered`] follows.
    Render {
        /// The file.
        path: &'a Path,
        /// What it holds; `None` if there is no file.
        present: Option<&'a [u8]>,
        /// What its program has loaded last.
        loaded: Option<&'a [u8]>,
        /// Whether an interrupted update has written or restored the present contents.
        is_own: bool,
    },
    /// Run this `check` in a shell. [`Event::Ran`] follows.
    Check(Vec<u8>),
    /// The same for `reload`.
    Reload(&'a [u8]),
    /// Look at the processes that read the targets. [`Event::Observed`] follows.
    Observe,
    /// Ask the program for its revision. [`Event::Answered`] follows.
    Ask(&'a RevisionSource),
    /// Let this time pass. [`Event::Elapsed`] follows.
    Pause(Duration),
}

/// The result of a step. Each `Err` is a message for the operator.
#[derive(Debug)]
pub enum Event {
    /// The contents of a file that was read, if it exists, or that was not replaced because somebody else has changed it.
    File(Result<Option<Vec<u8>>, String>),
    /// The new contents.
    Rendered(Rendered),
    /// The command has ended with status 0, or has failed.
    Ran(Result<(), String>),
    /// The processes.
    Observed(Observation),
    /// The answer to `loaded`.
    Answered(Reply),
    /// The pause is over.
    Elapsed,
}

/// What a file should hold.
#[derive(Debug)]
pub struct Rendered {
    /// `Err` says why the file keeps its contents.
    pub wanted: Result<Wanted, String>,
    /// What is known about the template that has made them.
    pub trust: Trust,
    /// Who has written the present contents.
    pub existing: Existing,
    /// The mode of a new file.
    pub mode: u32,
}

/// The state that a file should have.
#[derive(Debug)]
pub enum Wanted {
    /// The one that it has.
    Present,
    /// These contents. With `loaded`, they have a placeholder for the revision.
    Contents(Vec<u8>),
    /// There should be no file.
    Absent,
}

/// What earlier updates say about an entry with its template and values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Trust {
    /// The previous contents were made from the same, so only the cluster has changed.
    Accepted,
    /// A rollback returns to them. They count as accepted, and the present contents are never restored.
    Restored,
    /// They are new.
    #[default]
    Untried,
    /// The program has rejected them, or has ended while it should load them.
    Suspect,
}

/// Who has written the contents that an update finds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Existing {
    /// The agent, as far as it knows.
    #[default]
    Generated,
    /// The agent has never written this file.
    Foreign,
    /// Somebody has changed it since.
    Edited,
}

/// What a program has said to `loaded`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The revisions in its answer, at least one.
    Revisions(Vec<Revision>),
    /// An answer without a revision, or a failure other than a refusal.
    Unexpected(String),
    /// It refuses the connection, or the command fails.
    Refused(String),
    /// There was no answer in time.
    Silent,
}

/// How an update has ended.
#[derive(Debug)]
pub struct Outcome {
    /// One for each target, in their order.
    pub files: Vec<FileOutcome>,
    /// Whether it has reloaded the program only because that ran another revision.
    pub(crate) is_repair: bool,
}

/// What an update has done with one file.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct FileOutcome {
    /// The file.
    pub path: PathBuf,
    /// `Err` says why it is not up to date.
    pub change: Result<Change, String>,
    /// Set if its reload is the cause of that error.
    pub(crate) fault: Option<ReloadFault>,
    /// Whether the new contents have stayed despite that error.
    pub(crate) has_kept_new: bool,
    /// Whether its `check` is the cause of that error.
    pub(crate) is_refused: bool,
    pub(crate) standing: Standing,
    /// Whether a later update may still restore other contents.
    pub(crate) has_backup: bool,
    /// What it holds now.
    pub(crate) contents: Option<Vec<u8>>,
    /// Whether this update has written or restored those contents, and they are no edit.
    pub(crate) is_written: bool,
    /// Whether that is a file which did not exist before.
    pub(crate) is_created: bool,
    /// The revision in those contents, if the entry has `loaded`.
    pub(crate) revision: Option<Revision>,
    /// Whose contents were overwritten, and where their copy is.
    pub(crate) saved: Option<(Existing, PathBuf)>,
}

/// Whether a file that is up to date has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// It had the right contents already.
    None,
    /// It has new contents, or a reload that was due has been made up for.
    Written,
}

impl Target {
    /// A file without `loaded`, an owner or `in_place`.
    pub fn new(plan: Plan) -> Target {
        Target { plan, loaded: None, ownership: None, is_in_place: false, part: Part::Alone }
    }

    pub(crate) fn of(rule: &FileRule) -> Target {
        Target {
            plan: rule.plan.clone(),
            loaded: rule.loaded.clone(),
            ownership: rule.ownership.clone(),
            is_in_place: rule.is_in_place(),
            part: if rule.is_mirror() { Part::Directory } else { Part::Alone },
        }
    }
}

impl Rendered {
    /// A result about which nothing else is known.
    pub fn new(wanted: Result<Wanted, String>, mode: u32) -> Rendered {
        Rendered { wanted, trust: Trust::Untried, existing: Existing::Generated, mode }
    }
}
