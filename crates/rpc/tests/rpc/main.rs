//! The codec and the client, through the public interface.

mod captures;
mod client;
mod framing;
mod released;
