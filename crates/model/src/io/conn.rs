//! Connections of an agent: what happens on them, and what is done with them.

use super::raw;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use villein_core::io::StreamId;

/// A TCP connection of the agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Conn {
    /// A connection accepted on the gossip port, or dialled to another node's.
    Gossip(StreamId),
    /// A connection accepted on the RPC port; the driver numbers it and never reuses a number.
    Rpc(u64),
    /// A connection accepted on the DNS port, numbered in the same way.
    Dns(u64),
    /// A connection of an HTTP client, numbered in the same way. A client on a Unix socket has the address `0.0.0.0:0`.
    Http(u64),
}

/// Event of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum ConnEvent<'a> {
    /// The driver accepted the connection. This is the first event of an accepted connection.
    Accepted {
        /// The peer.
        from: SocketAddr,
    },
    /// The dialled connection is established.
    Connected,
    /// Bytes arrived, in order.
    Data(#[serde(serialize_with = "raw")] &'a [u8]),
    /// The peer has finished writing (FIN); writing is still possible.
    End,
    /// Everything written before a [`Drain`](ConnOp::Drain) has been handed to the operating system.
    Drained,
    /// The connection could not be made, or broke. Holds the operating system's error text in lower case. This is the
    /// last event.
    Failed(&'a str),
    /// The driver accepted the connection of an RPC client. This is the first event of such a connection.
    Client {
        /// Address of the client; `0.0.0.0:0` on a Unix socket.
        from: SocketAddr,
        /// User of the client.
        caller: Caller,
    },
    /// The user of the client was looked up. Comes once per [`Identify`](ConnOp::Identify), but not while a database hangs.
    Identified {
        /// Name of the user; empty if this host knows none.
        name: &'a str,
        /// Whether the user belongs to the group `villein`.
        in_group: bool,
    },
}

/// User at the other end of a connection, as far as the kernel of this host knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Caller {
    /// No user of this host: the client is on another one, or has gone already.
    Unknown,
    /// root, or the user of the agent; or the client is on a Unix socket, whose file has let it in.
    Owner,
    /// Another user, by number.
    User(u32),
}

/// Operation on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub enum ConnOp<'a> {
    /// Open the connection (gossip only).
    Connect {
        /// Address to connect to.
        to: SocketAddr,
    },
    /// Send these bytes after all earlier ones.
    Write(#[serde(serialize_with = "raw")] &'a [u8]),
    /// Report [`Drained`](ConnEvent::Drained) once everything written before has been handed to the operating system
    /// (RPC and DNS only).
    Drain,
    /// Stop reading until [`Resume`](ConnOp::Resume). At most one more piece of data arrives, and the end of the stream
    /// is reported only after the resume.
    Pause,
    /// Read again.
    Resume,
    /// Send what was written, then close the connection. No more events come for it.
    Close,
    /// Close the connection at once. No more events come for it.
    Abort,
    /// Look up the user of the client, and report who that is (RPC only).
    Identify {
        /// Number of the user.
        user: u32,
    },
}

/// Whether this is the address that every client on a Unix socket has. No packet comes from such an address.
pub fn is_on_socket(peer: SocketAddr) -> bool {
    peer.ip().is_unspecified() && peer != CATALOG_PEER
}

/// The address of a client on `catalog_socket`. It has none of the rights that the other Unix sockets give.
pub const CATALOG_PEER: SocketAddr =
    SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::UNSPECIFIED), 1);
