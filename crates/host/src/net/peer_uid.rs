//! Finds the local user at the other end of a TCP connection.
//!
//! The kernel knows the owner of a client socket while the client keeps it open. [`sockets`] asks for it.
//!
//! Invariant: a user is returned only for the peer of this exact connection.

use crate::inbox::canonical;
use crate::limits;
use nix::unistd::Uid;
use std::fs;
use std::net::{SocketAddr, TcpStream};
use villein_model::io::Caller;
use villein_rpc::sockets::{self, Found, Sockets};

/// User number that stands for every user whom the namespace of this process does not know.
pub const UNMAPPED: u32 = 65_534;

/// Asks the kernel for the users of clients.
#[derive(Debug)]
pub struct Callers {
    sockets: Sockets,
    /// User of this process; `None` if its number may stand for others too.
    own: Option<u32>,
}

impl Callers {
    /// Opens the socket for the queries.
    #[expect(clippy::new_without_default, reason = "it opens a socket")]
    pub fn new() -> Callers {
        let own = Uid::effective().as_raw();
        let own = Some(own).filter(|own| *own != UNMAPPED || knows_all_users());
        Callers { sockets: Sockets::open(), own }
    }

    /// User at the other end of a connection that was just accepted from this address.
    pub fn of(&self, stream: &TcpStream, from: SocketAddr) -> Caller {
        if from.port() == 0 {
            // The file of a Unix socket lets in nobody else.
            return Caller::Owner;
        }
        let user = stream.local_addr().ok().and_then(|to| self.user([from, to].map(canonical)));
        // As long as this end stands, no other client can have the same addresses. So it must still stand now.
        match user.filter(|_| stream.peer_addr().is_ok()) {
            None => Caller::Unknown,
            Some(uid) if uid == 0 || Some(uid) == self.own => Caller::Owner,
            Some(uid) => Caller::User(uid),
        }
    }

    /// User of the connected socket that has the first address and leads to the second one.
    fn user(&self, [from, to]: [SocketAddr; 2]) -> Option<u32> {
        match self.sockets.ask([from, to]) {
            Some(found) => found.user(),
            // The client has gone or is on another host, unless the kernel does not even know this end.
            None if self.sockets.ask([to, from]).is_some() => None,
            None => listed([from, to]),
        }
    }
}

/// User of the socket with these two addresses, from the kernel's tables, as far as they are read ([`limits::SOCKET_TABLE`]).
pub fn listed(ends: [SocketAddr; 2]) -> Option<u32> {
    sockets::listed(ends, limits::SOCKET_TABLE).and_then(Found::user)
}

/// Whether every user of this host has a number of its own in the namespace of this process.
fn knows_all_users() -> bool {
    let map = fs::read_to_string("/proc/self/uid_map").unwrap_or_default();
    map.split_ascii_whitespace().eq(["0", "0", "4294967295"])
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn other_socket_is_not_taken_for_client() {
        let callers = Callers::new();
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let to = listener.local_addr().expect("it is bound");
        let client = TcpStream::connect(to).expect("the listener is open");
        let (stream, _) = listener.accept().expect("a client has come");
        // The kernel names the listener on a port if nobody is connected from there.
        let other = TcpListener::bind("0.0.0.0:0").expect("a free port");
        let port = other.local_addr().expect("it is bound").port();
        for from in [SocketAddr::from(([10, 0, 0, 9], port)), SocketAddr::from(([10, 0, 0, 9], 1))] {
            assert_eq!(callers.of(&stream, from), Caller::Unknown, "{from}");
        }
        assert!(
            callers
                .sockets
                .ask([SocketAddr::from(([10, 0, 0, 9], port)), to])
                .is_some_and(Found::is_listener)
        );
        drop(client);
    }
}
