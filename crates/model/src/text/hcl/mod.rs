//! Reads HCL 1, the syntax of Consul's configuration, as the equivalent JSON.
//!
//! HCL 2, which Terraform and the HCL crates read, is a different language. The rules here are the observed behaviour of
//! Consul 1.7. Invariant: an error has a line, but shows no text of the file, which may hold tokens.

mod tokens;

use self::tokens::{Token, Tokens};
use serde_json::map::Entry;
use serde_json::{Map, Value};
use std::fmt;

/// Bytes of one HCL file. Its values can take a hundred times as much memory, and real files have a few KiB.
const HCL_BYTES: usize = 1 << 20;

/// Levels of blocks, labels and lists in HCL, each of which takes room on the stack. Consul's settings need about ten.
const HCL_DEPTH: usize = 64;

/// Parses a file to an object. Repeated blocks become a list of objects, and a list of one object becomes that object.
pub fn parse(bytes: &[u8]) -> Result<Value, Error> {
    if bytes.len() > HCL_BYTES {
        return Err(Error::after(&bytes[..HCL_BYTES], Reason::TooLong));
    }

    let text = str::from_utf8(bytes)
        .map_err(|error| Error::after(&bytes[..error.valid_up_to()], Reason::Encoding))?
        .replace("\r\n", "\n");
    Parser { tokens: Tokens::new(&text), depth: 0 }.object(&Token::End)
}

/// The first mistake in a file.
#[derive(Debug, PartialEq)]
pub struct Error {
    line: usize,
    reason: Reason,
}

impl Error {
    /// An error that follows this part of the file.
    fn after(before: &[u8], reason: Reason) -> Error {
        Error { line: before.split(|byte| *byte == b'\n').count(), reason }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: ", self.line)?;
        match self.reason {
            Reason::TooLong => write!(f, "the file exceeds {} MiB; split it", HCL_BYTES >> 20),
            Reason::TooDeep => write!(f, "more than {HCL_DEPTH} levels of nesting; check the brackets"),
            Reason::Encoding => f.write_str("invalid character; save the file as UTF-8"),
            Reason::Unclosed(open, close) => write!(f, "'{open}' is not closed; add '{close}'"),
            Reason::Escape => f.write_str(r"invalid escape in a string; write a backslash as \\"),
            Reason::Number => f.write_str("invalid number; write durations and addresses in double quotes"),
            Reason::HeredocStart => f.write_str("invalid heredoc; write <<EOF at the end of the line"),
            Reason::HeredocEnd => f.write_str("the heredoc is not closed; repeat its marker alone on a line"),
            Reason::Key => f.write_str("expected a key; check the brackets and commas"),
            Reason::Assignment => f.write_str("expected KEY = VALUE or KEY { ... }"),
            Reason::Value => f.write_str("expected a value; write text in double quotes"),
            Reason::Comma => f.write_str("expected ',' or ']' after an element of a list"),
            Reason::Repeated => f.write_str("the key is repeated with another type of value; remove one"),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Reason {
    TooLong,
    TooDeep,
    Encoding,
    /// The opening delimiter, and the missing one.
    Unclosed(&'static str, &'static str),
    Escape,
    Number,
    HeredocStart,
    HeredocEnd,
    Key,
    Assignment,
    Value,
    Comma,
    Repeated,
}

/// While an object is read, each of its blocks is a list of one object, so that repeated blocks and lists join alike.
struct Parser<'a> {
    tokens: Tokens<'a>,
    depth: usize,
}

impl Parser<'_> {
    /// Reads keys and their values up to `end`. Neither commas nor line breaks are needed between them.
    fn object(&mut self, end: &Token) -> Result<Value, Error> {
        let opening = self.tokens.start();
        let mut object = Map::new();
        loop {
            let key = match self.tokens.read()? {
                Token::Word(key) | Token::Quoted(key) => key,
                Token::Symbol(',') => continue,
                token if token == *end => break,
                Token::End => return Err(self.tokens.error_at(opening, Reason::Unclosed("{", "}"))),
                _ => return Err(self.tokens.error(Reason::Key)),
            };

            let start = self.tokens.start();
            let value = match self.tokens.read()? {
                Token::Symbol('=') => self.tokens.read().and_then(|first| self.value(first)),
                first => self.block(first, start),
            }?;
            add(&mut object, key, value).map_err(|reason| self.tokens.error_at(start, reason))?;
        }

        for value in object.values_mut() {
            if let Some([only @ Value::Object(_)]) = value.as_array_mut().map(Vec::as_mut_slice) {
                *value = only.take();
            }
        }
        Ok(object.into())
    }

    /// Reads a block after its key, which is at `start`. Each label adds a level: `a "b" {}` is `a { b {} }`.
    fn block(&mut self, first: Token, start: usize) -> Result<Value, Error> {
        match first {
            Token::Symbol('{') => self.value(first),
            Token::Word(label) | Token::Quoted(label) => {
                let next = self.tokens.read()?;
                let inner = self.nested(|parser| parser.block(next, start))?;
                Ok(Value::from_iter([(label, inner)]))
            }
            _ => Err(self.tokens.error_at(start, Reason::Assignment)),
        }
    }

    fn value(&mut self, first: Token) -> Result<Value, Error> {
        match first {
            Token::Quoted(text) => Ok(text.into()),
            Token::Literal(value) => Ok(value),
            Token::Symbol('{') => self.nested(|parser| parser.object(&Token::Symbol('}'))),
            Token::Symbol('[') => self.nested(Self::list),
            _ => Err(self.tokens.error(Reason::Value)),
        }
    }

    fn list(&mut self) -> Result<Value, Error> {
        let opening = self.tokens.start();
        let mut elements = Vec::new();
        let mut needs_comma = false;
        loop {
            match self.tokens.read()? {
                Token::Symbol(']') => return Ok(Value::Array(elements)),
                Token::Symbol(',') => needs_comma = false,
                Token::End => return Err(self.tokens.error_at(opening, Reason::Unclosed("[", "]"))),
                _ if needs_comma => return Err(self.tokens.error(Reason::Comma)),
                first => {
                    elements.push(self.value(first)?);
                    needs_comma = true;
                }
            }
        }
    }

    /// All recursion passes through here, which bounds the stack.
    fn nested(&mut self, read: impl FnOnce(&mut Self) -> Result<Value, Error>) -> Result<Value, Error> {
        if self.depth == HCL_DEPTH {
            return Err(self.tokens.error(Reason::TooDeep));
        }

        self.depth += 1;
        let value = read(self);
        self.depth -= 1;
        value
    }
}

/// If a key is repeated, its lists and blocks are joined. Any other value replaces the earlier value.
fn add(object: &mut Map<String, Value>, key: String, value: Value) -> Result<(), Reason> {
    let value = if value.is_object() { Value::Array(vec![value]) } else { value };
    match object.entry(key) {
        Entry::Vacant(entry) => {
            entry.insert(value);
        }
        Entry::Occupied(entry) => match (entry.into_mut(), value) {
            (Value::Array(earlier), Value::Array(later)) => earlier.extend(later),
            (Value::Array(_), _) | (_, Value::Array(_)) => return Err(Reason::Repeated),
            (earlier, later) => *earlier = later,
        },
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::{ProptestConfig, any, prop_assert, prop_assert_eq, proptest};
    use proptest::test_runner::RngSeed;
    use serde_json::json;

    #[test]
    fn valid_text_has_the_value_that_consul_reads() {
        for (text, expected) in [
            ("k = [80, 0x50, 0120, -1, 0.5, true,,]", json!([80, 80, 80, -1, 0.5, true])),
            ("k = 1, /* k = 2 */ \"k\" =\n3 # k = 4\n// k = 5", json!(3)),
            ("k = [1] k = [2]", json!([1, 2])),
            ("k { a = 1 } k = [{ b {} }]", json!([{"a": 1}, {"b": {}}])),
            ("k = [{ a-b.c = 1 }]", json!({"a-b.c": 1})),
            ("k a \"b\" { c = false }", json!({"a": {"b": {"c": false}}})),
            (r#"k = "$${a} %{b} ${c:-"{\n}"}\n""#, json!("$${a} %{b} ${c:-\"{\\n}\"}\n")),
            (r#"k = "\a\v\x41\101\xc3\xa9\u00e9\U000000e9""#, json!("\x07\x0bAAééé")),
            ("k = <<E\r\n a\\n\r\nxE\r\n  E\r\n", json!(" a\\n\nxE\n  ")),
            ("k = <<E\nE", json!("")),
            ("k = <<-E\n   a\n  b\n  E\n", json!(" a\nb\n")),
            ("k = <<-E\n  a\n\n  E\n", json!("  a\n\n")),
        ] {
            assert_eq!(parse(text.as_bytes()), Ok(json!({"k": expected})), "{text}");
        }
    }

    #[test]
    fn mistake_is_reported_where_it_begins() {
        for (mistake, reason) in [
            ("k {\nb {}", Reason::Unclosed("{", "}")),
            ("k = [\n1,", Reason::Unclosed("[", "]")),
            ("k = \"a\nb\"", Reason::Unclosed("\"", "\"")),
            ("k = \"${a\"", Reason::Unclosed("${", "}")),
            ("/* k", Reason::Unclosed("/*", "*/")),
            (r#"k = "\.""#, Reason::Escape),
            (r#"k = "\xff""#, Reason::Escape),
            (r#"k = "\x+1""#, Reason::Escape),
            ("k = 10s", Reason::Number),
            ("k = 10.0.0.1", Reason::Number),
            ("k = 99999999999999999999", Reason::Number),
            ("k = <<'E'\nE", Reason::HeredocStart),
            ("k = <<E\nE,", Reason::HeredocEnd),
            ("}", Reason::Key),
            ("k \"v\"\nb = 1", Reason::Assignment),
            ("k = var.port", Reason::Value),
            ("k =", Reason::Value),
            ("k = [1 2]", Reason::Comma),
            ("a = [\n]", Reason::Repeated),
        ] {
            let text = format!("a = 1\n{mistake}\n");
            assert_eq!(parse(text.as_bytes()), Err(Error { line: 2, reason }), "{mistake}");
        }
        assert_eq!(parse(b"\nk = \"\xe9\""), Err(Error { line: 2, reason: Reason::Encoding }));
    }

    #[test]
    fn deep_or_huge_input_is_refused() {
        let reason = |text: &str| parse(text.as_bytes()).err().map(|error| error.reason);
        for (start, level) in [("k =", "["), ("", "k {"), ("", "label "), ("", "k = [{")] {
            assert_eq!(
                reason(&format!("{start}{}", level.repeat(100_000))),
                Some(Reason::TooDeep),
                "{level}"
            );
        }
        assert_eq!(reason(&["k {", "}"].map(|part| part.repeat(HCL_DEPTH)).concat()), None);
        assert_eq!(reason(&" ".repeat(HCL_BYTES + 1)), Some(Reason::TooLong));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn written_values_read_back(
            text in "[a-cé \t\n\"\\\\$%{}#/*<]{0,12}",
            number in any::<i32>(),
            gap in "( |\n|\r\n|#\"\n|/[*]\"[*]/){1,3}",
        ) {
            let quoted = json!(text).to_string().replace('$', r"\x24");
            let heredoc = format!("<<E\n{text}\nE\n");
            let file = ["k", "{", &quoted, "=", "[", &number.to_string(), ",", &heredoc, "]", "}"].join(&gap);
            let values = json!([number, format!("{text}\n")]);
            prop_assert_eq!(parse(file.as_bytes()), Ok(json!({"k": {text: values}})));
        }

        #[test]
        fn any_error_has_a_line_of_the_file(text in r#"(k=|<<-?E\n|/\*|\$\{|[E0xué"\\{}\[\], \n-]){0,16}"#) {
            if let Err(error) = parse(text.as_bytes()) {
                prop_assert!((1..=text.lines().count()).contains(&error.line));
            }
        }
    }
}
