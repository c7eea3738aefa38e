//! Health probes that need no child process.

use serde::Serialize;
use villein_core::time::Duration;

/// Number of the first bytes of an answer that a probe reports, at most.
pub const PROBE_ANSWER: usize = 256;

/// A health probe. It ends like a child: with status 0 and its result as the output, or with 1 and the operating
/// system's error text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Probe {
    /// Connect over TCP. If there is a request, send it, read the whole response, and report its final status line.
    /// A driver that reports the first line at once works too, but misjudges interim and incomplete responses.
    Connect {
        /// Name or address.
        host: String,
        /// Port.
        port: u16,
        /// Bytes to send; may be empty.
        request: String,
        /// Time for all of it.
        longest: Duration,
    },
    /// Report the addresses of this host at which something listens at a port, a line each.
    Listeners {
        /// Port of TCP or UDP.
        port: u16,
    },
}
