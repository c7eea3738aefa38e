//! Lists the sockets that listen on given ports.
//!
//! A netlink dump (`sock_diag(7)`) visits only listeners, and the kernel filters them by port. The fallback is the tables in
//! `/proc/net`, which cost milliseconds and do not show `IPV6_V6ONLY`. Invariant: the list has only the given ports.

use crate::limits;
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket};
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsRawFd, OwnedFd};

/// Message types: `NLMSG_DONE` and `SOCK_DIAG_BY_FAMILY`.
const DONE: u16 = 3;
const BY_FAMILY: u16 = 20;

/// The attribute `INET_DIAG_SKV6ONLY`.
const V6_ONLY: u16 = 11;

/// Sizes of `nlmsghdr` and `inet_diag_msg`.
const HEADER: usize = 16;
const SOCKET: usize = 72;

/// One of the kernel's tables of sockets.
struct Table {
    name: &'static str,
    family: AddressFamily,
    protocol: u8,
    /// State of the sockets that wait for clients: `TCP_LISTEN`, or `TCP_CLOSE` for unconnected UDP.
    state: u8,
}

const TABLES: [Table; 4] = [
    Table { name: "tcp", family: AddressFamily::Inet, protocol: 6, state: 10 },
    Table { name: "tcp6", family: AddressFamily::Inet6, protocol: 6, state: 10 },
    Table { name: "udp", family: AddressFamily::Inet, protocol: 17, state: 7 },
    Table { name: "udp6", family: AddressFamily::Inet6, protocol: 17, state: 7 },
];

/// The addresses on which TCP and UDP sockets listen on these ports. A socket on `[::]` that also accepts IPv4 counts as
/// one on `0.0.0.0` too.
pub(crate) fn on_ports(ports: &[u16]) -> io::Result<BTreeSet<SocketAddr>> {
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let open =
        || socket(AddressFamily::Netlink, SockType::Datagram, flags, SockProtocol::NetlinkSockDiag).ok();
    let (mut all, mut kernel, mut buffer) = (BTreeSet::new(), None, vec![0; limits::SOCKET_DUMP]);
    for table in &TABLES {
        let mut add = |addr: SocketAddr, is_v6_only: bool| {
            if ports.contains(&addr.port()) && all.len() < limits::LISTENERS {
                all.insert(addr);
                if addr.ip() == Ipv6Addr::UNSPECIFIED && !is_v6_only {
                    all.insert((Ipv4Addr::UNSPECIFIED, addr.port()).into());
                }
            }
        };
        // A socket serves the next table too, unless a failed dump may have left messages in it.
        kernel =
            kernel.or_else(open).filter(|kernel| dump(kernel, &mut buffer, table, ports, &mut add).is_some());
        // The kernel may lack the module for one protocol, and a sandbox may forbid netlink.
        if kernel.is_none() {
            read_proc(table, &mut add)?;
        }
    }
    Ok(all)
}

fn dump(
    kernel: &OwnedFd,
    buffer: &mut [u8],
    table: &Table,
    ports: &[u16],
    add: &mut impl FnMut(SocketAddr, bool),
) -> Option<()> {
    let request = request(table, *ports.iter().min()?, *ports.iter().max()?);
    send(kernel.as_raw_fd(), &request, MsgFlags::empty()).ok()?;
    loop {
        // The kernel fills the next datagram before `send` or `recv` returns.
        let length = recv(kernel.as_raw_fd(), buffer, MsgFlags::empty()).ok()?;
        let mut rest = &buffer[..length];
        while !rest.is_empty() {
            let length = u32::from_ne_bytes(field(rest, 0)?) as usize;
            let body = rest.get(HEADER..length)?;
            match u16::from_ne_bytes(field(rest, 4)?) {
                BY_FAMILY => add(address(body)?, is_v6_only(body.get(SOCKET..)?).unwrap_or(false)),
                DONE => return (i32::from_ne_bytes(field(body, 0)?) == 0).then_some(()),
                _ => return None,
            }
            rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        }
    }
}

/// `nlmsghdr`, `inet_diag_req_v2`, and a filter for the ports from `first` to `last`.
fn request(table: &Table, first: u16, last: u16) -> Vec<u8> {
    // An instruction has a code, and the distances to the next one if it holds and if not. A jump past the end rejects.
    let instruction = |code: u8, yes: u8, no: u16| [[code, yes], no.to_ne_bytes()].concat();
    let (at_least, at_most) = (2, 3);
    let filter = [
        instruction(at_least, 8, 20),
        instruction(0, 0, first),
        instruction(at_most, 8, 12),
        instruction(0, 0, last),
    ];
    let (length, request_and_dump, bytecode) = (92_u32, 0x301_u16, 1_u16);
    let parts: [&[u8]; 10] = [
        &length.to_ne_bytes(),
        &BY_FAMILY.to_ne_bytes(),
        &request_and_dump.to_ne_bytes(),
        &[0; 8],
        &[table.family as u8, table.protocol, 0, 0],
        &(1_u32 << table.state).to_ne_bytes(),
        &[0; 48],
        &20_u16.to_ne_bytes(),
        &bytecode.to_ne_bytes(),
        &filter.concat(),
    ];
    parts.concat()
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..at + N)?.try_into().ok()
}

/// The local address in an `inet_diag_msg`.
fn address(socket: &[u8]) -> Option<SocketAddr> {
    let ip = if *socket.first()? == AddressFamily::Inet as u8 {
        IpAddr::from(field::<4>(socket, 8)?)
    } else {
        IpAddr::from(field::<16>(socket, 8)?)
    };
    Some(SocketAddr::new(ip.to_canonical(), u16::from_be_bytes(field(socket, 4)?)))
}

fn is_v6_only(mut attributes: &[u8]) -> Option<bool> {
    while u16::from_ne_bytes(field(attributes, 2)?) != V6_ONLY {
        let length = usize::from(u16::from_ne_bytes(field(attributes, 0)?));
        attributes = attributes.get(length.max(4).next_multiple_of(4)..)?;
    }
    Some(*attributes.get(4)? != 0)
}

fn read_proc(table: &Table, add: &mut impl FnMut(SocketAddr, bool)) -> io::Result<()> {
    // A service manager may hide all of /proc but the directories of processes.
    let file = match File::open(format!("/proc/self/net/{}", table.name)) {
        Err(error) if error.kind() == ErrorKind::NotFound && table.family == AddressFamily::Inet6 => {
            return Ok(());
        }
        file => file?,
    };
    for line in BufReader::new(file).lines().skip(1) {
        let line = line?;
        let Some((ip, port, state)) = row(&line) else { continue };
        if u8::from_str_radix(state, 16) == Ok(table.state) {
            add(SocketAddr::new(ip, port), false);
        } else if table.name.starts_with("tcp") {
            // Listeners come first, and a busy host has a million connections.
            break;
        }
    }
    Ok(())
}

/// Reads local address, port and state. An address is written as words of 32 bits, each in the order of this machine.
fn row(line: &str) -> Option<(IpAddr, u16, &str)> {
    let mut fields = line.split_ascii_whitespace();
    let ((ip, port), state) = (fields.nth(1)?.split_once(':')?, fields.nth(1)?);
    let word =
        |digits: &[u8]| Some(u32::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()?.to_ne_bytes());
    let bytes = ip.as_bytes().chunks(8).map(word).collect::<Option<Vec<_>>>()?.concat();
    let ip = <[u8; 4]>::try_from(&bytes[..])
        .map(IpAddr::from)
        .or_else(|_| <[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from));
    Some((ip.ok()?.to_canonical(), u16::from_str_radix(port, 16).ok()?, state))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::testing::has_ipv6;
    use nix::sys::socket::{Backlog, SockaddrIn6, bind, listen, setsockopt, sockopt};
    use std::net::{SocketAddrV6, TcpListener, UdpSocket};

    fn wildcard(is_v6_only: bool) -> TcpListener {
        let socket =
            socket(AddressFamily::Inet6, SockType::Stream, SockFlag::SOCK_CLOEXEC, None).expect("IPv6 is on");
        setsockopt(&socket, sockopt::Ipv6V6Only, &is_v6_only).expect("it is not bound yet");
        let any = SockaddrIn6::from(SocketAddrV6::new(Ipv6Addr::UNSPECIFIED, 0, 0, 0));
        bind(socket.as_raw_fd(), &any)
            .and_then(|()| listen(&socket, Backlog::MAXCONN))
            .expect("a port is free");
        socket.into()
    }

    #[test]
    fn ipv6_wildcard_covers_ipv4_unless_v6only() {
        if !has_ipv6() {
            return;
        }
        for is_v6_only in [false, true] {
            let listener = wildcard(is_v6_only);
            let addr = listener.local_addr().expect("it is bound");
            let all = on_ports(&[addr.port()]).expect("the kernel answers");
            assert!(all.contains(&addr) && all.iter().all(|other| other.port() == addr.port()), "{all:?}");
            assert_eq!(all.contains(&(Ipv4Addr::UNSPECIFIED, addr.port()).into()), !is_v6_only);
        }
    }

    #[test]
    fn netlink_and_fallback_find_all_ports() {
        let tcp = TcpListener::bind("127.61.0.5:0").expect("a port is free");
        let udp =
            UdpSocket::bind(if has_ipv6() { "[::1]:0" } else { "127.61.0.5:0" }).expect("a port is free");
        let addrs = [tcp.local_addr(), udp.local_addr()].map(|addr| addr.expect("it is bound"));
        let mut listed = BTreeSet::new();
        for table in &TABLES {
            read_proc(table, &mut |addr, _| listed.extend([addr])).expect("there is /proc");
        }
        for all in [on_ports(&addrs.map(|addr| addr.port())).expect("the kernel answers"), listed] {
            assert!(addrs.iter().all(|addr| all.contains(addr)), "{all:?}");
        }
    }
}
