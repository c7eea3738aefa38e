//! The client side of commands that take more than one request, as pure machines. The CLI drives them over a socket, and the
//! simulator in its worlds.

pub(crate) mod drain;
pub(crate) mod exec;
pub(crate) mod instance_filter;
pub(crate) mod instances;
