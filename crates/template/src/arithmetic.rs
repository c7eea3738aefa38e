//! `~`, `+` and `*`, as [`rewrite`](crate::rewrite) calls them. They pay for a text or a list before they make it.

use crate::arguments::{invalid, is_list};
use crate::budget::{Budget, SLOT};
use crate::containers::{self, adopt};
use crate::costs::length;
use crate::limits::COPY;
use crate::operators::check_defined;
use crate::run::Run;
use minijinja::value::{Rest, ValueKind};
use minijinja::{Environment, Error, State, Value};
use std::fmt::Write as _;

pub(crate) fn add(environment: &mut Environment<'_>) {
    environment.add_function("__concat", |state: &State, parts: Rest<Value>| {
        check_defined(state, parts.iter())?;
        concat(&Run::of(state).budget, &parts)
    });
    environment
        .add_function("__add", |state: &State, parts: Rest<Value>| sum(&Run::of(state).budget, &parts));
    environment.add_function("__multiply", |state: &State, first: Value, rest: Rest<Value>| {
        rest.iter().try_fold(first, |left, right| multiply(&Run::of(state).budget, &left, right))
    });
}

fn concat(budget: &Budget, parts: &[Value]) -> Result<Value, Error> {
    let size = budget.measure(parts)?;
    budget.text(1, size.printed())?;
    let mut text = String::with_capacity(size.printed());
    for part in parts {
        write!(text, "{part}").map_err(|_| invalid("cannot be printed"))?;
    }
    adopt(budget, text.into())
}

fn sum(budget: &Budget, parts: &[Value]) -> Result<Value, Error> {
    if parts.iter().all(|part| part.as_str().is_some()) {
        return concat(budget, parts);
    }
    if parts.iter().all(is_list) {
        return repeat(budget, parts, 1);
    }
    let first = parts.first().cloned().unwrap_or_default();
    parts.iter().skip(1).try_fold(first, |left, right| {
        calculate(&left, '+', right, i128::checked_add, |left, right| left + right)
    })
}

fn multiply(budget: &Budget, left: &Value, right: &Value) -> Result<Value, Error> {
    let is_repeated = |value: &Value| value.as_str().is_some() || is_list(value);
    let (what, times) = if is_repeated(right) { (right, left) } else { (left, right) };
    if !is_repeated(what) {
        return calculate(left, '*', right, i128::checked_mul, |left, right| left * right);
    }
    let times = times
        .as_usize()
        .ok_or_else(|| invalid("repeats a string or list, which requires a non-negative integer"))?;
    match what.as_str() {
        Some(text) => budget.text(times, text.len()).and_then(|()| adopt(budget, text.repeat(times).into())),
        None => repeat(budget, std::slice::from_ref(what), times),
    }
}

/// The items of all lists, so many times.
fn repeat(budget: &Budget, lists: &[Value], times: usize) -> Result<Value, Error> {
    let count = lists.iter().map(length).fold(0, usize::saturating_add).saturating_mul(times);
    budget.room(count, SLOT)?;
    budget.work(count, COPY)?;
    let mut all = Vec::with_capacity(count);
    for list in lists.iter().cycle().take(if count == 0 { 0 } else { lists.len() * times }) {
        containers::copy_items(list, &mut all)?;
    }
    let height = lists.iter().map(containers::height).max().unwrap_or(0);
    containers::list(budget, all, height.saturating_sub(1))
}

fn calculate(
    left: &Value,
    sign: char,
    right: &Value,
    whole: fn(i128, i128) -> Option<i128>,
    real: fn(f64, f64) -> f64,
) -> Result<Value, Error> {
    let number = |value: &Value| match value.kind() {
        ValueKind::Number => Ok(value.clone()),
        ValueKind::Bool => Ok(Value::from(i64::from(value.is_true()))),
        _ => Err(invalid(format!(
            "tried to use {sign} operator on unsupported types {} and {}",
            left.kind(),
            right.kind()
        ))),
    };
    let (one, other) = (number(left)?, number(right)?);
    if !(one.is_integer() && other.is_integer()) {
        return Ok(real(one.try_into()?, other.try_into()?).into());
    }
    let result = whole(one.try_into()?, other.try_into()?);
    let result = result.ok_or_else(|| invalid(format!("unable to calculate {left} {sign} {right}")))?;
    Ok(i64::try_from(result).map_or_else(|_| result.into(), Value::from))
}
