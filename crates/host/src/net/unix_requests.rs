//! Requests to a daemon on a Unix socket, such as Docker. A response may go on for ever, so each has a thread.
//!
//! Invariant: a request ends with exactly one [`Input::UnixEnd`], unless it was closed.

use crate::inbox::Sender;
use crate::os::worker::thread_named;
use socket2::{Domain, SockAddr, Socket, Type};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::{Arc, Weak};
use villein_agent::internal::io::Input;
use villein_agent::io::FileContents;
use villein_rpc::system::os_words;

/// Bytes that are read at once.
const PIECE: usize = 32 << 10;

#[derive(Debug)]
pub(crate) struct UnixRequests {
    inbox: Sender,
    /// The thread of a request owns its socket.
    open: BTreeMap<u64, Weak<Socket>>,
}

impl UnixRequests {
    pub(crate) fn new(inbox: Sender) -> UnixRequests {
        UnixRequests { inbox, open: BTreeMap::new() }
    }

    /// Starts a request. Returns its end if that is known at once.
    pub(crate) fn start(&mut self, id: u64, path: &[u8], request: &str) -> Option<Input<'static>> {
        self.open.retain(|_, socket| socket.strong_count() > 0);
        let (path, inbox, request) =
            (Path::new(OsStr::from_bytes(path)), self.inbox.clone(), request.to_owned());
        let started = connect(path).and_then(|socket| {
            let socket = Arc::new(socket);
            self.open.insert(id, Arc::downgrade(&socket));
            thread_named("unix").spawn(move || {
                let error = relay(&socket, id, &request, &inbox).err().map(|error| os_words(&error));
                let _ = inbox.queue_blocking(Input::UnixEnd { id, error: error.map(Cow::Owned) });
            })
        });
        let error = format!("{}: {}", path.display(), os_words(&started.err()?));
        Some(Input::UnixEnd { id, error: Some(error.into()) })
    }

    /// Ends a request, and with it its thread.
    pub(crate) fn close(&mut self, id: u64) {
        if let Some(socket) = self.open.remove(&id).and_then(|socket| socket.upgrade()) {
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

/// Connects without waiting: a Unix socket accepts at once, or its queue is full because the daemon hangs.
fn connect(path: &Path) -> io::Result<Socket> {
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
