//! The static binary, the Debian package, its systemd units and the tutorial.

mod distribution;
mod glibc;
mod systemd;
mod tutorial;
mod tutorial_reader;
