//! The simulator and the fuzz targets, through the public interface.

mod command_line;
mod fuzz_targets;
mod world;
