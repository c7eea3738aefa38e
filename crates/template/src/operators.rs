//! Comparisons and `%`, as [`rewrite`](crate::rewrite) calls them.
//!
//! All tags are texts, so a text that is a number compares with numbers as a number. Another text equals no number, and
//! to ask whether it is greater or less than one is an error.

use crate::arguments::{invalid, is_list, items, quoted};
use crate::containers::adopt;
use crate::filters::numbers::number;
use crate::limits::SCAN;
use crate::run::Run;
use crate::{costs, lists};
use minijinja::value::Rest;
use minijinja::{Environment, Error, FormatStyle, State, Value, format_filter};

/// Beginning of the message about a text that is compared with a number.
pub(crate) const MISMATCH: &str = "compares the string";

pub(crate) fn add(environment: &mut Environment<'_>) {
    environment.add_function("__compare", chain);
    environment.add_function("__modulo", modulo);
    for names in [
        &["==", "eq", "equalto"][..],
        &["!=", "ne"],
        &["<", "lt", "lessthan"],
        &["<=", "le"],
        &[">", "gt", "greaterthan"],
        &[">=", "ge"],
        &["in"],
    ] {
        for name in names {
            environment.add_test(*name, move |state: &State, left: &Value, right: &Value| {
                holds(state, left, names[0], right)
            });
        }
    }
}

/// Takes values with operators between them.
#[expect(clippy::needless_pass_by_value, reason = "the engine hands over the arguments")]
fn chain(state: &State, parts: Rest<Value>) -> Result<bool, Error> {
    for step in parts.windows(3).step_by(2) {
        check_defined(state, step)?;
        if !holds(state, &step[0], step[1].as_str().unwrap_or_default(), &step[2])? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Refuses undefined values, except that of an `if` without `else`. Only the engine can tell them apart.
pub(crate) fn check_defined<'a>(
    state: &State,
    values: impl IntoIterator<Item = &'a Value>,
) -> Result<(), Error> {
    values
        .into_iter()
        .filter(|value| value.is_undefined())
        .try_for_each(|value| state.format(value.clone()).map(drop))
}

pub(crate) fn holds(state: &State, left: &Value, operator: &str, right: &Value) -> Result<bool, Error> {
    let budget = &Run::of(state).budget;
    if !operator.ends_with("in") {
        costs::comparison(budget, left, right)?;
    }
    let equals = |right: &Value| alike(left, right).is_ok_and(|(left, right)| left == right);
    let order = || {
        alike(left, right).map(|(left, right)| left.cmp(&right)).map_err(|text| {
            invalid(format!(
                "{MISMATCH} {} with a number; add | int to treat such a string as 0",
                quoted(text)
            ))
        })
    };
    Ok(match operator {
        "==" => equals(right),
        "!=" => !equals(right),
        "<" => order()?.is_lt(),
        "<=" => order()?.is_le(),
        ">" => order()?.is_gt(),
        ">=" => order()?.is_ge(),
        "not in" => !holds(state, left, "in", right)?,
        _ if is_list(right) => costs::search(budget, right, left, equals)?.is_some(),
        _ => {
            budget.work(budget.measure([left])?.printed(), SCAN)?;
            budget.work(right.as_str().map_or(0, str::len), 2)?;
            lists::has(right, left).map_or_else(|| minijinja::tests::is_in(state, left, right), Ok)?
        }
    })
}

/// Reads a text as a number if the other value is one. `Err` is a text that is no number.
fn alike<'a>(left: &'a Value, right: &'a Value) -> Result<(Value, Value), &'a str> {
    let read = |one: &'a Value, other: &Value| match one.as_str() {
        Some(text) if other.is_number() => number(text).ok_or(text),
        _ => Ok(one.clone()),
    };
    Ok((read(left, right)?, read(right, left)?))
}

fn modulo(state: &State, left: &Value, right: &Value) -> Result<Value, Error> {
    check_defined(state, [left, right])?;
    if let Some(format) = left.as_str() {
        if !format.contains('%') {
            return Err(invalid("divides a string: convert it with | int first"));
        }
        let budget = &Run::of(state).budget;
        costs::format(budget, FormatStyle::Printf, format, budget.measure([right])?)?;
        let values = if is_list(right) { items(right)? } else { vec![right.clone()] };
        check_defined(state, &values)?;
        return adopt(budget, format_filter(FormatStyle::Printf, format, &values)?.into());
    }
    if [left, right].iter().any(|value| value.is_number() && !value.is_integer()) {
        return Ok((f64::try_from(left.clone())? % f64::try_from(right.clone())?).into());
    }
    let rest = i128::try_from(left.clone())?.checked_rem_euclid(i128::try_from(right.clone())?);
    let rest = rest.ok_or_else(|| invalid("divides by zero"))?;
    Ok(i64::try_from(rest).map_or_else(|_| rest.into(), Value::from))
}
