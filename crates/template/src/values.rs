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

/// Different lookups of one template, and the bytes of each. A host watches no more, and no key is longer.
const LOOKUPS: usize = 1024;
const KEY: usize = 512;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lookup {
    Key(String),
    Tree(String),
}

#[derive(Debug, Default)]
pub struct Values {
    /// `None` if it is not UTF-8.
    known: BTreeMap<Lookup, Option<Value>>,
    used: Mutex<BTreeSet<Lookup>>,
}

impl Values {
    /// Adds the keys and values that a lookup finds.
    pub fn insert<'a>(&mut self, lookup: Lookup, mut found: impl Iterator<Item = (&'a [u8], &'a [u8])>) {
        let text = |bytes| str::from_utf8(bytes).ok();
        let value = match &lookup {
            Lookup::Key(_) => {
                found.next().map_or(Some(Value::UNDEFINED), |(_, value)| text(value).map(Value::from))
            }
            Lookup::Tree(prefix) => {
                // Consul's UI stores an empty key for each directory.
                let found = found.filter(|(key, value)| !(key.ends_with(b"/") && value.is_empty()));
                found.map(|(key, value)| Some((text(key)?.strip_prefix(prefix)?, text(value)?))).collect()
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
        let binary =
            || Error::new(ErrorKind::InvalidOperation, "finds a value that is not UTF-8: store it as base64");
        found.map(|value| value.ok_or_else(binary)).transpose()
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
