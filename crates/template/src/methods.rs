//! Python's methods of texts, lists and dictionaries, within the budget.

use crate::arguments::{bind, invalid, is_list, is_map, text};
use crate::containers::{self, CHANGING, adopt};
use crate::costs::{self, length};
use crate::limits::{COPY, VISIT};
use crate::run::Run;
use minijinja::{Error, ErrorKind, State, Value};
use minijinja_contrib::pycompat;
use std::iter::once;

/// Method that [`rewrite`](crate::rewrite) calls before a subscript and after a slice. It returns its value.
pub(crate) const METERED: &str = "__metered";

pub(crate) fn call(state: &State, value: &Value, name: &str, arguments: &[Value]) -> Result<Value, Error> {
    let budget = &Run::of(state).budget;
    match (name, arguments) {
        (METERED, []) => {
            // The engine finds a character by counting from the start.
            budget.work(value.as_str().map_or(0, str::len), 2)?;
            budget.hold(value)?;
            return adopt(budget, value.clone());
        }
        ("index", [wanted]) if is_list(value) => {
            // A search that finds nothing is like `first` of an empty list.
            let place = costs::search(budget, value, wanted, |item| item == wanted)?;
            return place.map(Value::from).ok_or_else(|| ErrorKind::UndefinedError.into());
        }
        ("count", [wanted]) if is_list(value) => drop(costs::search(budget, value, wanted, |_| false)?),
        _ if CHANGING.contains(&name) => return containers::change(budget, value, name, arguments),
        ("get", [key, ..]) => budget.work(budget.measure([key])?.bytes, 1)?,
        ("keys" | "values" | "items", _) if is_map(value) => budget.work(length(value), COPY + VISIT)?,
        ("join", [list]) => costs::charge(budget, name, &[list.clone(), value.clone()])?,
        _ if value.as_str().is_some() => {
            let all: Vec<Value> = once(value).chain(arguments).cloned().collect();
            // These two differ from the filters with their names.
            let name = match name {
                "count" => "str.count",
                "format" => "str.format",
                _ => name,
            };
            costs::charge(budget, name, &all)?;
        }
        _ => {}
    }
    let own = value.as_str().map(|text| of_text(state, text, name, arguments)).transpose()?.flatten();
    adopt(budget, own.map_or_else(|| pycompat::unknown_method_callback(state, value, name, arguments), Ok)?)
}

/// The methods of texts that the library lacks.
fn of_text(state: &State, own: &str, name: &str, arguments: &[Value]) -> Result<Option<Value>, Error> {
    let only = |name| text(bind(arguments, [name])?[0].needed()?);
    Ok(Some(match name {
        // The library's `count` never ends for an empty text.
        "count" => own.matches(&only("sub")?).count().into(),
        "removeprefix" => own.strip_prefix(&only("prefix")?).unwrap_or(own).into(),
        "removesuffix" => own.strip_suffix(&only("suffix")?).unwrap_or(own).into(),
        "partition" | "rpartition" => {
            let separator = only("sep")?;
            let (parts, missing) = match name {
                "partition" => (own.split_once(&separator), [own, "", ""]),
                _ => (own.rsplit_once(&separator), ["", "", own]),
            };
            parts.map_or(missing, |(before, after)| [before, &separator, after]).into_iter().collect()
        }
        "rsplit" => {
            let [separator, splits] = bind(arguments, ["sep", "maxsplit"])?;
            let most = splits.some().and_then(Value::as_usize).unwrap_or(usize::MAX).saturating_add(1);
            let parts: Vec<&str> = match separator.some() {
                Some(separator) => own.rsplitn(most, &text(separator)?).collect(),
                None => last_words(own, most),
            };
            parts.into_iter().rev().collect()
        }
        "ljust" | "rjust" => {
            let [width, fill] = bind(arguments, ["width", "fillchar"])?;
            let fill = Some(fill.text(" ")?).filter(|fill| fill.chars().count() == 1);
            let fill = fill.ok_or_else(|| invalid("requires a single character for 'fillchar'"))?;
            let padding = fill.repeat(width.width(0)?.saturating_sub(own.chars().count()));
            if name == "ljust" { [own, &padding] } else { [&padding, own] }.concat().into()
        }
        "zfill" => {
            let zeros = bind(arguments, ["width"])?[0].width(0)?.saturating_sub(own.chars().count());
            let (sign, digits) = own.split_at(usize::from(own.starts_with(['+', '-'])));
            [sign, &"0".repeat(zeros), digits].concat().into()
        }
        "center" => state.apply_filter(name, &[&[own.into()], arguments].concat())?,
        _ => return Ok(None),
    }))
}

/// At most so many parts between white space, from the end.
fn last_words(text: &str, most: usize) -> Vec<&str> {
    let (mut words, mut rest) = (Vec::new(), text.trim_end());
    while !rest.is_empty() {
        let split = rest.rsplit_once(char::is_whitespace).filter(|_| words.len() + 1 < most);
        let (before, word) = split.unwrap_or(("", rest));
        words.push(word);
        rest = before.trim_end();
    }
    words
}
