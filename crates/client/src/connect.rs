//! Finds the agent of this host, and connects to it.

use std::io;

use villein_config::RPC_ADDR;
use villein_config::guard::{LEASE_NAME, ORDER};
use villein_config::lint::address::{self, Purpose};
use villein_core::character;
use villein_core::text::Secret;
use villein_model::text::escape;
use villein_rpc::response::refusal;
use villein_rpc::{AgentKind, Client, ConnectError, RpcError, Text, listener};

use crate::{Failure, failed, warn};

/// The agent that the user has named. The environment and the defaults fill in what is missing.
#[derive(Clone, Debug)]
pub struct AgentAddress {
    /// `HOST:PORT` or `unix:PATH`.
    pub rpc_addr: Option<Text>,
    /// The RPC token. An empty value means no token.
    pub rpc_auth: Option<Secret>,
}

impl From<&AgentAddress> for AgentAddress {
    fn from(address: &AgentAddress) -> AgentAddress {
        address.clone()
    }
}

/// Socket of the packaged service.
const SOCKET: &str = "/run/villein/rpc.sock";

/// What Villein's own commands say to an agent of an unsupported release.
pub const AGENT_TOO_OLD: &str =
    "The agent is too old for this command: upgrade it to Villein 0.9 or later, and restart it.";

/// When a command checks who owns a local listener that the user has not named (rpc.md 14).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnerCheck {
    /// The command may send or trust a secret.
    Always,
    /// Only before it sends the RPC token.
    ForToken,
    /// Serf has the command too, and scripts rely on its behaviour.
    Never,
}

/// Connects to the agent named by the flags or the environment (cli.md 2). By default the packaged service's socket is
/// tried first, because the agent can identify the user there. A listener of another user is refused, so the command may
/// send secrets and trust the answers. So is an agent that is [too old](AgentKind::TooOld).
pub fn connect(rpc: impl Into<AgentAddress>) -> Result<Client, Failure> {
    connect_or(&rpc.into(), OwnerCheck::Always, describe_connect_error).and_then(refuse_old_agent)
}

/// Like [`connect`], for a command that neither sends nor trusts a secret. It also works with another user's agent.
pub fn connect_without_secrets(rpc: impl Into<AgentAddress>) -> Result<Client, Failure> {
    connect_or(&rpc.into(), OwnerCheck::ForToken, describe_connect_error).and_then(refuse_old_agent)
}

/// Like [`connect`], for `kv`. A token for keys admits nothing else, so the agent would log a warning if a client that has
/// only this token asked for its release.
pub fn connect_for_keys(rpc: impl Into<AgentAddress>) -> Result<Client, Failure> {
    let rpc = rpc.into();
    let has_kv_token = std::env::var_os("VILLEIN_KV_TOKEN").is_some_and(|token| !token.is_empty());
    if has_kv_token && token(&rpc).is_none() {
        return connect_or(&rpc, OwnerCheck::Always, describe_connect_error);
    }
    connect(rpc)
}

/// Serf passes, because some commands work with it. It refuses the requests of the others.
fn refuse_old_agent(mut client: Client) -> Result<Client, Failure> {
    match client.stats() {
        Ok(stats) if AgentKind::of(&stats) == AgentKind::TooOld => {
            Err(Failure::Message(AGENT_TOO_OLD.into()))
        }
        // Without the RPC token, the command's own request is refused too, and its message says what failed.
        Ok(_) | Err(RpcError::Refused(_)) => Ok(client),
        Err(error) => Err(failed("Error querying the agent")(error)),
    }
}

/// Whether the agent has the requests that Serf lacks. Commands that work with any agent ask before they send one.
pub fn is_current(client: &mut Client) -> Result<bool, RpcError> {
    Ok(AgentKind::of(&client.stats()?) == AgentKind::Current)
}

/// Like [`connect`], for the commands that Serf has too. Scripts match Serf's error text. Any listener is trusted, and
/// any release is accepted.
pub fn connect_as_serf(rpc: impl Into<AgentAddress>) -> Result<Client, Failure> {
    connect_or(&rpc.into(), OwnerCheck::Never, |error| format!("Error connecting to Serf agent: {error}"))
}

/// Like [`connect`], but prints nothing on failure, and accepts any release.
pub fn connect_quietly(rpc: impl Into<AgentAddress>) -> Option<Client> {
    connect_quietly_with(rpc, OwnerCheck::Always)
}

/// Like [`connect_quietly`], with this check of the listener.
pub fn connect_quietly_with(rpc: impl Into<AgentAddress>, check: OwnerCheck) -> Option<Client> {
    let rpc = rpc.into();
    reach(&rpc, token(&rpc).as_ref(), check).1.ok()
}

/// Whether the user has named no agent, and none listens at the default addresses.
pub fn is_default_agent_down(rpc: &AgentAddress) -> bool {
    if rpc.rpc_addr.is_some() || std::env::var_os("SERF_RPC_ADDR").is_some_and(|addr| !addr.is_empty()) {
        return false;
    }
    let (_, client) = reach(rpc, None, OwnerCheck::Always);
    matches!(client, Err(ConnectError::Dial { error, .. }) if error.kind() == io::ErrorKind::ConnectionRefused)
}

fn describe_connect_error(error: &ConnectError) -> String {
    let is_down = matches!(error, ConnectError::Dial { error, .. }
        if matches!(error.kind(), io::ErrorKind::ConnectionRefused | io::ErrorKind::NotFound));
    let remedy = if is_down { ". Start the agent, or set -rpc-addr to its address." } else { "" };
    format!("Error connecting to the agent: {error}{remedy}")
}

fn connect_or(
    rpc: &AgentAddress,
    check: OwnerCheck,
    message: fn(&ConnectError) -> String,
) -> Result<Client, Failure> {
    let token = token(rpc);
    let (addr, client) = reach(rpc, token.as_ref(), check);
    client.map_err(|error| {
        if let Some(text) = connection_advice(&error, &addr, token.as_ref()) {
            warn(&text);
        }
        Failure::Message(escape::block(message(&error).as_bytes()).into_bytes())
    })
}

/// Returns the address that was used, and the result.
fn reach(
    rpc: &AgentAddress,
    token: Option<&Secret>,
    check: OwnerCheck,
) -> (String, Result<Client, ConnectError>) {
    let token = token.map(Secret::reveal);
    let is_checked = check == OwnerCheck::Always || check == OwnerCheck::ForToken && token.is_some();
    let at = |addr: String, is_named: bool| {
        let refusal = |why| {
            format!(
                "the listener at {addr} {why}. If that is your agent, name it with -rpc-addr={addr}. \
                 Otherwise stop that program, and start the agent."
            )
        };
        let client = if is_checked && !is_named {
            listener::connect(&addr, token, refusal)
        } else {
            Client::connect(&addr, token)
        };
        (addr, client)
    };
    if let Some(named) = &rpc.rpc_addr {
        return at(named.to_string(), true);
    }
    if let Some(addr) = std::env::var_os("SERF_RPC_ADDR").filter(|value| !value.is_empty()) {
        let addr = Text::from(addr.into_encoded_bytes()).to_string();
        // The agent sets the variable for a duty, which goes on while the agent restarts and its port is free.
        let is_named = addr.starts_with("unix:") || !is_within_duty();
        return at(addr, is_named);
    }
    match at(format!("unix:{SOCKET}"), false) {
        // Nothing listens on the socket, or this user lacks permission.
        (socket, Err(ConnectError::Dial { addr, error })) => match at(RPC_ADDR.to_owned(), false) {
            (_, Err(ConnectError::Dial { .. })) if error.kind() == io::ErrorKind::PermissionDenied => {
                (socket, Err(ConnectError::Dial { addr, error }))
            }
            other => other,
        },
        reached => reached,
    }
}

/// Hint for a failed connection, if the cause is a typing error or a missing permission.
fn connection_advice(error: &ConnectError, addr: &str, token: Option<&Secret>) -> Option<String> {
    match error {
        ConnectError::Address(_) | ConnectError::Lookup { .. } => address_advice(addr),
        ConnectError::Dial { error, .. }
            if error.kind() == io::ErrorKind::PermissionDenied && addr.starts_with("unix:") =>
        {
            let text =
                "Only the socket's owner and the villein group may use it: use sudo, or join the group.";
            Some(text.to_owned())
        }
        ConnectError::Session(RpcError::Refused(why)) if *why == refusal::INVALID_TOKEN => {
            token.and_then(|token| token_advice(token.reveal()))
        }
        _ => None,
    }
}

/// Token from the flags or the environment.
fn token(rpc: &AgentAddress) -> Option<Secret> {
    let environment =
        || std::env::var_os("SERF_RPC_AUTH").map(|token| Secret::from(token.into_encoded_bytes()));
    rpc.rpc_auth.clone().or_else(environment).filter(|token| !token.is_empty())
}

/// Suggests a correct address, if the mistake is obvious.
fn address_advice(addr: &str) -> Option<String> {
    if let Some(remedy) = addr.chars().find_map(character::remedy) {
        return Some(format!("In the agent's address, {remedy}."));
    }
    if let Some(odd) = addr.trim().chars().find(|odd| character::is_blank(*odd)) {
        return Some(format!(
            "The agent's address contains an invalid character: {}.",
            character::named(odd)
        ));
    }
    let meant = address::meant(addr, Purpose::Rpc)?;
    if meant.starts_with('[') && !addr.contains('[') {
        return Some(format!("An IPv6 address needs brackets: write {meant}."));
    }
    Some(format!("For the address of the agent, write {}.", escape::line(meant.as_bytes())))
}

/// Warning for white space or invisible characters at either end of a token, as Windows line endings leave them.
fn token_advice(token: &[u8]) -> Option<String> {
    let text = str::from_utf8(token).ok()?;
    let is_blank = |character: &char| character::is_blank(*character);
    let first = text.chars().next().filter(is_blank).map(|odd| ("begins", odd));
    let (does, odd) = first.or_else(|| Some(("ends", text.chars().next_back().filter(is_blank)?)))?;
    Some(format!("The token {does} with this character: {}.", character::named(odd)))
}

/// Whether this process is the guard of a duty, or was started by one.
fn is_within_duty() -> bool {
    let is_set = |name| std::env::var_os(name).is_some();
    is_set("SERF_SELF_NAME") && (is_set(ORDER) || is_set(LEASE_NAME))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_agent_address_gets_a_hint() {
        for (addr, expected) in [
            ("::1:7373", Some("An IPv6 address needs brackets: write [::1]:7373.")),
            ("fe80::1", Some("An IPv6 address needs brackets: write [fe80::1]:7373.")),
            ("2001:db8::5:1", Some("An IPv6 address needs brackets: write [2001:db8::5:1]:7373.")),
            ("127.0.0.1：7373", Some("In the agent's address, write : instead of ： (U+FF1A).")),
            (
                "127.0.0.1\r:7373\r",
                Some("The agent's address contains an invalid character: carriage return."),
            ),
            ("127.0.0.1", Some("For the address of the agent, write 127.0.0.1:7373.")),
            ("127.0.0.1:7373:1", None),
            ("", None),
        ] {
            assert_eq!(address_advice(addr).as_deref(), expected, "{addr}");
        }
    }

    #[test]
    fn only_serfs_commands_mention_serf() {
        let rpc = AgentAddress { rpc_addr: Some("unix:/nonexistent/rpc.sock".into()), rpc_auth: None };
        let message = |result| match result {
            Err(Failure::Message(text)) => String::from_utf8(text).expect("it is text"),
            other => panic!("{other:?}"),
        };
        let cause = "dial tcp /nonexistent/rpc.sock: connect: no such file or directory";
        assert_eq!(message(connect_as_serf(&rpc)), format!("Error connecting to Serf agent: {cause}"));
        let remedy = "Start the agent, or set -rpc-addr to its address.";
        assert_eq!(message(connect(&rpc)), format!("Error connecting to the agent: {cause}. {remedy}"));
    }

    #[test]
    fn invisible_character_around_a_token_gets_a_hint() {
        let told = token_advice(b"sekret\r");
        assert_eq!(told.as_deref(), Some("The token ends with this character: carriage return."));
        assert!(token_advice("\u{feff}sekret".as_bytes()).is_some_and(|told| !told.contains("sekret")));
        assert_eq!(token_advice(b"sek ret"), None);
    }
}
