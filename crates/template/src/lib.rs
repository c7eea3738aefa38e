//! An implementation detail of Villein: Jinja2 templates as Ansible renders them, with its settings, its common filters, and Python's
//! lists and operators.
//!
//! The engine is `minijinja`. This crate knows nothing about members or files. A template may modify its own lists, but
//! no state survives a render, and it cannot read files, the clock or the environment. Invariant: the same source and
//! values produce the same output, within limits on work, memory and output size.
//!
//! ```
//! use villein_template::{Template, context};
//!
//! let template = Template::compile("{{ ports | select('>', 80) | to_json }}").unwrap();
//! let filled = template.fill(&context! { ports => ["70", "443"] }, 1000).unwrap();
//! assert_eq!(filled.text, r#"["443"]"#);
//! ```

mod arguments;
mod arithmetic;
mod budget;
mod calls;
mod containers;
mod costs;
mod fault;
mod filters;
mod foreign;
mod header;
mod lazy;
mod limits;
mod lists;
mod methods;
mod operators;
mod reads;
mod rewrite;
mod run;
mod values;

pub use self::calls::{Call, Calls, cached_function};
pub use self::lazy::{Field, Record, lazy};
pub use self::lists::recorded_lists;
pub use self::reads::{Names, Reads, recorded_variables};
pub use self::values::{FUNCTIONS, Lookup, Values, cleaned, reads_values};

pub use self::fault::{Cause, Fault, Suspect};
pub use self::filters::quoting::shell_word;
pub use self::lists::{list_function, lists};
pub use minijinja::{Value, context, value};

use self::header::Header;
use self::rewrite::Rewritten;
use self::run::Run;
use minijinja::{AutoEscape, Environment, State, UndefinedBehavior};
use std::collections::BTreeSet;

/// Name of the only template in an environment.
const NAME: &str = "template";

/// A template without faults of syntax.
#[derive(Debug)]
pub struct Template {
    environment: Environment<'static>,
    /// The text with line feeds, and with a comment in place of its `#jinja2:` line.
    source: String,
    rewritten: Rewritten,
    newline: String,
    /// Whether only a newline is printed after the last tag.
    ends_with_tag: bool,
    remarks: Vec<String>,
}

/// Output of a template.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filled {
    /// The text.
    pub text: String,
    /// Values that were probably misread.
    pub remarks: Vec<String>,
}

impl Template {
    /// Reads a template with any line ends.
    pub fn compile(text: &str) -> Result<Template, Fault> {
        let (header, source) = Header::read(&text.replace("\r\n", "\n").replace('\r', "\n"));
        let rewritten =
            Rewritten::of(&source, &header).map_err(|error| Fault::of(&error, &source, error.range()))?;
        let mut environment = Environment::new();
        environment.set_undefined_behavior(UndefinedBehavior::Strict);
        environment.set_auto_escape_callback(|_| AutoEscape::None);
        environment.set_debug(false);
        header.apply(&mut environment);
        operators::add(&mut environment);
        arithmetic::add(&mut environment);
        filters::add(&mut environment);
        containers::add(&mut environment);
        environment.set_unknown_method_callback(methods::call);
        count_output(&mut environment);
        let added = environment.add_template_owned(NAME, rewritten.text.clone());
        added.map_err(|error| Fault::of(&error, &source, None))?;
        let ends_with_tag = header.ends_with_tag(&source);
        let Header { newline, mut remarks, .. } = header;
        remarks.extend(foreign::copied_as_text(&source));
        Ok(Template { environment, source, rewritten, newline, ends_with_tag, remarks })
    }

    /// Fills the template in with the entries of the map `values`, in at most `steps` steps of the engine.
    /// Operators and filters may do work in proportion to `steps`.
    pub fn fill(&self, values: &Value, steps: u64) -> Result<Filled, Fault> {
        // The copy shares the compiled template and the filters.
        let mut environment = self.environment.clone();
        environment.set_fuel(Some(steps));
        let template = environment.get_template(NAME).expect("it was added");
        let done = template.render_captured(values).map_err(|error| {
            Fault::of(&error, &self.source, error.range().map(|range| self.rewritten.origin(range)))
        })?;
        // A value at the very end that brings its own newline, as YAML does, makes no empty line.
        let text = done.output().strip_suffix('\n').filter(|text| text.ends_with('\n') && self.ends_with_tag);
        let text = text.unwrap_or(done.output());
        let length = text.len() + text.matches('\n').count() * (self.newline.len() - 1);
        budget::check_output(length).map_err(|error| Fault::of(&error, &self.source, None))?;
        Ok(Filled { text: text.replace('\n', &self.newline), remarks: Run::of(done.state()).remarks() })
    }

    /// The keys that the text names in this variable, as in `variable.key` or `variable['key']`, each with its line.
    pub fn keys_of<'a>(&'a self, variable: &'a str) -> impl Iterator<Item = (&'a str, usize)> {
        let keys = self.rewritten.keys.iter().filter(move |(of, _)| of == variable);
        keys.map(|(_, (key, line))| (key.as_str(), *line))
    }

    /// Parts of the text that do not do what they seem to.
    pub fn remarks(&self) -> &[String] {
        &self.remarks
    }

    /// The first variable that the template needs besides those that are `given`, in any branch.
    pub fn undefined(&self, given: &[&str]) -> Option<Fault> {
        let template = self.environment.get_template(NAME).expect("it was added");
        let known: BTreeSet<&str> =
            self.environment.globals().map(|(name, _)| name).chain(given.iter().copied()).collect();
        let needed = template.undeclared_variables(false);
        let mut variables = self.rewritten.variables.iter();
        let (name, line) =
            variables.find(|(name, _)| needed.contains(name) && !known.contains(name.as_str()))?;
        Some(Fault::about(Cause::Undefined, *line, name, "is not defined"))
    }

    /// Whether it uses one of these variables or functions, in any branch.
    pub fn needs_any(&self, names: &[&str]) -> bool {
        let needed = self.environment.get_template(NAME).expect("it was added").undeclared_variables(false);
        names.iter().any(|name| needed.contains(*name))
    }

    /// Filters and tests that do not exist, in any branch.
    pub fn unknown(&self) -> Vec<Fault> {
        let state = self.environment.empty_state();
        let filters =
            self.rewritten.filters.iter().filter(|(name, _)| !minijinja::tests::is_filter(&state, name));
        let tests = self.rewritten.tests.iter().filter(|(name, _)| !minijinja::tests::is_test(&state, name));
        let all = filters.map(|used| ("filter", used)).chain(tests.map(|used| ("test", used)));
        all.map(|(kind, (name, line))| {
            Fault::about(Cause::Text, *line, "", &format!("{kind} {name} is unknown"))
        })
        .collect()
    }
}

/// Counts what is printed, because what macros and blocks capture never reaches a writer.
fn count_output(environment: &mut Environment<'_>) {
    environment.add_function("__text", |state: &State, bytes: usize| Run::of(state).budget.print(bytes));
    environment.set_formatter(|out, state, value| {
        let budget = &Run::of(state).budget;
        let size = budget.measure([value])?;
        budget.print(if value.as_object().is_some() { size.printed() } else { size.bytes })?;
        minijinja::escape_formatter(out, state, value)
    });
}
