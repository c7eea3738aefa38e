//! The client side of commands that take more than one request, as pure machines. The CLI drives them over a socket, and the
//! simulator in its worlds.

pub mod drain;
pub mod exec;
pub mod instance_filter;
pub mod instances;
