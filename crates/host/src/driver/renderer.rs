//! Renders generated files on threads, so that no template delays the event loop.
//!
//! A thread ends when no job is left, which returns its stack. Invariant: each job gets one answer. If it cannot be run here,
//! the answer is empty, and the agent runs it.

use crate::inbox::Sender;
use crate::limits::{RENDER_STACK, RENDER_THREADS};
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use villein_agent::io::Input;
use villein_agent::io::render::{RenderId, RenderJob, RenderOutput};

#[derive(Debug)]
pub(super) struct Renderer {
    inbox: Sender,
    queue: Arc<Mutex<Queue>>,
}

/// The agent has a bounded number of renders under way.
#[derive(Debug, Default)]
struct Queue {
    jobs: VecDeque<(RenderId, RenderJob)>,
    /// Those that will look for another job before they end.
    threads: usize,
}

impl Renderer {
    pub(super) fn new(inbox: Sender) -> Renderer {
        Renderer { inbox, queue: Arc::default() }
    }

    /// Returns the answer if there is no thread for the job; otherwise it arrives later.
    pub(super) fn start(&self, id: RenderId, job: &RenderJob) -> Option<Input<'static>> {
        let mut queue = locked(&self.queue);
        if queue.threads < RENDER_THREADS && self.spawn() {
            queue.threads += 1;
        }
        if queue.threads == 0 {
            return Some(Input::Rendered { id, output: RenderOutput::default() });
        }
        queue.jobs.push_back((id, job.clone()));
        None
    }

    fn spawn(&self) -> bool {
        let (inbox, queue) = (self.inbox.clone(), self.queue.clone());
        let thread = thread::Builder::new().name("render".to_owned()).stack_size(RENDER_STACK);
        thread.spawn(move || work(&queue, &inbox)).is_ok()
    }
}

fn work(queue: &Mutex<Queue>, inbox: &Sender) {
    while let Some((id, job)) = next_job(queue) {
        // The agent then meets the same panic, instead of waiting for ever.
        let output = catch_unwind(AssertUnwindSafe(|| job.run())).unwrap_or_default();
        if inbox.queue_blocking(Input::Rendered { id, output }).is_err() {
            return;
        }
    }
}

/// A thread that gets no job must end.
fn next_job(queue: &Mutex<Queue>) -> Option<(RenderId, RenderJob)> {
    let mut queue = locked(queue);
    let job = queue.jobs.pop_front();
    if job.is_none() {
        queue.threads -= 1;
    }
    job
}

fn locked(queue: &Mutex<Queue>) -> MutexGuard<'_, Queue> {
    queue.lock().unwrap_or_else(PoisonError::into_inner)
}
