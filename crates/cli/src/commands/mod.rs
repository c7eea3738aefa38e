//! Client commands, one file each: `run` takes the parsed flags and prints to `out`.
//!
//! This file decides how the commands treat names, tags and formats. `villein-client` has how they fail, and how they
//! find the agent.

use std::borrow::Cow;
use std::io::{self, IsTerminal as _};

use villein_client::{Failure, Outcome, failed, warn};
use villein_core::gotext::quote;
use villein_model::text::escape;
use villein_rpc::request::Query;
use villein_rpc::response::{QueryAnswer, TextMap};
use villein_rpc::{Client, QueryAnswers, RpcError, Text};

use self::suggest::unknown_member;
use crate::args::split_tag;
use crate::terminal::Terminal;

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
pub(crate) mod jobs;
pub(crate) mod join;
pub(crate) mod keygen;
pub(crate) mod keys;
pub(crate) mod kv;
pub(crate) mod leave;
pub(crate) mod lock;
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

/// Ends a command that has succeeded, and takes `-detailed-exitcode`.
fn succeed(reports_change: bool) -> Outcome {
    if reports_change { Err(Failure::Status(2)) } else { Ok(()) }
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
