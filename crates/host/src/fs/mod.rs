//! Files: the configuration, the snapshot, recordings, and atomic replacement of generated files.

pub(crate) mod atomic_write;
mod attributes;
pub mod config_dir;
pub mod file_ops;
pub mod files;
pub(crate) mod owner;
pub mod path;
pub mod private_copies;
pub mod recorder;
mod sidecar;
mod single_mounts;
pub(crate) mod snapshot;
