//! The sockets that send and receive ARP and neighbour discovery.
//!
//! Closing a packet socket blocks for tens of milliseconds, so a guard that steps down only mutes its sockets.
//! Invariant: a claim is reported only for a watched address, and only from the link of that address.

use crate::limits;
use crate::net::bpf::{ACCEPT, DROP, if_equal, load, unless_equal};
use nix::errno::Errno;
use nix::libc::{self, BPF_B, BPF_W};
use nix::sys::socket::{
    ControlMessageOwned, LinkAddr, MsgFlags, SockaddrLike, recvmsg, sendto, setsockopt, sockopt,
};
use socket2::{Domain, Protocol, SockFilter, Socket, Type};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSliceMut};
use std::net::IpAddr;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use villein_model::floating::neighbour::{self, Frame, Mac};

/// A packet whose sender uses a watched address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Claim {
    pub(super) ip: IpAddr,
    pub(super) mac: Mac,
    pub(super) is_reply: bool,
}

/// Opens its sockets when it first needs them.
#[derive(Debug)]
pub(super) struct Neighbours {
    /// All addresses of the duty.
    addresses: Vec<IpAddr>,
    /// The link of each watched address.
    watched: BTreeMap<IpAddr, u32>,
    /// Sends all frames, and receives ARP.
    packet: Option<Socket>,
    /// Receives advertisements. A packet socket would have to filter all IPv6 traffic.
    icmp: Option<Socket>,
}

impl Neighbours {
    pub(super) fn new(addresses: Vec<IpAddr>) -> Neighbours {
        Neighbours { addresses, watched: BTreeMap::new(), packet: None, icmp: None }
    }

    /// Whether `CAP_NET_RAW` is needed and missing. It tries a raw IP socket, which is quick to close.
    pub(super) fn lacks_capability(&self) -> bool {
        !self.addresses.is_empty()
            && Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::ICMPV4))
                .is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
    }

    /// Sends a frame about `ip`, and watches that address from now on.
    pub(super) fn send(&mut self, link: u32, ip: IpAddr, frame: &Frame) -> io::Result<()> {
        let is_first = !self.watched.keys().any(|other| other.is_ipv4() == ip.is_ipv4());
        let arp = Protocol::from(i32::from(neighbour::ETHERTYPE_ARP.to_be()));
        let packet = open(&mut self.packet, Domain::PACKET, Type::DGRAM, arp)?;
        if is_first && ip.is_ipv4() {
            packet.attach_filter(&arp_filter(&self.addresses))?;
        } else if is_first {
            let icmp = open(&mut self.icmp, Domain::IPV6, Type::RAW, Protocol::ICMPV6)?;
            setsockopt(icmp, sockopt::Ipv6RecvPacketInfo, &true)?;
            icmp.attach_filter(&advertisement_filter(&self.addresses))?;
        }
        self.watched.insert(ip, link);
        sendto(packet.as_raw_fd(), &frame.payload, &destination(link, frame), MsgFlags::empty())?;
        Ok(())
    }

    pub(super) fn unwatch(&mut self, link: u32, ip: IpAddr) {
        if self.watched.get(&ip) != Some(&link) {
            return;
        }
        self.watched.remove(&ip);
        if self.watched.is_empty() {
            for socket in self.packet.iter().chain(&self.icmp) {
                // A failure only costs wake-ups.
                let _ = socket.attach_filter(&[DROP]);
            }
        }
    }

    /// Reads a batch of pending packets, and returns who uses the watched addresses. That can be this host.
    pub(super) fn claims(&self) -> BTreeSet<Claim> {
        let mut claims = BTreeSet::new();
        let mut buffer = [0; limits::NEIGHBOUR_PACKET];
        let parsers = [neighbour::parse_arp, neighbour::parse_advertisement];
        for (socket, parse) in [&self.packet, &self.icmp].into_iter().zip(parsers) {
            let Some(socket) = socket else { continue };
            for _ in 0..limits::NEIGHBOUR_BATCH {
                let Ok((link, length)) = receive(socket, &mut buffer) else { break };
                let packet = &buffer[..length];
                if let Some((ip, mac)) = parse(packet)
                    && self.watched.get(&ip) == Some(&link)
                {
                    claims.insert(Claim { ip, mac, is_reply: neighbour::is_reply(packet) });
                }
            }
        }
        claims
    }

    pub(super) fn fds(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.packet.iter().chain(&self.icmp).map(AsFd::as_fd)
    }
}

/// Returns the socket in `slot`. A new one is muted.
fn open(slot: &mut Option<Socket>, domain: Domain, kind: Type, protocol: Protocol) -> io::Result<&Socket> {
    if let Some(socket) = slot {
        return Ok(socket);
    }
    let socket = Socket::new(domain, kind.nonblocking(), Some(protocol))?;
    socket.attach_filter(&[DROP])?;
    Ok(slot.insert(socket))
}

/// Returns the link and the length of the next packet.
fn receive(socket: &Socket, buffer: &mut [u8]) -> nix::Result<(u32, usize)> {
    let (mut parts, mut control) = ([IoSliceMut::new(buffer)], nix::cmsg_space!(libc::in6_pktinfo));
    let packet = recvmsg::<LinkAddr>(socket.as_raw_fd(), &mut parts, Some(&mut control), MsgFlags::empty())?;
    let link = match packet.cmsgs()?.next() {
        Some(ControlMessageOwned::Ipv6PacketInfo(info)) => Some(info.ipi6_ifindex),
        _ => packet.address.map(|from| from.ifindex() as u32),
    };
    Ok((link.ok_or(Errno::ENODEV)?, packet.bytes))
}

#[expect(unsafe_code, reason = "nix and socket2 have no constructor for link-layer addresses")]
fn destination(link: u32, frame: &Frame) -> LinkAddr {
    let mut address = libc::sockaddr_ll {
        sll_family: libc::AF_PACKET as u16,
        sll_protocol: frame.ethertype.to_be(),
        sll_ifindex: link as i32,
        sll_hatype: 0,
        sll_pkttype: 0,
        sll_halen: 6,
        sll_addr: [0; 8],
    };
    address.sll_addr[..6].copy_from_slice(&frame.to);
    // SAFETY: The pointer refers to an initialised `sockaddr_ll`.
    unsafe { LinkAddr::from_raw((&raw const address).cast(), None) }.expect("the family is AF_PACKET")
}

fn arp_filter(addresses: &[IpAddr]) -> Vec<SockFilter> {
    // Frames of VLANs that this host is not in arrive on the trunk, marked as another host's.
    let checks = vec![
        load(BPF_W, libc::SKF_AD_OFF + libc::SKF_AD_PKTTYPE),
        if_equal(libc::PACKET_OTHERHOST.into()),
        DROP,
    ];
    match_addresses(checks, neighbour::ARP_SENDER_IP, addresses)
}

fn advertisement_filter(addresses: &[IpAddr]) -> Vec<SockFilter> {
    let mut checks = vec![load(BPF_B, 0), unless_equal(neighbour::ADVERTISEMENT.into()), DROP];
    checks.extend([load(BPF_B, libc::SKF_NET_OFF + 7), unless_equal(neighbour::HOP_LIMIT.into()), DROP]);
    match_addresses(checks, neighbour::TARGET + 12, addresses)
}

/// Completes a filter, so that it accepts packets with the last four bytes of one of the addresses at `offset`.
fn match_addresses(mut filter: Vec<SockFilter>, offset: usize, addresses: &[IpAddr]) -> Vec<SockFilter> {
    filter.push(load(BPF_W, offset as i32));
    for ip in addresses.iter().take(limits::FILTERED_ADDRESSES) {
        let suffix = match ip {
            IpAddr::V4(ip) => ip.to_bits(),
            IpAddr::V6(ip) => ip.to_bits() as u32,
        };
        filter.extend([if_equal(suffix), ACCEPT]);
    }
    filter.push(if addresses.len() > limits::FILTERED_ADDRESSES { ACCEPT } else { DROP });
    filter
}
