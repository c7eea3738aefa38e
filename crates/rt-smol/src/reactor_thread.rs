//! Runs a future on the thread in which `async-io` waits for sockets and timers.
//!
//! That thread cannot be turned off. A future on any other thread therefore needs two wake-ups for each datagram, and a
//! wake-up costs more than the datagram's work. Here the waker polls the future instead of waking another thread.
//!
//! Invariant: the future is created, polled and dropped on that one thread. This requires that nothing else in the process
//! drives the reactor, as `async_io::block_on` does.

use async_io::Async;
use smol::future::{BoxedLocal, FutureExt};
use std::cell::RefCell;
use std::future::Future;
use std::io;
use std::os::unix::net::UnixDatagram;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::task::{Context, Wake, Waker};

thread_local! {
    /// The running futures. It is empty on all threads but the reactor's, and borrowed during a poll.
    static RUNNING: RefCell<Vec<(Arc<Task>, BoxedLocal<()>)>> = const { RefCell::new(Vec::new()) };
}

/// Runs the future that `start` creates, and waits for its output. A panic continues on the caller's thread.
pub(crate) fn run<F>(start: impl FnOnce() -> F + Send + 'static) -> io::Result<F::Output>
where
    F: Future<Output: Send> + 'static,
{
    let (sender, receiver) = mpsc::channel();
    let start = async move || {
        // The caller is still waiting.
        let _ = sender.send(AssertUnwindSafe(async { start().await }).catch_unwind().await);
    };
    let task = Task {
        start: Mutex::new(Some(Box::new(|| start().boxed_local()))),
        always_writable: Async::new(UnixDatagram::unbound()?)?,
        is_scheduled: AtomicBool::new(false),
    };
    Arc::new(task).schedule();
    Ok(receiver.recv().map_err(io::Error::other)?.unwrap_or_else(|panic| resume_unwind(panic)))
}

type Start = Box<dyn FnOnce() -> BoxedLocal<()> + Send>;

/// The waker of a future.
struct Task {
    start: Mutex<Option<Start>>,
    /// Waiting for it makes the reactor call a waker in its next round, together with those of all ready sockets.
    always_writable: Async<UnixDatagram>,
    /// Whether such a waker is registered. `async-io` would call it on the wrong thread if a second one replaced it.
    is_scheduled: AtomicBool,
}

impl Task {
    /// Has the reactor poll the future in its next round.
    fn schedule(self: &Arc<Task>) {
        if self.is_scheduled.swap(true, Ordering::AcqRel) {
            return;
        }
        let waker = Waker::from(Arc::new(Scheduled(self.clone())));
        // The first call may only consume the readiness of the previous round.
        while self.always_writable.poll_writable(&mut Context::from_waker(&waker)).is_ready() {}
    }

    /// Polls the future. `None` on another thread, during a poll, and after its end.
    fn try_poll(self: &Arc<Task>) -> Option<()> {
        let poll = |running: &RefCell<Vec<(Arc<Task>, BoxedLocal<()>)>>| {
            let mut running = running.try_borrow_mut().ok()?;
            let place = running.iter().position(|(task, _)| Arc::ptr_eq(task, self))?;
            let waker = Waker::from(self.clone());
            if running[place].1.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
                drop(running.swap_remove(place));
            }
            Some(())
        };
        RUNNING.try_with(poll).ok()?
    }
}

impl Wake for Task {
    fn wake(self: Arc<Task>) {
        if self.try_poll().is_none() {
            self.schedule();
        }
    }
}

/// The waker that only the reactor calls.
struct Scheduled(Arc<Task>);

impl Wake for Scheduled {
    fn wake(self: Arc<Scheduled>) {
        let task = &self.0;
        // A swap also acquires the writes of wakers that found the task scheduled already.
        task.is_scheduled.swap(false, Ordering::AcqRel);
        if let Some(start) = task.start.lock().unwrap_or_else(PoisonError::into_inner).take() {
            RUNNING.with_borrow_mut(|running| running.push((task.clone(), start())));
        }
        task.try_poll();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use async_io::Timer;
    use smol::{channel, future};
    use std::thread;
    use std::time::Duration;

    #[test]
    fn cross_thread_wakeups_are_not_lost() {
        let (sender, receiver) = channel::bounded(1);
        for sender in vec![sender; 4] {
            thread::spawn(move || (0..2000).try_for_each(|_| sender.send_blocking(())));
        }
        let received = run(async move || {
            let mut count = 0;
            while receiver.recv().await.is_ok() {
                assert_eq!(thread::current().name(), Some("async-io"));
                count += 1;
            }
            count
        });
        assert_eq!(received.expect("the loop starts"), 8000);
    }

    #[test]
    fn yielding_future_does_not_starve_reactor() {
        let fired = run(async || {
            let executor = smol::LocalExecutor::new();
            let timer = executor.spawn(Timer::after(Duration::from_millis(5)));
            while !timer.is_finished() {
                executor.try_tick();
                future::yield_now().await;
            }
            timer.await
        });
        assert!(fired.is_ok());
    }

    #[test]
    #[should_panic = "on purpose"]
    fn panic_reaches_caller() {
        drop(run(async || panic!("on purpose")));
    }
}
