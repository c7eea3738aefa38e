//! The examples that provision hosts.

mod ansible;
