//! The examples that provision hosts.

mod ansible;
mod ansible_security;
mod cloud_init;
mod first_boot;
