//! The clock of the client's thread, and its wait for a socket, the program or a deadline.
//!
//! Invariant: on Linux, both follow `CLOCK_BOOTTIME`, so a lease that expires during a suspend ends as soon as the machine resumes.
//! Other systems run no agent, so they hold no leases.

use rustix::event::{PollFd, PollFlags, poll};
use rustix::time::{self, ClockId};
use std::io::{self, PipeReader, PipeWriter};
use std::sync::Arc;
use std::task::Wake;
use std::time::Duration;

#[cfg(target_os = "linux")]
const CLOCK: ClockId = ClockId::Boottime;
#[cfg(not(target_os = "linux"))]
const CLOCK: ClockId = ClockId::Monotonic;

/// Longest timeout of one wait. macOS takes it as milliseconds in 31 bits.
const TIMEOUT_MAX: Duration = Duration::from_hours(24);

/// Reads the clock of leases.
pub(crate) fn now() -> Duration {
    time::clock_gettime(CLOCK).try_into().unwrap_or_default()
}

/// Blocks one thread, which any other can wake. It owns both ends of its pipe, so a write never raises `SIGPIPE`.
pub(crate) struct Poller {
    reader: PipeReader,
    writer: PipeWriter,
    /// Unlike the timeout of `poll`, this timer keeps running while the machine is suspended.
    #[cfg(target_os = "linux")]
    timer: std::os::fd::OwnedFd,
}

impl Poller {
    pub(crate) fn new() -> io::Result<Poller> {
        let (reader, writer) = io::pipe()?;
        rustix::io::ioctl_fionbio(&reader, true)?;
        rustix::io::ioctl_fionbio(&writer, true)?;
        Ok(Poller {
            reader,
            writer,
            #[cfg(target_os = "linux")]
            timer: time::timerfd_create(time::TimerfdClockId::Boottime, time::TimerfdFlags::CLOEXEC)?,
        })
    }

    /// Waits for the socket, a wake-up or the deadline. A failed wait is only a short one.
    pub(crate) fn wait(&self, socket: Option<PollFd<'_>>, deadline: Option<Duration>) {
        let mut watched = vec![PollFd::new(&self.reader, PollFlags::IN)];
        watched.extend(socket);
        #[cfg(target_os = "linux")]
        watched.push(self.set_timer(deadline));
        let timeout = deadline.and_then(|at| at.saturating_sub(now()).min(TIMEOUT_MAX).try_into().ok());
        let _ = poll(&mut watched, timeout.as_ref());
        let _ = rustix::io::read(&self.reader, &mut [0; 4096]);
    }

    #[cfg(target_os = "linux")]
    fn set_timer(&self, deadline: Option<Duration>) -> PollFd<'_> {
        // A time of zero disarms the timer.
        let at = deadline.and_then(|at| at.max(Duration::from_nanos(1)).try_into().ok()).unwrap_or_default();
        let once = time::Itimerspec { it_interval: time::Timespec::default(), it_value: at };
        let _ = time::timerfd_settime(&self.timer, time::TimerfdTimerFlags::ABSTIME, &once);
        PollFd::new(&self.timer, PollFlags::IN)
    }
}

impl Wake for Poller {
    fn wake(self: Arc<Self>) {
        // This fails only if the pipe is full, and then the thread wakes anyway.
        let _ = rustix::io::write(&self.writer, &[0]);
    }
}
