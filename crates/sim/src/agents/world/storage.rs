//! The files of a host: the snapshot, the events file, and all others.
//!
//! As on a real host, other files are replaced atomically and durably, one after the other. An agent that exits waits for
//! its writes, and one that is killed does not. A power loss tears what was appended lately without a sync.

use super::{Environment, Host, Message, World};
use crate::network::HostId;
use std::path::Path;
use villein_agent::io::{Input, SyncTarget, Tail};
use villein_core::time::{Duration, Instant};
use villein_model::io::{Contents, FileContents, FileId, FileOp, KeepOp, OwnedFileOp, SaveId, StoreOp};

/// Error of every write to a full disk.
pub const DISK_FULL: &str = "no space left on device";

/// Files below this directory are in memory, so they can be written while the disk is full.
const RUN_DIR: &str = "/run/";

/// An operation on a file that is under way.
pub(super) struct DiskJob {
    id: Result<FileId, SaveId>,
    path: String,
    op: Operation,
}

enum Operation {
    Whole(OwnedFileOp),
    Append(Tail),
}

/// Time after which Linux writes a dirty page to the disk.
const WRITEBACK: Duration = Duration::from_secs(30);

/// The end of a file that is only in the page cache.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unsynced {
    offset: usize,
    until: Instant,
}

impl DiskJob {
    pub(super) fn file(id: FileId, path: &Path, op: FileOp<'_>) -> DiskJob {
        DiskJob { id: Ok(id), path: path.display().to_string(), op: Operation::Whole(OwnedFileOp::of(op)) }
    }

    pub(super) fn append(id: FileId, path: &Path, tail: &Tail) -> DiskJob {
        DiskJob { id: Ok(id), path: path.display().to_string(), op: Operation::Append(tail.clone()) }
    }

    pub(super) fn save(id: SaveId, path: &Path, bytes: Contents<'_>) -> DiskJob {
        DiskJob {
            id: Err(id),
            path: path.display().to_string(),
            op: Operation::Whole(OwnedFileOp::of(FileOp::Keep(bytes))),
        }
    }
}

impl<L> Host<L> {
    /// Contents of a file as text; empty if there is none.
    pub fn file(&self, path: &str) -> String {
        self.files.get(path).map_or_default(ToString::to_string)
    }

    /// Whether the agent waits for an operation on a file.
    pub(in crate::agents) fn has_disk_jobs(&self) -> bool {
        !self.run.disk_jobs.is_empty()
    }

    /// Appends what the driver records about a handler's process.
    pub(in crate::agents) fn append_events(&mut self, records: &[u8]) {
        if !self.run.has_lost_events {
            self.events.extend(records);
        }
    }

    /// Removes the files that do not outlast a boot.
    pub(in crate::agents) fn clear_run_dir(&mut self) {
        self.files.retain(|path, _| !path.starts_with(RUN_DIR));
        self.locked.clear();
    }

    /// Tears the ends of files that have not reached the disk.
    pub(in crate::agents) fn lose_page_cache(&mut self, now: Instant) {
        for (path, unsynced) in std::mem::take(&mut self.unsynced) {
            if let Some(file) = self.files.get_mut(&path)
                && now < unsynced.until
            {
                *file = file[..file.len().min(unsynced.offset + 1)].into();
            }
        }
    }

    fn append(&mut self, path: &str, tail: &Tail, now: Instant) -> Result<(), &'static str> {
        if now < self.full_until {
            return Err(DISK_FULL);
        }
        let offset = tail.offset as usize;
        let file = self.files.get_mut(path).filter(|file| file.len() == offset);
        let file = file.ok_or("another program has changed it")?;
        *file = [&file[..], &tail.bytes.0].concat().into();

        let earlier = self.unsynced.remove(path).filter(|unsynced| now < unsynced.until);
        if !tail.is_durable {
            self.unsynced
                .insert(path.to_owned(), earlier.unwrap_or(Unsynced { offset, until: now + WRITEBACK }));
        }
        Ok(())
    }

    fn perform(&mut self, job: &DiskJob, now: Instant) -> Result<Option<FileContents>, &'static str> {
        let path = &job.path;
        let op = match &job.op {
            Operation::Whole(op) => op.op(),
            Operation::Append(tail) => return self.append(path, tail, now).map(|()| None),
        };

        let present = self.files.get(path).cloned();
        let is_full = now < self.full_until && !path.starts_with(RUN_DIR);
        let answer = match op {
            FileOp::Read | FileOp::Peek | FileOp::ReadTemplate { .. } => present,
            FileOp::TestPublic => self.public.contains(path).then(Default::default),
            // An empty file whose path ends with a slash stands for a directory.
            FileOp::Directory { creates } => {
                let marker = format!("{}/", path.trim_end_matches('/'));
                let found = self.files.get(&marker).cloned();
                if creates {
                    self.files.entry(marker).or_default();
                }
                found
            }
            FileOp::ReadLocked => present.filter(|_| self.locked.contains(path)),
            FileOp::Replace { old, .. } if present.as_deref() != old.map(|old| old.0) => {
                Some(present.unwrap_or_default())
            }
            FileOp::Keep(_) | FileOp::Replace { .. } if is_full => return Err(DISK_FULL),
            FileOp::Keep(_) if now < self.unwritable.1 && path.starts_with(&self.unwritable.0) => {
                self.run.denied.get_or_insert((path.clone(), now));
                return Err("permission denied");
            }
            FileOp::Keep(new) | FileOp::Replace { new, .. } => {
                self.unsynced.remove(path);
                self.files.insert(path.clone(), new.0.into()).and(None)
            }
            FileOp::Remove => {
                // The agent no longer needs the write that was denied.
                self.run.denied.take_if(|(denied, _)| denied == path);
                self.files.remove(path).and(None)
            }
            FileOp::Take => self.files.remove(path),
        };
        Ok(answer.map(|contents| FileContents(contents.into())))
    }
}

impl<E: Environment> World<E> {
    pub(super) fn store(&mut self, id: HostId, op: StoreOp<'_>) {
        let host = &mut self.hosts[id.index()];
        let is_full = self.now < host.full_until;
        host.snapshot.set_full(is_full);
        if matches!(op, StoreOp::Sync) {
            return self.finish_sync(id, None);
        }

        // The real driver takes back the part of an append that has fitted.
        if is_full && matches!(op, StoreOp::Append(_)) || !host.snapshot.perform(op) {
            let delay = self.quick();
            self.post(id, delay, Input::StoreFailed { why: DISK_FULL });
        }
    }

    pub(super) fn finish_sync(&mut self, id: HostId, target: Option<SyncTarget>) {
        let host = &mut self.hosts[id.index()];
        if self.now < host.syncs_hung_until {
            let delay = host.syncs_hung_until.since(self.now);
            return self.post(id, delay, Message::SyncDue(target));
        }

        if target != Some(SyncTarget::Events) {
            host.snapshot.perform(StoreOp::Sync);
        }
        if let Some(target) = target {
            self.give(id, Input::Synced(target));
        }
    }

    /// A write that fails empties the events file, and nothing is appended until it is replaced.
    pub(super) fn keep(&mut self, id: HostId, op: KeepOp<'_>) {
        let host = &mut self.hosts[id.index()];
        match op {
            KeepOp::Replace(records) => (host.events, host.run.has_lost_events) = (records.0.to_vec(), false),
            KeepOp::Append(records) | KeepOp::Start { records, .. } => host.append_events(records.0),
        }
        if self.now < host.full_until && !std::mem::replace(&mut host.run.has_lost_events, true) {
            host.events.clear();
            let delay = self.quick();
            self.post(id, delay, Input::KeepFailed { why: DISK_FULL });
        }
    }

    pub(super) fn list_directory(&mut self, id: HostId, directory: &Path) {
        let name = |path: &String| Some(Path::new(path).strip_prefix(directory).ok()?.display().to_string());
        let names = self.hosts[id.index()].files.keys().filter_map(name).collect();
        self.post(id, Duration::ZERO, Input::DirectoryListed(names));
    }

    pub(super) fn begin_disk_job(&mut self, id: HostId, job: DiskJob) {
        let is_slow = self.now < self.hosts[id.index()].slow_until;
        let time = if is_slow { self.rng.duration_below(Duration::from_secs(1)) } else { self.quick() };
        let Host { run, hung_until, .. } = &mut self.hosts[id.index()];
        run.disk_jobs.push_back(job);
        run.disk_idle = run.disk_idle.max(self.now).max(*hung_until) + time;
        let delay = run.disk_idle.since(self.now);
        self.post(id, delay, Message::DiskDone);
    }

    pub(super) fn finish_disk_job(&mut self, id: HostId) {
        let host = &mut self.hosts[id.index()];
        let Some(job) = host.run.disk_jobs.pop_front() else { return };
        let result = host.perform(&job, self.now);
        match job.id {
            Ok(file) => self.give(id, Input::File { id: file, result }),
            Err(save) => self.give(id, Input::Saved { id: save, result: result.map(drop) }),
        }
    }

    pub(super) fn flush_disk_jobs(&mut self, id: HostId) {
        let host = &mut self.hosts[id.index()];
        while let Some(job) = host.run.disk_jobs.pop_front() {
            // No agent is left to hear of a failure.
            let _ = host.perform(&job, self.now);
        }
    }
}
