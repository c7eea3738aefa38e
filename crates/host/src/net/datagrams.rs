//! UDP sockets that reply from the address that was queried, and that report ICMP port unreachable.
//!
//! A socket bound to the wildcard address sends from the system's preferred address, and resolvers ignore replies from
//! an address that they did not query. So a DNS socket remembers the destination address of each query. Invariant: it
//! remembers no more addresses than queries can be queued.
//!
//! The gossip socket subscribes to ICMP errors (`ip(7)`, `IP_RECVERR`). Such an error also fails the next send to any
//! destination, so that send is retried.

use super::batch::{Incoming, Outgoing, Path, socket_addr};
use crate::limits;
use nix::cmsg_space;
use nix::libc::{ECONNREFUSED, sock_extended_err, sockaddr_in6};
use nix::sys::socket::sockopt::{Ipv4PacketInfo, Ipv4RecvErr, Ipv6RecvErr, Ipv6RecvPacketInfo};
use nix::sys::socket::{ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, setsockopt};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use villein_model::io::Socket;

/// Sends of one datagram. Each may meet one earlier error.
const SENDS: usize = 3;

/// A bound UDP socket.
#[derive(Debug)]
pub(crate) struct Datagrams {
    socket: UdpSocket,
    incoming: RefCell<Incoming>,
    answers: RefCell<Outgoing>,
    /// The queries without an answer, oldest first; `None` if all answers leave from one address.
    queries: RefCell<Option<VecDeque<Path>>>,
    /// Number of times that a datagram is sent until it is.
    sends: usize,
}

impl Datagrams {
    pub(crate) fn new(role: Socket, socket: UdpSocket) -> io::Result<Datagrams> {
        let ip = socket.local_addr()?.ip();
        // A socket for IPv6 may also send to IPv4 addresses. Without these errors a crash is noticed a little later.
        let has_errors = role == Socket::Gossip
            && [setsockopt(&socket, Ipv4RecvErr, &true), setsockopt(&socket, Ipv6RecvErr, &true)]
                .contains(&Ok(()));
        let has_local = role == Socket::Dns && ip.is_unspecified();
        if has_local && ip.is_ipv4() {
            setsockopt(&socket, Ipv4PacketInfo, &true)?;
        } else if has_local {
            setsockopt(&socket, Ipv6RecvPacketInfo, &true)?;
        }
        Ok(Datagrams {
            socket,
            incoming: Incoming::new(has_local).into(),
            answers: RefCell::default(),
            queries: has_local.then(VecDeque::new).into(),
            sends: if has_errors { SENDS } else { 1 },
        })
    }

    /// Remembers from now on who asks, so that each answer can leave through the socket that got its query.
    pub(crate) fn track_askers(&self) {
        self.queries.borrow_mut().get_or_insert_default();
    }

    /// Whether the next datagram for this address must leave through this socket.
    pub(crate) fn owes(&self, to: SocketAddr) -> bool {
        self.queries.borrow().as_ref().is_none_or(|queries| queries.iter().any(|query| query.peer == to))
    }

    /// Reads at least one datagram, and returns whether more may be waiting.
    pub(crate) fn receive(&self, mut deliver: impl FnMut(SocketAddr, &[u8])) -> io::Result<bool> {
        self.incoming.borrow_mut().read(&self.socket, |path, bytes| {
            if let Some(queries) = &mut *self.queries.borrow_mut() {
                if queries.len() >= limits::INBOX_QUESTIONS {
                    queries.pop_front();
                }
                queries.push_back(path);
            }
            deliver(path.peer, bytes);
        })
    }

    /// Takes the next error that was reported for an earlier datagram: its destination, if nothing listens there. `Err`
    /// if no error is left.
    pub(crate) fn next_error(&self) -> io::Result<Option<SocketAddr>> {
        let mut space = cmsg_space!(sock_extended_err, sockaddr_in6);
        let (socket, flags) = (self.socket.as_raw_fd(), MsgFlags::MSG_ERRQUEUE);
        // The payload is not needed, but without a buffer qemu-user reports success and fills in nothing.
        let mut payload = [0];
        let mut slices = [io::IoSliceMut::new(&mut payload)];
        let message = recvmsg::<SockaddrStorage>(socket, &mut slices, Some(&mut space), flags)?;
        let is_refused = message.cmsgs().is_ok_and(|mut all| {
            all.any(|about| match about {
                ControlMessageOwned::Ipv4RecvErr(error, _) | ControlMessageOwned::Ipv6RecvErr(error, _) => {
                    error.ee_errno == ECONNREFUSED as u32
                }
                _ => false,
            })
        });
        Ok(message.address.as_ref().and_then(socket_addr).filter(|_| is_refused))
    }

    pub(crate) fn send(&self, bytes: &[u8], to: SocketAddr) -> io::Result<()> {
        let mut sends = (0..self.sends).map(|_| self.socket.send_to(bytes, to).map(drop));
        let first = sends.next().unwrap_or(Ok(()));
        first.or_else(|error| sends.find(Result::is_ok).unwrap_or(Err(error)))
    }

    /// Queues the answer to the oldest query of `to`, until the next [`flush`](Datagrams::flush).
    pub(crate) fn answer(&self, bytes: &[u8], to: SocketAddr) {
        let oldest = |all: &mut VecDeque<Path>| all.remove(all.iter().position(|query| query.peer == to)?);
        let path = self.queries.borrow_mut().as_mut().and_then(oldest);
        self.answers.borrow_mut().push(path.unwrap_or(Path { peer: to, local: None }), bytes);
    }

    pub(crate) fn flush(&self, failures: &mut Vec<(SocketAddr, io::Error)>) {
        self.answers.borrow_mut().flush(&self.socket, failures);
    }
}

/// An event loop watches the socket itself.
impl AsFd for Datagrams {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::testing::has_ipv6;
    use std::time::Duration;

    #[test]
    fn refused_datagram_is_reported_and_isolated() {
        for ip in ["127.0.0.1"].into_iter().chain(has_ipv6().then_some("::1")) {
            let socket = || UdpSocket::bind((ip, 0)).expect("there are free ports");
            let gossip = Datagrams::new(Socket::Gossip, socket()).expect("the system takes it");
            gossip.socket.set_nonblocking(true).expect("it can be so");
            let (friend, gone) = (socket(), socket().local_addr().expect("it is bound"));
            friend.set_read_timeout(Some(Duration::from_mins(1))).expect("a timeout can be set");
            assert!(gossip.next_error().is_err());
            for number in 0..9 {
                gossip.send(b"?", gone).expect("nobody knows yet that nothing listens");
                gossip.send(&[number], friend.local_addr().expect("it is bound")).expect("loopback takes it");
                let mut buffer = [0; 9];
                let length = friend.recv(&mut buffer).expect("it has arrived");
                assert_eq!(buffer[..length], [number]);
                assert_eq!(gossip.next_error().expect("it is told"), Some(gone), "{ip}");
                assert!(gossip.next_error().is_err());
            }
        }
    }

    #[test]
    fn reply_comes_from_queried_address() {
        for every in ["0.0.0.0:0"].into_iter().chain(has_ipv6().then_some("[::]:0")) {
            let socket = UdpSocket::bind(every).expect("there are free ports");
            let port = socket.local_addr().expect("it is bound").port();
            let server = Datagrams::new(Socket::Dns, socket).expect("the system tells addresses");
            let clients = ["127.79.2.9", "127.79.2.9", "127.0.0.1"].map(|ip| {
                let client = UdpSocket::bind("127.0.0.1:0").expect("there are free ports");
                client.set_read_timeout(Some(Duration::from_mins(1))).expect("a timeout can be set");
                // A connected socket hears only the address that it asks.
                client.connect((ip, port)).expect("loopback takes it");
                client
            });
            // The second round reuses the buffers.
            for round in 0..2 {
                for client in &clients {
                    client.send(&[round]).expect("loopback takes it");
                }
                let (mut count, mut failures) = (0, Vec::new());
                while count < clients.len() {
                    let echo = |from, bytes: &[u8]| {
                        server.answer(bytes, from);
                        count += 1;
                    };
                    server.receive(echo).expect("it has arrived");
                }
                server.flush(&mut failures);
                assert!(failures.is_empty(), "{every}: {failures:?}");
                for client in &clients {
                    let mut buffer = [9];
                    client.recv(&mut buffer).expect("it is answered");
                    assert_eq!(buffer, [round], "{every}");
                }
                assert!(server.queries.borrow().as_ref().is_some_and(VecDeque::is_empty));
            }
        }
    }
}
