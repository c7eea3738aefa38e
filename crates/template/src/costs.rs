//! What filters, tests and methods cost. Each call is paid for in advance, by the size of its arguments.
//!
//! Invariant: a function that is not listed here pays for all of its arguments, so only those need an entry that read less
//! than that, or whose result can be much larger.

use crate::arguments::{invalid, is_list, is_map};
use crate::budget::{Budget, SLOT, Size};
use crate::containers::adopt;
use crate::limits::{COPY, FORMAT_WIDTH, SCAN, VISIT, WIDTH};
use crate::run::Run;
use minijinja::{Error, FormatStyle, State, Value};

/// Factor by which escaping can lengthen a text.
const ESCAPED: usize = 8;

/// Calls a filter, test or function within the budget.
pub(crate) fn call(state: &State, name: &str, function: &Value, arguments: &[Value]) -> Result<Value, Error> {
    let run = Run::of(state);
    charge(&run.budget, name, arguments)?;
    let result = function.call(state, arguments).inspect_err(|_| {
        if let Some((values, argument)) = run.values.get().zip(arguments.first()) {
            values.on_refused(argument);
        }
    });
    adopt(&run.budget, result?)
}

/// Pays for a call. The first argument is the value that is filtered or tested.
pub(crate) fn charge(budget: &Budget, name: &str, arguments: &[Value]) -> Result<(), Error> {
    budget.work(arguments.len(), COPY)?;
    let Some((value, rest)) = arguments.split_first() else { return Ok(()) };
    let named = |name: &str| rest.last().filter(|last| last.is_kwargs())?.get_attr(name).ok();
    let argument = |place: usize, name: &str| {
        let placed = rest.get(place).filter(|value| !value.is_kwargs()).cloned();
        placed.or_else(|| named(name)).unwrap_or_default()
    };
    match name {
        "default" | "d" | "ternary" | "mandatory" | "truthy" | "falsy" => Ok(()),
        // These pay as they go.
        "contains" | "combine" => Ok(()),
        "bool" => budget.work(text_length(value), SCAN),
        "length" | "count" | "last" | "attr" | "sameas" => budget.work(text_length(value), 1),
        "first" => budget.work(if is_map(value) { length(value) } else { 0 }, COPY),
        "extract" => {
            budget.measure([value]).and_then(|_| budget.work(rest.first().map_or(0, text_length), 1))
        }
        "select" | "reject" | "selectattr" | "rejectattr" | "map" | "list" | "reverse" | "any" | "all" => {
            items(budget, length(value), SLOT)
        }
        "items" | "dict2items" | "items2dict" | "zip" | "chain" => {
            arguments.iter().try_for_each(|list| items(budget, length(list).saturating_mul(4), 2 * SLOT))
        }
        "product" => {
            let rows =
                arguments.iter().map(length).fold(1, |rows: usize, more| rows.saturating_mul(more.max(1)));
            items(budget, rows.saturating_mul(arguments.len()), 2 * SLOT)
        }
        "batch" | "slice" => {
            let count = argument(0, "count").as_usize().unwrap_or(0);
            items(budget, length(value).saturating_add(count), 4 * SLOT)
        }
        "sort" | "unique" | "groupby" | "min" | "max" | "sum" | "join" => {
            items(budget, length(value), SLOT)?;
            let attribute =
                if name == "groupby" { Some(argument(0, "attribute")) } else { named("attribute") };
            let size = match attribute.as_ref().and_then(Value::as_str) {
                Some(paths) => measure_attributes(budget, value, paths)?,
                None => budget.measure([value])?,
            };
            let others = budget.measure(rest)?;
            match name {
                "join" => budget.text(length(value), others.bytes).and_then(|()| scan(budget, size, 1)),
                "min" | "max" | "sum" => scan(budget, size, 1),
                _ => sort(budget, length(value), size),
            }
        }
        "dictsort"
        | "union"
        | "intersect"
        | "difference"
        | "symmetric_difference"
        | "subset"
        | "superset" => {
            let count = arguments.iter().map(length).fold(0, usize::saturating_add);
            items(budget, count, 4 * SLOT)?;
            sort(budget, count, budget.measure(arguments)?)
        }
        _ => charge_text(budget, name, value, rest, argument),
    }
}

/// Pays for a function that may read or print all of its arguments.
fn charge_text(
    budget: &Budget,
    name: &str,
    value: &Value,
    rest: &[Value],
    argument: impl Fn(usize, &str) -> Value,
) -> Result<(), Error> {
    let (size, others) = (budget.measure([value])?, budget.measure(rest)?);
    scan(budget, size, ESCAPED)?;
    scan(budget, others, ESCAPED)?;
    let lines = || value.as_str().map_or(1, |text| text.split('\n').count());
    match name {
        "split" | "rsplit" | "lines" | "splitlines" | "version" => budget.room(size.printed(), SLOT),
        "from_json" => budget.work(size.bytes, COPY).and_then(|()| budget.reserve(size.bytes, ESCAPED)),
        "indent" => {
            let width = argument(0, "width").as_usize().unwrap_or(4).min(WIDTH);
            budget.text(lines(), width + others.bytes)
        }
        "comment" => budget.text(lines() + 2 * WIDTH, others.bytes),
        "wordwrap" => {
            items(budget, size.printed(), SLOT)?;
            budget.text(size.printed(), text_length(&argument(2, "wrapstring")))
        }
        "replace" => {
            let (text, old) = (value.to_string(), argument(0, "old").to_string());
            budget.text(text.matches(&old).count(), budget.measure([&argument(1, "new")])?.printed())
        }
        "trim" | "strip" | "lstrip" | "rstrip" => budget.work(size.bytes, others.bytes),
        "format" => format(budget, FormatStyle::Printf, value.as_str().unwrap_or_default(), others),
        "str.format" => format(budget, FormatStyle::StrFormat, value.as_str().unwrap_or_default(), others),
        "to_json" | "to_nice_json" | "tojson" | "to_yaml" | "to_nice_yaml" | "pprint" => {
            let indent = argument(0, "indent").as_usize().unwrap_or(4);
            budget.work(size.values, 4 * VISIT)?;
            budget
                .text(size.values, indent.saturating_mul(size.depth + 1).saturating_add(others.bytes + COPY))
        }
        "match" | "search" | "regex" | "regex_search" | "regex_findall" | "regex_replace" => {
            budget.work(size.printed(), COPY)?;
            budget.text(size.printed(), rest.len())
        }
        _ => Ok(()),
    }
}

/// Pays for `%` or `format`. A field may pad its argument, or repeat that of another field.
pub(crate) fn format(
    budget: &Budget,
    style: FormatStyle,
    pattern: &str,
    arguments: Size,
) -> Result<(), Error> {
    budget.work(pattern.len(), SCAN)?;
    let is_printf = matches!(style, FormatStyle::Printf);
    let (sign, escaped) = if is_printf { ('%', "%%") } else { ('{', "{{") };
    let fields = pattern.split(escaped).flat_map(|part| part.split(sign).skip(1));
    let specs = fields.filter_map(|field| {
        if !is_printf {
            return Some(field.split_once('}')?.0.split_once(':').unwrap_or_default().1);
        }
        let spec =
            field.strip_prefix('(').and_then(|named| named.split_once(')')).map_or(field, |(_, spec)| spec);
        spec.split(|character: char| !character.is_ascii_digit() && !"#-+ .".contains(character)).next()
    });
    let mut length = pattern.len();
    for spec in specs {
        let numbers =
            spec.split(|character: char| !character.is_ascii_digit()).filter(|digits| !digits.is_empty());
        let width = numbers.map(|digits| digits.parse().unwrap_or(usize::MAX)).max().unwrap_or(0);
        if width > FORMAT_WIDTH {
            return Err(invalid(format!("accepts a width or precision of at most {FORMAT_WIDTH}")));
        }
        length = length.saturating_add(width).saturating_add(arguments.printed());
    }
    budget.text(1, length)
}

/// Pays for comparing two values, which ends with the smaller one. Returns the price of doing so again.
pub(crate) fn comparison(budget: &Budget, one: &Value, other: &Value) -> Result<usize, Error> {
    let price = if one.as_object().is_some() && other.as_object().is_some() {
        let size = budget.measure([if length(one) <= length(other) { one } else { other }])?;
        size.values.saturating_mul(SCAN).saturating_add(size.bytes)
    } else if one.is_number() || other.is_number() {
        // The text is read as a number.
        (text_length(one) + text_length(other)).saturating_mul(SCAN)
    } else {
        text_length(one).min(text_length(other))
    };
    budget.work(1, price.saturating_add(COPY)).map(|()| price)
}

/// Pays for searching a list, and returns the place of the first item that `is_wanted`.
pub(crate) fn search(
    budget: &Budget,
    list: &Value,
    wanted: &Value,
    mut is_wanted: impl FnMut(&Value) -> bool,
) -> Result<Option<usize>, Error> {
    let price = wanted.as_object().map(|_| comparison(budget, wanted, wanted)).transpose()?;
    for (place, item) in list.try_iter()?.enumerate() {
        match price {
            Some(price) => budget.work(1, price.saturating_add(COPY))?,
            None => drop(comparison(budget, wanted, &item)?),
        }
        if is_wanted(&item) {
            return Ok(Some(place));
        }
    }
    Ok(None)
}

/// Number of items that iterating over a value yields, at most.
pub(crate) fn length(value: &Value) -> usize {
    value.as_str().map(str::len).or_else(|| value.len()).unwrap_or(0)
}

fn text_length(value: &Value) -> usize {
    value.as_str().map_or(0, str::len)
}

fn items(budget: &Budget, count: usize, bytes: usize) -> Result<(), Error> {
    budget.room(count, bytes)?;
    budget.work(count, VISIT)
}

fn scan(budget: &Budget, size: Size, growth: usize) -> Result<(), Error> {
    budget.room(size.printed(), growth)?;
    budget.work(size.printed(), SCAN)
}

fn sort(budget: &Budget, count: usize, keys: Size) -> Result<(), Error> {
    let rounds = count.max(2).ilog2() as usize;
    budget.work(count, rounds * VISIT)?;
    budget.work(keys.printed(), rounds * 2)
}

/// Measures only these attributes of the items, such as `tags.zone,name`.
fn measure_attributes(budget: &Budget, list: &Value, paths: &str) -> Result<Size, Error> {
    if !is_list(list) {
        return budget.measure([list]);
    }
    let step = |value: Value, key: &str| {
        key.parse().map_or_else(|_| value.get_attr(key), |at| value.get_item_by_index(at)).unwrap_or_default()
    };
    budget.work(length(list), paths.len().saturating_mul(SCAN))?;
    budget.room(length(list), paths.split(',').count() * SLOT)?;
    let of_item =
        |item: Value| paths.split(',').map(move |path| path.trim().split('.').fold(item.clone(), step));
    budget.measure(&list.try_iter()?.flat_map(of_item).collect::<Vec<_>>())
}
