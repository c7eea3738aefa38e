//! Listening sockets: TCP, and Unix sockets, which are files.
//!
//! A connection of either kind is a descriptor that is read, written and shut down in the same way. So accepted Unix
//! connections go on as a [`TcpStream`], and an event loop needs to know only one kind; what only TCP has (`TCP_NODELAY`)
//! fails on them and is not needed. Invariant: the file of a Unix socket is gone when the socket is.

use crate::fs::path::Entry;
use nix::sys::stat::{Mode, umask};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use villein_model::io::conn::CATALOG_PEER;
use villein_rpc::system::os_words;

/// Mark before the path of a Unix socket.
pub(crate) const UNIX: &str = "unix:";

/// Group whose users may connect to a Unix socket, if this host has it.
pub(crate) const GROUP: &str = "villein";

/// Longest path of a Unix socket (unix(7)).
const SOCKET_PATH: usize = 107;

/// A listening socket.
#[derive(Debug)]
pub enum Listener {
    /// On an address and port.
    Tcp(TcpListener),
    /// On a file.
    Unix(UnixListener, SocketFile),
}

/// File of a Unix socket. It is removed with the socket.
#[derive(Debug)]
pub struct SocketFile {
    path: PathBuf,
    /// Device and number of the file.
    identity: Option<(u64, u64)>,
    /// The address that its clients get, which tells the agent their rights.
    peer: SocketAddr,
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        // Somebody may have replaced the file, and another agent may listen there.
        if let Ok(entry) = Entry::named(&self.path)
            && identity(&entry) == self.identity
        {
            // If this fails, the next agent finds that nobody listens, and removes the file.
            let _ = entry.remove();
        }
    }
}

fn identity(entry: &Entry) -> Option<(u64, u64)> {
    entry.metadata().ok()?.map(|found| (found.dev(), found.ino()))
}

impl Listener {
    /// Accepts a connection. A client on a Unix socket has the address `0.0.0.0:0`.
    pub fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        match self {
            Listener::Tcp(listener) => listener.accept(),
            Listener::Unix(listener, file) => {
                let (stream, _) = listener.accept()?;
                Ok((OwnedFd::from(stream).into(), file.peer))
            }
        }
    }

    /// Listens on a Unix socket, which its owner and the group [`GROUP`] may use. A file that a dead agent has left is
    /// replaced. `Err` says why that cannot be.
    pub fn unix(path: &Path) -> Result<Listener, String> {
        Listener::bind_unix(path, 0o660, (Ipv4Addr::UNSPECIFIED, 0).into())
    }

    /// Listens on `catalog_socket`. A proxy may run as any user, so only its directory restricts it.
    pub(crate) fn catalog(path: &Path) -> Result<Listener, String> {
        Listener::bind_unix(path, 0o666, CATALOG_PEER)
    }

    fn bind_unix(path: &Path, mode: u32, peer: SocketAddr) -> Result<Listener, String> {
        let failed =
            |what: &str, error: &io::Error| format!("{what} {}: {}", path.display(), os_words(error));
        check_place(path)?;
        if let Some(dir) = path.parent() {
            // Without systemd nobody makes the directory below /run. If this fails, listening does too, and says why.
            let _ = Entry::named(dir).and_then(|dir| dir.create_dir(0o777));
        }

        let entry = Entry::named(path).map_err(|error| failed("listen on", &error))?;
        let mut address = entry.pinned_path();
        if address.as_os_str().len() > SOCKET_PATH {
            address = entry.short_path();
        }
        if identity(&entry).is_some() {
            if UnixStream::connect(&address).is_ok() {
                return Err(format!("another process is listening on {}", path.display()));
            }
            entry.remove().map_err(|error| failed("remove", &error))?;
        }

        // The file must never exist with more rights, not even for a moment.
        let before = umask(Mode::from_bits_truncate(0o117));
        let bound = UnixListener::bind(&address);
        umask(before);
        let listener = bound.map_err(|error| failed("listen on", &error))?;
        let file = SocketFile { path: path.to_owned(), identity: identity(&entry), peer };
        entry
            .share_socket(mode, crate::os::accounts::group_named(GROUP))
            .map_err(|error| failed("chmod", &error))?;
        listener.set_nonblocking(true).map_err(|error| failed("listen on", &error))?;
        Ok(Listener::Unix(listener, file))
    }
}

/// Checks that a Unix socket may be made or replaced at this path. `Err` says why not.
pub(crate) fn check_place(path: &Path) -> Result<(), String> {
    if !path.is_absolute() {
        let shown = path.display().to_string();
        let remedy = match shown.strip_prefix("unix:/") {
            Some(rest) => format!("write /{}", rest.trim_start_matches('/')),
            None => "write the full path, starting with /".to_owned(),
        };
        return Err(format!("'{shown}' is not an absolute path: {remedy}"));
    }
    if path.as_os_str().len() > SOCKET_PATH {
        return Err(format!("{} exceeds the limit of {SOCKET_PATH} bytes for a socket path", path.display()));
    }
    match Entry::named(path).and_then(|entry| entry.metadata()) {
        // A refused link. Errors of the system may not apply to the agent, which can have other rights.
        Err(error) if error.raw_os_error().is_none() => Err(format!("open {}: {error}", path.display())),
        Ok(Some(found)) if !found.file_type().is_socket() => {
            Err(format!("{} exists and is not a socket", path.display()))
        }
        _ => Ok(()),
    }
}

impl From<TcpListener> for Listener {
    fn from(listener: TcpListener) -> Listener {
        Listener::Tcp(listener)
    }
}

impl AsFd for Listener {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            Listener::Tcp(listener) => listener.as_fd(),
            Listener::Unix(listener, _) => listener.as_fd(),
        }
    }
}

impl AsRawFd for Listener {
    fn as_raw_fd(&self) -> RawFd {
        self.as_fd().as_raw_fd()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::files::tests::{TempDir, mode};
    use crate::os::alone::alone;
    use std::fs;
    use std::io::{Read, Write};

    #[test]
    fn unix_socket_has_group_access_and_is_removed() {
        alone(|| {
            let dir = TempDir::new();
            let path = dir.at("s");
            let listener = Listener::unix(&path).expect("it is free");
            assert_eq!(mode(&path), 0o660);
            let why = Listener::unix(&path).expect_err("somebody listens");
            assert!(why.contains("another process is listening"), "{why}");
            // The second listener has found the first one by a connection.
            listener.accept().expect("the second listener has come");
            let mut client = UnixStream::connect(&path).expect("somebody listens");
            let (mut stream, from) = listener.accept().expect("a client has come");
            assert_eq!(from.port(), 0);
            client.write_all(b"x").expect("it is open");
            let mut byte = [0];
            stream.read_exact(&mut byte).expect("a byte has come");
            drop(listener);
            assert!(!path.exists());
            drop(UnixListener::bind(&path).expect("it is free"));
            let first = Listener::unix(&path).expect("the file of a dead listener is replaced");
            fs::remove_file(&path).expect("it is there");
            let second = UnixListener::bind(&path).expect("it is free");
            drop(first);
            assert!(path.exists(), "it belongs to somebody else");
            drop(second);
            assert!(Listener::unix(&path).is_ok(), "the file of a dead listener is replaced");
            let file = dir.with("f", "text");
            assert!(Listener::unix(&file).is_err() && file.exists());
        });
    }
}
