//! The one way into the driver: everything that happens outside, in the order in which it is handled.
//!
//! Reader tasks and threads hold a [`Sender`], the driver holds the [`Inbox`]. Datagrams have a queue of their own. The
//! driver takes from the two queues in turn, so that neither a flood of datagrams nor busy clients hold up the other.
//! Datagrams never wait: when the queue is full, they are dropped and counted. Everything else waits for room. The
//! bytes of a connection also wait until the agent accepts more, so a peer that sends much fills only its own pipe.
//! Buffers go back to the readers through a bounded pool, so that a steady state allocates nothing.
//!
//! Invariants: arrivals from one task are taken in the order in which they were put; of each connection at most one
//! piece of bytes is in the inbox.

use crate::limits;
use crate::port::Port;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use villein_agent::io::Input;
use villein_model::io::{
    Caller, ChildId, ChildStatus, ConfigFile, Conn, FileContents, FileId, ResolveId, SaveId, Signal, Sink,
    Socket,
};

/// Something that happened outside, with its bytes.
#[derive(Debug, PartialEq)]
pub enum Arrival {
    /// A datagram.
    Datagram {
        /// Socket that received it.
        socket: Socket,
        /// Source address; never an IPv4 address in IPv6 form.
        from: SocketAddr,
        /// The whole datagram.
        bytes: Vec<u8>,
    },
    /// A datagram could not be sent.
    SendFailed {
        /// Socket that was to send it.
        socket: Socket,
        /// Destination.
        to: SocketAddr,
        /// Error text of the operating system.
        why: String,
    },
    /// Something happened to a connection.
    Conn {
        /// The connection.
        conn: Conn,
        /// The event.
        event: ConnArrival,
    },
    /// A name lookup has ended.
    Resolved {
        /// The lookup.
        id: ResolveId,
        /// All addresses of the name, or the reason why there are none.
        result: Result<Vec<SocketAddr>, String>,
    },
    /// A child has ended, or could not be started.
    ChildExited {
        /// The child.
        id: ChildId,
        /// How it ended.
        status: ChildStatus,
        /// Last bytes of its output.
        output: Vec<u8>,
        /// Length of its whole output, in bytes.
        output_total: u64,
    },
    /// A program has ended, or was not started. Of each output come the first bytes, the last ones, and the number of all.
    ProgramEnded {
        /// The program.
        id: ChildId,
        /// How it ended.
        status: ChildStatus,
        /// Its standard output.
        output: (Vec<u8>, Vec<u8>, u64),
        /// Its standard error.
        errors: (Vec<u8>, Vec<u8>, u64),
    },
    /// Beginning of a long output, of which [`ChildExited`](Arrival::ChildExited) has only the end. That arrival
    /// follows.
    ChildOutput {
        /// The child.
        id: ChildId,
        /// First bytes of its output.
        beginning: Vec<u8>,
    },
    /// A connection could not be accepted.
    AcceptFailed {
        /// Port that was to accept it.
        port: Port,
        /// Error text of the operating system.
        why: String,
    },
    /// A file was saved, or could not be.
    Saved {
        /// The request to save.
        id: SaveId,
        /// `Err` is the error text of the operating system, with the path.
        result: Result<(), String>,
    },
    /// An operation on a file that other programs read is done, or could not be.
    File {
        /// The request.
        id: FileId,
        /// Contents of a file that was read, if it exists, or the error text with the path.
        result: Result<Option<FileContents>, String>,
    },
    /// The events file could not be written; the reason.
    KeepFailed(String),
    /// The snapshot could not be written; the reason.
    StoreFailed(String),
    /// Configuration files, or the message that says why there are none.
    ConfigRead(Result<Vec<ConfigFile>, String>),
    /// Warnings about the configuration that was read last.
    Remarks(Vec<String>),
    /// A port for HTTP or DNS is taken, or is open after all.
    Listening {
        /// The address, as the settings name it.
        addr: String,
        /// Whether it is open now.
        is_open: bool,
        /// The same as text.
        line: String,
    },
    /// The host has the address again that it had lost.
    AddressBack,
    /// A sink could not be reached.
    SinkFailed {
        /// The sink.
        sink: Sink,
        /// Error text of the operating system.
        why: String,
    },
    /// The recording has ended before the agent; the reason.
    RecordingEnded(String),
    /// A host answered that nothing listens at an address to which the agent sent gossip.
    Refused(SocketAddr),
    /// This host has lost the advertised address.
    AddressLost {
        /// The address.
        lost: IpAddr,
        /// Address to advertise instead, if there is one and no setting names the lost one.
        now: Option<IpAddr>,
    },
    /// The process received a signal.
    Signal(Signal),
    /// No program reads standard output any more.
    OutputClosed,
}

/// What waits for the driver.
#[derive(Debug)]
pub(crate) enum Queued {
    /// The driver lends its buffers to an input, or acts on it itself.
    Arrival(Arrival),
    /// An input that owns its data needs no second form.
    Input(Input<'static>),
}

impl From<Arrival> for Queued {
    fn from(arrival: Arrival) -> Queued {
        Queued::Arrival(arrival)
    }
}

impl From<Input<'static>> for Queued {
    fn from(input: Input<'static>) -> Queued {
        Queued::Input(input)
    }
}

/// Events of a connection.
#[derive(Debug, PartialEq)]
pub enum ConnArrival {
    /// A listening socket accepted it.
    Accepted {
        /// Address of the peer; never an IPv4 address in IPv6 form.
        from: SocketAddr,
    },
    /// The same for a client of the RPC port.
    Client {
        /// Address of the client; never an IPv4 address in IPv6 form.
        from: SocketAddr,
        /// User of the client.
        caller: Caller,
    },
    /// The user of an RPC client was looked up.
    Identified {
        /// Name of the user; empty if there is none.
        name: String,
        /// Whether the user belongs to the group `villein`.
        in_group: bool,
    },
    /// A dialled connection is established.
    Connected,
    /// The peer has sent bytes.
    Data {
        /// All bytes of one read.
        bytes: Vec<u8>,
        /// Lets the reader go on when it is dropped.
        credit: Credit,
    },
    /// The peer will send no more bytes.
    End,
    /// All bytes written so far have been handed to the operating system; RPC connections only.
    Drained,
    /// The connection has failed; error text of the operating system.
    Failed(String),
}

/// Keeps the reader of a connection waiting for as long as the credit exists.
#[derive(Debug)]
pub struct Credit(async_channel::Sender<()>);

impl Drop for Credit {
    fn drop(&mut self) {
        // The channel has room, because a reader has one credit at a time. The reader may be gone, which is fine.
        let _ = self.0.try_send(());
    }
}

/// All credits are equal, because a credit is not part of what arrived.
impl PartialEq for Credit {
    fn eq(&self, _: &Credit) -> bool {
        true
    }
}

/// Error of a sender whose driver is gone: no arrival is taken any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Closed;

/// State that readers and driver share, behind a lock that is only held for a moment.
#[derive(Debug, Default)]
struct Shared {
    datagrams: VecDeque<(Socket, SocketAddr, Vec<u8>)>,
    /// Total size of the waiting datagrams.
    datagram_bytes: usize,
    /// Datagrams dropped since the last [`Inbox::take_dropped`].
    dropped: u64,
    pool: Vec<Vec<u8>>,
    /// Wakes the driver while it waits.
    waiting: Option<Waker>,
}

impl Shared {
    /// An empty buffer for the bytes of an arrival.
    fn buffer(&mut self) -> Vec<u8> {
        self.pool.pop().unwrap_or_default()
    }
}

fn lock(shared: &Mutex<Shared>) -> MutexGuard<'_, Shared> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Wakes the driver; called after each arrival that was put.
fn wake(mut shared: MutexGuard<'_, Shared>) {
    let waiting = shared.waiting.take();
    drop(shared);
    if let Some(waker) = waiting {
        waker.wake();
    }
}

/// Puts arrivals into the inbox. Every reader has a sender.
#[derive(Clone, Debug)]
pub struct Sender {
    others: async_channel::Sender<Queued>,
    shared: Arc<Mutex<Shared>>,
}

/// Holds arrivals until the driver takes them.
#[derive(Debug)]
pub struct Inbox {
    others: async_channel::Receiver<Queued>,
    shared: Arc<Mutex<Shared>>,
    /// Whether the next arrival is taken from the datagrams first.
    datagram_next: bool,
}

/// Makes an inbox, and returns both ends of it.
pub fn inbox() -> (Sender, Inbox) {
    let (others, others_out) = async_channel::bounded(limits::INBOX);
    let shared = Arc::<Mutex<Shared>>::default();
    let inbox = Inbox { others: others_out, shared: shared.clone(), datagram_next: true };
    (Sender { others, shared }, inbox)
}

impl Sender {
    /// Puts a copy of a datagram, or drops and counts it if too many are waiting.
    pub fn datagram(&self, socket: Socket, from: SocketAddr, bytes: &[u8]) {
        let mut shared = lock(&self.shared);
        let most = if socket == Socket::Dns { limits::INBOX_QUESTIONS } else { limits::INBOX_DATAGRAMS };
        let is_full = shared.datagrams.len() >= most;
        if is_full || shared.datagram_bytes + bytes.len() > limits::INBOX_DATAGRAM_BYTES {
            shared.dropped += 1;
            return;
        }
        let mut copy = shared.buffer();
        copy.extend_from_slice(bytes);
        shared.datagram_bytes += bytes.len();
        shared.datagrams.push_back((socket, canonical(from), copy));
        wake(shared);
    }

    /// Puts an arrival that must not be dropped; waits for room.
    pub async fn put(&self, arrival: Arrival) -> Result<(), Closed> {
        self.others.send(arrival.into()).await.map_err(|_| Closed)?;
        wake(lock(&self.shared));
        Ok(())
    }

    /// Puts the news that nothing listens at an address, or drops it if too much is waiting.
    pub fn refused(&self, by: SocketAddr) {
        if self.others.try_send(Arrival::Refused(canonical(by)).into()).is_ok() {
            wake(lock(&self.shared));
        }
    }

    /// Does the same as [`put`](Sender::put) on a plain thread.
    pub fn put_blocking(&self, arrival: Arrival) -> Result<(), Closed> {
        self.queue_blocking(arrival)
    }

    /// Does the same for an arrival or an input.
    pub(crate) fn queue_blocking(&self, arrival: impl Into<Queued>) -> Result<(), Closed> {
        self.others.send_blocking(arrival.into()).map_err(|_| Closed)?;
        wake(lock(&self.shared));
        Ok(())
    }

    /// Does the same for several arrivals, and wakes the driver only once if they fit.
    pub(crate) fn put_all_blocking(&self, arrivals: impl Iterator<Item = Arrival>) -> Result<(), Closed> {
        for arrival in arrivals {
            if let Err(refused) = self.others.try_send(arrival.into()) {
                wake(lock(&self.shared));
                self.queue_blocking(refused.into_inner())?;
            }
        }
        if !self.others.is_empty() {
            wake(lock(&self.shared));
        }
        Ok(())
    }

    /// Puts an event of a connection.
    pub async fn conn(&self, conn: Conn, event: ConnArrival) -> Result<(), Closed> {
        let event = match event {
            ConnArrival::Accepted { from } => ConnArrival::Accepted { from: canonical(from) },
            ConnArrival::Client { from, caller } => ConnArrival::Client { from: canonical(from), caller },
            event => event,
        };
        self.put(Arrival::Conn { conn, event }).await
    }

    /// Makes a pipe for the bytes that the peer of a connection sends.
    pub fn pipe(&self, conn: Conn) -> Pipe {
        Pipe { conn, inbox: self.clone(), credit: async_channel::bounded(1) }
    }
}

/// Puts the bytes that the peer of one connection sends.
#[derive(Debug)]
pub struct Pipe {
    conn: Conn,
    inbox: Sender,
    /// Channel through which the credit comes back when the agent accepts more.
    credit: (async_channel::Sender<()>, async_channel::Receiver<()>),
}

impl Pipe {
    /// Puts a copy of these bytes, and waits until the agent accepts more.
    pub async fn data(&self, piece: &[u8]) -> Result<(), Closed> {
        let (credit, given_back) = &self.credit;
        let mut bytes = lock(&self.inbox.shared).buffer();
        bytes.extend_from_slice(piece);
        self.inbox.conn(self.conn, ConnArrival::Data { bytes, credit: Credit(credit.clone()) }).await?;
        given_back.recv().await.map_err(|_| Closed)
    }

    /// Reports that the peer will send no more bytes.
    pub async fn end(&self) -> Result<(), Closed> {
        self.inbox.conn(self.conn, ConnArrival::End).await
    }
}

impl Inbox {
    /// Waits until there is an arrival to take. The future may be dropped at any time without losing anything.
    pub async fn ready(&self) {
        poll_fn(|cx| {
            let mut shared = lock(&self.shared);
            if !shared.datagrams.is_empty() || !self.others.is_empty() {
                return Poll::Ready(());
            }
            shared.waiting = Some(cx.waker().clone());
            drop(shared);
            // An arrival may have been put before the waker was stored.
            if self.others.is_empty() { Poll::Pending } else { Poll::Ready(()) }
        })
        .await;
    }

    /// Whether there is an arrival to take.
    pub fn is_ready(&self) -> bool {
        !self.others.is_empty() || !lock(&self.shared).datagrams.is_empty()
    }

    /// Number of datagrams that wait.
    pub(crate) fn datagrams(&self) -> usize {
        lock(&self.shared).datagrams.len()
    }

    /// Takes the oldest arrival, in turn from the datagrams and from everything else.
    pub fn take(&mut self) -> Option<Arrival> {
        // Only a driver starts the work that ends in a queued input, and it uses `next`.
        loop {
            if let Queued::Arrival(arrival) = self.next()? {
                return Some(arrival);
            }
        }
    }

    pub(crate) fn next(&mut self) -> Option<Queued> {
        let datagram = || self.take_datagram().map(Queued::from);
        let other = || self.others.try_recv().ok();
        let arrival = if self.datagram_next { datagram().or_else(other) } else { other().or_else(datagram) }?;
        self.datagram_next = !matches!(arrival, Queued::Arrival(Arrival::Datagram { .. }));
        Some(arrival)
    }

    pub(crate) fn take_datagram(&self) -> Option<Arrival> {
        self.take_first(|_| true)
    }

    /// Takes the oldest DNS query. A turn takes all of them first: any other input may end the agent, and the next agent
    /// finds only the queries that are still in the socket.
    pub(crate) fn take_query(&self) -> Option<Arrival> {
        self.take_first(|socket| socket == Socket::Dns)
    }

    fn take_first(&self, is_wanted: impl Fn(Socket) -> bool) -> Option<Arrival> {
        let mut shared = lock(&self.shared);
        let place = shared.datagrams.iter().position(|(socket, ..)| is_wanted(*socket))?;
        let (socket, from, bytes) = shared.datagrams.remove(place)?;
        shared.datagram_bytes -= bytes.len();
        Some(Arrival::Datagram { socket, from, bytes })
    }

    /// Takes back a buffer for reuse.
    pub fn recycle(&self, mut bytes: Vec<u8>) {
        if bytes.capacity() <= limits::POOL_BUFFER {
            let mut shared = lock(&self.shared);
            if shared.pool.len() < limits::POOL {
                bytes.clear();
                shared.pool.push(bytes);
            }
        }
    }

    /// Number of datagrams dropped since the last call.
    pub fn take_dropped(&self) -> u64 {
        std::mem::take(&mut lock(&self.shared).dropped)
    }
}

/// Turns an IPv4 address in IPv6 form, as a socket for both families shows it, into a plain IPv4 address.
pub(crate) fn canonical(addr: SocketAddr) -> SocketAddr {
    match addr {
        SocketAddr::V6(v6) => match v6.ip().to_ipv4_mapped() {
            Some(v4) => SocketAddr::from((v4, v6.port())),
            None => addr,
        },
        SocketAddr::V4(_) => addr,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::Future;
    use std::pin::{Pin, pin};
    use std::task::Context;

    fn peer() -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], 7946))
    }

    fn take_bytes(inbox: &mut Inbox) -> Vec<u8> {
        match inbox.take() {
            Some(Arrival::Datagram { bytes, .. }) => bytes,
            other => panic!("no datagram: {other:?}"),
        }
    }

    /// Polls a future once. Returns whether it is ready.
    fn poll(future: Pin<&mut impl Future>) -> bool {
        future.poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    #[test]
    fn arrivals_are_ordered_and_interleaved() {
        let (sender, mut inbox) = inbox();
        for bytes in [b"one", b"two"] {
            sender.datagram(Socket::Gossip, peer(), bytes);
        }
        for signal in [Signal::Hangup, Signal::Terminate] {
            sender.put_blocking(Arrival::Signal(signal)).expect("the inbox is there");
        }
        assert!(inbox.is_ready());
        assert_eq!(take_bytes(&mut inbox), b"one");
        assert_eq!(inbox.take(), Some(Arrival::Signal(Signal::Hangup)));
        assert_eq!(take_bytes(&mut inbox), b"two");
        assert_eq!(inbox.take(), Some(Arrival::Signal(Signal::Terminate)));
        assert_eq!(inbox.take(), None);
        assert!(!inbox.is_ready());
    }

    #[test]
    fn wait_wakes_on_either_kind_without_loss() {
        let (sender, mut inbox) = inbox();
        for _ in 0..3 {
            {
                let mut ready = pin!(inbox.ready());
                assert!(!poll(ready.as_mut()));
                sender.datagram(Socket::Gossip, peer(), b"one");
                assert!(poll(ready.as_mut()));
            }
            assert_eq!(take_bytes(&mut inbox), b"one");
            {
                let mut ready = pin!(inbox.ready());
                assert!(!poll(ready.as_mut()));
                sender.put_blocking(Arrival::OutputClosed).expect("the inbox is there");
                assert!(poll(ready.as_mut()));
            }
            assert!(poll(pin!(inbox.ready())));
            assert_eq!(inbox.take(), Some(Arrival::OutputClosed));
        }
        assert_eq!(inbox.take(), None);
    }

    #[test]
    fn datagram_flood_is_counted_and_bounded() {
        let (sender, mut inbox) = inbox();
        for _ in 0..limits::INBOX_DATAGRAMS + 9 {
            sender.datagram(Socket::Gossip, peer(), b"x");
        }
        assert_eq!(inbox.take_dropped(), 9);
        assert_eq!(inbox.take_dropped(), 0);
        for _ in 0..limits::INBOX {
            sender.put_blocking(Arrival::Signal(Signal::Interrupt)).expect("there is room for it");
        }
        assert_eq!(take_bytes(&mut inbox), b"x");
        assert_eq!(inbox.take(), Some(Arrival::Signal(Signal::Interrupt)));
    }

    #[test]
    fn datagrams_have_reserved_room() {
        let (sender, mut inbox) = inbox();
        for _ in 0..limits::INBOX {
            sender.put_blocking(Arrival::OutputClosed).expect("there is room for it");
        }
        for _ in 0..limits::INBOX_DATAGRAMS {
            sender.datagram(Socket::Gossip, peer(), b"x");
        }
        assert_eq!(inbox.take_dropped(), 0);
        assert_eq!(take_bytes(&mut inbox), b"x");
    }

    #[test]
    fn reader_waits_until_bytes_are_handled() {
        let (sender, mut inbox) = inbox();
        let pipe = sender.pipe(Conn::Rpc(1));
        let mut reader = pin!(pipe.data(b"bytes"));
        assert!(!poll(reader.as_mut()));
        let Some(Arrival::Conn { event: ConnArrival::Data { bytes, credit }, .. }) = inbox.take() else {
            panic!("the bytes are there");
        };
        assert_eq!(bytes, b"bytes");
        assert!(!poll(reader.as_mut()), "they are being handled");
        drop(credit);
        assert!(poll(reader.as_mut()));
    }

    #[test]
    fn large_datagrams_are_bounded_by_their_bytes() {
        let (sender, mut inbox) = inbox();
        let large = vec![7; 60_000];
        for _ in 0..limits::INBOX_DATAGRAMS {
            sender.datagram(Socket::Gossip, peer(), &large);
        }
        let kept = (limits::INBOX_DATAGRAM_BYTES / large.len()) as u64;
        assert_eq!(inbox.take_dropped(), limits::INBOX_DATAGRAMS as u64 - kept);
        take_bytes(&mut inbox);
        sender.datagram(Socket::Gossip, peer(), &large);
        assert_eq!(inbox.take_dropped(), 0);
    }

    #[test]
    fn buffers_are_reused() {
        let (sender, mut inbox) = inbox();
        sender.datagram(Socket::Gossip, peer(), &[1; 1400]);
        let bytes = take_bytes(&mut inbox);
        let place = bytes.as_ptr();
        inbox.recycle(bytes);
        sender.datagram(Socket::Gossip, peer(), &[2; 1400]);
        let bytes = take_bytes(&mut inbox);
        assert_eq!((bytes.as_ptr(), bytes.as_slice()), (place, &[2; 1400][..]));
        inbox.recycle(Vec::with_capacity(limits::POOL_BUFFER + 1));
        assert_eq!(lock(&sender.shared).buffer().capacity(), 0);
    }

    #[test]
    fn mapped_ipv4_peer_is_unmapped() {
        let (sender, mut inbox) = inbox();
        let shown: SocketAddr = "[::ffff:10.0.0.1]:9".parse().expect("an address");
        sender.datagram(Socket::Gossip, shown, b"x");
        match inbox.take() {
            Some(Arrival::Datagram { from, .. }) => assert_eq!(from, SocketAddr::from(([10, 0, 0, 1], 9))),
            other => panic!("no datagram: {other:?}"),
        }
    }
}
