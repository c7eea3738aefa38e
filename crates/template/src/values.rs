//! The functions `kv` and `kv_tree`, which look values up in a table.
//!
//! A key may be computed, so only a render shows which ones a template needs. The caller renders, fetches what was missing, and
//! renders again.

use crate::{NAME, Template};
use minijinja::value::Kwargs;
use minijinja::{Error, ErrorKind, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

/// Their names.
pub const FUNCTIONS: [&str; 2] = ["kv", "kv_tree"];

/// Different lookups of one template, and the bytes of each. Templates watch no more, and no key is longer.
const LOOKUPS: usize = 1024;
const KEY: usize = 512;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lookup {
    Key(String),
    Tree(String),
}

#[derive(Debug, Default)]
pub struct Values {
    /// `Err` is a key whose value is not UTF-8.
    known: BTreeMap<Lookup, Result<Value, String>>,
    used: Mutex<BTreeSet<Lookup>>,
}

impl Values {
    /// Adds the keys and values that a lookup finds.
    pub fn insert<'a>(&mut self, lookup: Lookup, mut found: impl Iterator<Item = (&'a [u8], &'a [u8])>) {
        let text = |(key, value): (&'a [u8], &'a [u8])| {
            let key = String::from_utf8_lossy(key);
            match str::from_utf8(value) {
                Ok(value) => Ok((key, value)),
                Err(_) => Err(key.into_owned()),
            }
        };
        let value = match &lookup {
            Lookup::Key(_) => found.next().map_or(Ok(Value::UNDEFINED), |pair| Ok(text(pair)?.1.into())),
            Lookup::Tree(prefix) => {
                // Consul's UI stores an empty key for each directory.
                let found = found.filter(|(key, value)| !(key.ends_with(b"/") && value.is_empty()));
                let name = |key: &str| key.strip_prefix(prefix).unwrap_or(key).to_owned();
                found.map(|pair| text(pair).map(|(key, value)| (name(&key), value))).collect()
            }
        };
        self.known.insert(lookup, value);
    }

    /// All lookups so far, known or not.
    pub fn used(&self) -> BTreeSet<Lookup> {
        self.used.lock().expect("no holder panics").clone()
    }

    /// The values of [`FUNCTIONS`]. What is not in the table gets a placeholder, so that one render finds most lookups.
    pub fn functions(self: &Arc<Values>) -> [Value; 2] {
        let (for_key, for_tree) = (self.clone(), self.clone());
        let kv = move |key: &str, rest: minijinja::value::Rest<Value>| {
            let default = default(&rest)?;
            Ok::<_, Error>(match for_key.get(Lookup::Key, key)? {
                Some(value) if value.is_undefined() => default.unwrap_or(value),
                value => value.or(default).unwrap_or_else(|| "1".into()),
            })
        };
        let kv_tree = move |prefix: &str| {
            let directory = format!("{}/", prefix.trim_end_matches('/'));
            Ok::<_, Error>(
                for_tree
                    .get(Lookup::Tree, &directory)?
                    .unwrap_or_else(|| BTreeMap::<&str, &str>::new().into()),
            )
        };
        [Value::from_function(kv), Value::from_function(kv_tree)]
    }

    fn get(&self, kind: fn(String) -> Lookup, key: &str) -> Result<Option<Value>, Error> {
        let (lookup, mut used) =
            (kind(key.trim_start_matches('/').to_owned()), self.used.lock().expect("no holder panics"));
        if key.len() > KEY || lookup == Lookup::Key(String::new()) {
            return Err(Error::new(ErrorKind::InvalidOperation, format!("needs a key of 1 to {KEY} bytes")));
        }
        if used.len() >= LOOKUPS && !used.contains(&lookup) {
            return Err(Error::new(
                ErrorKind::OutOfFuel,
                format!("exceeds the limit of {LOOKUPS} keys: use kv_tree"),
            ));
        }
        let found = self.known.get(&lookup).cloned();
        used.insert(lookup);
        found.transpose().map_err(|key| {
            let why = format!("finds a value that is not UTF-8 in the key '{key}': store it as base64");
            Error::new(ErrorKind::InvalidOperation, why)
        })
    }
}

/// The second argument of `kv`, which may be `none`, and may be named.
fn default(rest: &[Value]) -> Result<Option<Value>, Error> {
    match rest {
        [named] if named.is_kwargs() => {
            let named = Kwargs::try_from(named.clone())?;
            let default = named.get::<Value>("default")?;
            named.assert_all_used().map(|()| Some(default))
        }
        [] | [_] => Ok(rest.first().cloned()),
        _ => Err(ErrorKind::TooManyArguments.into()),
    }
}

/// Whether a template uses one of the functions, in any branch.
pub fn reads_values(template: &Template) -> bool {
    let needed = template.environment.get_template(NAME).expect("it was added").undeclared_variables(false);
    FUNCTIONS.iter().any(|name| needed.contains(*name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_that_is_not_utf8_names_its_key() {
        let mut values = Values::default();
        let found: [(&[u8], &[u8]); 2] = [(b"deny/a", b"text"), (b"deny/b", b"\xff")];
        values.insert(Lookup::Tree("deny/".to_owned()), found.into_iter());
        values.insert(Lookup::Key("deny/b".to_owned()), found.into_iter().skip(1));
        for result in [values.get(Lookup::Tree, "deny/"), values.get(Lookup::Key, "deny/b")] {
            assert!(result.is_err_and(|error| error.to_string().contains("in the key 'deny/b'")));
        }
    }
}
