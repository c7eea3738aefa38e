//! `token`: prints a join token. Errors go to stderr, because the output is usually redirected to a file.

use crate::args::TokenArgs;
use std::io::Write;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use villein_client::{Failure, Outcome, connect, failed, warn};
use villein_model::join_token::JoinToken;
use villein_rpc::enrollment::Token;
use villein_rpc::{Client, Request};

const LOCALHOST: &str = "Warning: this token names only localhost, so no other host can join with it. Give this host a private address, \
                         or set \"bind\" to one of its addresses and restart the agent. Then run 'villein token'.";

pub(crate) fn run(args: &TokenArgs, out: &mut impl Write) -> Outcome {
    match connect(&args.rpc).and_then(|mut client| fetch(&mut client)) {
        Err(Failure::Message(text)) => Err(Failure::Remark(text)),
        token => print(&token?, out),
    }
}

/// Prints a token, with a warning if it is of no use to other hosts.
pub(super) fn print(token: &str, out: &mut impl Write) -> Outcome {
    if JoinToken::decode(token.as_bytes()).is_ok_and(|token| names_only_localhost(&token)) {
        warn(LOCALHOST);
    }
    Ok(writeln!(out, "{token}")?)
}

/// An agent falls back to this address. Any other one on loopback was chosen on purpose, for a cluster on one machine.
fn names_only_localhost(token: &JoinToken) -> bool {
    let localhost = [IpAddr::from(Ipv4Addr::LOCALHOST), IpAddr::from(Ipv6Addr::LOCALHOST)];
    let addresses = &token.cluster.addresses;
    !addresses.is_empty() && addresses.iter().all(|address| localhost.contains(&address.ip()))
}

/// Asks the agent for a join token.
pub(super) fn fetch(client: &mut Client) -> Result<String, Failure> {
    let reply: Token = client.call(&Request::Token).map_err(failed("Error creating a join token"))?;
    Ok(reply.token.to_string())
}
