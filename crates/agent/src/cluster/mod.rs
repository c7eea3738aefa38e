//! The agent's part in its cluster: which addresses it joins and when, which nodes it discovers, whether it is cut off,
//! and how it starts and ends.

pub mod address;
pub(crate) mod certainty;
pub(crate) mod discovery;
pub(crate) mod ending;
pub(crate) mod join;
pub(crate) mod lifecycle;
pub(crate) mod seeds;
pub(crate) mod send_failures;
