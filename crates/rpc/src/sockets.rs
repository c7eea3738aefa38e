//! Looks up a TCP socket of this host by its two addresses, so that each end of a connection can identify the other.
//!
//! A netlink query (`sock_diag(7)`) takes microseconds, regardless of the number of connections. The fallback is the table in
//! `/proc/net`. The callers decide what an answer proves.

use rustix::net::{AddressFamily, SocketFlags, SocketType, netlink, socket_with};
use std::cell::Cell;
use std::fs::File;
use std::io::Read;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;

/// Bytes of the kernel's answer about a socket: the part that is read comes first and has 88, the rest may be cut.
pub const ANSWER: usize = 256;

/// Type of a question for a socket, and of its answer (`SOCK_DIAG_BY_FAMILY`).
const BY_FAMILY: u16 = 20;

/// Protocol of the socket that is asked for (`IPPROTO_TCP`).
const TCP: u8 = 6;

/// States of a connection whose client has sent its last handshake packet and may still read the answer: established,
/// and both states after it has finished writing. Others are those of listeners, of new attempts and of dead ends.
const OPEN: [u8; 3] = [1, 4, 5];

/// State of a listener (`TCP_LISTEN`).
const LISTENING: u8 = 10;

/// Asks the kernel for sockets.
#[derive(Debug)]
pub struct Sockets {
    /// `None` if the system refuses such a socket.
    kernel: Option<OwnedFd>,
    /// Number of the last question.
    asked: Cell<u32>,
}

/// What the kernel says of a socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Found {
    state: u8,
    uid: u32,
    inode: u32,
}

impl Found {
    /// The owner of a connected socket. One with inode 0 has been closed, and always shows uid 0.
    pub fn user(self) -> Option<u32> {
        (OPEN.contains(&self.state) && self.inode != 0).then_some(self.uid)
    }

    /// Whether it is the listener on that port, which the kernel names if there is no such connection.
    pub fn is_listener(self) -> bool {
        self.state == LISTENING
    }
}

impl Sockets {
    /// Opens the socket for the queries.
    pub fn open() -> Sockets {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let kernel = socket_with(AddressFamily::NETLINK, SocketType::DGRAM, flags, Some(netlink::SOCK_DIAG));
        Sockets { kernel: kernel.ok(), asked: Cell::default() }
    }

    /// The socket that has the first address and leads to the second one.
    pub fn ask(&self, ends: [SocketAddr; 2]) -> Option<Found> {
        self.ask_on(ends, if let SocketAddr::V6(own) = ends[0] { own.scope_id() } else { 0 })
    }

    /// The same, but it also finds a socket that is bound to the interface with this index.
    pub(super) fn ask_on(&self, ends: [SocketAddr; 2], interface: u32) -> Option<Found> {
        let kernel = self.kernel.as_ref()?;
        let number = self.asked.get().wrapping_add(1);
        self.asked.set(number);
        rustix::io::write(kernel, &question(number, ends, interface)).ok()?;
        let mut answer = [0; ANSWER];
        loop {
            // The kernel has answered before `write` returns.
            let length = rustix::io::read(kernel, &mut answer).ok()?;
            let answer = &answer[..length];
            // An earlier answer may have been left over.
            if answer.get(8..12) == Some(&number.to_ne_bytes()[..]) {
                return parse_reply(answer);
            }
        }
    }
}

/// The socket with these two addresses, from the first `bytes` of each of the kernel's tables.
pub fn listed(ends: [SocketAddr; 2], bytes: u64) -> Option<Found> {
    ["/proc/net/tcp", "/proc/net/tcp6"].into_iter().find_map(|path| {
        let mut table = String::new();
        File::open(path).ok()?.take(bytes).read_to_string(&mut table).ok()?;
        row(&table, ends.map(|end| shown(end, path.ends_with('6'))))
    })
}

/// The question for one socket: `nlmsghdr` and `inet_diag_req_v2` of the kernel.
fn question(number: u32, [own, other]: [SocketAddr; 2], interface: u32) -> Vec<u8> {
    const LENGTH: u32 = 72;
    let mut words = Vec::with_capacity(LENGTH as usize);
    words.extend_from_slice(&LENGTH.to_ne_bytes());
    words.extend_from_slice(&BY_FAMILY.to_ne_bytes());
    // This is a question (`NLM_F_REQUEST`) from the socket that the kernel sees it on.
    words.extend_from_slice(&1_u16.to_ne_bytes());
    words.extend_from_slice(&number.to_ne_bytes());
    words.extend_from_slice(&[0; 4]);
    let family = if own.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    words.extend_from_slice(&[family.as_raw() as u8, TCP, 0, 0]);
    words.extend_from_slice(&[0; 4]);
    for end in [own, other] {
        words.extend_from_slice(&end.port().to_be_bytes());
    }
    for end in [own, other] {
        match end.ip() {
            IpAddr::V4(ip) => words.extend_from_slice(&[&ip.octets()[..], &[0; 12]].concat()),
            IpAddr::V6(ip) => words.extend_from_slice(&ip.octets()),
        }
    }
    words.extend_from_slice(&interface.to_ne_bytes());
    // No cookie (`INET_DIAG_NOCOOKIE`).
    words.extend_from_slice(&[0xff; 8]);
    words
}

/// The socket in an answer: `inet_diag_msg` behind `nlmsghdr`. `None` if there is no such socket.
fn parse_reply(answer: &[u8]) -> Option<Found> {
    let number = |at: usize| Some(u32::from_ne_bytes(answer.get(at..at + 4)?.try_into().ok()?));
    let is_found = answer.get(4..6)? == BY_FAMILY.to_ne_bytes();
    is_found.then_some(Found { state: *answer.get(17)?, uid: number(80)?, inode: number(84)? })
}

/// The row of the socket with these two addresses.
fn row(table: &str, [own, other]: [String; 2]) -> Option<Found> {
    table.lines().find_map(|line| {
        let mut words = line.split_ascii_whitespace().skip(1);
        if words.next()? != own || words.next()? != other {
            return None;
        }
        let state = u8::from_str_radix(words.next()?, 16).ok()?;
        Some(Found { state, uid: words.nth(3)?.parse().ok()?, inode: words.nth(1)?.parse().ok()? })
    })
}

/// An address as these tables show it: words of 32 bits in the byte order of the machine.
fn shown(addr: SocketAddr, in_v6: bool) -> String {
    let octets = match addr.ip() {
        IpAddr::V4(ip) if in_v6 => ip.to_ipv6_mapped().octets().to_vec(),
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let word = |word: &[u8]| format!("{:08X}", u32::from_ne_bytes(std::array::from_fn(|at| word[at])));
    format!("{}:{:04X}", octets.chunks(4).map(word).collect::<String>(), addr.port())
}
