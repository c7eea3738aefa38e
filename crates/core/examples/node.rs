//! A complete driver of a [`Node`], on the sockets and threads of `std`. It joins Villein and Serf.
//!
//! ```sh
//! cargo run -p villein-core --example node -- NAME 127.0.0.2:7946 [127.0.0.1:7946 ...]
//! ```
//!
//! It prints the cluster's events, and answers each query with the name of the last user event. It exits if it can join none of
//! the members. One thread owns the node. The others only wait for sockets, so that the node never does.

use std::collections::{HashMap, VecDeque};
use std::convert::Infallible;
use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::process::ExitCode;
use std::sync::mpsc::{self, Receiver, Sender, SyncSender};
use std::thread;
use std::time::UNIX_EPOCH;
use villein_core::Node;
use villein_core::command::{Command, CommandId, Reply};
use villein_core::config::Config;
use villein_core::io::{Action, Input, Outbox, StreamEvent, StreamId, StreamOp};
use villein_core::member::{Event, WireAddr};
use villein_core::snapshot::Restored;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

/// Arrivals that may wait for the node. Beyond that, the readers wait, and the kernel drops datagrams.
const INBOX: usize = 256;

/// Longest wait for a connection or a write. The node has timeouts of its own, so this only ends the thread.
const PATIENCE: Duration = Duration::from_secs(30);

/// What a thread has found.
enum Arrival {
    Datagram(SocketAddr, Vec<u8>),
    /// A connection, with its peer if that has opened it.
    Opened(StreamId, TcpStream, Option<SocketAddr>),
    Data(StreamId, Vec<u8>),
    End(StreamId),
    Failed(StreamId, String),
}

struct Driver {
    node: Node,
    start: std::time::Instant,
    outbox: Outbox,
    socket: UdpSocket,
    inbox: SyncSender<Arrival>,
    /// The streams that the node has not closed; `None` while one is being connected.
    streams: HashMap<StreamId, Option<Stream>>,
    commands: VecDeque<Command>,
    last_event: Text,
    has_failed_to_join: bool,
}

struct Stream {
    socket: TcpStream,
    /// Dropping it closes the connection, after the bytes that wait.
    writer: Sender<Vec<u8>>,
}

fn main() -> ExitCode {
    let mut words = std::env::args().skip(1);
    let name = words.next().unwrap_or_default();
    let addresses: Vec<SocketAddr> =
        words.map(|word| word.parse()).collect::<Result<_, _>>().unwrap_or_default();
    match addresses.split_first().filter(|(own, _)| own.port() != 0) {
        Some((own, members)) => {
            let Err(error) = run(&name, *own, members);
            eprintln!("the node at {own} has stopped: {error}");
        }
        None => eprintln!("usage: node NAME IP:PORT [IP:PORT of a member ...]"),
    }
    ExitCode::FAILURE
}

/// Runs a node at this address until it fails.
pub(crate) fn run(name: &str, own: SocketAddr, members: &[SocketAddr]) -> io::Result<Infallible> {
    let (inbox, arrivals) = mpsc::sync_channel(INBOX);
    let socket = listen(own, &inbox)?;

    // The seed decides the nonces of encrypted packets, so it must be random.
    let mut seed = [0; 32];
    File::open("/dev/urandom")?.read_exact(&mut seed)?;
    let config = Config::new(name.into(), WireAddr::from_ip(own.ip()), own.port());
    let mut driver = Driver {
        node: Node::new(config, seed, Restored::default(), Instant::ORIGIN),
        start: std::time::Instant::now(),
        outbox: Outbox::new(),
        socket,
        inbox,
        streams: HashMap::new(),
        commands: VecDeque::new(),
        last_event: "none".into(),
        has_failed_to_join: false,
    };

    if !members.is_empty() {
        driver.commands.push_back(Command::Join { addrs: members.to_vec(), ignore_old: true });
    }
    driver.serve(&arrivals)
}

/// Starts the threads for the gossip port, which takes both datagrams and connections.
fn listen(own: SocketAddr, inbox: &SyncSender<Arrival>) -> io::Result<UdpSocket> {
    let (socket, listener) = (UdpSocket::bind(own)?, TcpListener::bind(own)?);

    let (reader, datagrams) = (socket.try_clone()?, inbox.clone());
    thread::spawn(move || {
        let mut buffer = vec![0; 65_536];
        while let Ok((length, from)) = reader.recv_from(&mut buffer) {
            let _ = datagrams.send(Arrival::Datagram(from, buffer[..length].to_vec()));
        }
    });

    let connections = inbox.clone();
    thread::spawn(move || {
        for id in (0..).map(StreamId::accepted) {
            if let Ok((stream, from)) = listener.accept() {
                let _ = connections.send(Arrival::Opened(id, stream, Some(from)));
            }
        }
    });
    Ok(socket)
}

impl Driver {
    fn serve(&mut self, arrivals: &Receiver<Arrival>) -> io::Result<Infallible> {
        let mut number = 0;
        while !self.has_failed_to_join {
            if let Some(command) = self.commands.pop_front() {
                number += 1;
                self.handle(Input::Command { id: CommandId(number), command });
                continue;
            }

            let wait = self.node.deadline().map_or(PATIENCE, |due| due.since(self.now()));
            match arrivals.recv_timeout(wait) {
                Ok(arrival) => self.on_arrival(arrival)?,
                Err(_) => self.handle(Input::Tick),
            }
        }
        Err(io::Error::other("no member could be joined"))
    }

    fn now(&self) -> Instant {
        Instant::ORIGIN + self.start.elapsed()
    }

    fn on_arrival(&mut self, arrival: Arrival) -> io::Result<()> {
        match arrival {
            Arrival::Datagram(from, bytes) => self.handle(Input::Datagram { from, bytes: &bytes }),
            // The node may have given up while the connection was being made.
            Arrival::Opened(id, _, None) if !self.streams.contains_key(&id) => {}
            Arrival::Opened(id, socket, from) => {
                self.streams.insert(id, Some(Stream::start(id, socket, &self.inbox)?));
                self.on_stream(
                    id,
                    from.map_or(StreamEvent::Connected, |from| StreamEvent::Accepted { from }),
                );
            }
            Arrival::Data(id, bytes) => self.on_stream(id, StreamEvent::Data(&bytes)),
            Arrival::End(id) => self.on_stream(id, StreamEvent::End),
            Arrival::Failed(id, why) => {
                self.on_stream(id, StreamEvent::Failed(&why));
                self.streams.remove(&id);
            }
        }
        Ok(())
    }

    /// A stream that the node has closed has no more events.
    fn on_stream(&mut self, id: StreamId, event: StreamEvent<'_>) {
        if self.streams.contains_key(&id) {
            self.handle(Input::Stream { id, event });
        }
    }

    /// Gives the node one input, and performs its actions in their order.
    fn handle(&mut self, input: Input<'_>) {
        let mut outbox = std::mem::take(&mut self.outbox);
        self.node.set_date(UNIX_EPOCH.elapsed().unwrap_or_default().as_secs());
        self.node.handle(self.now(), input, &mut outbox);

        for action in outbox.actions() {
            match action {
                // The protocol takes a datagram that cannot be sent as lost.
                Action::Send { to, bytes } => drop(self.socket.send_to(bytes, to)),
                Action::Stream { id, op } => self.perform(id, op),
                Action::Event(event) => self.on_event(event),
                Action::Reply { reply: Reply::Joined { contacted, failures }, .. } => {
                    for (member, error) in failures {
                        eprintln!("cannot join {member}: {error}");
                    }
                    self.has_failed_to_join = *contacted == 0;
                }
                Action::Reply { reply, .. } => println!("{reply:?}"),
                Action::Note(note) => eprintln!("{note}"),
                Action::Store(_) => unreachable!("only a node with `Config::snapshot` stores anything"),
            }
        }
        outbox.clear();
        self.outbox = outbox;
    }

    fn perform(&mut self, id: StreamId, op: StreamOp<'_>) {
        match op {
            StreamOp::Connect { to } => {
                self.streams.insert(id, None);
                let inbox = self.inbox.clone();
                thread::spawn(move || {
                    inbox.send(match TcpStream::connect_timeout(&to, PATIENCE) {
                        Ok(socket) => Arrival::Opened(id, socket, None),
                        Err(error) => Arrival::Failed(id, error.to_string()),
                    })
                });
            }
            StreamOp::Write(bytes) => {
                if let Some(Some(stream)) = self.streams.get(&id) {
                    // If the writer has ended, its failure is in the inbox.
                    let _ = stream.writer.send(bytes.to_vec());
                }
            }
            StreamOp::Close => drop(self.streams.remove(&id)),
            StreamOp::Abort => {
                if let Some(Some(stream)) = self.streams.remove(&id) {
                    let _ = stream.socket.shutdown(Shutdown::Both);
                }
            }
        }
    }

    /// The application. Its commands wait until the present actions are performed.
    fn on_event(&mut self, event: &Event) {
        match event {
            Event::Members { kind, members } => {
                for member in members {
                    println!("{}: {}", kind.name(), member.name);
                }
            }
            Event::User { name, .. } => {
                println!("event: {name}");
                self.last_event = name.clone();
            }
            Event::Query { key, .. } => {
                self.commands
                    .push_back(Command::Respond { key: *key, payload: self.last_event.as_bytes().into() });
            }
            _ => {}
        }
    }
}

impl Stream {
    /// Starts a thread for each direction.
    fn start(id: StreamId, socket: TcpStream, inbox: &SyncSender<Arrival>) -> io::Result<Stream> {
        socket.set_write_timeout(Some(PATIENCE))?;
        let (reading, mut writing) = (socket.try_clone()?, socket.try_clone()?);
        let (arrivals, failures) = (inbox.clone(), inbox.clone());
        thread::spawn(move || read(id, reading, &arrivals));

        let (writer, waiting) = mpsc::channel::<Vec<u8>>();
        thread::spawn(move || {
            if let Err(error) = waiting.iter().try_for_each(|bytes| writing.write_all(&bytes)) {
                let _ = failures.send(Arrival::Failed(id, error.to_string()));
            }
            // This ends the reader too.
            let _ = writing.shutdown(Shutdown::Both);
        });
        Ok(Stream { socket, writer })
    }
}

fn read(id: StreamId, mut socket: TcpStream, inbox: &SyncSender<Arrival>) {
    let mut buffer = vec![0; 65_536];
    let last = loop {
        match socket.read(&mut buffer) {
            Ok(0) => break Arrival::End(id),
            Ok(length) => drop(inbox.send(Arrival::Data(id, buffer[..length].to_vec()))),
            Err(error) => break Arrival::Failed(id, error.to_string()),
        }
    };
    let _ = inbox.send(last);
}
