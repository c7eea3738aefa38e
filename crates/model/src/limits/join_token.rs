//! Bounds of join tokens, and of replacing the key in them.

/// Addresses in a token: its host, three voters and one more. One that answers is enough, and people copy the token by hand.
pub const JOIN_TOKEN_ADDRESSES: usize = 5;

/// Bytes of a token file. The longest token has fewer than 600; the rest is for UTF-16 and for later kinds of tokens.
pub(crate) const JOIN_TOKEN_BYTES: usize = 16 << 10;

/// Hosts that one key replacement may name. A sealed host compares the sender of each datagram with all of them.
pub const EXPELLED_HOSTS: usize = 64;
