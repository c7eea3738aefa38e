//! Arguments of filters as Python takes them: each one by its place or by its name.

use crate::limits::{DEPTH, QUOTED, WIDTH};
use minijinja::value::{Kwargs, ValueKind, from_args};
use minijinja::{Error, ErrorKind, Value};
use std::fmt::{self, Write};

/// One argument, if it was given.
pub(crate) struct Argument {
    name: &'static str,
    pub(crate) given: Option<Value>,
}

/// Gives each of `names` its argument.
pub(crate) fn bind<const N: usize>(
    given: &[Value],
    names: [&'static str; N],
) -> Result<[Argument; N], Error> {
    let (placed, named): (&[Value], Kwargs) = from_args(given)?;
    let is_taken = |name: &str| names.iter().skip(placed.len()).any(|known| *known == name);
    if placed.len() > N || !named.args().all(is_taken) {
        let why = format!("has invalid arguments; the accepted ones are: {}", names.join(", "));
        return Err(Error::new(ErrorKind::TooManyArguments, why));
    }
    let mut placed = placed.iter().cloned();
    Ok(names.map(|name| Argument { name, given: placed.next().or_else(|| named.peek(name).ok()) }))
}

impl Argument {
    /// The argument, unless it is missing or `none`.
    pub(crate) fn some(&self) -> Option<&Value> {
        self.given.as_ref().filter(|value| !value.is_none())
    }

    pub(crate) fn needed(&self) -> Result<&Value, Error> {
        let missing =
            || Error::new(ErrorKind::MissingArgument, format!("is missing the argument '{}'", self.name));
        self.given.as_ref().ok_or_else(missing)
    }

    pub(crate) fn flag(&self, usual: bool) -> bool {
        self.given.as_ref().map_or(usual, Value::is_true)
    }

    pub(crate) fn text(&self, usual: &str) -> Result<String, Error> {
        self.some().map_or_else(|| Ok(usual.to_owned()), text)
    }

    pub(crate) fn count(&self, usual: usize) -> Result<usize, Error> {
        let count = self.some().map_or(Some(usual), Value::as_usize);
        count.ok_or_else(|| invalid(format!("requires a non-negative integer for '{}'", self.name)))
    }

    /// A number of characters or lines that the filter adds.
    pub(crate) fn width(&self, usual: usize) -> Result<usize, Error> {
        let width = Some(self.count(usual)?).filter(|width| *width <= WIDTH);
        width.ok_or_else(|| invalid(format!("accepts at most {WIDTH} for '{}'", self.name)))
    }
}

pub(crate) fn invalid(why: impl Into<String>) -> Error {
    Error::new(ErrorKind::InvalidOperation, why.into())
}

/// The error for a value that is not of the `wanted` kind.
pub(crate) fn unfit(value: &Value, wanted: &str) -> Error {
    let mut start = Start(String::new());
    // The error only says that the value goes on.
    let _ = write!(start, "{value}");
    invalid(format!("is {}, which is not a valid {wanted}", quoted(&start.0)))
}

/// The start of a text that may be endless.
struct Start(String);

impl Write for Start {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0.extend(text.chars().take(QUOTED + 1));
        if self.0.chars().count() > QUOTED { Err(fmt::Error) } else { Ok(()) }
    }
}

pub(crate) fn quoted(text: &str) -> String {
    match text.char_indices().nth(QUOTED) {
        Some((end, _)) => format!("'{}...'", &text[..end]),
        None => format!("'{text}'"),
    }
}

pub(crate) fn defined(value: &Value) -> Result<&Value, Error> {
    if value.is_undefined() { Err(ErrorKind::UndefinedError.into()) } else { Ok(value) }
}

pub(crate) fn text(value: &Value) -> Result<String, Error> {
    defined(value).map(Value::to_string)
}

pub(crate) fn is_list(value: &Value) -> bool {
    matches!(value.kind(), ValueKind::Seq | ValueKind::Iterable)
}

pub(crate) fn is_map(value: &Value) -> bool {
    value.kind() == ValueKind::Map
}

pub(crate) fn items(value: &Value) -> Result<Vec<Value>, Error> {
    Ok(defined(value)?.try_iter()?.collect())
}

pub(crate) fn pairs(value: &Value) -> Result<Vec<(Value, Value)>, Error> {
    let pairs = defined(value)?
        .as_object()
        .filter(|_| is_map(value))
        .and_then(minijinja::value::DynObject::try_iter_pairs);
    pairs.map(Iterator::collect).ok_or_else(|| unfit(value, "dictionary"))
}

/// The depth one level further down.
pub(crate) fn deeper(depth: usize) -> Result<usize, Error> {
    if depth < DEPTH {
        Ok(depth + 1)
    } else {
        Err(invalid(format!("is nested too deeply: the limit is {DEPTH} levels; join lists with +")))
    }
}
