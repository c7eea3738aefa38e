//! The static binary, the Debian package, its systemd units, the tutorial and the guide to backups.

mod backup;
mod distribution;
mod glibc;
mod systemd;
mod tutorial;
mod tutorial_reader;
