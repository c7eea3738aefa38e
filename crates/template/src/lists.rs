//! A dictionary of lists in which no name is missing.

use crate::reads::Reads;
use minijinja::value::{Enumerator, Object};
use minijinja::{Error, ErrorKind, State, Value};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Makes a dictionary of these lists, which has the list `other` for every other name. The operator `in` finds
/// another name only if `other` has items. Looking up a name ignores ASCII case, unless there is an exact match.
pub fn lists(known: BTreeMap<String, Vec<Value>>, other: Vec<Value>) -> Value {
    recorded_lists(known, other, Arc::default())
}

/// The same, and `reads` records which of them a template reads.
pub fn recorded_lists(known: BTreeMap<String, Vec<Value>>, other: Vec<Value>, reads: Arc<Reads>) -> Value {
    let spellings = known.keys().map(|name| (name.to_ascii_lowercase(), name.clone())).collect();
    let known = known.into_iter().map(|(name, list)| (name, Value::from(list))).collect();
    Value::from_object(Lists { known, spellings, other: other.into(), reads })
}

/// Makes a function from a name to a list of texts. An `Err` is the template's fault, whatever its other values are.
pub fn list_function(list: impl Fn(&str) -> Result<Vec<String>, String> + Send + Sync + 'static) -> Value {
    Value::from_function(move |name: &str| {
        list(name).map(Value::from).map_err(|why| Error::new(ErrorKind::MissingArgument, why))
    })
}

/// Whether a dictionary of [`lists`] has this name; `None` if it is another value. The engine would find every name.
pub(crate) fn has(lists: &Value, name: &Value) -> Option<bool> {
    let lists = lists.downcast_object_ref::<Lists>()?;
    Some(name.as_str().is_some_and(|name| lists.find(name).is_some() || lists.other.is_true()))
}

#[derive(Debug)]
struct Lists {
    known: BTreeMap<String, Value>,
    /// The keys of `known`, by their lower case.
    spellings: BTreeMap<String, String>,
    other: Value,
    reads: Arc<Reads>,
}

impl Lists {
    fn find(&self, name: &str) -> Option<&Value> {
        self.reads.record(name);
        self.known.get(name).or_else(|| self.known.get(self.spellings.get(&name.to_ascii_lowercase())?))
    }
}

impl Object for Lists {
    fn get_value(self: &Arc<Self>, name: &Value) -> Option<Value> {
        Some(self.find(name.as_str()?).unwrap_or(&self.other).clone())
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        self.reads.record_all();
        Enumerator::Values(self.known.keys().map(Value::from).collect())
    }

    fn enumerator_len(self: &Arc<Self>) -> Option<usize> {
        self.reads.record_all();
        Some(self.known.len())
    }

    /// Otherwise `items` would be taken for the name of a list.
    fn call_method(self: &Arc<Self>, _: &State<'_, '_>, _: &str, _: &[Value]) -> Result<Value, Error> {
        Err(ErrorKind::UnknownMethod.into())
    }
}
