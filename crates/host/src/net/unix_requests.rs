//! Requests to a daemon on a Unix socket or at `tcp://HOST:PORT`, such as Docker. A response may go on for ever, so each has a thread.
//!
//! Invariant: a request ends with exactly one [`Input::UnixEnd`], unless it was closed.

use crate::inbox::Sender;
use crate::net::bind::client_addrs;
use crate::os::worker::thread_named;
use socket2::{Domain, SockAddr, Socket, TcpKeepalive, Type};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use villein_agent::io::Input;
use villein_model::io::FileContents;
use villein_rpc::system::os_words;

/// Bytes that are read at once.
const PIECE: usize = 32 << 10;

/// Time for a TCP connection to a daemon on this host.
const CONNECT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct UnixRequests {
    inbox: Sender,
    /// The thread of a request owns its socket.
    open: BTreeMap<u64, Weak<Link>>,
}

/// The socket of a request once it is connected; `None` if the request was closed before that.
type Link = OnceLock<Option<Socket>>;

impl UnixRequests {
    pub(crate) fn new(inbox: Sender) -> UnixRequests {
        UnixRequests { inbox, open: BTreeMap::new() }
    }

    /// Starts a request. Returns its end if that is known at once.
    pub(crate) fn start(&mut self, id: u64, path: &[u8], request: &str) -> Option<Input<'static>> {
        self.open.retain(|_, socket| socket.strong_count() > 0);
        let (place, inbox, request) =
            (OsStr::from_bytes(path).to_owned(), self.inbox.clone(), request.to_owned());
        let link = Arc::new(Link::new());
        self.open.insert(id, Arc::downgrade(&link));
        let started = thread_named("unix").spawn(move || {
            let result =
                connect(&place).map_err(|why| format!("{}: {why}", place.display())).and_then(|socket| {
                    let Some(socket) = link.get_or_init(|| Some(socket)) else { return Ok(()) };
                    relay(socket, id, &request, &inbox).map_err(|error| os_words(&error))
                });
            let _ = inbox.queue_blocking(Input::UnixEnd { id, error: result.err().map(Cow::Owned) });
        });
        Some(Input::UnixEnd { id, error: Some(os_words(&started.err()?).into()) })
    }

    /// Ends a request, and with it its thread.
    pub(crate) fn close(&mut self, id: u64) {
        if let Some(link) = self.open.remove(&id).and_then(|link| link.upgrade())
            && let Some(socket) = link.get_or_init(|| None)
        {
            let _ = socket.shutdown(Shutdown::Both);
        }
    }
}

impl Drop for UnixRequests {
    fn drop(&mut self) {
        while let Some((&id, _)) = self.open.first_key_value() {
            self.close(id);
        }
    }
}

fn connect(place: &OsStr) -> Result<Socket, String> {
    let Some(address) = place.to_str().and_then(|text| text.strip_prefix("tcp://")) else {
        return connect_unix(Path::new(place)).map_err(|error| os_words(&error));
    };
    let addr = client_addrs(address)?.2.pop().ok_or("no such host")?;
    let stream = TcpStream::connect_timeout(&addr, CONNECT).map(Socket::from);
    // A proxy's container may vanish without closing the stream of events.
    let keepalive = TcpKeepalive::new().with_time(CONNECT).with_interval(CONNECT).with_retries(2);
    stream
        .and_then(|socket| socket.set_tcp_keepalive(&keepalive).map(|()| socket))
        .map_err(|error| os_words(&error))
}

/// Connects without waiting: a Unix socket accepts at once, or its queue is full because the daemon hangs.
fn connect_unix(path: &Path) -> io::Result<Socket> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM.nonblocking(), None)?;
    socket.connect(&SockAddr::unix(path)?)?;
    socket.set_nonblocking(false)?;
    Ok(socket)
}

fn relay(mut socket: &Socket, id: u64, request: &str, inbox: &Sender) -> io::Result<()> {
    socket.write_all(request.as_bytes())?;
    let mut buffer = vec![0; PIECE];
    loop {
        match socket.read(&mut buffer) {
            Ok(0) => return Ok(()),
            Ok(length) => {
                let data = Input::UnixData { id, bytes: FileContents(buffer[..length].to_vec()) };
                inbox.queue_blocking(data).map_err(|_| io::ErrorKind::BrokenPipe)?;
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}
