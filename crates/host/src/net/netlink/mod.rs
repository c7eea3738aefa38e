//! Queries and changes the kernel's links, addresses and routes, and receives its notifications (`rtnetlink(7)`).
//!
//! The kernel handles a request inside `send`, and continues a dump inside `recv`, so nothing here waits for a reply.
//! Invariant: a query returns a consistent list or an error.

pub(crate) mod codec;
#[cfg(any(test, feature = "conformance"))]
pub mod fuzz;
pub(crate) mod records;

use self::codec::{Message, Request, find, messages, text, u32_at};
use self::records::{AddressRecord, LinkRecord, parse_route};
use crate::limits;
use crate::net::bpf;
use nix::errno::Errno;
use nix::libc;
use nix::sys::socket::{
    AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, recv, send, socket,
};
use socket2::SockRef;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::{fmt, io};
use villein_model::floating::KernelRoute;

const NLMSGERR_ATTR_MSG: u16 = 1;

/// A socket for requests.
#[derive(Debug)]
pub(crate) struct Netlink {
    socket: OwnedFd,
    sequence: u32,
    buffer: Vec<u8>,
}

impl Netlink {
    pub(crate) fn open() -> nix::Result<Netlink> {
        let socket = open(0)?;
        // A kernel without these options explains no errors and filters no dumps.
        for option in [libc::NETLINK_EXT_ACK, libc::NETLINK_GET_STRICT_CHK] {
            let on = 1_i32;
            #[expect(unsafe_code, reason = "nix and socket2 lack the options of netlink")]
            // SAFETY: The pointer refers to 4 bytes that outlive the call.
            unsafe {
                libc::setsockopt(socket.as_raw_fd(), libc::SOL_NETLINK, option, (&raw const on).cast(), 4);
            }
        }
        Ok(Netlink { socket, sequence: 0, buffer: vec![0; limits::NETLINK_DATAGRAM] })
    }

    /// Makes a change.
    pub(crate) fn execute(&mut self, request: &Request) -> Result<(), Error> {
        self.exchange(request, |_| ()).map(drop)
    }

    /// Returns the records of the reply that `parse` accepts.
    pub(crate) fn query<T>(
        &mut self,
        request: &Request,
        parse: impl Fn(&[u8]) -> Option<T>,
    ) -> Result<Vec<T>, Error> {
        for _ in 0..limits::NETLINK_DUMP_ATTEMPTS {
            let mut records = Vec::new();
            if self.exchange(request, |body| records.extend(parse(body)))? {
                return Ok(records);
            }
        }
        Err(Error::new(Errno::EBUSY, "the network configuration keeps changing"))
    }

    pub(crate) fn addresses(&mut self) -> Result<Vec<AddressRecord>, Error> {
        self.query(&Request::new(libc::RTM_GETADDR, libc::NLM_F_DUMP, &[0; 8]), AddressRecord::parse)
    }

    pub(crate) fn links(&mut self) -> Result<Vec<LinkRecord>, Error> {
        self.query(&link_query(libc::NLM_F_DUMP, 0), LinkRecord::parse)
    }

    pub(crate) fn link(&mut self, index: u32) -> Result<LinkRecord, Error> {
        Ok(self.query(&link_query(0, index), LinkRecord::parse)?.pop().ok_or(Errno::ENODEV)?)
    }

    /// Lists the wanted routes of a table. A `protocol` other than 0 only saves work, since kernels before 4.20 list all.
    pub(crate) fn routes(
        &mut self,
        family: u8,
        table: u32,
        protocol: u8,
        is_wanted: impl Fn(&KernelRoute) -> bool,
    ) -> Result<Vec<KernelRoute>, Error> {
        let header = [[family, 0, 0, 0], [0, protocol, 0, 0], [0; 4]];
        let request = Request::new(libc::RTM_GETROUTE, libc::NLM_F_DUMP, header.as_flattened())
            .with(libc::RTA_TABLE, table.to_ne_bytes());
        let is_in_table =
            |route: &KernelRoute| codec::family(route.key.to.ip) == family && route.key.table == table;
        let found = self.query(&request, |body| parse_route(body).filter(is_in_table).filter(&is_wanted));
        // A table does not exist before its first route.
        tolerate(found, &[Errno::ENOENT])
    }

    /// Returns whether the reply is consistent. A concurrent change can make a dump skip records.
    fn exchange(&mut self, request: &Request, mut visit: impl FnMut(&[u8])) -> Result<bool, Error> {
        self.sequence = self.sequence.wrapping_add(1);
        send(self.socket.as_raw_fd(), &request.encode(self.sequence), MsgFlags::empty())?;
        let mut is_consistent = true;
        loop {
            let datagram = receive(&self.socket, &mut self.buffer)?;
            for message in messages(datagram).filter(|message| message.sequence == self.sequence) {
                is_consistent &= i32::from(message.flags) & libc::NLM_F_DUMP_INTR == 0;
                if matches!(message.kind.into(), libc::NLMSG_ERROR | libc::NLMSG_DONE) {
                    return Error::parse(message).map_or(Ok(is_consistent), Err);
                }
                visit(message.body);
            }
        }
    }
}

/// A socket for notifications.
#[derive(Debug)]
pub(crate) struct Subscription {
    socket: OwnedFd,
    buffer: Vec<u8>,
}

impl Subscription {
    /// `groups` is a set of `RTMGRP_*` bits.
    pub(crate) fn open(groups: i32) -> nix::Result<Subscription> {
        Ok(Subscription { socket: open(groups as u32)?, buffer: vec![0; limits::ADDRESS_NEWS] })
    }

    /// Has the kernel drop notifications of deprecated addresses that expire, so that renewals cause no wake-up.
    pub(crate) fn ignore_renewals(&self) -> io::Result<()> {
        // The offsets are those of `nlmsg_type` and `ifa_flags`.
        SockRef::from(self).attach_filter(&[
            bpf::load(libc::BPF_H, 4),
            bpf::unless_equal(libc::RTM_NEWADDR.to_be().into()),
            bpf::ACCEPT,
            bpf::load(libc::BPF_B, 18),
            bpf::mask(libc::IFA_F_DEPRECATED | libc::IFA_F_PERMANENT),
            bpf::if_equal(libc::IFA_F_DEPRECATED),
            bpf::DROP,
            bpf::ACCEPT,
        ])
    }

    /// Reads a batch of pending notifications. Returns whether any is relevant or was lost.
    pub(crate) fn any(&mut self, is_relevant: impl Fn(Message<'_>) -> bool) -> bool {
        let mut is_found = false;
        for _ in 0..limits::NETLINK_BATCH {
            match receive(&self.socket, &mut self.buffer) {
                Ok(datagram) => is_found = is_found || messages(datagram).any(&is_relevant),
                Err(Errno::EAGAIN) => break,
                Err(_) => is_found = true,
            }
        }
        is_found
    }
}

impl AsFd for Subscription {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

/// The failure of a request.
#[derive(Debug)]
pub(crate) struct Error {
    pub(crate) errno: Errno,
    explanation: Option<String>,
}

impl Error {
    pub(crate) fn new(errno: Errno, explanation: &str) -> Error {
        Error { errno, explanation: Some(explanation.to_owned()) }
    }

    /// Decodes the last message of a reply; `None` means success.
    fn parse(Message { kind, body, .. }: Message<'_>) -> Option<Error> {
        let code = u32_at(body, 0).map(u32::cast_signed).filter(|code| *code < 0)?;
        let explanation = || {
            // An acknowledgement quotes the request before its own attributes.
            let quoted = if i32::from(kind) == libc::NLMSG_ERROR { u32_at(body, 4)? as usize } else { 0 };
            find(body.get(4..)?.get(quoted..)?, NLMSGERR_ATTR_MSG).map(text)
        };
        Some(Error { errno: Errno::from_raw(code.saturating_neg()), explanation: explanation() })
    }
}

impl From<Errno> for Error {
    fn from(errno: Errno) -> Error {
        Error { errno, explanation: None }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.explanation.as_deref().unwrap_or(self.errno.desc()))
    }
}

pub(crate) fn tolerate<T: Default>(result: Result<T, Error>, harmless: &[Errno]) -> Result<T, Error> {
    result.or_else(|error| if harmless.contains(&error.errno) { Ok(T::default()) } else { Err(error) })
}

/// A request that begins with `ifinfomsg`.
pub(crate) fn link_request(kind: u16, flags: i32, index: u32) -> Request {
    Request::new(kind, flags, [0, index, 0, 0].map(u32::to_ne_bytes).as_flattened())
}

fn link_query(flags: i32, index: u32) -> Request {
    link_request(libc::RTM_GETLINK, flags, index)
        .with(libc::IFLA_EXT_MASK, libc::RTEXT_FILTER_SKIP_STATS.to_ne_bytes())
}

fn open(groups: u32) -> nix::Result<OwnedFd> {
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let socket = socket(AddressFamily::Netlink, SockType::Raw, flags, SockProtocol::NetlinkRoute)?;
    bind(socket.as_raw_fd(), &NetlinkAddr::new(0, groups))?;
    Ok(socket)
}

fn receive<'a>(socket: &OwnedFd, buffer: &'a mut [u8]) -> nix::Result<&'a [u8]> {
    let length = recv(socket.as_raw_fd(), buffer, MsgFlags::MSG_TRUNC)?;
    buffer.get(..length).ok_or(Errno::EMSGSIZE)
}
