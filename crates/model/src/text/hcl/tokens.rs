//! Splits HCL 1 into tokens, and decodes its strings, heredocs and numbers.
//!
//! Invariant: nothing is expanded. `${VAR}` and `%{http_code}` are text, for the shell or for curl.

use super::{Error, Reason};
use serde_json::{Number, Value};

#[derive(Debug, PartialEq)]
pub(super) enum Token {
    /// A name without quotes.
    Word(String),
    /// A string in quotes, which is a key or a value.
    Quoted(String),
    /// A number, a boolean or a heredoc.
    Literal(Value),
    /// Any other character.
    Symbol(char),
    End,
}

pub(super) struct Tokens<'a> {
    text: &'a str,
    rest: &'a str,
    start: usize,
}

impl<'a> Tokens<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Tokens { text, rest: text, start: 0 }
    }

    /// The offset of the latest token.
    pub(super) fn start(&self) -> usize {
        self.start
    }

    /// An error in the line of the latest token.
    pub(super) fn error(&self, reason: Reason) -> Error {
        self.error_at(self.start, reason)
    }

    pub(super) fn error_at(&self, offset: usize, reason: Reason) -> Error {
        Error::after(&self.text.as_bytes()[..offset], reason)
    }

    pub(super) fn read(&mut self) -> Result<Token, Error> {
        self.skip_comments().and_then(|()| self.token()).map_err(|reason| self.error(reason))
    }

    fn skip_comments(&mut self) -> Result<(), Reason> {
        loop {
            self.rest = self.rest.trim_ascii_start();
            // An error at the end belongs to the last line with text.
            if self.rest.is_empty() {
                return Ok(());
            }
            self.start = self.text.len() - self.rest.len();

            if self.skip("#") || self.skip("//") {
                self.take_while(|character| character != '\n');
            } else if self.skip("/*") {
                self.rest = self.rest.split_once("*/").ok_or(Reason::Unclosed("/*", "*/"))?.1;
            } else {
                return Ok(());
            }
        }
    }

    fn token(&mut self) -> Result<Token, Reason> {
        if self.skip("\"") {
            return self.string().map(Token::Quoted);
        }
        if self.skip("<<") {
            return self.heredoc().map(|text| Token::Literal(text.into()));
        }
        if self.rest.starts_with(|first: char| first.is_ascii_digit() || first == '-') {
            let word = self.take_while(|character| is_in_word(character) || character == '+');
            return number(word).map(|number| Token::Literal(number.into())).ok_or(Reason::Number);
        }

        Ok(match self.take_while(is_in_word) {
            "" => self.character().map_or(Token::End, Token::Symbol),
            "true" => Token::Literal(true.into()),
            "false" => Token::Literal(false.into()),
            word => Token::Word(word.to_owned()),
        })
    }

    /// Reads a string after its opening quote.
    fn string(&mut self) -> Result<String, Reason> {
        // Escapes can spell a character byte by byte.
        let mut bytes = Vec::new();
        loop {
            match self.character() {
                None | Some('\n') => return Err(Reason::Unclosed("\"", "\"")),
                Some('"') => return String::from_utf8(bytes).map_err(|_| Reason::Escape),
                Some('\\') => self.escape(&mut bytes).ok_or(Reason::Escape)?,
                Some('$') if self.rest.starts_with('{') => {
                    bytes.push(b'$');
                    bytes.extend_from_slice(self.braces()?.as_bytes());
                }
                Some(character) => push(&mut bytes, character),
            }
        }
    }

    /// Reads the `{…}` after a `$`, in which quotes, backslashes and line breaks stay as they are.
    fn braces(&mut self) -> Result<&'a str, Reason> {
        let mut depth = 0;
        let end = self.rest.bytes().position(|byte| {
            depth += i32::from(byte == b'{') - i32::from(byte == b'}');
            depth == 0
        });
        end.and_then(|end| self.take(end + 1)).ok_or(Reason::Unclosed("${", "}"))
    }

    /// Decodes an escape after its backslash. The escapes are Go's.
    fn escape(&mut self, bytes: &mut Vec<u8>) -> Option<()> {
        if self.rest.starts_with(|first: char| first.is_digit(8)) {
            bytes.push(self.code(3, 8)?.try_into().ok()?);
            return Some(());
        }

        match self.character()? {
            'a' => bytes.push(0x07),
            'b' => bytes.push(0x08),
            'f' => bytes.push(0x0c),
            'n' => bytes.push(b'\n'),
            'r' => bytes.push(b'\r'),
            't' => bytes.push(b'\t'),
            'v' => bytes.push(0x0b),
            'x' => bytes.push(self.code(2, 16)?.try_into().ok()?),
            'u' => push(bytes, char::from_u32(self.code(4, 16)?)?),
            'U' => push(bytes, char::from_u32(self.code(8, 16)?)?),
            same @ ('"' | '\\') => push(bytes, same),
            _ => return None,
        }
        Some(())
    }

    fn code(&mut self, length: usize, radix: u32) -> Option<u32> {
        unsigned(self.take(length)?, radix)?.try_into().ok()
    }

    /// Reads a heredoc after its `<<`.
    fn heredoc(&mut self) -> Result<String, Reason> {
        let is_indented = self.skip("-");
        let marker = self.take_while(|character| character.is_alphanumeric() || character == '_');
        if marker.is_empty() || !self.skip("\n") {
            return Err(Reason::HeredocStart);
        }

        let mut lines = Vec::new();
        let indent = loop {
            let line = self.take_while(|character| character != '\n');
            if line.trim_ascii_start() == marker {
                break &line[..line.len() - marker.len()];
            }
            if !self.skip("\n") {
                return Err(Reason::HeredocEnd);
            }
            lines.push(line);
        };

        // `<<-` removes the indentation of the closing marker, but only if all lines have it. `<<` keeps even the marker's.
        if is_indented && lines.iter().all(|line| line.starts_with(indent)) {
            lines = lines.into_iter().map(|line| &line[indent.len()..]).collect();
        }
        lines.push(if is_indented { "" } else { indent });
        Ok(lines.join("\n"))
    }

    fn skip(&mut self, prefix: &str) -> bool {
        self.rest.starts_with(prefix) && self.take(prefix.len()).is_some()
    }

    fn character(&mut self) -> Option<char> {
        let first = self.rest.chars().next()?;
        self.rest = &self.rest[first.len_utf8()..];
        Some(first)
    }

    fn take(&mut self, length: usize) -> Option<&'a str> {
        let (taken, rest) = self.rest.split_at_checked(length)?;
        self.rest = rest;
        Some(taken)
    }

    fn take_while(&mut self, is_wanted: fn(char) -> bool) -> &'a str {
        let length = self.rest.len() - self.rest.trim_start_matches(is_wanted).len();
        self.take(length).expect("a prefix ends between characters")
    }
}

fn is_in_word(character: char) -> bool {
    character.is_alphanumeric() || "_-.".contains(character)
}

fn push(bytes: &mut Vec<u8>, character: char) {
    bytes.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
}

/// As in Go, `0x` begins a hexadecimal integer, and `0` an octal integer.
fn number(word: &str) -> Option<Number> {
    let (sign, digits) = word.strip_prefix('-').map_or((1, word), |digits| (-1, digits));
    let magnitude = match digits.as_bytes() {
        [b'0', b'x' | b'X', ..] => unsigned(&digits[2..], 16),
        _ if digits.contains(['.', 'e', 'E']) => return Number::from_f64(word.parse().ok()?),
        [b'0', ..] => unsigned(digits, 8),
        _ => unsigned(digits, 10),
    };
    Some(Number::from(magnitude? * sign))
}

fn unsigned(digits: &str, radix: u32) -> Option<i64> {
    if digits.starts_with(['+', '-']) { None } else { i64::from_str_radix(digits, radix).ok() }
}
