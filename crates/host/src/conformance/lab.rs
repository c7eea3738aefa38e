//! Parts of the checks: agents on their own threads, clients, peers, and the resources of the process.
//!
//! Nothing here waits for ever. An event that must happen is waited for with [`PATIENCE`]; a state without an event is
//! checked again and again.

use super::Run;
use crate::inbox::{Arrival, Sender};
use crate::net::bind;
use crate::net::multicast::Pair;
use crate::net::sockets::Sockets;
use crate::os::machine;
use crate::run::boot::{Boot, Kept};
use nix::unistd::{Pid, gettid};
use socket2::{Domain, SockRef, Socket as Raw, Type};
use std::fs;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::mpsc::channel;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use villein_config::Settings;
use villein_core::config::{Config as NodeConfig, Profile};
use villein_core::member::WireAddr;
use villein_core::note::Level;
use villein_core::text::Text;
use villein_core::wire::message::{Ack, Message, Ping, StreamMessage};
use villein_core::wire::serf::{self, Codec, Parts, Side, StreamReader};
use villein_model::io::Signal;
use villein_rpc::Client;

/// Longest time that something that must happen may take on a busy machine.
pub(super) const PATIENCE: Duration = Duration::from_mins(1);
/// Pause between two checks of a state without an event.
const GLANCE: Duration = Duration::from_millis(2);
pub(super) const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// Output of an agent.
#[derive(Clone, Debug, Default)]
pub(crate) struct Screen(Arc<(Mutex<String>, Condvar)>);

impl Write for Screen {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let (text, changed) = &*self.0;
        text.lock().unwrap_or_else(PoisonError::into_inner).push_str(&String::from_utf8_lossy(bytes));
        changed.notify_all();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Screen {
    pub(crate) fn wait_for(&self, wanted: &str) {
        self.wait_for_times(wanted, 1);
    }

    /// Waits until this text has been printed so many times.
    pub(crate) fn wait_for_times(&self, wanted: &str, times: usize) {
        let (text, changed) = &*self.0;
        let text = text.lock().unwrap_or_else(PoisonError::into_inner);
        let (text, outcome) = changed
            .wait_timeout_while(text, PATIENCE, |text| text.matches(wanted).count() < times)
            .unwrap_or_else(PoisonError::into_inner);
        assert!(!outcome.timed_out(), "{wanted:?} does not appear {times} times in:\n{}", *text);
    }

    pub(super) fn text(&self) -> String {
        self.0.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// Additions to an agent's configuration.
#[derive(Debug, Default)]
pub(super) struct Extras {
    pub(super) kept: Kept,
    pub(super) multicast: Vec<Pair>,
    /// Whether the agent handles the signals of the process.
    pub(super) signals: bool,
    /// Its address, if that is not [`LOOPBACK`].
    pub(super) ip: Option<IpAddr>,
}

/// Agent on its own thread.
#[derive(Debug)]
pub(super) struct AgentThread {
    pub(super) screen: Screen,
    pub(super) turns: Arc<AtomicU64>,
    pub(super) gossip: SocketAddr,
    pub(super) rpc: SocketAddr,
    /// Thread ID of the agent's thread.
    pub(super) tid: Pid,
    inbox: Sender,
    thread: JoinHandle<io::Result<u8>>,
}

impl AgentThread {
    pub(super) fn start(run: Run, name: &str, change: impl FnOnce(&mut Settings)) -> AgentThread {
        AgentThread::start_with(run, name, Extras::default(), change)
    }

    pub(super) fn start_with(
        run: Run,
        name: &str,
        extras: Extras,
        change: impl FnOnce(&mut Settings),
    ) -> AgentThread {
        let ip = extras.ip.unwrap_or(LOOPBACK);
        let gossip = bind::gossip(ip, 0).expect("there are free ports");
        let (rpc, rpc_text, _) = bind::tcp_for_clients(&format!("{ip}:0")).expect("there are free ports");
        let rpc_addr = rpc.local_addr().expect("it is bound");
        let gossip_addr = SocketAddr::new(ip, gossip.port);
        let mut config = config(name, gossip_addr, &rpc_text);
        change(&mut config);
        let screen = Screen::default();
        let sockets = Sockets::new(gossip, rpc, extras.multicast);
        let boot = Boot::new(config, sockets, extras.kept, screen.clone())
            .expect("the machine has a thread and a seed");
        if extras.signals {
            boot.watch_signals().expect("signals can be watched");
        }
        let (inbox, turns) = (boot.inbox.clone(), boot.driver.turns());
        let (begins, begun) = channel();
        let thread = thread::spawn(move || {
            begins.send(gettid()).expect("somebody waits for it");
            run(boot)
        });
        let tid = begun.recv().expect("the thread begins");
        AgentThread { screen, turns, gossip: gossip_addr, rpc: rpc_addr, tid, inbox, thread }
    }

    /// Starts an agent, and waits until its start is complete.
    pub(super) fn ready(run: Run, name: &str) -> AgentThread {
        AgentThread::ready_with(run, name, |_| {})
    }

    pub(super) fn ready_with(run: Run, name: &str, change: impl FnOnce(&mut Settings)) -> AgentThread {
        let agent = AgentThread::start(run, name, change);
        agent.screen.wait_for("==> Log data will now stream in");
        agent
    }

    pub(super) fn signal(&self, signal: Signal) {
        self.inbox.put_blocking(Arrival::Signal(signal)).expect("the agent runs");
    }

    /// Waits until the agent has ended. Returns its exit status and everything that it printed.
    pub(super) fn end(self) -> (u8, String) {
        let AgentThread { screen, thread, .. } = self;
        assert!(eventually(|| thread.is_finished()), "the agent does not end:\n{}", screen.text());
        let status = thread.join().expect("a runtime does not panic").expect("its sockets can be waited for");
        (status, screen.text())
    }

    /// Ends the agent without a leave.
    pub(super) fn stop(self) {
        self.signal(Signal::Terminate);
        assert_eq!(self.end().0, 1);
    }

    /// Connects to the RPC port without sending anything.
    pub(super) fn client(&self) -> TcpStream {
        connect(self.rpc)
    }

    /// Connects to the RPC port and completes the handshake.
    pub(super) fn greeted(&self) -> TcpStream {
        let mut client = self.client();
        client.write_all(&handshake()).expect("the agent listens");
        assert_eq!(read(&mut client, HELLO.len()), HELLO);
        client
    }

    /// Connects a client that speaks the RPC protocol.
    pub(super) fn rpc_client(&self) -> Client {
        let mut client = Client::connect(&self.rpc.to_string(), None).expect("the RPC port listens");
        client.set_reply_timeout(Some(PATIENCE));
        client
    }

    /// Connects to the agent's gossip port.
    pub(super) fn peer(&self) -> TcpStream {
        connect(self.gossip)
    }

    /// Checks that the agent works on all its sockets, which also takes it through several turns.
    pub(super) fn goes_on(&self) {
        let source = udp();
        source.send_to(&ping(7), self.gossip).expect("the loopback takes it");
        assert_eq!(Acks::new().of(&source), [7]);
        self.greeted();
        assert_eq!(ask(self.peer(), &stream_ping(9)), stream_ack(9));
    }
}

pub(crate) fn config(name: &str, gossip: SocketAddr, rpc_text: &str) -> Settings {
    let mut node = NodeConfig::new(Text::from(name), WireAddr::from_ip(gossip.ip()), gossip.port());
    node.profile = Profile::LOCAL;
    // Without compression the sent bytes can be compared with the expected ones.
    node.compression = false;
    let mut settings = Settings::new(node, machine::machine());
    "local".clone_into(&mut settings.profile_name);
    rpc_text.clone_into(&mut settings.rpc_text);
    settings.dynamic.log_level = Level::Debug;
    settings
}

/// Gives streams much time, for checks that are not about time limits.
pub(super) fn patient(config: &mut Settings) {
    config.node.profile.tcp_timeout = Duration::from_mins(2);
}

/// Header of an answer without an error, up to its sequence number (rpc.md 3).
pub(super) const OK: &[u8] = b"\x82\xa5Error\xa0\xa3Seq";
/// Whole answer to [`handshake`].
pub(super) const HELLO: &[u8] = b"\x82\xa5Error\xa0\xa3Seq\x01";

pub(super) fn handshake() -> Vec<u8> {
    [&b"\x82\xa7Command\xa9handshake\xa3Seq\x01"[..], b"\x81\xa7Version\x01"].concat()
}

pub(super) fn connect(to: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(to).expect("somebody listens");
    stream.set_read_timeout(Some(PATIENCE)).expect("a socket takes a time limit");
    stream.set_write_timeout(Some(PATIENCE)).expect("a socket takes a time limit");
    stream.set_nodelay(true).expect("a socket takes the option");
    stream
}

pub(super) fn listen() -> TcpListener {
    TcpListener::bind((LOOPBACK, 0)).expect("a free port")
}

/// Opens a connection that takes little while it is not read: with a small buffer the other side notices sooner.
pub(super) fn deaf(to: SocketAddr) -> TcpStream {
    let socket = Raw::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    socket.set_recv_buffer_size(4096).expect("a socket takes the option");
    socket.set_read_timeout(Some(PATIENCE)).expect("a socket takes a time limit");
    socket.connect(&to.into()).expect("somebody listens");
    socket.into()
}

/// Writes one piece again and again, for as long as the other side takes it. Returns how many whole pieces it took, and
/// the rest of the last piece. The connection is non-blocking afterwards.
pub(super) fn write_until_full(stream: &mut TcpStream, piece: &[u8]) -> (usize, Vec<u8>) {
    /// Limit in bytes: more than the buffers of usual systems hold, and far more than an agent keeps.
    const MOST: usize = 64 << 20;
    stream.set_nonblocking(true).expect("a socket takes the option");
    let (mut whole, mut rest, mut refused_since) = (0, piece, None);
    loop {
        match stream.write(rest) {
            Ok(length) => {
                refused_since = None;
                rest = &rest[length..];
                if rest.is_empty() {
                    (whole, rest) = (whole + 1, piece);
                    assert!(whole * piece.len() < MOST, "it takes everything, and no answer was read");
                }
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                // The system still moves bytes from one buffer to the other for a moment after the last read.
                if refused_since.get_or_insert_with(Instant::now).elapsed() > Duration::from_millis(200) {
                    break;
                }
                thread::sleep(GLANCE);
            }
            Err(error) => panic!("the connection breaks after {whole} pieces: {error}"),
        }
    }
    (whole, rest.to_vec())
}

pub(super) fn udp() -> UdpSocket {
    let socket = UdpSocket::bind((LOOPBACK, 0)).expect("a free port");
    socket.set_read_timeout(Some(PATIENCE)).expect("a socket takes a time limit");
    socket
}

pub(super) fn read(stream: &mut TcpStream, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    stream.read_exact(&mut bytes).expect("the agent answers");
    bytes
}

/// Sends a request, and reads until the other side closes the connection.
pub(super) fn ask(mut stream: TcpStream, request: &[u8]) -> Vec<u8> {
    stream.write_all(request).expect("the agent listens");
    read_to_end(&mut stream)
}

pub(super) fn read_to_end(stream: &mut TcpStream) -> Vec<u8> {
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes).expect("an orderly end");
    bytes
}

/// Reads until `count` answers have begun with `mark`.
pub(super) fn read_answers(client: &mut TcpStream, mark: &[u8], count: usize) {
    let (mut seen, mut answers) = (Vec::new(), 0);
    while answers < count {
        let mut chunk = [0; 4096];
        let length = client.read(&mut chunk).expect("the agent answers");
        assert_ne!(length, 0, "the connection ended after {answers} answers");
        seen.extend_from_slice(&chunk[..length]);
        while let Some(at) = seen.windows(mark.len()).position(|window| window == mark) {
            seen.drain(..at + mark.len());
            answers += 1;
        }
    }
}

/// Waits until the other side has closed the connection, with or without a reset. It must not send anything before.
pub(super) fn see_the_end(stream: &mut TcpStream) {
    match stream.read(&mut [0]) {
        Ok(0) => {}
        Ok(_) => panic!("nothing was to be said"),
        Err(error) => assert_eq!(error.kind(), ErrorKind::ConnectionReset, "{error}"),
    }
}

/// Closes a connection with a reset.
pub(super) fn reset(stream: TcpStream) {
    SockRef::from(&stream).set_linger(Some(Duration::ZERO)).expect("a socket takes the option");
    drop(stream);
}

/// Codec without any layers; it can read compressed messages.
pub(super) fn codec() -> Codec {
    Codec::new(serf::Settings {
        label: Vec::new(),
        skip_inbound_label_check: false,
        keyring: None,
        verify_incoming: false,
        verify_outgoing: false,
        compression: false,
    })
}

/// A ping whose answer goes to its source address.
pub(super) fn ping(seq: u32) -> Vec<u8> {
    let mut bytes = Vec::new();
    serf::encode(&Message::Ping(Ping { seq, ..Ping::default() }), &mut bytes);
    bytes
}

pub(super) fn stream_ping(seq: u32) -> Vec<u8> {
    let mut bytes = Vec::new();
    serf::encode_stream_ping(&Ping { seq, ..Ping::default() }, &mut bytes);
    bytes
}

/// Answer to a [`stream_ping`] from an agent that does not compress.
pub(super) fn stream_ack(seq: u32) -> Vec<u8> {
    let mut bytes = Vec::new();
    serf::encode_stream_ack(&Ack { seq, payload: None, ..Ack::default() }, &mut bytes);
    bytes
}

/// Reads the answers to pings from datagrams, which may contain other messages too.
#[derive(Debug)]
pub(super) struct Acks {
    codec: Codec,
    parts: Parts,
    buffer: Vec<u8>,
}

impl Acks {
    pub(super) fn new() -> Acks {
        Acks { codec: codec(), parts: Parts::default(), buffer: vec![0; 65_536] }
    }

    /// Returns the numbers of the pings that the next datagram answers.
    pub(super) fn of(&mut self, source: &UdpSocket) -> Vec<u32> {
        let length = source.recv(&mut self.buffer).expect("pings are answered");
        self.codec.open(&self.buffer[..length], &mut self.parts).expect("it is understood");
        let numbers = self.parts.iter().filter_map(|part| match serf::decode(part) {
            Ok(Message::Ack(ack)) => Some(ack.seq),
            _ => None,
        });
        numbers.collect()
    }
}

/// Reads the one message that a dialling agent sends, and returns all its bytes.
pub(super) fn read_request(stream: &mut TcpStream) -> Vec<u8> {
    let (mut reader, mut codec, mut bytes) = (StreamReader::new(Side::Accepted), codec(), Vec::new());
    loop {
        let mut chunk = [0; 4096];
        let length = stream.read(&mut chunk).expect("the agent asks");
        assert_ne!(length, 0, "the connection ended within a request");
        bytes.extend_from_slice(&chunk[..length]);
        reader.push(&chunk[..length]).expect("it is not too much");
        if reader.poll(&mut codec).expect("it is understood") {
            assert!(matches!(reader.message(), Ok(StreamMessage::PushPull(_))));
            return bytes;
        }
    }
}

/// Number of descriptors and threads of this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Resources {
    pub(super) descriptors: usize,
    pub(super) threads: usize,
}

impl Resources {
    pub(super) fn now() -> Resources {
        Resources { descriptors: descriptors().len(), threads: threads().len() }
    }

    /// Counts when nothing has changed for a while. An agent that has just started does not have all its descriptors
    /// yet, and one that has just answered still has the connection open.
    pub(super) fn at_rest() -> Resources {
        const WHILE: Duration = Duration::from_millis(50);
        let (mut last, mut since) = (Resources::now(), Instant::now());
        let is_at_rest = eventually(|| {
            let now = Resources::now();
            if now != last {
                (last, since) = (now, Instant::now());
            }
            since.elapsed() >= WHILE
        });
        assert!(is_at_rest, "something comes and goes all the time: {last:?}");
        last
    }

    /// Waits until there are no more threads than in `self`, so that their descriptors are closed, and counts then.
    pub(super) fn threads_come_back(self) -> Resources {
        Resources { descriptors: usize::MAX, ..self }.comes_back();
        Resources::now()
    }

    /// Waits until the process holds no more than `self`.
    pub(super) fn comes_back(self) {
        let mut last = Resources::now();
        let is_back = eventually(|| {
            last = Resources::now();
            last.descriptors <= self.descriptors && last.threads <= self.threads
        });
        let (descriptors, threads) = (descriptors(), threads());
        assert!(is_back, "{last:?} stay, and there were {self:?}: {descriptors:?} {threads:?}");
    }
}

/// Targets of this process's descriptors.
fn descriptors() -> Vec<PathBuf> {
    let entries = fs::read_dir("/proc/self/fd").expect("Linux says what it has given");
    // A descriptor that has been closed in the meantime has no target.
    entries.filter_map(|entry| fs::read_link(entry.ok()?.path()).ok()).collect()
}

/// Names of the threads of this process.
fn threads() -> Vec<String> {
    let entries = fs::read_dir("/proc/self/task").expect("Linux says what it has given");
    let names = entries.filter_map(|entry| fs::read_to_string(entry.ok()?.path().join("comm")).ok());
    // The kernel's own threads, which do the work of io_uring, come and go at any time.
    names.filter(|name| !name.starts_with("iou-")).collect()
}

/// Checks again and again, and returns whether the condition became true in time.
pub(super) fn eventually(mut is_so: impl FnMut() -> bool) -> bool {
    let until = Instant::now() + PATIENCE;
    while !is_so() {
        if Instant::now() >= until {
            return false;
        }
        thread::sleep(GLANCE);
    }
    true
}
