//! The transport: forwarding, push/pull, labels and packet sizes.

mod forwarding;
mod idle;
mod labels;
mod malformed_input;
mod packet_size;
mod push_pull;
