//! Old paths and adapters, for programs written against earlier releases. The workspace does not use them.

pub(crate) mod adapters;
pub(crate) mod config;
pub(crate) mod paths;
