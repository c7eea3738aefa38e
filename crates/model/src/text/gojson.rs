//! Writes JSON as Go's encoder does (cli.md 4.2): `serde_json` does the layout, and the escapes follow Go's rules.
//!
//! Decides only the bytes; the caller decides the fields of a record and their order. Invariant: the output is valid
//! JSON, whatever bytes are in names and values.

use serde::{Serialize, Serializer};
use serde_json::Value;
use std::fmt::Write as _;
use villein_core::member::Tags;

/// Formats `value` with an indentation of two spaces, without a newline at the end.
pub fn pretty(value: &impl Serialize) -> String {
    let usual = serde_json::to_string_pretty(value).expect("records with text keys always have a JSON form");
    let mut text = String::with_capacity(usual.len());
    let mut characters = usual.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => match characters.next() {
                Some('b') => text.push_str("\\u0008"),
                Some('f') => text.push_str("\\u000c"),
                escaped => text.extend([character].into_iter().chain(escaped)),
            },
            // Characters with a meaning in HTML and JavaScript, and U+FFFD, which stands for a byte that was not UTF-8.
            // In JSON they occur only inside strings.
            '<' | '>' | '&' | '\u{2028}' | '\u{2029}' | char::REPLACEMENT_CHARACTER => {
                write!(text, "\\u{:04x}", u32::from(character)).expect("a String takes everything");
            }
            usual => text.push(usual),
        }
    }
    text
}

/// Bytes written as a JSON string. Each byte that is not UTF-8 becomes U+FFFD.
#[derive(Clone, Copy, Debug)]
pub struct Lossy<'a>(pub &'a [u8]);

impl Serialize for Lossy<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut text = String::with_capacity(self.0.len());
        for chunk in self.0.utf8_chunks() {
            text.push_str(chunk.valid());
            text.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
        }
        serializer.serialize_str(&text)
    }
}

/// Map written as a JSON object, with its keys sorted by bytes.
#[derive(Clone, Copy, Debug)]
pub struct Object<'a>(pub &'a Tags);

impl Serialize for Object<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(key, value)| (Lossy(key), Lossy(value))))
    }
}

/// Untrusted bytes as a JSON string; a byte that is not UTF-8 becomes U+FFFD.
pub fn text(bytes: &[u8]) -> Value {
    serde_json::to_value(Lossy(bytes)).expect("it is a text")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn string(bytes: &[u8]) -> String {
        pretty(&Lossy(bytes))
    }

    #[test]
    fn strings_are_escaped_as_by_go() {
        let cases: [(&[u8], &str); 8] = [
            (b"", r#""""#),
            (
                "<a&b>\"q\"\\ \u{2028}\u{2029} \x07".as_bytes(),
                r#""\u003ca\u0026b\u003e\"q\"\\ \u2028\u2029 \u0007""#,
            ),
            (b"\n\r\t\x08\x0c\x1b\x7f", "\"\\n\\r\\t\\u0008\\u000c\\u001b\x7f\""),
            (b"\xff\xfe", r#""\ufffd\ufffd""#),
            (b"a\xf0\x9f\x98b", r#""a\ufffd\ufffd\ufffdb""#),
            ("pä ✓".as_bytes(), "\"pä ✓\""),
            (b"&", r#""\u0026""#),
            (b"a/b'", r#""a/b'""#),
        ];
        for (bytes, expected) in cases {
            assert_eq!(string(bytes), expected, "{bytes:?}");
        }
    }

    #[test]
    fn layout() {
        #[derive(Serialize)]
        struct Record<'a> {
            zulu: Object<'a>,
            list: Option<Vec<u8>>,
            empty: [u8; 0],
            alpha: Vec<u8>,
        }
        let none = Tags::new();
        let record = Record { zulu: Object(&none), list: None, empty: [], alpha: vec![1, 2] };
        let expected =
            "{\n  \"zulu\": {},\n  \"list\": null,\n  \"empty\": [],\n  \"alpha\": [\n    1,\n    2\n  ]\n}";
        assert_eq!(pretty(&record), expected);
    }

    #[test]
    fn tags_are_sorted_by_name() {
        let cases: [(&[(&str, &str)], &str); 4] = [
            (&[], "{}"),
            (&[("v", "1"), ("role", "web")], "{\n  \"role\": \"web\",\n  \"v\": \"1\"\n}"),
            (&[("b", "<"), ("A", "")], "{\n  \"A\": \"\",\n  \"b\": \"\\u003c\"\n}"),
            (
                &[("html", "<&>"), ("q\"\n", "\u{2028}ä\u{7f}")],
                "{\n  \"html\": \"\\u003c\\u0026\\u003e\",\n  \"q\\\"\\n\": \"\\u2028ä\u{7f}\"\n}",
            ),
        ];
        for (pairs, expected) in cases {
            let tags: Tags = pairs.iter().map(|&(name, value)| (name.into(), value.into())).collect();
            assert_eq!(pretty(&Object(&tags)), expected);
        }
    }
}
