//! A dictionary of lists in which no name is missing.

use minijinja::value::{Enumerator, Object};
use minijinja::{Error, ErrorKind, State, Value};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Makes a dictionary of these lists, which has the list `other` for every other name.
pub fn lists(known: BTreeMap<String, Vec<Value>>, other: Vec<Value>) -> Value {
    let known = known.into_iter().map(|(name, list)| (name, Value::from(list))).collect();
    Value::from_object(Lists { known, other: other.into() })
}

#[derive(Debug)]
struct Lists {
    known: BTreeMap<String, Value>,
    other: Value,
}

impl Object for Lists {
    fn get_value(self: &Arc<Self>, name: &Value) -> Option<Value> {
        Some(self.known.get(name.as_str()?).unwrap_or(&self.other).clone())
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Values(self.known.keys().map(Value::from).collect())
    }

    /// Otherwise `items` would be taken for the name of a list.
    fn call_method(self: &Arc<Self>, _: &State<'_, '_>, _: &str, _: &[Value]) -> Result<Value, Error> {
        Err(ErrorKind::UnknownMethod.into())
    }
}
