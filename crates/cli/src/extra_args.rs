//! Checks for positional arguments that a command would ignore or misread.
//!
//! An argument is rejected if ignoring it would do harm or leave nothing to do. Otherwise the command runs as scripts
//! expect, with a warning. Invariant: no message echoes an encryption key.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use villein_config::lint::command::{quoted, without_draft};
use villein_core::character::plain;
use villein_core::gotext::parse_duration;
use villein_host::start::command_flaw;
use villein_model::text::escape;

use crate::args;
use crate::goflags::{Rewritten, known, parts};
use crate::mistyped::{self, TypographicFlag, is_key};
use crate::persona::Persona;

/// Warnings about a command's arguments; `Err` rejects them. `typed` is everything after the command name, and
/// `is_watched` is true if the output goes to a terminal.
pub(crate) fn lint(
    command: &str,
    typed: &[OsString],
    line: &Rewritten,
    is_watched: bool,
    persona: Persona,
) -> Result<Vec<String>, String> {
    let has =
        |flag: &[u8]| typed.iter().filter_map(|word| parts(word.as_bytes())).any(|(name, _)| name == flag);
    if command == "register" && has(b"name") && has(b"service") {
        return Err("-name is the same as -service. To name the instance, write -id=ID.".to_owned());
    }
    let words = line.arguments();
    let Some(first) = words.first() else { return Ok(Vec::new()) };
    let own = match command {
        "exec" if !line.late.is_empty() => return behind_command(words),
        // All hosts would be asked instead of some. Scripts for Serf may have such a word as their payload.
        "query"
            if (is_watched || persona == Persona::Villein)
                && line.late.iter().any(|flag| flag == "-node" || flag == "-tag") =>
        {
            return Err(misplaced(&line.late));
        }
        "leave" => return Err(leave(first, persona)),
        "info" | "monitor" if persona == Persona::Villein => Some(format!(
            "The argument is ignored: {command} shows only the agent that it connects to. \
             For another host, run it there, or run 'villein status HOST'."
        )),
        "init" => {
            return Err(
                "init takes no arguments. To choose the voters, run 'villein voters set' afterwards."
                    .to_owned(),
            );
        }
        "token" => return Err("token takes no arguments: it prints a join token.".to_owned()),
        "agent" => configuration(words, line)?,
        "lock" => lease(typed, words)?,
        "tags" => tags(words, line)?,
        "keys" => {
            let steps = ["list", "rotate", "install", "use", "remove"];
            let has_step = steps.iter().any(|step| line.values(step).next().is_some());
            match steps.iter().position(|step| first == step).filter(|_| !has_step) {
                Some(at) => {
                    return Err(format!(
                        "keys takes no arguments: write -{}{}.",
                        steps[at],
                        if at < 2 { "" } else { "=KEY" }
                    ));
                }
                None => None,
            }
        }
        "event" | "query" => name(command, first),
        _ => None,
    };
    Ok(late(command, &line.late, words.len()).into_iter().chain(own).collect())
}

/// Warnings about flags whose values are commands. They match the warnings for a configuration file.
pub(crate) fn commands(command: &str, line: &Rewritten) -> Vec<String> {
    let last = |flag| line.values(flag).last().and_then(|value| str::from_utf8(value).ok());
    let told = |flag| {
        let text = last(flag).filter(|text| !is_key(text.as_bytes()))?;
        let out = last("out").filter(|_| (command, flag) == ("render", "check"));
        let flaw = command_flaw(text).or_else(|| without_draft(text, out?))?;
        Some(flaw.at("").in_file(&format!("-{flag}")))
    };
    // The check of a registration is never a command.
    ["check", "reload", "stop", "fence"]
        .into_iter()
        .filter(|_| command != "register")
        .filter_map(told)
        .collect()
}

/// Error for `leave NAME`, which would remove this host instead of the named one.
fn leave(name: &OsString, persona: Persona) -> String {
    let name = if name.is_empty() { "NAME".to_owned() } else { shown(name) };
    let remedy = match persona {
        Persona::Serf => format!("For another host, write force-leave {name}."),
        Persona::Villein => format!(
            "To remove another host, run 'villein leave' there. If it has failed, run: villein force-leave {name}"
        ),
    };
    format!("leave takes no name: it is for the host of the agent. {remedy}")
}

fn misplaced(flags: &[String]) -> String {
    format!(
        "Nothing was done: flags must precede arguments. Move {} before the first argument.",
        flags.join(", ")
    )
}

/// Message about flags after an argument. Other words may be keys, so they are not repeated.
fn late(command: &str, late: &[String], ignored: usize) -> Option<String> {
    let flags = late.join(", ");
    Some(match (command, late.len(), ignored) {
        ("agent", 0, 0) => return None,
        ("agent", 0, 1) => "A word is ignored, because it belongs to no flag.".to_owned(),
        ("agent", 0, _) => format!("{ignored} words are ignored, because they belong to no flag."),
        ("agent", 1, _) => format!("{flags} is ignored: flags stand before the first word."),
        ("agent", ..) => format!("{flags} are ignored: flags stand before the first word."),
        (_, 0, _) => return None,
        (_, 1, _) => format!("{flags} is taken as a word: flags stand before the first word."),
        _ => format!("{flags} are taken as words: flags stand before the first word."),
    })
}

/// Checks for flags of `exec` that follow its command and are therefore passed to that command.
fn behind_command(words: &[OsString]) -> Result<Vec<String>, String> {
    let (definition, mut remarks) = (args::definition("exec"), Vec::new());
    for word in words.iter().take_while(|word| *word != "--") {
        let Some((name, value)) =
            parts(word.as_bytes()).filter(|(name, _)| known(&definition, name).is_some())
        else {
            continue;
        };
        let remedy =
            format!("move {} before the command, or put -- before the command to pass it on.", shown(word));
        // Without such a flag more hosts run the command than were meant. `find -name x` has no `=`.
        let limits = matches!(name, b"node" | b"tag" | b"service" | b"at-once" | b"stop-after")
            || name == b"name" && value.is_some();
        if limits {
            return Err(format!("Nothing was run: {remedy}"));
        }
        remarks.push(format!("An exec flag is being passed to the command: {remedy}"));
    }
    Ok(remarks)
}

/// Checks for a configuration path among the arguments of `agent`.
fn configuration(words: &[OsString], line: &Rewritten) -> Result<Option<String>, String> {
    let is_path = |word: &&OsString| {
        let bytes = word.as_bytes();
        bytes.ends_with(b".json") || bytes.contains(&b'/') && Path::new(word).exists()
    };
    let mut before_flags = words.iter().take_while(|word| !is_flag(word));
    let Some(path) = before_flags.find(is_path) else { return Ok(None) };
    let flag = if Path::new(path).is_dir() { "config-dir" } else { "config-file" };
    let text = format!("{0} is not loaded: write -{flag}={0}", shown(path));
    // An agent without any configuration would run without the key of its cluster.
    let has_other = line.values("config-file").chain(line.values("config-dir")).next().is_some();
    if Path::new(path).exists() && !has_other { Err(text) } else { Ok(Some(text)) }
}

/// Checks the name and the command of `lock`.
fn lease(typed: &[OsString], words: &[OsString]) -> Result<Option<String>, String> {
    let behind = typed.iter().position(|word| word == "--").map(|at| &typed[at + 1..]);
    if behind.is_some_and(|behind| behind.len() == words.len()) {
        return Err("The lock name is missing before --; is a variable not set?".to_owned());
    }
    let is_time = |word: &OsString| word.to_str().is_some_and(|word| parse_duration(word).is_ok());
    if behind.is_some_and(|behind| behind.len() + 1 < words.len()) && is_time(&words[0]) {
        return Err(format!(
            "Only the lock name precedes --. To limit the wait, write -timeout={} without -try.",
            shown(&words[0])
        ));
    }
    let dash =
        words.get(1).and_then(|word| word.to_str()?.chars().next()).filter(|dash| plain(*dash) == Some('-'));
    match (behind, dash) {
        (None, Some(dash)) => Err(format!("Write -- instead of the {}.", mistyped::called(dash))),
        (Some([word, _, ..]), _) if word.as_bytes().contains(&b'=') && !Path::new(word).exists() => {
            Ok(Some("No shell sets variables for the command: write env NAME=VALUE COMMAND.".to_owned()))
        }
        (Some([word]), _) if !Path::new(word).exists() => Ok(one_word(word.as_bytes())),
        _ => Ok(None),
    }
}

/// Warning for a whole command line that was quoted as one argument.
pub(crate) fn one_word(word: &[u8]) -> Option<String> {
    let line = Some(escape::line(word)).filter(|line| line.contains(' '))?;
    let remedy = if line.contains(['|', '&', ';', '<', '>', '$', '`', '*']) {
        format!("write sh -c {}", quoted(&line))
    } else {
        "remove the quotes".to_owned()
    };
    Some(format!("The whole command line is a single argument, and no shell is used to split it: {remedy}."))
}

fn tags(words: &[OsString], line: &Rewritten) -> Result<Option<String>, String> {
    let has = |flag| line.values(flag).next().is_some();
    let words: Vec<&OsString> = words.iter().take_while(|word| !is_flag(word)).collect();
    let deletes = has("delete") || words.first().is_some_and(|word| *word == "delete");
    let flag = |word: &&OsString| match word.as_bytes() {
        [first, rest @ ..] if *first != b'=' && rest.contains(&b'=') => Some(format!("-set {}", shown(word))),
        bytes => (deletes && bytes != b"delete").then(|| format!("-delete {}", shown(word))),
    };
    let meant: Vec<String> = words.iter().filter_map(flag).collect();
    let remedy = if meant.is_empty() {
        "-set KEY=VALUE, in quotes if it has spaces".to_owned()
    } else {
        meant.join(" ")
    };
    if has("set") || has("delete") {
        return Ok(Some(format!("Words without a flag are ignored: write {remedy}.")));
    }
    Err(format!("tags takes no arguments: write {remedy}."))
}

/// Warning for an event or query name that no named handler will match.
fn name(command: &str, name: &OsString) -> Option<String> {
    if name.is_empty() {
        return Some(format!("The {command} has no name; is a variable not set?"));
    }
    let kind = if command == "event" { "user:" } else { "query:" };
    let bare = escape::line(name.as_bytes().strip_prefix(kind.as_bytes()).filter(|bare| !bare.is_empty())?);
    Some(format!(
        "Handlers for {kind}{bare} will not receive this {command}: write {} without the {kind} prefix.",
        quoted(&bare)
    ))
}

/// An argument, quoted for a shell. Keys are redacted.
fn shown(word: &OsString) -> String {
    let word = word.as_bytes();
    // A key has 24, 32 or 44 characters, and may be glued to a mistyped flag.
    let has_key = [24, 32, 44]
        .iter()
        .any(|length| word.windows(*length).any(|part| part.ends_with(b"=") && is_key(part)));
    let is_secret = has_key || word.split(|byte| b"=: ".contains(byte)).any(is_key);
    if is_secret { "(a key)".to_owned() } else { quoted(&escape::line(word)) }
}

/// Whether a word is meant as a flag, so that a secret may follow.
fn is_flag(word: &OsString) -> bool {
    word.as_bytes().starts_with(b"-") || TypographicFlag::read(word.as_bytes()).is_some()
}
