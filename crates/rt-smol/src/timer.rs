//! Timers that cost no system call while they wait.
//!
//! While a [`Timer`] is pending, `async-io` sets and registers its timer descriptor anew before every wait, and a new timer
//! costs an extra round of the reactor. An agent always has a deadline, and events move it. So each agent's thread has a
//! `timerfd`, which the reactor watches like a socket. One sleep at a time borrows it; the others are rare, and use [`Timer`].

use async_io::{Async, Timer};
use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use smol::future::poll_fn;
use std::cell::Cell;
use std::io;
use std::time::Instant;

thread_local! {
    /// The descriptor of this thread, unless it is borrowed.
    static SPARE: Cell<Option<Async<TimerFd>>> = const { Cell::new(None) };
}

/// Gives this thread a descriptor.
pub(crate) fn prepare() -> io::Result<()> {
    let timer = TimerFd::new(ClockId::CLOCK_MONOTONIC, TimerFlags::TFD_CLOEXEC | TimerFlags::TFD_NONBLOCK)?;
    SPARE.set(Some(Async::new_nonblocking(timer)?));
    Ok(())
}

pub(crate) async fn sleep_until(then: Instant) {
    let loan = Loan(SPARE.take());
    if loan.wait(then).await.is_none() {
        Timer::at(then).await;
    }
}

/// Returns the descriptor when it is dropped. It stays set, because the next sleep usually follows at once.
struct Loan(Option<Async<TimerFd>>);

impl Loan {
    /// `None` if it has not waited.
    async fn wait(&self, then: Instant) -> Option<()> {
        let timer = self.0.as_ref()?;
        // Zero would disarm it. Setting it also clears its readiness, so it is never read.
        let left = then.checked_duration_since(Instant::now()).filter(|left| !left.is_zero())?;
        timer.get_ref().set(Expiration::OneShot(left.into()), TimerSetTimeFlags::empty()).ok()?;
        // The first event may be that of an earlier sleep.
        while Instant::now() < then {
            poll_fn(|cx| timer.poll_readable(cx)).await.ok()?;
        }
        Some(())
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        if let Some(timer) = self.0.take() {
            SPARE.set(Some(timer));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use smol::future::{block_on, poll_once, zip};
    use std::time::Duration;

    #[test]
    fn sleep_never_ends_early() {
        let sleep = async |milliseconds| {
            let then = Instant::now() + Duration::from_millis(milliseconds);
            sleep_until(then).await;
            assert!(Instant::now() >= then);
        };
        prepare().expect("a descriptor");
        block_on(async {
            for cancelled in [0, 1, 86_400_000] {
                poll_once(sleep(cancelled)).await;
                Timer::after(Duration::from_millis(3)).await;
                zip(sleep(10), sleep(2)).await;
            }
        });
        assert!(SPARE.take().is_some());
    }
}
