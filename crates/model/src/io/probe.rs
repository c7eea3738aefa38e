//! Health probes that need no child process.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use villein_core::time::Duration;

/// Number of the first bytes of an answer that a probe reports, at most.
pub const PROBE_ANSWER: usize = 256;

/// Number of the first bytes of a body that a probe reports, at most.
pub(crate) const PROBE_BODY: usize = 4096;

/// A health probe. It ends like a child: with status 0 and its result as the output, or with
/// [`ProbeFailed`](super::ChildStatus::ProbeFailed) and the message of its error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Probe {
    /// Connect over TCP. If there is a request, send it, read the whole response, and report its final status line.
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
}

/// Does what [`Probe::Connect`] does, with more options. After the status line, it reports the header `Location` on a line of
/// its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct UrlProbe {
    /// Names or addresses. The first that accepts a connection counts.
    pub hosts: Vec<String>,
    /// Port.
    pub port: u16,
    /// For TLS, the name or address that the certificate must have.
    pub tls_name: Option<String>,
    /// Whether any certificate will do.
    pub tls_skip_verify: bool,
    /// Bytes to send; may be empty.
    pub request: String,
    /// Whether to skip the addresses for which [`is_link_local`] holds.
    pub avoids_link_local: bool,
    /// Time for all of it.
    pub longest: Duration,
    /// Whether to send nothing, and to report the first bytes that the server sends within a moment, if any.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub reads_greeting: bool,
    /// Text that the body of the response must contain; may be empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub expected_text: String,
    /// If set, it makes this call instead of sending `request`, and reports the serving status by its name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grpc: Option<GrpcCall>,
    /// Whether the beginning of the body follows the status line, in place of `Location`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub reports_body: bool,
}

/// A call of `grpc.health.v1.Health/Check`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct GrpcCall {
    /// Host and port that it asks the server for.
    pub authority: String,
    /// The service whose health it asks about; empty for the whole server.
    pub service: String,
}

impl GrpcCall {
    /// The only status with which a check passes.
    pub const SERVING: &str = "SERVING";
}

/// Why a probe or a check has failed. Code decides by the kind, and only shows the message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeError {
    /// What has gone wrong.
    pub kind: ProbeErrorKind,
    /// One line for people.
    pub message: String,
}

impl ProbeError {
    /// An error of this kind.
    pub fn new(kind: ProbeErrorKind, message: impl Into<String>) -> ProbeError {
        ProbeError { kind, message: message.into() }
    }

    /// An error of the kind [`Other`](ProbeErrorKind::Other).
    pub fn other(message: impl Into<String>) -> ProbeError {
        ProbeError::new(ProbeErrorKind::Other, message)
    }
}

impl fmt::Display for ProbeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for ProbeError {}

/// The kinds of [`ProbeError`]. Recordings identify them by their names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProbeErrorKind {
    /// The name could not be resolved.
    Lookup,
    /// The connection was refused.
    Refused,
    /// There is no route to the host or its network.
    Unreachable,
    /// The server has not answered in time.
    TimedOut,
    /// The handshake has failed, or the server has sent an alert.
    Tls,
    /// The check does not accept this HTTP status.
    Status(u16),
    /// The response redirects elsewhere.
    Redirect {
        /// Where it leads, without credentials and query.
        target: String,
    },
    /// The body lacks the expected text.
    MissingText {
        /// The HTTP status, which the check may not accept either.
        status: u16,
        /// Whether the body has a `Content-Encoding`.
        is_compressed: bool,
    },
    /// Anything else, including each failure of a command.
    Other,
}

/// Whether an address means something else on each host, as a cloud's metadata service does.
pub fn is_link_local(ip: IpAddr) -> bool {
    /// Amazon serves its metadata here too, outside the link-local range.
    const METADATA: Ipv6Addr = Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254);
    match ip.to_canonical() {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local() || ip == METADATA,
    }
}

/// The names and addresses by which applications may refer to this host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Aliases {
    /// Its host name, with and without its domain.
    pub names: Vec<String>,
    /// The addresses of its interfaces.
    pub addresses: Vec<IpAddr>,
}

impl Aliases {
    pub fn has_name(&self, name: &str) -> bool {
        self.names.iter().any(|own| own.eq_ignore_ascii_case(name.trim_end_matches('.')))
    }
}
