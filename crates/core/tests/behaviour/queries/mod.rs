//! Queries and their responses.

mod completion;
mod coverage;
mod responses;
mod truncation;
