//! Reads and writes several datagrams with one system call (`recvmmsg(2)`, `sendmmsg(2)`).
//!
//! Invariant: datagrams keep their order, and one that cannot be sent does not hold up the others.

use crate::limits::{DATAGRAM, DATAGRAM_BATCH};
use nix::cmsg_space;
use nix::libc::{in_addr, in_pktinfo, in6_addr, in6_pktinfo};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, MultiHeaders, SockaddrStorage, recvmmsg, sendmmsg,
};
use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::ops::Range;
use std::os::fd::AsRawFd;

/// The addresses of a datagram.
#[derive(Clone, Copy, Debug)]
pub(super) struct Path {
    pub(super) peer: SocketAddr,
    /// Only for a socket that reports it (`IP_PKTINFO`).
    pub(super) local: Option<IpAddr>,
}

/// Room for the datagrams of one read. Only the pages that a datagram touches take memory.
#[derive(Debug)]
pub(super) struct Incoming {
    buffers: Vec<u8>,
    headers: MultiHeaders<SockaddrStorage>,
    has_local: bool,
}

impl Incoming {
    pub(super) fn new(has_local: bool) -> Incoming {
        Incoming { buffers: vec![0; DATAGRAM_BATCH * DATAGRAM], headers: headers(has_local), has_local }
    }

    /// Reads at least one datagram, and returns whether more may be waiting.
    pub(super) fn read(
        &mut self,
        socket: &UdpSocket,
        mut deliver: impl FnMut(Path, &[u8]),
    ) -> io::Result<bool> {
        let mut buffers = self.buffers.chunks_mut(DATAGRAM);
        let mut slices: [_; DATAGRAM_BATCH] =
            std::array::from_fn(|_| [IoSliceMut::new(buffers.next().unwrap_or_default())]);
        let (mut count, mut lacks_local) = (0, false);
        for message in
            recvmmsg(socket.as_raw_fd(), &mut self.headers, &mut slices, MsgFlags::MSG_WAITFORONE, None)?
        {
            let local = message.cmsgs().ok().and_then(|mut all| all.find_map(|one| local_address(&one)));
            if let Some(peer) = message.address.as_ref().and_then(socket_addr) {
                deliver(Path { peer, local }, message.iovs().next().unwrap_or_default());
            }
            count += 1;
            lacks_local |= local.is_none();
        }
        // The kernel shrinks the room for control messages to what it has used, and nix does not restore it.
        if self.has_local && lacks_local {
            self.headers = headers(true);
        }
        Ok(count == DATAGRAM_BATCH)
    }
}

/// Datagrams that wait to be sent.
#[derive(Debug, Default)]
pub(super) struct Outgoing {
    datagrams: Vec<(Path, Range<usize>)>,
    bytes: Vec<u8>,
}

impl Outgoing {
    pub(super) fn push(&mut self, path: Path, bytes: &[u8]) {
        self.datagrams.push((path, self.bytes.len()..self.bytes.len() + bytes.len()));
        self.bytes.extend_from_slice(bytes);
    }

    /// Sends all, and adds the destinations that have failed to `failures`.
    pub(super) fn flush(&mut self, socket: &UdpSocket, failures: &mut Vec<(SocketAddr, io::Error)>) {
        for mut rest in self.datagrams.chunk_by(|(one, _), (other, _)| one.local == other.local) {
            while let [(first, _), ..] = rest {
                let done = self.send(socket, rest, first.local).unwrap_or_else(|error| {
                    failures.push((first.peer, error));
                    1
                });
                rest = &rest[done..];
            }
        }
        self.datagrams.clear();
        self.bytes.clear();
    }

    /// Returns how many were sent, or the error of the first.
    fn send(
        &self,
        socket: &UdpSocket,
        datagrams: &[(Path, Range<usize>)],
        local: Option<IpAddr>,
    ) -> io::Result<usize> {
        let send = |control: &[ControlMessage<'_>], room| {
            let slices: Vec<_> =
                datagrams.iter().map(|(_, at)| [IoSlice::new(&self.bytes[at.clone()])]).collect();
            let peers: Vec<_> =
                datagrams.iter().map(|(path, _)| Some(SockaddrStorage::from(path.peer))).collect();
            let mut headers = MultiHeaders::preallocate(datagrams.len(), room);
            Ok(sendmmsg(socket.as_raw_fd(), &mut headers, &slices, &peers, control, MsgFlags::empty())?
                .count())
        };
        match (local, datagrams) {
            // A server that is not busy has one at a time, which needs no allocation.
            (None, [(path, at)]) => socket.send_to(&self.bytes[at.clone()], path.peer).map(|_| 1),
            (None, _) => send(&[], None),
            (Some(IpAddr::V4(ip)), _) => {
                let [ipi_spec_dst, ipi_addr] =
                    [ip, Ipv4Addr::UNSPECIFIED].map(|ip| in_addr { s_addr: u32::from_ne_bytes(ip.octets()) });
                let info = in_pktinfo { ipi_ifindex: 0, ipi_spec_dst, ipi_addr };
                send(&[ControlMessage::Ipv4PacketInfo(&info)], Some(cmsg_space!(in_pktinfo)))
            }
            (Some(IpAddr::V6(ip)), _) => {
                let info = in6_pktinfo { ipi6_addr: in6_addr { s6_addr: ip.octets() }, ipi6_ifindex: 0 };
                send(&[ControlMessage::Ipv6PacketInfo(&info)], Some(cmsg_space!(in6_pktinfo)))
            }
        }
    }
}

fn headers(has_local: bool) -> MultiHeaders<SockaddrStorage> {
    MultiHeaders::preallocate(DATAGRAM_BATCH, has_local.then(|| cmsg_space!(in6_pktinfo)))
}

fn local_address(control: &ControlMessageOwned) -> Option<IpAddr> {
    match control {
        ControlMessageOwned::Ipv4PacketInfo(info) => Some(info.ipi_spec_dst.s_addr.to_ne_bytes().into()),
        ControlMessageOwned::Ipv6PacketInfo(info) => Some(info.ipi6_addr.s6_addr.into()),
        _ => None,
    }
}

pub(super) fn socket_addr(addr: &SockaddrStorage) -> Option<SocketAddr> {
    let v4 = addr.as_sockaddr_in().map(|v4| SocketAddr::V4((*v4).into()));
    v4.or_else(|| addr.as_sockaddr_in6().map(|v6| SocketAddr::V6((*v6).into())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn batch_keeps_order_and_sizes_around_a_failure() {
        let [sender, receiver] =
            [(); 2].map(|()| UdpSocket::bind("127.0.0.1:0").expect("there are free ports"));
        receiver.set_read_timeout(Some(Duration::from_mins(1))).expect("a timeout can be set");
        let path = Path { peer: receiver.local_addr().expect("it is bound"), local: None };
        let sent: Vec<_> =
            (0..DATAGRAM_BATCH * 2).chain([60_000]).map(|size| vec![size as u8; size]).collect();
        let (mut outgoing, mut failures) = (Outgoing::default(), Vec::new());
        for bytes in &sent {
            outgoing.push(path, bytes);
            if bytes.len() == 3 {
                outgoing.push(path, &vec![0; DATAGRAM]);
            }
        }
        outgoing.flush(&sender, &mut failures);
        let failures: Vec<_> = failures.iter().map(|(to, error)| (*to, error.raw_os_error())).collect();
        assert_eq!(failures, [(path.peer, Some(nix::libc::EMSGSIZE))]);

        let (mut incoming, mut received) = (Incoming::new(false), Vec::new());
        while received.len() < sent.len() {
            incoming.read(&receiver, |_, bytes| received.push(bytes.to_vec())).expect("they have arrived");
        }
        assert_eq!(received, sent);
    }
}
