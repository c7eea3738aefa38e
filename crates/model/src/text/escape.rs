//! Makes bytes from outside safe to print. No control character reaches a terminal, and no name can fake a log line
//! (agent.md 20.4). Bytes beyond the length of a log line are not read, so the cost of a line does not depend on how
//! much was sent.

use crate::limits::LOG_LINE_BYTES;
use std::borrow::Cow;
use std::fmt::Write as _;
use villein_core::gotext::quote;

/// Formats bytes as one line. Control characters become `\n`, `\t`, `\x1b` and the like; bytes that are not UTF-8
/// become U+FFFD.
pub fn line(bytes: &[u8]) -> Cow<'_, str> {
    match String::from_utf8_lossy(shown(bytes)) {
        Cow::Borrowed(text) if text.bytes().all(|byte| matches!(byte, b' '..=b'~')) => text.into(),
        text => escaped(&text, |_| false).into(),
    }
}

/// Formats bytes as several lines: newlines and tabs stay. The whole text is shown, so use it only for text that is
/// bounded elsewhere, such as an operator's own files and the kept output of a script.
pub fn block(bytes: &[u8]) -> String {
    escaped(&String::from_utf8_lossy(bytes), |character| matches!(character, '\n' | '\t'))
}

/// Escapes the control characters of one line for a pipe. Tabs and bytes that are not UTF-8 stay, as scripts expect from Serf.
pub fn piped(bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        out.extend_from_slice(escaped(chunk.valid(), |character| character == '\t').as_bytes());
        out.extend_from_slice(chunk.invalid());
    }
    out
}

/// Escapes the control characters that JSON allows within its strings. The text still has the same meaning.
pub fn json(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for character in text.chars() {
        if character > '~' && is_control(character) {
            put(&mut out, format_args!("\\u{:04x}", u32::from(character)));
        } else {
            out.push(character);
        }
    }
    out
}

fn escaped(text: &str, kept: impl Fn(char) -> bool) -> String {
    let mut out = String::with_capacity(text.len());
    for character in text.chars() {
        if is_control(character) && !kept(character) {
            put_control(&mut out, character);
        } else {
            out.push(character);
        }
    }
    out
}

/// Whether a character controls a terminal, or reverses the direction of the text after it.
fn is_control(character: char) -> bool {
    character.is_control() || matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Formats bytes in double quotes, with the escapes of a Go string (agent.md 17.1: lines that scripts search for).
pub fn quoted(bytes: &[u8]) -> String {
    quote(shown(bytes))
}

/// The bytes that can fit into a log line. Escaping never makes text shorter.
fn shown(bytes: &[u8]) -> &[u8] {
    &bytes[..bytes.len().min(LOG_LINE_BYTES)]
}

fn put_control(out: &mut String, character: char) {
    match character {
        '\x07' => out.push_str("\\a"),
        '\x08' => out.push_str("\\b"),
        '\x0b' => out.push_str("\\v"),
        '\x0c' => out.push_str("\\f"),
        '\n' => out.push_str("\\n"),
        '\r' => out.push_str("\\r"),
        '\t' => out.push_str("\\t"),
        character if character.is_ascii() => put(out, format_args!("\\x{:02x}", u32::from(character))),
        character => put(out, format_args!("\\u{:04x}", u32::from(character))),
    }
}

fn put(out: &mut String, args: std::fmt::Arguments<'_>) {
    out.write_fmt(args).expect("a String takes any text");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pipe_gets_no_control_character_but_all_other_bytes() {
        assert_eq!(piped(b"a\nb\x1b[2J\t\xff\xc3\xa9"), b"a\\nb\\x1b[2J\t\xff\xc3\xa9");
    }

    #[test]
    fn bidi_overrides_are_escaped() {
        assert_eq!(line("web\u{202e}1".as_bytes()), "web\\u202e1");
    }

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(line(b"a\nb\x1b[31m\xffc\tz\xc2\x85"), "a\\nb\\x1b[31m\u{fffd}c\\tz\\u0085");
        assert_eq!(block(b"a\n\tb\x1b"), "a\n\tb\\x1b");
    }

    #[test]
    fn escaping_stops_at_the_line_limit() {
        let endless = vec![0; 100 * LOG_LINE_BYTES];
        assert_eq!(line(&endless).len(), 4 * LOG_LINE_BYTES);
        assert_eq!(quoted(&endless).len(), 4 * LOG_LINE_BYTES + 2);
        assert_eq!(block(&endless).len(), 4 * endless.len(), "a list of errors has an end");
    }
}
