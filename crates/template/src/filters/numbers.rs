//! Filters and tests that read a text as a number, a truth value or a version.

use super::{Arguments, Collection, Outcome};
use crate::arguments::{bind, defined, invalid, quoted, text, unfit};
use crate::operators::check_defined;
use crate::run::Run;
use minijinja::{State, Value, filters};

pub(super) fn add(to: &mut Collection<'_>) {
    to.filter("bool", truth);
    to.filter("int", int);
    to.filter("float", float);
    to.filter("round", round);
    to.filter("ternary", ternary);
    to.filter("mandatory", |value: &Value, _: Arguments| defined(value).cloned());
    to.test("version", version);
    to.test("truthy", |value: &Value| defined(value).map(Value::is_true));
    to.test("falsy", |value: &Value| defined(value).map(|value| !value.is_true()));
}

/// The finite number that a text stands for in Python.
pub(crate) fn number(text: &str) -> Option<Value> {
    let text = text.trim();
    let is_digit = |character: char| character.is_ascii_digit();
    if !text
        .match_indices('_')
        .all(|(at, _)| text[..at].ends_with(is_digit) && text[at + 1..].starts_with(is_digit))
    {
        return None;
    }
    let text = text.replace('_', "");
    let whole = text.parse::<i64>().map(Value::from).or_else(|_| text.parse::<i128>().map(Value::from));
    whole.ok().or_else(|| text.parse::<f64>().ok().filter(|number| number.is_finite()).map(Value::from))
}

fn truth(state: &State, value: &Value) -> Outcome<bool> {
    let Some(word) = value.as_str() else { return filters::bool(state, value) };
    Ok(match word.trim().to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" | "y" | "t" => true,
        "false" | "no" | "off" | "0" | "n" | "f" | "" => false,
        _ => {
            Run::of(state).warn(format!(
                "{} | bool is treated as true, but is not a recognised boolean: use true or false",
                quoted(word)
            ));
            true
        }
    })
}

fn int(state: &State, value: &Value, arguments: Arguments) -> Outcome {
    let [usual, base] = bind(&arguments, ["default", "base"])?;
    check_defined(state, [value])?;
    let base = base.count(10)?;
    let read = value
        .as_str()
        .map_or_else(|| Some(value.clone()), |text| in_base(text, base).or_else(|| number(text)));
    let whole = read.filter(|value| !value.is_none()).and_then(|value| filters::int(state, &value).ok());
    Ok(whole.or(usual.given).unwrap_or(0.into()))
}

fn in_base(text: &str, base: usize) -> Option<Value> {
    let text = text.trim().to_ascii_lowercase();
    let mut prefixes =
        [("0x", 16), ("0o", 8), ("0b", 2)].into_iter().filter(|(_, own)| [0, *own].contains(&base));
    let (digits, base) =
        prefixes.find_map(|(prefix, own)| Some((text.strip_prefix(prefix)?, own))).unwrap_or((&text, base));
    (2..=36).contains(&base).then(|| i64::from_str_radix(digits, base as u32).ok())?.map(Value::from)
}

fn float(state: &State, value: &Value, arguments: Arguments) -> Outcome {
    let [usual] = bind(&arguments, ["default"])?;
    check_defined(state, [value])?;
    let read = value.as_str().and_then(number).unwrap_or_else(|| value.clone());
    Ok(filters::float(state, &read).ok().filter(|_| !value.is_none()).or(usual.given).unwrap_or(0.0.into()))
}

fn round(value: Value, arguments: Arguments) -> Outcome {
    let [precision, method] = bind(&arguments, ["precision", "method"])?;
    let precision = precision.some().cloned().map(i32::try_from).transpose()?;
    let cut = match method.text("common")?.as_str() {
        "common" if value.is_integer() && precision.is_some_and(|digits| digits < 0) => {
            let unit = 10_i128.pow(precision.unwrap_or(0).unsigned_abs().min(30));
            let number = i128::from(i64::try_from(value)?);
            let rounded = (number + number.signum() * (unit / 2)) / unit * unit;
            return Ok(i64::try_from(rounded).map_or_else(|_| rounded.into(), Value::from));
        }
        "common" => return filters::round(value, precision),
        "ceil" => f64::ceil,
        "floor" => f64::floor,
        _ => return Err(invalid("has an unknown method: use common, ceil or floor")),
    };
    let scale: f64 = format!("1e{}", precision.unwrap_or(0)).parse().expect("it is a number");
    Ok((cut(f64::try_from(value)? * scale) / scale).into())
}

fn ternary(value: &Value, arguments: Arguments) -> Outcome {
    let [yes, no, none] = bind(&arguments, ["true_val", "false_val", "none_val"])?;
    let (yes, no) = (yes.needed()?, no.needed()?);
    let chosen =
        if defined(value)?.is_true() { yes } else { none.some().filter(|_| value.is_none()).unwrap_or(no) };
    Ok(chosen.clone())
}

fn version(state: &State, value: &Value, arguments: Arguments) -> Outcome<bool> {
    let [other, operator, is_strict, scheme] =
        bind(&arguments, ["version", "operator", "strict", "version_type"])?;
    let parts = match scheme.text(if is_strict.flag(false) { "strict" } else { "loose" })?.as_str() {
        "loose" => parts,
        "strict" => strict_parts,
        "semver" | "semantic" => semantic_parts,
        _ => return Err(invalid("has an unknown version_type: use loose, strict or semver")),
    };
    let operator = match operator.text("eq")?.as_str() {
        "=" => "==".to_owned(),
        "<>" => "!=".to_owned(),
        known @ ("==" | "!=" | "<" | "<=" | ">" | ">=" | "eq" | "ne" | "lt" | "le" | "gt" | "ge") => {
            known.to_owned()
        }
        _ => return Err(invalid("has an unknown operator: use ==, !=, <, <=, > or >=")),
    };
    let (own, other) = (parts(value)?, parts(other.needed()?)?);
    match own.iter().zip(&other).find(|(own, other)| own != other) {
        Some((own, other)) if own.kind() != other.kind() => Err(unfit(value, "version of the same form")),
        _ => state.perform_test(&operator, &[(own.cmp(&other) as i8).into(), 0.into()]),
    }
}

/// The parts of `1.2`, `1.2.3` or `1.2.3b4`, in their order of precedence.
fn strict_parts(version: &Value) -> Outcome<Vec<Value>> {
    let text = text(version)?;
    let (release, early) = text.split_at(text.find(['a', 'b']).unwrap_or(text.len()));
    let stage = match early.split_at_checked(1) {
        Some((letter, number)) => number.parse().ok().map(|number| [u64::from(letter == "b"), number]),
        None => Some([2, 0]),
    };
    match (numbers(release).as_deref(), stage) {
        (Some(&[major, minor, ref patch @ ..]), Some([stage, number])) if patch.len() <= 1 => {
            Ok([major, minor, patch.first().copied().unwrap_or(0), stage, number].map(Value::from).into())
        }
        _ => Err(unfit(version, "strict version such as 1.2.3")),
    }
}

/// The parts of `1.2.3-rc.1+build`, in their order of precedence.
fn semantic_parts(version: &Value) -> Outcome<Vec<Value>> {
    let text = text(version)?;
    let text = text.split('+').next().unwrap_or_default();
    let (release, early) =
        text.split_once('-').map_or((text, None), |(release, early)| (release, Some(early)));
    let release = numbers(release).filter(|all| all.len() == 3);
    let release = release.ok_or_else(|| unfit(version, "semantic version such as 1.2.3"))?;
    let mut parts: Vec<Value> =
        release.into_iter().chain([u64::from(early.is_none())]).map(Value::from).collect();
    for word in early.into_iter().flat_map(|early| early.split('.')) {
        // Numbers come before words.
        parts.extend(
            word.parse::<u64>().map_or_else(|_| [1.into(), word.into()], |number| [0.into(), number.into()]),
        );
    }
    Ok(parts)
}

fn numbers(text: &str) -> Option<Vec<u64>> {
    text.split('.').map(|number| number.parse().ok()).collect()
}

/// The numbers and words of a version.
fn parts(version: &Value) -> Outcome<Vec<Value>> {
    let kind = |byte: &u8| (byte.is_ascii_digit(), byte.is_ascii_lowercase());
    let text =
        Some(text(version)?).filter(|text| !text.is_empty()).ok_or_else(|| unfit(version, "version"))?;
    let runs =
        text.split('.').flat_map(|part| part.as_bytes().chunk_by(|one, other| kind(one) == kind(other)));
    Ok(runs
        .map(String::from_utf8_lossy)
        .map(|run| run.parse::<u64>().map_or_else(|_| run.into(), Value::from))
        .collect())
}
