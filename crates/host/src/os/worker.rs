//! A thread with a bounded FIFO queue of jobs.
//!
//! Invariants: submitting a job never blocks, and fails if the queue is full; a closed worker still finishes its queued
//! jobs; their total weight never exceeds the capacity.

use crate::limits;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

/// Gives jobs to its thread.
#[derive(Debug)]
pub(crate) struct Worker<J> {
    jobs: Sender<(J, usize)>,
    /// Total weight of the waiting jobs.
    waiting: Arc<AtomicUsize>,
    room: usize,
    done: Receiver<()>,
}

/// Queue from which the worker's thread takes its jobs.
#[derive(Debug)]
pub(crate) struct Jobs<J> {
    given: Receiver<(J, usize)>,
    waiting: Arc<AtomicUsize>,
}

impl<J> Jobs<J> {
    /// Waits for the next job; `None` when the worker is closed and no job is left.
    pub(crate) fn next(&self) -> Option<J> {
        self.taken(self.given.recv().ok())
    }

    /// Takes the next job, if one is waiting.
    pub(crate) fn try_next(&self) -> Option<J> {
        self.taken(self.given.try_recv().ok())
    }

    /// Waits for the next job, for this time at most.
    pub(crate) fn next_within(&self, time: Duration) -> Option<J> {
        self.taken(self.given.recv_timeout(time).ok())
    }

    fn taken(&self, given: Option<(J, usize)>) -> Option<J> {
        let (job, weight) = given?;
        self.waiting.fetch_sub(weight, Ordering::Relaxed);
        Some(job)
    }
}

impl<J: Send + 'static> Worker<J> {
    /// Starts a thread that does `work`. `room` is the number of jobs that may wait, or the number of bytes for jobs
    /// submitted with `submit_bytes`. `Jobs` ends when the worker is closed.
    pub(crate) fn start(
        thread: thread::Builder,
        room: usize,
        work: impl FnOnce(Jobs<J>) + Send + 'static,
    ) -> io::Result<Worker<J>> {
        let (jobs, given) = channel();
        let waiting = Arc::<AtomicUsize>::default();
        let to_do = Jobs { given, waiting: waiting.clone() };
        let (finished, done) = channel();
        thread.spawn(move || {
            work(to_do);
            // This fails if the caller does not wait for the end, which is fine.
            let _ = finished.send(());
        })?;
        Ok(Worker { jobs, waiting, room, done })
    }

    /// Gives the thread a job. `Err` returns the job if there is no room or the thread has ended.
    pub(crate) fn submit(&self, job: J) -> Result<(), J> {
        self.submit_weighted(1, job)
    }

    fn submit_weighted(&self, weight: usize, job: J) -> Result<(), J> {
        // Only the owner of the worker adds to the weight, so it cannot grow between these lines.
        if self.waiting.load(Ordering::Relaxed).saturating_add(weight) > self.room {
            return Err(job);
        }
        self.waiting.fetch_add(weight, Ordering::Relaxed);
        self.jobs.send((job, weight)).map_err(|refused| refused.0.0)
    }

    /// Closes the worker: it takes no more jobs, and finishes those that it has.
    pub(crate) fn close(self) -> Ending {
        Ending(self.done)
    }
}

impl Worker<Vec<u8>> {
    /// Gives the thread a piece of text, which takes as much room as it has bytes.
    pub(crate) fn submit_bytes(&self, bytes: Vec<u8>) -> Result<(), Vec<u8>> {
        self.submit_weighted(bytes.len(), bytes)
    }
}

/// End of the thread of a closed worker.
#[derive(Debug)]
pub(crate) struct Ending(Receiver<()>);

impl Ending {
    /// Waits until the thread has finished, or until this time.
    pub(crate) fn wait(&self, until: Instant) {
        // The thread is late or has ended. In both cases there is nothing more to wait for.
        let _ = self.0.recv_timeout(until.saturating_duration_since(Instant::now()));
    }
}

/// Prepares a thread that only waits and copies.
pub(crate) fn thread_named(name: &str) -> thread::Builder {
    thread::Builder::new().name(name.to_owned()).stack_size(limits::THREAD_STACK)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn excess_jobs_are_returned_and_others_run_in_order() {
        let (go, wait) = channel::<()>();
        let (done, results) = channel();
        let worker = Worker::start(thread_named("test"), 2, move |jobs| {
            wait.recv().expect("it is told");
            while let Some(job) = jobs.next() {
                done.send(job).expect("the test listens");
            }
        })
        .expect("a thread");
        assert_eq!(
            (1..=4).map(|job| worker.submit(job)).collect::<Vec<_>>(),
            [Ok(()), Ok(()), Err(3), Err(4)]
        );
        let ending = worker.close();
        go.send(()).expect("it waits");
        ending.wait(Instant::now() + std::time::Duration::from_mins(1));
        assert_eq!(results.try_iter().collect::<Vec<_>>(), [1, 2]);
    }

    #[test]
    fn queued_bytes_count_until_taken() {
        let (go, wait) = channel::<()>();
        let worker = Worker::start(thread_named("test"), 5, move |pieces| {
            wait.recv().expect("it is told");
            assert_eq!(
                std::iter::from_fn(|| pieces.next()).collect::<Vec<_>>(),
                [b"abc".to_vec(), b"de".to_vec()]
            );
            assert_eq!(pieces.waiting.load(Ordering::Relaxed), 0);
        })
        .expect("a thread");
        let given = ["abc", "def", "de"].map(|piece| worker.submit_bytes(piece.into()).is_ok());
        assert_eq!(given, [true, false, true]);
        go.send(()).expect("it waits");
        let Worker { jobs, done, .. } = worker;
        drop(jobs);
        assert_eq!(done.recv(), Ok(()), "the thread does not panic");
    }
}
