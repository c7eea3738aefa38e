//! Tests of running agents that hold on every event loop.
//!
//! The everyday binary runs them on smol. The system binary compiles this module too, as `runtimes::agents`, and runs them
//! on glommio. So each test is a function of a `Runtime`, listed in `agent_tests!`, and never a plain `#[test]`.

pub(crate) mod bad_input;
mod corrected_key;
mod drain;
pub(crate) mod duties;
pub(crate) mod event_queue;
pub(crate) mod exec;
mod expel;
mod handler_colours;
mod handlers;
pub(crate) mod input_files;
pub(crate) mod instances;
mod jobs;
mod join_token;
mod kv;
pub(crate) mod lifecycle;
mod membership;
pub(crate) mod query_responses;
mod recordings;
mod revocation;
mod safe_defaults;
mod sd_notify;
mod security;
mod startup_transcripts;
mod subjects;
mod voters;
mod why;
