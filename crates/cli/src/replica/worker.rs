//! The thread that writes the disk. Its descriptor is readable when a job has ended.
//!
//! Invariant: no operation is performed after one has failed.

use super::Exit;
use super::disk::Disk;
use std::io::{self, PipeReader, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::mpsc::{self, Sender};
use std::thread::{self, JoinHandle};
use villein_store::DiskOp;

pub(super) struct Worker {
    /// The machine waits for each job before it begins the next, except to exit.
    jobs: Sender<Vec<DiskOp>>,
    /// Has a byte for each job that has succeeded, and ends with the thread.
    results: PipeReader,
    thread: JoinHandle<Exit>,
}

impl Worker {
    pub(super) fn start(mut disk: Disk) -> io::Result<Worker> {
        let ((jobs, queue), (results, mut done)) = (mpsc::channel::<Vec<DiskOp>>(), io::pipe()?);
        let thread = thread::Builder::new().spawn(move || {
            for ops in queue {
                ops.into_iter().try_for_each(|op| disk.perform(&op))?;
                let _ = done.write_all(&[0]);
            }
            Ok(())
        })?;
        Ok(Worker { jobs, results, thread })
    }

    pub(super) fn submit(&self, ops: Vec<DiskOp>) {
        // If the thread has ended, `finish` returns its error.
        let _ = self.jobs.send(ops);
    }

    /// Waits for the oldest job.
    pub(super) fn has_succeeded(&self) -> bool {
        (&self.results).read_exact(&mut [0]).is_ok()
    }

    /// Waits for all jobs.
    pub(super) fn finish(self) -> Exit {
        drop(self.jobs);
        self.thread.join().expect("the disk's thread does not panic")
    }
}

impl AsFd for Worker {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.results.as_fd()
    }
}
