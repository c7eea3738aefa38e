//! Filters and tests that the engine lacks, or has with another meaning than Jinja2 and Ansible.

#![expect(clippy::needless_pass_by_value, reason = "the engine hands over the arguments")]

mod addresses;
mod collections;
mod data;
pub(crate) mod numbers;
mod patterns;
pub(crate) mod quoting;
mod strict;
mod texts;

pub(crate) use self::quoting::Words;
use crate::costs;
use minijinja::value::{FunctionArgs, FunctionResult, Rest};
use minijinja::{Environment, Error, State, Value, filters, functions::Function, tests};

/// Arguments behind the value, for [`bind`](crate::arguments::bind).
type Arguments = Rest<Value>;

type Outcome<T = Value> = Result<T, Error>;

pub(crate) fn add(environment: &mut Environment<'static>) {
    environment.add_function("joiner", minijinja_contrib::globals::joiner);
    // It would print every variable, whatever its size. Jinja2 has no such function.
    environment.remove_global("debug");
    add_unchanged(&mut Collection { environment, prefixes: &[""] });
    strict::add(&mut Collection { environment, prefixes: &[""] });
    let mut builtin = Collection { environment, prefixes: &["", "ansible.builtin."] };
    for add in [collections::add, data::add, numbers::add, patterns::add, texts::add, quoting::add] {
        add(&mut builtin);
    }
    addresses::add(&mut Collection { prefixes: &["", "ansible.utils.", "ansible.netcommon."], ..builtin });
}

/// Puts the filters and tests of the engine under the budget. The other tests take constant time.
fn add_unchanged(to: &mut Collection<'_>) {
    macro_rules! unchanged {
        ($from:path: $($name:ident)*) => {{
            use $from as from;
            $(to.filter(stringify!($name), from::$name);)*
        }};
    }
    unchanged!(filters: safe escape lower upper title capitalize length dictsort items reverse trim lines default abs attr);
    unchanged!(filters: first last sort list string batch slice groupby pprint format urlencode);
    unchanged!(minijinja_contrib::filters: pluralize filesizeformat striptags);
    to.filter("e", filters::escape);
    to.filter("count", filters::length);
    to.filter("d", filters::default);
    to.test("startingwith", tests::is_startingwith);
    to.test("endingwith", tests::is_endingwith);
    to.test("lower", tests::is_lower);
    to.test("upper", tests::is_upper);
    to.test("sameas", tests::is_sameas);
}

/// Adds filters and tests by their short names and by their full names in Ansible. Each pays its [`costs`].
struct Collection<'a> {
    environment: &'a mut Environment<'static>,
    prefixes: &'static [&'static str],
}

impl Collection<'_> {
    fn filter<R: FunctionResult, A: for<'a> FunctionArgs<'a>>(
        &mut self,
        name: &'static str,
        filter: impl Function<R, A>,
    ) {
        let filter = Value::from_function(filter);
        for prefix in self.prefixes {
            let filter = filter.clone();
            self.environment
                .add_filter(format!("{prefix}{name}"), move |state: &State, arguments: Arguments| {
                    costs::call(state, name, &filter, &arguments)
                });
        }
    }

    fn test<R: FunctionResult, A: for<'a> FunctionArgs<'a>>(
        &mut self,
        name: &'static str,
        test: impl Function<R, A>,
    ) {
        let test = Value::from_function(test);
        for prefix in self.prefixes {
            let test = test.clone();
            self.environment
                .add_test(format!("{prefix}{name}"), move |state: &State, arguments: Arguments| {
                    costs::call(state, name, &test, &arguments)
                });
        }
    }
}
