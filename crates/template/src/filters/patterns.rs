//! Filters and tests with regular expressions. These match in linear time, so they have no look-around.

use super::{Arguments, Collection, Outcome};
use crate::arguments::{Argument, bind, text};
use crate::budget::SLOT;
use crate::limits::VISIT;
use crate::run::Run;
use minijinja::{Error, ErrorKind, State, Value};
use regex::{Captures, Regex};
use std::sync::Arc;

pub(super) fn add(to: &mut Collection<'_>) {
    to.filter("regex_replace", replace);
    to.filter("regex_search", search);
    to.filter("regex_findall", find_all);
    to.filter("regex_escape", |text: String| regex::escape(&text).replace(' ', "\\ "));
    for name in ["match", "search", "regex"] {
        to.test(name, move |state: &State, value: &Value, arguments: Arguments| -> Outcome<bool> {
            let [pattern, ignores_case, multiline] =
                bind(&arguments, ["pattern", "ignorecase", "multiline"])?;
            let regex = compiled(state, &pattern, &ignores_case, &multiline)?;
            // As with `equalto`, `selectattr` passes over a member that lacks the tag.
            Ok(!value.is_undefined()
                && regex.find(&text(value)?).is_some_and(|found| name != "match" || found.start() == 0))
        });
    }
}

fn compiled(
    state: &State,
    pattern: &Argument,
    ignores_case: &Argument,
    multiline: &Argument,
) -> Outcome<Arc<Regex>> {
    let flag = |argument: &Argument, flag| if argument.flag(false) { flag } else { "" };
    // These escapes have another meaning in Python.
    let in_rust = |part: &str| part.replace(r"\Z", r"\z").replace(r"\<", "<").replace(r"\>", ">");
    let pattern = text(pattern.needed()?)?.split(r"\\").map(in_rust).collect::<Vec<_>>().join(r"\\");
    Run::of(state).expression([flag(ignores_case, "(?i)"), flag(multiline, "(?m)"), &pattern].concat())
}

fn replace(state: &State, value: &Value, arguments: Arguments) -> Outcome<String> {
    let [pattern, new, ignores_case, multiline, count] =
        bind(&arguments, ["pattern", "replacement", "ignorecase", "multiline", "count"])?;
    let regex = compiled(state, &pattern, &ignores_case, &multiline)?;
    let (value, new) = (text(value)?, replacement(&new.text("")?, &regex)?);
    // Matches do not overlap, so each reference to a group repeats the text once at most.
    let budget = &Run::of(state).budget;
    budget.text(regex.find_iter(&value).count(), new.len())?;
    budget.text(new.matches("${").count(), value.len())?;
    Ok(regex.replacen(&value, count.count(0)?, new).into_owned())
}

/// Translates Python's `\1` and `\g<name>` to `${1}` and `${name}`.
fn replacement(python: &str, regex: &Regex) -> Outcome<String> {
    if let Some(byte) = python.bytes().find(|byte| (1..8).contains(byte)) {
        return Err(Error::new(
            ErrorKind::BadEscape,
            format!("contains \\{byte}, which is a control character in a template: use \\\\{byte}"),
        ));
    }
    let python = python.replace('$', "$$");
    let (mut new, mut rest) = (String::new(), python.as_str());
    while let Some((plain, escape)) = rest.split_once('\\') {
        new.push_str(plain);
        let digits = escape.bytes().take(2).take_while(u8::is_ascii_digit).count();
        let named = escape.strip_prefix("g<").and_then(|name| name.split_once('>'));
        if let Some((group, after)) = named.or_else(|| (digits > 0).then(|| escape.split_at(digits))) {
            let is_numbered = group.parse().is_ok_and(|number: usize| number < regex.captures_len());
            if !is_numbered && !regex.capture_names().any(|name| name == Some(group)) {
                return Err(Error::new(
                    ErrorKind::BadEscape,
                    format!("refers to group {group}, which the regular expression does not have"),
                ));
            }
            new.extend(["${", group, "}"]);
            rest = after;
        } else {
            let mut known = [('n', '\n'), ('t', '\t'), ('r', '\r'), ('\\', '\\')].into_iter();
            let (meant, after) = known
                .find_map(|(letter, meant)| Some((meant, escape.strip_prefix(letter)?)))
                .unwrap_or(('\\', escape));
            new.push(meant);
            rest = after;
        }
    }
    Ok(new + rest)
}

/// The first match, or a list of the groups that the arguments name; `none` without a match.
fn search(state: &State, value: &Value, pattern: Value, arguments: Arguments) -> Outcome {
    let (mut named, groups): (Vec<Value>, Vec<Value>) = arguments.iter().cloned().partition(Value::is_kwargs);
    named.insert(0, pattern);
    let [pattern, ignores_case, multiline] = bind(&named, ["regex", "ignorecase", "multiline"])?;
    let (regex, value) = (compiled(state, &pattern, &ignores_case, &multiline)?, text(value)?);
    let Some(found) = regex.captures(&value) else { return Ok(().into()) };
    let group = |name: &Value| {
        let mut part = String::new();
        found.expand(&replacement(&text(name)?, &regex)?, &mut part);
        Ok(part)
    };
    if groups.is_empty() { Ok(found[0].into()) } else { groups.iter().map(group).collect() }
}

fn find_all(state: &State, value: &Value, arguments: Arguments) -> Outcome {
    let [pattern, multiline, ignores_case] = bind(&arguments, ["regex", "multiline", "ignorecase"])?;
    let captured = |found: Captures<'_>| {
        let group = |number| Value::from(found.get(number).map_or("", |group| group.as_str()));
        if found.len() <= 2 { group(found.len() - 1) } else { (1..found.len()).map(group).collect() }
    };
    let (regex, value) = (compiled(state, &pattern, &ignores_case, &multiline)?, text(value)?);
    let groups = regex.find_iter(&value).count().saturating_mul(regex.captures_len());
    let budget = &Run::of(state).budget;
    budget.room(groups, 2 * SLOT)?;
    budget.work(groups, VISIT)?;
    budget.text(regex.captures_len(), value.len())?;
    Ok(regex.captures_iter(&value).map(captured).collect())
}
