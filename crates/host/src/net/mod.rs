//! Addresses, sockets and name resolution.

pub(crate) mod address;
pub(crate) mod advertise;
pub mod aliases;
mod batch;
pub(crate) mod bind;
pub(crate) mod bind_plan;
pub(crate) mod bpf;
pub(crate) mod datagrams;
pub(crate) mod fd_store;
pub mod floating;
mod hosts;
pub(crate) mod interface;
pub(crate) mod listener;
pub(crate) mod listening;
pub(crate) mod multicast;
pub mod netlink;
pub mod peer_uid;
pub(crate) mod reselection;
pub mod resolve;
pub(crate) mod routes;
pub(crate) mod sinks;
pub(crate) mod sockets;
mod srv_lookup;
#[cfg(test)]
mod testing;
#[cfg_attr(not(feature = "tls"), path = "no_tls.rs")]
pub(crate) mod tls;
#[cfg(feature = "tls")]
mod tls_errors;
#[cfg_attr(not(feature = "tls"), path = "tls_server/disabled.rs")]
pub(crate) mod tls_server;
pub(crate) mod unix_requests;

/// How a check sets up TLS.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(not(feature = "tls"), expect(dead_code, reason = "a build without TLS refuses every such check"))]
pub(crate) struct TlsOptions {
    pub(crate) skip_verify: bool,
    /// Whether it asks for HTTP/2, without which gRPC servers close the connection.
    pub(crate) is_http2: bool,
}
