//! The examples that provision hosts.

mod ansible;
mod cloud_init;
mod first_boot;
