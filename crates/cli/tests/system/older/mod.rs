//! The binaries of the releases before the latest, in one cluster with this one.

mod exec;
mod instances;
mod restarts;
mod services;
mod voters;
