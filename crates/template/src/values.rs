//! The functions `kv` and `kv_tree`, which look values up in a table.
//!
//! A key may be computed, so only a render shows which ones a template needs. The caller renders, fetches what was missing, and
//! renders again.

use crate::Template;
use crate::containers::locked;
use crate::fault::Suspect;
use crate::limits::WARNINGS;
use crate::run::Run;
use minijinja::value::Kwargs;
use minijinja::{Error, ErrorKind, State, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

/// Their names.
pub const FUNCTIONS: [&str; 2] = ["kv", "kv_tree"];

/// Different lookups of one template, and the bytes of each. Templates watch no more, and no key is longer.
const LOOKUPS: usize = 1024;
const KEY: usize = 4096;

/// What a template reads of the store.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lookup {
    /// The value of this key.
    Key(String),
    /// All keys with this prefix.
    Tree(String),
}

/// The values that a template may read, and a record of what it has looked up.
#[derive(Debug, Default)]
pub struct Values {
    known: BTreeMap<Lookup, Known>,
    usage: Mutex<Usage>,
}

#[derive(Debug)]
struct Known {
    value: Value,
    /// Its keys, by their values.
    keys: BTreeMap<Arc<str>, Vec<String>>,
    /// The keys whose values are not UTF-8. No strict filter accepts what stands in for those.
    binary: Vec<String>,
}

#[derive(Debug, Default)]
struct Usage {
    /// Each with the number of its last use.
    lookups: BTreeMap<Lookup, u64>,
    count: u64,
    /// Searches for a part of a value, each of which reads all values.
    searches: usize,
    invalid: BTreeMap<String, String>,
    /// What the render has done last, of all that points to a key.
    trace: Option<Trace>,
}

/// The steps of a [`Suspect`]. Only a fault needs their keys, so those are not searched before.
#[derive(Debug)]
enum Trace {
    Refused(Value),
    Parsed(Value),
    Read,
}

/// A name without leading and doubled slashes, which come from joining a prefix and a key.
pub fn cleaned(name: &str) -> String {
    let mut previous = '/';
    name.chars()
        .filter(|character| std::mem::replace(&mut previous, *character) != '/' || *character != '/')
        .collect()
}

impl Values {
    /// Adds the keys and values that a lookup finds.
    pub fn insert<'a>(&mut self, lookup: Lookup, found: impl Iterator<Item = (&'a [u8], &'a [u8])>) {
        let mut known = Known { value: Value::UNDEFINED, keys: BTreeMap::new(), binary: Vec::new() };
        let mut tree = BTreeMap::new();
        for (key, bytes) in found {
            let (key, text) =
                (String::from_utf8_lossy(key).into_owned(), Arc::<str>::from(String::from_utf8_lossy(bytes)));
            match &lookup {
                Lookup::Key(_) => known.value = text.clone().into(),
                // Consul's UI stores an empty key for each directory.
                Lookup::Tree(_) if key.ends_with('/') && bytes.is_empty() => continue,
                Lookup::Tree(prefix) => {
                    tree.insert(key.strip_prefix(prefix).unwrap_or(&key).to_owned(), text.clone());
                }
            }
            known.binary.extend((text.as_bytes() != bytes).then(|| key.clone()));
            known.keys.entry(text).or_default().push(key);
        }
        if let Lookup::Tree(_) = lookup {
            known.value = tree.into_iter().collect();
        }
        self.known.insert(lookup, known);
    }

    /// All lookups so far, known or not.
    pub fn used(&self) -> BTreeSet<Lookup> {
        locked(&self.usage).lookups.keys().cloned().collect()
    }

    /// The keys that strict filters have refused, each with a sentence that does not quote its value.
    pub fn invalid(&self) -> BTreeMap<String, String> {
        locked(&self.usage).invalid.clone()
    }

    /// A key that was read, is not UTF-8, and was not skipped by a strict filter. The output must not be used then.
    pub fn garbled(&self) -> Option<&String> {
        let usage = locked(&self.usage);
        let used = self.known.iter().filter(|(lookup, _)| usage.lookups.contains_key(lookup));
        used.flat_map(|(_, known)| &known.binary).find(|key| !usage.invalid.contains_key(*key))
    }

    /// Notes that a text is not what a filter wants, and returns the sentence for its key. A text does not know where it is from,
    /// so the latest lookup that has it counts.
    pub(crate) fn blame(&self, text: &str, wanted: &str) -> Option<String> {
        let usage = &mut *locked(&self.usage);
        let used =
            || usage.lookups.iter().filter_map(|(lookup, turn)| Some((turn, &self.known.get(lookup)?.keys)));
        let mut latest = used().filter_map(|(turn, keys)| Some((turn, keys.get(text)?))).max();
        if latest.is_none() && usage.searches < WARNINGS {
            usage.searches += 1;
            let containing = used().filter_map(|(turn, keys)| {
                Some((turn, keys.iter().find(|(value, _)| value.contains(text))?.1))
            });
            latest = containing.max();
        }
        let (_, keys) = latest?;
        if !usage.invalid.contains_key(&keys[0]) {
            usage.invalid.extend(
                keys.iter().map(|key| (key.clone(), format!("the key '{key}' is not a valid {wanted}"))),
            );
        }
        usage.invalid.get(&keys[0]).cloned()
    }

    /// Notes that a filter has failed for this argument. That ends the render.
    pub(crate) fn on_refused(&self, argument: &Value) {
        let usage = &mut *locked(&self.usage);
        if self.key_of(argument, usage).is_some() {
            usage.trace = Some(Trace::Refused(argument.clone()));
        }
    }

    /// Notes that a filter has made data of this text, whose parts are in no table.
    pub(crate) fn on_parsed(&self, text: &Value) {
        locked(&self.usage).trace = Some(Trace::Parsed(text.clone()));
    }

    /// After each render: the key to look at first if it has failed. Only existing keys are named, because a template may
    /// have made the name of another one from a value.
    pub fn suspect(&self) -> Option<Suspect> {
        let usage = &mut *locked(&self.usage);
        let by_value = match usage.trace.take()? {
            Trace::Refused(text) => self.key_of(&text, usage).map(Suspect::Refused),
            Trace::Parsed(text) => self.key_of(&text, usage).map(Suspect::Parsed),
            Trace::Read => None,
        };
        by_value.or_else(|| {
            let (last, _) = usage.lookups.iter().max_by_key(|(_, turn)| **turn)?;
            let exists = self.known.get(last).is_some_and(|known| !known.keys.is_empty());
            let (Lookup::Key(name) | Lookup::Tree(name)) = last;
            exists.then(|| Suspect::Read(name.clone()))
        })
    }

    /// The key with exactly this value, in the latest lookup that has one.
    fn key_of(&self, value: &Value, usage: &Usage) -> Option<String> {
        let text = value.as_str()?;
        let found = usage
            .lookups
            .iter()
            .filter_map(|(lookup, turn)| Some((turn, self.known.get(lookup)?.keys.get(text)?)));
        found.max().map(|(_, keys)| keys[0].clone())
    }

    /// The values of [`FUNCTIONS`]. What is not in the table gets a placeholder, so that one render finds most lookups.
    pub fn functions(self: &Arc<Values>) -> [Value; 2] {
        let (for_key, for_tree) = (self.clone(), self.clone());
        let kv = move |state: &State, key: &str, rest: minijinja::value::Rest<Value>| {
            let default = default(&rest)?;
            Ok::<_, Error>(match for_key.find(state, Lookup::Key, key)? {
                Some(value) if value.is_undefined() => default.unwrap_or(value),
                value => value.or(default).unwrap_or_else(|| "1".into()),
            })
        };
        let kv_tree = move |state: &State, prefix: &str| {
            let found = for_tree.find(state, Lookup::Tree, &format!("{}/", prefix.trim_end_matches('/')))?;
            Ok::<_, Error>(found.unwrap_or_else(|| BTreeMap::<&str, &str>::new().into()))
        };
        [Value::from_function(kv), Value::from_function(kv_tree)]
    }

    fn find(
        self: &Arc<Values>,
        state: &State,
        kind: fn(String) -> Lookup,
        name: &str,
    ) -> Result<Option<Value>, Error> {
        Run::of(state).values.get_or_init(|| self.clone());
        let mut found = self.get(kind, name.trim_start_matches('/'))?;
        if found.is_some_and(|known| known.keys.is_empty()) {
            found = self.get(kind, &cleaned(name))?;
        }
        Ok(found.map(|known| known.value.clone()))
    }

    fn get(&self, kind: fn(String) -> Lookup, key: &str) -> Result<Option<&Known>, Error> {
        let (lookup, usage) = (kind(key.to_owned()), &mut *locked(&self.usage));
        if key.len() > KEY || lookup == Lookup::Key(String::new()) {
            return Err(Error::new(ErrorKind::InvalidOperation, format!("needs a key of 1 to {KEY} bytes")));
        }
        if usage.lookups.len() >= LOOKUPS && !usage.lookups.contains_key(&lookup) {
            return Err(Error::new(
                ErrorKind::OutOfFuel,
                format!("exceeds the limit of {LOOKUPS} keys: use kv_tree"),
            ));
        }
        let found = self.known.get(&lookup);
        usage.trace = Some(Trace::Read);
        usage.count += 1;
        usage.lookups.insert(lookup, usage.count);
        Ok(found)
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
    template.needs_any(&FUNCTIONS)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The output or the error, the invalid keys, and the garbled one.
    fn render(text: &str) -> String {
        let store: [(&[u8], &[u8]); 5] =
            [(b"d/a", b"::1\n"), (b"d/b", b"\xff"), (b"max", b"lots"), (b"mode", b"lots"), (b"list", b"1,x")];
        let mut values = Values::default();
        values.insert(Lookup::Tree("d/".to_owned()), store.into_iter().take(2));
        for key in ["d/a", "d//a", "max", "mode", "list", "absent"] {
            values.insert(
                Lookup::Key(key.to_owned()),
                store.into_iter().filter(|(name, _)| *name == key.as_bytes()),
            );
        }
        let values = Arc::new(values);
        let [kv, kv_tree] = values.functions();
        let filled =
            Template::compile(text).expect("it is valid").fill(&crate::context! { kv, kv_tree }, 10_000);
        let text = filled.map_or_else(|fault| fault.why, |filled| filled.text);
        format!("{text} {:?} {:?}", values.invalid().keys(), values.garbled())
    }

    #[test]
    fn invalid_values_are_named_by_their_keys() {
        for (text, expected) in [
            ("{{ kv('/d//a', 5) | as_address }}", "::1 [] None"),
            ("{{ kv('absent') | as_integer(7) }}", "7 [] None"),
            ("{{ kv('mode') }} {{ kv('max') | as_integer(7) }}", r#"lots 7 ["max"] None"#),
            ("{{ kv('max') | as_integer }}", r#"fails: the key 'max' is not a valid integer ["max"] None"#),
            ("{{ kv('list').split(',') | map('as_integer', 0) | sum }}", r#"1 ["list"] None"#),
            ("{{ kv_tree('d').values() | map('as_network', none) | select | join }}", r#"::1 ["d/b"] None"#),
            ("{{ kv_tree('d') | length }}", r#"2 [] Some("d/b")"#),
        ] {
            assert_eq!(render(text), expected, "{text}");
        }
    }
}
