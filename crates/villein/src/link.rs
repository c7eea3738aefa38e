//! The thread that moves bytes between the client and its agent, and that runs the client's timers.
//!
//! It is not the agent's thread. Invariant: while a lease may be held, it waits only in `poll`, so that the lease ends on time
//! whatever the agent does.

use crate::client::{Client, Options};
use crate::cluster::Cluster;
use crate::error::Error;
use crate::poller::{Poller, now};
use crate::shared::Shared;
use rustix::event::{PollFd, PollFlags};
use socket2::Socket;
use std::io::Write;
use std::io::{self, Read};
use std::net::TcpStream;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread;
use std::time::Duration;
use villein_rpc::listener;

/// Pause between two attempts to connect. A restart of the agent must fit into a lease.
const RETRY: Duration = Duration::from_millis(100);

/// Time for an agent to accept a connection.
const GREETING_TIME: Duration = Duration::from_secs(10);

/// A way to an agent.
pub(crate) trait Transport: Send + 'static {
    /// Begins a connection, which need not be established yet. Only the first call may block.
    fn open(&mut self) -> Result<Socket, Error>;
    /// The error for a failure of that connection.
    fn describe(&self, error: io::Error) -> Error;
    /// Waits until everything is freed, after the last connection has closed.
    fn finish(&mut self) {}
}

/// Starts the thread, and waits until the agent has accepted the client.
pub(crate) async fn start(transport: impl Transport, options: Options) -> Result<Cluster, Error> {
    let spawn = || {
        let (poller, checks_owner) = (Arc::new(Poller::new()?), options.checks_owner);
        let shared = Arc::new(Shared::new(Client::new(options), now, poller.clone().into()));
        let link = Link {
            shared: shared.clone(),
            transport,
            poller,
            checks_owner,
            connection: None,
            next_attempt: Duration::ZERO,
        };
        thread::Builder::new().name("villein-client".to_owned()).spawn(|| link.run()).map(|_| shared)
    };
    Cluster::open(spawn().map_err(|error| Error::Start(format!("no thread or descriptor: {error}")))?).await
}

struct Link<T> {
    shared: Arc<Shared>,
    transport: T,
    poller: Arc<Poller>,
    checks_owner: bool,
    connection: Option<Connection>,
    next_attempt: Duration,
}

struct Connection {
    /// It may be a Unix socket. This type reads and writes both kinds, without `SIGPIPE`.
    stream: TcpStream,
    unsent: Vec<u8>,
    /// When it is given up, until the agent has accepted it.
    patience: Option<Duration>,
    /// Whether the owner of the other end is still to be checked.
    is_unchecked: bool,
}

impl<T: Transport> Link<T> {
    /// This thread runs the program's wakers. If one panics, the client closes, so that no task waits for ever.
    fn run(mut self) {
        while catch_unwind(AssertUnwindSafe(|| self.serve())).is_err() {
            self.shared.with(|client| {
                client.leave();
                client.on_disconnected(Error::Closed);
            });
        }
    }

    fn serve(&mut self) {
        let mut buffer = vec![0; 64 << 10];
        loop {
            let (is_closed, is_finished) =
                self.shared.with(|client| (client.is_closed(), client.is_finished()));
            if is_closed && !is_finished {
                self.connection = None;
                self.transport.finish();
                self.shared.with(Client::on_finished);
            } else if !is_closed && let Err(error) = self.exchange(&mut buffer) {
                (self.connection, self.next_attempt) = (None, now() + RETRY);
                self.shared.with(|client| client.on_disconnected(error));
                continue;
            }
            let (output, deadline, is_done, is_closed_now) = self.shared.with(|client| {
                client.on_tick();
                (client.take_output(), client.deadline(), client.is_done(), client.is_closed())
            });
            if is_done {
                return;
            }
            if let Some(connection) = &mut self.connection {
                connection.unsent.extend(output);
            }
            if is_closed_now == is_closed {
                let own = self
                    .connection
                    .as_ref()
                    .map_or((!is_closed).then_some(self.next_attempt), |one| one.patience);
                self.wait(deadline.into_iter().chain(own).min());
            }
        }
    }

    /// Connects if it is time, and writes and reads what the socket takes and has.
    fn exchange(&mut self, buffer: &mut [u8]) -> Result<(), Error> {
        if self.connection.is_none() && self.next_attempt <= now() {
            let stream = self.transport.open()?.into();
            self.connection = Some(Connection {
                stream,
                unsent: Vec::new(),
                patience: Some(now() + GREETING_TIME),
                is_unchecked: self.checks_owner,
            });
            self.shared.with(Client::on_connected);
        }
        let Some(connection) = &mut self.connection else { return Ok(()) };
        let length = connection.transfer(buffer).map_err(|error| self.transport.describe(error))?;
        if length > 0 && std::mem::take(&mut connection.is_unchecked) {
            let refusal = listener::check(&connection.stream).err().map(|why| {
                Error::PermissionDenied(format!(
                    "the listener at the agent's default address {why}: if that is your agent, name it with \
                     Connector::address or Connector::socket"
                ))
            });
            self.shared.with(|client| client.on_owner(refusal))?;
        }
        if self.shared.with(|client| client.on_data(&buffer[..length]).map(|()| client.is_ready()))? {
            connection.patience = None;
        }
        if connection.patience.is_some_and(|until| until <= now()) {
            return Err(self.transport.describe(io::ErrorKind::TimedOut.into()));
        }
        Ok(())
    }

    /// Waits for the socket, the program or the deadline.
    fn wait(&self, deadline: Option<Duration>) {
        let socket = self.connection.as_ref().map(|Connection { stream, unsent, .. }| {
            PollFd::new(
                stream,
                if unsent.is_empty() { PollFlags::IN } else { PollFlags::IN | PollFlags::OUT },
            )
        });
        self.poller.wait(socket, deadline);
    }
}

impl Connection {
    /// Returns the number of bytes that it has read.
    fn transfer(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let is_early = |error: &io::Error| {
            matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted)
        };
        // The agent's last words may explain why a write fails, so reading comes first.
        let length = match self.stream.read(buffer) {
            Ok(0) => {
                return Err(io::Error::new(
                    io::ErrorKind::UnexpectedEof,
                    "the agent has closed the connection",
                ));
            }
            Err(error) if is_early(&error) => 0,
            result => result?,
        };
        if !self.unsent.is_empty() {
            match self.stream.write(&self.unsent) {
                Ok(written) => drop(self.unsent.drain(..written)),
                // On macOS, a write fails this way until the connection is established.
                Err(error) if error.kind() == io::ErrorKind::NotConnected => {}
                Err(error) if length == 0 && !is_early(&error) => return Err(error),
                Err(_) => {}
            }
        }
        Ok(length)
    }
}
