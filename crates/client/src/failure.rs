//! How a command fails, and how it warns.
//!
//! Error messages go to stdout like everything else (cli.md 1.4), because scripts for Serf look for them there.

use std::io::{self, Write as _};

use villein_model::join_token::JoinToken;
use villein_rpc::RpcError;
use villein_rpc::response::refusal;
use villein_rpc::voters::reworded;

/// Result of a command.
pub type Outcome = Result<(), Failure>;

/// Reason why a command failed.
#[derive(Debug)]
pub enum Failure {
    /// Message for stdout; a newline is added.
    Message(Vec<u8>),
    /// Everything has been reported already.
    AlreadyReported,
    /// Everything has been reported already, and the process exits with this status.
    Status(u8),
    /// Message for stderr, because stdout already has a result that scripts may parse.
    Remark(Vec<u8>),
    /// Wrong arguments. The message, if there is one, is followed by the help of the command.
    Misuse(Option<&'static str>),
    /// The output or the operating system has failed.
    Io(io::Error),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        Failure::Io(error)
    }
}

/// Message for the user, as bytes: names and answers of agents need not be UTF-8.
impl From<Vec<u8>> for Failure {
    fn from(message: Vec<u8>) -> Failure {
        Failure::Message(message)
    }
}

/// Prints a warning on stderr, because scripts read stdout. Write errors are ignored.
pub fn warn(text: &str) {
    // A whole line at once, because others may write to the same file.
    let _ = io::stderr().write_all(format!("{}\n", JoinToken::hide_in_message(text)).as_bytes());
}

/// Adds what the command was doing to the error text of the agent or the connection.
pub fn failed(what: &str) -> impl FnOnce(RpcError) -> Failure {
    move |error| Failure::Message([what.as_bytes(), b": ", &error_text(&error)].concat())
}

/// Text of an error. For a refusal these are the exact bytes from the agent, unless they lack a remedy.
pub fn error_text(error: &RpcError) -> Vec<u8> {
    match error {
        RpcError::Refused(words) if *words == refusal::UNSUPPORTED_COMMAND => {
            b"the agent does not support this command: if it is Serf, replace it with Villein; otherwise upgrade it".to_vec()
        }
        RpcError::Refused(words) => reworded(words).to_vec(),
        other => other.to_string().into_bytes(),
    }
}
