//! Serf's dialect, which its agents have used since release 0.8 (gossip.md 2–7, 13.2, 13.3).
//!
//! This module decides how messages are encoded and decoded, and nothing else. There are two generations of the
//! encoding. Nodes write the old one, which both generations read, and they read both. The quirks:
//!
//! - The raw family of old `MessagePack`: no `str8`, no `bin`, keys in byte order (2.1, [`msgpack`]).
//! - Integers that are declared signed are written in unsigned formats; both families are read (2.1).
//! - An empty string is written as `a0`, an empty byte string as nil (2.1, [`messages`], [`serf_messages`]).
//! - Structs are maps. Structs as arrays, which no agent writes, are refused (2.2).
//! - LZW has no early change, and the end code is required (7, [`lzw`]).
//! - A CRC is allowed only as the outermost layer; zero-length parts and empty results are refused (4.2, 4.7,
//!   [`packet`]).
//! - A response on a stream has no label header, but still authenticates the label (5.2, [`stream`]).
//! - A query with an empty filter element is refused as a whole (13.10, [`serf_messages`]).
//!
//! Invariant: no input from a peer makes a decoder panic. The memory that a decoder allocates is bounded by the number
//! of received bytes and by [`limits`](crate::limits).

mod lzw;
mod messages;
mod msgpack;
mod packet;
mod payloads;
mod refusal;
mod serf_messages;
mod stream;

pub(super) use messages::is_user;
pub use messages::{
    decode, decode_stream, encode, encode_push_pull, encode_stream_ack, encode_stream_err, encode_stream_ping,
};
pub use msgpack::{DecodeError, Fault};
pub use packet::{Batch, Codec, Parts, Settings};
pub use payloads::{
    check_filter, decode_conflict, decode_coordinate, decode_filter, decode_key_request, decode_key_response,
    decode_meta, encode_conflict, encode_coordinate, encode_filter, encode_key_request, encode_key_response,
    encode_meta,
};
pub use refusal::{Refusal, StreamRefusal};
pub(crate) use serf_messages::decode_with_rest;
pub use serf_messages::{decode_serf, encode_serf};
pub use stream::{Side, StreamReader};

#[cfg(test)]
mod tests;
