//! Event loop over epoll, built on `smol` and its `async-io`.
//!
//! Implements the operations that [`villein_host::serve`] needs from an event loop. Its only policy is which thread
//! polls the sockets. Under light load the agent's thread leaves that to the `async-io` thread
//! ([`smol::future::block_on`]), because if both may poll, each event wakes both of them twice. Under heavy load the
//! agent's thread polls directly ([`smol::block_on`]), which saves two context switches per request.
//! `docs/internals/decisions.md` explains the choice of event loop.
//!
//! ```
//! use std::time::Duration;
//! use villein_host::serve::EventLoop;
//! use villein_rt_smol::{Smol, block_on};
//!
//! block_on(Smol::sleep(Duration::from_millis(1)))?;
//! # Ok::<(), std::io::Error>(())
//! ```

mod compat;

#[doc(hidden)] // Its path in release 0.1.0.
pub use compat::Readiness;

use async_io::{Async, Timer};
use smol::future;
use smol::io::{AsyncRead, AsyncWrite};
use std::future::Future;
use std::io::{self, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::thread;
use std::time::{Duration, Instant};
use villein_host::boot::Boot;
use villein_host::internal::os_words;
use villein_host::serve::{EventLoop, Watched, serve};

/// Event loop of this crate.
#[derive(Debug)]
pub struct Smol;

/// Runs an agent until it ends, and returns its exit status. `Err` if the sockets cannot be watched.
pub fn run(boot: Boot) -> io::Result<u8> {
    block_on(serve::<Smol>(boot))?
}

/// Runs a future that uses the operations of [`Smol`]. `Err` if the event loop cannot start.
pub fn block_on<T>(future: impl Future<Output = T>) -> io::Result<T> {
    check()?;
    let (mut future, mut pace) = (pin!(future), Pace::new());
    let mut ended = None;
    loop {
        future::block_on(future::poll_fn(|cx| {
            ended = output(future.as_mut().poll(cx));
            if ended.is_some() || pace.is_busy() { Poll::Ready(()) } else { Poll::Pending }
        }));
        if let Some(ended) = ended {
            return Ok(ended);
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
            return Ok(ended);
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

/// Checks that the process can create the thread and the descriptors that `async-io` needs at its first use. Without
/// them `async-io` panics.
fn check() -> io::Result<()> {
    let failed = |what: &str, error: &io::Error| {
        io::Error::new(error.kind(), format!("the event loop needs {what}: {}", os_words(error)))
    };
    // The descriptors are for the watched sockets, the timers, and wake-ups by other threads.
    let descriptors = io::pipe().and_then(|first| Ok((first, io::pipe()?)));
    descriptors.map_err(|error| failed("3 descriptors", &error))?;
    let thread = thread::Builder::new().spawn(|| ());
    let thread = thread.map_err(|error| failed("a thread", &error))?;
    thread.join().map_err(|_| io::ErrorKind::Other.into())
}

impl EventLoop for Smol {
    type Watch = Async<Watched>;
    type Stream = Connection;

    fn watch(socket: Watched) -> io::Result<Async<Watched>> {
        Async::new_nonblocking(socket)
    }

    fn readable(watch: &Async<Watched>) -> impl Future<Output = io::Result<()>> {
        watch.readable()
    }

    fn stream(stream: TcpStream) -> io::Result<Connection> {
        Async::new(stream).map(Connection)
    }

    fn set_nodelay(stream: &Connection) -> io::Result<()> {
        stream.0.get_ref().set_nodelay(true)
    }

    fn write_now(stream: &mut Connection, bytes: &[u8]) -> io::Result<usize> {
        match stream.0.get_ref().write(bytes) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(0),
            result => result,
        }
    }

    async fn connect(to: SocketAddr) -> io::Result<Connection> {
        Async::<TcpStream>::connect(to).await.map(Connection)
    }

    async fn sleep_until(then: Instant) {
        Timer::at(then).await;
    }
}

/// Connection that sends the end of the stream when it is closed. `Async` alone only flushes then.
#[derive(Debug)]
pub struct Connection(Async<TcpStream>);

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.0.get_ref().shutdown(Shutdown::Write))
    }
}
