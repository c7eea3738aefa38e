//! Reasons for the failure of an exchange over a stream.

use std::fmt;

/// Error of a stream exchange. Its `Display` text is written for people.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExchangeError {
    /// The connection could not be made. Holds the operating system's error text.
    Connect(String),
    /// The connection broke. Holds the operating system's error text.
    Broken(String),
    /// The peer closed the connection without an answer.
    Closed,
    /// The peer closed the connection in the middle of an answer or a request.
    CutOff,
    /// The connection was not made within the TCP timeout.
    ConnectTimedOut,
    /// A connection was made, but no complete answer came within the TCP timeout.
    TimedOut,
    /// The peer could not read this node's request. Holds the peer's reason.
    Remote(String),
    /// The answer could not be decoded. Holds the reason.
    Malformed(String),
    /// The protocol versions of the peer and the cluster are not compatible (gossip.md 3.6).
    Versions {
        /// Name of the offending node.
        node: String,
        /// The version, and the range that the cluster allows.
        why: String,
    },
    /// The largest allowed number of exchanges is already under way.
    TooMany,
    /// The streams together already hold the largest allowed number of bytes.
    NoRoom,
    /// A node of another cluster has the address. Holds its name.
    Stranger(String),
}

/// End of the operating system's error text for a connection to a port at which nothing listens.
const REFUSED: &str = "connection refused";

/// End of that text if the listener was closed while the connection was made.
const RESET: &str = "connection reset by peer";

/// End of that text if this host itself has no way to the address.
const NO_WAY: &str = "network is unreachable";

/// Part of that text if this process or its host has no descriptor left.
const NO_DESCRIPTOR: &str = "too many open files";

impl ExchangeError {
    /// Whether the other host has answered that nothing listens at the address.
    pub fn is_refusal(&self) -> bool {
        matches!(self, ExchangeError::Connect(why) if why.ends_with(REFUSED))
    }

    /// Whether the other host has ended the connection, as it does when its agent ends.
    pub(crate) fn is_broken_off(&self) -> bool {
        match self {
            ExchangeError::Connect(why) => why.ends_with(RESET),
            other => {
                matches!(other, ExchangeError::Closed | ExchangeError::CutOff | ExchangeError::Broken(_))
            }
        }
    }

    /// Whether nothing at all has come from the other host.
    pub(crate) fn is_silence(&self) -> bool {
        let is_unconnected = matches!(self, ExchangeError::Connect(_) | ExchangeError::ConnectTimedOut);
        is_unconnected && !self.is_refusal() && !self.is_broken_off() && !self.is_own_fault()
    }

    /// Whether no agent can be reached at the address, provided that this host's network works: there is no route, no
    /// host, or a process that hangs.
    pub(crate) fn is_unreachable(&self) -> bool {
        match self {
            ExchangeError::Connect(why) => {
                !(self.is_refusal() || self.is_broken_off() || why.contains(NO_DESCRIPTOR))
            }
            other => matches!(other, ExchangeError::ConnectTimedOut | ExchangeError::TimedOut),
        }
    }

    /// Whether the reason lies in this host, so that the failure says nothing about the other one.
    pub fn is_own_fault(&self) -> bool {
        match self {
            ExchangeError::Connect(why) => why.ends_with(NO_WAY),
            ExchangeError::TooMany | ExchangeError::NoRoom => true,
            _ => false,
        }
    }
}

impl fmt::Display for ExchangeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connect(why) | Self::Broken(why) | Self::Malformed(why) => f.write_str(why),
            Self::Closed => {
                f.write_str("the peer closed the connection without an answer (check that its label and encryption key match)")
            }
            Self::CutOff => f.write_str("the peer closed the connection before its message was complete"),
            Self::ConnectTimedOut | Self::TimedOut => f.write_str("i/o timeout"),
            Self::Remote(why) => write!(f, "remote error: {why}"),
            Self::Versions { node, why } => write!(f, "Node '{node}' {why}"),
            Self::Stranger(name) => write!(f, "the address belongs to {name}, which is not a member of this cluster"),
            Self::TooMany => f.write_str("too many open connections"),
            Self::NoRoom => f.write_str("open connections have reached the buffer limit"),
        }
    }
}

impl std::error::Error for ExchangeError {}
