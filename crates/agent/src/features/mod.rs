//! The features of an agent, side by side. None imports another one.

pub(crate) mod cluster;
pub(crate) mod dns;
pub(crate) mod duties;
pub(crate) mod exec;
pub(crate) mod files;
pub(crate) mod handlers;
pub(crate) mod health;
