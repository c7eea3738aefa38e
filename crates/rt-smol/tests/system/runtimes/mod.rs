//! What `villein-host` and this event loop need from the operating system.

mod attributes;
mod conformance;
mod users;
