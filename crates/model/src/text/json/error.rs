//! Errors about invalid JSON: Serf's message, and a remedy.
//!
//! Scripts match Serf's message, so it must stay the same. The remedy is for the person who wrote the file by hand, and
//! takes the text around the error into account. Invariant: no remedy quotes the file, which may hold secrets.

use super::Syntax;
use crate::text::encoding::HAS_NUL_BYTES;
use std::fmt;
use villein_core::character;
use villein_core::gotext::quote;

/// Words of other formats, with the JSON words for the same values.
const WORDS: [(&str, &str); 9] = [
    ("true", "true"),
    ("yes", "true"),
    ("on", "true"),
    ("false", "false"),
    ("no", "false"),
    ("off", "false"),
    ("null", "null"),
    ("none", "null"),
    ("nil", "null"),
];

/// Error about invalid JSON.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// Line number, from 1.
    pub line: usize,
    /// Serf's message, except that a character beyond ASCII is shown as it is.
    pub reason: String,
    /// Advice on how to correct the file.
    pub remedy: String,
}

/// Syntax error that the reader found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Why {
    /// There is nothing but white space.
    Empty,
    /// The text ends where this was expected.
    Cut(Expected),
    /// The next character is not allowed where this was expected.
    Unexpected(Expected),
    /// The number is too large.
    Number(String),
    /// A `/*` has no end.
    Comment,
    Depth,
}

/// Next part that the reader expected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expected {
    Value,
    Key,
    Colon,
    NextPair,
    NextElement,
    /// The rest of a word, with its next letter.
    Word(&'static str, char),
    /// A digit, with the name of the part of the number that it belongs to.
    Digit(&'static str),
    /// More characters of a text, or its end.
    Text,
    Escape,
    Hex,
    End,
}

/// Position at which the reader stopped.
pub(super) struct Place<'a> {
    pub(super) bytes: &'a [u8],
    pub(super) syntax: Syntax,
    pub(super) at: usize,
    /// Position of the first token.
    pub(super) start: usize,
    /// Whether a comma is the last token before this position.
    pub(super) is_after_comma: bool,
    /// The innermost open list or map: its opening bracket, and the line of that.
    pub(super) open: Option<(u8, usize)>,
    /// Position at which the last text begins.
    pub(super) text_at: usize,
}

impl Fault {
    pub(super) fn new(line: usize, why: &Why, place: &Place<'_>) -> Fault {
        let reason = match why {
            Why::Empty => "EOF".to_owned(),
            Why::Cut(_) => "unexpected EOF".to_owned(),
            Why::Unexpected(expected) => format!("invalid character '{}' {expected}", place.shown()),
            Why::Number(text) => {
                format!("json: cannot unmarshal number {text} into Go value of type float64")
            }
            Why::Comment => "unterminated comment".to_owned(),
            Why::Depth => "exceeded max depth".to_owned(),
        };
        let remedy = match why {
            _ if place.bytes.contains(&0) => format!("the file {HAS_NUL_BYTES}"),
            Why::Empty => "the file is empty".to_owned(),
            Why::Cut(expected) => place.what_is_missing(*expected),
            Why::Unexpected(expected) => place.remedy(*expected),
            Why::Number(_) => "write a smaller number".to_owned(),
            Why::Comment => format!("close the /* at line {line}, column {} with */", place.column()),
            Why::Depth => "reduce the nesting of arrays and objects".to_owned(),
        };
        Fault { line, reason, remedy }
    }
}

impl fmt::Display for Expected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Expected::Value => "looking for beginning of value",
            Expected::Key => "looking for beginning of object key string",
            Expected::Colon => "after object key",
            Expected::NextPair => "after object key:value pair",
            Expected::NextElement => "after array element",
            Expected::Word(word, wanted) => return write!(f, "in literal {word} (expecting '{wanted}')"),
            Expected::Digit(part) => return write!(f, "{part} numeric literal"),
            Expected::Text => "in string literal",
            Expected::Escape => "in string escape code",
            Expected::Hex => "in \\u hexadecimal character escape",
            Expected::End => "after top-level value",
        })
    }
}

impl Place<'_> {
    /// Character at this position; `None` for a byte that is not UTF-8.
    fn character(&self) -> Option<char> {
        let next = self.bytes[self.at..].utf8_chunks().next()?;
        next.valid().chars().next()
    }

    fn shown(&self) -> String {
        match self.character() {
            Some('\'') => "\\'".to_owned(),
            Some('"') => "\"".to_owned(),
            Some(character) => quote(character.to_string().as_bytes()).trim_matches('"').to_owned(),
            None => quote(&self.bytes[self.at..=self.at]).trim_matches('"').to_owned(),
        }
    }

    /// Column of this position in characters, from 1.
    fn column(&self) -> usize {
        let line = self.bytes[..self.at].rsplit(|byte| matches!(byte, b'\r' | b'\n')).next();
        String::from_utf8_lossy(line.unwrap_or_default()).chars().count() + 1
    }

    /// Whether the byte just before this position is of a certain kind, as in `5s`.
    fn touches(&self, is: fn(&u8) -> bool) -> bool {
        self.bytes[..self.at].last().is_some_and(is)
    }

    fn what_is_missing(&self, expected: Expected) -> String {
        match (expected, self.open) {
            (Expected::Text | Expected::Escape | Expected::Hex, _) => {
                self.other_quote().unwrap_or_else(|| "close the last string with \"".to_owned())
            }
            (_, Some((b'{', line))) => format!("close the {{ on line {line} with }}"),
            (_, Some((_, line))) => format!("close the [ on line {line} with ]"),
            (_, None) => "the file is truncated in the middle of a value".to_owned(),
        }
    }

    fn remedy(&self, expected: Expected) -> String {
        let Some(character) = self.character() else { return "save the file as UTF-8".to_owned() };
        if let Some(remedy) = self.other_format(expected) {
            return remedy;
        }
        // The text went on after its intended end, up to the beginning of the next text.
        let runs_on = expected == Expected::Text || character != '"' && self.touches(|byte| *byte == b'"');
        let other_quote = || self.other_quote().filter(|_| runs_on);
        if let Some(remedy) = character::remedy(character).or_else(other_quote) {
            return remedy;
        }
        let rest = &self.bytes[self.at..];
        let is_between = !matches!(expected, Expected::Text | Expected::Escape | Expected::Hex);
        let is_strict = self.syntax == Syntax::Strict;
        if is_strict && is_between && matches!(rest, [b'#', ..] | [b'/', b'/' | b'*', ..]) {
            return "delete the comment: the agent rewrites this file, so it must be plain JSON".to_owned();
        }
        match expected {
            Expected::Value | Expected::Key if character == '\'' => "write \" instead of '".to_owned(),
            Expected::Value | Expected::Key if matches!(character, '}' | ']' | ',') => match character {
                _ if !self.is_after_comma => format!("write a value before {character}"),
                // A trailing comma is allowed, so the bracket is of the wrong kind.
                '}' if !is_strict => self.separator(character, Expected::NextElement),
                ']' if !is_strict => self.separator(character, Expected::NextPair),
                _ => format!("delete the comma before {character}"),
            },
            Expected::Key => "put the key in double quotes".to_owned(),
            Expected::Value | Expected::Word(..) | Expected::Digit(_) => self.word(),
            Expected::Colon if character == '=' => "write : instead of =".to_owned(),
            Expected::Colon => "write : after the key".to_owned(),
            Expected::NextPair | Expected::NextElement => self.separator(character, expected),
            Expected::Text => match character {
                '\n' | '\r' => {
                    "close the string with \" on the same line, or write \\n for a line break".to_owned()
                }
                '\t' => "write \\t for a tab".to_owned(),
                other => format!("write \\u{:04x} for this control character", u32::from(other)),
            },
            Expected::Escape => "write \\\\ for a backslash".to_owned(),
            Expected::Hex => "write four hexadecimal digits after \\u, or \\\\ for a backslash".to_owned(),
            Expected::End => "delete what follows the value".to_owned(),
        }
    }

    /// Remedy for a word that is not a JSON value.
    fn word(&self) -> String {
        let is_letter = u8::is_ascii_alphabetic;
        let start = self.at - self.bytes[..self.at].iter().rev().take_while(|byte| is_letter(byte)).count();
        let length = self.bytes[start..].iter().take_while(|byte| is_letter(byte)).count();
        let word = &self.bytes[start..start + length];
        let meant = WORDS.iter().find(|(known, _)| known.as_bytes().eq_ignore_ascii_case(word));
        match meant {
            Some((_, meant)) => format!("write {meant}"),
            None => "put the value in double quotes".to_owned(),
        }
    }

    /// Remedy for a value that is followed by neither a comma nor the right bracket.
    fn separator(&self, character: char, expected: Expected) -> String {
        let end = if expected == Expected::NextPair { '}' } else { ']' };
        match character {
            ';' => "write , instead of ;".to_owned(),
            '}' | ']' => format!("write {end} instead of {character}, or before it"),
            ':' | '=' => "put key-value pairs between { and }".to_owned(),
            // As in 5s and 127.0.0.1.
            _ if self.touches(|byte| byte.is_ascii_alphanumeric() || *byte == b'.') => {
                "put the value in double quotes".to_owned()
            }
            // As in "say "hello"".
            _ if character != '"' && self.touches(|byte| *byte == b'"') => {
                "write \\\" for a quote inside a string".to_owned()
            }
            _ => "add the missing comma".to_owned(),
        }
    }

    /// Remedy for a text that ends with another kind of quotation mark.
    fn other_quote(&self) -> Option<String> {
        let text = str::from_utf8(&self.bytes[self.text_at..self.at]).ok()?;
        text.chars().find(|character| character::plain(*character) == Some('"')).and_then(character::remedy)
    }

    /// Remedy for a file that is written in another format.
    fn other_format(&self, expected: Expected) -> Option<String> {
        let is_value = matches!(expected, Expected::Value | Expected::Word(..) | Expected::Digit(_));
        if !is_value || self.open.is_some_and(|(bracket, _)| bracket == b'{') {
            return None;
        }
        let text = String::from_utf8_lossy(&self.bytes[self.start..]);
        let is_comment = |line: &&str| line.is_empty() || line.starts_with('#') || line.starts_with("//");
        let line = text.lines().map(str::trim).find(|line| !is_comment(line))?;
        if line.starts_with("```") {
            return Some("delete the lines with ```".to_owned());
        }
        let key = line
            .trim_start_matches(|character: char| character.is_alphanumeric() || "_-.".contains(character));
        let behind = key.trim_start();
        let is_key = key.len() < line.len();
        let format = if line.starts_with("---") || line.starts_with("- ") || is_key && behind.starts_with(':')
        {
            "YAML"
        } else if is_key && behind.starts_with(['=', '{'])
            || line.starts_with('[') && line.ends_with(']') && is_section(line)
        {
            "HCL, TOML or INI"
        } else {
            return None;
        };
        Some(format!("this looks like {format}; write JSON, like {{\"NAME\": \"VALUE\"}}"))
    }
}

/// Whether the line is a section header, such as `[name]`.
fn is_section(line: &str) -> bool {
    let name = line.trim_matches(['[', ']']);
    !name.is_empty() && name.chars().all(|character| character.is_ascii_alphabetic() || character == '_')
}

#[cfg(test)]
mod tests {
    use crate::text::json::{first, only};

    #[test]
    fn each_syntax_error_has_its_remedy() {
        let like = "write JSON, like {\"NAME\": \"VALUE\"}";
        let cases = [
            ("", "the file is empty"),
            ("{\n\"a\": [", "close the [ on line 2 with ]"),
            ("{\n\"a\": [],", "close the { on line 1 with }"),
            ("{\"a", "close the last string with \""),
            ("{\"a”", "write \" instead of ” (U+201D)"),
            ("tru", "the file is truncated in the middle of a value"),
            ("{“a”: 1}", "write \" instead of “ (U+201C)"),
            ("{\"a”: \"b\"}", "write \" instead of ” (U+201D)"),
            ("{\"a\": \"b”,\n\"c\": 1}", "write \" instead of ” (U+201D)"),
            ("{\"a\": \"“b”\" \"c\": 1}", "add the missing comma"),
            ("{\"a\"：1}", "write : instead of ： (U+FF1A)"),
            ("{\"a\":1，\"b\": 2}", "write , instead of ， (U+FF0C)"),
            ("{\u{a0}\"a\":1}", "write a plain space instead of the no-break space (U+00A0)"),
            ("{\u{200b}\"a\":1}", "delete the zero-width space (U+200B)"),
            ("{\"a\": \u{e9}}", "put the value in double quotes"),
            ("{\"a\": 1,]", "write } instead of ], or before it"),
            ("{\"a\": [1,}", "write ] instead of }, or before it"),
            ("[1, /* x */ ,]", "delete the comma before ,"),
            ("[1, [ // x,\n,]]", "write a value before ,"),
            ("{\"a\": /bin/x}", "put the value in double quotes"),
            ("/* x\n */\na: b", &format!("this looks like YAML; {like}")),
            ("{\"a\": 1,, \"b\": 2}", "delete the comma before ,"),
            ("{\"a\": }", "write a value before }"),
            ("{'a': 1}", "write \" instead of '"),
            ("{a: 1}", "put the key in double quotes"),
            ("{\"a\" = 1}", "write : instead of ="),
            ("{\"a\" 1}", "write : after the key"),
            ("{\"a\": True}", "write true"),
            ("{\"a\": no}", "write false"),
            ("{\"a\": nothing}", "put the value in double quotes"),
            ("{\"a\": 5s}", "put the value in double quotes"),
            ("{\"a\": 127.0.0.1}", "put the value in double quotes"),
            ("{\"a\": 1 \"b\": 2}", "add the missing comma"),
            ("{\"a\": 1; \"b\": 2}", "write , instead of ;"),
            ("{\"a\": [1}", "write ] instead of }, or before it"),
            ("[\"a\": 1]", "put key-value pairs between { and }"),
            ("{\"a\": \"say \"hi\"\"}", "write \\\" for a quote inside a string"),
            ("{\"a\": \"b\n\"}", "close the string with \" on the same line, or write \\n for a line break"),
            ("{\"a\": \"b\tc\"}", "write \\t for a tab"),
            ("{\"a\": \"b\x1bc\"}", "write \\u001b for this control character"),
            ("{\"a\": \"C:\\dir\"}", "write \\\\ for a backslash"),
            ("{\"a\": \"C:\\users\"}", "write four hexadecimal digits after \\u, or \\\\ for a backslash"),
            ("{\"a\": 1e999}", "write a smaller number"),
            ("node_name: a\ntags:\n  role: web\n", &format!("this looks like YAML; {like}")),
            ("---\n# x\na: b", &format!("this looks like YAML; {like}")),
            ("- a\n- b", &format!("this looks like YAML; {like}")),
            ("tags = { role = \"web\" }", &format!("this looks like HCL, TOML or INI; {like}")),
            ("[agent]\nbind = 1", &format!("this looks like HCL, TOML or INI; {like}")),
            ("hello", "put the value in double quotes"),
            ("```json\n{}\n```", "delete the lines with ```"),
        ];
        for (text, remedy) in cases {
            assert_eq!(first(text.as_bytes()).expect_err(text).remedy, remedy, "{text}");
        }
        assert_eq!(first(b"{\x93\x94").expect_err("it is no JSON").remedy, "save the file as UTF-8");
        assert_eq!(only(b"{} x").expect_err("it is no JSON").remedy, "delete what follows the value");
    }

    #[test]
    fn strict_files_get_a_hint_about_comments_and_trailing_commas() {
        let remedy = |text: &str| only(text.as_bytes()).expect_err(text).remedy;
        for text in ["{\n// x\n}", "{\"a\": 1 # x\n}", "{\"a\": /* x */ 1}", "# x\n{}"] {
            assert!(remedy(text).starts_with("delete the comment: "), "{text}");
        }
        assert_eq!(remedy("{\"a\": 1,\n}"), "delete the comma before }");
        assert_eq!(remedy("{\"a\": [1,]}"), "delete the comma before ]");
    }
}
