//! Refuses a command line with a join token where a name, an address or a path belongs. It would be printed, resolved or gossiped.
//!
//! Data that a command only carries may contain one. The settings of `agent` are checked like those of its files.

use std::os::unix::ffi::OsStrExt;

use clap::Command;
use villein_model::join_token::JoinToken;

use crate::goflags::Rewritten;
use crate::mistyped::is_secret;

/// Commands whose arguments are payloads, values or command lines. `join` refuses a token itself.
const CARRY_DATA: [&str; 6] = ["event", "exec", "join", "kv", "lock", "query"];

/// The same for flags, with their commands.
const DATA_FLAGS: [(&str, &str); 6] = [
    ("join", "token-file"),
    ("lock", "check"),
    ("lock", "fence"),
    ("lock", "start"),
    ("lock", "stop"),
    ("tags", "set"),
];

/// `Err` is the message for the user.
pub(crate) fn check(definition: &Command, rewritten: &Rewritten) -> Result<(), String> {
    let command = definition.get_name();
    if command == "agent" {
        return Ok(());
    }
    let has_token = |word: &[u8]| JoinToken::hide(word).is_some();
    let mut flags =
        definition.get_arguments().filter(|flag| !is_secret(flag)).filter_map(clap::Arg::get_long);
    let flag =
        flags.find(|flag| !DATA_FLAGS.contains(&(command, flag)) && rewritten.values(flag).any(has_token));
    let is_argument =
        !CARRY_DATA.contains(&command) && rewritten.arguments().iter().any(|word| has_token(word.as_bytes()));
    let place = match flag {
        Some(flag) => format!("The value of -{flag}"),
        None if is_argument => "An argument".to_owned(),
        None => return Ok(()),
    };
    Err(format!(
        "{place} is a join token, which is secret. Pass it to 'villein join -token-file=-' on standard input."
    ))
}
