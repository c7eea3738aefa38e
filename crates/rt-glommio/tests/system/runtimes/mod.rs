//! The event loop over io_uring.

mod conformance;
mod fairness;
mod limits;
