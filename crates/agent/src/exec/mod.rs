//! Commands on other hosts: `villein exec`.
//!
//! A client asks its agent to have a command run by the agent of another host. The two agents talk in a call
//! ([`Command::Call`](villein_core::command::Command::Call)): [`Words`](crate::words::Words) are their messages. `asking` is the side of the
//! client, `running` that of the host on which the command runs; `allowed` says which commands that may be. How many
//! hosts run it at a time is decided by the client.

pub mod allowed;
mod asking;
mod output;
mod running;

pub use crate::handlers::ending::failure;

pub(crate) use self::asking::go_on;

/// Both sides of the commands of this agent.
#[derive(Debug, Default)]
pub(crate) struct Exec {
    pub(crate) asking: asking::Asking,
    pub(crate) running: running::Runner,
}
