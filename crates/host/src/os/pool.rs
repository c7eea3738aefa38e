//! Threads for blocking jobs that recur, such as health checks. Starting and ending a thread costs more than such a job.
//!
//! Invariants: a job never waits for another one; idle threads are bounded, never wake up, and end with the pool.

use crate::limits;
use crate::os::worker::thread_named;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::{fmt, io};

/// Runs each job on an idle thread, or else on a new one.
#[derive(Default)]
pub(crate) struct Pool(Arc<Shared>);

impl Pool {
    /// `Err` if a thread is needed and cannot be started.
    pub(crate) fn run(&self, job: impl FnOnce() + Send + 'static) -> io::Result<()> {
        let mut state = self.0.lock();
        if state.idle > state.jobs.len() {
            state.jobs.push(Box::new(job));
            drop(state);
            self.0.changed.notify_one();
            return Ok(());
        }
        drop(state);
        let shared = self.0.clone();
        let work = move || {
            job();
            while let Some(job) = shared.next() {
                job();
            }
        };
        thread_named("probe").spawn(work).map(drop)
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.0.lock().is_closed = true;
        self.0.changed.notify_all();
    }
}

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pool").field("idle", &self.0.lock().idle).finish()
    }
}

type Job = Box<dyn FnOnce() + Send>;

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// At most one for each idle thread.
    jobs: Vec<Job>,
    idle: usize,
    is_closed: bool,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for a job. `None` if this thread is not needed any more.
    fn next(&self) -> Option<Job> {
        let mut state = Some(self.lock()).filter(|state| state.idle < limits::IDLE_THREADS)?;
        state.idle += 1;
        let waited = self.changed.wait_while(state, |state| state.jobs.is_empty() && !state.is_closed);
        let mut state = waited.unwrap_or_else(PoisonError::into_inner);
        state.idle -= 1;
        state.jobs.pop()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;
    use std::sync::{Barrier, mpsc};
    use std::thread::{self, ThreadId};

    /// Runs jobs that end only when all have begun. Returns their threads, once the surplus ones have ended.
    fn together(pool: &Pool, jobs: usize) -> HashSet<ThreadId> {
        let (barrier, (sender, receiver)) = (Arc::new(Barrier::new(jobs)), mpsc::channel());
        for (barrier, sender) in vec![(barrier, sender); jobs] {
            let job = move || {
                barrier.wait();
                sender.send(thread::current().id()).expect("the test waits");
            };
            pool.run(job).expect("a thread");
        }
        let threads = receiver.iter().collect();
        while pool.0.lock().idle + 1 != Arc::strong_count(&pool.0) {
            thread::yield_now();
        }
        threads
    }

    #[test]
    fn jobs_run_concurrently_with_bounded_idle_threads() {
        let pool = Pool::default();
        let [first, second] = [(); 2].map(|()| together(&pool, limits::IDLE_THREADS + 5));
        assert_eq!(first.intersection(&second).count(), limits::IDLE_THREADS);
        let shared = Arc::downgrade(&pool.0);
        drop(pool);
        while shared.strong_count() > 0 {
            thread::yield_now();
        }
    }
}
