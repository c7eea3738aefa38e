//! Bounds for the order and the size of DNS answers.

use villein_core::time::Duration;

/// A host is about as near as the nearest one if its round trip is at most twice as long, plus this. It covers the zones
/// of a cloud region and the error of estimates within a site, and is less than the way to another region.
pub const DNS_NEAR: Duration = Duration::from_millis(5);

/// Bytes of an answer to a client on this host that offers as much: the most that a UDP datagram holds over IPv4.
pub const DNS_LOCAL_DATAGRAM: u16 = 65_507;

/// Changed members that are indexed between two inputs, which takes a few milliseconds.
pub const DNS_CHANGES_SLICE: usize = 64;

/// Members whose distances are updated at once. An answer may wait for that.
pub const DNS_DISTANCES_SLICE: usize = 512;
