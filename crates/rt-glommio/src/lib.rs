//! Event loop over io_uring, built on `glommio`. The whole agent runs in one thread.
//!
//! Implements the operations that [`villein_host::serve`] needs from an event loop, and contains no policy. glommio
//! handles timers, socket readiness, outgoing connections and stream I/O. It does not accept connections, because child
//! processes would inherit the sockets that its `accept` creates. It does not receive datagrams either, because
//! cancelling a receive loses one. Listeners and datagram sockets are therefore never handed to glommio.
//!
//! ```
//! use std::time::Duration;
//! use villein_host::serve::EventLoop;
//! use villein_rt_glommio::{Glommio, Uring};
//!
//! match Glommio::new() {
//!     Ok(event_loop) => event_loop.block_on(Uring::sleep(Duration::from_millis(1))),
//!     Err(why) => println!("io_uring is unavailable: {why}"),
//! }
//! ```

mod machine;
mod turns;

use futures_lite::AsyncRead;
use glommio::net::TcpStream as Stream;
use glommio::timer::Timer;
use glommio::{LocalExecutor, LocalExecutorBuilder, Placement};
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags};
use std::future::{Future, poll_fn};
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::{AsFd, FromRawFd, IntoRawFd, OwnedFd};
use std::pin::Pin;
use std::task::Poll;
use std::time::{Duration, Instant};
use villein_host::boot::Boot;
use villein_host::serve::{EventLoop, Watched, serve};

/// Size of the buffers shared with the kernel, in bytes. The agent does not use them, but glommio demands at least this
/// much.
const IO_MEMORY: usize = 64 << 10;

/// Entries of each of the three rings. This is the size of a batch of operations, not a limit on their number.
const RING_DEPTH: usize = 32;

/// Time after which glommio interrupts the agent to check sockets and timers: never. If the time were over before the
/// agent had its turn, as on a busy machine, glommio 0.9 would sleep until something else happens, and at the start for
/// ever. The agent makes its own pauses ([`turns`]).
const UNINTERRUPTED: Duration = Duration::from_hours(24 * 365);

/// Event loop that is ready to run, on the thread that made it.
#[derive(Debug)]
pub struct Glommio(LocalExecutor);

impl Glommio {
    /// Makes the event loop. `Err` explains why this machine cannot run it.
    pub fn new() -> Result<Glommio, String> {
        machine::check(RING_DEPTH as u32)?;
        LocalExecutorBuilder::new(Placement::Unbound)
            .io_memory(IO_MEMORY)
            .ring_depth(RING_DEPTH)
            .preempt_timer(UNINTERRUPTED)
            .make()
            .map(Glommio)
            .map_err(|error| machine::refused(&error.into()))
    }

    /// Runs an agent until it ends, and returns its exit status. `Err` if the sockets cannot be watched.
    pub fn run(self, boot: Boot) -> io::Result<u8> {
        self.block_on(serve::<Uring>(boot))
    }

    /// Runs a future that uses the operations of [`Uring`].
    pub fn block_on<T>(self, future: impl Future<Output = T>) -> T {
        self.0.run(turns::with_pauses(future))
    }
}

/// Operations of the event loop, for futures that run inside it.
#[derive(Debug)]
pub struct Uring;

impl EventLoop for Uring {
    /// An epoll set with the socket as its only member, and the socket, which must stay open as long as the set.
    type Watch = (Epoll, Watched);
    type Stream = Stream;

    /// Gives the ring an epoll set instead of the socket. The ring keeps a reference to what it waits for until some
    /// time after the end of the process, but the address of the socket must be free for the next agent at once.
    fn watch(socket: Watched) -> io::Result<(Epoll, Watched)> {
        let epoll = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?;
        epoll.add(socket.as_fd(), EpollEvent::new(EpollFlags::EPOLLIN, 0))?;
        Ok((epoll, socket))
    }

    fn readable((epoll, _): &(Epoll, Watched)) -> impl Future<Output = io::Result<()>> {
        readable(epoll)
    }

    fn stream(stream: TcpStream) -> io::Result<Stream> {
        Ok(taken_over(stream.into()))
    }

    fn set_nodelay(stream: &Stream) -> io::Result<()> {
        Ok(stream.set_nodelay(true)?)
    }

    async fn connect(to: SocketAddr) -> io::Result<Stream> {
        Ok(Stream::connect(to).await?)
    }

    async fn sleep_until(then: Instant) {
        Timer::new(then.saturating_duration_since(Instant::now())).await;
    }
}

/// Waits until the epoll set is ready. glommio can wait for the readiness of a descriptor only on behalf of a
/// connection, and asks the kernel for it as soon as it is given the connection. So it gets a copy of the descriptor as
/// a connection, which is never read. The first wake-up of the task means that the socket may be ready.
async fn readable(epoll: &Epoll) -> io::Result<()> {
    let mut waiting = taken_over(epoll.0.try_clone()?);
    let mut is_asked = false;
    poll_fn(|cx| {
        if is_asked {
            return Poll::Ready(Ok(()));
        }
        is_asked = true;
        match Pin::new(&mut waiting).poll_read(cx, &mut [0]) {
            Poll::Ready(_) => Poll::Ready(Err(io::ErrorKind::Other.into())),
            Poll::Pending => Poll::Pending,
        }
    })
    .await
}

/// Turns the descriptor into a connection of the running event loop.
fn taken_over(socket: OwnedFd) -> Stream {
    #[expect(unsafe_code, reason = "glommio takes nothing but a bare descriptor")]
    // SAFETY: the descriptor is open, and its only owner gives it away here.
    unsafe {
        Stream::from_raw_fd(socket.into_raw_fd())
    }
}
