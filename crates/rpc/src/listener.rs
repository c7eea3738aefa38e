//! Decides whether a client may trust a local listener that its user has not named (rpc.md 14).
//!
//! Any user can listen on the default port while the agent is stopped. Invariant: the verdict is about the socket at the other end
//! of this very connection, because the listener may have been replaced since it accepted.

use crate::client::{Client, RpcError};
use crate::dial::ConnectError;
use std::fmt;
use std::net::TcpStream;

/// Why the other end of a connection is not trusted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Untrusted {
    /// It belongs to the user with this ID.
    User(u32),
    /// It has been closed, so its owner is unknown.
    Closed,
}

impl fmt::Display for Untrusted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Untrusted::User(uid) => write!(f, "belongs to another user (ID {uid})"),
            Untrusted::Closed => f.write_str("closed the connection before its owner could be checked"),
        }
    }
}

/// Like [`Client::connect`], but sends only the handshake unless the listener passes [`check`]. `refusal` words the error.
pub fn connect(
    addr: &str,
    auth: Option<&[u8]>,
    refusal: impl FnOnce(Untrusted) -> String,
) -> Result<Client, ConnectError> {
    let mut client = Client::connect(addr, None)?;
    check(&client.socket).map_err(|why| ConnectError::Session(RpcError::Refused(refusal(why).into())))?;
    auth.map_or(Ok(()), |token| client.authenticate(token)).map_err(ConnectError::Session)?;
    Ok(client)
}

/// Checks the owner of the other end, which may be a Unix socket. Call it once that end has answered: until it has accepted the
/// connection, its socket has no owner.
#[cfg(target_os = "linux")]
pub fn check(stream: &TcpStream) -> Result<(), Untrusted> {
    let accounts = || std::fs::read("/etc/passwd").unwrap_or_default();
    match linux::owner(stream)? {
        // Only root can give the directory of the socket to a service with `DynamicUser=`.
        Some(uid) if linux::DYNAMIC_USERS.contains(&uid) && stream.local_addr().is_err() => Ok(()),
        Some(uid)
            if !linux::is_trusted(
                uid,
                rustix::process::geteuid().as_raw(),
                linux::state_owner(),
                accounts,
            ) =>
        {
            Err(Untrusted::User(uid))
        }
        _ => Ok(()),
    }
}

/// Agents run only on Linux. Elsewhere the port is forwarded, and its owner says nothing about the agent.
#[cfg(not(target_os = "linux"))]
pub fn check(_: &TcpStream) -> Result<(), Untrusted> {
    Ok(())
}

#[cfg(target_os = "linux")]
mod linux {
    use super::Untrusted;
    use crate::sockets::{Sockets, listed};
    use std::net::{SocketAddr, TcpStream};
    use std::ops::RangeInclusive;
    use std::os::unix::fs::MetadataExt;
    use std::path::Path;

    const ROOT: u32 = 0;

    /// The state directory of the package.
    const STATE_DIR: &str = "/var/lib/villein";

    /// Where systemd moves that directory for `DynamicUser=`.
    const PRIVATE_STATE: &str = "/var/lib/private";

    /// The first ID of ordinary users. Those below are root and system accounts.
    const FIRST_USER: u32 = 1000;

    /// The user of the container image.
    const IMAGE_USER: u32 = 10_001;

    /// The IDs that systemd allocates to services, which are not in `/etc/passwd`.
    pub(super) const DYNAMIC_USERS: RangeInclusive<u32> = 61_184..=65_519;

    /// Beginning of the line in `/etc/passwd` of the user that the package creates.
    const PACKAGE_USER: &[u8] = b"villein:";

    /// Index of the loopback interface, in every network namespace.
    const LOOPBACK: u32 = 1;

    /// Bytes of a table of sockets that are read: nearly a million connections, so that none can be hidden behind others.
    const TABLE: u64 = 128 << 20;

    /// `None` if no socket of this host is at the other end: it is on another host, or root has forwarded the port.
    pub(super) fn owner(stream: &TcpStream) -> Result<Option<u32>, Untrusted> {
        let Ok(here) = stream.local_addr() else {
            let peer = rustix::net::sockopt::socket_peercred(stream);
            return peer.map(|peer| Some(peer.uid.as_raw())).map_err(|_| Untrusted::Closed);
        };
        let there = stream.peer_addr().map_err(|_| Untrusted::Closed)?;
        let sockets = Sockets::open();
        let is_loopback = there.ip().is_loopback();
        let ask = |ends: [SocketAddr; 2]| sockets.ask_on(ends, LOOPBACK).filter(|found| !found.is_listener());
        let found = ask([there, here]).or_else(|| {
            // On other addresses, netlink misses a socket that is bound to their interface.
            let is_certain = if is_loopback { ask([here, there]).is_some() } else { there.ip() != here.ip() };
            (!is_certain).then(|| listed([there, here], TABLE)).flatten()
        });
        // A socket that has vanished meanwhile has reset this end.
        stream.peer_addr().map_err(|_| Untrusted::Closed)?;
        found.map(|found| found.user().ok_or(Untrusted::Closed)).transpose()
    }

    /// The owner of the package's state directory; `None` on a host without one.
    pub(super) fn state_owner() -> Option<u32> {
        let dir = Path::new(STATE_DIR);
        dir.symlink_metadata().ok()?;

        // A private directory may belong to `nobody` or to an expired ID, so its owner says nothing about the agent.
        let target = dir.canonicalize().ok().filter(|target| !target.starts_with(PRIVATE_STATE));
        Some(target.and_then(|target| target.metadata().ok()).map_or(ROOT, |found| found.uid()))
    }

    /// `accounts` reads `/etc/passwd`.
    pub(super) fn is_trusted(
        uid: u32,
        own: u32,
        state_owner: Option<u32>,
        accounts: impl FnOnce() -> Vec<u8>,
    ) -> bool {
        let is_package_user = |line: &[u8]| {
            line.starts_with(PACKAGE_USER)
                && line.split(|byte| *byte == b':').nth(2) == Some(uid.to_string().as_bytes())
        };

        // Service accounts are the likeliest to be compromised. But without the package, any of them may run the agent.
        let may_run_agent = state_owner.map_or(uid < FIRST_USER, |owner| uid == owner);
        may_run_agent
            || [ROOT, own, IMAGE_USER].contains(&uid)
            || accounts().split(|byte| *byte == b'\n').any(is_package_user)
    }
}

#[cfg(target_os = "linux")]
#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;
    use std::os::fd::OwnedFd;
    use std::os::unix::net::UnixStream;

    #[test]
    fn system_users_are_trusted_only_without_a_state_directory() {
        let accounts = || b"villeins:x:1002:1::/:\nvillein:x:1003:1004::/:\n".to_vec();
        let users = [0, 33, 999, 1000, 1001, 1002, 1003, 1004, 10_001, 65_534];
        let trusted = |state_owner: Option<u32>| -> Vec<u32> {
            users.into_iter().filter(|uid| linux::is_trusted(*uid, 1001, state_owner, accounts)).collect()
        };
        assert_eq!(trusted(None), [0, 33, 999, 1001, 1003, 10_001]);
        assert_eq!(trusted(Some(0)), [0, 1001, 1003, 10_001]);
        assert_eq!(trusted(Some(999)), [0, 999, 1001, 1003, 10_001]);
    }

    #[test]
    fn owner_is_that_of_the_connection_while_it_is_open() {
        let own = Ok(Some(rustix::process::geteuid().as_raw()));
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let client = TcpStream::connect(listener.local_addr().expect("it is bound")).expect("it listens");
        let (accepted, _) = listener.accept().expect("a client has come");
        drop(listener);
        assert_eq!(linux::owner(&client), own);
        drop(accepted);
        assert_eq!(linux::owner(&client), Err(Untrusted::Closed));

        let (client, _server) = UnixStream::pair().expect("descriptors are free");
        assert_eq!(linux::owner(&OwnedFd::from(client).into()), own);
    }
}
