//! `token`: prints a join token. Errors go to stderr, because the output is usually redirected to a file.

use super::enrollment::failure;
use super::{Failure, Outcome, connect};
use crate::args::TokenArgs;
use std::io::Write;
use villein_rpc::Client;
use villein_rpc::internal::{AnyRequest, Token, call};

pub(crate) fn run(args: &TokenArgs, out: &mut impl Write) -> Outcome {
    match connect(&args.rpc).and_then(|mut client| fetch(&mut client)) {
        Err(Failure::Message(text)) => Err(Failure::Remark(text)),
        token => Ok(writeln!(out, "{}", token?)?),
    }
}

/// Asks the agent for a join token.
pub(super) fn fetch(client: &mut Client) -> Result<String, Failure> {
    let reply: Token =
        call(client, &AnyRequest::Token).map_err(|error| failure("Error creating a join token", error))?;
    Ok(reply.token.to_string())
}
