//! The agent's part in its cluster: which addresses it joins and when, which nodes it discovers, whether it is cut off,
//! and how it starts and ends.

pub(crate) mod banner;
pub(crate) mod connectivity;
pub(crate) mod discovery;
pub(crate) mod join;
pub(crate) mod lifecycle;
pub(crate) mod persist;
pub(crate) mod runtime_tags;
pub(crate) mod sd_notify;
pub(crate) mod seeds;
pub(crate) mod send_failures;
