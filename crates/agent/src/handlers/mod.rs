//! Event handlers: their filters and options, their input, their queues and running scripts, and their answers to
//! queries.

pub(crate) mod answers;
pub(crate) mod command;
pub mod ending;
pub mod handler;
pub(crate) mod invoke;
pub mod kept;
pub(crate) mod refusal;
pub(crate) mod script;
pub mod shebang;
