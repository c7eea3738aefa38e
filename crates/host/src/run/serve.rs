//! Runs an agent on an event loop. This is the part that is the same for every event loop.
//!
//! One task reads each UDP socket, one accepts on each listening socket, and one serves each connection
//! ([`links`](crate::run::connections)). They fill the inbox. The main task gives the driver its turns, and waits only for the
//! inbox or the deadline. Nothing is decided here.
//!
//! Invariant: the only waits that are ever cancelled are those for the inbox, for a timer and for the readiness of a
//! socket, so a cancelled wait loses no bytes.

pub use crate::event_loop::{EventLoop, Watched};

use crate::driver::{Driver, Net, Turn};
use crate::inbox::{Arrival, ConnArrival, Sender};
use crate::limits;
use crate::net::datagrams::Datagrams;
use crate::net::listener::Listener;
use crate::net::multicast::Membership;
use crate::net::peer_uid::Callers;
use crate::net::sockets::Sockets;
use crate::net::tls_server::TlsServer;
use crate::port::Port;
use crate::run::boot::{Boot, Route};
use crate::run::connections::{ConnectionSlots, Links};
use crate::run::handshakes::Handshakes;
use async_executor::{LocalExecutor, Task};
use futures_lite::future;
use std::cell::Cell;
use std::future::Future;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::os::unix::net::UnixStream;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::{Duration, Instant};
use villein_agent::api::consul::CONSUL_CONN;
use villein_core::backoff::Backoff;
use villein_core::mdns::Via;
use villein_model::io::{Caller, Conn, Socket};
use villein_rpc::system::os_words;

/// Pause after a failed accept, for instance when there are no free file descriptors.
const ACCEPT_BACKOFF: Backoff = Backoff::new(limits::ACCEPT_PAUSE, Duration::from_secs(1));

/// Datagrams read, or connections accepted, in a row from one socket before other tasks run.
const IN_A_ROW: usize = 64;

/// Runs an agent until it ends, and returns its exit status. `Err` if the event loop cannot watch the sockets.
pub async fn serve<L: EventLoop>(boot: Boot) -> io::Result<u8> {
    let Boot { driver, inbox, sockets } = boot;
    let executor = Rc::new(LocalExecutor::new());
    let links = Rc::new(Links::new(executor.clone(), inbox.clone()));
    let mut verbs = Network::<L> {
        executor: Rc::downgrade(&executor),
        inbox,
        accepted: Rc::default(),
        readers: Vec::new(),
        udp: Vec::new(),
        has_answers: false,
        memberships: Vec::new(),
        links,
    };
    verbs.listen(sockets)?;
    // As a task of its own, it runs in the same pass as the tasks that wake it.
    let driving = executor.spawn(async move { drive(driver, &mut verbs).await });
    Ok(future::or(driving, run_tasks(&executor)).await)
}

/// Runs tasks for ever. An event loop may poll its sockets only while this future is pending, so busy tasks are interrupted
/// by time. `LocalExecutor::run` counts to 200 instead, which can take longer than a peer waits for an ack.
async fn run_tasks<T>(executor: &LocalExecutor<'_>) -> T {
    loop {
        executor.tick().await;
        let mut end = None;
        // A single datagram or request takes fewer steps, and so never reads the clock.
        while (0..4).all(|_| executor.try_tick()) {
            let now = Instant::now();
            if now >= *end.get_or_insert(now + limits::TIME_SLICE) {
                future::yield_now().await;
                break;
            }
        }
    }
}

async fn drive<L: EventLoop>(mut driver: Driver, verbs: &mut Network<L>) -> u8 {
    let mut alarm = Timer::default();
    loop {
        if let Turn::Exit(status) = driver.turn(verbs) {
            // A client that hears that the leave is complete may start another agent at once, with the same addresses
            // and files. So these are free before clients are told.
            verbs.close_sockets().await;
            driver.release();
            driver.dismiss_clients(verbs);
            verbs.links.flush().await;
            driver.finish();
            return status;
        }
        if driver.was_long() {
            L::sleep(limits::TURN_PAUSE).await;
        }
        if driver.is_ready() {
            // Lets the tasks that read and write run too.
            future::yield_now().await;
            continue;
        }
        match driver.deadline() {
            Some(deadline) => future::or(driver.ready(), alarm.at::<L>(deadline)).await,
            None => driver.ready().await,
        }
    }
}

/// Timer of the deadline. It is kept from turn to turn, because most turns do not move the deadline and a new timer
/// costs time.
#[derive(Default)]
struct Timer(Option<(Instant, Pin<Box<dyn Future<Output = ()>>>)>);

impl Timer {
    /// Waits until `then`. The future may be dropped at any time.
    async fn at<L: EventLoop>(&mut self, then: Instant) {
        let (_, timer) = match self.0.take_if(|(time, _)| *time == then) {
            Some(kept) => self.0.insert(kept),
            None => self.0.insert((then, Box::pin(L::sleep_until(then)))),
        };
        timer.await;
        self.0 = None;
    }
}

async fn read_datagrams<L: EventLoop>(role: Socket, socket: Rc<Datagrams>, watch: L::Watch, inbox: Sender) {
    // Whether the socket was worth a look, and nothing has been read since.
    let mut is_woken = false;
    let mut in_a_row = 0;
    loop {
        let mut count = 0;
        let received = socket.receive(|from, bytes| {
            inbox.datagram(role, from, bytes);
            count += 1;
        });
        // A busy server has new queries by the time it has answered these, and a read costs less than a wait.
        if role == Socket::Dns && count > 1 {
            (is_woken, in_a_row) = (false, 0);
            future::yield_now().await;
            continue;
        }
        let is_empty = |error: &io::Error| error.kind() == io::ErrorKind::WouldBlock;
        let may_have_more = match received {
            Err(error) if (is_woken || !is_empty(&error)) && take_errors(&socket, &inbox) => Ok(true),
            Err(error) if is_empty(&error) => Ok(false),
            received => received,
        };
        is_woken = matches!(may_have_more, Ok(false));
        // An earlier datagram failed, or memory is short. The socket still works, so reading goes on after a pause.
        if may_have_more.is_err() || is_woken && L::readable(&watch).await.is_err() {
            L::sleep(limits::ACCEPT_PAUSE).await;
        }
        // A flood of errors must yield too.
        in_a_row += count + 1;
        if in_a_row >= IN_A_ROW {
            in_a_row = 0;
            future::yield_now().await;
        }
    }
}

/// Takes the errors that were reported for earlier datagrams. Returns whether there were any.
fn take_errors(socket: &Datagrams, inbox: &Sender) -> bool {
    let mut errors = std::iter::from_fn(|| socket.next_error().ok()).take(IN_A_ROW).peekable();
    let are_there = errors.peek().is_some();
    errors.flatten().for_each(|by| inbox.refused(by));
    are_there
}

async fn accept<L: EventLoop>(
    (port, most): (Port, usize),
    (listener, watch): (Rc<Listener>, L::Watch),
    tls: Option<Arc<TlsServer>>,
    numbers: impl Iterator<Item = u64>,
    links: Weak<Links<L>>,
    inbox: Sender,
) {
    let places = ConnectionSlots::new(most);
    let mut handshakes = tls.map(|server| Handshakes::new(server, most, links.clone(), inbox.clone()));
    let callers = (port == Port::Rpc).then(Callers::new);
    for number in numbers {
        let mut backoff = ACCEPT_BACKOFF;
        let (stream, from) = loop {
            match accept_one::<L>(&listener, &watch).await {
                Ok(accepted) => break accepted,
                Err(error) => {
                    let _ = inbox.put(Arrival::AcceptFailed { port, why: os_words(&error) }).await;
                    L::sleep(backoff.next_delay()).await;
                }
            }
        };
        // The kernel knows the user of a client only while the client is there, so this comes first.
        let arrival = match &callers {
            Some(callers) => ConnArrival::Client { from, caller: callers.of(&stream, from) },
            None => ConnArrival::Accepted { from },
        };
        // Lets other tasks run, among them those of connections that the agent has closed.
        future::yield_now().await;
        if let Some(handshakes) = &mut handshakes {
            handshakes.begin(port.accepted(number), stream, from).await;
            continue;
        }

        let Some((links, place)) = Links::wait_for_place(&links, port, &places).await else { return };
        let (conn, inbox) = (port.accepted(number), inbox.clone());
        links.open(conn, async move {
            // This fails only when the driver is gone, and then the arrival is not needed.
            let _ = inbox.conn(conn, arrival).await;
            Ok((L::stream(stream)?, place))
        });
    }
}

async fn accept_one<L: EventLoop>(
    listener: &Listener,
    watch: &L::Watch,
) -> io::Result<(TcpStream, SocketAddr)> {
    loop {
        match listener.accept() {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => L::readable(watch).await?,
            accepted => return accepted,
        }
    }
}

/// Task that reads a socket on one of the agent's addresses.
struct Reader {
    task: Task<()>,
    descriptor: RawFd,
    is_for_gossip: bool,
}

/// Network operations of the driver.
struct Network<L: EventLoop> {
    executor: Weak<LocalExecutor<'static>>,
    inbox: Sender,
    /// Number for the next connection. Several listeners may have one protocol, and no two of its connections one number.
    accepted: Rc<Cell<u64>>,
    readers: Vec<Reader>,
    udp: Vec<(Route, Rc<Datagrams>)>,
    /// Whether one of these sockets has DNS answers to flush.
    has_answers: bool,
    memberships: Vec<Membership>,
    links: Rc<Links<L>>,
}

impl<L: EventLoop> Network<L> {
    /// Starts to accept up to `most` connections at a time, whose numbers have the bits of `mark`.
    fn accept(
        &mut self,
        (port, most): (Port, usize),
        listener: Listener,
        mark: u64,
        tls: Option<Arc<TlsServer>>,
    ) -> io::Result<()> {
        let executor = self.executor.upgrade().expect("the executor runs this");
        let (descriptor, listener, accepted) =
            (listener.as_raw_fd(), Rc::new(listener), self.accepted.clone());
        let numbers = std::iter::repeat_with(move || accepted.replace(accepted.get() + 1) | mark);
        let (watch, links) = (L::watch(listener.clone())?, Rc::downgrade(&self.links));
        let task =
            executor.spawn(accept((port, most), (listener, watch), tls, numbers, links, self.inbox.clone()));
        self.readers.push(Reader { task, descriptor, is_for_gossip: port == Port::Gossip });
        Ok(())
    }

    fn descriptors(&self) -> Vec<RawFd> {
        self.readers.iter().map(|reader| reader.descriptor).collect()
    }

    /// Closes all sockets on the agent's addresses. Accepted connections stay open; they do not keep another program
    /// from listening on the same address.
    async fn close_sockets(&mut self) {
        // All are cancelled before the first wait, so that none reads a query that the next agent could answer.
        let mut ending = Vec::new();
        for reader in self.readers.drain(..) {
            let mut end = Box::pin(reader.task.cancel());
            if future::poll_once(&mut end).await.is_none() {
                ending.push(end);
            }
        }
        for end in ending {
            end.await;
        }
        self.udp.clear();
        self.memberships.clear();
    }
}

impl<L: EventLoop> Net for Network<L> {
    fn send(&mut self, socket: Socket, to: SocketAddr, bytes: &[u8]) -> io::Result<()> {
        if socket == Socket::Mdns(Via::Query) {
            // An answer is heard only on an interface that is in the multicast group, so membership is renewed before
            // each question. Questions are rare, so this costs little.
            self.memberships
                .iter_mut()
                .filter(|membership| membership.is_for(to))
                .for_each(Membership::renew);
        }
        let mut ways = self.udp.iter().filter_map(|(route, udp)| Some((route.takes(socket, to)?, udp)));
        let claimed = ways.clone().find(|(to, udp)| udp.owes(*to));
        let (to, udp) = claimed.or_else(|| ways.next()).ok_or(io::ErrorKind::AddrNotAvailable)?;
        if socket != Socket::Dns {
            return udp.send(bytes, to);
        }
        udp.answer(bytes, to);
        self.has_answers = true;
        Ok(())
    }

    fn flush_answers(&mut self) -> Vec<(SocketAddr, io::Error)> {
        let mut failures = Vec::new();
        if std::mem::take(&mut self.has_answers) {
            self.udp.iter().for_each(|(_, udp)| udp.flush(&mut failures));
        }
        failures
    }

    fn connect(&mut self, conn: Conn, to: SocketAddr) {
        self.links.connect(conn, to);
    }

    fn write(&mut self, conn: Conn, bytes: &[u8]) {
        self.links.write(conn, bytes);
    }

    fn drain(&mut self, conn: Conn) -> bool {
        self.links.drain(conn)
    }

    fn close(&mut self, conn: Conn) {
        self.links.close(conn);
    }

    fn abort(&mut self, conn: Conn) {
        self.links.abort(conn);
    }

    fn listen(&mut self, Sockets { udp, tcp, memberships }: Sockets) -> io::Result<Vec<RawFd>> {
        let executor = self.executor.upgrade().expect("the executor runs this");
        if udp.iter().any(|(role, _)| *role == Socket::Gossip) {
            self.readers.retain(|reader| !reader.is_for_gossip);
            self.udp.retain(|(route, _)| !route.is_for(Socket::Gossip));
        }
        self.memberships.extend(memberships);
        for (role, socket) in udp {
            let (descriptor, route) = (socket.as_raw_fd(), Route::new(role, &socket)?);
            let socket = Rc::new(Datagrams::new(role, socket)?);
            let watch = L::watch(socket.clone())?;
            let task = executor.spawn(read_datagrams::<L>(role, socket.clone(), watch, self.inbox.clone()));
            self.readers.push(Reader { task, descriptor, is_for_gossip: role == Socket::Gossip });
            self.udp.push((route, socket));
        }
        let dns = self.udp.iter().filter(|(route, _)| route.is_for(Socket::Dns));
        if dns.clone().count() > 1 {
            dns.for_each(|(_, socket)| socket.track_askers());
        }
        for (port, listener) in tcp {
            let most = match port {
                Port::Gossip => limits::GOSSIP_CONNECTIONS,
                Port::Rpc => limits::RPC_CONNECTIONS,
                Port::Dns => limits::DNS_CONNECTIONS,
                Port::Http => limits::HTTP_CONNECTIONS,
            };
            self.accept((port, most), listener, 0, None)?;
        }
        Ok(self.descriptors())
    }

    fn adopt_client(&mut self, stream: UnixStream) -> io::Result<Vec<RawFd>> {
        let (conn, inbox) = (Conn::Rpc(self.accepted.replace(self.accepted.get() + 1)), self.inbox.clone());
        let stream = L::stream(OwnedFd::from(stream).into())?;
        self.links.open(conn, async move {
            let client =
                ConnArrival::Client { from: (Ipv4Addr::UNSPECIFIED, 0).into(), caller: Caller::Owner };
            // This fails only when the driver is gone.
            let _ = inbox.conn(conn, client).await;
            Ok((stream, ()))
        });
        Ok(self.descriptors())
    }

    fn listen_for_consul(&mut self, listener: Listener) -> io::Result<Vec<RawFd>> {
        self.accept((Port::Http, limits::CONSUL_CONNECTIONS), listener, CONSUL_CONN, None)?;
        Ok(self.descriptors())
    }

    fn listen_with_tls(
        &mut self,
        listener: Listener,
        server: Arc<TlsServer>,
        is_consul: bool,
    ) -> io::Result<Vec<RawFd>> {
        let (most, mark) =
            if is_consul { (limits::CONSUL_CONNECTIONS, CONSUL_CONN) } else { (limits::HTTP_CONNECTIONS, 0) };
        self.accept((Port::Http, most), listener, mark, Some(server))?;
        Ok(self.descriptors())
    }
}
