//! Regular expressions from other nodes and from clients: the tag filters of queries and the member filters.
//!
//! They have the syntax and meaning of RE2, as in Serf (gossip.md 13.10, rpc.md 6.5), and are matched against bytes.
//! Each byte that is not UTF-8 counts as the character U+FFFD. To compile an expression takes far longer than to send
//! it, so expressions from others are compiled within an [`Allowance`].
//!
//! The invariant: everything that one allowance permits takes a few milliseconds at most, whatever the expressions are,
//! and the time of a match is linear in the length of the value.

mod translate;
mod width;

use crate::limits;
use regex::{Regex, RegexBuilder};
use std::borrow::Cow;
use std::fmt;

/// Part of a value that an expression must match.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent {
    /// Any part of the value.
    Part,
    /// The whole value: `a|b` means one or the other, not "begins with a or ends with b". An expression that is invalid
    /// by itself is accepted if it is valid between anchors: `*b` means "ends with b".
    Whole,
}

/// The reasons for which an expression costs too much, each with its remedy.
const TOO_LONG: &str = "expressions are too long (shorten them, or send several requests)";
const TOO_LARGE: &str = "expression is too large (write + or * in place of a large count)";
const TOO_MANY_FOLDED: &str = "ranges are too wide to ignore their case (narrow them, or remove the flag i)";
const TOO_WIDE: &str = "the expressions of this request together have too many alternatives, sets and repetitions \
                        (write + or * in place of a large count, or send several requests)";

/// Limit for the cost of all expressions in one request.
#[derive(Debug)]
pub struct Allowance {
    /// Remaining bytes for the text of expressions.
    text: usize,
    /// Most bytes of memory for each compiled expression.
    program: usize,
    /// Remaining characters in ranges that match in any case.
    folded: usize,
    /// The states in which the matches can be at once, and the limit of that.
    width: usize,
    most_width: usize,
}

impl Allowance {
    /// Creates an allowance for `count` expressions with `text` bytes together; `None` if there are more than
    /// [`limits::EXPRESSIONS`]. The more expressions there are, the smaller each must be.
    pub fn new(count: usize, text: usize) -> Option<Allowance> {
        let program = (limits::EXPRESSIONS_PROGRAM / count.max(1)).min(limits::EXPRESSION_PROGRAM);
        let folded = limits::EXPRESSIONS_FOLDED;
        (count <= limits::EXPRESSIONS).then_some(Allowance {
            text,
            program,
            folded,
            width: 0,
            most_width: usize::MAX,
        })
    }

    /// Limits the width of the expressions together, for a request that matches them against many values.
    pub fn limit_width(&mut self, width: usize) {
        self.most_width = width;
    }

    /// The width of the expressions so far: their matches take about so many steps for each byte of a value.
    pub fn width(&self) -> usize {
        self.width
    }

    /// Compiles an expression. The error says why `expr` is invalid, or that it costs too much.
    pub fn compile(&mut self, expr: &[u8], extent: Extent) -> Result<Expression, Refusal> {
        let expr = std::str::from_utf8(expr).map_err(|_| Refusal::Malformed("invalid UTF-8".to_owned()))?;
        self.spend(expr.len())?;
        if translate::is_literal(expr) {
            return Ok(Expression(Matcher::Literal { text: expr.to_owned(), extent }));
        }
        match extent {
            Extent::Part => self.build(expr, "^(?s:.*?)(?:", ")"),
            // `*b` alone is invalid, but Serf adds the anchors before it parses the expression, and then the `*`
            // repeats the `^`, which may therefore be absent. People use such patterns as they would in a shell.
            Extent::Whole => self.build(expr, "^(?:", ")$").or_else(|refusal| match refusal {
                Refusal::Malformed(_) => {
                    self.build(&format!("^{expr}$"), "^(?s:.*?)(?:", ")").map_err(|_| refusal)
                }
                Refusal::TooCostly(_) => Err(refusal),
            }),
        }
    }

    /// Compiles `expr` between two parts of a pattern. The pattern is always anchored at its beginning. Otherwise the
    /// compiler would spend several times as long on an optimised search for the start of a match, which is worth it
    /// only in long texts.
    fn build(&mut self, expr: &str, before: &str, after: &str) -> Result<Expression, Refusal> {
        let translated = translate::translate(expr).map_err(|why| match why {
            translate::TOO_DEEP => Refusal::TooCostly(why),
            _ => Refusal::Malformed(why.to_owned()),
        })?;
        self.spend(translated.wide_sets * limits::EXPRESSION_WIDE_SET)?;
        self.folded =
            (self.folded.checked_sub(translated.folded)).ok_or(Refusal::TooCostly(TOO_MANY_FOLDED))?;
        let width = self.width.saturating_add(translated.width);
        if width > self.most_width {
            return Err(Refusal::TooCostly(TOO_WIDE));
        }

        let pattern = [before, &translated.pattern, after].concat();
        let compiled = RegexBuilder::new(&pattern).size_limit(self.program).build();
        let regex = compiled.map_err(|error| refusal(&error))?;
        self.width = width;
        Ok(Expression(Matcher::Regex(regex)))
    }

    fn spend(&mut self, bytes: usize) -> Result<(), Refusal> {
        self.text = self.text.checked_sub(bytes).ok_or(Refusal::TooCostly(TOO_LONG))?;
        Ok(())
    }
}

/// Reason for refusing an expression, in a few words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The expression is invalid for every node.
    Malformed(String),
    /// The expression costs more than this node allows. Other nodes may have other limits.
    TooCostly(&'static str),
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Refusal::Malformed(why) => f.write_str(why),
            Refusal::TooCostly(why) => f.write_str(why),
        }
    }
}

impl std::error::Error for Refusal {}

/// Converts an error of the compiler. The last line of a parse error names the fault; the lines before it point at the
/// place.
fn refusal(error: &regex::Error) -> Refusal {
    if matches!(error, regex::Error::CompiledTooBig(_)) {
        return Refusal::TooCostly(TOO_LARGE);
    }
    let text = error.to_string();
    let last = text.lines().last().unwrap_or_default();
    Refusal::Malformed(last.strip_prefix("error: ").unwrap_or(last).to_owned())
}

/// A compiled expression.
#[derive(Clone, Debug)]
pub struct Expression(Matcher);

#[derive(Clone, Debug)]
enum Matcher {
    /// Plain text, which needs no compiled program. Most expressions are like this.
    Literal { text: String, extent: Extent },
    /// Compiled expression, which has its anchors already.
    Regex(Regex),
}

impl Expression {
    /// Whether the expression matches. Callers pass an absent value as an empty one.
    pub fn is_match(&self, value: &[u8]) -> bool {
        let value = characters(value);
        match &self.0 {
            Matcher::Literal { text, extent: Extent::Part } => value.contains(text),
            Matcher::Literal { text, extent: Extent::Whole } => value == *text,
            Matcher::Regex(regex) => regex.is_match(&value),
        }
    }
}

/// Characters of a value as RE2 sees them.
fn characters(value: &[u8]) -> Cow<'_, str> {
    if let Ok(text) = std::str::from_utf8(value) {
        return Cow::Borrowed(text);
    }
    let mut text = String::with_capacity(value.len());
    for chunk in value.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
    }
    Cow::Owned(text)
}

/// An expression that matches in part what `expr` matches as a [whole](Extent::Whole). Nodes search for the expressions of a
/// query, so its sender has to add the anchors. An invalid expression stays as it is, for the error message.
pub fn anchored(expr: &[u8]) -> crate::text::Text {
    let is_valid = |extent| {
        let mut allowance = Allowance::new(1, expr.len() * 2 + 2).expect("one expression is always allowed");
        !matches!(allowance.compile(expr, extent), Err(Refusal::Malformed(_)))
    };
    let (before, after): (&[u8], &[u8]) = if is_valid(Extent::Part) {
        (b"^(?:", b")$")
    } else if is_valid(Extent::Whole) {
        (b"^", b"$")
    } else {
        (b"", b"")
    };
    [before, expr, after].concat().into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use Extent::{Part, Whole};

    fn compile(expr: &[u8], extent: Extent) -> Result<Expression, Refusal> {
        Allowance::new(1, 4096).expect("one is allowed").compile(expr, extent)
    }

    fn is_match(expr: &[u8], extent: Extent, value: &[u8]) -> bool {
        compile(expr, extent).expect("the expression is valid").is_match(value)
    }

    #[test]
    fn anchored_expression_matches_whole_values_only() {
        for (expr, value, expected) in [
            ("web", "web", true),
            ("web", "webmail", false),
            ("web|db", "db", true),
            ("web|db", "mongodb", false),
            ("^web.*$", "webmail", true),
            ("(?i)WEB", "web", true),
        ] {
            let found = is_match(&anchored(expr.as_bytes()), Part, value.as_bytes());
            assert_eq!(found, expected, "{expr} on {value}");
        }
        assert_eq!(*anchored(b"web("), *b"web(");
    }

    #[test]
    fn a_part_or_all_of_a_value_matches() {
        for (expr, value, part, whole) in [
            ("web", "web-1", true, false),
            ("web", "web", true, true),
            ("", "", true, true),
            ("", "web", true, false),
            ("^web$", "web", true, true),
            ("a|web", "web-1", true, false),
            ("a|web", "web", true, true),
            (".+", "", false, false),
            ("(?i)WEB", "web", true, true),
        ] {
            assert_eq!(is_match(expr.as_bytes(), Part, value.as_bytes()), part, "part {expr} {value}");
            assert_eq!(is_match(expr.as_bytes(), Whole, value.as_bytes()), whole, "whole {expr} {value}");
        }
    }

    /// Serf returned these members for these filters.
    #[test]
    fn filters_like_those_of_a_shell_match_as_between_anchors() {
        let names = ["a$x", "ab", "abc", "b", "cab", "web-1"];
        for (expr, expected) in [
            ("*", &names[..]),
            ("?", &names),
            ("*?", &names),
            ("*a*", &names),
            ("*b", &["ab", "b", "cab"]),
            ("?b", &["ab", "b", "cab"]),
            ("{0}b", &["ab", "b", "cab"]),
            ("*a*b", &["ab", "b", "cab"]),
            ("*.b", &["ab", "cab"]),
            ("*-1", &["web-1"]),
            ("*[0-9]", &["web-1"]),
            ("*a|b", &["a$x", "ab", "abc", "b", "cab"]),
            ("+b", &["b"]),
            ("{2}b", &["b"]),
            ("*^b", &["b"]),
            ("+", &[]),
            ("*a", &[]),
            ("a*", &[]),
            (r"a\", &["a$x"]),
        ] {
            let matching: Vec<&str> =
                names.into_iter().filter(|name| is_match(expr.as_bytes(), Whole, name.as_bytes())).collect();
            assert_eq!(matching, expected, "{expr}");
        }
        for expr in ["*", "*b", "?b", "+b"] {
            assert!(matches!(compile(expr.as_bytes(), Part), Err(Refusal::Malformed(_))), "{expr}");
        }
    }

    #[test]
    fn classes_are_ascii_and_the_rest_is_unicode() {
        for (expr, value, expected) in [
            (r"\w", "é", false),
            (r"\W", "é", true),
            (r"\w+", "a_9", true),
            (r"\d", "٣", false),
            (r"[\d]", "3", true),
            (r"[^\d]", "٣", true),
            (r"\s", "\u{a0}", false),
            (r"\s", "\x0b", false),
            (r"\S", "\x0b", true),
            (r"a\bé", "aé", true),
            (r"é\B€", "é€", true),
            (r"a\Bé", "aé", false),
            (".", "é", true),
            ("[à-ü]", "é", true),
            (r"\pL", "é", true),
            (r"[&&a]", "&", true),
            (r"\Q.*\E", ".*", true),
            ("a{", "a{", true),
            ("a{,2}", "aa", false),
        ] {
            assert_eq!(is_match(expr.as_bytes(), Whole, value.as_bytes()), expected, "{expr} {value}");
        }
    }

    #[test]
    fn sets_with_negated_parts_keep_their_meaning_in_any_case() {
        let values = ["a", "A", "k", "\u{212a}", "7", "_", "-", " ", "é", "É", "\n"];
        for (expr, expected) in [
            (r"[\W_]", "\u{212a}_- éÉ\n"),
            (r"(?i)[\W_]", "_- éÉ\n"),
            (r"[^\W_]", "aAk7"),
            (r"(?i)[^\W_a]", "k\u{212a}7"),
            (r"[\D\S]", "aAk\u{212a}7_- éÉ\n"),
            (r"[^\D\W]", "7"),
            (r"[\s\S]", "aAk\u{212a}7_- éÉ\n"),
            (r"[^\s\S]", ""),
            (r"[[:^alpha:]a]", "a\u{212a}7_- éÉ\n"),
            (r"(?i)[\PLé]", "7_- éÉ\n"),
            (r"(?i)\p{Any}", "aAk\u{212a}7_- éÉ\n"),
            (r"\P{Any}", ""),
            (r"[\P{Any}7]", "7"),
            (r"[^\p{Any}7]", ""),
        ] {
            let matching =
                values.into_iter().filter(|value| is_match(expr.as_bytes(), Whole, value.as_bytes()));
            assert_eq!(matching.collect::<String>(), expected, "{expr}");
        }
    }

    #[test]
    fn only_explicit_ranges_are_charged_for_ignoring_case() {
        let all = r"[\x{80}-\x{10ffff}]";
        for expr in [format!("(?i){all}"), all.repeat(2), format!("(?i){}", r"[\W_]\p{Any}".repeat(10))] {
            assert!(compile(expr.as_bytes(), Part).is_ok(), "{expr}");
        }
        let refusal = compile(format!("(?i){all}{all}").as_bytes(), Part).unwrap_err();
        assert_eq!(refusal, Refusal::TooCostly(TOO_MANY_FOLDED));
    }

    #[test]
    fn width_counts_choices_and_their_copies() {
        for (expr, expected) in [
            ("web-1", 0),
            ("^web", 2),
            ("alpha|beta|gamma", 3),
            ("[a-f0-9]{64}", 66),
            (r"(\d{1,3}\.){3}\d+", 18),
            ("((a?){10}){10}", 211),
        ] {
            let mut allowance = Allowance::new(1, 4096).expect("one is allowed");
            allowance.compile(expr.as_bytes(), Part).expect("it is valid");
            assert_eq!(allowance.width(), expected, "{expr}");
        }

        let mut allowance = Allowance::new(2, 4096).expect("two are allowed");
        allowance.limit_width(100);
        assert!(allowance.compile(b".{60}", Part).is_ok());
        assert!(matches!(allowance.compile(b".{60}", Part), Err(Refusal::TooCostly(_))));
    }

    #[test]
    fn invalid_utf8_bytes_count_as_characters() {
        // The last two bytes are the start of a three-byte character, but count as two characters.
        for (expr, value, expected) in [
            ("a..", &b"a\xff\xfe"[..], true),
            ("a..", b"a\xe2\x82", true),
            ("a.", b"a\xe2\x82", false),
            ("a\u{fffd}", b"a\xff", true),
            ("a\u{fffd}+b", b"a\xff\xe9b", true),
        ] {
            assert_eq!(is_match(expr.as_bytes(), Whole, value), expected, "{expr} {value:?}");
        }
        assert_eq!(compile(b"\xff", Part).unwrap_err(), Refusal::Malformed("invalid UTF-8".to_owned()));
    }

    #[test]
    fn invalid_regex_gets_a_one_line_error() {
        for expr in [
            "[",
            "a)(b",
            "(",
            "**",
            "*+",
            "|*",
            "a{3,2}",
            "[z-a]",
            r"\C",
            r"\p{Klingon}",
            r"\p{Alphabetic}",
            "a{99999999999}",
        ] {
            let Err(Refusal::Malformed(error)) = compile(expr.as_bytes(), Whole) else {
                panic!("{expr} is taken for an expression");
            };
            assert!(!error.is_empty() && !error.contains('\n'), "{expr}: {error:?}");
        }
    }

    #[test]
    fn the_cost_of_a_request_is_bounded() {
        assert!(Allowance::new(limits::EXPRESSIONS, 1).is_some());
        assert!(Allowance::new(limits::EXPRESSIONS + 1, 1).is_none());
        let too_large = Refusal::TooCostly(TOO_LARGE);
        assert_eq!(compile(br"(((a{100}){100}){100}){100}", Part).unwrap_err(), too_large);
        let deep = "(".repeat(limits::EXPRESSION_DEPTH + 1);
        assert!(matches!(compile(deep.as_bytes(), Part), Err(Refusal::TooCostly(_))));
        // The limit applies to the text of all expressions together.
        let mut allowance = Allowance::new(2, 10).expect("two are allowed");
        assert!(allowance.compile(b"abcd.", Part).is_ok());
        assert!(allowance.compile(b"abcdef", Part).is_err());
        assert!(allowance.compile(b"abcde", Part).is_ok());
        assert!(allowance.compile(b"a", Part).is_err());
        // A large character set costs as much as a long text.
        let sets = |count: usize| {
            let mut allowance = Allowance::new(1, 2 * limits::EXPRESSION_WIDE_SET).expect("one is allowed");
            allowance.compile(r"\p{Nd}".repeat(count).as_bytes(), Part)
        };
        assert!(sets(1).is_ok());
        assert!(sets(2).is_err());
        // With many expressions, each must be smaller.
        let alone = Allowance::new(1, 1024).expect("one is allowed").compile(b".{50}", Part);
        let among_many =
            Allowance::new(limits::EXPRESSIONS, 1024).expect("they are allowed").compile(b".{50}", Part);
        assert!(alone.is_ok() && among_many.is_err());
    }
}
