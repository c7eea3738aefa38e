//! The lists and dictionaries that a template makes. It can change them, as in `servers.append(host.name)`.
//!
//! Invariant: each counts against the memory limit, and none contains itself or is nested too deeply, so dropping it cannot
//! overflow the stack.

use crate::arguments::{deeper, defined, invalid, is_list, is_map, items, pairs};
use crate::budget::{Budget, Footprint, SLOT};
use crate::costs::{self, length};
use crate::limits::{COPY, ITEMS, VISIT};
use crate::run::Run;
use minijinja::value::{Enumerator, Object, ObjectRepr, Rest, ValueKind};
use minijinja::{Environment, Error, ErrorKind, State, Value};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Methods that change their list or dictionary.
pub(crate) const CHANGING: [&str; 7] =
    ["append", "extend", "insert", "remove", "pop", "update", "setdefault"];

/// Bytes of one entry of a dictionary.
const ENTRY: usize = 5 * SLOT;

pub(crate) fn add(environment: &mut Environment<'_>) {
    environment.add_function("__list", |state: &State, value: Value| {
        let budget = &Run::of(state).budget;
        if !is_list(&value) || footprint(&value).is_some() || is_group(&value) {
            return stored(budget, value);
        }
        budget.work(length(&value), COPY)?;
        let all = items(&value)?;
        let height = highest(budget, &all, 0)?;
        list(budget, all, height)
    });
    environment.add_function("__stored", |state: &State, value: Value| stored(&Run::of(state).budget, value));
    for name in ["dict", "__dict"] {
        environment.add_function(name, |state: &State, sources: Rest<Value>| {
            let (budget, dictionary) = (&Run::of(state).budget, Dictionary::default());
            dictionary.update(budget, entries(budget, &sources)?)?;
            Ok::<_, Error>(Value::from_object(dictionary))
        });
    }
    environment.add_function("namespace", |state: &State, values: Option<Value>| {
        let budget = &Run::of(state).budget;
        budget.reserve(values.as_ref().map_or(0, length), SLOT)?;
        stored(budget, minijinja::functions::namespace(values)?)
    });
    environment.add_function("cycler", |state: &State, values: Rest<Value>| {
        // A cycler hides its items, so a chain of them could not be measured.
        if values.iter().any(|value| value.kind() == ValueKind::Plain) {
            return Err(invalid("accepts only strings, numbers, lists and dictionaries"));
        }
        let budget = &Run::of(state).budget;
        budget.reserve(budget.measure(values.iter())?.values, SLOT)?;
        minijinja_contrib::globals::cycler(values.0)
    });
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

/// A list of values that are counted already. The highest of them has this height.
pub(crate) fn list(budget: &Budget, items: Vec<Value>, height: usize) -> Result<Value, Error> {
    let footprint = Footprint::default();
    footprint.set(budget, items.len() * SLOT, height)?;
    Ok(Value::from_object(List(Mutex::new(items), footprint)))
}

/// A copy of a dictionary with more entries.
pub(crate) fn extended(budget: &Budget, old: &Value, new: Vec<(Value, Value)>) -> Result<Value, Error> {
    let copy = Dictionary::default();
    if let Some(old) = old.downcast_object_ref::<Dictionary>() {
        let entries = locked(&old.0);
        budget.work(entries.0.len(), 2 * COPY)?;
        copy.1.set(budget, entries.0.len() * ENTRY, old.1.height().saturating_sub(1))?;
        locked(&copy.0).clone_from(&entries);
    } else {
        copy.update(budget, pairs(old)?)?;
    }
    copy.update(budget, new)?;
    Ok(Value::from_object(copy))
}

pub(crate) fn copy_items(list: &Value, to: &mut Vec<Value>) -> Result<(), Error> {
    match list.downcast_object_ref::<List>() {
        Some(list) => to.extend_from_slice(&locked(&list.0)),
        None => to.extend(list.try_iter()?),
    }
    Ok(())
}

/// Counts what is new in the result of a filter or method. The engine computes some lists only when they are read, at a
/// cost that nobody would pay, so those are copied.
pub(crate) fn adopt(budget: &Budget, value: Value) -> Result<Value, Error> {
    Ok(adopted(budget, &value, 0)?.unwrap_or(value))
}

/// The replacement of a value, if it needs one.
fn adopted(budget: &Budget, value: &Value, depth: usize) -> Result<Option<Value>, Error> {
    let inner =
        |item: &Value| Ok::<_, Error>(adopted(budget, item, deeper(depth)?)?.unwrap_or_else(|| item.clone()));
    if value.as_object().is_none() {
        return budget.hold(value).map(|()| None);
    }
    if footprint(value).is_some_and(Footprint::is_counted) {
        return Ok(None);
    }
    if let Some(dictionary) = value.downcast_object_ref::<Dictionary>() {
        let (keys, values) = &mut *locked(&dictionary.0);
        for value in values.values_mut() {
            *value = inner(value)?;
        }
        dictionary.1.set(budget, keys.len() * ENTRY, values.values().map(height).max().unwrap_or(0))?;
        return Ok(None);
    }
    let all: Result<Vec<Value>, Error> = match value.downcast_object::<Vec<Value>>() {
        // A list with another owner is not new.
        Some(all) if Arc::strong_count(&all) > 2 => return Ok(None),
        Some(all) => all.iter().map(inner).collect(),
        None if is_list(value) && !is_group(value) => value.try_iter()?.map(|item| inner(&item)).collect(),
        None => return Ok(None),
    };
    let all = all?;
    budget.work(all.len(), COPY)?;
    let height = all.iter().map(height).max().unwrap_or(0);
    list(budget, all, height).map(Some)
}

/// Levels of the template's own containers in a value.
pub(crate) fn height(value: &Value) -> usize {
    footprint(value).map_or(0, Footprint::height)
}

/// Height of the highest of these values. Namespaces belong to the engine and keep no record, so they are searched.
fn highest<'a>(
    budget: &Budget,
    values: impl IntoIterator<Item = &'a Value>,
    depth: usize,
) -> Result<usize, Error> {
    values.into_iter().try_fold(0, |most: usize, value| {
        if !is_namespace(value) {
            return Ok(most.max(height(value)));
        }
        let inner: Vec<Value> = pairs(value)?.into_iter().map(|(_, value)| value).collect();
        budget.work(inner.len() + 1, VISIT)?;
        Ok(most.max(deeper(highest(budget, &inner, deeper(depth)?)?)?))
    })
}

/// Checks a value that outlives its round of a loop.
fn stored(budget: &Budget, value: Value) -> Result<Value, Error> {
    highest(budget, [&value], 0).map(|_| value)
}

fn footprint(value: &Value) -> Option<&Footprint> {
    let of_list = value.downcast_object_ref::<List>().map(|list| &list.1);
    of_list.or_else(|| value.downcast_object_ref::<Dictionary>().map(|dictionary| &dictionary.1))
}

/// The engine does not export the type.
fn is_namespace(value: &Value) -> bool {
    value.as_object().is_some_and(|object| object.type_name().ends_with("::Namespace"))
}

/// Whether this is a pair of `groupby`. Its items have names too, which a copy would lose.
fn is_group(value: &Value) -> bool {
    value.kind() == ValueKind::Seq && value.get_attr("grouper").is_ok_and(|name| !name.is_undefined())
}

/// Entries of dictionaries, and of lists of pairs.
fn entries(budget: &Budget, sources: &[Value]) -> Result<Vec<(Value, Value)>, Error> {
    let mut all = Vec::new();
    for source in sources {
        budget.work(length(source), VISIT)?;
        if is_list(source) {
            for pair in source.try_iter()? {
                let pair: Vec<Value> = defined(&pair)?.try_iter()?.take(3).collect();
                let pair: [Value; 2] = pair.try_into().map_err(|_| invalid("requires key-value pairs"))?;
                all.push(pair.into());
            }
        } else {
            all.extend(pairs(source)?);
        }
    }
    Ok(all)
}

/// Calls one of the [`CHANGING`] methods.
pub(crate) fn change(
    budget: &Budget,
    value: &Value,
    name: &str,
    arguments: &[Value],
) -> Result<Value, Error> {
    let foreign =
        || invalid("modifies a value that the template did not create: copy it first with set or dict()");
    let level = footprint(value).ok_or_else(foreign)?.level.load(Relaxed);
    for argument in arguments {
        check_apart(budget, defined(argument)?, value, deeper(level)?)?;
    }
    let result = match (value.downcast_object_ref::<List>(), value.downcast_object_ref::<Dictionary>()) {
        (Some(list), _) => list.change(budget, value, name, arguments)?,
        (_, Some(dictionary)) => dictionary.change(budget, name, arguments)?,
        _ => return Err(foreign()),
    };
    // `{{ list.append(x) }}` prints nothing.
    Ok(result.unwrap_or_else(|| "".into()))
}

/// Checks a value that is put into `container`, where it will be at this level.
fn check_apart(budget: &Budget, value: &Value, container: &Value, level: usize) -> Result<(), Error> {
    let inner = match footprint(value) {
        _ if is_list(value) => items(value)?,
        // Other dictionaries are the template's input, and hold nothing that it has made.
        None if !is_namespace(value) && !value.is_kwargs() => return Ok(()),
        _ => pairs(value)?.into_iter().flat_map(<[Value; 2]>::from).collect(),
    };
    if minijinja::tests::is_sameas(value, container) {
        return Err(invalid("inserts a value into itself"));
    }
    if let Some(footprint) = footprint(value) {
        footprint.level.fetch_max(level, Relaxed);
    }
    budget.work(inner.len() + 4, COPY)?;
    inner.iter().try_for_each(|value| check_apart(budget, value, container, deeper(level)?))
}

#[derive(Debug)]
struct List(Mutex<Vec<Value>>, Footprint);

impl List {
    /// `own` is this list as a value.
    fn change(
        &self,
        budget: &Budget,
        own: &Value,
        name: &str,
        arguments: &[Value],
    ) -> Result<Option<Value>, Error> {
        let length = locked(&self.0).len();
        let place = |index: &Value| {
            let index = isize::try_from(index.clone())?;
            Ok::<_, Error>(
                usize::try_from(index).unwrap_or_else(|_| length.saturating_add_signed(index)).min(length),
            )
        };
        let one = |at: Option<usize>| {
            let at = at.filter(|at| *at < length).ok_or(ErrorKind::UndefinedError)?;
            Ok::<_, Error>((at..at + 1, Vec::new()))
        };
        let (place, new) = match (name, arguments) {
            ("append", [item]) => (length..length, vec![item.clone()]),
            ("extend", [more]) => {
                budget.room(costs::length(more), SLOT)?;
                (length..length, items(more)?)
            }
            ("insert", [index, item]) => (place(index)?..place(index)?, vec![item.clone()]),
            ("remove", [wanted]) => one(costs::search(budget, own, wanted, |item| item == wanted)?)?,
            ("pop", [] | [_]) => one(Some(place(arguments.first().unwrap_or(&Value::from(-1)))?))?,
            _ => return Err(invalid("is not a list method, or has invalid arguments")),
        };
        if !new.is_empty() && length + new.len() > ITEMS {
            return Err(invalid(format!("creates a list of more than {ITEMS} items")));
        }
        budget.work(length - place.start + new.len(), SLOT)?;
        let new = new.into_iter().map(|item| adopt(budget, item)).collect::<Result<Vec<_>, _>>()?;
        self.1.set(budget, (length + new.len()) * SLOT, highest(budget, &new, 0)?)?;
        let removed = locked(&self.0).splice(place, new).next();
        Ok(removed.filter(|_| name == "pop"))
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
struct Dictionary(Mutex<(Vec<Value>, BTreeMap<Value, Value>)>, Footprint);

impl Dictionary {
    fn set(&self, key: Value, value: Value) {
        let (keys, values) = &mut *locked(&self.0);
        if values.insert(key.clone(), value).is_none() {
            keys.push(key);
        }
    }

    fn update(&self, budget: &Budget, entries: Vec<(Value, Value)>) -> Result<(), Error> {
        budget.work(entries.len(), 4 * VISIT)?;
        budget.work(budget.measure(entries.iter().map(|(key, _)| key))?.bytes, 4)?;
        let mut height = 0;
        for (key, value) in entries {
            let value = adopt(budget, value)?;
            height = height.max(highest(budget, [&key, &value], 0)?);
            self.set(key, value);
        }
        let length = locked(&self.0).0.len();
        self.1.set(budget, length * ENTRY, height)
    }

    fn get(&self, key: &Value) -> Option<Value> {
        // Comparing this dictionary with its keys would wait for its own lock.
        if is_map(key) { None } else { locked(&self.0).1.get(key).cloned() }
    }

    fn change(&self, budget: &Budget, name: &str, arguments: &[Value]) -> Result<Option<Value>, Error> {
        match (name, arguments) {
            ("update", sources) => {
                self.update(budget, entries(budget, sources)?)?;
                Ok(None)
            }
            ("setdefault", [key, value]) => {
                self.update(budget, vec![(key.clone(), self.get(key).unwrap_or_else(|| value.clone()))])?;
                Ok(self.get(key))
            }
            ("pop", [key, usual @ ..]) => {
                let price = costs::comparison(budget, key, key)?.saturating_add(COPY);
                let (keys, values) = &mut *locked(&self.0);
                budget.work(keys.len(), price)?;
                keys.retain(|other| other != key);
                Ok(Some(values.remove(key).or_else(|| usual.first().cloned()).unwrap_or_default()))
            }
            _ => Err(invalid("is not a dictionary method, or has invalid arguments")),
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

    fn enumerator_len(self: &Arc<Self>) -> Option<usize> {
        Some(locked(&self.0).0.len())
    }
}
