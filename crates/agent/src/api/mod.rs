//! The client protocols, RPC, HTTP and Consul's API: bytes of clients become requests, and responses become bytes.
//!
//! All use one table of permissions ([`access`]), and one mechanism for long responses ([`listing`]).

mod access;
pub mod consul;
pub(crate) mod feed;
pub(crate) mod http;
mod listing;
pub(crate) mod rpc;
