//! The event loop that a runtime brings.

use futures_lite::{AsyncRead, AsyncWrite};
use std::future::Future;
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsFd;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// Socket whose readiness an event loop reports. It is read elsewhere.
pub type Watched = Rc<dyn AsFd>;

/// Operations of an event loop. Tasks on one thread await its futures, inside the future that the event loop runs.
///
/// A runtime implements this trait and runs [`serve`](crate::run::serve::serve). Its tests enable the feature `conformance`, and
/// call `conformance::all` with its run function and `connections` on its loop. Beside the rules of each item, they demand:
///
/// - **No operation blocks the thread.** A socket that is stuck or flooded delays neither other sockets nor timers.
/// - **No wake-up is lost.** Other threads wake the future too, also while no socket is ready and no timer is near.
/// - **An idle loop sleeps.** It does not poll the future on a tick of its own.
/// - **Errors are the system's,** with their [`raw_os_error`](io::Error::raw_os_error), because messages are made from it.
/// - **Dropping frees at once.** A dropped watch, stream or future keeps no descriptor, even with an operation in flight. The
///   next agent binds the same ports before this loop has ended.
/// - **Signals are the agent's.** One that interrupts the loop's wait is no error, and the loop neither handles signals nor reaps
///   children.
/// - **A running loop needs no new descriptors,** except for `connect`: sockets and timers work while the process has none left.
/// - **Loops are independent.** Several run in one process, each on its own thread, at once and one after another. Only the first
///   may leave threads behind, and a loop that was busy leaves no more descriptors than an idle one.
pub trait EventLoop: 'static {
    /// Watched, non-blocking socket. Dropping it also drops its [`Watched`].
    type Watch: 'static;
    /// Connection, with two independent directions.
    ///
    /// - A read and a write may be pending at the same time, and either may be dropped.
    /// - A read returns all bytes in order, and then 0 if the peer has shut down its side. Writing still works then. A reset is
    ///   an error, not the end of the stream.
    /// - It buffers nothing without bound: while nobody reads, the peer's writes stall, and a write is pending while the system's
    ///   buffer is full.
    /// - Bytes that a write has accepted are sent without a flush, even if the stream is dropped next. A write to a peer that is
    ///   gone is an error, and raises no `SIGPIPE`.
    /// - `poll_close` shuts down the sending side at once, so that the peer reads the end of the stream. Reading still works then.
    type Stream: AsyncRead + AsyncWrite + Unpin + 'static;

    /// Starts to watch a UDP socket, or a TCP or Unix listener. The socket must stay non-blocking, and the loop must not read it.
    fn watch(socket: Watched) -> io::Result<Self::Watch>;
    /// Waits until the socket may have something to read or accept, **or has an error** (`EPOLLERR`). A UDP socket reports a refused
    /// datagram only in that way, and the agent detects failed members by it. Return `Ok` then, and leave the error in the socket.
    ///
    /// It is called after an operation has found the socket empty, and must not miss what has arrived since. It may return without
    /// a reason, but not every time: readiness that was reported once must be cleared. The future may be dropped at any time.
    fn readable(watch: &Self::Watch) -> impl Future<Output = io::Result<()>>;
    /// Takes over a connection, which may be in blocking mode, and which its peer may have closed or reset already.
    ///
    /// It may also be a **Unix socket** in this type, so do not rely on its addresses or on TCP options.
    fn stream(stream: TcpStream) -> io::Result<Self::Stream>;
    /// Has every write sent at once, however small it is. An error, as for a Unix socket, must leave the stream usable.
    fn set_nodelay(stream: &Self::Stream) -> io::Result<()>;
    /// Writes as many bytes as the system takes without waiting, and returns their number: perhaps 0, and always 0 if
    /// the event loop cannot do that. A full buffer is `Ok(0)`, not `WouldBlock`. The bytes follow those of all earlier writes.
    fn write_now(_stream: &mut Self::Stream, _bytes: &[u8]) -> io::Result<usize> {
        Ok(0)
    }
    /// Connects, and completes only when the connection is established or has failed: a refusal is an error of this future, not of
    /// the first read. It needs no timeout. Dropping the future gives the attempt up, and closes its socket.
    fn connect(to: SocketAddr) -> impl Future<Output = io::Result<Self::Stream>>;
    /// Waits until `then`, which may be past, a millisecond away or days away. The future may be dropped at any time.
    fn sleep_until(then: Instant) -> impl Future<Output = ()>;

    /// Waits for this long.
    fn sleep(time: Duration) -> impl Future<Output = ()> {
        Self::sleep_until(Instant::now() + time)
    }
}
