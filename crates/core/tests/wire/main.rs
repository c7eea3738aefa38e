//! Tests of the wire formats against bytes recorded from Serf and from earlier releases.

mod golden_vectors;
mod native_messages;
