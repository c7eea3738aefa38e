//! The client protocols, RPC and HTTP: bytes of clients become requests, and responses become bytes.
//!
//! Both use one table of permissions ([`access`]).

mod access;
pub(crate) mod http;
pub(crate) mod rpc;
