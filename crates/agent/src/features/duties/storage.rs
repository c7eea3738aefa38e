//! The files in which a voter persists its state, beside the snapshot.
//!
//! One holds a bound above all fencing tokens, in the format of release 0.2.0. Another holds the longest lease time that the
//! voter has granted. A third, in the run directory, has all its grants: a voter writes it at an orderly exit, and the next
//! one removes it before it votes.

use crate::cx::Cx;
use crate::cx::faults::{FailedFile, Fault};
use crate::cx::ids::FileOwner;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use villein_config::Settings;
use villein_core::lease::Input;
use villein_core::note::Level;
use villein_core::time::Duration;
use villein_model::io::{Contents, FileContents, FileId, FileOp};
use villein_model::text::escape;

/// What the files hold: the bound, and the longest time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Found {
    pub(super) bound: u64,
    pub(super) longest: Duration,
}

/// The files, and the operations on them that are under way.
#[derive(Debug, Default)]
pub(super) struct Storage {
    under_way: BTreeMap<FileId, Task>,
    found: Found,
    /// What the last voter has granted; empty if that is not known.
    memory: Vec<u8>,
}

#[derive(Clone, Copy, Debug)]
enum Task {
    TakeMemory,
    ReadBound,
    ReadLongest,
    Bound(u64),
    Longest(Duration),
}

/// What has become of an operation.
#[derive(Debug)]
pub(super) enum News {
    /// All files have been read.
    Read(Found),
    /// A number has been written, or not.
    Saved(Input<'static>),
}

impl Storage {
    /// Begins to read the files; returns whether there can be any.
    pub(super) fn read(&mut self, cx: &mut Cx<'_>) -> bool {
        if path(cx.settings, "").is_none() {
            return false;
        }
        self.run(Task::ReadBound, cx);
        self.run(Task::ReadLongest, cx);
        self.run(Task::TakeMemory, cx);
        true
    }

    pub(super) fn is_saving_bound(&self) -> bool {
        self.under_way.values().any(|task| matches!(task, Task::Bound(_)))
    }

    /// What the last voter has granted, once.
    pub(super) fn take_memory(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.memory)
    }

    /// Writes down what this voter has granted. It does not vote any more.
    pub(super) fn leave(&mut self, memory: &[u8], cx: &mut Cx<'_>) {
        if let Some(path) = memory_path(cx.settings) {
            let id = self.begin(Task::TakeMemory, cx);
            cx.out.file(id, path, FileOp::Keep(Contents(memory)));
        }
    }

    fn begin(&mut self, task: Task, cx: &mut Cx<'_>) -> FileId {
        let id = cx.ids.new_file(FileOwner::Voter);
        self.under_way.insert(id, task);
        id
    }

    /// Keeps a bound above the numbers of all leases. Without a file, the time of day takes its place.
    pub(super) fn save(&mut self, bound: u64, cx: &mut Cx<'_>) -> Option<Input<'static>> {
        (!self.run(Task::Bound(bound), cx)).then_some(Input::Saved(bound))
    }

    /// Keeps the longest time of a grant. A program without a file grants only the usual time, because it is replaced often.
    pub(super) fn save_time(&mut self, time: Duration, cx: &mut Cx<'_>) -> Option<Input<'static>> {
        let kept = if cx.settings.is_embedded { Duration::ZERO } else { time };
        (!self.run(Task::Longest(time), cx)).then_some(Input::SavedTime(kept))
    }

    fn run(&mut self, task: Task, cx: &mut Cx<'_>) -> bool {
        let path = match task {
            Task::TakeMemory => memory_path(cx.settings),
            Task::ReadBound | Task::Bound(_) => path(cx.settings, ""),
            Task::ReadLongest | Task::Longest(_) => path(cx.settings, ".longest"),
        };
        let Some(path) = path else { return false };
        let id = self.begin(task, cx);
        let number = match task {
            Task::TakeMemory => {
                cx.out.file(id, path, FileOp::Take);
                return true;
            }
            Task::ReadBound | Task::ReadLongest => {
                cx.out.file(id, path, FileOp::Read);
                return true;
            }
            Task::Bound(bound) => bound,
            Task::Longest(time) => time.as_nanos() as u64,
        };
        cx.out.file(id, path, FileOp::Keep(Contents(format!("{number}\n").as_bytes())));
        true
    }

    /// Handles the end of an operation; `None` while others are under way.
    pub(super) fn on_file(
        &mut self,
        id: FileId,
        result: &Result<Option<FileContents>, &str>,
        cx: &mut Cx<'_>,
    ) -> Option<News> {
        let task = self.under_way.remove(&id)?;
        let written = match task {
            Task::Bound(_) => Some(FailedFile::FencingTokens),
            Task::Longest(_) => Some(FailedFile::LongestLease),
            Task::ReadBound | Task::ReadLongest | Task::TakeMemory => None,
        };
        if let Err(why) = result {
            let why = escape::line(why.as_bytes());
            let text = match task {
                Task::ReadBound | Task::ReadLongest | Task::TakeMemory => {
                    format!("cannot read this voter's saved lease state: {why}")
                }
                Task::Bound(_) => {
                    format!("cannot save fencing tokens, so this voter will soon stop granting leases: {why}")
                }
                Task::Longest(_) => {
                    format!("cannot save the lease duration, so this voter cannot grant ends_in: {why}")
                }
            };
            if !written.is_some_and(|file| cx.faults.is_unwritten(file)) {
                cx.log_sparingly("lease file errors", (Level::Err, "agent"), &text);
            }
            if let Some(file) = written {
                cx.faults.record(Fault::WriteFailed(file, why.into_owned()), cx.clock.now);
            }
        } else if let Some(file) = written {
            cx.faults.on_written(file);
        }
        let kept = result.as_ref().ok().and_then(Option::as_ref);
        if let Task::TakeMemory = task {
            self.memory = kept.map_or_default(|FileContents(bytes)| bytes.clone());
        }
        let text = kept.map_or_default(|FileContents(bytes)| String::from_utf8_lossy(bytes));
        let number = text.trim().parse().unwrap_or(0);
        match task {
            Task::TakeMemory => {}
            Task::ReadBound => self.found.bound = number,
            // A file that has lost its tail has too short a duration, which is worse than none.
            Task::ReadLongest if !text.ends_with('\n') => {}
            Task::ReadLongest => self.found.longest = Duration::from_nanos(number),
            Task::Bound(bound) => {
                self.found.bound = if result.is_ok() { bound } else { self.found.bound };
                return Some(News::Saved(Input::Saved(self.found.bound)));
            }
            Task::Longest(time) => {
                self.found.longest = if result.is_ok() { time } else { self.found.longest };
                return Some(News::Saved(Input::SavedTime(self.found.longest)));
            }
        }
        self.under_way.is_empty().then_some(News::Read(self.found))
    }
}

/// File in the run directory.
fn memory_path(settings: &Settings) -> Option<PathBuf> {
    let folder = &settings.process_env.run_files;
    let path = [folder, &b".votes"[..]].concat();
    (!folder.is_empty()).then(|| OsString::from_vec(path).into())
}

/// File beside the snapshot.
fn path(settings: &Settings, name: &str) -> Option<PathBuf> {
    let snapshot = settings.snapshot_path.as_ref()?;
    let mut path = OsString::from(snapshot);
    path.push(".leases");
    path.push(name);
    Some(path.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cx::testing::TestCx;
    use villein_config::testing::config;

    #[test]
    fn damaged_duration_counts_as_unknown() {
        let file = |text: &str| Ok(Some(FileContents(text.into())));
        let cases = [
            (file("30500000000\n"), Duration::from_millis(30_500)),
            (file("3050000000"), Duration::ZERO),
            (file("\0\0\0\n"), Duration::ZERO),
            (Ok(None), Duration::ZERO),
            (Err("input/output error"), Duration::ZERO),
        ];
        for (result, longest) in cases {
            let (mut storage, mut test) = (Storage::default(), TestCx::new(config()));
            let id = storage.begin(Task::ReadLongest, &mut test.cx());
            let news = storage.on_file(id, &result, &mut test.cx());
            assert!(matches!(news, Some(News::Read(found)) if found.longest == longest), "{result:?}");
        }
    }

    #[test]
    fn failed_write_is_logged_once_until_one_succeeds() {
        let (mut storage, mut test) = (Storage::default(), TestCx::new(config()));
        let full = || Err("disk full");
        for (result, lines) in [(full(), 1), (full(), 1), (Ok(None), 1), (full(), 2)] {
            test.advance(Duration::from_hours(1));
            let id = storage.begin(Task::Bound(1), &mut test.cx());
            storage.on_file(id, &result, &mut test.cx());
            assert_eq!(test.printed().matches("cannot save fencing tokens").count(), lines);
            assert_eq!(test.cx().faults.is_unwritten(FailedFile::FencingTokens), result.is_err());
        }
    }
}
