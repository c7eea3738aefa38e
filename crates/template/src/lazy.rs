//! Dictionaries that are built only if a template uses them as a whole. Most templates read two or three fields of each host.
//!
//! Invariant: a template cannot tell one from the dictionary that it stands for, not even by its limits.

use crate::budget::SLOT;
use minijinja::Value;
use minijinja::value::{DynObject, Enumerator, Object};
use std::fmt;
use std::sync::{Arc, OnceLock};

/// The source of a dictionary whose keys are texts.
pub trait Record: fmt::Debug + Send + Sync + 'static {
    /// What [`whole`](Record::whole) has under this key.
    fn field(&self, key: &str) -> Field;

    /// Builds the dictionary. It is called at most once.
    fn whole(&self) -> Value;
}

/// The result of looking one key up in a [`Record`].
#[derive(Debug)]
pub enum Field {
    /// A number, a short text, or a value that the record keeps.
    Found(Value),
    /// There is no such key.
    Missing,
    /// Only the whole dictionary can tell.
    InWhole,
}

impl Field {
    /// A long text must come from the whole dictionary, because a new copy would count against the template's memory.
    pub fn text(text: &str) -> Field {
        if text.len() < SLOT { Field::Found(text.into()) } else { Field::InWhole }
    }
}

/// Makes a value that behaves as the record's dictionary does.
pub fn lazy(record: impl Record) -> Value {
    Value::from_object(Lazy { record, whole: OnceLock::new() })
}

#[derive(Debug)]
struct Lazy<R> {
    record: R,
    whole: OnceLock<Value>,
}

impl<R: Record> Lazy<R> {
    fn whole(&self) -> &DynObject {
        self.whole.get_or_init(|| self.record.whole()).as_object().expect("a record is a dictionary")
    }
}

impl<R: Record> Object for Lazy<R> {
    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        match key.as_str().filter(|_| key.kind() == minijinja::value::ValueKind::String) {
            Some(key) => self.get_value_by_str(key),
            None => self.whole().get_value(key),
        }
    }

    fn get_value_by_str(self: &Arc<Self>, key: &str) -> Option<Value> {
        match self.record.field(key) {
            Field::Found(value) => Some(value),
            Field::Missing => None,
            Field::InWhole => self.whole().get_value_by_str(key),
        }
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        self.whole().enumerate()
    }

    fn enumerator_len(self: &Arc<Self>) -> Option<usize> {
        self.whole().enumerator_len()
    }

    fn render(self: &Arc<Self>, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.whole().render(f)
    }
}
