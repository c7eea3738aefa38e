//! Records which [`lists`](crate::lists()) and variables a template reads. Its text does not tell, because it may compute the
//! names of lists, and mention a variable in a comment or in a branch that is not taken.
//!
//! Invariant: the result of a render does not depend on a list or a variable that was not recorded.

use crate::containers::locked;
use crate::limits::{READ_NAME_LENGTH, READ_NAMES};
use minijinja::Value;
use minijinja::value::{Enumerator, Object};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

/// A set of names that ignores ASCII case. The default is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Names {
    is_all: bool,
    /// In lower case.
    listed: BTreeSet<String>,
}

impl Names {
    /// The set of every name.
    pub fn all() -> Names {
        Names { is_all: true, listed: BTreeSet::new() }
    }

    /// Adds a name. A set that grows too large becomes that of every name.
    pub fn insert(&mut self, name: &str) {
        if name.len() > READ_NAME_LENGTH || self.listed.len() >= READ_NAMES {
            *self = Names::all();
        } else if !self.contains(name) {
            self.listed.insert(name.to_ascii_lowercase());
        }
    }

    /// Adds the names of another set.
    pub fn extend(&mut self, other: &Names) {
        match other.listed() {
            Some(names) => names.for_each(|name| self.insert(name)),
            None => *self = Names::all(),
        }
    }

    /// Whether it has this name.
    pub fn contains(&self, name: &str) -> bool {
        let has_capitals = || name.bytes().any(|byte| byte.is_ascii_uppercase());
        self.is_all
            || self.listed.contains(name)
            || has_capitals() && self.listed.contains(&name.to_ascii_lowercase())
    }

    /// Whether it has all names of another set.
    pub fn covers(&self, other: &Names) -> bool {
        self.is_all || !other.is_all && other.listed.is_subset(&self.listed)
    }

    /// Its names in lower case; `None` if it has every name.
    pub fn listed(&self) -> Option<impl Iterator<Item = &str>> {
        (!self.is_all).then(|| self.listed.iter().map(String::as_str))
    }
}

/// The names that one or more renders have read.
#[derive(Debug, Default)]
pub struct Reads {
    lists: Mutex<Names>,
    variables: Mutex<Names>,
}

impl Reads {
    /// Records one name.
    pub fn record(&self, name: &str) {
        locked(&self.lists).insert(name);
    }

    pub(crate) fn record_all(&self) {
        *locked(&self.lists) = Names::all();
    }

    /// The names so far.
    pub fn names(&self) -> Names {
        locked(&self.lists).clone()
    }

    /// Whether this one of the [`recorded_variables`] was read.
    pub fn has_variable(&self, name: &str) -> bool {
        locked(&self.variables).contains(name)
    }
}

/// Wraps the variables of a template, so that `reads` records which of them it reads.
pub fn recorded_variables(all: Value, reads: Arc<Reads>) -> Value {
    Value::from_object(Variables { all, reads })
}

#[derive(Debug)]
struct Variables {
    all: Value,
    reads: Arc<Reads>,
}

impl Object for Variables {
    fn get_value(self: &Arc<Self>, name: &Value) -> Option<Value> {
        self.get_value_by_str(name.as_str()?)
    }

    fn get_value_by_str(self: &Arc<Self>, name: &str) -> Option<Value> {
        let value = self.all.as_object()?.get_value_by_str(name)?;
        locked(&self.reads.variables).insert(name);
        Some(value)
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Values(self.all.try_iter().into_iter().flatten().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lists::recorded_lists;
    use crate::{Template, context};

    #[test]
    fn variable_is_read_only_where_the_render_evaluates_it() {
        for (text, is_read) in [
            ("# members {# members #}{{ 'members' }}", false),
            ("{% if false %}{{ members }}{% endif %}", false),
            ("{% set members = 1 %}{{ members }}", false),
            ("{{ members | length }}", true),
            ("{{ members is defined }}", true),
            ("{% macro all() %}{{ members }}{% endmacro %}{{ all() }}", true),
        ] {
            let reads = Arc::new(Reads::default());
            let variables = recorded_variables(context! { members => [1] }, reads.clone());
            Template::compile(text).expect(text).fill(&variables, 100_000).expect(text);
            assert_eq!(reads.has_variable("members"), is_read, "{text}");
        }
    }

    #[test]
    fn a_lookup_reads_one_list_and_any_other_use_reads_all() {
        for (text, expected) in [
            ("{{ 1 }}", Some("")),
            ("{{ all.Web }}{{ all['no-such'] }}", Some("no-such web")),
            ("{% for name in ['web', 'db'] %}{{ all[name] }}{% endfor %}", Some("db web")),
            ("{{ 'db' in all }}{{ all.get('web') }}", Some("db web")),
            ("{% for name in all %}{% endfor %}", None),
            ("{% if all %}{% endif %}", None),
            ("{{ all.items() | list }}", None),
            ("{{ all | length }}", None),
            ("{{ all | to_json }}", None),
            ("{{ all }}", None),
            ("{% for n in range(1001) %}{{ all['a' ~ n] }}{% endfor %}", None),
        ] {
            let reads = Arc::new(Reads::default());
            let known = ["web", "api"].map(|name| (name.to_owned(), vec![Value::from(1)]));
            let all = recorded_lists(known.into(), Vec::new(), reads.clone());
            Template::compile(text).expect(text).fill(&context! { all }, 100_000).expect(text);

            let names = reads.names().listed().map(|names| names.collect::<Vec<_>>().join(" "));
            assert_eq!(names.as_deref(), expected, "{text}");
        }
    }
}
