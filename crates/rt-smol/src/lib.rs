//! Event loop over epoll, built on `smol` and its `async-io`.
//!
//! Implements the operations that [`villein_host::serve`] needs from an event loop. Its only policy is which thread
//! runs the agent: the caller's in a library, and that of `async-io` in the `villein` binary.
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

mod caller_thread;
mod reactor_thread;
mod timer;

use async_io::Async;
use smol::future;
use smol::io::{AsyncRead, AsyncWrite};
use std::future::Future;
use std::io::{self, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::thread;
use std::time::Instant;
use villein_host::boot::Boot;
use villein_host::os_words;
use villein_host::serve::{EventLoop, Watched, serve};

static OWNS_REACTOR: AtomicBool = AtomicBool::new(false);

/// Event loop of this crate.
#[derive(Debug)]
pub struct Smol;

/// Runs an agent until it ends, and returns its exit status. `Err` if the sockets cannot be watched.
pub fn run(boot: Boot) -> io::Result<u8> {
    check()?;
    let agent = || async {
        timer::prepare()?;
        serve::<Smol>(boot).await
    };
    if OWNS_REACTOR.load(Ordering::Relaxed) {
        reactor_thread::run(agent)?
    } else {
        caller_thread::run(agent())
    }
}

/// Runs a future that uses the operations of [`Smol`]. `Err` if the event loop cannot start.
pub fn block_on<T>(future: impl Future<Output = T>) -> io::Result<T> {
    check()?;
    Ok(caller_thread::run(future))
}

/// Promises that nothing else in this process uses `async-io`. [`run`] then needs half the wake-ups.
pub fn claim_reactor() {
    OWNS_REACTOR.store(true, Ordering::Relaxed);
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

    /// Returns at the first wake-up. `async-io` distrusts an event from a wait that began before the registration, and would
    /// ask the kernel again. On the caller's thread, that is nearly every event.
    async fn readable(watch: &Async<Watched>) -> io::Result<()> {
        let (mut readable, mut is_registered) = (pin!(watch.readable()), false);
        future::poll_fn(|cx| {
            if std::mem::replace(&mut is_registered, true) {
                Poll::Ready(Ok(()))
            } else {
                readable.as_mut().poll(cx)
            }
        })
        .await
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
        timer::sleep_until(then).await;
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
