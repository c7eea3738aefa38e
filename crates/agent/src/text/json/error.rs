//! Errors about invalid JSON: Serf's message, and a remedy.
//!
//! Scripts match Serf's message, so it must stay the same. The remedy is for the person who wrote the file by hand, and
//! takes the text around the error into account. Invariant: no remedy repeats a text of the file, because that may be a
//! secret.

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
pub(crate) struct Fault {
    /// Line number, from 1.
    pub(crate) line: usize,
    /// Serf's message, except that a character beyond ASCII is shown as it is.
    pub(crate) reason: String,
    /// Advice on how to correct the file.
    pub(crate) remedy: String,
}

/// Mistake that the reader found.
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
    pub(super) at: usize,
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
            Why::Depth => "exceeded max depth".to_owned(),
        };
        let remedy = match why {
            Why::Empty => "the file is empty".to_owned(),
            Why::Cut(expected) => place.what_is_missing(*expected),
            Why::Unexpected(expected) => place.remedy(*expected),
            Why::Number(_) => "write a smaller number".to_owned(),
            Why::Depth => "write fewer brackets inside of each other".to_owned(),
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

    /// Last byte before this position that is not white space.
    fn before(&self) -> Option<u8> {
        self.bytes[..self.at].trim_ascii_end().last().copied()
    }

    /// Whether the byte just before this position is of a certain kind, as in `5s`.
    fn touches(&self, is: fn(&u8) -> bool) -> bool {
        self.bytes[..self.at].last().is_some_and(is)
    }

    fn what_is_missing(&self, expected: Expected) -> String {
        match (expected, self.open) {
            (Expected::Text | Expected::Escape | Expected::Hex, _) => {
                self.other_quote().unwrap_or_else(|| "close the last text with \"".to_owned())
            }
            (_, Some((b'{', line))) => format!("close the {{ of line {line} with }}"),
            (_, Some((_, line))) => format!("close the [ of line {line} with ]"),
            (_, None) => "the file ends inside of a word or number".to_owned(),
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
        if is_between && (rest.starts_with(b"//") || rest.starts_with(b"/*") || character == '#') {
            return "JSON has no comments: delete it".to_owned();
        }
        match expected {
            Expected::Value | Expected::Key if character == '\'' => "write \" instead of '".to_owned(),
            Expected::Value | Expected::Key if matches!(character, '}' | ']' | ',') => match self.before() {
                Some(b',') => format!("delete the comma before {character}"),
                _ => format!("write a value before {character}"),
            },
            Expected::Key => "put the key in double quotes".to_owned(),
            Expected::Value | Expected::Word(..) | Expected::Digit(_) => self.word(),
            Expected::Colon if character == '=' => "write : instead of =".to_owned(),
            Expected::Colon => "write : behind the key".to_owned(),
            Expected::NextPair | Expected::NextElement => self.separator(character, expected),
            Expected::Text => match character {
                '\n' | '\r' => "close the text with \" on its line, or write \\n for a line break".to_owned(),
                '\t' => "write \\t for a tab".to_owned(),
                other => format!("write \\u{:04x} for it", u32::from(other)),
            },
            Expected::Escape => "write \\\\ for a backslash".to_owned(),
            Expected::Hex => "write four hexadecimal digits behind \\u, or \\\\ for a backslash".to_owned(),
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
            None => "put the text in double quotes".to_owned(),
        }
    }

    /// Remedy for a value that is followed by neither a comma nor the right bracket.
    fn separator(&self, character: char, expected: Expected) -> String {
        let end = if expected == Expected::NextPair { '}' } else { ']' };
        match character {
            ';' => "write , instead of ;".to_owned(),
            '}' | ']' => format!("write {end} instead of {character}, or before it"),
            ':' | '=' => "pairs stand between { and }".to_owned(),
            // As in 5s and 127.0.0.1.
            _ if self.touches(|byte| byte.is_ascii_alphanumeric() || *byte == b'.') => {
                "put the text in double quotes".to_owned()
            }
            // As in "say "hello"".
            _ if character != '"' && self.touches(|byte| *byte == b'"') => {
                "write \\\" for a quote inside of a text".to_owned()
            }
            _ => "write a comma before it".to_owned(),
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
        let text = String::from_utf8_lossy(self.bytes);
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
    fn each_fault_has_its_remedy() {
        let like = "write JSON, like {\"NAME\": \"VALUE\"}";
        let cases = [
            ("", "the file is empty"),
            ("{\n\"a\": [", "close the [ of line 2 with ]"),
            ("{\n\"a\": [],", "close the { of line 1 with }"),
            ("{\"a", "close the last text with \""),
            ("{\"a”", "write \" instead of ” (U+201D)"),
            ("tru", "the file ends inside of a word or number"),
            ("{“a”: 1}", "write \" instead of “ (U+201C)"),
            ("{\"a”: \"b\"}", "write \" instead of ” (U+201D)"),
            ("{\"a\": \"b”,\n\"c\": 1}", "write \" instead of ” (U+201D)"),
            ("{\"a\": \"“b”\" \"c\": 1}", "write a comma before it"),
            ("{\"a\"：1}", "write : instead of ： (U+FF1A)"),
            ("{\"a\":1，\"b\": 2}", "write , instead of ， (U+FF0C)"),
            ("{\u{a0}\"a\":1}", "write a plain space instead of the no-break space (U+00A0)"),
            ("{\u{200b}\"a\":1}", "delete the zero-width space (U+200B)"),
            ("{\"a\": \u{e9}}", "put the text in double quotes"),
            ("{\n// x\n}", "JSON has no comments: delete it"),
            ("{\"a\": 1 # x\n}", "JSON has no comments: delete it"),
            ("{\"a\": /* x */ 1}", "JSON has no comments: delete it"),
            ("# x\n{}", "JSON has no comments: delete it"),
            ("{\"a\": 1,\n}", "delete the comma before }"),
            ("{\"a\": [1,]}", "delete the comma before ]"),
            ("{\"a\": 1,, \"b\": 2}", "delete the comma before ,"),
            ("{\"a\": }", "write a value before }"),
            ("{'a': 1}", "write \" instead of '"),
            ("{a: 1}", "put the key in double quotes"),
            ("{\"a\" = 1}", "write : instead of ="),
            ("{\"a\" 1}", "write : behind the key"),
            ("{\"a\": True}", "write true"),
            ("{\"a\": no}", "write false"),
            ("{\"a\": nothing}", "put the text in double quotes"),
            ("{\"a\": 5s}", "put the text in double quotes"),
            ("{\"a\": 127.0.0.1}", "put the text in double quotes"),
            ("{\"a\": 1 \"b\": 2}", "write a comma before it"),
            ("{\"a\": 1; \"b\": 2}", "write , instead of ;"),
            ("{\"a\": [1}", "write ] instead of }, or before it"),
            ("[\"a\": 1]", "pairs stand between { and }"),
            ("{\"a\": \"say \"hi\"\"}", "write \\\" for a quote inside of a text"),
            ("{\"a\": \"b\n\"}", "close the text with \" on its line, or write \\n for a line break"),
            ("{\"a\": \"b\tc\"}", "write \\t for a tab"),
            ("{\"a\": \"b\x1bc\"}", "write \\u001b for it"),
            ("{\"a\": \"C:\\dir\"}", "write \\\\ for a backslash"),
            ("{\"a\": \"C:\\users\"}", "write four hexadecimal digits behind \\u, or \\\\ for a backslash"),
            ("{\"a\": 1e999}", "write a smaller number"),
            ("node_name: a\ntags:\n  role: web\n", &format!("this looks like YAML; {like}")),
            ("---\n# x\na: b", &format!("this looks like YAML; {like}")),
            ("- a\n- b", &format!("this looks like YAML; {like}")),
            ("tags = { role = \"web\" }", &format!("this looks like HCL, TOML or INI; {like}")),
            ("[agent]\nbind = 1", &format!("this looks like HCL, TOML or INI; {like}")),
            ("hello", "put the text in double quotes"),
            ("```json\n{}\n```", "delete the lines with ```"),
        ];
        for (text, remedy) in cases {
            assert_eq!(first(text.as_bytes()).expect_err(text).remedy, remedy, "{text}");
        }
        assert_eq!(first(b"{\x93\x94").expect_err("it is no JSON").remedy, "save the file as UTF-8");
        assert_eq!(only(b"{} x").expect_err("it is no JSON").remedy, "delete what follows the value");
    }
}
