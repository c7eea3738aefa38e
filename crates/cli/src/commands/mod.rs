//! Client commands, one file each: `run` takes the parsed flags and prints to `out`.
//!
//! This file decides what the commands share: how they fail, how they find the agent, and how they treat names and
//! tags. Error messages go to stdout like everything else (cli.md 1.4), because scripts for the reference program look
//! for them there.

use std::borrow::Cow;
use std::io::{self, IsTerminal as _, Write as _};

use villein_agent::config::RPC_ADDR;
use villein_agent::config::lint::address::{self, Purpose};
use villein_agent::model::join_token::JoinToken;
use villein_agent::text::escape;
use villein_core::character;
use villein_core::gotext::quote;
use villein_core::text::Secret;
use villein_rpc::request::Query;
use villein_rpc::response::{QueryAnswer, TextMap, refusal};
use villein_rpc::voters::reworded;
use villein_rpc::{AgentKind, Client, ConnectError, QueryAnswers, RpcError, Text, listener};

use self::suggest::unknown_member;
use crate::args::{RpcArgs, split_tag};
use crate::terminal::Terminal;

mod catalog;
pub(crate) mod complete;
pub(crate) mod compose;
pub(crate) mod config;
pub(crate) mod doctor;
pub(crate) mod drain;
pub(crate) mod duties;
mod enrollment;
pub(crate) mod event;
pub(crate) mod exec;
pub(crate) mod expel;
mod firewall;
pub(crate) mod force_leave;
pub(crate) mod from_consul;
pub(crate) mod info;
pub(crate) mod join;
pub(crate) mod keygen;
pub(crate) mod keys;
pub(crate) mod kv;
pub(crate) mod leave;
pub(crate) mod lock;
mod margin;
pub(crate) mod members;
pub(crate) mod monitor;
pub(crate) mod notify_test;
pub(crate) mod query;
pub(crate) mod reachability;
pub(crate) mod register;
pub(crate) mod reload;
pub(crate) mod render;
pub(crate) mod replay;
mod rotation;
pub(crate) mod rtt;
pub(crate) mod services;
pub(crate) mod status;
mod subject;
mod suggest;
pub(crate) mod tags;
pub(crate) mod token;
pub(crate) mod validate;
pub(crate) mod version;
pub(crate) mod voters;
pub(crate) mod wait;
mod waiting;
pub(crate) mod why;

/// Socket of the packaged service.
const SOCKET: &str = "/run/villein/rpc.sock";

/// What Villein's own commands say to an agent of an unsupported release.
const AGENT_TOO_OLD: &str =
    "The agent is too old for this command: upgrade it to Villein 0.9 or later, and restart it.";

/// Result of a command.
pub(crate) type Outcome = Result<(), Failure>;

/// Reason why a command failed.
#[derive(Debug)]
pub(crate) enum Failure {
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

/// Ends a command that has succeeded, and takes `-detailed-exitcode`.
fn succeed(reports_change: bool) -> Outcome {
    if reports_change { Err(Failure::Status(2)) } else { Ok(()) }
}

/// When a command checks who owns a local listener that the user has not named (rpc.md 14).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OwnerCheck {
    Always,
    /// Only before it sends the RPC token.
    ForToken,
    /// Serf has the command too, and scripts rely on its behaviour.
    Never,
}

/// Connects to the agent named by the flags or the environment (cli.md 2). By default the packaged service's socket is
/// tried first, because the agent can identify the user there. A listener of another user is refused, so the command may
/// send secrets and trust the answers. So is an agent that is [too old](AgentKind::TooOld).
fn connect(rpc: &RpcArgs) -> Result<Client, Failure> {
    connect_or(rpc, OwnerCheck::Always, describe_connect_error).and_then(refuse_old_agent)
}

/// Like [`connect`], for a command that neither sends nor trusts a secret. It also works with another user's agent.
fn connect_without_secrets(rpc: &RpcArgs) -> Result<Client, Failure> {
    connect_or(rpc, OwnerCheck::ForToken, describe_connect_error).and_then(refuse_old_agent)
}

/// Like [`connect`], for `kv`. A token for keys admits nothing else, so the agent would log a warning if a client that has
/// only this token asked for its release.
fn connect_for_keys(rpc: &RpcArgs) -> Result<Client, Failure> {
    let has_kv_token = std::env::var_os("VILLEIN_KV_TOKEN").is_some_and(|token| !token.is_empty());
    if has_kv_token && token(rpc).is_none() {
        return connect_or(rpc, OwnerCheck::Always, describe_connect_error);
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
fn is_current(client: &mut Client) -> Result<bool, RpcError> {
    Ok(AgentKind::of(&client.stats()?) == AgentKind::Current)
}

/// Like [`connect`], for the commands that Serf has too. Scripts match Serf's error text. Any listener is trusted, and
/// any release is accepted.
fn connect_as_serf(rpc: &RpcArgs) -> Result<Client, Failure> {
    connect_or(rpc, OwnerCheck::Never, |error| format!("Error connecting to Serf agent: {error}"))
}

/// Like [`connect`], but prints nothing on failure, and accepts any release.
fn connect_quietly(rpc: &RpcArgs) -> Option<Client> {
    connect_quietly_with(rpc, OwnerCheck::Always)
}

fn connect_quietly_with(rpc: &RpcArgs, check: OwnerCheck) -> Option<Client> {
    reach(rpc, token(rpc).as_ref(), check).1.ok()
}

fn describe_connect_error(error: &ConnectError) -> String {
    let is_down = matches!(error, ConnectError::Dial { error, .. }
        if matches!(error.kind(), io::ErrorKind::ConnectionRefused | io::ErrorKind::NotFound));
    let remedy = if is_down { ". Start the agent, or set -rpc-addr to its address." } else { "" };
    format!("Error connecting to the agent: {error}{remedy}")
}

fn connect_or(
    rpc: &RpcArgs,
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
fn reach(rpc: &RpcArgs, token: Option<&Secret>, check: OwnerCheck) -> (String, Result<Client, ConnectError>) {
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
        let is_named = addr.starts_with("unix:") || !lock::is_within_duty();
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
fn token(rpc: &RpcArgs) -> Option<Secret> {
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

/// Prints a warning on stderr, because scripts read stdout. Write errors are ignored.
pub(crate) fn warn(text: &str) {
    // A whole line at once, because others may write to the same file.
    let _ = io::stderr().write_all(format!("{}\n", JoinToken::hide_in_message(text)).as_bytes());
}

/// Adds what the command was doing to the error text of the agent or the connection.
fn failed(what: &str) -> impl FnOnce(RpcError) -> Failure {
    move |error| Failure::Message([what.as_bytes(), b": ", &error_text(&error)].concat())
}

/// Text of an error. For a refusal these are the exact bytes from the agent, unless they lack a remedy.
fn error_text(error: &RpcError) -> Vec<u8> {
    match error {
        RpcError::Refused(words) if *words == refusal::UNSUPPORTED_COMMAND => {
            b"the agent does not support this command: if it is Serf, replace it with Villein".to_vec()
        }
        RpcError::Refused(words) => reworded(words).to_vec(),
        other => other.to_string().into_bytes(),
    }
}

/// Turns `key=value` arguments into a map. The last value of a key wins.
fn tag_map(words: &[Text]) -> Result<TextMap, Failure> {
    let split = |word: &Text| split_tag(word).map(|(key, value)| (Text::from(key), Text::from(value)));
    Ok(words.iter().map(split).collect::<Result<TextMap, Vec<u8>>>()?)
}

/// Like [`tag_map`], for expressions. Repeating a key probably means "match any of these", so a warning shows how to
/// write that.
fn tag_filter(words: &[Text]) -> Result<TextMap, Failure> {
    let filter = tag_map(words)?;
    for (key, last) in &filter {
        let of_key = |word: &Text| {
            split_tag(word).ok().filter(|(other, _)| **other == **key).map(|(_, expr)| expr.to_vec())
        };
        let expressions: Vec<Vec<u8>> = words.iter().filter_map(of_key).collect();
        if expressions.iter().any(|expr| *expr != **last) {
            let either = quote(&[key, &b"="[..], &expressions.join(&b'|')].concat());
            warn(&format!(
                "Only the last -tag for {} is used. To match any of them, write -tag {either}.",
                quote(key)
            ));
        }
    }
    Ok(filter)
}

/// Sends a query, and returns its answers as they arrive.
fn ask(client: &mut Client, query: Query) -> Result<QueryAnswers<'_>, Failure> {
    client.query(query).map_err(failed("Error sending query"))
}

/// One answer to a query, or the error that ended the connection.
type Answer = Result<QueryAnswer, RpcError>;

/// Output format of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Format {
    Text,
    Json,
}

/// Finds a format by its name. Only lower case is accepted.
fn format_named(word: &[u8]) -> Option<Format> {
    match word {
        b"text" => Some(Format::Text),
        b"json" => Some(Format::Json),
        _ => None,
    }
}

fn output_format(word: &[u8]) -> Result<Format, Failure> {
    format_named(word).ok_or_else(|| Failure::Message("-format must be text or json.".into()))
}

/// The same with Serf's message, for a result that the agent has already sent.
fn serf_format(word: &[u8]) -> Result<Format, Failure> {
    let unknown = || [&b"Encoding error: Invalid output format \""[..], word, b"\""].concat();
    Ok(format_named(word).ok_or_else(unknown)?)
}

/// Sanitises remote text for a terminal: control characters are escaped and continuation lines are indented, so that
/// none looks like the command's own output. Pipes get the text unchanged.
fn shown(text: &[u8], terminal: Option<Terminal>) -> Cow<'_, [u8]> {
    match terminal {
        None => text.into(),
        Some(_) => escape::block(text).replace('\n', "\n  ").into_bytes().into(),
    }
}

/// Prepares a message for stderr that may quote a key or a value: a terminal gets no control characters.
fn for_stderr(text: &str) -> String {
    if io::stderr().is_terminal() { escape::block(text.as_bytes()) } else { text.to_owned() }
}

/// Writes a line in one piece, so that an exit never truncates it.
fn print_line(out: &mut impl io::Write, parts: &[&[u8]]) -> io::Result<()> {
    let mut line = parts.concat();
    line.push(b'\n');
    out.write_all(&line)
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein_rpc::response::Member;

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
        let rpc = RpcArgs { rpc_addr: Some("unix:/nonexistent/rpc.sock".into()), rpc_auth: None };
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

    #[test]
    fn remote_text_cannot_control_the_terminal() {
        let text = b"a\x1b[31m\nResponse from 'b': c";
        assert_eq!(*shown(text, None), text[..]);
        assert_eq!(*shown(text, Some(Terminal::COLOURED)), b"a\\x1b[31m\n  Response from 'b': c"[..]);
    }

    #[test]
    fn unknown_member_gets_a_suggestion() {
        let members = ["v", "w"].map(|name| Member { name: name.into(), ..Member::default() });
        assert_eq!(unknown_member(&members, b"v"), None);
        let told = unknown_member(&members, b"V ");
        assert_eq!(told.as_deref(), Some("This agent knows no member named \"V \". Did you mean \"v\"?"));
        assert_eq!(
            unknown_member(&members, b"x").as_deref(),
            Some("This agent knows no member named \"x\".")
        );
    }
}
