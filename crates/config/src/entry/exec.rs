//! The allowlist of commands that other hosts may run on this one, and the keys that must sign them (`exec`).
//!
//! Entries and commands are compared argument by argument, so an argument cannot inject another. Invariant: an empty list
//! allows nothing.

use villein_core::character;
use villein_core::text::Text;
use villein_model::ssh::PublicKey;

/// Programs that run their standard input if they get no script.
const INTERPRETERS: [&str; 14] = [
    "ash", "bash", "csh", "dash", "fish", "ksh", "lua", "node", "perl", "php", "python", "ruby", "sh", "zsh",
];

/// Programs that start the program in their arguments.
const WRAPPERS: [&str; 8] = ["busybox", "doas", "env", "nice", "nohup", "runuser", "sudo", "timeout"];

/// Commands that the configuration allows, and how they are run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Allowed {
    patterns: Vec<Pattern>,
    /// Whether requests may come without encryption.
    pub plain: bool,
    /// User who runs the commands; `None` for the user of the agent.
    pub user: Option<Text>,
    /// If there are any, every request needs a signature by one of them.
    pub keys: Vec<AuthorizedKey>,
    /// What applies while there are no keys; `None` if that depends on whether the host has had any.
    pub requires_signature: Option<bool>,
}

/// An entry of `exec.authorized_keys`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthorizedKey {
    pub key: PublicKey,
    /// Its fingerprint and comment, for the log.
    pub shown: String,
}

impl AuthorizedKey {
    pub fn new(line: &[u8]) -> Result<AuthorizedKey, &'static str> {
        let (key, comment) = PublicKey::parse_line(line)?;
        Ok(AuthorizedKey { key, shown: format!("{} {comment}", key.fingerprint()).trim_end().to_owned() })
    }
}

/// One entry of the list.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Pattern {
    words: Vec<Text>,
    /// Whether any further words may follow.
    allows_more: bool,
}

impl Allowed {
    /// Reads the entries. `Err` holds the place of a wrong entry, and the reason.
    pub fn new(entries: &[Text], plain: bool, user: Option<Text>) -> Result<Allowed, (usize, String)> {
        let patterns =
            entries.iter().enumerate().map(|(at, entry)| Pattern::new(entry).map_err(|why| (at, why)));
        Ok(Allowed { patterns: patterns.collect::<Result<_, _>>()?, plain, user, ..Allowed::default() })
    }

    /// Whether any command is allowed.
    pub fn is_on(&self) -> bool {
        !self.patterns.is_empty()
    }

    /// The places of the entries that let the caller choose arguments or code.
    pub fn broad_entries(&self) -> impl Iterator<Item = usize> {
        let entries = self.patterns.iter().enumerate();
        entries.filter(|(_, pattern)| pattern.allows_more || pattern.runs_its_input()).map(|(at, _)| at)
    }

    pub fn allows(&self, command: &[&[u8]]) -> bool {
        self.patterns.iter().any(|pattern| pattern.matches(command))
    }
}

impl Pattern {
    fn new(entry: &[u8]) -> Result<Pattern, String> {
        let mut words = split(entry)?;
        let allows_more = words.pop_if(|word| word.is_star()).is_some();
        if let Some(remedy) = String::from_utf8_lossy(entry).chars().find_map(character::remedy) {
            return Err(remedy);
        }
        let plain = |characters: &'static [u8]| {
            let is_meant =
                |word: &&Word| !word.is_quoted && word.text.iter().any(|byte| characters.contains(byte));
            words.iter().find(is_meant).map(|word| String::from_utf8_lossy(&word.text).into_owned())
        };
        if let Some(word) = plain(b"|&;<>$`") {
            return Err(format!(
                "'{word}' is shell syntax, but commands run without a shell: write sh -c '...', or put '{word}' in quotes"
            ));
        }
        if let Some(word) = plain(b"*") {
            return Err(format!(
                "* is a wildcard only as the whole last argument; put '{word}' in quotes to match it literally"
            ));
        }
        if words.is_empty() && !allows_more {
            return Err("is empty".to_owned());
        }
        Ok(Pattern { words: words.into_iter().map(|word| Text::from(word.text)).collect(), allows_more })
    }

    /// Whether it starts a known interpreter without a script. The caller supplies the standard input.
    fn runs_its_input(&self) -> bool {
        let is_among = |word: &Text, names: &[&str]| {
            let path = word.to_string();
            let name = path.rsplit('/').next().unwrap_or_default();
            names.contains(&name.trim_end_matches(|last: char| last.is_ascii_digit() || last == '.'))
        };
        let Some(at) = self.words.iter().position(|word| is_among(word, &INTERPRETERS)) else { return false };
        if at > 0 && !is_among(&self.words[0], &WRAPPERS) {
            return false;
        }

        let means_input = |word: &Text| matches!(&**word, b"-" | b"-s" | b"/dev/stdin");
        let script = self.words[at + 1..].iter().find(|word| means_input(word) || !word.starts_with(b"-"));
        script.is_none_or(means_input)
    }

    fn matches(&self, command: &[&[u8]]) -> bool {
        let begins = command.len() >= self.words.len()
            && self.words.iter().zip(command).all(|(word, given)| **word == **given);
        begins && !command.is_empty() && (self.allows_more || command.len() == self.words.len())
    }
}

/// The fixed words of an entry; none if the entry is wrong.
pub fn words(entry: &str) -> Vec<String> {
    Pattern::new(entry.as_bytes())
        .map_or_default(|pattern| pattern.words.iter().map(Text::to_string).collect())
}

/// A word of an entry.
#[derive(Debug, Default)]
struct Word {
    text: Vec<u8>,
    is_quoted: bool,
}

impl Word {
    fn is_star(&self) -> bool {
        !self.is_quoted && self.text == b"*"
    }
}

/// Splits an entry at white space. Quotation marks of either kind hold a word together, and every character between
/// them stands for itself.
fn split(entry: &[u8]) -> Result<Vec<Word>, String> {
    let mut words = Vec::new();
    let mut word: Option<Word> = None;
    let mut mark = None;
    for &byte in entry {
        match (mark, byte) {
            (Some(open), _) if open == byte => mark = None,
            (None, b'"' | b'\'') => {
                mark = Some(byte);
                word.get_or_insert_default().is_quoted = true;
            }
            (None, _) if byte.is_ascii_whitespace() => words.extend(word.take()),
            _ => word.get_or_insert_default().text.push(byte),
        }
    }
    if mark.is_some() {
        return Err("has an unclosed quote".to_owned());
    }
    words.extend(word);
    Ok(words)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn allowed(entries: &[&str]) -> Allowed {
        let entries: Vec<Text> = entries.iter().map(|entry| Text::from(*entry)).collect();
        Allowed::new(&entries, false, None).expect("the entries are right")
    }

    fn allows(entry: &str, command: &[&str]) -> bool {
        let command: Vec<&[u8]> = command.iter().map(|word| word.as_bytes()).collect();
        allowed(&[entry]).allows(&command)
    }

    #[test]
    fn words_are_compared_as_words() {
        for (entry, command, expected) in [
            ("uptime", &["uptime"][..], true),
            ("uptime", &["uptime", "-p"], false),
            ("uptime", &["/usr/bin/uptime"], false),
            ("systemctl is-active *", &["systemctl", "is-active", "nginx"], true),
            ("systemctl is-active *", &["systemctl", "is-active"], true),
            ("systemctl is-active *", &["systemctl", "stop", "nginx"], false),
            ("systemctl is-active *", &["systemctl", "is-active nginx"], false),
            ("systemctl is-active nginx", &["systemctl", "is-active", "nginx", "; reboot"], false),
            ("sh -c 'reboot now'", &["sh", "-c", "reboot now"], true),
            ("sh -c 'reboot now'", &["sh", "-c", "reboot", "now"], false),
            ("ls '*'", &["ls", "*"], true),
            ("ls '*'", &["ls", "/"], false),
            ("*", &["anything", "at all"], true),
            ("*", &[], false),
            ("", &[], false),
        ] {
            if entry.is_empty() {
                assert!(!Allowed::default().allows(&[]) && !Allowed::default().is_on());
            } else {
                assert_eq!(allows(entry, command), expected, "{entry}: {command:?}");
            }
        }
    }

    #[test]
    fn wrong_entries_are_named() {
        for (entry, why) in [
            (" ", "is empty"),
            ("sh -c 'x", "has an unclosed quote"),
            ("deploy-* 1", "* is a wildcard only as the whole last argument"),
            ("a * b", "* is a wildcard only as the whole last argument"),
            ("uptime | wc -l", "'|' is shell syntax"),
            ("echo $HOME", "'$HOME' is shell syntax"),
            ("\u{201c}uptime\u{201d}", "write \" instead of"),
        ] {
            let (at, told) = Allowed::new(&["ok".into(), entry.into()], false, None).expect_err(entry);
            assert!(at == 1 && told.starts_with(why), "{entry}: {told}");
        }
    }

    proptest! {
        /// A command that is written into the list word by word, in quotation marks, allows itself and nothing longer.
        #[test]
        fn a_command_allows_itself(words in prop::collection::vec("[a-z*; |$]{0,6}", 1..5)) {
            let entry: Vec<String> = words.iter().map(|word| format!("'{word}'")).collect();
            let mut command: Vec<&str> = words.iter().map(String::as_str).collect();
            prop_assert!(allows(&entry.join(" "), &command));
            command.push("x");
            prop_assert!(!allows(&entry.join(" "), &command));
        }
    }
}
