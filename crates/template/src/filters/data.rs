//! Filters that write values as JSON or YAML, with the layout of Python's libraries.

use super::{Arguments, Collection, Outcome};
use crate::arguments::{bind, deeper, defined, invalid, is_list, is_map, items, pairs, text, unfit};
use crate::containers::{dictionary, is_own};
use crate::run::Run;
use libyaml_safer::{Emitter, Encoding, Event, MappingStyle, ScalarStyle, SequenceStyle};
use minijinja::value::Kwargs;
use minijinja::{State, Value, filters};
use regex::Regex;

/// Texts that YAML 1.1 reads as a null, a truth value, a number or a time if they have no quotes.
const NO_TEXT: &str = r"(?x-u)^(
    | ~ | = | << | [Nn]ull | NULL | [Yy]es | YES | [Nn]o | NO | [Tt]rue | TRUE | [Ff]alse | FALSE | [Oo]n | ON | [Oo]ff | OFF
    | [-+]? ( 0b[01_]+ | 0x[[:xdigit:]_]+ | \d[\d_]* | [1-9][\d_]*(:[0-5]?\d)+ | \.([Ii]nf|INF|nan|NaN|NAN) )
    | [-+]? ( \d[\d_]*(:[0-5]?\d)*\.[\d_]* | \.\d[\d_]* ) ([eE][-+]\d+)?
    | \d{4}-\d\d-\d\d | \d{4}-\d\d?-\d\d?[Tt\s]+\d\d?:\d\d:\d\d[-+:.Z\d\s]*
)$";

pub(super) fn add(to: &mut Collection<'_>) {
    to.filter("to_json", |value: &Value, arguments: Arguments| json(value, &arguments, false));
    to.filter("to_nice_json", |value: &Value, arguments: Arguments| json(value, &arguments, true));
    to.filter("to_yaml", |state: &State, value: &Value, arguments: Arguments| {
        yaml(state, value, &arguments, false)
    });
    to.filter("to_nice_yaml", |state: &State, value: &Value, arguments: Arguments| {
        yaml(state, value, &arguments, true)
    });
    to.filter("tojson", |value: &Value, indent: Option<Value>, named: Kwargs| {
        // Values that the template is given keep their order, so that an upgrade changes no file.
        filters::tojson(&sorted(value, is_own, 0)?, indent, named)
    });
    to.filter("from_json", from_json);
}

fn from_json(state: &State, value: &Value) -> Outcome {
    let (run, text) = (Run::of(state), text(value)?);
    let Ok(read) = serde_json::from_str::<serde_json::Value>(&text) else {
        return Err(match run.values.get().and_then(|values| values.blame(&text, "JSON document")) {
            Some(why) => invalid(format!("fails: {why}")),
            None => unfit(value, "JSON"),
        });
    };

    if let Some(values) = run.values.get() {
        values.on_parsed(value);
    }
    Ok(Value::from_serialize(read))
}

/// A copy in which the `chosen` dictionaries are sorted by their keys.
fn sorted(value: &Value, chosen: fn(&Value) -> bool, depth: usize) -> Outcome {
    if chosen(value) {
        let mut entries = pairs(value)?;
        entries.sort_by(|one, other| one.0.cmp(&other.0));
        for (_, value) in &mut entries {
            *value = sorted(value, chosen, deeper(depth)?)?;
        }
        Ok(dictionary(entries))
    } else if is_list(value) {
        value.try_iter()?.map(|item| sorted(&item, chosen, deeper(depth)?)).collect()
    } else {
        Ok(value.clone())
    }
}

fn scalar(value: &Value) -> Outcome<String> {
    serde_json::to_string(defined(value)?).map_err(|_| unfit(value, "data"))
}

fn json(value: &Value, arguments: &[Value], is_nice: bool) -> Outcome<String> {
    let [indent, sorts, is_ascii, separators] =
        bind(arguments, ["indent", "sort_keys", "ensure_ascii", "separators"])?;
    let indent = (is_nice || indent.some().is_some()).then(|| indent.width(4)).transpose()?;
    let (comma, colon) = match separators.some() {
        Some(both) => (text(&both.get_item_by_index(0)?)?, text(&both.get_item_by_index(1)?)?),
        None => (if indent.is_some() { "," } else { ", " }.to_owned(), ": ".to_owned()),
    };
    let value = if sorts.flag(is_nice) { sorted(value, is_map, 0)? } else { value.clone() };
    let text = Json { indent, comma, colon }.write(&value, 0)?;
    if text.is_ascii() || !is_ascii.flag(true) {
        return Ok(text);
    }
    let escaped =
        |unit: u16| if unit < 0x7f { char::from(unit as u8).to_string() } else { format!("\\u{unit:04x}") };
    Ok(text.encode_utf16().map(escaped).collect())
}

struct Json {
    indent: Option<usize>,
    comma: String,
    colon: String,
}

impl Json {
    fn write(&self, value: &Value, depth: usize) -> Outcome<String> {
        let inner = |value: &Value| self.write(value, deeper(depth)?);
        let entry = |(key, value): &(Value, Value)| {
            let key = if key.as_str().is_some() { key.clone() } else { scalar(key)?.into() };
            Ok([scalar(&key)?, inner(value)?].join(&self.colon))
        };
        let (open, parts, close): (_, Outcome<Vec<String>>, _) = match value {
            _ if is_map(value) => ('{', pairs(value)?.iter().map(entry).collect(), '}'),
            _ if is_list(value) => ('[', items(value)?.iter().map(inner).collect(), ']'),
            _ => return scalar(value),
        };
        let parts = parts?;
        let indent = self.indent.filter(|_| !parts.is_empty());
        let line = |depth: usize| indent.map_or_default(|width| format!("\n{}", " ".repeat(width * depth)));
        let (first, last) = (line(depth + 1), line(depth));
        Ok(format!("{open}{first}{}{last}{close}", parts.join(&format!("{}{first}", self.comma))))
    }
}

fn yaml(state: &State, value: &Value, arguments: &[Value], is_nice: bool) -> Outcome<String> {
    let [indent, width, sorts, flows, has_start] =
        bind(arguments, ["indent", "width", "sort_keys", "default_flow_style", "explicit_start"])?;
    let value = if sorts.flag(true) { sorted(value, is_map, 0)? } else { value.clone() };
    let mut yaml = Yaml {
        events: vec![
            Event::stream_start(Encoding::Utf8),
            Event::document_start(None, &[], !has_start.flag(false)),
        ],
        flows: flows.some().map(Value::is_true).or(is_nice.then_some(false)),
        no_text: &*Run::of(state).expression(NO_TEXT.to_owned())?,
    };
    yaml.write(&value, 0)?;
    let mut bytes = Vec::new();
    let mut emitter = Emitter::new();
    emitter.set_output(&mut bytes);
    emitter.set_unicode(true);
    emitter.set_indent(indent.width(if is_nice { 4 } else { 2 })? as i32);
    emitter.set_width(i32::try_from(width.count(80)?).unwrap_or(i32::MAX));
    for event in yaml.events.into_iter().chain([Event::document_end(true), Event::stream_end()]) {
        emitter.emit(event).map_err(|error| invalid(format!("cannot be written as YAML: {error}")))?;
    }
    drop(emitter);
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

struct Yaml<'a> {
    events: Vec<Event>,
    /// Whether collections are written between brackets; `None` for only those that hold no others.
    flows: Option<bool>,
    no_text: &'a Regex,
}

impl Yaml<'_> {
    fn write(&mut self, value: &Value, depth: usize) -> Outcome<()> {
        let flows = |inner: &[Value]| {
            self.flows.unwrap_or_else(|| !inner.iter().any(|item| is_map(item) || is_list(item)))
        };
        let (start, inner, end) = if is_map(value) {
            let inner: Vec<Value> = pairs(value)?.into_iter().flat_map(<[Value; 2]>::from).collect();
            let style = if flows(&inner) { MappingStyle::Flow } else { MappingStyle::Block };
            (Event::mapping_start(None, None, true, style), inner, Some(Event::mapping_end()))
        } else if is_list(value) {
            let inner = items(value)?;
            let style = if flows(&inner) { SequenceStyle::Flow } else { SequenceStyle::Block };
            (Event::sequence_start(None, None, true, style), inner, Some(Event::sequence_end()))
        } else {
            let is_plain = value.as_str().is_none_or(|text| !self.no_text.is_match(text));
            let text = value.as_str().map_or_else(|| scalar(value), |text| Ok(text.to_owned()))?;
            (Event::scalar(None, None, &text, is_plain, true, ScalarStyle::Plain), Vec::new(), None)
        };
        self.events.push(start);
        inner.iter().try_for_each(|item| self.write(item, deeper(depth)?))?;
        self.events.extend(end);
        Ok(())
    }
}
