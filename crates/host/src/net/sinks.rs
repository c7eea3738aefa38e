//! Sends metrics, log lines and the agent's state to statsd, statsite, syslog (agent.md 16 and 17) and the service
//! manager.
//!
//! Each sink has a thread that resolves the name, connects, and sends messages in order. After a send error it resolves
//! the name again and retries once on a new connection, then drops the message: metrics and logs must not block the
//! agent.
//!
//! Invariant: after a failure, a disconnected sink neither retries nor reports for [`limits::SINK_REST`]. The agent
//! decides which failures are logged.

use crate::inbox::{Arrival, Sender};
use crate::limits;
use crate::net::address::HostPort;
use crate::net::resolve::lookup;
use crate::os::notify::{self, ServiceManager};
use crate::os::worker::{Ending, Jobs, Worker};
use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket};
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Instant;
use villein_model::io::Sink;
use villein_rpc::system::os_words;

/// Addresses of the configured sinks.
#[derive(Debug, Default)]
pub struct Sinks {
    /// Address of statsd as `host:port`, for datagrams.
    pub statsd: Option<String>,
    /// Address of statsite as `host:port`, for a stream.
    pub statsite: Option<String>,
    /// Service manager that started the process and wants notifications about it.
    pub service_manager: Option<ServiceManager>,
}

/// Sockets of syslog daemons, in the order in which they are tried.
const SYSLOG: [&str; 3] = ["/dev/log", "/var/run/syslog", "/var/run/log"];

/// Checks that a syslog daemon listens. `Err` is the reason, for a message that begins with `Syslog setup failed: `.
pub(crate) fn syslog_available() -> Result<(), String> {
    local(&SYSLOG.map(PathBuf::from)).map(drop)
}

/// Destination of pieces.
#[derive(Clone, Debug)]
pub(crate) enum Target {
    /// `host:port` for datagrams.
    Datagrams(String),
    /// `host:port` for a stream.
    Stream(String),
    /// The first of these sockets on which a program listens.
    Local(Vec<PathBuf>),
    /// The socket of a service manager, as the environment names it.
    Manager(OsString),
}

impl Target {
    /// Returns the target of a sink; `None` if the sink is not configured. Syslog always has one, because the agent
    /// writes to it only if it is configured.
    pub(crate) fn of(sink: Sink, sinks: &Sinks) -> Option<Target> {
        match sink {
            Sink::Statsd => sinks.statsd.clone().map(Target::Datagrams),
            Sink::Statsite => sinks.statsite.clone().map(Target::Stream),
            Sink::Syslog => Some(Target::Local(SYSLOG.map(PathBuf::from).to_vec())),
            Sink::ServiceManager => {
                sinks.service_manager.as_ref().map(|manager| Target::Manager(manager.socket.clone()))
            }
        }
    }

    /// Connects to the target. May take as long as the resolver, and [`limits::SINK_PATIENCE`] for each address of the
    /// name. Addresses in `refused` are tried last: they refused datagrams, but a datagram socket can always be
    /// connected to them.
    fn connect(&self, refused: &[SocketAddr]) -> Result<Link, String> {
        match self {
            Target::Datagrams(text) => first(text, refused, |addr| {
                let any = if addr.is_ipv4() {
                    SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0))
                } else {
                    SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0))
                };
                let socket = UdpSocket::bind(any)?;
                socket.connect(addr)?;
                socket.set_write_timeout(Some(limits::SINK_PATIENCE))?;
                Ok(Link::Udp(socket))
            }),
            Target::Stream(text) => first(text, &[], |addr| {
                let stream = TcpStream::connect_timeout(&addr, limits::SINK_PATIENCE)?;
                stream.set_write_timeout(Some(limits::SINK_PATIENCE))?;
                Ok(Link::Tcp(stream))
            }),
            Target::Local(paths) => local(paths),
            Target::Manager(name) => notify::connect(name).map(Link::LocalDatagrams),
        }
    }

    /// Name of the target in messages.
    fn shown(&self) -> String {
        match self {
            Target::Datagrams(text) | Target::Stream(text) => text.clone(),
            Target::Local(_) => "syslog".to_owned(),
            Target::Manager(name) => name.display().to_string(),
        }
    }
}

/// Connects to the first address of `host:port` that accepts.
fn first(
    text: &str,
    refused: &[SocketAddr],
    connect: impl Fn(SocketAddr) -> io::Result<Link>,
) -> Result<Link, String> {
    let parsed = HostPort::parse(text)?;
    let port = parsed.needed_port(text)?;
    if port == 0 {
        return Err(format!("address {text}: missing port in address"));
    }
    let host = if parsed.host.is_empty() { "localhost" } else { &parsed.host };
    let mut addrs = lookup(host, port)?;
    put_in_order(&mut addrs, refused);
    let mut why = String::new();
    for addr in addrs {
        match connect(addr) {
            Ok(link) => return Ok(link),
            Err(error) => why = format!("{addr}: {}", os_words(&error)),
        }
    }
    Err(why)
}

/// Moves refused addresses to the end, and `::1` behind other addresses: `localhost` resolves to `::1` first, but most
/// daemons listen on `127.0.0.1`.
fn put_in_order(addrs: &mut [SocketAddr], refused: &[SocketAddr]) {
    addrs.sort_by_key(|addr| (refused.contains(addr), addr.ip() == Ipv6Addr::LOCALHOST));
}

/// Connects to the first of these sockets that accepts: for datagrams if possible, else as a stream.
fn local(paths: &[PathBuf]) -> Result<Link, String> {
    let connect = |path: &PathBuf| {
        let socket = UnixDatagram::unbound()?;
        if socket.connect(path).is_ok() {
            socket.set_write_timeout(Some(limits::SINK_PATIENCE))?;
            return Ok(Link::LocalDatagrams(socket));
        }
        let stream = UnixStream::connect(path)?;
        stream.set_write_timeout(Some(limits::SINK_PATIENCE))?;
        io::Result::Ok(Link::LocalStream(stream))
    };
    paths.iter().find_map(|path| connect(path).ok()).ok_or_else(|| {
        let tried: Vec<_> = paths.iter().map(|path| path.display().to_string()).collect();
        format!("Unix syslog delivery error: nobody listens on {}", tried.join(", "))
    })
}

/// Connection to a sink.
#[derive(Debug)]
enum Link {
    Udp(UdpSocket),
    Tcp(TcpStream),
    LocalDatagrams(UnixDatagram),
    LocalStream(UnixStream),
}

impl Link {
    fn send(&mut self, piece: &[u8]) -> io::Result<()> {
        match self {
            Link::Udp(socket) => socket.send(piece).map(drop),
            Link::Tcp(stream) => {
                check_open(stream)?;
                stream.write_all(piece)
            }
            Link::LocalDatagrams(socket) => socket.send(piece).map(drop),
            Link::LocalStream(stream) => stream.write_all(&single_line(piece)),
        }
    }
}

/// Puts a message into one line, because in a stream only the line break separates it from the next one.
fn single_line(piece: &[u8]) -> Vec<u8> {
    let text = piece.trim_ascii_end();
    let mut line: Vec<u8> = text.iter().map(|&byte| if byte == b'\n' { b' ' } else { byte }).collect();
    line.push(b'\n');
    line
}

/// Checks that the peer has not closed the connection. The system would still accept data for a closed one, and lose
/// it.
fn check_open(stream: &mut TcpStream) -> io::Result<()> {
    let mut unwanted = [0; 512];
    stream.set_nonblocking(true)?;
    let read = loop {
        match stream.read(&mut unwanted) {
            Ok(0) => break Err(io::ErrorKind::BrokenPipe.into()),
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => break Ok(()),
            Err(error) => break Err(error),
        }
    };
    stream.set_nonblocking(false)?;
    read
}

/// Gives pieces to one sink.
#[derive(Debug)]
pub(crate) struct Feed {
    worker: Worker<Vec<u8>>,
    /// Pieces lost for lack of room, since the last report.
    lost: Arc<AtomicU64>,
}

impl Feed {
    /// Starts the thread of a sink; failures are put into `inbox`.
    pub(crate) fn start(sink: Sink, target: Target, inbox: Sender) -> io::Result<Feed> {
        let lost = Arc::new(AtomicU64::new(0));
        let unheard = lost.clone();
        // The system's resolver needs a stack of the usual size.
        let thread = thread::Builder::new().name("sink".to_owned());
        let worker = Worker::start(thread, limits::SINK_BYTES, move |pieces| {
            deliver_all(&pieces, target, &unheard, |why| {
                // This fails only when the driver is gone, which is fine.
                let _ = inbox.put_blocking(Arrival::SinkFailed { sink, why });
            });
        })?;
        Ok(Feed { worker, lost })
    }

    /// Gives the thread a piece, or throws it away if too many are waiting.
    pub(crate) fn submit(&self, piece: &[u8]) {
        if self.worker.submit_bytes(piece.to_vec()).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Closes the feed. Waiting pieces are still sent.
    pub(crate) fn close(self) -> Ending {
        self.worker.close()
    }
}

fn deliver_all(pieces: &Jobs<Vec<u8>>, target: Target, lost: &AtomicU64, report: impl Fn(String)) {
    let mut delivery = Delivery { target, link: None, refused: Vec::new(), resting_until: None };
    while let Some(piece) = pieces.next() {
        let lost = lost.swap(0, Ordering::Relaxed);
        if lost > 0 {
            report(format!("{}: the receiver is too slow, dropped {lost} messages", delivery.target.shown()));
        }
        if let Err(why) = delivery.deliver(&piece, Instant::now()) {
            report(why);
        }
    }
}

/// Sends pieces to a target, one at a time.
#[derive(Debug)]
struct Delivery {
    target: Target,
    link: Option<Link>,
    /// Addresses of the target that refused datagrams.
    refused: Vec<SocketAddr>,
    /// Time before which nothing is tried.
    resting_until: Option<Instant>,
}

impl Delivery {
    fn deliver(&mut self, piece: &[u8], now: Instant) -> Result<(), String> {
        if self.resting_until.is_some_and(|until| now < until) {
            return Ok(());
        }
        let result = self.try_twice(piece);
        self.resting_until = (result.is_err() && self.link.is_none()).then(|| now + limits::SINK_REST);
        result
    }

    /// Sends a piece over the existing connection, and over a new one if that fails.
    fn try_twice(&mut self, piece: &[u8]) -> Result<(), String> {
        let mut refusal = None;
        if let Some(link) = &mut self.link {
            let Err(error) = link.send(piece) else { return Ok(()) };
            // A stream is connected again, and the piece is sent again, so nothing is lost. The error of a datagram
            // socket means that an earlier datagram was refused and is lost.
            if let Link::Udp(socket) = link {
                self.refused.truncate(limits::REFUSALS - 1);
                self.refused.extend(socket.peer_addr());
                refusal = Some(self.error_message(&error));
            }
            self.link = None;
        }
        let mut link = self.target.connect(&self.refused)?;
        link.send(piece).map_err(|error| self.error_message(&error))?;
        let is_refused =
            |socket: &UdpSocket| socket.peer_addr().is_ok_and(|addr| self.refused.contains(&addr));
        let has_no_receiver = matches!(&link, Link::Udp(socket) if is_refused(socket));
        self.link = Some(link);
        match refusal {
            // A program may listen at another address of the name.
            Some(_) if !has_no_receiver => Ok(()),
            Some(why) => {
                self.refused.clear();
                Err(why)
            }
            None => Ok(()),
        }
    }

    fn error_message(&self, error: &io::Error) -> String {
        format!("{}: {}", self.target.shown(), os_words(error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::files::tests::TempDir;
    use crate::inbox::{Inbox, inbox};
    use crate::os::alone::alone;
    use socket2::SockRef;
    use std::io::BufRead;
    use std::net::{Shutdown, TcpListener};
    use std::os::unix::net::UnixListener;
    use std::time::Duration;

    const PATIENCE: Duration = Duration::from_mins(1);

    fn feed(target: Target) -> (Feed, Inbox) {
        let (sender, inbox) = inbox();
        (Feed::start(Sink::Statsd, target, sender).expect("a thread"), inbox)
    }

    fn delivery(target: Target) -> Delivery {
        Delivery { target, link: None, refused: Vec::new(), resting_until: None }
    }

    /// Returns all reported failures, after the feed has ended.
    fn reported(feed: Feed, inbox: &mut Inbox) -> Vec<String> {
        feed.close().wait(Instant::now() + PATIENCE);
        std::iter::from_fn(|| inbox.take())
            .map(|arrival| match arrival {
                Arrival::SinkFailed { sink: Sink::Statsd, why } => why,
                other => panic!("not of a sink: {other:?}"),
            })
            .collect()
    }

    fn received(recv: impl Fn(&mut [u8]) -> io::Result<usize>) -> Vec<u8> {
        let mut buffer = [0; 100];
        let length = recv(&mut buffer).expect("it arrives");
        buffer[..length].to_vec()
    }

    #[test]
    fn datagrams_arrive_unchanged() {
        let server = UdpSocket::bind("127.42.1.1:0").expect("the loopback is there");
        server.set_read_timeout(Some(PATIENCE)).expect("a socket takes it");
        let addr = server.local_addr().expect("it is bound");
        let (feed, mut inbox) = feed(Target::Datagrams(addr.to_string()));
        for piece in [&b"a:1|c\nb:2|c\n"[..], b"c:3|c\n"] {
            feed.submit(piece);
            assert_eq!(received(|buffer| server.recv(buffer)), piece);
        }
        assert_eq!(reported(feed, &mut inbox), [""; 0]);
    }

    #[test]
    fn missing_receiver_is_reported() {
        alone(|| {
            let server = UdpSocket::bind("127.42.1.2:0").expect("the loopback is there");
            let addr = server.local_addr().expect("it is bound");
            drop(server);
            let mut delivery = delivery(Target::Datagrams(addr.to_string()));
            let now = Instant::now();
            assert_eq!(delivery.deliver(b"1", now), Ok(()), "nobody knows yet");
            let refused = Err(format!("{addr}: connection refused"));
            assert_eq!(delivery.deliver(b"2", now), refused);
            let server = UdpSocket::bind(addr).expect("nobody else wants it");
            server.set_read_timeout(Some(PATIENCE)).expect("a socket takes it");
            // The second piece was sent again at once, and the system may report its refusal now. The third piece arrives
            // in any case.
            let _ = delivery.deliver(b"3", now);
            assert_eq!(received(|buffer| server.recv(buffer)), b"3");
        });
    }

    #[test]
    fn datagrams_avoid_refusing_address() {
        let [v6, v4, other] = ["[::1]:8125", "127.0.0.1:8125", "192.0.2.1:8125"]
            .map(|text| text.parse::<SocketAddr>().expect("an address"));
        for (refused, expected) in [
            (&[][..], [v4, other, v6]),
            (&[v4], [other, v6, v4]),
            (&[v4, other], [v6, v4, other]),
            (&[v4, other, v6], [v4, other, v6]),
        ] {
            let mut addrs = [v6, v4, other];
            put_in_order(&mut addrs, refused);
            assert_eq!(addrs, expected, "{refused:?}");
        }
    }

    #[test]
    fn closed_stream_reconnects_without_loss() {
        let server = TcpListener::bind("127.42.1.3:0").expect("the loopback is there");
        let addr = server.local_addr().expect("it is bound");
        SockRef::from(&server).set_read_timeout(Some(PATIENCE)).expect("a socket takes it");
        let mut delivery = delivery(Target::Stream(addr.to_string()));
        for piece in ["one\n", "two\n", "three\n"] {
            assert_eq!(delivery.deliver(piece.as_bytes(), Instant::now()), Ok(()));
            let (stream, _) = server.accept().expect("it is connected");
            let mut line = String::new();
            io::BufReader::new(&stream).read_line(&mut line).expect("it is text");
            assert_eq!(line, piece);
            // A piece that is sent while the end is on its way is lost, so the test waits for the end.
            stream.shutdown(Shutdown::Both).expect("it is open");
            let Some(Link::Tcp(link)) = &delivery.link else { panic!("it keeps the connection") };
            assert_eq!(link.peek(&mut [0]).ok(), Some(0));
        }
    }

    #[test]
    fn missing_sink_is_reported_once() {
        alone(|| {
            let server = TcpListener::bind("127.42.1.4:0").expect("the loopback is there");
            let addr = server.local_addr().expect("it is bound");
            drop(server);
            let (feed, mut inbox) = feed(Target::Stream(addr.to_string()));
            for _ in 0..5 {
                feed.submit(b"x\n");
            }
            assert_eq!(reported(feed, &mut inbox), [format!("{addr}: connection refused")]);

            let mut delivery = delivery(Target::Stream(addr.to_string()));
            let now = Instant::now();
            assert!(delivery.deliver(b"x\n", now).is_err());
            assert_eq!(delivery.deliver(b"x\n", now), Ok(()), "it is not tried");
            assert!(delivery.deliver(b"x\n", now + limits::SINK_REST).is_err());
        });
    }

    #[test]
    fn invalid_addresses_are_reported() {
        let cases = [
            ("127.0.0.1", "address 127.0.0.1: missing port in address"),
            ("127.0.0.1:99999", "address 99999: invalid port"),
            ("bogus host:8125", "lookup bogus host: no such host"),
        ];
        for (text, why) in cases {
            for target in [Target::Datagrams(text.to_owned()), Target::Stream(text.to_owned())] {
                assert_eq!(target.connect(&[]).expect_err("it is none"), why);
            }
        }
        assert!(Target::Datagrams(":8125".to_owned()).connect(&[]).is_ok(), "this machine has an address");
    }

    #[test]
    fn syslog_uses_first_listening_socket() {
        alone(|| {
            let dir = TempDir::new();
            let paths = ["absent", "stream", "datagrams"].map(|name| dir.at(name)).to_vec();
            let tried: Vec<_> = paths.iter().map(|path| path.display().to_string()).collect();
            let why = local(&paths).expect_err("nobody is there");
            assert_eq!(why, format!("Unix syslog delivery error: nobody listens on {}", tried.join(", ")));

            let daemon = UnixDatagram::bind(&paths[2]).expect("the directory can be written");
            daemon.set_read_timeout(Some(PATIENCE)).expect("a socket takes it");
            let (feed, mut inbox) = feed(Target::Local(paths.clone()));
            feed.submit(b"<133>one");
            assert_eq!(received(|buffer| daemon.recv(buffer)), b"<133>one");
            // The daemon restarts, this time with a stream socket.
            let listener = UnixListener::bind(&paths[1]).expect("the directory can be written");
            SockRef::from(&listener).set_read_timeout(Some(PATIENCE)).expect("a socket takes it");
            drop(daemon);
            feed.submit(b"<133>two\n\t* of\n\n");
            feed.submit(b"<133>three\n");
            let (stream, _) = listener.accept().expect("it is connected");
            let lines = io::BufReader::new(stream).lines().take(2).map(|line| line.expect("it is text"));
            assert_eq!(lines.collect::<Vec<_>>(), ["<133>two \t* of", "<133>three"], "a message is a line");
            assert_eq!(reported(feed, &mut inbox), [""; 0]);
        });
    }

    #[test]
    fn dropped_pieces_are_counted() {
        let (go, wait) = std::sync::mpsc::channel::<()>();
        let (done, results) = std::sync::mpsc::channel();
        let lost = Arc::new(AtomicU64::new(0));
        let unheard = lost.clone();
        let thread = thread::Builder::new();
        let worker = Worker::start(thread, 1, move |pieces| {
            wait.recv().expect("it is told");
            let target = Target::Stream("bogus host:9".to_owned());
            deliver_all(&pieces, target, &unheard, |why| done.send(why).expect("the test listens"));
        });
        let feed = Feed { worker: worker.expect("a thread"), lost };
        for _ in 0..4 {
            feed.submit(b"x");
        }
        go.send(()).expect("it waits");
        feed.close().wait(Instant::now() + PATIENCE);
        let reported: Vec<String> = results.try_iter().collect();
        assert_eq!(
            reported,
            ["bogus host:9: the receiver is too slow, dropped 3 messages", "lookup bogus host: no such host"],
            "it fails besides"
        );
    }
}
