//! The parameter `filter`: an expression that selects elements of a response.
//!
//! [`syntax`] parses it, and [`selector`] finds its fields. This file checks each comparison against the type of its field, and
//! evaluates it. Invariant: an expression is refused by its text alone, so a mistake shows even while the list is empty.

mod selector;
mod syntax;

pub(super) use self::selector::{Element, Shape};

use self::selector::{CheckField, Kind, Selector, Value};
use self::syntax::{Logic, Operator, Term};
use super::json::{LIVENESS_ID, LIVENESS_NAME};
use std::cmp::Ordering;
use villein_core::expression::{self, Allowance, Extent};
use villein_core::limits::{EXPRESSION_PROGRAM, EXPRESSIONS, EXPRESSIONS_PROGRAM};
use villein_model::limits::FILTER_EXPRESSIONS_TEXT;
use villein_model::text::escape;

/// Bytes of one filter expression. Percent-encoded, a longer one would hardly fit in the head of a request.
const CONSUL_FILTER_BYTES: usize = 8 << 10;

/// Alternatives, sets and repetitions in its regular expressions. One step matches them against all 64 KiB of a host's instances.
const CONSUL_FILTER_WIDTH: usize = 128;

/// A valid expression for the elements of one route. Two are equal if their texts are.
#[derive(Clone, Debug)]
pub(super) struct Expression {
    text: String,
    logic: Logic,
    comparisons: Vec<Comparison>,
    /// The steps of its regular expressions for each byte of a value.
    width: usize,
}

#[derive(Clone, Debug)]
struct Comparison {
    selector: Selector,
    test: Test,
    is_negated: bool,
}

#[derive(Clone, Debug)]
enum Test {
    IsText(String),
    IsNumber(i64),
    IsFlag(bool),
    /// A part of a text, an element of a list, or a key of a map.
    Contains(String),
    Matches(expression::Expression),
    IsEmpty,
}

impl Expression {
    /// `Err` is one line that says what to change.
    pub(super) fn parse(text: &[u8], shape: Shape) -> Result<Expression, String> {
        if text.len() > CONSUL_FILTER_BYTES {
            return Err(format!("it is longer than {} KiB", CONSUL_FILTER_BYTES >> 10));
        }
        let text = str::from_utf8(text).map_err(|_| "it is not UTF-8")?;
        let (logic, terms) = syntax::parse(text)?;

        let patterns = terms.iter().filter(|term| term.operator == Operator::Matches).count();
        let mut allowance = Allowance::new(patterns, FILTER_EXPRESSIONS_TEXT)
            .ok_or_else(|| format!("it has more than {EXPRESSIONS} regular expressions"))?;
        allowance.limit_width(CONSUL_FILTER_WIDTH);
        let comparisons = terms.into_iter().map(|term| Comparison::new(term, shape, &mut allowance));
        let comparisons = comparisons.collect::<Result<_, _>>()?;
        Ok(Expression { text: text.to_owned(), logic, comparisons, width: allowance.width() })
    }

    pub(super) fn selects(&self, element: Element<'_>) -> bool {
        self.evaluate(&self.logic, element)
    }

    /// The first field that it compares although only a check's own agent knows it.
    pub(super) fn local_field(&self) -> Option<&'static str> {
        let mut others = self.comparisons.iter().filter(|one| !one.identifies_liveness());
        others.find_map(|one| one.selector.local_field())
    }

    /// The work for one element, in simple comparisons. A state of a regular expression costs about one on a long value.
    pub(super) fn cost(&self) -> usize {
        self.comparisons.len() + self.width
    }

    /// Bytes that it takes at most, roughly.
    pub(super) fn size(&self) -> usize {
        let patterns = self.comparisons.iter().filter(|one| matches!(one.test, Test::Matches(_))).count();
        2 * self.text.len()
            + self.comparisons.len() * size_of::<Comparison>()
            + (patterns * EXPRESSION_PROGRAM).min(EXPRESSIONS_PROGRAM)
    }

    fn evaluate(&self, logic: &Logic, element: Element<'_>) -> bool {
        match logic {
            Logic::Term(at) => {
                // For a field of several checks, `!=` asks whether any of them differs.
                let Comparison { selector, test, is_negated } = &self.comparisons[*at];
                selector.any(element, |value| test.passes(&value) != *is_negated)
            }
            Logic::Not(inner) => !self.evaluate(inner, element),
            Logic::All(parts) => parts.iter().all(|part| self.evaluate(part, element)),
            Logic::Any(parts) => parts.iter().any(|part| self.evaluate(part, element)),
        }
    }
}

impl PartialEq for Expression {
    fn eq(&self, other: &Expression) -> bool {
        self.text == other.text
    }
}

impl Eq for Expression {}

impl PartialOrd for Expression {
    fn partial_cmp(&self, other: &Expression) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Expression {
    fn cmp(&self, other: &Expression) -> Ordering {
        self.text.cmp(&other.text)
    }
}

impl Comparison {
    /// Whether it selects or excludes `serfHealth`, which every agent knows for every host.
    fn identifies_liveness(&self) -> bool {
        match (&self.selector, &self.test) {
            (Selector::Check(CheckField::Id), Test::IsText(id)) => id == LIVENESS_ID,
            (Selector::Check(CheckField::Name), Test::IsText(name)) => name == LIVENESS_NAME,
            _ => false,
        }
    }

    fn new(term: Term, shape: Shape, allowance: &mut Allowance) -> Result<Comparison, String> {
        let Term { selector: path, operator, is_negated, value } = term;
        let path: Vec<&str> = path.iter().map(String::as_str).collect();
        let name = escape::line(path.join(".").as_bytes()).into_owned();
        let selector = Selector::parse(shape, &path).ok_or_else(|| {
            format!("this endpoint has no selector '{name}'; it has {}, among others", shape.examples())
        })?;

        let test = match (selector.kind(), operator) {
            (Kind::Text, Operator::Equals) => Ok(Test::IsText(value)),
            (Kind::Text | Kind::Names, Operator::Contains) => Ok(Test::Contains(value)),
            (Kind::Text, Operator::Matches) => match allowance.compile(value.as_bytes(), Extent::Part) {
                Ok(pattern) => Ok(Test::Matches(pattern)),
                Err(why) => {
                    let why = why.to_string();
                    return Err(format!(
                        "invalid regular expression for '{name}': {}",
                        escape::line(why.as_bytes())
                    ));
                }
            },
            (Kind::Text, Operator::IsEmpty) => Err("is text: compare it with \"\""),
            (Kind::Number, _) => integer(&value)
                .filter(|_| operator == Operator::Equals)
                .map(Test::IsNumber)
                .ok_or("takes == or != with a whole number"),
            (Kind::Flag, _) => boolean(&value)
                .filter(|_| operator == Operator::Equals)
                .map(Test::IsFlag)
                .ok_or("takes == or != with true or false"),
            (Kind::Names | Kind::Objects, Operator::IsEmpty) => Ok(Test::IsEmpty),
            (Kind::Names, _) => Err("is a list or a map: use in, contains or is empty"),
            (Kind::Objects, _) => Err("is a list of objects: name one of their fields"),
        };
        Ok(Comparison { selector, test: test.map_err(|why| format!("'{name}' {why}"))?, is_negated })
    }
}

impl Test {
    /// A key that is absent passes no test.
    fn passes(&self, value: &Value<'_>) -> bool {
        match (self, value) {
            (Test::IsText(wanted), Value::Text(text)) => wanted == text,
            (Test::IsNumber(wanted), Value::Number(number)) => wanted == number,
            (Test::IsFlag(wanted), Value::Flag(flag)) => wanted == flag,
            (Test::Contains(part), Value::Text(text)) => text.contains(part.as_str()),
            (Test::Contains(name), Value::Names(all)) => all.contains(&name.as_str()),
            (Test::Matches(pattern), Value::Text(text)) => pattern.is_match(text.as_bytes()),
            (Test::IsEmpty, Value::Names(all)) => all.is_empty(),
            (Test::IsEmpty, Value::Count(count)) => *count == 0,
            _ => false,
        }
    }
}

/// A whole number as Go writes one. A leading zero makes it octal.
fn integer(text: &str) -> Option<i64> {
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text).to_ascii_lowercase();
    let (radix, digits) = match unsigned.split_at_checked(2) {
        Some(("0x", digits)) => (16, digits),
        Some(("0o", digits)) => (8, digits),
        Some(("0b", digits)) => (2, digits),
        _ => (if unsigned.starts_with('0') { 8 } else { 10 }, &*unsigned),
    };
    if unsigned.split('_').any(str::is_empty) || digits.starts_with(['-', '+']) {
        return None;
    }

    let number = i64::from_str_radix(&digits.replace('_', ""), radix).ok()?;
    Some(if text.starts_with('-') { -number } else { number })
}

fn boolean(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}

/// Checks that any text is refused in one line, or else selects the opposite of its negation. It is for the fuzzer.
pub fn verify_filter(text: &[u8]) {
    let (member, endpoint) = super::json::sample();
    let entries = crate::records::discovery::entries::Entries::default();
    let context =
        super::json::Context { datacenter: "dc1", own_name: b"", entries: &entries, has_indexes: false };
    let (node, service) = (context.node(&member), context.service(&member, &endpoint));
    let checks = [context.node_checks(&member, false), context.service_checks(&member, &endpoint)].concat();
    let element = Element { node: Some(&node), service: Some(&service), checks: &checks };

    for shape in Shape::ALL {
        match (Expression::parse(text, shape), Expression::parse(&[b"not (", text, b")"].concat(), shape)) {
            (Ok(plain), Ok(negated)) => assert_ne!(plain.selects(element), negated.selects(element)),
            // The negation is longer and deeper, so it may exceed a limit.
            (Ok(_), Err(why)) => assert!(why.starts_with("it "), "{why}"),
            (Err(why), _) => assert!(!why.contains('\n'), "{why}"),
        }
    }
}

#[cfg(test)]
mod tests;
