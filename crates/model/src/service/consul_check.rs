//! A check that a client has registered through the Consul API. The state file has it as JSON, so fields keep their names.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use villein_core::time::Duration;

/// Tag of an instance with the ID that its client has chosen, if an instance cannot have that.
pub const ID_TAG: &str = "consul.id";

/// Tag of an instance with the ID of its only check, if that is not the default.
pub const CHECK_ID_TAG: &str = "consul.check";

/// Precedes a tag of Consul whose name has another meaning here, or is taken.
pub const ESCAPED_TAG: &str = "consul.tag.";

/// All tags with which the Consul API stores its own facts begin with this.
pub const PRIVATE_TAG: &str = "consul.";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsulCheck {
    /// Unique on this host.
    pub id: String,
    pub name: String,
    pub notes: String,
    pub kind: Kind,
    /// The status with which it begins. For a TTL check, it becomes the last result.
    pub status: Option<Heartbeat>,
    /// Time after which its instance is removed, if it stays critical.
    pub remove_after: Option<Duration>,
    /// Whether it came in a request of its own.
    pub is_added: bool,
    /// Whether it is a check of the host that any client on loopback may change.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_by_loopback: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// The instance reports the results itself. The check fails if none comes for this long.
    Ttl(Duration),
    Probe(Box<ProbeSpec>),
}

/// An HTTP, gRPC or TCP check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProbeSpec {
    /// Its scheme is `http`, `https`, `grpc`, `grpcs` or `tcp`.
    pub url: String,
    pub every: Duration,
    pub timeout: Duration,
    pub failures: u32,
    pub successes: u32,
    pub headers: BTreeMap<String, String>,
    pub is_head: bool,
    pub follows_redirects: bool,
    /// Whether a TCP check completes a TLS handshake.
    pub tcp_uses_tls: bool,
    pub tls_skip_verify: bool,
    pub tls_server_name: String,
}

/// A result of a TTL check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Heartbeat {
    /// The check passes.
    Passing,
    /// The instance counts as healthy, and has the tag [`WARNING_TAG`](super::endpoint::WARNING_TAG).
    Warning,
    /// The check fails for this reason.
    Critical(String),
}

impl ConsulCheck {
    pub fn new(id: String, kind: Kind) -> ConsulCheck {
        let (name, notes) = Default::default();
        ConsulCheck {
            id,
            name,
            notes,
            kind,
            status: None,
            remove_after: None,
            is_added: false,
            is_by_loopback: false,
        }
    }

    pub fn ttl(&self) -> Option<Duration> {
        if let Kind::Ttl(ttl) = self.kind { Some(ttl) } else { None }
    }
}
