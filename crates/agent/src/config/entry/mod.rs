//! Parsers for the entries of the configuration that have a structure of their own, one file for each kind.

pub(crate) mod check;
pub(crate) mod duty;
pub(crate) mod exec;
pub(crate) mod file;
pub(crate) mod handler;
pub(crate) mod join;
pub(crate) mod service;
