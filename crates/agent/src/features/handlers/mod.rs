//! Event handlers: their filters and options, their input, their queues and running scripts, and their answers to
//! queries.

pub(crate) mod events_file;
pub(crate) mod invoke;
pub(crate) mod responses;
pub(crate) mod script;
