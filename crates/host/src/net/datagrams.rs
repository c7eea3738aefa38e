//! UDP sockets that reply from the address that was queried, and that report ICMP port unreachable.
//!
//! A socket bound to the wildcard address sends from the system's preferred address, and resolvers ignore replies from
//! an address that they did not query. So a DNS socket remembers the destination address of each query. Invariant: it
//! remembers no more addresses than queries can be queued.
//!
//! The gossip socket subscribes to ICMP errors (`ip(7)`, `IP_RECVERR`). Such an error also fails the next send to any
//! destination, so that send is retried.

use crate::limits;
use nix::cmsg_space;
use nix::libc::{ECONNREFUSED, in_addr, in_pktinfo, in6_addr, in6_pktinfo, sock_extended_err, sockaddr_in6};
use nix::sys::socket::sockopt::{Ipv4PacketInfo, Ipv4RecvErr, Ipv6RecvErr, Ipv6RecvPacketInfo};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt,
};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use villein_agent::io::Socket;

/// Sends of one datagram. Each may meet one earlier error.
const SENDS: usize = 3;

/// A bound UDP socket.
#[derive(Debug)]
pub(crate) struct Datagrams {
    socket: UdpSocket,
    /// Asking addresses with the address that each asked, oldest first; `None` if all datagrams leave from one address.
    asked: Option<RefCell<VecDeque<(SocketAddr, IpAddr)>>>,
    /// Askers without an answer, oldest first; `None` unless other sockets serve DNS too.
    waiting: RefCell<Option<VecDeque<SocketAddr>>>,
    /// Number of times that a datagram is sent until it is.
    sends: usize,
}

impl Datagrams {
    pub(crate) fn new(role: Socket, socket: UdpSocket) -> io::Result<Datagrams> {
        let ip = socket.local_addr()?.ip();
        if role == Socket::Gossip {
            // A socket for IPv6 may also send to IPv4 addresses. Without these errors a crash is noticed a little later.
            let enabled = [setsockopt(&socket, Ipv4RecvErr, &true), setsockopt(&socket, Ipv6RecvErr, &true)];
            let sends = if enabled.iter().any(Result::is_ok) { SENDS } else { 1 };
            return Ok(Datagrams { socket, waiting: RefCell::default(), asked: None, sends });
        }
        if role != Socket::Dns || !ip.is_unspecified() {
            return Ok(Datagrams { socket, waiting: RefCell::default(), asked: None, sends: 1 });
        }
        if ip.is_ipv4() {
            setsockopt(&socket, Ipv4PacketInfo, &true)?;
        } else {
            setsockopt(&socket, Ipv6RecvPacketInfo, &true)?;
        }
        Ok(Datagrams { socket, waiting: RefCell::default(), asked: Some(RefCell::default()), sends: 1 })
    }

    /// Remembers from now on who asks, so that each answer can leave through the socket that got its query.
    pub(crate) fn track_askers(&self) {
        self.waiting.borrow_mut().get_or_insert_default();
    }

    /// Whether the next datagram for this address must leave through this socket.
    pub(crate) fn claim(&self, to: SocketAddr) -> bool {
        self.waiting.borrow_mut().as_mut().is_none_or(|waiting| {
            waiting.iter().position(|from| *from == to).and_then(|at| waiting.remove(at)).is_some()
        })
    }

    /// Reads a datagram. Returns its length and its sender.
    pub(crate) fn receive(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        let (length, from) = self.read(buffer)?;
        if let Some(waiting) = &mut *self.waiting.borrow_mut() {
            if waiting.len() >= limits::INBOX_QUESTIONS {
                waiting.pop_front();
            }
            waiting.push_back(from);
        }
        Ok((length, from))
    }

    fn read(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        let Some(asked) = &self.asked else { return self.socket.recv_from(buffer) };
        let (mut space, mut slices) = (cmsg_space!(in6_pktinfo), [IoSliceMut::new(buffer)]);
        let socket = self.socket.as_raw_fd();
        let message = recvmsg::<SockaddrStorage>(socket, &mut slices, Some(&mut space), MsgFlags::empty())?;
        let from = message.address.as_ref().and_then(socket_addr).ok_or(io::ErrorKind::InvalidData)?;
        let own = message.cmsgs()?.find_map(|about| match about {
            ControlMessageOwned::Ipv4PacketInfo(info) => {
                Some(Ipv4Addr::from(info.ipi_spec_dst.s_addr.to_ne_bytes()).into())
            }
            ControlMessageOwned::Ipv6PacketInfo(info) => Some(IpAddr::from(info.ipi6_addr.s6_addr)),
            _ => None,
        });
        let mut asked = asked.borrow_mut();
        if asked.len() >= limits::INBOX_QUESTIONS {
            asked.pop_front();
        }
        asked.extend(own.map(|own| (from, own)));
        Ok((message.bytes, from))
    }

    /// Takes the next error that was reported for an earlier datagram: its destination, if nothing listens there. `Err`
    /// if no error is left.
    pub(crate) fn next_error(&self) -> io::Result<Option<SocketAddr>> {
        let mut space = cmsg_space!(sock_extended_err, sockaddr_in6);
        let (socket, flags) = (self.socket.as_raw_fd(), MsgFlags::MSG_ERRQUEUE);
        let message = recvmsg::<SockaddrStorage>(socket, &mut [], Some(&mut space), flags)?;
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

    /// Sends a datagram. An answer leaves from the address that was asked.
    pub(crate) fn send(&self, bytes: &[u8], to: SocketAddr) -> io::Result<()> {
        let Some(own) = self.asked.as_ref().and_then(|asked| take(&mut asked.borrow_mut(), to)) else {
            let mut sends = (0..self.sends).map(|_| self.socket.send_to(bytes, to).map(drop));
            let first = sends.next().unwrap_or(Ok(()));
            return first.or_else(|error| sends.find(Result::is_ok).unwrap_or(Err(error)));
        };
        let (socket, slices, to) =
            (self.socket.as_raw_fd(), [IoSlice::new(bytes)], SockaddrStorage::from(to));
        let send = |about| sendmsg(socket, &slices, &[about], MsgFlags::empty(), Some(&to));
        let sent = match own {
            IpAddr::V4(ip) => {
                let [ipi_spec_dst, ipi_addr] =
                    [ip, Ipv4Addr::UNSPECIFIED].map(|ip| in_addr { s_addr: u32::from_ne_bytes(ip.octets()) });
                send(ControlMessage::Ipv4PacketInfo(&in_pktinfo { ipi_ifindex: 0, ipi_spec_dst, ipi_addr }))
            }
            IpAddr::V6(ip) => {
                let ipi6_addr = in6_addr { s6_addr: ip.octets() };
                send(ControlMessage::Ipv6PacketInfo(&in6_pktinfo { ipi6_addr, ipi6_ifindex: 0 }))
            }
        };
        Ok(sent.map(drop)?)
    }
}

/// An event loop watches the socket itself.
impl AsFd for Datagrams {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

/// Takes the address at which the oldest unanswered question of `from` arrived.
fn take(asked: &mut VecDeque<(SocketAddr, IpAddr)>, from: SocketAddr) -> Option<IpAddr> {
    let place = asked.iter().position(|(other, _)| *other == from)?;
    asked.remove(place).map(|(_, own)| own)
}

fn socket_addr(addr: &SockaddrStorage) -> Option<SocketAddr> {
    let v4 = addr.as_sockaddr_in().map(|v4| SocketAddr::V4((*v4).into()));
    v4.or_else(|| addr.as_sockaddr_in6().map(|v6| SocketAddr::V6((*v6).into())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn refused_datagram_is_reported_and_isolated() {
        for ip in ["127.0.0.1", "::1"] {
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
        for every in ["0.0.0.0:0", "[::]:0"] {
            let socket = UdpSocket::bind(every).expect("there are free ports");
            let port = socket.local_addr().expect("it is bound").port();
            let server = Datagrams::new(Socket::Dns, socket).expect("the system tells addresses");
            for ip in ["127.79.2.9", "127.0.0.1"] {
                let client = UdpSocket::bind("127.0.0.1:0").expect("there are free ports");
                client.set_read_timeout(Some(Duration::from_mins(1))).expect("a timeout can be set");
                // A connected socket hears only the address that it asks.
                client.connect((ip, port)).and_then(|()| client.send(b"?")).expect("loopback takes it");
                let mut buffer = [0; 9];
                let (length, from) = server.receive(&mut buffer).expect("it has arrived");
                assert_eq!(&buffer[..length], b"?");
                server.send(b"!", from).expect("loopback takes it");
                assert_eq!(client.recv(&mut buffer).expect("it is answered"), 1, "{every} {ip}");
                assert!(server.asked.as_ref().is_some_and(|asked| asked.borrow().is_empty()));
            }
        }
    }
}
