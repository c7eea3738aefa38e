//! Unmodified clients of Consul's API that are too slow for the system tests.

mod patroni;
