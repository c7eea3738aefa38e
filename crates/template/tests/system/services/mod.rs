//! Templates for generated files.

mod ansible;
mod large_cluster;
