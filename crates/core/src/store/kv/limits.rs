//! The limits of the store. It is for configuration and coordination, so all of it fits in a voter's memory.
//!
//! Those that decide how an entry applies may change only with a new [`LogVersion`](crate::store::LogVersion).

use crate::time::Duration;
use std::ops::RangeInclusive;

/// Bytes of a key. Vault needs about 65 for each level of a secret's path.
pub const KEY: usize = 4 << 10;

/// Bytes of a key in the first version of the log, and of a session's name.
pub const SHORT_KEY: usize = 512;

/// Bytes of a value, and of all keys and values in a transaction.
pub const VALUE: usize = 512 << 10;
pub const TRANSACTION: usize = 768 << 10;

/// Operations in a transaction, as in Consul.
pub const OPERATIONS: usize = 64;

/// Keys in the store, their bytes with their values, and sessions.
pub const KEYS: usize = 100_000;
pub const BYTES: usize = 64 << 20;
pub const SESSIONS: usize = 10_000;

/// A session's TTL and its longest lock delay, as in Consul.
pub const TTL: RangeInclusive<Duration> = Duration::from_secs(10)..=Duration::from_hours(24);
pub const LOCK_DELAY: Duration = Duration::from_mins(1);

/// Keys and prefixes that one host watches, requests that wait there, and the bytes of those. The agent divides less than
/// this among its clients, so that none of them can take the room of another.
pub const WATCHES: usize = 8192;
pub const REQUESTS: usize = 1 << 16;
pub const REQUEST_BYTES: usize = 8 * BYTES;

/// Bytes after which a message ends. With the largest transaction it still fits one message of a call.
pub const MESSAGE: usize = 256 << 10;

/// Bytes of a message that travels in one datagram. It is not fragmented on usual networks.
pub const DATAGRAM: usize = 1200;

/// Datagrams into which an answer may be split: a certificate with its chain and key. Losing one loses all, so a longer answer
/// needs TCP.
pub const PARTS: usize = 16;

/// Time without an outcome after which a request fails. It covers three elections, and ends well before the shortest session.
pub const PATIENCE: Duration = Duration::from_secs(6);
