//! Finds the local user at the other end of a TCP connection.
//!
//! The kernel knows the owner of a client socket while the client keeps it open. A netlink query (`sock_diag(7)`) for
//! that socket takes microseconds, regardless of the number of connections. The fallback is the table in `/proc/net`.
//!
//! Invariant: a user is returned only for the peer of this exact connection. A socket with inode 0 belongs to a client
//! that has exited, and always shows uid 0.

use crate::inbox::canonical;
use crate::limits;
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket};
use nix::unistd::Uid;
use std::cell::Cell;
use std::fs::{self, File};
use std::io::Read;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::os::fd::{AsRawFd, OwnedFd};
use villein_agent::io::Caller;

/// Type of a question for a socket, and of its answer (`SOCK_DIAG_BY_FAMILY`).
const BY_FAMILY: u16 = 20;

/// Protocol of the socket that is asked for (`IPPROTO_TCP`).
const TCP: u8 = 6;

/// States of a connection whose client has sent its last handshake packet and may still read the answer: established,
/// and both states after it has finished writing. Others are those of listeners, of new attempts and of dead ends.
const OPEN: [u8; 3] = [1, 4, 5];

/// User number that stands for every user whom the namespace of this process does not know.
pub const UNMAPPED: u32 = 65_534;

/// Asks the kernel for the users of clients.
#[derive(Debug)]
pub struct Callers {
    /// `None` if the system refuses such a socket.
    kernel: Option<OwnedFd>,
    /// Number of the last question.
    asked: Cell<u32>,
    /// User of this process; `None` if its number may stand for others too.
    own: Option<u32>,
}

/// What the kernel says of a socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Found {
    state: u8,
    uid: u32,
    inode: u32,
}

impl Found {
    fn user(self) -> Option<u32> {
        (OPEN.contains(&self.state) && self.inode != 0).then_some(self.uid)
    }
}

impl Callers {
    /// Opens the socket for the queries.
    #[expect(clippy::new_without_default, reason = "it opens a socket")]
    pub fn new() -> Callers {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let kernel =
            socket(AddressFamily::Netlink, SockType::Datagram, flags, SockProtocol::NetlinkSockDiag).ok();
        let own = Uid::effective().as_raw();
        let own = Some(own).filter(|own| *own != UNMAPPED || knows_all_users());
        Callers { kernel, asked: Cell::default(), own }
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
        match self.ask([from, to]) {
            Some(found) => found.user(),
            // The client has gone or is on another host, unless the kernel does not even know this end.
            None if self.ask([to, from]).is_some() => None,
            None => listed([from, to]),
        }
    }

    fn ask(&self, ends: [SocketAddr; 2]) -> Option<Found> {
        let kernel = self.kernel.as_ref()?.as_raw_fd();
        let number = self.asked.get().wrapping_add(1);
        self.asked.set(number);
        send(kernel, &question(number, ends), MsgFlags::empty()).ok()?;
        let mut answer = [0; limits::SOCKET_ANSWER];
        loop {
            // The kernel has answered before `send` returns.
            let length = recv(kernel, &mut answer, MsgFlags::empty()).ok()?;
            let answer = &answer[..length];
            // An earlier answer may have been left over.
            if answer.get(8..12) == Some(&number.to_ne_bytes()[..]) {
                return parse_reply(answer);
            }
        }
    }
}

/// The question for one socket: `nlmsghdr` and `inet_diag_req_v2` of the kernel.
fn question(number: u32, [own, other]: [SocketAddr; 2]) -> Vec<u8> {
    const LENGTH: u32 = 72;
    let mut words = Vec::with_capacity(LENGTH as usize);
    words.extend_from_slice(&LENGTH.to_ne_bytes());
    words.extend_from_slice(&BY_FAMILY.to_ne_bytes());
    // This is a question (`NLM_F_REQUEST`) from the socket that the kernel sees it on.
    words.extend_from_slice(&1_u16.to_ne_bytes());
    words.extend_from_slice(&number.to_ne_bytes());
    words.extend_from_slice(&[0; 4]);
    let family = if own.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    words.extend_from_slice(&[family as u8, TCP, 0, 0]);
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
    // Any interface, and no cookie (`INET_DIAG_NOCOOKIE`).
    let interface = if let SocketAddr::V6(own) = own { own.scope_id() } else { 0 };
    words.extend_from_slice(&interface.to_ne_bytes());
    words.extend_from_slice(&[0xff; 8]);
    words
}

/// The socket in an answer: `inet_diag_msg` behind `nlmsghdr`. `None` if there is no such socket.
fn parse_reply(answer: &[u8]) -> Option<Found> {
    let number = |at: usize| Some(u32::from_ne_bytes(answer.get(at..at + 4)?.try_into().ok()?));
    let is_found = answer.get(4..6)? == BY_FAMILY.to_ne_bytes();
    is_found.then_some(Found { state: *answer.get(17)?, uid: number(80)?, inode: number(84)? })
}

/// User of the socket with these two addresses, from the kernel's tables, as far as they are read ([`limits::SOCKET_TABLE`]).
pub fn listed(ends: [SocketAddr; 2]) -> Option<u32> {
    ["/proc/net/tcp", "/proc/net/tcp6"].into_iter().find_map(|path| {
        let mut table = String::new();
        File::open(path).ok()?.take(limits::SOCKET_TABLE).read_to_string(&mut table).ok()?;
        row(&table, ends.map(|end| shown(end, path.ends_with('6'))))?.user()
    })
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
            callers.ask([SocketAddr::from(([10, 0, 0, 9], port)), to]).is_some_and(|found| found.state == 10)
        );
        drop(client);
    }
}
