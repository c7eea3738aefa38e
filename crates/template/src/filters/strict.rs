//! Filters that pass a value unchanged, apart from a trailing newline, or not at all.
//!
//! With a default they return that instead of failing. Invariant: an invalid value is always reported, by its key if it has one.

use super::addresses::network;
use super::{Arguments, Collection, Outcome};
use crate::arguments::{bind, invalid, text, unfit};
use crate::run::Run;
use minijinja::{State, Value};
use std::net::IpAddr;

pub(super) fn add(to: &mut Collection<'_>) {
    let mut add_text = |name, wanted: &'static str, is_valid: fn(&str) -> bool| {
        to.filter(name, move |state: &State, value: &Value, arguments: Arguments| {
            let [default] = bind(&arguments, ["default"])?;
            check(state, value, default.needed().ok(), wanted, |text| is_valid(text).then(|| text.into()))
        });
    };
    add_text("as_address", "IP address", |text| text.parse::<IpAddr>().is_ok());
    add_text("as_network", "network", |text| network(text).is_some() && !text.contains('+'));
    add_text("as_word", "word", |text| {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.:/".contains(&byte);
        !text.is_empty() && !text.starts_with('-') && text.bytes().all(is_plain)
    });
    for (name, noun, has_fraction) in [("as_integer", "integer", false), ("as_number", "number", true)] {
        to.filter(name, move |state: &State, value: &Value, arguments: Arguments| {
            let [default, min, max] = bind(&arguments, ["default", "min", "max"])?;
            let (min, max) = (min.some(), max.some());
            let wanted =
                if min.or(max).is_some() { format!("{noun} in the allowed range") } else { noun.to_owned() };
            let is_in_range =
                |number: &Value| min.is_none_or(|min| number >= min) && max.is_none_or(|max| number <= max);
            check(state, value, default.needed().ok(), &wanted, |text| {
                number(text, has_fraction).filter(is_in_range)
            })
        });
    }
}

/// Only a number that prints as it was written. `010` may mean eight, and a float may round.
fn number(text: &str, has_fraction: bool) -> Option<Value> {
    let (number, written) = match text.parse::<i128>() {
        Ok(integer) => (Value::from(integer), text.to_owned()),
        Err(_) if has_fraction => {
            let (whole, fraction) = text.split_once('.').filter(|(_, fraction)| !fraction.is_empty())?;
            (text.parse::<f64>().ok()?.into(), format!("{whole}.{:0<1}", fraction.trim_end_matches('0')))
        }
        Err(_) => return None,
    };
    (number.to_string() == written).then_some(number)
}

fn check(
    state: &State,
    value: &Value,
    default: Option<&Value>,
    wanted: &str,
    parse: impl Fn(&str) -> Option<Value>,
) -> Outcome {
    if let Some(default) = default.filter(|_| value.is_undefined()) {
        return Ok(default.clone());
    }
    let (run, text) = (Run::of(state), text(value)?);
    if let Some(valid) = parse(text.strip_suffix("\r\n").or(text.strip_suffix('\n')).unwrap_or(&text)) {
        return Ok(valid);
    }
    match (run.values.get().and_then(|values| values.blame(&text, wanted)), default) {
        (Some(why), None) => Err(invalid(format!("fails: {why}"))),
        (None, None) => Err(unfit(value, wanted)),
        (Some(_), Some(default)) => Ok(default.clone()),
        (None, Some(default)) => {
            run.warn(format!(
                "a default replaces a value that {}",
                unfit(value, wanted).detail().unwrap_or_default()
            ));
            Ok(default.clone())
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{Template, context};
    use proptest::prelude::*;

    fn filtered(value: &str, filter: &str) -> Option<String> {
        let template = Template::compile(&format!("{{{{ value | {filter} }}}}")).expect("it is valid");
        template.fill(&context! { value }, 1000).ok().map(|filled| filled.text)
    }

    #[test]
    fn valid_values_pass_and_others_fail() {
        for (filter, valid, invalid) in [
            ("as_address", "192.0.2.1 2001:DB8::1", "192.0.2.0/24 192.0.2 host"),
            ("as_network", "192.0.2.0/24 192.0.2.1 ::/0", "192.0.2.0/33 192.0.2.0/+24 192.0.2.0/"),
            ("as_word", "a-1.example.com:80 /health", "-x a;b a#b \u{e9}"),
            ("as_integer", "0 -5 18446744073709551615", "lots 1.5 010 +1 1e3"),
            ("as_integer(min=1, max=256)", "1 256", "0 257"),
            ("as_number(max=2)", "1 -0.25 2.0", "2.5 nan 1. 0.12345678901234567890123"),
        ] {
            for value in valid.split(' ') {
                assert_eq!(filtered(&format!("{value}\n"), filter).as_deref(), Some(value), "{filter}");
            }
            for value in invalid.split(' ').chain(["", " 1", "1\n\n"]) {
                assert_eq!(filtered(value, filter), None, "{value:?} | {filter}");
            }
        }
    }

    proptest! {
        #[test]
        fn no_value_is_changed(value in "[0-2.:/a +-]{0,7}", filter in "as_(address|network|word|integer)") {
            prop_assert!(filtered(&value, &filter).is_none_or(|text| text == value));
        }
    }
}
