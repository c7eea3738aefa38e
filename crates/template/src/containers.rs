//! Lists and dictionaries that a template can change, as in `servers.append(host.name)`.
//!
//! Invariant: none of them contains itself, so comparing and printing them ends.

use crate::arguments::{deeper, defined, invalid, is_list, is_map, items, pairs};
use crate::limits::ITEMS;
use minijinja::value::{Enumerator, Object, ObjectRepr, Rest};
use minijinja::{Environment, Error, ErrorKind, State, Value};
use minijinja_contrib::pycompat;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Methods that change their list or dictionary.
pub(crate) const CHANGING: [&str; 7] =
    ["append", "extend", "insert", "remove", "pop", "update", "setdefault"];

pub(crate) fn add(environment: &mut Environment<'_>) {
    environment.add_function("__list", |value: Value| {
        let is_fixed = is_list(&value) && value.downcast_object_ref::<List>().is_none();
        // The pairs of `groupby` have names too, which a copy would lose.
        let is_pair = value.get_attr("grouper").is_ok_and(|name| !name.is_undefined());
        Ok::<_, Error>(if is_fixed && !is_pair {
            Value::from_object(List(items(&value)?.into()))
        } else {
            value
        })
    });
    for name in ["dict", "__dict"] {
        environment.add_function(name, |sources: Rest<Value>| entries(&sources).map(dictionary));
    }
    environment.set_unknown_method_callback(method);
}

pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A dictionary in the order of these entries. A later one replaces the value of an earlier one with the same key.
pub(crate) fn dictionary(entries: impl IntoIterator<Item = (Value, Value)>) -> Value {
    let dictionary = Dictionary::default();
    entries.into_iter().for_each(|(key, value)| dictionary.set(key, value));
    Value::from_object(dictionary)
}

/// Whether this is a dictionary that the template has made.
pub(crate) fn is_own(value: &Value) -> bool {
    value.downcast_object_ref::<Dictionary>().is_some()
}

/// Entries of dictionaries, and of lists of pairs.
fn entries(sources: &[Value]) -> Result<Vec<(Value, Value)>, Error> {
    let mut all = Vec::new();
    for source in sources {
        if is_list(source) {
            for pair in source.try_iter()? {
                let pair: [Value; 2] =
                    items(&pair)?.try_into().map_err(|_| invalid("needs pairs of a key and a value"))?;
                all.push(pair.into());
            }
        } else {
            all.extend(pairs(source)?);
        }
    }
    Ok(all)
}

fn method(state: &State, value: &Value, name: &str, arguments: &[Value]) -> Result<Value, Error> {
    if let ("index", [wanted], true) = (name, arguments, is_list(value)) {
        return position(&items(value)?, wanted).map(Value::from);
    }
    if !CHANGING.contains(&name) {
        return pycompat::unknown_method_callback(state, value, name, arguments);
    }
    for argument in arguments {
        check_apart(defined(argument)?, value, 0)?;
    }
    let result = match (value.downcast_object_ref::<List>(), value.downcast_object_ref::<Dictionary>()) {
        (Some(list), _) => list.change(name, arguments)?,
        (_, Some(dictionary)) => dictionary.change(name, arguments)?,
        _ => {
            return Err(invalid(
                "changes a value that the template has not made: copy it with set, or with dict()",
            ));
        }
    };
    // `{{ list.append(x) }}` prints nothing.
    Ok(result.unwrap_or_else(|| "".into()))
}

fn position(list: &[Value], wanted: &Value) -> Result<usize, Error> {
    // A search that finds nothing is like `first` of an empty list.
    list.iter().position(|item| item == wanted).ok_or_else(|| ErrorKind::UndefinedError.into())
}

fn check_apart(value: &Value, container: &Value, depth: usize) -> Result<(), Error> {
    let inner = match value {
        _ if is_map(value) => pairs(value)?.into_iter().flat_map(<[Value; 2]>::from).collect(),
        _ if is_list(value) => items(value)?,
        _ => return Ok(()),
    };
    if minijinja::tests::is_sameas(value, container) {
        return Err(invalid("puts a value into itself"));
    }
    inner.iter().try_for_each(|value| check_apart(value, container, deeper(depth)?))
}

#[derive(Debug)]
struct List(Mutex<Vec<Value>>);

impl List {
    fn change(&self, name: &str, arguments: &[Value]) -> Result<Option<Value>, Error> {
        let length = locked(&self.0).len();
        let place = |index: &Value| {
            let index = isize::try_from(index.clone())?;
            Ok::<_, Error>(
                usize::try_from(index).unwrap_or_else(|_| length.saturating_add_signed(index)).min(length),
            )
        };
        let (place, new) = match (name, arguments) {
            ("append", [item]) => (length..length, vec![item.clone()]),
            ("extend", [more]) => (length..length, items(more)?),
            ("insert", [index, item]) => (place(index)?..place(index)?, vec![item.clone()]),
            ("remove", [item]) => {
                let now = locked(&self.0).clone();
                let at = position(&now, item)?;
                (at..at + 1, Vec::new())
            }
            ("pop", [] | [_]) => {
                let at = place(arguments.first().unwrap_or(&Value::from(-1)))?;
                return if at < length {
                    Ok(Some(locked(&self.0).remove(at)))
                } else {
                    Err(ErrorKind::UndefinedError.into())
                };
            }
            _ => return Err(invalid("is no method of lists, or has wrong arguments")),
        };
        if length + new.len() > ITEMS {
            return Err(invalid(format!("makes a list of more than {ITEMS} items")));
        }
        // The engine computes sums and slices of lists only when they are read. A copy cannot lead back to this list.
        let new: Vec<Value> = new.into_iter().map(settled).collect();
        locked(&self.0).splice(place, new);
        Ok(None)
    }
}

fn settled(value: Value) -> Value {
    match value.try_iter() {
        Ok(items) if value.kind() == minijinja::value::ValueKind::Iterable => {
            Value::from_object(List(Mutex::new(items.collect())))
        }
        _ => value,
    }
}

impl Object for List {
    fn repr(self: &Arc<Self>) -> ObjectRepr {
        ObjectRepr::Seq
    }

    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        let index = key.as_usize()?;
        locked(&self.0).get(index).cloned()
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Seq(locked(&self.0).len())
    }
}

/// Keys in their order, and their values.
#[derive(Debug, Default)]
struct Dictionary(Mutex<(Vec<Value>, BTreeMap<Value, Value>)>);

impl Dictionary {
    fn set(&self, key: Value, value: Value) {
        let value = settled(value);
        let (keys, values) = &mut *locked(&self.0);
        if values.insert(key.clone(), value).is_none() {
            keys.push(key);
        }
    }

    fn get(&self, key: &Value) -> Option<Value> {
        // Comparing this dictionary with its keys would wait for its own lock.
        if is_map(key) { None } else { locked(&self.0).1.get(key).cloned() }
    }

    fn change(&self, name: &str, arguments: &[Value]) -> Result<Option<Value>, Error> {
        match (name, arguments) {
            ("update", sources) => {
                entries(sources)?.into_iter().for_each(|(key, value)| self.set(key, value));
                Ok(None)
            }
            ("setdefault", [key, value]) => {
                self.set(key.clone(), self.get(key).unwrap_or_else(|| value.clone()));
                Ok(self.get(key))
            }
            ("pop", [key, usual @ ..]) => {
                let (keys, values) = &mut *locked(&self.0);
                keys.retain(|other| other != key);
                Ok(Some(values.remove(key).or_else(|| usual.first().cloned()).unwrap_or_default()))
            }
            _ => Err(invalid("is no method of dictionaries, or has wrong arguments")),
        }
    }
}

impl Object for Dictionary {
    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        self.get(key)
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Values(locked(&self.0).0.clone())
    }
}
