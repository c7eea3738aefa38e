//! Filters and tests that the engine lacks, or has with another meaning than Jinja2 and Ansible.

#![expect(clippy::needless_pass_by_value, reason = "the engine hands over the arguments")]

mod addresses;
mod collections;
mod data;
pub(crate) mod numbers;
mod patterns;
mod texts;
pub(crate) mod words;

use minijinja::value::{FunctionArgs, FunctionResult, Rest};
use minijinja::{Environment, Error, Value, functions::Function};

/// Arguments behind the value, for [`bind`](crate::arguments::bind).
type Arguments = Rest<Value>;

type Outcome<T = Value> = Result<T, Error>;

pub(crate) fn add(environment: &mut Environment<'static>) {
    minijinja_contrib::add_to_environment(environment);
    environment.add_function("cycler", |items: Arguments| minijinja_contrib::globals::cycler(items.0));
    let mut builtin = Collection { environment, prefixes: &["", "ansible.builtin."] };
    for add in [collections::add, data::add, numbers::add, patterns::add, texts::add, words::add] {
        add(&mut builtin);
    }
    addresses::add(&mut Collection { prefixes: &["", "ansible.utils.", "ansible.netcommon."], ..builtin });
}

/// Adds filters and tests by their short names and by their full names in Ansible.
struct Collection<'a> {
    environment: &'a mut Environment<'static>,
    prefixes: &'static [&'static str],
}

impl Collection<'_> {
    fn filter<R: FunctionResult, A: for<'a> FunctionArgs<'a>>(
        &mut self,
        name: &str,
        filter: impl Function<R, A> + Copy,
    ) {
        for prefix in self.prefixes {
            self.environment.add_filter(format!("{prefix}{name}"), filter);
        }
    }

    fn test<R: FunctionResult, A: for<'a> FunctionArgs<'a>>(
        &mut self,
        name: &str,
        test: impl Function<R, A> + Copy,
    ) {
        for prefix in self.prefixes {
            self.environment.add_test(format!("{prefix}{name}"), test);
        }
    }
}
