//! Connecting to the agent of this host.

use crate::client::Options;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::link::{self, Transport};
use socket2::{SockAddr, Socket, Type};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::{fmt, fs, io};

/// The socket of the packaged service.
const SOCKET: &str = "/run/villein/rpc.sock";

/// Connects to the agent of this host, which must be of release 0.9 or later.
///
/// By default it tries the socket `/run/villein/rpc.sock`, and then `127.0.0.1:7373`. The [`Cluster`] connects again when the agent
/// restarts. Its streams, registrations and leases go on; other operations fail with [`Error::Disconnected`] meanwhile.
///
/// Any user can listen on that port while the agent is stopped. So unless you name the address, the token and all use of
/// [keys](Cluster::kv) fail with [`Error::PermissionDenied`] if the listener belongs to another ordinary user.
///
/// ```no_run
/// # async fn example() -> Result<(), villein::Error> {
/// let cluster = villein::Connector::new().address(([127, 0, 0, 1], 7373)).token("secret").connect().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Default)]
#[must_use = "call `connect`"]
pub struct Connector {
    place: Option<Place>,
    token: Option<String>,
}

#[derive(Clone, Debug)]
enum Place {
    Tcp(SocketAddr),
    Unix(PathBuf),
}

impl Connector {
    /// A connector for the usual addresses, without a token.
    pub fn new() -> Connector {
        Connector::default()
    }

    /// Connects to this `rpc_addr`.
    pub fn address(self, address: impl Into<SocketAddr>) -> Connector {
        Connector { place: Some(Place::Tcp(address.into())), ..self }
    }

    /// Connects to this `rpc_socket`.
    pub fn socket(self, path: impl Into<PathBuf>) -> Connector {
        Connector { place: Some(Place::Unix(path.into())), ..self }
    }

    /// Presents this token, which is the agent's `rpc_auth`.
    pub fn token(self, token: impl Into<String>) -> Connector {
        Connector { token: Some(token.into()), ..self }
    }

    /// Connects. This first attempt is not repeated.
    pub async fn connect(self) -> Result<Cluster, Error> {
        let usual = || vec![Place::Unix(SOCKET.into()), Place::Tcp((Ipv4Addr::LOCALHOST, 7373).into())];
        // Only Linux has this file. Elsewhere no agent shares our clock, and the empty ID makes the client refuse leases.
        let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        let options = Options {
            is_embedded: false,
            token: self.token,
            boot: Some(boot.trim().to_owned()),
            checks_owner: self.place.is_none(),
        };
        link::start(Places(self.place.map_or_else(usual, |place| vec![place])), options).await
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connector").field("place", &self.place).finish_non_exhaustive()
    }
}

/// The places that are tried, in order. Once one has answered, it is the only one: another may be another agent's.
struct Places(Vec<Place>);

impl Transport for Places {
    fn open(&mut self) -> Result<Socket, Error> {
        loop {
            match self.0[0].open() {
                Ok(socket) => {
                    self.0.truncate(1);
                    return Ok(socket);
                }
                Err(_) if self.0.len() > 1 => drop(self.0.remove(0)),
                Err(error) => return Err(self.describe(error)),
            }
        }
    }

    fn describe(&self, error: io::Error) -> Error {
        let address = match &self.0[0] {
            Place::Tcp(address) => address.to_string(),
            Place::Unix(path) => path.display().to_string(),
        };
        Error::Connect { address, source: error.into() }
    }
}

impl Place {
    fn open(&self) -> io::Result<Socket> {
        let address = match self {
            Place::Tcp(address) => SockAddr::from(*address),
            Place::Unix(path) => SockAddr::unix(path)?,
        };
        let socket = Socket::new(address.domain(), Type::STREAM, None)?;
        socket.set_nonblocking(true)?;
        if !address.is_unix() {
            socket.set_tcp_nodelay(true)?;
        }
        match socket.connect(&address) {
            Err(error) if rustix::io::Errno::from_io_error(&error) != Some(rustix::io::Errno::INPROGRESS) => {
                Err(error)
            }
            _ => Ok(socket),
        }
    }
}
