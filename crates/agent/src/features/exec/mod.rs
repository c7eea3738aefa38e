//! Commands on other hosts: `villein exec`.
//!
//! A client asks its agent to have a command run by the agent of another host. The two agents talk in a call
//! ([`Command::Call`](villein_core::command::Command::Call)): [`Words`](crate::model::peer::Words) are their messages. `asking` is the side of the
//! client, `running` that of the host on which the command runs; `allowed` says which commands that may be. How many
//! hosts run it at a time is decided by the client.

mod client;
mod output;
mod runner;

pub(crate) use self::client::go_on;

/// Both sides of the commands of this agent.
#[derive(Debug, Default)]
pub(crate) struct Exec {
    pub(crate) requests: client::Requests,
    pub(crate) runner: runner::Runner,
}
