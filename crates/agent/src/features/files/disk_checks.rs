//! Runs `check` on the files as they are on the disk, to find what would stop their program's next start. Only the files
//! whose loads the agent can confirm are checked.
//!
//! A check may take minutes, so it runs beside the rounds and delays none.
//! Invariant: a result counts only if no round has rendered other contents meanwhile.

use super::file::GeneratedFile;
use super::groups::Groups;
use super::operations::command_result;
use super::update::sidecars::check_command;
use crate::cx::Cx;
use crate::cx::child::{Command, log_unredacted};
use crate::cx::ids::ChildOwner;
use crate::limits::FILE_COMMAND;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use villein_core::note::Level;
use villein_core::time::{Duration, Instant};
use villein_model::io::{ChildId, ChildStatus};
use villein_model::text::escape;

/// Interval at which `check` runs on a file as it is on the disk. Checks load whole configurations, so they are not cheap.
const DISK_CHECK_INTERVAL: Duration = Duration::from_hours(1);

/// The same after a start, a reload or a failure.
const DISK_CHECK_SOON: Duration = Duration::from_secs(60);

/// The same if a round works on the file.
const DISK_CHECK_POSTPONED: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct DiskChecks {
    queue: BTreeSet<(Instant, PathBuf)>,
    running: Option<Run>,
}

#[derive(Debug)]
struct Run {
    path: PathBuf,
    command: Command,
    made: Option<u64>,
}

impl DiskChecks {
    /// Plans the first check of each file. The operator may just have repaired one that fails.
    pub(super) fn on_reload(&mut self, groups: &Groups, now: Instant) {
        let running = self.running.as_ref().map(|run| &run.path);
        let files = groups.files().filter(|file| is_checked(file) && Some(&file.rule.plan.path) != running);
        let due = |file: &GeneratedFile| {
            if file.disk.check_failure.is_some() { now } else { now + DISK_CHECK_SOON }
        };
        self.queue = files.map(|file| (due(file), file.rule.plan.path.clone())).collect();
    }

    pub(super) fn deadline(&self, may_begin: bool) -> Option<Instant> {
        match &self.running {
            Some(run) => run.command.deadline(),
            None => self.queue.first().filter(|_| may_begin).map(|(due, _)| *due),
        }
    }

    pub(super) fn on_tick(&mut self, groups: &mut Groups, may_begin: bool, cx: &mut Cx<'_>) {
        if let Some(result) = self.running.as_mut().and_then(|run| run.command.on_tick(cx)) {
            self.end(result, groups, cx);
        }
        while may_begin
            && self.running.is_none()
            && let Some(next) = self.queue.first().filter(|(due, _)| *due <= cx.clock.now).cloned()
        {
            self.queue.remove(&next);
            self.begin(next.1, groups, cx);
        }
    }

    pub(super) fn on_child(
        &mut self,
        (id, status): (ChildId, &ChildStatus),
        output: &[u8],
        groups: &mut Groups,
        cx: &mut Cx<'_>,
    ) {
        let Some(run) = self.running.as_ref().filter(|run| run.command.id == id) else { return };
        let has_values = find(groups, &run.path).is_none_or(|file| file.lookups.is_some());
        let result = command_result(&run.command, status, output, has_values);
        if result.is_err() && !has_values {
            log_unredacted("a file's check command", status, output, cx);
        }
        self.end(result, groups, cx);
    }

    fn begin(&mut self, path: PathBuf, groups: &Groups, cx: &mut Cx<'_>) {
        let now = cx.clock.now;
        match groups.idle_files().find(|file| file.rule.plan.path == path) {
            Some(file) if file.disk.exists && file.disk.is_confirmable => {
                let line = check_command(file.rule.plan.check.as_deref().unwrap_or_default(), &path);
                let command = Command::start(ChildOwner::Files, &line, FILE_COMMAND, cx);
                self.running = Some(Run { path, command, made: file.disk.made });
            }
            // The file may wait for its first members, and its program may not have been seen yet.
            Some(_) => _ = self.queue.insert((now + DISK_CHECK_SOON, path)),
            None => _ = self.queue.insert((now + DISK_CHECK_POSTPONED, path)),
        }
    }

    fn end(&mut self, result: Result<(), String>, groups: &mut Groups, cx: &mut Cx<'_>) {
        let Some(Run { path, made, .. }) = self.running.take() else { return };
        let Some(file) = find(groups, &path).filter(|file| is_checked(file)) else { return };
        let is_outdated = file.disk.made != made;

        let pause = match result {
            // The round has checked its own contents, so nothing is lost while a file keeps changing.
            _ if is_outdated => DISK_CHECK_SOON,
            Ok(()) => {
                if file.disk.check_failure.take().is_some() {
                    cx.log(Level::Info, "agent", &format!("file {} passes its check again", file.shown()));
                }
                DISK_CHECK_INTERVAL
            }
            Err(why) => {
                report_failure(file, &why, cx);
                DISK_CHECK_SOON
            }
        };
        self.queue.insert((cx.clock.now + pause, path));
    }
}

fn is_checked(file: &GeneratedFile) -> bool {
    file.rule.has_program() && file.rule.plan.check.is_some() && !file.rule.is_mirror()
}

fn find<'a>(groups: &'a mut Groups, path: &Path) -> Option<&'a mut GeneratedFile> {
    groups.files_mut().find(|file| file.rule.plan.path == path)
}

fn report_failure(file: &mut GeneratedFile, why: &str, cx: &mut Cx<'_>) {
    let why = format!("check: {}", escape::line(why.as_bytes()));
    let known = file.disk.check_failure.take();
    if known.is_none() {
        let text = format!("file {} would stop the next start of its program: {why}", file.shown());
        cx.log(Level::Warn, "agent", &text);
    }
    file.disk.check_failure = Some((known.map_or(cx.clock.now, |(since, _)| since), why));
}
