//! TCP connections on any event loop. Each has one task with two halves: one reads into the inbox, the other writes the
//! driver's bytes.
//!
//! Invariants: the driver can no longer reach a connection that it has closed or aborted. The work that is left for a
//! closed one (to deliver the last bytes, and to wait until the peer has taken them) is limited by
//! [`limits::CLOSE_LINGER`], and ends early when a new connection needs the slot, or newer ones the memory.
//! A reader has at most one piece of bytes in the inbox.

use crate::event_loop::EventLoop;
use crate::inbox::{ConnArrival, Pipe, Sender};
use crate::limits;
use crate::net::tls_server::{Admission, Session};
use crate::port::Port;
use async_channel::{Receiver, RecvError, Sender as Bytes};
use async_executor::{LocalExecutor, Task};
use futures_lite::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, future};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, ready};
use villein_model::io::Conn;
use villein_rpc::system::os_words;

/// All connections that the driver can reach, on one event loop.
pub(crate) struct Links<L: EventLoop> {
    executor: Rc<LocalExecutor<'static>>,
    inbox: Sender,
    pub(crate) open: RefCell<BTreeMap<Conn, Link<L::Stream>>>,
    /// Tasks of connections that are closed and may still deliver bytes, oldest first, by the port that accepted them;
    /// the key is `None` for dialled connections.
    lingering: RefCell<BTreeMap<Option<Port>, VecDeque<Lingering>>>,
    pub(crate) unwritten: Rc<Unwritten>,
}

pub(crate) struct Link<S> {
    /// Stream of the connection, once it is established.
    stream: Rc<OnceCell<Shared<S>>>,
    /// Bytes that could not be written at once.
    waiting: Bytes<Waiting>,
    share: Rc<Share>,
    /// Dropping it notifies the task that the driver has closed the connection.
    _closed: Bytes<Infallible>,
    task: Task<()>,
}

/// A closed connection that may still deliver bytes.
struct Lingering {
    task: Task<()>,
    share: Weak<Share>,
}

impl Lingering {
    fn bytes(&self) -> usize {
        self.share.upgrade().map_or(0, |share| share.bytes.get())
    }
}

/// Next work for the writing half of a connection's task.
enum Waiting {
    Bytes(Vec<u8>),
    /// Report that all earlier bytes are written.
    Drain,
}

/// Stream that the driver and both halves of the connection's task use.
struct Shared<S> {
    stream: Rc<RefCell<S>>,
    tls: Option<Rc<RefCell<Session>>>,
    /// Error of a write by the driver. The system reports the end of a broken connection only once, and later reads look
    /// like an orderly end.
    lost: Rc<RefCell<Option<io::Error>>>,
}

impl<S> Shared<S> {
    fn new(stream: S, tls: Option<Session>) -> Shared<S> {
        let tls = tls.map(|session| Rc::new(RefCell::new(session)));
        Shared { stream: Rc::new(RefCell::new(stream)), tls, lost: Rc::default() }
    }

    /// Like [`EventLoop::write_now`]. The bytes that it does not take must be written next.
    fn write_now<L: EventLoop<Stream = S>>(&self, bytes: &[u8]) -> io::Result<usize> {
        let stream = &mut *self.stream.borrow_mut();
        let Some(tls) = &self.tls else { return L::write_now(stream, bytes) };

        // Only one batch is encrypted during the driver's turn. The connection's task does the rest.
        let written = tls.borrow_mut().poll_write(bytes, |records| match L::write_now(stream, records) {
            Ok(0) => Poll::Pending,
            result => Poll::Ready(result),
        });
        match written {
            Poll::Ready(result) => result,
            Poll::Pending => Ok(0),
        }
    }
}

impl<S> Clone for Shared<S> {
    fn clone(&self) -> Shared<S> {
        Shared { stream: self.stream.clone(), tls: self.tls.clone(), lost: self.lost.clone() }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Shared<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        let receive = |cx: &mut Context<'_>, space: &mut [u8]| {
            Pin::new(&mut *self.stream.borrow_mut()).poll_read(cx, space)
        };
        let read = match &self.tls {
            Some(tls) => tls.borrow_mut().poll_read(cx, buffer, receive),
            None => receive(cx, buffer),
        };
        match read {
            Poll::Ready(Ok(0)) => Poll::Ready(self.lost.take().map_or(Ok(0), Err)),
            read => read,
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Shared<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let mut send = |bytes: &[u8]| Pin::new(&mut *self.stream.borrow_mut()).poll_write(cx, bytes);
        match &self.tls {
            Some(tls) => tls.borrow_mut().poll_write(bytes, send),
            None => send(bytes),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream.borrow_mut()).poll_flush(cx)
    }

    fn poll_close(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(tls) = &self.tls {
            let send = |bytes: &[u8]| Pin::new(&mut *self.stream.borrow_mut()).poll_write(cx, bytes);
            ready!(tls.borrow_mut().poll_close(send))?;
        }
        Pin::new(&mut *self.stream.borrow_mut()).poll_close(cx)
    }
}

/// Limited number of accepted connections that exist at the same time.
pub(crate) struct ConnectionSlots {
    pub(crate) taken: Rc<()>,
    limit: usize,
}

impl ConnectionSlots {
    pub(crate) fn new(limit: usize) -> ConnectionSlots {
        ConnectionSlots { taken: Rc::new(()), limit }
    }

    /// Takes a place, which is free again when the returned value is dropped. `None` if all are taken.
    pub(crate) fn take(&self) -> Option<Rc<()>> {
        (Rc::strong_count(&self.taken) <= self.limit).then(|| self.taken.clone())
    }
}

/// Number of bytes that wait to be written, on all connections together.
pub(crate) struct Unwritten {
    pub(crate) bytes: Cell<usize>,
    is_zero: (Bytes<()>, Receiver<()>),
}

/// Number of waiting bytes of one connection, which the driver and the task share. When the connection is gone, they no
/// longer count.
struct Share {
    bytes: Cell<usize>,
    all: Rc<Unwritten>,
}

impl Share {
    fn add(&self, bytes: usize) {
        self.bytes.set(self.bytes.get() + bytes);
        self.all.bytes.set(self.all.bytes.get() + bytes);
    }

    fn subtract(&self, bytes: usize) {
        self.bytes.set(self.bytes.get() - bytes);
        self.all.bytes.set(self.all.bytes.get() - bytes);
        if self.all.bytes.get() == 0 {
            // If the channel is full, a signal is there already, and one is enough.
            let _ = self.all.is_zero.0.try_send(());
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.subtract(self.bytes.get());
    }
}

impl<L: EventLoop> Links<L> {
    pub(crate) fn new(executor: Rc<LocalExecutor<'static>>, inbox: Sender) -> Links<L> {
        let unwritten = Rc::new(Unwritten { bytes: Cell::new(0), is_zero: async_channel::bounded(1) });
        Links { executor, inbox, open: RefCell::default(), lingering: RefCell::default(), unwritten }
    }

    /// Takes a place for a connection accepted on `port`. If none is free, connections that are closed and still
    /// deliver bytes are dropped, oldest first.
    pub(crate) async fn place(&self, port: Port, places: &ConnectionSlots) -> Option<Rc<()>> {
        loop {
            if let Some(place) = places.take() {
                return Some(place);
            }
            let oldest = self.lingering.borrow_mut().get_mut(&Some(port)).and_then(VecDeque::pop_front);
            oldest?.task.cancel().await;
        }
    }

    /// Waits for such a place. `None` if the agent has ended.
    pub(crate) async fn wait_for_place(
        links: &Weak<Self>,
        port: Port,
        places: &ConnectionSlots,
    ) -> Option<(Rc<Self>, Rc<()>)> {
        loop {
            let links = links.upgrade()?;
            if let Some(place) = links.place(port, places).await {
                return Some((links, place));
            }
            drop(links);
            // All places are taken by open connections. The agent closes one for each new connection that it hears of,
            // so a place becomes free soon.
            L::sleep(limits::ACCEPT_PAUSE).await;
        }
    }

    /// Runs the work that comes before a connection is served.
    pub(crate) fn spawn(&self, work: impl Future<Output = ()> + 'static) -> Task<()> {
        self.executor.spawn(work)
    }

    /// Serves the stream that `opening` returns, and keeps the second value for as long as the connection exists.
    pub(crate) fn open<K: 'static>(
        &self,
        conn: Conn,
        opening: impl Future<Output = io::Result<(L::Stream, K)>> + 'static,
    ) {
        self.open_with(conn, opening, None);
    }

    /// Does the same, through TLS if a handshake has given a session.
    pub(crate) fn open_with<K: 'static>(
        &self,
        conn: Conn,
        opening: impl Future<Output = io::Result<(L::Stream, K)>> + 'static,
        tls: Option<(Session, Admission)>,
    ) {
        let (waiting, to_write) = async_channel::unbounded();
        let (closed, closing) = async_channel::bounded(1);
        let share = Rc::new(Share { bytes: Cell::new(0), all: self.unwritten.clone() });
        let (inbox, share_of_task) = (self.inbox.clone(), share.clone());
        let there = Rc::<OnceCell<_>>::default();
        let is_there = there.clone();
        let task = self.executor.spawn(async move {
            let talk = async {
                let (stream, _kept) = opening.await?;
                // Requests and answers are small, and the peer waits for them. If the system refuses the option, they
                // are only slower.
                let _ = L::set_nodelay(&stream);
                let (session, admission) = tls.unzip();
                let stream = is_there.get_or_init(|| Shared::new(stream, session));
                let reading = read(stream.clone(), &closing, inbox.pipe(conn));
                let writing = write(conn, stream.clone(), &to_write, &share_of_task, &inbox);
                future::or(withdrawn(admission), future::try_zip(reading, writing)).await
            };
            let received = async {
                if let Err(error) = talk.await {
                    let _ = inbox.conn(conn, ConnArrival::Failed(os_words(&error))).await;
                }
            };
            let too_late = async {
                let Err(RecvError) = closing.recv().await;
                L::sleep(limits::CLOSE_LINGER).await;
            };
            future::or(received, too_late).await;
        });
        self.open.borrow_mut().insert(conn, Link { stream: there, waiting, share, _closed: closed, task });
    }

    pub(crate) fn connect(&self, conn: Conn, to: SocketAddr) {
        let inbox = self.inbox.clone();
        self.open(conn, async move {
            let stream = L::connect(to).await?;
            let _ = inbox.conn(conn, ConnArrival::Connected).await;
            Ok((stream, ()))
        });
    }

    /// Writes these bytes after all earlier ones.
    pub(crate) fn write(&self, conn: Conn, mut bytes: &[u8]) {
        let mut open = self.open.borrow_mut();
        let Some(link) = open.get_mut(&conn) else { return };
        if link.share.bytes.get() == 0
            && let Some(stream) = link.stream.get()
        {
            let written = stream.write_now::<L>(bytes).unwrap_or_else(|error| {
                // The task reports it, because it may still have something to read.
                *stream.lost.borrow_mut() = Some(error);
                0
            });
            bytes = &bytes[written..];
            if bytes.is_empty() {
                return;
            }
        }
        if link.share.bytes.get() + bytes.len() > limits::WRITE_BUFFER {
            let inbox = self.inbox.clone();
            link.task = self.executor.spawn(async move {
                let why = "the write buffer is full".to_owned();
                let _ = inbox.conn(conn, ConnArrival::Failed(why)).await;
            });
            return;
        }
        link.share.add(bytes.len());
        // If the task has ended, it has told the driver, which has not handled that arrival yet.
        let _ = link.waiting.try_send(Waiting::Bytes(bytes.to_vec()));
    }

    /// Whether all written bytes are known to have left. If not, [`ConnArrival::Drained`] follows.
    pub(crate) fn drain(&self, conn: Conn) -> bool {
        let open = self.open.borrow();
        let Some(link) = open.get(&conn) else { return false };
        // An HTTP response is encoded as it drains. Its turn comes through the inbox, or a fast reader would starve all others.
        let has_left = link.share.bytes.get() == 0 && !matches!(conn, Conn::Http(_));
        if !has_left {
            let _ = link.waiting.try_send(Waiting::Drain);
        }
        has_left
    }

    pub(crate) fn close(&self, conn: Conn) {
        // The sender of the waiting bytes is dropped here, which ends the writing half.
        let Some(Link { task, share, .. }) = self.open.borrow_mut().remove(&conn) else { return };
        let port = port(conn);
        let mut lingering = self.lingering.borrow_mut();
        let lingering = lingering.entry(port).or_default();
        lingering.retain(|closed| !closed.task.is_finished());
        if port.is_none() && lingering.len() >= limits::DIALED_LINGERING {
            lingering.pop_front();
        }
        lingering.push_back(Lingering { task, share: Rc::downgrade(&share) });

        // The agent no longer charges a client for a closed connection.
        if !matches!(conn, Conn::Gossip(_)) && share.bytes.get() > 0 {
            shed(lingering, limits::LINGERING_BYTES);
        }
    }

    pub(crate) fn abort(&self, conn: Conn) {
        self.open.borrow_mut().remove(&conn);
    }

    /// Waits until all bytes are written, for [`limits::EXIT_LINGER`] at most.
    pub(crate) async fn flush(&self) {
        let written = async {
            while self.unwritten.bytes.get() > 0 && self.unwritten.is_zero.1.recv().await.is_ok() {}
        };
        let too_late = async {
            L::sleep(limits::EXIT_LINGER).await;
        };
        future::or(written, too_late).await;
    }
}

/// Drops the oldest connections that have unwritten bytes, until the rest have at most `limit`.
fn shed(lingering: &mut VecDeque<Lingering>, limit: usize) {
    let mut total: usize = lingering.iter().map(Lingering::bytes).sum();
    lingering.retain(|closed| {
        let stays = total <= limit || closed.bytes() == 0;
        if !stays {
            total -= closed.bytes();
        }
        stays
    });
}

/// Port that accepted a connection; `None` for a dialled one.
fn port(conn: Conn) -> Option<Port> {
    match conn {
        Conn::Gossip(id) if id.is_dialed() => None,
        Conn::Gossip(_) => Some(Port::Gossip),
        Conn::Rpc(_) => Some(Port::Rpc),
        Conn::Dns(_) => Some(Port::Dns),
        Conn::Http(_) => Some(Port::Http),
    }
}

/// Fails when a TLS client loses its admission, and never ends otherwise.
async fn withdrawn<T>(admission: Option<Admission>) -> io::Result<T> {
    match admission {
        // The box keeps the tasks of plain connections small.
        Some(admission) => Err(Box::pin(admission.withdrawn()).await),
        None => future::pending().await,
    }
}

async fn read(
    mut stream: impl AsyncRead + Unpin,
    closing: &Receiver<Infallible>,
    inbox: Pipe,
) -> io::Result<()> {
    let mut chunk = vec![0; limits::READ];
    let mut discarded = 0;
    loop {
        let length = stream.read(&mut chunk).await?;
        if length == 0 {
            // This fails only when the driver is gone, and then the arrival is not needed.
            let _ = inbox.end().await;
            return Ok(());
        }
        if closing.is_closed() {
            discarded += length;
            if discarded > limits::CLOSE_DISCARD {
                return Err(io::ErrorKind::ConnectionAborted.into());
            }
            future::yield_now().await;
            continue;
        }
        if inbox.data(&chunk[..length]).await.is_err() {
            return Ok(());
        }
    }
}

async fn write(
    conn: Conn,
    mut stream: impl AsyncWrite + Unpin,
    to_write: &Receiver<Waiting>,
    share: &Share,
    inbox: &Sender,
) -> io::Result<()> {
    while let Ok(next) = to_write.recv().await {
        match next {
            Waiting::Bytes(bytes) => {
                stream.write_all(&bytes).await?;
                share.subtract(bytes.len());
            }
            Waiting::Drain => {
                let _ = inbox.conn(conn, ConnArrival::Drained).await;
            }
        }
    }
    // The peer can read all bytes before it sees the end of the connection.
    stream.close().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_slots_are_bounded_and_released() {
        let places = ConnectionSlots::new(2);
        let (first, second) = (places.take(), places.take());
        assert!(first.is_some() && second.is_some() && places.take().is_none());
        drop(first);
        assert!(places.take().is_some());
    }

    #[test]
    fn closed_connections_over_the_limit_are_dropped_oldest_first() {
        let executor = LocalExecutor::new();
        let all = Rc::new(Unwritten { bytes: Cell::new(15), is_zero: async_channel::bounded(1) });
        let shares = [0, 4, 5, 6].map(|bytes| Rc::new(Share { bytes: Cell::new(bytes), all: all.clone() }));
        let mut lingering: VecDeque<Lingering> = shares
            .iter()
            .map(|share| Lingering { task: executor.spawn(future::pending()), share: Rc::downgrade(share) })
            .collect();

        shed(&mut lingering, 11);
        assert_eq!(lingering.iter().map(Lingering::bytes).collect::<Vec<_>>(), [0, 5, 6]);
    }
}
