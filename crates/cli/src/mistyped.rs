//! Detects likely typing errors: flags that start with a typographic dash, quotes that the shell did not remove, and
//! flags that became the value of another flag.
//!
//! Web pages and word processors change hyphens and quotes, and an empty variable makes a flag take the next flag as
//! its value. Decides how such words are recognized, and the messages about them; `goflags` decides which words are
//! checked. Invariant: messages repeat only names of flags and single characters of the command line, never values,
//! because any value may be a key.

use std::any::TypeId;

use clap::{Arg, Command};
use villein_config::Setting;
use villein_config::raw::find_setting;
use villein_core::character::{self, is_blank, named, plain};
use villein_core::crypto::decode_base64;
use villein_core::text::Secret;

use crate::goflags::{known, parts, takes_words};
use crate::{args, habits};

/// Number of characters after the name of a secret flag from which on they may be a key or a token: no other flag's
/// name is that much longer.
const GLUED: usize = 8;

/// Our flags, each with the names that other tools have for it.
const OTHER_NAMES: [(&str, &[&str]); 9] = [
    ("node", &["host", "hosts", "hostname", "member", "name"]),
    ("name", &["host", "hosts", "node", "limit"]),
    ("at-once", &["batch", "batch-size", "serial", "parallel", "forks", "fanout", "concurrency"]),
    ("stop-after", &["max-fail", "max-errors", "fail-fast"]),
    ("format=json", &["json"]),
    ("format", &["o", "output"]),
    ("tag=role=ROLE", &["role"]),
    ("config-file", &["c", "conf", "config"]),
    ("rpc-auth", &["token"]),
];

/// Word that would be a flag if it began with a plain hyphen.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct TypographicFlag {
    unexpected: char,
    name: String,
    /// Whether the name is followed by nothing, or by `=` and a value.
    is_whole: bool,
}

impl TypographicFlag {
    /// Reads such a word. `None` for a real flag, and for a word that does not look like a flag, such as a single dash.
    pub(crate) fn read(word: &[u8]) -> Option<TypographicFlag> {
        let text = word.utf8_chunks().next()?.valid();
        let dashes = text.trim_start_matches(is_blank);
        let name = dashes.trim_start_matches(is_dash);
        let is_flag = name.len() < dashes.len() && name.starts_with(|c: char| c.is_ascii_alphabetic());
        let unexpected = text[..text.len() - name.len()].chars().find(|&character| character != '-');
        let ends = name.find(|c| !is_of_name(c) && !is_dash(c)).unwrap_or(name.len());
        let is_whole = name[ends..].chars().next().is_none_or(|c| c == '=' || plain(c) == Some('='));
        let name = name[..ends].chars().map(|c| if is_dash(c) { '-' } else { c }).collect();
        unexpected.filter(|_| is_flag).map(|unexpected| TypographicFlag { unexpected, name, is_whole })
    }

    /// Whether the whole word is a flag of this command, or asks for help, so that it cannot be meant as a text.
    pub(crate) fn is_no_text(&self, definition: &Command) -> bool {
        self.is_whole && self.is_known(definition)
    }

    /// Whether the word names a flag, so that it cannot be meant as a value for another flag of this command.
    pub(crate) fn is_no_value(&self, definition: &Command) -> bool {
        self.is_known(definition) || flag_named(definition, self.name.as_bytes()).is_some()
    }

    fn is_known(&self, definition: &Command) -> bool {
        matches!(&*self.name, "h" | "help") || known(definition, self.name.as_bytes()).is_some()
    }

    /// Message that names the wrong character and the remedy.
    pub(crate) fn message(&self, definition: &Command) -> String {
        let name = shown(&self.name);
        let remedy = if is_blank(self.unexpected) { "remove it" } else { "use a plain hyphen" };
        let called = called(self.unexpected);
        let article = if called.starts_with(['a', 'e', 'i']) { "an" } else { "a" };
        let text = format!("The flag -{name} starts with {article} {called}: {remedy}.");
        if self.is_known(definition) || !takes_words(definition) {
            return text;
        }
        format!("{text} If it is not a flag, put -- before it.")
    }
}

/// Message about a flag that the command has under another name.
pub(crate) fn misspelled(definition: &Command, name: &[u8]) -> Option<String> {
    let name = str::from_utf8(name).ok().filter(|name| name.chars().all(is_of_name))?;
    let flags: Vec<&str> =
        definition.get_arguments().filter_map(Arg::get_long_and_visible_aliases).flatten().collect();
    let others = OTHER_NAMES.iter().filter(|(_, others)| others.contains(&name)).map(|(ours, _)| *ours);
    let of_key = find_setting(&name.replace('-', "_")).and_then(Setting::flag).map(|(flag, _)| flag);
    let mut candidates = others.chain(of_key.filter(|flag| !flag.starts_with("disable")));
    let meant = candidates.find(|ours| flags.contains(&ours.split('=').next().unwrap_or(ours)));
    let meant = meant.or_else(|| habits::misspelling_of(&name.replace('_', "-"), &flags))?;
    Some(format!("flag provided but not defined: -{name}; did you mean -{meant}?"))
}

/// Message about a flag that the command does not have. Everything that may be a value is left out.
pub(crate) fn undefined(definition: &Command, name: &[u8]) -> Vec<u8> {
    let begins = b"flag provided but not defined: -";
    let text = String::from_utf8_lossy(name);
    let is_odd =
        |c: char| if c.is_ascii() { !is_of_name(c) && c != '.' } else { character::remedy(c).is_some() };
    let Some(at) = text.find(is_odd) else {
        let kept = shown(&text);
        return if kept.len() < text.len() {
            [begins, kept.as_bytes()].concat()
        } else {
            [begins, name].concat()
        };
    };
    let (head, unexpected) = (&text[..at], text[at..].chars().next().unwrap_or_default());
    let remedy = match known(definition, head.as_bytes()) {
        Some(flag) if flag.is_require_equals_set() => Some(format!("write -{head} alone")),
        Some(_) => Some(format!("write -{head}=VALUE")),
        None => character::remedy(unexpected),
    };
    let remedy = remedy.map(|remedy| format!(" followed by {}: {remedy}", named(unexpected)));
    format!("flag provided but not defined: -{}{}", shown(head), remedy.unwrap_or_default()).into()
}

/// A further line for [`undefined`] that names the flags of a command. Serf's commands print none.
pub(crate) fn defined(definition: &Command) -> String {
    let (command, names) = (definition.get_name(), definition.get_arguments().filter_map(Arg::get_long));
    let flags: Vec<String> = names.map(|name| format!("-{name}")).collect();
    if flags.is_empty() || habits::is_serfs(command) {
        return String::new();
    }
    format!("\n{command} takes {}.", flags.join(", "))
}

/// Message about `word`, a flag that would become the value of `flag`.
pub(crate) fn swallowed(definition: &Command, flag: &Arg, word: &[u8]) -> Option<String> {
    let (flag, next) = (flag.get_long()?, flag_named(definition, parts(word)?.0)?);
    Some(format!("flag needs an argument: -{flag}. It is followed by -{next}; is a variable empty?"))
}

/// Message about `word`, the first argument, if it was probably meant as the value of the flag before it.
pub(crate) fn separated_value(definition: &Command, flag: &[u8], word: &[u8]) -> Option<String> {
    let (name, value) = parts(flag)?;
    let flag = known(definition, name)?;
    let name = flag.get_long()?;
    let word = [&b"true"[..], b"false"].into_iter().find(|truth| word.eq_ignore_ascii_case(truth));
    match (value, word.and_then(|word| str::from_utf8(word).ok())) {
        (None, Some(word)) if flag.is_require_equals_set() => {
            Some(format!("-{name} takes its value as -{name}={word}: {word} is read as a word."))
        }
        (Some(value), _) if value.is_empty() && !takes_words(definition) => {
            Some(format!("The value of -{name} is empty: remove the space after =."))
        }
        _ => None,
    }
}

/// Message about a value that contains another flag with its value. Scripts are not checked, because they may have
/// flags.
pub(crate) fn embedded(definition: &Command, flag: &Arg, value: &[u8]) -> Option<String> {
    let is_script = flag.get_value_names().unwrap_or_default().iter().any(|name| name.ends_with("SCRIPT"));
    let mut words = value.split(u8::is_ascii_whitespace).skip(1).filter(|_| !is_script);
    let inner = words.find_map(|word| match parts(word)? {
        (name, Some(_)) => flag_named(definition, name),
        (_, None) => None,
    })?;
    let flag = flag.get_long()?;
    Some(format!(
        "The value of -{flag} contains the flag -{inner}: pass each flag as a separate argument. \
         In a systemd unit, $NAME is split into arguments and ${{NAME}} is not."
    ))
}

/// Message about a value that starts with a typographic quotation mark, or has one after its `=`. `whose` names the
/// value at the end of the sentence.
pub(crate) fn quoted(whose: &str, value: &[u8]) -> Option<String> {
    let text = value.utf8_chunks().next()?.valid();
    let behind = text.split_once('=').map(|(_, value)| value);
    let mut begins = [Some(text), behind].into_iter().flatten().filter_map(|part| part.chars().next());
    let mark = begins.find(|&mark| !mark.is_ascii() && matches!(plain(mark), Some('"' | '\'')))?;
    Some(format!("The quotes are part of {whose}: {}.", character::remedy(mark)?))
}

/// Whether the text has the form of an encryption key. Such a text is never repeated, wherever it was typed by mistake.
pub(crate) fn is_key(text: &[u8]) -> bool {
    decode_base64(text).is_ok_and(|bytes| matches!(bytes.len(), 16 | 24 | 32))
}

/// Whether the value of this flag is a key or a token.
pub(crate) fn is_secret(flag: &Arg) -> bool {
    flag.get_value_parser().type_id() == TypeId::of::<Secret>()
}

/// Names of all flags, of any command, whose values are keys or tokens.
fn secrets() -> Vec<String> {
    let program = args::program();
    let flags = program.get_subcommands().flat_map(Command::get_arguments).filter(|flag| is_secret(flag));
    flags.filter_map(Arg::get_long).map(str::to_owned).collect()
}

/// Finds a flag by its name: one of this command, or one of any command if its value is a key or a token, because users
/// give such flags to the wrong command.
fn flag_named(definition: &Command, name: &[u8]) -> Option<String> {
    let own = known(definition, name).and_then(Arg::get_long).map(str::to_owned);
    own.or_else(|| secrets().into_iter().find(|secret| secret.as_bytes() == name))
}

/// Name of a flag, without a key or a token that directly follows it.
fn shown(name: &str) -> &str {
    let is_glued = |rest: &str| rest.len() >= GLUED && !rest.starts_with('-');
    let ends = secrets().into_iter().filter(|secret| name.strip_prefix(&**secret).is_some_and(is_glued));
    ends.map(|secret| secret.len()).max().map_or(name, |end| &name[..end])
}

fn is_of_name(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '-' | '_')
}

/// Whether the character is a dash. The long vowel mark of Japanese counts too, because it is on the same key as the
/// hyphen.
fn is_dash(character: char) -> bool {
    matches!(character, '-' | '\u{2043}' | '\u{30fc}') || plain(character) == Some('-')
}

/// Name of a dash, with its number, because dashes look almost the same.
pub(crate) fn called(character: char) -> String {
    let name = match character {
        '\u{2010}' | '\u{2011}' => "typographic hyphen",
        '\u{2012}' => "figure dash",
        '\u{2013}' => "en dash",
        '\u{2014}' => "em dash",
        '\u{2015}' => "horizontal bar",
        '\u{2043}' => "hyphen bullet",
        '\u{2212}' => "minus sign",
        '\u{30fc}' => "Japanese long vowel mark",
        '\u{fe58}' => "small em dash",
        '\u{fe63}' => "small hyphen",
        '\u{ff0d}' => "full-width hyphen",
        _ => return named(character),
    };
    format!("{name} (U+{:04X})", u32::from(character))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::command;

    fn agent() -> Command {
        command("agent").expect("it is a command")
    }

    fn text(bytes: Vec<u8>) -> String {
        String::from_utf8(bytes).expect("it is text")
    }

    #[test]
    fn typographic_dashes_are_named() {
        for (word, expected) in [
            ("–encrypt=KEY", "The flag -encrypt starts with an en dash (U+2013): use a plain hyphen."),
            ("—encrypt", "The flag -encrypt starts with an em dash (U+2014): use a plain hyphen."),
            ("−node", "The flag -node starts with a minus sign (U+2212): use a plain hyphen."),
            ("－node", "The flag -node starts with a full-width hyphen (U+FF0D): use a plain hyphen."),
            ("‐node", "The flag -node starts with a typographic hyphen (U+2010): use a plain hyphen."),
            ("‑node", "The flag -node starts with a typographic hyphen (U+2011): use a plain hyphen."),
            ("﹣node", "The flag -node starts with a small hyphen (U+FE63): use a plain hyphen."),
            ("ーnode", "The flag -node starts with a Japanese long vowel mark (U+30FC): use a plain hyphen."),
            ("-–node", "The flag -node starts with an en dash (U+2013): use a plain hyphen."),
            ("–rpc–addr", "The flag -rpc-addr starts with an en dash (U+2013): use a plain hyphen."),
            ("\u{a0}-node", "The flag -node starts with a no-break space (U+00A0): remove it."),
            ("\u{200b}--node", "The flag -node starts with a zero-width space (U+200B): remove it."),
            ("\u{200d}-node", "The flag -node starts with an invisible character (U+200D): remove it."),
            (" -node", "The flag -node starts with a space: remove it."),
            ("–help", "The flag -help starts with an en dash (U+2013): use a plain hyphen."),
            (
                "–encryptS0meKeyThatIsGlued",
                "The flag -encrypt starts with an en dash (U+2013): use a plain hyphen.",
            ),
        ] {
            let told = TypographicFlag::read(word.as_bytes()).map(|dashed| dashed.message(&agent()));
            assert_eq!(told.as_deref(), Some(expected), "{word}");
        }
        for word in
            ["-node", "--node", "-", "–", "– a list", "–5", "−5", "–é", "web–1", " web", "", "x –node"]
        {
            assert_eq!(TypographicFlag::read(word.as_bytes()), None, "{word}");
        }
    }

    #[test]
    fn unknown_flag_error_never_echoes_a_value() {
        for (name, expected) in [
            ("nosuch", "-nosuch"),
            ("größe", "-größe"),
            ("encrypt-key-file", "-encrypt-key-file"),
            ("encrypt＝KEY", "-encrypt followed by ＝ (U+FF1D): write -encrypt=VALUE"),
            ("encrypt KEY", "-encrypt followed by space: write -encrypt=VALUE"),
            ("encrypt:KEY", "-encrypt followed by :: write -encrypt=VALUE"),
            ("syslog”", "-syslog followed by ” (U+201D): write -syslog alone"),
            ("encryptS0meKeyThatIsGlued", "-encrypt"),
            ("nosuch KEY", "-nosuch"),
            ("rpc–addr", "-rpc followed by – (U+2013): write - instead of – (U+2013)"),
        ] {
            let expected = format!("flag provided but not defined: {expected}");
            assert_eq!(text(undefined(&agent(), name.as_bytes())), expected);
        }
        assert_eq!(undefined(&agent(), b"\xff"), b"flag provided but not defined: -\xff");
    }

    #[test]
    fn flags_within_values_are_found() {
        let agent = agent();
        let flag = |name: &str| known(&agent, name.as_bytes()).expect("it is a flag");
        let inner = |name, value: &str| embedded(&agent, flag(name), value.as_bytes()).is_some();
        assert!(inner("node", "web -encrypt=KEY") && inner("tag", "a=b --encrypt=KEY"));
        assert!(!inner("event-handler", "x.sh -node=a") && !inner("node", "web -nosuch=1"));
        assert!(!inner("node", "-encrypt=KEY") && !inner("tag", "a=see -node"));
        let told = swallowed(&agent, flag("node"), b"-encrypt=KEY");
        let expected = "flag needs an argument: -node. It is followed by -encrypt; is a variable empty?";
        assert_eq!(told.as_deref(), Some(expected));
        assert_eq!(swallowed(&agent, flag("node"), b"-web"), None);
    }

    #[test]
    fn typographic_quotes_get_a_hint() {
        let expected = "The quotes are part of it: write \" instead of “ (U+201C).";
        assert_eq!(quoted("it", "“web-1”".as_bytes()).as_deref(), Some(expected));
        assert_eq!(quoted("it", "role=“web”".as_bytes()).as_deref(), Some(expected));
        assert!(is_key(b"5K9OtfP7efFrNKe5WCQvXvnaXJ5cWP0SvXiwe0kkjM4=") && !is_key(b"web=") && !is_key(b""));
        for plain in ["\"web\"", "web’s", "", "role=", "é"] {
            assert_eq!(quoted("it", plain.as_bytes()), None, "{plain}");
        }
    }
}
