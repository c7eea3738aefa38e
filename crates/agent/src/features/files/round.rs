//! One update round for the files of a service: read, render, validate and replace each, then reload the service once.
//!
//! A round performs no I/O. It returns the next [`Step`], and the caller performs it and passes back the [`Answer`]. So the
//! agent and the command line share this logic, one asynchronously and the other directly.
//!
//! A file that cannot be rendered, validated or written is left unchanged, and the others proceed. If the reload fails, all
//! files are rolled back. If it fails with the old files too, they are not the cause, and the caller may have the new ones put back.
//!
//! However a round is interrupted, a service must never be left with a file that it has not loaded. So the old contents are
//! saved in a backup beside the file before it is replaced, and the backup is removed only after the reload. A round that
//! finds a backup knows that a reload is pending. The backup also has a fingerprint of the new contents: if the file no
//! longer matches it, someone has edited the file since, and the backup is obsolete. Invariant: after a failed reload each
//! file has its previous contents, unless someone else has changed it meanwhile, or the [`Fallback`] keeps the new ones.

use crate::config::entry::file::Plan;
use crate::io::{Contents as Bytes, FileOp};
use crate::limits::FILE_TRIES;
use crate::render::template::shell_word;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use villein_core::text::Text;

/// Extension of the file that `check` reads.
const DRAFT: &str = "villein-new";

/// The same for the preview of a reload, which may run beside a round.
const PREVIEW: &str = "villein-preview";

/// Extension of the file that keeps the old contents until the reload.
const BACKUP: &str = "villein-old";

/// Extension of the file that keeps the contents from before the first round.
const ORIGINAL: &str = "before-villein";

/// Why a reload fails whatever the files say.
const LIKELY_CAUSE: &str = "the program is probably not running, or the command is wrong";

/// The next step of a round, which the caller does.
#[derive(Debug, PartialEq)]
pub enum Step<'a> {
    /// Do this with this file. [`Answer::Done`] follows.
    File(PathBuf, FileOp<'a>),
    /// Make the new contents of the file at this path; it holds these now. [`Answer::Made`] follows.
    Make(&'a Path, Option<&'a [u8]>),
    /// Run this command line in a shell. [`Answer::Ran`] follows.
    Run(Vec<u8>),
}

/// Result of a wish. Each `Err` is a message for the operator.
#[derive(Clone, Debug, PartialEq)]
pub enum Answer {
    /// The file operation is done. A file that was read has its contents here, if it exists, as does one that somebody
    /// else has changed, so that it was not replaced.
    Done(Result<Option<Vec<u8>>, String>),
    /// The new contents.
    Made(Result<Vec<u8>, String>),
    /// The command has ended with status 0, or has failed.
    Ran(Result<(), String>),
}

/// What became of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// The file held the right contents already.
    None,
    /// The file has new contents, or a reload that was due is made up for.
    Written,
}

/// Outcome of a round for one file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct End {
    /// The file.
    pub path: PathBuf,
    /// `Err` says why it stays as it was.
    pub change: Result<Change, String>,
    /// File in which its former contents are kept from now on.
    pub kept: Option<PathBuf>,
}

/// A round that is under way.
#[derive(Debug)]
pub struct Round {
    files: Vec<Part>,
    /// Command that has the service read the files.
    reload: Option<Text>,
    /// Place of the file that the present wish is about.
    at: usize,
    stage: Stage,
    /// Why the service has refused the new files, if it has.
    refusal: String,
    fallback: Fallback,
    fails_either_way: bool,
    /// The files whose new contents were put back after the rollback.
    reinstated: Vec<PathBuf>,
}

/// What happens to the new files if the reload fails with the old ones too.
#[derive(Debug, PartialEq)]
pub(super) enum Fallback {
    /// The service has rejected them, and may have died of them. The old ones stay.
    Restore,
    /// These are put back, and their reload stays due.
    Keep(Vec<PathBuf>),
    /// The service is known to be stopped. All are put back, and count as loaded, because it reads them when it starts.
    Excuse,
}

/// One file of a round.
#[derive(Debug)]
struct Part {
    plan: Plan,
    state: State,
    /// Contents of the file; `None` if there is none.
    now: Option<Vec<u8>>,
    /// Contents that the service has read last, if it has not read the present ones.
    last_read: Option<LastRead>,
    new: Vec<u8>,
    /// Contents of the file beside.
    beside: Vec<u8>,
    has_beside: bool,
    /// Whether an earlier round has left that file, so that the service may have read either contents.
    was_interrupted: bool,
    /// Times that somebody else has changed the file before it could be replaced.
    tries: u32,
    /// What the rollback has restored, and the error that the file had before the reload, if any.
    restored: Option<Vec<u8>>,
    earlier_error: Option<String>,
    kept: Option<PathBuf>,
}

/// Contents that a service has read; `None` if there was no file.
#[derive(Debug)]
struct LastRead(Option<Vec<u8>>);

#[derive(Debug, PartialEq)]
enum State {
    /// Nothing is known of the file yet.
    Fresh,
    /// The new contents are there, and accepted.
    Ready,
    /// The old contents are back, because the service has refused the new ones.
    Back,
    /// The reload has failed with those too, and the new contents are to return.
    Returning,
    Over(Result<Change, String>),
}

/// The wish that is being fulfilled.
#[derive(Debug, PartialEq)]
enum Stage {
    Look,
    LookBeside,
    Make,
    Draft,
    Check,
    /// Remove the draft, and then go on or leave the file.
    Tidy(Result<(), String>),
    /// Look for the contents that were there before the first round.
    LookFirst,
    KeepFirst,
    KeepOld,
    Replace,
    /// Remove the old contents, because the file could not be replaced.
    Drop(String),
    Reload,
    PutBack,
    ReloadOld,
    Reinstate,
    /// Remove the old contents.
    Forget,
    Over,
}

impl Round {
    /// Begins a round, whose first wish is [`wish`](Round::wish). There must be a file.
    pub fn new(plans: impl IntoIterator<Item = Plan>, reload: Option<Text>) -> Round {
        let files = plans.into_iter().map(Part::new).collect();
        Round {
            files,
            reload,
            at: 0,
            stage: Stage::Look,
            refusal: String::new(),
            fallback: Fallback::Keep(Vec::new()),
            fails_either_way: false,
            reinstated: Vec::new(),
        }
    }

    /// The present wish.
    ///
    /// # Panics
    ///
    /// If the round is over.
    pub fn wish(&self) -> Step<'_> {
        let part = &self.files[self.at];
        let Plan { path, mode, check, .. } = &part.plan;
        let (new, now) = (Bytes(&part.new), part.now.as_deref().map(Bytes));
        match &self.stage {
            Stage::Look => Step::File(path.clone(), FileOp::Read),
            Stage::LookBeside => Step::File(beside(path, BACKUP), FileOp::Read),
            Stage::Make => Step::Make(path, part.now.as_deref()),
            Stage::Draft => Step::File(beside(path, DRAFT), FileOp::Keep(new)),
            Stage::Check => {
                Step::Run(check_command(check.as_deref().unwrap_or_default(), &beside(path, DRAFT)))
            }
            Stage::Tidy(_) => Step::File(beside(path, DRAFT), FileOp::Remove),
            Stage::LookFirst => Step::File(beside(path, ORIGINAL), FileOp::Read),
            Stage::KeepFirst => Step::File(
                beside(path, ORIGINAL),
                FileOp::Keep(Bytes(part.now.as_deref().unwrap_or_default())),
            ),
            Stage::KeepOld => Step::File(beside(path, BACKUP), FileOp::Keep(Bytes(&part.beside))),
            Stage::Replace => Step::File(path.clone(), FileOp::Replace { old: now, new, mode: *mode }),
            Stage::Reload | Stage::ReloadOld => {
                Step::Run(self.reload.as_deref().unwrap_or_default().to_vec())
            }
            Stage::PutBack => match part.before() {
                None => Step::File(path.clone(), FileOp::Remove),
                Some(before) => {
                    Step::File(path.clone(), FileOp::Replace { old: now, new: Bytes(before), mode: *mode })
                }
            },
            Stage::Reinstate => {
                let (old, new) = (part.restored.as_deref().map(Bytes), now.expect("only contents return"));
                Step::File(path.clone(), FileOp::Replace { old, new, mode: *mode })
            }
            Stage::Drop(_) | Stage::Forget => Step::File(beside(path, BACKUP), FileOp::Remove),
            Stage::Over => panic!("the round is over"),
        }
    }

    /// What the service has read last of the file that the present wish is about.
    pub(super) fn loaded(&self) -> Option<&[u8]> {
        self.files[self.at].before()
    }

    /// Changes the mode with which that file is created.
    pub(super) fn set_mode(&mut self, mode: u32) {
        self.files[self.at].plan.mode = mode;
    }

    /// The file that the present wish is about, unless that concerns one of its backups, which only the agent reads.
    pub(super) fn shared_file(&self) -> Option<&Path> {
        let is_shared = matches!(
            self.stage,
            Stage::Look | Stage::Draft | Stage::Replace | Stage::PutBack | Stage::Reinstate
        );
        is_shared.then(|| &*self.files[self.at].plan.path)
    }

    /// The paths of all its files.
    pub(super) fn paths(&self) -> impl Iterator<Item = &PathBuf> {
        self.files.iter().map(|part| &part.plan.path)
    }

    /// Whether the present wish is the reload with the new files.
    pub(super) fn is_reloading(&self) -> bool {
        self.stage == Stage::Reload
    }

    /// The files that this reload is for, each with its contents and with those that the service has read last.
    pub(super) fn unloaded(&self) -> impl Iterator<Item = (&Path, Option<&[u8]>, Option<&[u8]>)> {
        let parts = self.files.iter().filter(|part| part.last_read.is_some());
        parts.map(|part| (&*part.plan.path, part.now.as_deref(), part.before()))
    }

    pub(super) fn set_fallback(&mut self, fallback: Fallback) {
        self.fallback = fallback;
    }

    /// Whether the command has failed with the new files and with the old ones.
    pub(super) fn fails_either_way(&self) -> bool {
        self.fails_either_way
    }

    /// Whether that was no failure, because the service is stopped.
    pub(super) fn is_excused(&self) -> bool {
        self.fails_either_way && self.fallback == Fallback::Excuse
    }

    pub(super) fn has_kept(&self, path: &Path) -> bool {
        self.reinstated.iter().any(|kept| kept == path)
    }

    /// Takes the answer to the present wish. `Some` when the round is over.
    pub fn answer(&mut self, answer: Answer) -> Option<Vec<End>> {
        let stage = std::mem::replace(&mut self.stage, Stage::Over);
        self.stage = match stage {
            Stage::Reload | Stage::PutBack | Stage::ReloadOld | Stage::Reinstate | Stage::Forget => {
                self.after_reload(stage, answer)
            }
            _ => self.next(stage, answer),
        };
        let is_over = self.stage == Stage::Over;
        is_over.then(|| std::mem::take(&mut self.files).into_iter().map(Part::end).collect())
    }

    /// The stage that follows for one file.
    fn next(&mut self, stage: Stage, answer: Answer) -> Stage {
        let has_reload = self.reload.is_some();
        let part = &mut self.files[self.at];
        match (stage, answer) {
            (Stage::Look, Answer::Done(Ok(now))) => {
                part.now = now;
                if has_reload { Stage::LookBeside } else { Stage::Make }
            }
            (Stage::LookBeside, Answer::Done(Ok(beside))) => {
                (part.has_beside, part.was_interrupted) = (beside.is_some(), beside.is_some());
                part.last_read = beside.map(|beside| LastRead(part.read_beside(&beside)));
                Stage::Make
            }
            (Stage::Make, Answer::Made(Ok(new))) => {
                part.new = new;
                if part.now.as_ref() == Some(&part.new) {
                    return self.end_file(Ok(Change::None));
                }
                if part.plan.check.is_some() { Stage::Draft } else { self.accept() }
            }
            (Stage::Draft, Answer::Done(Ok(_))) => Stage::Check,
            (Stage::Check, Answer::Ran(result)) => Stage::Tidy(result.map_err(|why| format!("check: {why}"))),
            // A draft that stays is overwritten by the next one.
            (Stage::Tidy(Ok(())), Answer::Done(_)) => self.accept(),
            (Stage::Tidy(Err(why)), Answer::Done(_)) => self.end_file(Err(why)),
            (Stage::LookFirst, Answer::Done(Ok(None))) => Stage::KeepFirst,
            (Stage::KeepFirst, Answer::Done(Ok(_))) => {
                part.kept = Some(beside(&part.plan.path, ORIGINAL));
                self.begin_to_write()
            }
            // Where no file can be made beside this one, it could always be overwritten all the same.
            (Stage::LookFirst | Stage::KeepFirst, Answer::Done(_)) => self.begin_to_write(),
            (Stage::KeepOld, Answer::Done(Ok(_))) => {
                part.has_beside = true;
                Stage::Replace
            }
            (Stage::Replace, Answer::Done(Ok(None))) => {
                if has_reload {
                    part.last_read.get_or_insert(LastRead(part.now.take()));
                }
                part.now = Some(std::mem::take(&mut part.new));
                self.end_file(Ok(Change::Written))
            }
            (Stage::Replace, Answer::Done(Ok(changed))) if part.tries < FILE_TRIES => {
                part.tries += 1;
                part.last_read = part.last_read.take().map(|_| LastRead(changed.clone()));
                part.now = changed;
                Stage::Make
            }
            (Stage::Replace, Answer::Done(result)) => {
                let why = result.err().unwrap_or_else(|| "another process keeps changing it".to_owned());
                // The service has read what the file holds still.
                let is_useless = part.has_beside && part.last_read.is_none();
                if is_useless { Stage::Drop(why) } else { self.end_file(Err(why)) }
            }
            (Stage::Drop(why), Answer::Done(_)) => {
                part.has_beside = false;
                self.end_file(Err(why))
            }
            (_, Answer::Done(Err(why)) | Answer::Made(Err(why)) | Answer::Ran(Err(why))) => {
                self.end_file(Err(why))
            }
            (stage, answer) => unreachable!("{answer:?} is no answer to {stage:?}"),
        }
    }

    /// Takes the new contents of a file for good. They are written when those of all others are there.
    fn accept(&mut self) -> Stage {
        self.files[self.at].state = State::Ready;
        self.advance()
    }

    fn end_file(&mut self, change: Result<Change, String>) -> Stage {
        self.files[self.at].state = State::Over(change);
        self.advance()
    }

    /// Turns to the next file, or to the service if there is none.
    fn advance(&mut self) -> Stage {
        if self.turn_to(|part| part.state == State::Fresh) {
            return Stage::Look;
        }
        if self.turn_to(|part| part.state == State::Ready) {
            let part = &self.files[self.at];
            let is_first = part.plan.is_strange && part.now.is_some() && part.kept.is_none();
            return if is_first { Stage::LookFirst } else { self.begin_to_write() };
        }
        if self.turn_to(|part| part.last_read.is_some()) { Stage::Reload } else { Stage::Over }
    }

    fn turn_to(&mut self, which: impl Fn(&Part) -> bool) -> bool {
        let found = self.files.iter().position(which);
        self.at = found.unwrap_or(self.at);
        found.is_some()
    }

    fn begin_to_write(&mut self) -> Stage {
        if self.reload.is_none() {
            return Stage::Replace;
        }
        let part = &mut self.files[self.at];
        let before = part.before();
        let kind = if before.is_some() { "file" } else { "none" };
        let head = format!("{} {kind}\n", fingerprint(&part.new));
        part.beside = [head.as_bytes(), before.unwrap_or_default()].concat();
        Stage::KeepOld
    }

    /// The stage that follows when the files are written and the service is to read them.
    fn after_reload(&mut self, stage: Stage, answer: Answer) -> Stage {
        let part = &mut self.files[self.at];
        match (stage, answer) {
            (Stage::Reload, Answer::Ran(Ok(()))) => {
                for part in &mut self.files {
                    if part.last_read.take().is_some() && part.state == State::Over(Ok(Change::None)) {
                        part.state = State::Over(Ok(Change::Written));
                    }
                }
                self.forget()
            }
            (Stage::Reload, Answer::Ran(Err(why))) => {
                self.refusal = format!("reload: {why}");
                Stage::PutBack
            }
            (Stage::PutBack, Answer::Done(result)) => {
                let why = &self.refusal;
                part.restored = part.last_read.take().and_then(|last| last.0);
                if let State::Over(Err(error)) = &part.state {
                    part.earlier_error = Some(error.clone());
                }
                part.state = match result {
                    Ok(None) => State::Back,
                    Ok(Some(_)) => {
                        State::Over(Err(format!("{why}; another process has changed the file since")))
                    }
                    Err(other) => {
                        State::Over(Err(format!("{why}; the previous file could not be restored: {other}")))
                    }
                };
                // Old contents that could not be put back stay where they are.
                part.has_beside &= part.state == State::Back;
                if self.turn_to(|part| part.last_read.is_some()) {
                    return Stage::PutBack;
                }
                if self.files.iter().any(|part| part.state == State::Back) {
                    Stage::ReloadOld
                } else {
                    self.forget()
                }
            }
            (Stage::ReloadOld, Answer::Ran(result)) => self.after_rollback(result.is_ok()),
            (Stage::Reinstate, Answer::Done(result)) => self.on_reinstated(result),
            (Stage::Forget, Answer::Done(_)) => {
                part.has_beside = false;
                self.forget()
            }
            (stage, answer) => unreachable!("{answer:?} is no answer to {stage:?}"),
        }
    }

    /// Decides which files stay rolled back, after the reload with the old ones.
    fn after_rollback(&mut self, has_reloaded: bool) -> Stage {
        self.fails_either_way = !has_reloaded && self.fallback != Fallback::Restore;
        let sequel = match (has_reloaded, self.fails_either_way) {
            (true, _) => String::new(),
            (false, false) => ", but reloading it failed too".to_owned(),
            (false, true) => format!(", but reloading it failed too: {LIKELY_CAUSE}"),
        };

        for part in self.files.iter_mut().filter(|part| part.state == State::Back) {
            let may_return = match &self.fallback {
                Fallback::Restore => false,
                Fallback::Keep(paths) => paths.contains(&part.plan.path),
                Fallback::Excuse => true,
            };
            if self.fails_either_way && may_return && part.now.is_some() {
                part.state = State::Returning;
                continue;
            }

            let undone = if part.restored.is_some() {
                "the previous file was restored"
            } else {
                "the new file was removed"
            };
            part.state = State::Over(Err(format!("{}; {undone}{sequel}", self.refusal)));
            // The file beside stays until a reload has succeeded, even if the contents are right by then.
            part.has_beside &= has_reloaded || !part.was_interrupted;
        }
        self.reinstate()
    }

    fn on_reinstated(&mut self, result: Result<Option<Vec<u8>>, String>) -> Stage {
        let (why, part) = (&self.refusal, &mut self.files[self.at]);
        if result == Ok(None) {
            self.reinstated.push(part.plan.path.clone());
        }

        let change = match result {
            Ok(None) if self.fallback == Fallback::Excuse => {
                part.earlier_error.take().map_or(Ok(Change::Written), Err)
            }
            Ok(None) => Err(format!(
                "{why}; the new file was kept, because reloading fails without it too: {LIKELY_CAUSE}"
            )),
            Ok(Some(_)) => Err(format!("{why}; another process has changed the file since")),
            Err(other) => Err(format!("{why}; {LIKELY_CAUSE}, and the new file could not be kept: {other}")),
        };
        // The file beside tells the next round that a reload is due, and what to roll back to.
        part.has_beside &= change.is_ok();
        part.state = State::Over(change);
        self.reinstate()
    }

    /// Puts the next one of the new files back.
    fn reinstate(&mut self) -> Stage {
        if self.turn_to(|part| part.state == State::Returning) { Stage::Reinstate } else { self.forget() }
    }

    /// Removes the next one of the files beside.
    fn forget(&mut self) -> Stage {
        if self.turn_to(|part| part.has_beside) { Stage::Forget } else { Stage::Over }
    }
}

impl Part {
    fn new(plan: Plan) -> Part {
        Part {
            plan,
            state: State::Fresh,
            now: None,
            last_read: None,
            new: Vec::new(),
            beside: Vec::new(),
            has_beside: false,
            was_interrupted: false,
            tries: 0,
            restored: None,
            earlier_error: None,
            kept: None,
        }
    }

    fn end(self) -> End {
        let State::Over(change) = self.state else { unreachable!("{:?} is no end", self.state) };
        End { path: self.plan.path, change, kept: self.kept }
    }

    /// Contents that the service has read last; `None` if there was no file.
    fn before(&self) -> Option<&[u8]> {
        self.last_read.as_ref().map_or(&self.now, |last| &last.0).as_deref()
    }

    /// Contents that the service has read last, from the file beside that an interrupted round has left.
    fn read_beside(&self, beside: &[u8]) -> Option<Vec<u8>> {
        let end = beside.iter().position(|&byte| byte == b'\n').unwrap_or(beside.len());
        let (head, old) = (&beside[..end], beside.get(end + 1..).unwrap_or_default());
        let replaced = self.now.as_deref().map_or_default(fingerprint);
        if head == format!("{replaced} file").as_bytes() {
            Some(old.to_vec())
        } else if head == format!("{replaced} none").as_bytes() {
            None
        } else {
            self.now.clone()
        }
    }
}

/// Tells contents from others.
pub(super) fn fingerprint(bytes: &[u8]) -> String {
    format!("{:08x}-{}", crc32fast::hash(bytes), bytes.len())
}

/// Whether this is the path of a draft or a backup, which is never a link.
pub fn is_sidecar(path: &Path) -> bool {
    let is_hidden = path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
    is_hidden
        && path
            .extension()
            .is_some_and(|end| [DRAFT, PREVIEW, BACKUP, ORIGINAL].iter().any(|own| end == *own))
}

/// Path of the draft that the preview of a reload has checked.
pub(super) fn preview_path(path: &Path) -> PathBuf {
    beside(path, PREVIEW)
}

/// Path of a file beside this one. Its name begins with a dot and has an end of its own, so that no service takes it for
/// one of its files.
fn beside(path: &Path, end: &str) -> PathBuf {
    let mut name = OsString::from(".");
    name.push(path.file_name().unwrap_or_default());
    name.push(".");
    name.push(end);
    path.with_file_name(name)
}

/// The command line, with the path for each `{}`.
pub(super) fn check_command(line: &[u8], path: &Path) -> Vec<u8> {
    let path = shell_word(&path.to_string_lossy());
    let line = String::from_utf8_lossy(line);
    line.replace("{}", &path).into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    /// Files, and a service that has read some of them.
    #[derive(Clone, Debug, Default)]
    struct World {
        files: BTreeMap<PathBuf, Vec<u8>>,
        read: BTreeMap<PathBuf, Vec<u8>>,
        commands: Vec<String>,
        /// Commands that fail, and files that cannot be made. The service fails only with new contents.
        refused: &'static str,
        /// Somebody changes the first file before it is replaced.
        concurrent_edit: Option<&'static str>,
    }

    fn plan(name: &str) -> Plan {
        Plan {
            path: format!("/d/{name}").into(),
            mode: 0o644,
            check: Some("check {}".into()),
            is_strange: false,
        }
    }

    impl World {
        fn holding(files: &[(&str, &str)]) -> World {
            let files: BTreeMap<PathBuf, Vec<u8>> = files
                .iter()
                .map(|(name, text)| (format!("/d/{name}").into(), text.as_bytes().to_vec()))
                .collect();
            World { read: files.clone(), files, ..World::default() }
        }

        /// Does up to `steps` wishes of a round that writes `new` into each file. Returns its end.
        fn run(&mut self, plans: &[Plan], new: &str, steps: usize) -> Option<Vec<End>> {
            let mut round = Round::new(plans.to_vec(), Some("reload".into()));
            (0..steps).find_map(|_| {
                let answer = self.fulfil(round.wish(), plans, new);
                round.answer(answer)
            })
        }

        fn fulfil(&mut self, wish: Step<'_>, plans: &[Plan], new: &str) -> Answer {
            let refuses =
                |line: &str| self.refused.split(' ').any(|word| !word.is_empty() && line.contains(word));
            match wish {
                Step::Make(path, _) if refuses(&format!("make{}", path.display())) => {
                    Answer::Made(Err("no".to_owned()))
                }
                Step::Make(..) => Answer::Made(Ok(new.into())),
                Step::Run(line) => {
                    let line = String::from_utf8(line).expect("it is text");
                    let is_new = plans
                        .iter()
                        .any(|plan| self.files.get(&plan.path).is_some_and(|held| held == new.as_bytes()));
                    let is_refused = refuses(&line) && (line != "reload" || is_new);
                    if line == "reload" && !is_refused {
                        let read = plans.iter().filter_map(|plan| self.files.get_key_value(&plan.path));
                        self.read = read.map(|(path, text)| (path.clone(), text.clone())).collect();
                    }
                    self.commands.push(line);
                    Answer::Ran(if is_refused { Err("no".to_owned()) } else { Ok(()) })
                }
                Step::File(path, op) => Answer::Done(Ok(self.work_on(path, op))),
            }
        }

        fn work_on(&mut self, path: PathBuf, op: FileOp<'_>) -> Option<Vec<u8>> {
            match op {
                FileOp::Read | FileOp::ReadTemplate { .. } => return self.files.get(&path).cloned(),
                FileOp::Keep(bytes) => drop(self.files.insert(path, bytes.0.to_vec())),
                FileOp::Remove => drop(self.files.remove(&path)),
                FileOp::Take | FileOp::ReadLocked => panic!("other programs need the file"),
                FileOp::Replace { old, new, .. } => {
                    if let Some(text) = self.concurrent_edit.take() {
                        self.files.insert(path.clone(), text.into());
                    }
                    let now = self.files.get(&path).cloned();
                    if now.as_deref() != old.map(|old| old.0) {
                        return now;
                    }
                    self.files.insert(path, new.0.to_vec());
                }
            }
            None
        }

        /// The files without their directory, as `NAME=TEXT`.
        fn listing(&self) -> String {
            let listing = self.files.iter().map(|(path, text)| {
                let name = path.file_name().unwrap_or_default().display();
                format!("{name}={}", String::from_utf8_lossy(text))
            });
            listing.collect::<Vec<_>>().join(" ")
        }
    }

    fn changes(ends: Option<Vec<End>>) -> Vec<Result<Change, String>> {
        ends.expect("it ends").into_iter().map(|end| end.change).collect()
    }

    #[test]
    fn a_round_checks_replaces_and_reloads() {
        let mut world = World::holding(&[("f", "a")]);
        assert_eq!(changes(world.run(&[plan("f")], "b", 99)), [Ok(Change::Written)]);
        assert_eq!(world.listing(), "f=b");
        assert_eq!(world.commands, ["check /d/.f.villein-new", "reload"]);
        assert_eq!(changes(world.run(&[plan("f")], "b", 99)), [Ok(Change::None)]);
        assert_eq!(world.commands.len(), 2, "nothing is done when nothing changed");
    }

    #[test]
    fn failed_check_or_reload_restores_the_old_file() {
        for (refused, commands) in [("check", 1), ("reload", 3)] {
            let mut world = World { refused, ..World::holding(&[("f", "a")]) };
            let why = changes(world.run(&[plan("f")], "b", 99)).remove(0).expect_err("it fails");
            assert!(why.starts_with(refused), "{why}");
            assert_eq!((world.listing().as_str(), &world.read), ("f=a", &World::holding(&[("f", "a")]).read));
            assert_eq!(world.commands.len(), commands);
        }
        let mut world = World { refused: "reload", ..World::default() };
        assert!(changes(world.run(&[plan("f")], "b", 99))[0].is_err());
        assert_eq!(world.files.len(), 0, "there was none before");
    }

    #[test]
    fn files_of_one_service_are_one_change() {
        let plans = ["f", "g", "h"].map(plan);
        let mut world = World::holding(&[("f", "a"), ("g", "a"), ("h", "b")]);
        assert_eq!(
            changes(world.run(&plans, "b", 99)),
            [Ok(Change::Written), Ok(Change::Written), Ok(Change::None)]
        );
        assert_eq!(world.listing(), "f=b g=b h=b");
        assert_eq!(world.commands, ["check /d/.f.villein-new", "check /d/.g.villein-new", "reload"]);
        world.refused = "reload";
        assert!(changes(world.run(&plans, "c", 99)).iter().all(Result::is_err));
        assert_eq!(world.listing(), "f=b g=b h=b");
        // What is wrong with one does not hold up the others.
        for refused in ["make/d/g", ".g.villein-new"] {
            let mut world = World { refused, ..World::holding(&[("f", "a"), ("g", "a"), ("h", "a")]) };
            let ends = changes(world.run(&plans, "b", 99));
            assert_eq!(ends.iter().map(Result::is_ok).collect::<Vec<_>>(), [true, false, true]);
            assert_eq!(
                (world.listing().as_str(), world.commands.last().map(String::as_str)),
                ("f=b g=a h=b", Some("reload"))
            );
        }
    }

    #[test]
    fn concurrent_edit_is_rendered_again() {
        let mut world = World { concurrent_edit: Some("mine"), ..World::holding(&[("f", "a")]) };
        let mut round = Round::new([plan("f")], Some("reload".into()));
        let mut seen = Vec::new();
        let ends = loop {
            let wish = round.wish();
            if let Step::Make(_, now) = &wish {
                seen.push(String::from_utf8_lossy(now.unwrap_or_default()).into_owned());
            }
            let answer = world.fulfil(wish, &[plan("f")], "b");
            if let Some(ends) = round.answer(answer) {
                break ends;
            }
        };
        assert_eq!((seen.join(" "), changes(Some(ends))), ("a mine".to_owned(), vec![Ok(Change::Written)]));
        assert_eq!(world.listing(), "f=b");
    }

    #[test]
    fn foreign_file_is_backed_up_once() {
        let strange = [Plan { is_strange: true, ..plan("f") }];
        let mut world = World::holding(&[("f", "mine")]);
        let ends = world.run(&strange, "b", 99).expect("it ends");
        assert_eq!(ends[0].kept.as_deref(), Some(Path::new("/d/.f.before-villein")));
        assert_eq!(world.listing(), ".f.before-villein=mine f=b");
        assert_eq!(world.run(&strange, "c", 99).expect("it ends")[0].kept, None);
        assert_eq!(world.listing(), ".f.before-villein=mine f=c");
    }

    #[test]
    fn rollback_restores_manual_edits_not_a_stale_backup() {
        for beside in ["ANCIENT", "00000000-0 file\nANCIENT", ""] {
            let mut world = World { refused: "reload", ..World::holding(&[("f", "mine")]) };
            world.files.insert("/d/.f.villein-old".into(), beside.into());
            assert!(changes(world.run(&[plan("f")], "b", 99))[0].is_err());
            assert_eq!(world.listing(), "f=mine", "{beside}");
        }
        let mut world = World { refused: "reload", ..World::holding(&[("f", "")]) };
        assert!(changes(world.run(&[plan("f")], "b", 99))[0].is_err());
        assert_eq!(world.listing(), "f=", "an empty file is a file");
    }

    proptest! {
        /// An agent may end at any moment. The next one brings files and service together.
        #[test]
        fn interrupted_rounds_are_repaired_by_the_next(
            ends in prop::collection::vec(
                (0_usize..24, "[bcd]", prop::sample::select(vec!["", "check", "reload", "make/d/g", ".f."])),
                0..4,
            ),
        ) {
            let plans = ["f", "g"].map(plan);
            let mut world = World::holding(&[("f", "a"), ("g", "a")]);
            for (steps, new, refused) in ends {
                world.refused = refused;
                world.run(&plans, &new, steps);
            }
            world.refused = "";
            prop_assert!(changes(world.run(&plans, "e", 99)).iter().all(Result::is_ok));
            prop_assert_eq!(world.listing(), "f=e g=e");
            prop_assert_eq!(world.read, world.files);
        }
    }
}
