//! The grammar of filter expressions. It knows nothing of the selectors that a route has.
//!
//! ```text
//! any      = all {"or" all}
//! all      = operand {"and" operand}
//! operand  = "not" operand | "(" any ")" | term
//! term     = selector ("==" | "!=" | ["not"] "contains" | ["not"] "matches") value
//!          | selector "is" ["not"] "empty"
//!          | value ["not"] "in" selector
//! selector = name {"." name | "[" string "]"}
//! value    = selector | number | string
//! ```
//!
//! As in Consul, words need white space on both sides, and none of them is reserved.
//!
//! Invariant: the time is linear in the length of the text, and the depth of the stack is bounded.

/// Comparisons in one filter expression. Each may run for every instance of the cluster.
const CONSUL_FILTER_TERMS: usize = 128;

/// Levels of parentheses and negations in a filter expression, each of which takes room on the stack.
const CONSUL_FILTER_DEPTH: usize = 32;

/// How the terms of an expression combine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Logic {
    /// The term at this position.
    Term(usize),
    Not(Box<Logic>),
    All(Vec<Logic>),
    Any(Vec<Logic>),
}

/// One comparison.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Term {
    pub(super) selector: Vec<String>,
    pub(super) operator: Operator,
    pub(super) is_negated: bool,
    /// Empty for [`Operator::IsEmpty`].
    pub(super) value: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operator {
    Equals,
    Contains,
    Matches,
    IsEmpty,
}

/// Parses an expression. `Err` is one line with the position.
pub(super) fn parse(text: &str) -> Result<(Logic, Vec<Term>), String> {
    let mut parser = Parser { text, rest: text, terms: Vec::new() };
    parser.space();
    let logic = parser.any(0)?;

    parser.space();
    if !parser.rest.is_empty() {
        return Err(parser.expected("'and' or 'or' between spaces, or the end; put other text in quotes"));
    }
    Ok((logic, parser.terms))
}

struct Parser<'a> {
    text: &'a str,
    rest: &'a str,
    terms: Vec<Term>,
}

impl<'a> Parser<'a> {
    fn any(&mut self, depth: usize) -> Result<Logic, String> {
        let mut parts = vec![self.all(depth)?];
        while self.infix(&["or"]) {
            parts.push(self.all(depth)?);
        }
        Ok(Logic::Any(parts))
    }

    fn all(&mut self, depth: usize) -> Result<Logic, String> {
        let mut parts = vec![self.operand(depth)?];
        while self.infix(&["and"]) {
            parts.push(self.operand(depth)?);
        }
        Ok(Logic::All(parts))
    }

    fn operand(&mut self, depth: usize) -> Result<Logic, String> {
        if depth > CONSUL_FILTER_DEPTH {
            return Err(format!("it has more than {CONSUL_FILTER_DEPTH} levels of parentheses and 'not'"));
        }

        if self.eat("(") {
            self.space();
            let inner = self.any(depth + 1)?;
            self.space();
            return if self.eat(")") { Ok(inner) } else { Err(self.expected("'and', 'or' or ')'")) };
        }

        let start = self.rest;
        if self.eat("not") && self.space() {
            return match self.operand(depth + 1) {
                Ok(inner) => Ok(Logic::Not(inner.into())),
                // The word may be a value, as in `not in Tags`.
                Err(why) => {
                    self.rest = start;
                    self.term().map_err(|_| why)
                }
            };
        }
        self.rest = start;
        self.term()
    }

    fn term(&mut self) -> Result<Logic, String> {
        if self.terms.len() == CONSUL_FILTER_TERMS {
            return Err(format!(
                "it has more than {CONSUL_FILTER_TERMS} comparisons; use 'matches' for a long list"
            ));
        }

        let term = if self.is_at_name() {
            let selector = self.selector()?;
            match self.operator() {
                Some((operator, is_negated)) => {
                    let value = if operator == Operator::IsEmpty { String::new() } else { self.value()? };
                    Term { selector, operator, is_negated, value }
                }
                None => self.membership(
                    selector.join("."),
                    "==, !=, in, contains, matches or is empty; write a key with other characters as [\"KEY\"]",
                )?,
            }
        } else {
            let value = self.value()?;
            self.membership(value, "'in' or 'not in' after a value")?
        };
        self.terms.push(term);
        Ok(Logic::Term(self.terms.len() - 1))
    }

    /// The operator after a selector, and whether it is negated.
    fn operator(&mut self) -> Option<(Operator, bool)> {
        let start = self.rest;
        for (sign, is_negated) in [("==", false), ("!=", true)] {
            self.space();
            if self.eat(sign) {
                self.space();
                return Some((Operator::Equals, is_negated));
            }
            self.rest = start;
        }

        let forms: [(&[&str], _, _); 6] = [
            (&["contains"], Operator::Contains, false),
            (&["not", "contains"], Operator::Contains, true),
            (&["matches"], Operator::Matches, false),
            (&["not", "matches"], Operator::Matches, true),
            (&["is", "empty"], Operator::IsEmpty, false),
            (&["is", "not", "empty"], Operator::IsEmpty, true),
        ];
        let found = forms.into_iter().find(|(words, operator, _)| match operator {
            Operator::IsEmpty => self.words(words),
            _ => self.infix(words),
        });
        found.map(|(_, operator, is_negated)| (operator, is_negated))
    }

    /// The rest of `VALUE in SELECTOR`.
    fn membership(&mut self, value: String, expected: &str) -> Result<Term, String> {
        let is_negated = self.infix(&["not", "in"]);
        if !is_negated && !self.infix(&["in"]) {
            self.space();
            return Err(self.expected(expected));
        }
        Ok(Term { selector: self.selector()?, operator: Operator::Contains, is_negated, value })
    }

    fn selector(&mut self) -> Result<Vec<String>, String> {
        let mut path = vec![self.name()?];
        loop {
            if self.eat(".") {
                path.push(self.name()?);
            } else if self.eat("[") {
                self.space();
                path.push(self.string()?);
                self.space();
                if !self.eat("]") {
                    return Err(self.expected("']'"));
                }
            } else {
                return Ok(path);
            }
        }
    }

    fn is_at_name(&self) -> bool {
        self.rest.starts_with(|first: char| first.is_ascii_alphabetic())
    }

    fn name(&mut self) -> Result<String, String> {
        if !self.is_at_name() {
            return Err(self.expected("a name that begins with a letter"));
        }
        Ok(self.take_while(|next| next.is_ascii_alphanumeric() || next == '_').to_owned())
    }

    fn value(&mut self) -> Result<String, String> {
        match self.rest.chars().next() {
            Some('"' | '`') => self.string(),
            Some('-' | '0'..='9') => self.number(),
            _ if self.is_at_name() => Ok(self.selector()?.join(".")),
            _ => Err(self.expected("a name, a number, or text in double quotes or backticks")),
        }
    }

    /// A number stays text, because only its selector says what it is compared as.
    fn number(&mut self) -> Result<String, String> {
        let start = self.rest;
        let text = self.take_while(|next| !is_space(next) && next != ')');

        let unsigned = text.strip_prefix('-').unwrap_or(text);
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, "0"));
        let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
        if is_digits(whole) && is_digits(fraction) && (whole == "0" || !whole.starts_with('0')) {
            return Ok(text.to_owned());
        }
        self.rest = start;
        Err(self.expected("a number; put an address or other text in quotes"))
    }

    fn string(&mut self) -> Result<String, String> {
        if self.eat("`") {
            let raw = self.take_while(|next| next != '`');
            return if self.eat("`") {
                Ok(raw.replace('\r', ""))
            } else {
                Err(self.expected("a closing backtick"))
            };
        }
        if !self.eat("\"") {
            return Err(self.expected("text in double quotes or backticks"));
        }

        // An escape can stand for one byte of a character.
        let mut bytes = Vec::new();
        loop {
            bytes.extend(self.take_while(|next| !matches!(next, '"' | '\\' | '\n')).as_bytes());
            if self.eat("\"") {
                return Ok(String::from_utf8_lossy(&bytes).into_owned());
            }
            if !self.eat("\\") {
                return Err(self.expected("a closing quote"));
            }
            if self.escape(&mut bytes).is_none() {
                return Err(self.expected("an escape such as \\n or \\\\; backticks need none"));
            }
        }
    }

    /// Appends what follows a backslash, as Go reads it.
    fn escape(&mut self, bytes: &mut Vec<u8>) -> Option<()> {
        let kind = *self.rest.as_bytes().first()?;
        if let Some(at) = b"abfnrtv\\\"".iter().position(|known| *known == kind) {
            bytes.push(b"\x07\x08\x0c\n\r\t\x0b\\\""[at]);
            self.rest = &self.rest[1..];
            return Some(());
        }

        let (digits, radix) = match kind {
            b'x' => (1..3, 16),
            b'u' => (1..5, 16),
            b'U' => (1..9, 16),
            _ => (0..3, 8),
        };
        let text = self.rest.get(digits.clone()).filter(|text| !text.starts_with('+'))?;
        let code = u32::from_str_radix(text, radix).ok()?;
        if kind.eq_ignore_ascii_case(&b'u') {
            bytes.extend(char::from_u32(code)?.to_string().as_bytes());
        } else {
            bytes.push(u8::try_from(code).ok()?);
        }
        self.rest = &self.rest[digits.end..];
        Some(())
    }

    /// Takes these words, each after white space, or nothing.
    fn words(&mut self, words: &[&str]) -> bool {
        let start = self.rest;
        let is_found = words.iter().all(|word| self.space() && self.eat(word));
        if !is_found {
            self.rest = start;
        }
        is_found
    }

    /// The same, with the white space that must follow them.
    fn infix(&mut self, words: &[&str]) -> bool {
        let start = self.rest;
        let is_found = self.words(words) && self.space();
        if !is_found {
            self.rest = start;
        }
        is_found
    }

    /// Skips white space, and returns whether there was any.
    fn space(&mut self) -> bool {
        !self.take_while(is_space).is_empty()
    }

    fn eat(&mut self, prefix: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(prefix) else { return false };
        self.rest = rest;
        true
    }

    fn take_while(&mut self, belongs: impl Fn(char) -> bool) -> &'a str {
        let (taken, rest) =
            self.rest.split_at(self.rest.find(|next| !belongs(next)).unwrap_or(self.rest.len()));
        self.rest = rest;
        taken
    }

    fn expected(&self, what: &str) -> String {
        let before = &self.text[..self.text.len() - self.rest.len()];
        format!("at character {}, expected {what}", before.chars().count() + 1)
    }
}

fn is_space(character: char) -> bool {
    matches!(character, ' ' | '\t' | '\r' | '\n')
}
