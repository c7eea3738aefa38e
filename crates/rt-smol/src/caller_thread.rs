//! Runs a future on the caller's thread, and shares the reactor of `async-io` with the rest of the program.
//!
//! Under light load this thread leaves the sockets to the `async-io` thread ([`smol::future::block_on`]), because if both may
//! poll, each event wakes both of them twice. Under heavy load it polls them itself ([`smol::block_on`]), which saves two
//! context switches per request.

use smol::future;
use std::future::Future;
use std::pin::pin;
use std::task::Poll;
use std::time::{Duration, Instant};

pub(crate) fn run<T>(future: impl Future<Output = T>) -> T {
    let (mut future, mut pace) = (pin!(future), Pace::new());
    let mut ended = None;
    loop {
        future::block_on(future::poll_fn(|cx| {
            ended = output(future.as_mut().poll(cx));
            if ended.is_some() || pace.is_busy() { Poll::Ready(()) } else { Poll::Pending }
        }));
        if let Some(ended) = ended {
            return ended;
        }
        let mut has_looked = false;
        smol::block_on(future::poll_fn(|cx| {
            ended = output(future.as_mut().poll(cx));
            if ended.is_some() || !pace.is_busy() {
                return Poll::Ready(());
            }
            // A client that waits for an answer sends its next request some microseconds later. Another look at the
            // sockets takes as long, and less than falling asleep and waking up.
            has_looked = !has_looked;
            if has_looked {
                cx.waker().wake_by_ref();
            }
            Poll::Pending
        }));
        if let Some(ended) = ended {
            return ended;
        }
    }
}

fn output<T>(polled: Poll<T>) -> Option<T> {
    match polled {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    }
}

/// How quickly polls follow each other.
#[derive(Debug)]
struct Pace {
    last: Instant,
    /// Number of polls in a row that came soon after the one before.
    quick: u32,
}

impl Pace {
    /// Longest time between polls while the agent is busy.
    const SOON: Duration = Duration::from_millis(1);
    /// Polls in a row that make it busy. A single event causes fewer.
    const MANY: u32 = 8;

    fn new() -> Pace {
        Pace { last: Instant::now(), quick: 0 }
    }

    /// Records a poll. Returns whether the agent is busy.
    fn is_busy(&mut self) -> bool {
        let now = Instant::now();
        let is_soon = now - std::mem::replace(&mut self.last, now) < Pace::SOON;
        self.quick = if is_soon { self.quick.saturating_add(1) } else { 0 };
        self.quick >= Pace::MANY
    }
}
