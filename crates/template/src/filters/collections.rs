//! Filters and tests for lists and dictionaries. Operations on sets keep the order of their lists, so that a file stays
//! the same.

use super::{Arguments, Collection, Outcome};
use crate::arguments::{Argument, bind, deeper, defined, invalid, is_list, is_map, items, pairs, quoted};
use crate::budget::{Budget, SLOT};
use crate::containers::{adopt, dictionary, extended};
use crate::costs::{self, length};
use crate::limits::{COPY, ITEMS, VISIT};
use crate::operators::holds;
use crate::run::Run;
use minijinja::value::{Kwargs, ValueKind};
use minijinja::{Error, ErrorKind, State, Value, filters};
use std::collections::BTreeSet;

pub(super) fn add(to: &mut Collection<'_>) {
    to.filter("combine", combine);
    to.filter("dict2items", dict_to_items);
    to.filter("items2dict", items_to_dict);
    to.filter("extract", extract);
    to.filter("chain", |state: &State, first: Value, others: Arguments| {
        // The engine would keep all dictionaries, and search them at each lookup.
        let all = filters::chain(state, first, others)?;
        if is_map(&all) { pairs(&all).map(dictionary) } else { Ok(all) }
    });
    to.filter("flatten", |value: &Value, arguments: Arguments| {
        let [levels, skips_nulls] = bind(&arguments, ["levels", "skip_nulls"])?;
        flatten(value, levels.count(usize::MAX)?, skips_nulls.flag(true), 0)
    });
    to.filter("product", product);
    to.filter("zip", filters::zip);
    to.filter("unique", filters::unique);
    to.filter("union", |one: &Value, other: &Value| set(one, other, |_, _| true));
    to.filter("intersect", |one: &Value, other: &Value| set(one, other, |one, other| one && other));
    to.filter("difference", |one: &Value, other: &Value| set(one, other, |_, other| !other));
    to.filter("symmetric_difference", |one: &Value, other: &Value| {
        set(one, other, |one, other| one != other)
    });
    to.test("subset", |one: &Value, other: &Value| {
        set(one, other, |_, other| !other).map(|rest| rest.is_empty())
    });
    to.test("superset", |one: &Value, other: &Value| {
        set(one, other, |one, _| !one).map(|rest| rest.is_empty())
    });
    to.test("contains", |state: &State, all: &Value, one: &Value| -> Outcome<bool> {
        Ok(!all.is_undefined() && holds(state, one, "in", all)?)
    });
    to.test("any", |value: &Value| items(value).map(|all| all.iter().any(Value::is_true)));
    to.test("all", |value: &Value| items(value).map(|all| all.iter().all(Value::is_true)));
    to.filter("join", join);
    to.filter("sum", sum);
    to.filter("min", |state: &State, value: Value, arguments: Arguments| {
        extreme(state, value, &arguments, filters::min)
    });
    to.filter("max", |state: &State, value: Value, arguments: Arguments| {
        extreme(state, value, &arguments, filters::max)
    });
    add_naming(to);
}

/// Has the filters that apply another filter or a test say which one is unknown.
fn add_naming(to: &mut Collection<'_>) {
    for (name, inner, place) in [
        ("map", Value::from_function(filters::map), 1),
        ("select", Value::from_function(filters::select), 1),
        ("reject", Value::from_function(filters::reject), 1),
        ("selectattr", Value::from_function(filters::selectattr), 2),
        ("rejectattr", Value::from_function(filters::rejectattr), 2),
    ] {
        to.filter(name, move |state: &State, arguments: Arguments| {
            if name == "map" {
                check_attribute(state, &arguments);
            }
            inner.call(state, &arguments).map_err(|error| {
                match (error.kind(), error.detail(), arguments.get(place)) {
                    (kind @ ErrorKind::UnknownFilter, None, Some(name)) => {
                        Error::new(kind, format!("filter {name} is unknown"))
                    }
                    (kind @ ErrorKind::UnknownTest, None, Some(name)) => {
                        Error::new(kind, format!("test {name} is unknown"))
                    }
                    _ => error,
                }
            })
        });
    }
}

/// Warns if `map` asks for an attribute that no item has, because the result would be empty texts.
fn check_attribute(state: &State, arguments: &[Value]) {
    let [list, named] = arguments else { return };
    let has = |value: &Value, key: &str| value.get_attr(key).is_ok_and(|found| !found.is_undefined());
    let path = named.get_attr("attribute").unwrap_or_default();
    let Some(key) = path.as_str().and_then(|path| path.split('.').next()) else { return };
    let lacks = |item: Value| is_map(&item) && !has(&item, key);
    if !has(named, "default") && length(list) > 0 && list.try_iter().is_ok_and(|mut all| all.all(lacks)) {
        let why = "which no item has: correct the name, or add default=''";
        Run::of(state).warn(format!("map uses the attribute {}, {why}", quoted(key)));
    }
}

fn extract(key: &Value, container: &Value, arguments: Arguments) -> Outcome {
    let more = match bind(&arguments, ["morekeys"])?[0].some() {
        Some(keys) if is_list(keys) => items(keys)?,
        key => Vec::from_iter(key.cloned()),
    };
    more.iter().try_fold(container.get_item(key)?, |value, key| value.get_item(key))
}

/// The items of both lists, each once, that `keeps` accepts. It hears whether an item is in the first and in the second.
fn set(one: &Value, other: &Value, keeps: fn(bool, bool) -> bool) -> Outcome<Vec<Value>> {
    let lists = [items(one)?, items(other)?];
    let [one, other] = lists.each_ref().map(BTreeSet::from_iter);
    let mut seen = BTreeSet::new();
    Ok(lists
        .iter()
        .flatten()
        .filter(|item| keeps(one.contains(item), other.contains(item)) && seen.insert(*item))
        .cloned()
        .collect())
}

fn flatten(value: &Value, levels: usize, skips_nulls: bool, depth: usize) -> Outcome<Vec<Value>> {
    let mut flat = Vec::new();
    for item in items(value)? {
        if is_list(&item) && depth < levels {
            flat.extend(flatten(&item, levels, skips_nulls, deeper(depth)?)?);
        } else if !(skips_nulls && (item.is_none() || matches!(item.as_str(), Some("None" | "null")))) {
            flat.push(item);
        }
    }
    Ok(flat)
}

fn product(lists: Arguments) -> Outcome {
    let mut rows = vec![Vec::new()];
    for list in lists.iter() {
        if list.is_kwargs() {
            return Err(ErrorKind::TooManyArguments.into());
        }
        let list = items(list)?;
        if rows.len().saturating_mul(list.len()) > ITEMS {
            return Err(invalid(format!("creates a list of more than {ITEMS} items")));
        }
        rows = rows
            .iter()
            .flat_map(|row| list.chunks(1).map(move |item| [row.as_slice(), item].concat()))
            .collect();
    }
    Ok(rows.into())
}

fn combine(state: &State, arguments: Arguments) -> Outcome {
    let (named, sources): (Vec<Value>, Vec<Value>) = arguments.iter().cloned().partition(Value::is_kwargs);
    let [recursive, lists] = bind(&named, ["recursive", "list_merge"])?;
    let (recursive, lists) = (recursive.flag(false), lists.text("replace")?);
    let budget = &Run::of(state).budget;
    sources.iter().filter(|source| is_list(source)).try_for_each(|list| budget.work(length(list), VISIT))?;
    match &flatten(&sources.into(), 1, true, 0)?[..] {
        [] => Ok(dictionary([])),
        [only] => extended(budget, only, Vec::new()),
        [first, rest @ ..] => {
            rest.iter().try_fold(first.clone(), |old, new| merged(budget, &old, new, (recursive, &lists), 0))
        }
    }
}

fn merged(
    budget: &Budget,
    old: &Value,
    new: &Value,
    (recursive, lists): (bool, &str),
    depth: usize,
) -> Outcome {
    let mut entries = Vec::new();
    for (key, mut value) in pairs(new)? {
        let before = defined(old)?.get_item(&key)?;
        if recursive && is_map(&before) && is_map(&value) {
            value = merged(budget, &before, &value, (recursive, lists), deeper(depth)?)?;
        } else if is_list(&before) && is_list(&value) {
            budget.room(length(&before) + length(&value), 2 * SLOT)?;
            budget.work(length(&before) + length(&value), COPY)?;
            let (mut before, after) = (items(&before)?, items(&value)?);
            if lists.ends_with("_rp") {
                for item in std::mem::take(&mut before) {
                    let place = costs::search(budget, &value, &item, |other| *other == item)?;
                    before.extend(place.is_none().then_some(item));
                }
            }
            let both = Value::from(match lists {
                "replace" => after,
                "keep" => before,
                "append" | "append_rp" => [before, after].concat(),
                "prepend" | "prepend_rp" => [after, before].concat(),
                _ => {
                    return Err(invalid(
                        "has an unknown list_merge: use replace, keep, append, prepend, append_rp or prepend_rp",
                    ));
                }
            });
            value = adopt(budget, both)?;
        }
        entries.push((key, value));
    }
    extended(budget, old, entries)
}

fn field_names(arguments: &[Value]) -> Outcome<[Value; 2]> {
    let [key, value] = bind(arguments, ["key_name", "value_name"])?;
    Ok([key.text("key")?.into(), value.text("value")?.into()])
}

fn dict_to_items(value: &Value, arguments: Arguments) -> Outcome {
    let names = field_names(&arguments)?;
    Ok(pairs(value)?
        .into_iter()
        .map(|(key, value)| dictionary(names.clone().into_iter().zip([key, value])))
        .collect())
}

fn items_to_dict(list: &Value, arguments: Arguments) -> Outcome {
    let [key, value] = field_names(&arguments)?;
    let field = |item: &Value, name| defined(&item.get_item(name)?).cloned();
    let entries: Outcome<Vec<_>> =
        items(list)?.iter().map(|item| Ok((field(item, &key)?, field(item, &value)?))).collect();
    entries.map(dictionary)
}

/// This attribute of each item, or the items themselves.
fn attributes(state: &State, list: Value, attribute: &Argument) -> Outcome {
    let Some(attribute) = attribute.some() else { return Ok(list) };
    state.apply_filter("map", &[list, Kwargs::from_iter([("attribute", attribute.clone())]).into()])
}

fn join(state: &State, list: Value, arguments: Arguments) -> Outcome {
    let [between, attribute] = bind(&arguments, ["d", "attribute"])?;
    let between = between.given.unwrap_or_else(|| "".into());
    Value::from_function(filters::join).call(state, &[attributes(state, list, &attribute)?, between])
}

fn sum(state: &State, list: Value, arguments: Arguments) -> Outcome {
    let [attribute, start] = bind(&arguments, ["attribute", "start"])?;
    let joins_lists = start.some().is_some_and(is_list);
    let all = start.given.into_iter().chain(items(&attributes(state, list, &attribute)?)?).collect();
    if joins_lists { flatten(&all, 1, false, 0).map(Value::from) } else { filters::sum(state, all) }
}

fn extreme(state: &State, list: Value, arguments: &[Value], choose: fn(&State, Value) -> Outcome) -> Outcome {
    // Jinja2 has `case_sensitive` first, but earlier releases took the attribute in that place.
    let is_named = arguments.first().is_none_or(|first| first.kind() != ValueKind::Bool);
    let [attribute, is_exact] = if is_named {
        bind(arguments, ["attribute", "case_sensitive"])?
    } else {
        let [is_exact, attribute] = bind(arguments, ["case_sensitive", "attribute"])?;
        [attribute, is_exact]
    };
    let all = items(&list)?;
    let keys = attributes(state, all.clone().into(), &attribute)?;
    let folded = |key: Value| {
        key.as_str().filter(|_| !is_exact.flag(false)).map(str::to_lowercase).map_or(key, Value::from)
    };
    let keys: Value = keys.try_iter()?.map(folded).collect();
    let best = choose(state, keys.clone())?;
    Ok(keys.try_iter()?.zip(all).find_map(|(key, item)| (key == best).then_some(item)).unwrap_or_default())
}
