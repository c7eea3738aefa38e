//! Files: the configuration, the snapshot, recordings, and atomic replacement of generated files.

pub(crate) mod atomic_write;
mod attributes;
pub(crate) mod config_dir;
pub(crate) mod file_ops;
pub(crate) mod files;
pub(crate) mod owner;
pub(crate) mod path;
pub(crate) mod private_copies;
pub(crate) mod recorder;
mod sidecar;
pub(crate) mod snapshot;
