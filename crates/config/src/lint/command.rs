//! Lints shell commands: finds the programs that they start, and characters that a shell reads unexpectedly.
//!
//! This is not a full shell parser. It stops at a substitution or a here-document, and lists only the programs of the first
//! pipeline, which may install or mount the later ones. Invariant: it reports nothing that depends on running the command.

use super::{Flaw, name, tilde};
use crate::entry::exec;
use std::ops::Range;
use villein_core::character::{self, is_blank, plain};
use villein_template::shell_word;

/// Words that a shell understands without a program, separated by spaces.
const BUILT_IN: &str = ". : alias bg break builtin cd command continue declare echo eval exit export false fg getopts \
    hash jobs kill let local printf pushd pwd read readonly return set shift shopt source test times trap true type \
    typeset ulimit umask unalias unset wait";

/// Words that begin a compound command.
const KEYWORDS: [&str; 10] = ["if", "for", "while", "until", "case", "function", "select", "time", "{", "[["];

/// Result of reading a command line for a shell.
#[derive(Debug, Default)]
pub struct Line {
    /// The first mistake in the text.
    pub flaw: Option<Flaw>,
    pub(super) tokens: Vec<Token>,
    /// The bytes of each token in the text.
    pub(super) spans: Vec<Range<usize>>,
    /// Whether the tokens cover the whole text.
    pub(super) is_complete: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Token {
    Word(Word),
    Operator(String),
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Word {
    /// The word without its quotation marks.
    pub(super) text: String,
    /// Whether the shell may make another text of it.
    is_expanded: bool,
}

impl Line {
    /// Reads a command line.
    pub fn read(text: &str) -> Line {
        let mut line = Line::default();
        if text.starts_with("$ ") || text.starts_with("# ") && !text.contains('\n') {
            let reason = format!("starts with a shell prompt, '{}'", &text[..1]);
            line.flaw = Some(Flaw::new(reason, "remove the prompt"));
            return line;
        }
        let mut rest = text.trim_start_matches([' ', '\t']);
        while let Some(after) = line.token(rest) {
            line.spans.resize(line.tokens.len(), text.len() - rest.len()..text.len() - after.len());
            rest = after.trim_start_matches([' ', '\t']);
        }
        line.is_complete = rest.is_empty() || rest.starts_with('#');
        line
    }

    /// Programs that the line runs in any case, each with its arguments as far as they are known.
    pub fn programs(&self) -> Vec<Vec<&str>> {
        self.first_programs(false)
    }

    fn first_programs(&self, looks_past_exit: bool) -> Vec<Vec<&str>> {
        let is_operator =
            |token: &Token, test: fn(&str) -> bool| matches!(token, Token::Operator(text) if test(text));
        let ends = |token: &Token| is_operator(token, |text| text != "|" && !text.contains(['<', '>']));
        let (first, rest) =
            self.tokens.split_at(self.tokens.iter().position(ends).unwrap_or(self.tokens.len()));
        // The line defines a function, or has an answer to a program that is missing.
        let only_fails = looks_past_exit && is_or_fail(rest);
        if !only_fails
            && rest
                .first()
                .is_some_and(|next| is_operator(next, |text| text.starts_with('(') || text == "||"))
        {
            return Vec::new();
        }
        let commands = first.split(|token| is_operator(token, |text| text == "|"));
        commands.map_while(program).filter(|words| !words.is_empty()).collect()
    }

    /// Reads one token, and returns the text after it. `None` ends the reading.
    fn token<'a>(&mut self, text: &'a str) -> Option<&'a str> {
        if text.is_empty() || text.starts_with("<<") {
            return None;
        }
        if text.starts_with('#') {
            return text.find('\n').map(|end| &text[end..]);
        }
        if let Some(rest) = text.strip_prefix("\\\n") {
            return Some(rest);
        }
        // The number of a descriptor belongs to its redirection.
        let bare = text.trim_start_matches(|digit: char| digit.is_ascii_digit());
        let text = if bare.starts_with(['<', '>']) { bare } else { text };
        let rest = text.trim_start_matches(is_operator);
        if rest.len() == text.len() {
            return self.word(text);
        }
        self.tokens.push(Token::Operator(text[..text.len() - rest.len()].to_owned()));
        Some(rest)
    }

    fn word<'a>(&mut self, text: &'a str) -> Option<&'a str> {
        let (mut word, mut mark, mut end) = (Word::default(), None, text.len());
        let mut characters = text.char_indices();
        while let Some((at, character)) = characters.next() {
            match (mark, character) {
                (Some(open), _) if open == character => mark = None,
                (Some('\''), _) => word.text.push(character),
                (_, '`') => return None,
                (_, '$') if text[at + 1..].starts_with(['(', '{', '\'']) => return None,
                // This is how `quoted` writes an apostrophe.
                (None, '\\') if text[at + 1..].starts_with('\'') => {
                    word.text.push('\'');
                    characters.next();
                }
                (_, '\\') => {
                    word.is_expanded = true;
                    characters.next();
                }
                (None, '"' | '\'') => mark = Some(character),
                (None, _) if matches!(character, ' ' | '\t') || is_operator(character) => {
                    end = at;
                    break;
                }
                _ => {
                    if mark.is_none() && self.flaw.is_none() {
                        self.flaw = pasted(&text[..at], character, &text[at + character.len_utf8()..]);
                    }
                    word.is_expanded |= character == '$' || mark.is_none() && "~*?[{".contains(character);
                    word.text.push(character);
                }
            }
        }
        if let Some(mark) = mark {
            let remedy = format!("close it, or escape it as \\{mark}");
            self.flaw.get_or_insert(Flaw::new(format!("has an unclosed {mark} quote"), remedy));
            return None;
        }
        self.tokens.push(Token::Word(word));
        Some(&text[end..])
    }
}

/// The programs without which a line fails: those of [`Line::programs`], also before `|| exit 1`.
pub fn required_programs(line: &Line) -> Vec<Vec<&str>> {
    line.first_programs(true)
}

/// Whether these tokens are `|| exit 1` or the like, which only pass a failure on.
pub(super) fn is_or_fail(tokens: &[Token]) -> bool {
    match tokens {
        [Token::Operator(or), Token::Word(word)] => or == "||" && matches!(&*word.text, "exit" | "false"),
        [Token::Operator(or), Token::Word(word), Token::Word(status)] => {
            or == "||" && word.text == "exit" && status.text != "0"
        }
        _ => false,
    }
}

/// Names a command by its program alone, for readers who must not see its variables and arguments.
///
/// Unlike [`Line::programs`] it also names a built-in or a program before `||`. If only running the line would tell
/// the program, the name is `sh`.
pub fn program_name(command: &[u8]) -> String {
    let line = Line::read(&String::from_utf8_lossy(command));
    for token in &line.tokens {
        match token {
            // The next word is a file or an element of an array.
            Token::Operator(text) if text.contains(['<', '>', '(']) => break,
            Token::Operator(_) => {}
            Token::Word(Word { text, .. }) if text == "exec" || text == "!" || is_assignment(text) => {}
            Token::Word(Word { text, .. }) => return path_prefix(text),
        }
    }
    "sh".to_owned()
}

fn is_assignment(word: &str) -> bool {
    word.split_once('=').is_some_and(|(name, _)| name.chars().all(|one| one.is_alphanumeric() || one == '_'))
}

/// Cuts a word where it stops looking like a path. By mistake it may be a URL, or a whole command in quotes.
fn path_prefix(word: &str) -> String {
    let is_plain = |character: char| character.is_alphanumeric() || "-_./+~$".contains(character);
    let plain = word.split(|character| !is_plain(character)).next().unwrap_or_default();
    let first = plain.split('/').next().unwrap_or_default();
    let is_host = first == "localhost" || first.trim_start_matches('.').contains('.');
    let shown = if is_host { first } else { plain };
    if shown == word { word.to_owned() } else { format!("{shown}…") }
}

fn is_operator(character: char) -> bool {
    "|&;<>()\n".contains(character)
}

/// Known words of a simple command, from its program on; none if it needs no program. `None` for other commands.
fn program(tokens: &[Token]) -> Option<Vec<&str>> {
    let mut words = Vec::new();
    for token in tokens {
        let Token::Word(Word { text, is_expanded }) = token else { break };
        if words.is_empty() {
            if KEYWORDS.contains(&text.as_str()) || text.starts_with("PATH=") || text.starts_with('-') {
                return None;
            }
            if text == "exec" || text == "!" || text.contains('=') && !text.starts_with(['/', '.']) {
                continue;
            }
        }
        if *is_expanded || words.is_empty() && BUILT_IN.split(' ').any(|known| known == text) {
            break;
        }
        words.push(text.as_str());
    }
    Some(words)
}

/// Lints a character outside of quotation marks. `before` is the beginning of its word.
fn pasted(before: &str, character: char, after: &str) -> Option<Flaw> {
    if character == '\r' {
        return Some(Flaw::new("contains a carriage return (Windows line ending)", "delete the \\r"));
    }
    let is_syntax = match plain(character) {
        Some('-') => {
            matches!(before, "" | "-")
                && after.starts_with(|next: char| next.is_ascii_alphabetic() || next == '-')
        }
        Some('"' | '\'') => before.is_empty() || before.ends_with('='),
        _ => is_blank(character),
    };
    let remedy = character::remedy(character).filter(|_| is_syntax)?;
    // Word processors make an em dash of two hyphens.
    let remedy = if character == '—' { remedy.replacen('-', "--", 1) } else { remedy };
    Some(Flaw::new("contains a character that looks like shell syntax but is not", remedy))
}

/// Lints a command that must run for as long as its work does.
pub(super) fn in_background(text: &str) -> Option<Flaw> {
    let is_sent = text.trim_end().ends_with('&')
        && Line::read(text).tokens.last() == Some(&Token::Operator("&".into()));
    is_sent.then(|| {
        Flaw::new("exits immediately, because it starts its program in the background", "remove the &")
    })
}

/// Lints the `reload` of a generated file, for which `villein reload` waits.
pub(super) fn awaits_itself(text: &str) -> Option<Flaw> {
    let line = Line::read(text);
    let is_end = |token: &Token| matches!(token, Token::Operator(text) if !text.contains(['<', '>']));
    line.tokens.split_inclusive(is_end).any(is_awaited_reload).then(|| {
        Flaw::new(
            "runs 'villein reload', which would wait for this very command, and so fails",
            "write 'systemctl reload villein', or send the agent SIGHUP",
        )
    })
}

/// Whether a simple command, with the operator that ends it, reloads the local agent in the foreground.
fn is_awaited_reload(tokens: &[Token]) -> bool {
    let words = tokens.iter().filter_map(|token| match token {
        Token::Word(word) => Some(word.text.as_str()),
        Token::Operator(_) => None,
    });
    let is_prefix = |word: &&str| {
        ["sudo", "exec", "env", "then", "else", "do", "{"].contains(word) || is_assignment(word)
    };
    let words: Vec<&str> = words.skip_while(is_prefix).collect();
    let [program, "reload", flags @ ..] = &words[..] else { return false };

    program.rsplit('/').next() == Some("villein")
        && !flags.iter().any(|flag| flag.contains("-dry-run") || flag.contains("-rpc-addr"))
        && tokens.last() != Some(&Token::Operator("&".into()))
}

/// Lints a command that validates the new version of the file `path`.
pub fn without_draft(text: &str, path: &str) -> Option<Flaw> {
    if text.contains("{}") {
        return None;
    }
    let has_word = |wanted: &str| text.split([' ', '=', '"', '\'']).any(|word| word == wanted);
    let (typed, reason) = if has_word("%s") {
        ("%s", "%s is Ansible's placeholder for the new file")
    } else if let Some(typed) = ["{{.src}}", "{{ .src }}"].into_iter().find(|typed| text.contains(typed)) {
        (typed, "{{.src}} is confd's placeholder for the new file")
    } else if !path.is_empty() && has_word(path) {
        (path, "tests the old file, not the new one")
    } else {
        return None;
    };
    let (before, after) = text.rsplit_once(typed)?;
    Some(Flaw::new(reason, format!("write {before}{{}}{after}")))
}

/// Lints an entry of `exec.allow`.
pub fn without_shell(entry: &str) -> Option<Flaw> {
    let words = exec::words(entry);
    let ends_entry = |word: &String| word.ends_with(',') && word.len() > 1 && !word.starts_with('-');
    if words.first()?.contains(',') || words.iter().any(ends_entry) && !entry.contains(['"', '\'']) {
        let entries: Vec<&str> = entry.split(',').map(str::trim).filter(|part| !part.is_empty()).collect();
        return Some(Flaw::new(
            "is read as a single command that contains a comma",
            format!("write {}", name::listed(&entries)),
        ));
    }
    tilde(&words[0])
}

/// A word as one types it for a shell. Unlike [`shell_word`], it leaves `{}` and the letters of other scripts unquoted.
pub fn quoted(word: &str) -> String {
    let is_plain = |character: char| character.is_alphanumeric() || "-_./=:,+@%".contains(character);
    if word == "{}" || !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    shell_word(word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reload_of_a_file_is_flagged_only_if_it_awaits_the_local_agent() {
        for (command, is_flagged) in [
            ("villein reload", true),
            ("A=1 exec /usr/bin/villein reload -force >/dev/null 2>&1", true),
            ("nginx -s reload && sudo villein reload || true", true),
            ("systemctl reload villein", false),
            ("villein reload -dry-run", false),
            ("villein reload -rpc-addr=127.0.0.1:7374", false),
            ("villein reload >/dev/null 2>&1 &", false),
            ("ssh web2 villein reload", false),
            ("echo villein reload", false),
        ] {
            assert_eq!(awaits_itself(command).is_some(), is_flagged, "{command}");
        }
    }

    #[test]
    fn a_command_is_named_by_its_program_alone() {
        for (command, name) in [
            ("/usr/bin/notify -t SECRET", "/usr/bin/notify"),
            ("AUTH='Bearer SECRET' ./deploy.sh", "./deploy.sh"),
            ("A=\"x SECRET\" B=x\\ SECRET exec bin/deploy.sh", "bin/deploy.sh"),
            ("A=SECRET; $HOME/deploy || exit 1", "$HOME/deploy"),
            ("# SECRET\ndeploy.sh SECRET", "deploy.sh"),
            ("export A=SECRET; deploy", "export"),
            ("A=$(echo SECRET) deploy", "sh"),
            ("A=(x SECRET) deploy", "sh"),
            ("A='x SECRET deploy", "sh"),
            ("<SECRET deploy", "sh"),
            ("'curl -u admin:SECRET'", "curl…"),
            ("https://chat.example/SECRET", "https…"),
            ("chat.example/hook/SECRET", "chat.example…"),
            ("127.0.0.1:1/health?token=SECRET", "127.0.0.1…"),
        ] {
            assert_eq!(program_name(command.as_bytes()), name, "{command}");
        }
    }
}
