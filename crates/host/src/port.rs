//! Listening sockets for streams, by their protocol, and the names of connections that they accept.

use villein_model::io::{Conn, StreamId};

/// Protocol of a listening TCP socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Port {
    /// Connections between nodes.
    Gossip,
    /// Connections with clients.
    Rpc,
    /// Connections of resolvers, which ask for the names of members.
    Dns,
    /// Connections of HTTP clients.
    Http,
}

impl Port {
    /// Identifier of the `number`th connection accepted on this port.
    pub const fn accepted(self, number: u64) -> Conn {
        match self {
            Port::Gossip => Conn::Gossip(StreamId::accepted(number)),
            Port::Rpc => Conn::Rpc(number),
            Port::Dns => Conn::Dns(number),
            Port::Http => Conn::Http(number),
        }
    }
}
