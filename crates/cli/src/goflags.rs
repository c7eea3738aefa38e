//! Rewrites a command line in Go's flag syntax (cli.md 1.3) into arguments that clap accepts.
//!
//! Decides where the flags end and the arguments begin, and which value belongs to which flag, from the clap definition
//! of the command. `govalue` checks the values when clap reads them. Invariant: whatever was typed, the rewritten words
//! are `--name=value` for each flag, then `--`, then the arguments byte for byte.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};

use clap::{Arg, Command};

use crate::habits::flags::{Meaning, meaning};
use crate::habits::is_serfs;
use crate::mistyped::{self, TypographicFlag};
use crate::persona::Persona;

/// Command that also accepts flags after its first argument, up to the command that it runs.
const LEADING: &str = "lock";

/// Result of rewriting the words of one command.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Rewritten {
    /// `--name=value` for each flag before the fault, then `--`, then the arguments.
    pub(crate) words: Vec<OsString>,
    /// Reason why reading stopped early. Invalid values among `words` come before it on the command line.
    pub(crate) fault: Option<Fault>,
    /// Flags, with their dash, that come after an argument and so are arguments themselves. Empty if `--` ends the
    /// flags, because then the user means them as arguments.
    pub(crate) late: Vec<String>,
    /// Warnings about likely typing errors.
    pub(crate) warnings: Vec<String>,
}

/// Word that ends the reading of the command line.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// `-h` or `-help` among the flags: only the help text is shown.
    HelpWanted,
    /// One line for stderr, without a newline, followed by the help text or a pointer to it.
    Diagnostic(Vec<u8>),
    /// One line for stderr, without the help text.
    Refused(String),
}

/// Rewrites the words after the name of a command. `definition` is the definition of that command.
pub(crate) fn rewrite(definition: &Command, words: &[OsString], persona: Persona) -> Rewritten {
    let mut rewritten = Rewritten::default();
    let mut rest = words.iter();
    let mut early = Vec::new();
    let command = definition.get_name();
    // All other commands accept flags after their arguments too.
    let is_ordered = is_serfs(command) || command == "exec";
    rewritten.fault = loop {
        let before = rest.clone();
        let Some(word) = rest.next().map(|word| word.as_bytes()) else { break None };
        if word == b"--" {
            break None;
        }
        if let Some(dashed) = TypographicFlag::read(word) {
            break Some(Fault::Refused(dashed.message(definition)));
        }
        // A value may be a negative number or a PEM block, and no flag looks like either.
        let is_value = command == "kv" && matches!(word, [b'-', b'0'..=b'9', ..] | [b'-', b'-', b'-', ..]);
        if word.len() < 2 || word[0] != b'-' || is_value {
            let (read, unread) = words.split_at(words.len() - before.len());
            if early.is_empty() {
                rewritten.lint_first_argument(definition, read, word);
            }
            if is_ordered || command == LEADING && !early.is_empty() {
                rest = before;
                break is_ordered.then(|| rewritten.end_flags(definition, unread)).flatten();
            }
            early.push(OsStr::from_bytes(word).to_owned());
            continue;
        }
        match read_flag(definition, word, persona, || rest.next(), &mut rewritten.warnings) {
            Ok(Read::Flag(flag)) => rewritten.words.push(flag),
            Ok(Read::Argument(value)) => early.push(value),
            Err(fault) => break Some(fault),
        }
    };
    if rewritten.fault.is_none() {
        rewritten.words.push(OsString::from("--"));
        rewritten.words.extend(early);
        rewritten.words.extend(rest.cloned());
    }
    rewritten
}

/// Number of words before the first argument: flags and their values.
pub(crate) fn count_flags(definition: &Command, words: &[OsString]) -> usize {
    let mut count = 0;
    while let Some((name, value)) = words.get(count).and_then(|word| parts(word.as_bytes())) {
        let takes_next =
            value.is_none() && known(definition, name).is_some_and(|flag| !flag.is_require_equals_set());
        count += 1 + usize::from(takes_next);
    }
    count.min(words.len())
}

impl Rewritten {
    /// All values that were given to a flag, in their order.
    pub(crate) fn values<'a>(&'a self, flag: &'a str) -> impl Iterator<Item = &'a [u8]> {
        let flags = self.words.iter().map_while(|word| parts(word.as_bytes()));
        flags.filter(|(name, _)| *name == flag.as_bytes()).filter_map(|(_, value)| Some(value?.as_bytes()))
    }

    /// The positional arguments.
    pub(crate) fn arguments(&self) -> &[OsString] {
        self.words.iter().position(|word| word == "--").map_or(&[], |at| &self.words[at + 1..])
    }

    /// Checks the words after the flags, from the first argument on.
    fn end_flags(&mut self, definition: &Command, words: &[OsString]) -> Option<Fault> {
        let plain = words.iter().position(|word| word == "--").unwrap_or(words.len());
        for word in &words[..plain] {
            let dashed =
                TypographicFlag::read(word.as_bytes()).filter(|dashed| dashed.is_no_text(definition));
            if let Some(dashed) = dashed {
                return Some(Fault::Refused(dashed.message(definition)));
            }
        }
        for (at, word) in words.iter().enumerate() {
            let Some((name, _)) = parts(word.as_bytes()) else { continue };
            let Some(flag) = known(definition, name) else { continue };
            let name = format!("-{}", flag.get_long().unwrap_or_default());
            // Otherwise the secret would be sent to the agent, which logs it, or to the whole cluster.
            if takes_words(definition) && at < plain && mistyped::is_secret(flag) {
                return Some(Fault::Refused(format!("{name} must come before the first argument.")));
            }
            if !self.late.contains(&name) {
                self.late.push(name);
            }
        }
        None
    }

    /// Warns of a first argument that has typographic quotes, or was meant for the last of these flags.
    fn lint_first_argument(&mut self, definition: &Command, flags: &[OsString], word: &[u8]) {
        if takes_words(definition) {
            self.warnings.extend(mistyped::quoted("the first argument", word));
        }
        let last = flags.last().and_then(|last| mistyped::separated_value(definition, last.as_bytes(), word));
        self.warnings.extend(last);
    }
}

/// Whether the command uses arguments.
pub(crate) fn takes_words(definition: &Command) -> bool {
    let mut names = definition.get_positionals().filter_map(Arg::get_value_names).flatten();
    names.any(|name| !name.is_empty())
}

/// What a flag and its value become.
enum Read {
    /// `--name=value`
    Flag(OsString),
    Argument(OsString),
}

/// Rewrites one flag. `next` returns the next word, for a flag whose value is a separate word.
fn read_flag<'a>(
    definition: &Command,
    word: &[u8],
    persona: Persona,
    next: impl FnOnce() -> Option<&'a OsString>,
    warnings: &mut Vec<String>,
) -> Result<Read, Fault> {
    let (name, value) = parts(word).ok_or_else(|| {
        // The text after the first "=" may be a key.
        let end = word.iter().position(|&byte| byte == b'=').map_or(word.len(), |at| at + 1);
        diagnostic(&[b"bad flag syntax: ", &word[..end]])
    })?;
    let (name, value) = match (meaning(definition.get_name(), name, persona), value) {
        (Some(Meaning::Alias(ours)), _) => (ours.as_bytes(), value),
        (Some(Meaning::Switch(ours, value)), None) => (ours.as_bytes(), Some(OsStr::new(value))),
        (Some(Meaning::Argument), _) => {
            let is_value = |next: &&OsStr| {
                !next.as_bytes().starts_with(b"-") && TypographicFlag::read(next.as_bytes()).is_none()
            };
            let value = value.or_else(|| next().map(OsString::as_os_str).filter(is_value));
            return value
                .map(|value| Read::Argument(value.to_owned()))
                .ok_or_else(|| diagnostic(&[b"flag needs an argument: -", name]));
        }
        (Some(Meaning::Hint(hint)), _) => {
            return Err(Fault::Refused(format!(
                "flag provided but not defined: -{}. {hint}",
                name.escape_ascii()
            )));
        }
        _ => (name, value),
    };
    let Some(flag) = known(definition, name) else {
        return Err(match name {
            b"h" | b"help" => Fault::HelpWanted,
            _ => match mistyped::misspelled(definition, name) {
                Some(why) => Fault::Refused(why),
                None => diagnostic(&[
                    &mistyped::undefined(definition, name),
                    mistyped::defined(definition).as_bytes(),
                ]),
            },
        });
    };
    // A flag whose value must follow "=" is a boolean, and never takes the next word.
    let value = match value {
        Some(value) => value,
        None if flag.is_require_equals_set() => OsStr::new("true"),
        None => {
            let next = next().ok_or_else(|| diagnostic(&[b"flag needs an argument: -", name]))?;
            let dashed =
                TypographicFlag::read(next.as_bytes()).filter(|dashed| dashed.is_no_value(definition));
            let refused = dashed.map(|dashed| dashed.message(definition));
            let refused = refused.or_else(|| mistyped::swallowed(definition, flag, next.as_bytes()));
            refused.map_or(Ok(next), |why| Err(Fault::Refused(why)))?
        }
    };
    if let Some(why) = mistyped::embedded(definition, flag, value.as_bytes()) {
        return Err(Fault::Refused(why));
    }
    let whose = format!("the value of -{}", flag.get_long().unwrap_or_default());
    warnings.extend(mistyped::quoted(&whose, value.as_bytes()));
    let mut canonical = [b"--", name, b"="].concat();
    canonical.extend_from_slice(value.as_bytes());
    Ok(Read::Flag(OsString::from_vec(canonical)))
}

/// Splits a word into the name of a flag and its value, if the word has one; `None` if there is no name.
pub(crate) fn parts(word: &[u8]) -> Option<(&[u8], Option<&OsStr>)> {
    let body = word.strip_prefix(b"-")?;
    let body = body.strip_prefix(b"-").unwrap_or(body);
    if matches!(body.first(), None | Some(b'-' | b'=')) {
        return None;
    }
    Some(match body.iter().position(|&byte| byte == b'=') {
        Some(at) => (&body[..at], Some(OsStr::from_bytes(&body[at + 1..]))),
        None => (body, None),
    })
}

/// Finds the flag with this name.
pub(crate) fn known<'a>(definition: &'a Command, name: &[u8]) -> Option<&'a Arg> {
    let is_named = |flag: &&Arg| {
        let aliases = flag.get_visible_aliases().unwrap_or_default();
        flag.get_long().into_iter().chain(aliases).any(|long| long.as_bytes() == name)
    };
    definition.get_arguments().find(is_named)
}

fn diagnostic(parts: &[&[u8]]) -> Fault {
    Fault::Diagnostic(parts.concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn definition() -> Command {
        Command::new("query")
            .arg(Arg::new("ack").long("ack").require_equals(true))
            .arg(Arg::new("addr").long("addr").visible_alias("address"))
            .arg(Arg::new("words").num_args(0..))
    }

    fn words(line: &[&[u8]]) -> Vec<OsString> {
        line.iter().map(|&word| OsStr::from_bytes(word).to_owned()).collect()
    }

    #[test]
    fn flags_end_where_arguments_begin() {
        type Line<'a> = &'a [&'a [u8]];
        let cases: [(Line, Line); 13] = [
            (&[], &[b"--"]),
            (&[b"x"], &[b"--", b"x"]),
            (&[b"-"], &[b"--", b"-"]),
            (&[b""], &[b"--", b""]),
            (&[b"--", b"-addr"], &[b"--", b"-addr"]),
            (&[b"--", b"--"], &[b"--", b"--"]),
            (&[b"x", b"-nosuch"], &[b"--", b"x", b"-nosuch"]),
            (&[b"-addr", b"1", b"x"], &[b"--addr=1", b"--", b"x"]),
            (&[b"--addr", b"--", b"x"], &[b"--addr=--", b"--", b"x"]),
            (&[b"-addr=", b"-addr==a=", b"x"], &[b"--addr=", b"--addr==a=", b"--", b"x"]),
            (&[b"-address", b"1"], &[b"--address=1", b"--"]),
            (&[b"-ack", b"false"], &[b"--ack=true", b"--", b"false"]),
            (&[b"--ack=F", b"-addr=\xff", b"\x80"], &[b"--ack=F", b"--addr=\xff", b"--", b"\x80"]),
        ];
        for (line, expected) in cases {
            let Rewritten { words: rewritten, fault, .. } =
                rewrite(&definition(), &words(line), Persona::Serf);
            assert_eq!((rewritten, fault), (words(expected), None), "{line:?}");
        }
    }

    #[test]
    fn flags_after_arguments_are_detected() {
        let cases: [(&[&[u8]], &[&str]); 9] = [
            (&[b"x", b"-ack=false"], &["-ack"]),
            (&[b"-ack", b"x", b"y", b"--address", b"-ack", b"-addr=1"], &["-addr", "-ack"]),
            (&[b"-", b"-ack"], &["-ack"]),
            (&[b"x", b"--", b"-ack"], &["-ack"]),
            (&[b"--", b"x", b"-ack"], &[]),
            (&[b"x", b"-nosuch", b"-ackack", b"ack", b"- ack", b"---ack", b"-words", b"-", b""], &[]),
            (&[b"x", b"the -ack"], &[]),
            (&[b"-ack", b"x"], &[]),
            (&[b"-ack"], &[]),
        ];
        for (line, expected) in cases {
            assert_eq!(rewrite(&definition(), &words(line), Persona::Serf).late, expected, "{line:?}");
        }
    }

    #[test]
    fn parse_error_keeps_the_preceding_flags() {
        let cases: [(&[&[u8]], &str); 8] = [
            (&[b"-ack", b"-nosuch", b"-addr=1"], "flag provided but not defined: -nosuch"),
            (&[b"-ack", b"--nosuch=3"], "flag provided but not defined: -nosuch"),
            (&[b"-ack", b"-words=3"], "flag provided but not defined: -words"),
            (&[b"-ack", b"-addr"], "flag needs an argument: -addr"),
            (&[b"-ack", b"---addr=x"], "bad flag syntax: ---addr="),
            (&[b"-ack", b"-=x"], "bad flag syntax: -="),
            (&[b"-ack", b"--=x"], "bad flag syntax: --="),
            (&[b"-ack", b"---"], "bad flag syntax: ---"),
        ];
        for (line, expected) in cases {
            let fault = Some(Fault::Diagnostic(expected.as_bytes().to_vec()));
            let expected = Rewritten { words: words(&[b"--ack=true"]), fault, ..Rewritten::default() };
            assert_eq!(rewrite(&definition(), &words(line), Persona::Serf), expected, "{line:?}");
        }
        let unknown = rewrite(&definition(), &words(&[b"-\xff"]), Persona::Serf).fault;
        assert_eq!(unknown, Some(Fault::Diagnostic(b"flag provided but not defined: -\xff".to_vec())));
        assert_eq!(rewrite(&definition(), &words(&[b"-h=3"]), Persona::Serf).fault, Some(Fault::HelpWanted));
    }

    #[test]
    fn lookalike_flags_are_refused() {
        let refused = |line: &[&str]| {
            let line: Vec<OsString> = line.iter().map(OsString::from).collect();
            matches!(rewrite(&definition(), &line, Persona::Serf).fault, Some(Fault::Refused(_)))
        };
        for line in [
            &["–ack"][..],
            &["–nosuch"],
            &["-ack", "—addr=1", "x"],
            &["x", "–ack"],
            &["x", "y", "\u{a0}-ack"],
            &["x", "–help"],
            &["-addr", "–ack"],
            &["-addr", "-ack"],
            &["-addr=1 -ack=2"],
        ] {
            assert!(refused(line), "{line:?}");
        }
        for line in [
            &["--", "–ack"][..],
            &["x", "–nosuch"],
            &["x", "–ack and more"],
            &["x", "--", "–ack"],
            &["– ack"],
            &["-addr", "-x"],
        ] {
            assert!(!refused(line), "{line:?}");
        }
    }

    #[test]
    fn detached_flag_value_gets_a_warning() {
        let warnings = |line: &[&str]| {
            let line: Vec<OsString> = line.iter().map(OsString::from).collect();
            rewrite(&definition(), &line, Persona::Serf).warnings
        };
        let expected = "-ack takes its value as -ack=false: false is read as a word.";
        assert_eq!(warnings(&["-ack", "false", "x"]), [expected]);
        assert_eq!(warnings(&["-addr=", "x"]), ["The value of -addr is empty: remove the space after =."]);
        assert_eq!(warnings(&["-addr", "“x”"]).len(), 1);
        for line in [&["-ack", "x"][..], &["-addr", "x", "false"], &["-addr="]] {
            assert_eq!(warnings(line), [""; 0], "{line:?}");
        }
    }
}
