//! Messages between nodes, and their encoding.
//!
//! [`message`] holds the messages, independent of any encoding. Each dialect is a module that encodes and decodes them.
//! No rule of the protocol is here: a decoder returns what a peer said, and does not decide what follows from it.

pub mod fuzz;
pub mod message;
pub mod native;
pub mod serf;

use crate::coordinate::Coordinate;
use std::net::SocketAddr;

/// Encoding of the messages to a node. Every node understands Serf's dialect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Dialect {
    /// Serf's dialect; see [`serf`].
    #[default]
    Serf,
    /// The dialect that only nodes of this implementation understand; see [`native`].
    Native,
}

/// Address of a node, and the dialect in which it is spoken to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Peer {
    pub(crate) addr: SocketAddr,
    pub(crate) dialect: Dialect,
}

/// Whether a datagram's message is for the Serf layer, in either dialect.
pub(crate) fn is_for_serf(message: &[u8]) -> bool {
    serf::is_user(message) || native::is_for_serf(message)
}

/// Appends a coordinate as the payload of an ack.
pub(crate) fn encode_coordinate(coordinate: &Coordinate, dialect: Dialect, out: &mut Vec<u8>) {
    match dialect {
        Dialect::Serf => serf::encode_coordinate(coordinate, out),
        Dialect::Native => native::encode_coordinate(coordinate, out),
    }
}

/// Decodes the coordinate in the payload of an ack, in either dialect. It may hold numbers that are not finite.
pub(crate) fn decode_coordinate(bytes: &[u8]) -> Result<Coordinate, serf::DecodeError> {
    native::decode_coordinate(bytes).map_or_else(|| serf::decode_coordinate(bytes), Ok)
}
