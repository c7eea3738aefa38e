//! The static binary, the Debian package, its systemd units, the README, the quick start, the tutorial, the manual's paths and the guide to backups.

mod ansible;
mod backup;
mod console;
mod distribution;
mod front_pages;
mod glibc;
mod paths;
mod systemd;
mod tutorial;
mod tutorial_reader;
