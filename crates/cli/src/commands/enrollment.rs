//! The steps of `init`, `join -token-file` and `voters reset` for which the agent may restart itself (rpc.md 12).
//!
//! Invariant: no message contains a token or a key.

use super::{firewall, keygen, token};
use crate::args::RpcArgs;
use crate::prompt;
use std::io::{self, IsTerminal, Read, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};
use villein_client::{Failure, Outcome, connect, connect_quietly, failed, warn};
use villein_host::fs::path::open_input;
use villein_model::join_token::JoinToken;
use villein_model::text::escape;
use villein_model::text::secrets::hide_key_as_path;
use villein_rpc::enrollment::Token;
use villein_rpc::request::{Join, Key, MemberFilter};
use villein_rpc::system::os_words;
use villein_rpc::{Client, Request, RpcError, Text};

/// Longest wait for the next agent, which may itself wait for the network or for a replica.
const RESTART_TIMEOUT: Duration = Duration::from_mins(1);

/// An agent restarts within some tens of milliseconds, and a refused connection costs little.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

const JOINING: &str = "Error joining the cluster";

/// Gives a lone agent without encryption a new key, and connects to it after its restart. An agent with a key stays as it is.
pub(super) fn ensure_key(rpc: &RpcArgs) -> Result<Client, Failure> {
    change(rpc, &Request::Encrypt(Key { key: keygen::generate()?.into() }), "Error enabling encryption")
}

/// Has the agent leave its cluster and discard the cluster's state, and connects to it after its restart.
pub(super) fn reset(rpc: &RpcArgs) -> Result<Client, Failure> {
    change(rpc, &Request::Reset, "Error resetting this host")
}

/// Joins with the token in a file, and returns when the host is a member.
pub(super) fn join(rpc: &RpcArgs, path: &Path, further: &[Text], out: &mut impl Write) -> Outcome {
    let text = read(path).map_err(|error| {
        message(&hide_key_as_path(&format!("Error reading {}: {}", path.display(), os_words(&error)), path))
    })?;
    let token = JoinToken::decode(&text).map_err(|why| message(&format!("{JOINING}: {why}")))?;
    let mut client = change(rpc, &Request::JoinToken(Token { token: token.encode().into() }), JOINING)?;
    // The agent joins by itself, but only this request says why that fails.
    let existing: Vec<Text> = token
        .cluster
        .addresses
        .iter()
        .map(|addr| addr.to_string().into())
        .chain(further.iter().cloned())
        .collect();
    let joined = client.join(Join { existing: existing.clone(), replay: false });
    let listing = client.members_filtered(MemberFilter::default()).map_err(failed(JOINING))?;
    let count = |status: &str| listing.members.iter().filter(|member| member.status == status).count();
    let alive = count("alive");
    if alive > 1 && (joined.is_ok() || listing.incomplete.is_empty()) {
        writeln!(out, "This host is a member of the cluster, which has {alive} live members.")?;
        firewall::warn_if_blocked(rpc, &existing);
        return Ok(());
    }
    let why = match joined {
        Ok(_) if count("failed") == 0 && token::fetch(&mut client).is_ok() => {
            return Ok(writeln!(
                out,
                "This host is a member of the cluster already, and so far the only member."
            )?);
        }
        Ok(_) => "no other member was found; check that this host's node_name is unique".to_owned(),
        Err(RpcError::Refused(why)) => String::from_utf8_lossy(why.trim_ascii_end()).into_owned(),
        Err(error) => error.to_string(),
    };
    let is_unreached = |addr: &SocketAddr| why.contains(&format!("dial tcp {addr}"));
    let is_all_unreached = token.cluster.addresses.iter().all(is_unreached);
    let remedy = if further.is_empty() && is_all_unreached {
        format!(
            "The token depends on a member at {}, and none answers there. If those hosts are gone, add the address or DNS name of \
             any member: villein join -token-file=- ADDRESS",
            addresses(&token)
        )
    } else {
        "Check that the members are reachable. A key rotation invalidates join tokens: run 'villein token' on a member, and try again \
         with the new token.\n\
         If the token is new, and this host has been a member before, copy a member's keyring file here and restart the agent."
            .to_owned()
    };
    // A host that has answered has another reason, such as a rotated key.
    let hint = firewall::hint(&why).filter(|_| is_all_unreached).map_or_default(|hint| hint + "\n");
    Err(message(&format!(
        "{JOINING}: {why}\n{hint}{remedy}\n\
         The agent keeps trying. To stop that and discard the stored key, run 'villein voters reset'."
    )))
}

/// The addresses of which a token needs one.
pub(super) fn addresses(token: &JoinToken) -> String {
    token.cluster.addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(" or ")
}

/// An agent that restarts replies after it has closed its listeners, so a new connection reaches the next one.
fn change(rpc: &RpcArgs, request: &Request, what: &str) -> Result<Client, Failure> {
    connect(rpc)?.perform(request).map_err(failed(what))?;
    let until = Instant::now() + RESTART_TIMEOUT;
    while Instant::now() < until {
        // The TCP port may open before the Unix socket, and then lack a token that the socket does not need.
        if let Some(mut client) = connect_quietly(rpc)
            && client.stats().is_ok()
        {
            return Ok(client);
        }
        thread::sleep(POLL_INTERVAL);
    }
    Err(message(&format!(
        "{what}: the agent has not come back from its restart. The change is stored: check the agent's log, and start it again."
    )))
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let (mut text, limit) = (Vec::new(), JoinToken::BYTES_MAX as u64 + 1);
    if path.as_os_str() != "-" {
        open_input(path)?.take(limit).read_to_end(&mut text)?;
    } else if io::stdin().is_terminal() {
        text = prompt::read_secret(|| warn("Paste the join token, and press Enter. It will not be shown."))?;
    } else {
        io::stdin().take(limit).read_to_end(&mut text)?;
    }
    Ok(text)
}

fn message(text: &str) -> Failure {
    Failure::Message(escape::block(text.as_bytes()).into_bytes())
}
