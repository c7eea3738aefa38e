//! Parses JSON as Serf does (agent.md 4.2), and allows comments and trailing commas in configuration files.
//!
//! Serf accepts invalid UTF-8, unpaired surrogates and anything after the first value, and scripts match its error
//! messages, so `serde_json` cannot be used here. Comments are skipped in place, which keeps line numbers right.
//! Invariant: any input yields a value or one [`Fault`], and comments change the value of no text that Serf accepts.

mod error;

pub use self::error::Fault;
use self::error::{Expected, Place, Why};
use crate::text::encoding;

/// Nesting of lists and maps in a file. The configuration needs two levels; each level costs some stack.
const JSON_DEPTH: usize = 64;

/// JSON value.
#[derive(Clone, Debug, PartialEq)]
pub enum Json {
    Null,
    Bool(bool),
    Number(f64),
    /// Bytes that need not be UTF-8: see [`readable`].
    Text(Vec<u8>),
    List(Vec<Item>),
    /// Entries in the order of the text; the last duplicate key wins.
    Map(Vec<Entry>),
}

/// Element of a list.
#[derive(Clone, Debug, PartialEq)]
pub struct Item {
    /// Line on which the element begins, from 1.
    pub line: usize,
    pub value: Json,
}

/// Key with its value.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    /// Bytes that need not be UTF-8.
    pub key: Vec<u8>,
    /// Line of the key, from 1.
    pub line: usize,
    pub value: Json,
}

/// What is allowed between tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Syntax {
    /// White space only.
    Strict,
    /// Also `//`, `#` and `/* */` comments, and one comma after the last element of a list or map.
    Relaxed,
}

/// Parses the first value of a configuration file, which may have comments and trailing commas. A file with nothing but
/// comments is `null`. If other text follows the value, its line is returned too.
///
/// An unclosed `/*` after the value counts as such text and is not an error, because Serf accepts that file.
pub fn first(bytes: &[u8]) -> Result<(Json, Option<usize>), Fault> {
    let bytes = encoding::utf8(bytes);
    let mut reader = Reader::new(&bytes, Syntax::Relaxed);
    let value = match reader.value() {
        Ok(value) => value,
        // A blank file stays an error, as in Serf: it is usually the result of a failed write.
        Err(Why::Empty) if !bytes.trim_ascii().is_empty() => Json::Null,
        Err(why) => return Err(reader.fault(&why)),
    };
    reader.skip_space();
    Ok((value, reader.peek().map(|_| reader.line())))
}

/// Parses a single value in strict JSON, with Serf's messages for the tags file and the keyring file.
///
/// These files take no comments: the agent rewrites them and would drop the comments, and Serf must be able to read them.
pub fn only(bytes: &[u8]) -> Result<Json, Fault> {
    let bytes = encoding::utf8(bytes);
    let mut reader = Reader::new(&bytes, Syntax::Strict);
    let read = reader.value().and_then(|value| {
        reader.skip_space();
        match reader.peek() {
            None => Ok(value),
            Some(_) => Err(reader.unexpected(Expected::End)),
        }
    });
    read.map_err(|why| {
        let fault = reader.fault(&why);
        match why {
            Why::Empty | Why::Cut(_) => Fault { reason: "unexpected end of JSON input".to_owned(), ..fault },
            _ => fault,
        }
    })
}

/// Converts the bytes of a text to a string. `Err` if some are not UTF-8; each of these becomes U+FFFD.
pub fn readable(bytes: Vec<u8>) -> Result<String, String> {
    String::from_utf8(bytes).map_err(|error| {
        let mut text = String::new();
        for chunk in error.as_bytes().utf8_chunks() {
            text.push_str(chunk.valid());
            text.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
        }
        text
    })
}

struct Reader<'a> {
    bytes: &'a [u8],
    syntax: Syntax,
    at: usize,
    /// Position of the first token.
    start: usize,
    /// The last byte that [`takes`](Reader::takes) has skipped.
    taken: Option<u8>,
    /// Whether the reader has stopped at a `/*` without an end.
    is_at_unclosed_comment: bool,
    /// Lists and maps that are still open: the opening bracket, and its line.
    open: Vec<(u8, usize)>,
    /// Position at which the last text begins.
    text_at: usize,
    /// Line of the byte at `counted`.
    line: usize,
    counted: usize,
}

impl Reader<'_> {
    fn new(bytes: &[u8], syntax: Syntax) -> Reader<'_> {
        let mut reader = Reader {
            bytes,
            syntax,
            at: 0,
            start: 0,
            taken: None,
            is_at_unclosed_comment: false,
            open: Vec::new(),
            text_at: 0,
            line: 1,
            counted: 0,
        };
        reader.skip_space();
        reader.start = reader.at;
        reader
    }

    fn peek(&self) -> Option<u8> {
        self.bytes.get(self.at).copied()
    }

    /// Skips the next byte if it is `byte`, and returns whether it was.
    fn takes(&mut self, byte: u8) -> bool {
        let there = self.peek() == Some(byte);
        if there {
            self.at += 1;
            self.taken = Some(byte);
        }
        there
    }

    /// Skips white space, and comments if the syntax allows them.
    fn skip_space(&mut self) {
        loop {
            let rest = &self.bytes[self.at..];
            let length = match rest {
                [b' ' | b'\t' | b'\r' | b'\n', ..] => 1,
                _ if self.syntax == Syntax::Strict => return,
                [b'#', ..] | [b'/', b'/', ..] => {
                    rest.iter().take_while(|byte| !matches!(byte, b'\r' | b'\n')).count()
                }
                [b'/', b'*', body @ ..] => {
                    let Some(length) = body.windows(2).position(|pair| pair == b"*/") else {
                        self.is_at_unclosed_comment = true;
                        return;
                    };
                    length + "/**/".len()
                }
                _ => return,
            };

            // A NUL byte ends a comment, so that UTF-16 without a byte-order mark never passes for one.
            self.at += rest[..length].iter().take_while(|byte| **byte != 0).count();
        }
    }

    /// After a comma, skips the closing bracket if a trailing comma is allowed. Returns whether it was there.
    fn closes_after_comma(&mut self, bracket: u8) -> bool {
        self.skip_space();
        self.syntax == Syntax::Relaxed && self.takes(bracket)
    }

    /// Line of the next byte. Each byte is counted only once.
    fn line(&mut self) -> usize {
        // A single carriage return ends a line in files from old systems.
        let ends = |at: &usize| match self.bytes[*at] {
            b'\r' => self.bytes.get(at + 1) != Some(&b'\n'),
            byte => byte == b'\n',
        };
        self.line += (self.counted..self.at).filter(ends).count();
        self.counted = self.at;
        self.line
    }

    fn fault(&mut self, why: &Why) -> Fault {
        let line = self.line();
        let place = Place {
            bytes: self.bytes,
            syntax: self.syntax,
            at: self.at,
            start: self.start,
            is_after_comma: self.taken == Some(b','),
            open: self.open.last().copied(),
            text_at: self.text_at,
        };
        Fault::new(line, why, &place)
    }

    /// Error for a next byte that is not allowed here.
    fn unexpected(&self, expected: Expected) -> Why {
        match self.peek() {
            None => Why::Cut(expected),
            Some(_) if self.is_at_unclosed_comment => Why::Comment,
            Some(_) => Why::Unexpected(expected),
        }
    }

    fn value(&mut self) -> Result<Json, Why> {
        self.skip_space();
        let outermost = self.open.is_empty();
        match self.peek() {
            None if outermost => Err(Why::Empty),
            Some(b'{' | b'[') if self.open.len() == JSON_DEPTH => Err(Why::Depth),
            Some(bracket @ b'{') => self.nested(bracket, Reader::map),
            Some(bracket @ b'[') => self.nested(bracket, Reader::list),
            Some(b'"') => self.text().map(Json::Text),
            Some(b't') => self.word("true").map(|()| Json::Bool(true)),
            Some(b'f') => self.word("false").map(|()| Json::Bool(false)),
            Some(b'n') => self.word("null").map(|()| Json::Null),
            Some(b'-' | b'0'..=b'9') => self.number(),
            _ => Err(self.unexpected(Expected::Value)),
        }
    }

    fn nested(&mut self, bracket: u8, read: fn(&mut Self) -> Result<Json, Why>) -> Result<Json, Why> {
        let line = self.line();
        self.open.push((bracket, line));
        self.takes(bracket);
        let value = read(self)?;
        self.open.pop();
        Ok(value)
    }

    fn map(&mut self) -> Result<Json, Why> {
        let mut entries = Vec::new();
        self.skip_space();
        if self.takes(b'}') {
            return Ok(Json::Map(entries));
        }
        loop {
            if self.peek() != Some(b'"') {
                return Err(self.unexpected(Expected::Key));
            }
            let line = self.line();
            let key = self.text()?;
            self.skip_space();
            if !self.takes(b':') {
                return Err(self.unexpected(Expected::Colon));
            }
            let value = self.value()?;
            entries.push(Entry { key, line, value });
            self.skip_space();
            if self.takes(b'}') {
                return Ok(Json::Map(entries));
            }
            if !self.takes(b',') {
                return Err(self.unexpected(Expected::NextPair));
            }
            if self.closes_after_comma(b'}') {
                return Ok(Json::Map(entries));
            }
        }
    }

    fn list(&mut self) -> Result<Json, Why> {
        let mut items = Vec::new();
        self.skip_space();
        if self.takes(b']') {
            return Ok(Json::List(items));
        }
        loop {
            let line = self.line();
            items.push(Item { line, value: self.value()? });
            self.skip_space();
            if self.takes(b']') {
                return Ok(Json::List(items));
            }
            if !self.takes(b',') {
                return Err(self.unexpected(Expected::NextElement));
            }
            if self.closes_after_comma(b']') {
                return Ok(Json::List(items));
            }
        }
    }

    fn word(&mut self, word: &'static str) -> Result<(), Why> {
        for byte in word.bytes() {
            if !self.takes(byte) {
                return Err(self.unexpected(Expected::Word(word, char::from(byte))));
            }
        }
        Ok(())
    }

    fn number(&mut self) -> Result<Json, Why> {
        let start = self.at;
        self.takes(b'-');
        if !self.takes(b'0') {
            self.digits(Expected::Digit("in"))?;
        }
        if self.takes(b'.') {
            self.digits(Expected::Digit("after decimal point in"))?;
        }
        if self.takes(b'e') || self.takes(b'E') {
            let _signed = self.takes(b'+') || self.takes(b'-');
            self.digits(Expected::Digit("in exponent of"))?;
        }
        let text = String::from_utf8_lossy(&self.bytes[start..self.at]);
        match text.parse::<f64>() {
            Ok(number) if number.is_finite() => Ok(Json::Number(number)),
            _ => Err(Why::Number(text.into_owned())),
        }
    }

    /// Reads at least one digit.
    fn digits(&mut self, expected: Expected) -> Result<(), Why> {
        if !self.peek().is_some_and(|byte| byte.is_ascii_digit()) {
            return Err(self.unexpected(expected));
        }
        while self.peek().is_some_and(|byte| byte.is_ascii_digit()) {
            self.at += 1;
        }
        Ok(())
    }

    fn text(&mut self) -> Result<Vec<u8>, Why> {
        let mut text = Vec::new();
        self.text_at = self.at;
        self.takes(b'"');
        loop {
            let start = self.at;
            while self.peek().is_some_and(|byte| !matches!(byte, b'"' | b'\\' | 0..0x20)) {
                self.at += 1;
            }
            text.extend_from_slice(&self.bytes[start..self.at]);
            if self.takes(b'"') {
                return Ok(text);
            }
            if !self.takes(b'\\') {
                return Err(self.unexpected(Expected::Text));
            }
            let escaped = self.escape()?;
            text.extend_from_slice(escaped.encode_utf8(&mut [0; 4]).as_bytes());
        }
    }

    fn escape(&mut self) -> Result<char, Why> {
        let character = match self.peek() {
            Some(byte @ (b'"' | b'\\' | b'/')) => char::from(byte),
            Some(b'b') => '\x08',
            Some(b'f') => '\x0c',
            Some(b'n') => '\n',
            Some(b'r') => '\r',
            Some(b't') => '\t',
            Some(b'u') => return self.code(),
            _ => return Err(self.unexpected(Expected::Escape)),
        };
        self.at += 1;
        Ok(character)
    }

    /// Reads the rest of an escape after the backslash: `u` and four digits. Two such escapes may form one character;
    /// half a pair becomes U+FFFD.
    fn code(&mut self) -> Result<char, Why> {
        let first = self.hex()?;
        if !(0xd800..0xdc00).contains(&first) {
            return Ok(char::from_u32(first).unwrap_or(char::REPLACEMENT_CHARACTER));
        }
        let behind = self.at;
        if self.takes(b'\\') && self.peek() == Some(b'u') {
            let second = self.hex()?;
            if (0xdc00..0xe000).contains(&second) {
                let code = 0x1_0000 + ((first - 0xd800) << 10) + (second - 0xdc00);
                return Ok(char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER));
            }
        }
        self.at = behind;
        Ok(char::REPLACEMENT_CHARACTER)
    }

    fn hex(&mut self) -> Result<u32, Why> {
        self.takes(b'u');
        let mut code = 0;
        for _ in 0..4 {
            let digit = self.peek().and_then(|byte| char::from(byte).to_digit(16));
            let Some(digit) = digit else {
                return Err(self.unexpected(Expected::Hex));
            };
            code = code * 16 + digit;
            self.at += 1;
        }
        Ok(code)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    fn why(bytes: &[u8]) -> String {
        first(bytes).expect_err("it is no JSON").reason
    }

    /// Each text is in Serf's wording, except for characters beyond ASCII, which Serf shows as several others.
    #[test]
    fn invalid_json_is_refused_with_stable_messages() {
        let cases: [(&[u8], &str); 36] = [
            (b"", "EOF"),
            (b" \n", "EOF"),
            (b"{\"a\"", "unexpected EOF"),
            (b"{\"a\":", "unexpected EOF"),
            (b"{\"a\":1,", "unexpected EOF"),
            (b"{\"a\":1,,}", "invalid character ',' looking for beginning of object key string"),
            (b"{bad", "invalid character 'b' looking for beginning of object key string"),
            (b"{'a':1}", "invalid character '\\'' looking for beginning of object key string"),
            (b"{\"a\" 1}", "invalid character '1' after object key"),
            (b"{\"a\":1 \"b\":2}", "invalid character '\"' after object key:value pair"),
            (b"[1,,]", "invalid character ',' looking for beginning of value"),
            (b"[1", "unexpected EOF"),
            (b"[1 2]", "invalid character '2' after array element"),
            (b"tru", "unexpected EOF"),
            (b"trux", "invalid character 'x' in literal true (expecting 'e')"),
            (b"nulx", "invalid character 'x' in literal null (expecting 'l')"),
            (b"-", "unexpected EOF"),
            (b"-x", "invalid character 'x' in numeric literal"),
            (b"1.", "unexpected EOF"),
            (b"1.x", "invalid character 'x' after decimal point in numeric literal"),
            (b"1ex", "invalid character 'x' in exponent of numeric literal"),
            (b"1e+x", "invalid character 'x' in exponent of numeric literal"),
            (b".5", "invalid character '.' looking for beginning of value"),
            (b"\"abc", "unexpected EOF"),
            (b"\"a\\x", "invalid character 'x' in string escape code"),
            (b"\"a\\u12", "unexpected EOF"),
            (b"\"a\\u12g4\"", "invalid character 'g' in \\u hexadecimal character escape"),
            (b"\"a\nb\"", "invalid character '\\n' in string literal"),
            (b"\xff", "invalid character '\\xff' looking for beginning of value"),
            (b"\x00", "invalid character '\\x00' looking for beginning of value"),
            (b"\\", "invalid character '\\\\' looking for beginning of value"),
            ("“".as_bytes(), "invalid character '“' looking for beginning of value"),
            (b"/ x\n{}", "invalid character '/' looking for beginning of value"),
            (b"[[[[", "unexpected EOF"),
            (b"[,", "invalid character ',' looking for beginning of value"),
            (b"1e400", "json: cannot unmarshal number 1e400 into Go value of type float64"),
        ];
        for (bytes, expected) in cases {
            assert_eq!(why(bytes), expected, "{}", String::from_utf8_lossy(bytes));
        }
        let only = |bytes: &[u8]| only(bytes).expect_err("it is no JSON").reason;
        assert_eq!(only(b""), "unexpected end of JSON input");
        assert_eq!(only(b"{\"a\""), "unexpected end of JSON input");
        assert_eq!(only(b"{} x"), "invalid character 'x' after top-level value");
        assert_eq!(only(b"x"), "invalid character 'x' looking for beginning of value");
        assert_eq!(only(b"{\"a\":1,}"), "invalid character '}' looking for beginning of object key string");
        assert_eq!(only(b"[1,]"), "invalid character ']' looking for beginning of value");
        assert_eq!(only(b"// x\n{}"), "invalid character '/' looking for beginning of value");
    }

    #[test]
    fn comments_and_trailing_commas_are_skipped() {
        for (relaxed, strict) in [
            (&b"# Ansible managed\n{\"a\": 1}"[..], "\n{\"a\": 1}"),
            (b"\xef\xbb\xbf// x\r\n{\r\n\"a\": 1, # y\r\n}\r\n", "\n{\n\"a\": 1}"),
            (b"# x\r[1]", "\n[1]"),
            (b"[1] // no newline", "[1]"),
            (b"[1]#", "[1]"),
            (b"/*/ \" \n // **/[1/**/,/* /* */\n2,/**/]", "\n[1,\n2]"),
            (b"[// /* \xff\n1]", "[\n1]"),
            (b"[[[],],{\"a\":{},},]", "[[[]],{\"a\":{}}]"),
            (br##"["#", "http://x/*", "\"//*/",]"##, r##"["#", "http://x/*", "\"//*/"]"##),
            (b"# only", "null"),
            (b"\n// {\"a\": 1}\n/* x */\n", "null"),
        ] {
            let expected = only(strict.as_bytes()).expect("it is JSON");
            assert_eq!(first(relaxed), Ok((expected, None)), "{}", relaxed.escape_ascii());
        }
        for text in [
            "[,]",
            "{,}",
            "[1,,]",
            "[1,/**/,]",
            "{\"a\",}",
            "{\"a\":,}",
            "[1/**/2]",
            "[tr/**/ue]",
            "[1 */]",
            ",",
        ] {
            assert!(first(text.as_bytes()).is_err(), "{text}");
        }
    }

    #[test]
    fn an_unclosed_comment_is_reported_where_it_starts() {
        for (text, line, column) in
            [("/*", 1, 1), ("/*/", 1, 1), ("# x\r\n{\"é\": 1, /* y\n}", 2, 10), ("\u{feff}[1 /* *", 1, 4)]
        {
            let remedy = format!("close the /* at line {line}, column {column} with */");
            assert_eq!(
                first(text.as_bytes()),
                Err(Fault { line, reason: "unterminated comment".to_owned(), remedy })
            );
        }
    }

    #[test]
    fn text_after_the_value_is_still_tolerated() {
        for text in ["{}\n/* x", "{} // x\n{}", "{} /*\n*/ ,"] {
            assert_eq!(first(text.as_bytes()), Ok((Json::Map(Vec::new()), Some(2))), "{text}");
        }
    }

    #[test]
    fn invalid_unicode_in_strings_is_replaced() {
        let text = |bytes: &[u8]| match first(bytes) {
            Ok((Json::Text(text), None)) => readable(text).unwrap_or_else(|repaired| repaired),
            other => panic!("{other:?}"),
        };
        assert_eq!(text(br#""a\"\\\/\b\f\n\r\t\u00e9""#), "a\"\\/\x08\x0c\n\r\té");
        assert_eq!(text(br#""\ud83d\ude00""#), "\u{1f600}");
        assert_eq!(text(br#""\ud800x\udc00\ud800\u0041""#), "\u{fffd}x\u{fffd}\u{fffd}A");
        // One U+FFFD for each byte, not for each incomplete character.
        assert_eq!(text(b"\"\xe2\x82x\xff\""), "\u{fffd}\u{fffd}x\u{fffd}");
    }

    #[test]
    fn values_carry_line_numbers_and_trailing_text_is_unread() {
        let (value, rest) =
            first(b"{\"a\":\n 1,\n\"b\": [null\n, true, -1.5e1], \"b\": {}}\n\n !").expect("it is JSON");
        let entry = |key: &str, line, value| Entry { key: key.into(), line, value };
        let item = |line, value| Item { line, value };
        let list =
            Json::List(vec![item(3, Json::Null), item(4, Json::Bool(true)), item(4, Json::Number(-15.0))]);
        let expected =
            vec![entry("a", 1, Json::Number(1.0)), entry("b", 3, list), entry("b", 4, Json::Map(Vec::new()))];
        assert_eq!((value, rest), (Json::Map(expected), Some(6)));
        assert_eq!(first(b" null \n"), Ok((Json::Null, None)));
        for text in ["{\"a\":\n\n?}", "{\"a\":\r\n\r\n?}", "{\"a\":\r\r?}"] {
            assert_eq!(first(text.as_bytes()).expect_err("it is no JSON").line, 3, "{text:?}");
        }
    }

    /// Whether `serde_json` reads the same value.
    fn same(ours: &Json, theirs: &serde_json::Value) -> bool {
        use serde_json::Value;
        match (ours, theirs) {
            (Json::Null, Value::Null) => true,
            (Json::Bool(ours), Value::Bool(theirs)) => ours == theirs,
            (Json::Number(ours), Value::Number(theirs)) => Some(*ours) == theirs.as_f64(),
            (Json::Text(ours), Value::String(theirs)) => ours == theirs.as_bytes(),
            (Json::List(ours), Value::Array(theirs)) => {
                ours.len() == theirs.len()
                    && ours.iter().zip(theirs).all(|(ours, theirs)| same(&ours.value, theirs))
            }
            (Json::Map(ours), Value::Object(theirs)) => {
                let value_of = |key: &[u8]| theirs.get(str::from_utf8(key).ok()?);
                let has = |entry: &Entry| value_of(&entry.key).is_some_and(|value| same(&entry.value, value));
                ours.len() == theirs.len() && ours.iter().all(has)
            }
            _ => false,
        }
    }

    fn values() -> impl Strategy<Value = serde_json::Value> {
        let leaf = prop_oneof![
            Just(serde_json::Value::Null),
            any::<bool>().prop_map(Into::into),
            any::<i32>().prop_map(Into::into),
            any::<f32>().prop_filter("finite", |number| number.is_finite()).prop_map(Into::into),
            any::<String>().prop_map(Into::into),
        ];
        leaf.prop_recursive(4, 32, 4, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..4).prop_map(Into::into),
                prop::collection::btree_map(any::<String>(), inner, 0..4)
                    .prop_map(|map| serde_json::Value::Object(map.into_iter().collect())),
            ]
        })
    }

    #[test]
    fn nul_bytes_are_refused_unless_serf_ignores_them() {
        let mut refused = vec![vec![0; 64], b"{/* \0 */}".to_vec(), b"{\"a\": \"\0\"}".to_vec()];
        for text in ["{}", "\n{}", "// a\n{}", "# a", "# 東京\r\n{}"] {
            refused.push(text.encode_utf16().flat_map(u16::to_le_bytes).collect());
            refused.push(text.encode_utf16().flat_map(u16::to_be_bytes).collect());
        }
        for bytes in refused {
            for fault in [first(&bytes).err(), only(&bytes).err()] {
                assert!(fault.is_some_and(|fault| fault.remedy.contains("iconv")), "{bytes:?}");
            }
        }

        assert_eq!(first(b"{}\n\0\0"), Ok((Json::Map(Vec::new()), Some(2))));
    }

    proptest! {
        #[test]
        fn valid_json_parses_like_serde_json(value in values(), pretty in any::<bool>()) {
            let text = if pretty { format!("{value:#}") } else { value.to_string() };
            let (ours, rest) = first(text.as_bytes()).expect("it is JSON");
            prop_assert!(same(&ours, &value) && rest.is_none(), "{text}");
        }

        #[test]
        fn truncated_or_mutated_input_yields_a_value_or_an_error(
            value in values(),
            cut in any::<prop::sample::Index>(),
            byte in any::<u8>(),
        ) {
            let mut bytes = value.to_string().into_bytes();
            let at = cut.index(bytes.len());
            let cut_off = first(&bytes[..at]);
            if matches!(value, serde_json::Value::Array(_) | serde_json::Value::Object(_)) {
                prop_assert!(cut_off.is_err(), "a list or map ends with its last byte");
            }
            bytes[at] = byte;
            if let Err(fault) = first(&bytes) {
                prop_assert!(!fault.reason.is_empty() && !fault.remedy.is_empty() && fault.line >= 1);
            }
        }
    }

    /// Splits a value into tokens. An empty token marks a place for a trailing comma.
    fn tokens(value: &serde_json::Value) -> Vec<String> {
        let (open, elements, close): (_, Vec<Vec<String>>, _) = match value {
            serde_json::Value::Array(items) => ("[", items.iter().map(tokens).collect(), "]"),
            serde_json::Value::Object(map) => {
                let pair = |(key, value): (&String, _)| {
                    [vec![serde_json::json!(key).to_string(), ":".to_owned()], tokens(value)].concat()
                };
                ("{", map.iter().map(pair).collect(), "}")
            }
            scalar => return vec![scalar.to_string()],
        };
        let mut all = vec![open.to_owned()];
        all.extend(elements.join(&",".to_owned()));
        all.extend((!elements.is_empty()).then(String::new));
        all.push(close.to_owned());
        all
    }

    /// White space and comments, full of the characters that mean something elsewhere.
    const GAP: &str =
        r#"([ \t\n]|\r\n|(//|#)[a"\\/*#,\]}é ]{0,5}(\n|\r\n|\r)|/\*([a"\\/#,\]}é\r\n]|\*+a){0,5}\*+/){0,3}"#;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(7), ..ProptestConfig::default() })]

        /// The strict twin has a space for each byte of a comment, except for line ends.
        #[test]
        fn comments_and_trailing_commas_change_no_value_and_no_line(
            value in values(),
            gaps in prop::collection::vec((GAP, any::<bool>()), 1..12),
            end in "((//|#)[a*/]{0,3})?",
            broken in any::<prop::sample::Index>(),
        ) {
            let tokens = tokens(&value);
            let (mut relaxed, mut strict, mut starts) = (String::new(), String::new(), Vec::new());
            for (token, (gap, has_comma)) in tokens.iter().zip(gaps.iter().cycle()) {
                relaxed.push_str(gap);
                strict.extend(gap.bytes().map(|byte| if b"\r\n".contains(&byte) { char::from(byte) } else { ' ' }));
                starts.push(relaxed.len());
                let is_comma = token.is_empty() && *has_comma;
                relaxed.push_str(if is_comma { "," } else { token });
                strict.push_str(if is_comma { " " } else { token });
            }
            let expected = only(strict.as_bytes()).expect("it is JSON");
            prop_assert!(same(&expected, &value));
            let whole = format!("{relaxed}{}{end}", gaps[0].0);
            prop_assert_eq!(first(whole.as_bytes()), Ok((expected, None)), "{}", whole);

            let at = *broken.get(&starts);
            let relaxed = first(format!("{}?", &relaxed[..at]).as_bytes()).expect_err("? is no token");
            let strict = only(format!("{}?", &strict[..at]).as_bytes()).expect_err("? is no token");
            prop_assert_eq!(relaxed.line, strict.line);
        }

        #[test]
        fn comment_markers_in_strings_are_text(text in "(//|#|/\\*|\\*/|,\\]|\"|\\\\|\n|a){0,8}") {
            let value = serde_json::json!({ &text: [&text] });
            let (ours, rest) = first(value.to_string().as_bytes()).expect("it is JSON");
            prop_assert!(same(&ours, &value) && rest.is_none(), "{value}");
        }
    }

    #[test]
    fn depth_is_bounded() {
        let deep = |depth: usize| [b"[".repeat(depth), b"]".repeat(depth)].concat();
        assert!(first(&deep(JSON_DEPTH)).is_ok());
        assert_eq!(why(&deep(JSON_DEPTH + 1)), "exceeded max depth");
        assert_eq!(why(&b"{\"a\":".repeat(100_000)), "exceeded max depth");
    }
}
