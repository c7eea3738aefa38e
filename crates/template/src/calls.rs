//! Functions of templates whose results are costly, so that each is made once.
//!
//! Invariant: a template causes a bounded number of such results, however often it calls the function.

use crate::containers::locked;
use crate::limits::CALLS;
use minijinja::value::{Kwargs, Rest};
use minijinja::{Error, ErrorKind, Value};
use std::collections::BTreeMap;
use std::sync::Mutex;

/// The arguments of one call: a text, and an optional second one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Call {
    /// The first argument.
    pub subject: String,
    /// The second one; `None` if it is missing or `none`.
    pub option: Option<String>,
}

/// The results of a function, by its arguments.
#[derive(Debug)]
pub struct Calls<T>(Mutex<BTreeMap<Call, T>>);

impl<T: Clone> Calls<T> {
    /// The result of an earlier call, or else that of `make`. `Err` completes a template's error, and is not remembered.
    pub fn get_or_make(&self, call: &Call, make: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
        let mut known = locked(&self.0);
        if let Some(result) = known.get(call) {
            return Ok(result.clone());
        }
        if known.len() >= CALLS {
            return Err(format!("exceeds the limit of {CALLS} calls with different arguments"));
        }

        let result = make()?;
        known.insert(call.clone(), result.clone());
        Ok(result)
    }

    /// All calls that have succeeded, each with its result.
    pub fn all(&self) -> BTreeMap<Call, T> {
        locked(&self.0).clone()
    }
}

impl<T> Default for Calls<T> {
    fn default() -> Calls<T> {
        Calls(Mutex::default())
    }
}

/// Makes a function that calls `make` once for each set of arguments. The second argument may be named `option`.
/// An `Err` is the template's fault, whatever its other values are.
pub fn cached_function(
    option: &'static str,
    make: impl Fn(&Call) -> Result<Value, String> + Send + Sync + 'static,
) -> Value {
    let calls = Calls::default();
    Value::from_function(move |subject: &str, rest: Rest<Value>| {
        let call = Call { subject: subject.to_owned(), option: second_argument(option, &rest)? };
        calls.get_or_make(&call, || make(&call)).map_err(|why| Error::new(ErrorKind::MissingArgument, why))
    })
}

/// An undefined value is refused, because a misspelt variable must not select the default.
fn second_argument(name: &str, rest: &[Value]) -> Result<Option<String>, Error> {
    let refusal =
        || Error::new(ErrorKind::MissingArgument, format!("takes only a text or none, as '{name}'"));
    let value = match rest {
        [] => return Ok(None),
        [named] if named.is_kwargs() => {
            let named = Kwargs::try_from(named.clone())?;
            let value = named.get::<Value>(name).map_err(|_| refusal())?;
            named.assert_all_used()?;
            value
        }
        [value] => value.clone(),
        _ => return Err(ErrorKind::TooManyArguments.into()),
    };

    if value.is_none() {
        return Ok(None);
    }
    value.as_str().map(|text| Some(text.to_owned())).ok_or_else(refusal)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Template, context};

    fn filled(text: &str) -> Result<String, String> {
        let f = cached_function("to", |call| Ok(format!("{}{:?}", call.subject, call.option).into()));
        let result = Template::compile(text).expect(text).fill(&context! { f }, 100_000);
        result.map(|filled| filled.text).map_err(|fault| fault.to_string())
    }

    #[test]
    fn second_argument_is_optional_and_may_be_named() {
        let text = "{{ f('a') }} {{ f('a', none) }} {{ f('a', 'b') }} {{ f('a', to='c') }}";
        assert_eq!(filled(text).as_deref(), Ok(r#"aNone aNone aSome("b") aSome("c")"#));

        for text in
            ["{{ f('a', ot='b') }}", "{{ f('a', to=misspelt) }}", "{{ f('a', misspelt) }}", "{{ f('a', 1) }}"]
        {
            assert!(filled(text).is_err(), "{text}");
        }
    }

    #[test]
    fn only_calls_with_different_arguments_are_limited() {
        assert!(filled("{% for n in range(100) %}{{ f('a') }}{% endfor %}").is_ok());
        let why = filled("{% for n in range(100) %}{{ f('a' ~ n) }}{% endfor %}").expect_err("they differ");
        assert!(why.contains("exceeds the limit of 16 calls"), "{why}");
    }
}
