//! Decodes a configuration file (agent.md 4.2): JSON with optional comments and trailing commas.
//!
//! This checks keys and types; [`values`](super::values) checks values. Keys are case-insensitive, the last duplicate
//! wins, and `null` means unset. Values are never coerced, except that fractions are truncated, and that one text may
//! stand for a list. Decoding continues after an error, so that all errors are reported at once.
//!
//! Invariant: every file that Serf accepts is accepted.

use std::collections::BTreeMap;

use super::entry::several::{joined, takes_one, takes_several};
use super::lint::suspicious::lint_source;
use super::lint::{self, type_hints, unknown_key};
use super::raw::{File, Record, Setting, Slot, all_settings};
use crate::entry::handler::HandlerSpec;
use villein_core::gotext::{duration_remedy, parse_duration};
use villein_core::text::Text;
use villein_model::join_token::JoinToken;
use villein_model::limits::TOKEN_SHORT;
use villein_model::text::escape;
use villein_model::text::json::{self, Entry, Item, Json};
use villein_model::text::secrets::{OMITTED, hide_keys, is_in_kv_keys, redacted};
use villein_model::text::suggest::fold;

/// Key of another program's configuration, which has no meaning here.
const IGNORED: &str = "MsgpackUseNewTimeFormat";

/// Problems of a file for which a similar key is looked for. A file with more is no configuration, and the search would keep an
/// agent from its pings.
const SUGGESTIONS: usize = 100;

/// Keys of an event handler that is written as an object.
const HANDLER_OPTIONS: [&str; 6] = ["filter", "command", "timeout", "queue", "concurrency", "again"];

/// Remedies for values of the wrong type, where [`type_hints`] has no better one.
const TEXT: &str = "put it in double quotes";
const TEXTS: &str = "write [\"ONE\", \"OTHER\"]";
const LIST: &str = "put it in a list, between [ and ]";
const NUMBER: &str = "write a number without quotes";
const MAP: &str = "write {\"NAME\": \"VALUE\"}";
const DURATION: &str = "write it with its unit and in double quotes, like \"5s\"";

/// Settings of a file, with warnings about its text.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Decoded {
    /// The settings.
    pub file: File,
    /// Errors that fail `validate`: repeated keys, text that is not UTF-8. The agent starts and logs a warning.
    pub mistakes: Vec<Problem>,
    /// Suspicious values that may be intended: the agent and `validate` only warn about them.
    pub warnings: Vec<Problem>,
    /// Line numbers of keys, and of elements of lists and tags.
    pub(super) lines: Lines,
}

/// Line numbers by key.
pub(super) type Lines = BTreeMap<String, usize>;

/// One error or warning about a file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Problem {
    /// Line number, from 1, if it is known.
    pub line: Option<usize>,
    /// The key; empty if the problem is not about a key.
    pub key: String,
    /// The mistake, in Serf's wording if Serf reports it.
    pub reason: String,
    /// The remedy; empty if the reason already says it.
    pub remedy: String,
}

impl Problem {
    /// Formats the problem as `FILE:LINE: 'KEY': REASON: REMEDY`, without the parts that are unknown. The result is one
    /// line, whatever the file contains.
    pub fn in_file(&self, path: &str) -> String {
        let separator = if self.remedy.is_empty() { "" } else { ": " };
        self.placed(path, &format!("{}{separator}{}", self.reason, self.remedy))
    }

    /// Formats the problem without its reason if there is a remedy, for use below a message that gives the reason.
    fn advice(&self, path: &str) -> String {
        self.placed(path, if self.remedy.is_empty() { &self.reason } else { &self.remedy })
    }

    fn placed(&self, path: &str, text: &str) -> String {
        let line = self.line.map_or_default(|line| format!(":{line}"));
        let key = if self.key.is_empty() { String::new() } else { format!("'{}': ", self.key) };
        let place = JoinToken::hide_in_message(path);
        escape::line(format!("{place}{line}: {}", without_secrets(&format!("{key}{text}"))).as_bytes())
            .into_owned()
    }
}

/// The `FILE:LINE: 'KEY'` of a line made by [`Problem::in_file`], without the text, which may quote the value.
pub fn place_of(line: &str) -> Option<&str> {
    line.find("': ").map(|end| &line[..=end])
}

/// Serf's message about a file, followed by lines that name the place and the remedy.
pub(super) fn with_advice(text: &str, problems: &[Problem], path: &str) -> String {
    let advice: Vec<String> = problems.iter().map(|problem| problem.advice(path)).collect();
    format!("{}\n\n{}", without_secrets(text), advice.join("\n"))
}

fn without_secrets(message: &str) -> String {
    hide_keys(&JoinToken::hide_in_message(message))
}

/// Reason why a file cannot be used.
#[derive(Clone, Debug, PartialEq)]
pub struct DecodeError {
    /// Message in Serf's wording.
    pub text: String,
    /// All mistakes.
    pub problems: Vec<Problem>,
    /// The valid part of the file.
    pub understood: Box<Decoded>,
}

impl DecodeError {
    /// Message for the operator about the file at this path.
    pub fn in_file(&self, path: &str) -> String {
        error_in_file(&self.text, &self.problems, path)
    }
}

pub(super) fn error_in_file(text: &str, problems: &[Problem], path: &str) -> String {
    with_advice(&format!("Error decoding '{path}': {text}"), problems, path)
}

/// Values by their known keys, each with its line number.
type Known = BTreeMap<&'static str, (usize, Json)>;

/// Decodes a file.
pub fn decode(bytes: &[u8]) -> Result<Decoded, DecodeError> {
    let alone = |problem: Problem| DecodeError {
        text: problem.reason.clone(),
        problems: vec![problem],
        understood: Box::default(),
    };
    let (value, rest) = json::first(bytes).map_err(|fault| alone(fault.into()))?;
    let mut decoder = Decoder::default();
    match value {
        Json::Null => {}
        Json::Map(entries) => decoder.take(entries),
        other => {
            let reason = format!("'' {}", expected_map(&other));
            let remedy = "write { and } around the settings".to_owned();
            return Err(alone(Problem { line: None, key: String::new(), reason, remedy }));
        }
    }
    let reason = || "what follows the first JSON value is ignored".to_owned();
    decoder.decoded.mistakes.extend(rest.map(|line| Problem {
        line: Some(line),
        reason: reason(),
        ..Problem::default()
    }));
    decoder.finish()
}

impl Decoded {
    /// Whether the file has exactly this key or element.
    pub(super) fn has(&self, name: &str) -> bool {
        self.lines.contains_key(name)
    }

    /// Line of a key, or of an element such as `tags[a]`. If the element has no line of its own, the line of the whole
    /// value.
    pub fn line(&self, name: &str) -> Option<usize> {
        line_of(&self.lines, name)
    }
}

pub(super) fn line_of(lines: &Lines, name: &str) -> Option<usize> {
    let whole = || lines.get(name.split('[').next()?);
    lines.get(name).or_else(whole).copied()
}

#[derive(Default)]
struct Decoder {
    decoded: Decoded,
    /// Mistakes in Serf's wording.
    bullets: Vec<String>,
    problems: Vec<Problem>,
    /// Invalid durations with their keys, kept apart because Serf checks durations last.
    bad_durations: Vec<(String, String)>,
}

impl Decoder {
    fn take(&mut self, entries: Vec<Entry>) {
        let mut file = File::default();
        // Keys of the file, and those inside each object.
        let mut inner: BTreeMap<&'static str, Vec<&'static str>> = BTreeMap::new();
        for setting in all_settings() {
            let (object, key) = setting.key.split_once('.').unwrap_or(("", setting.key));
            inner.entry(object).or_default().push(key);
        }
        let mut names = inner.remove("").unwrap_or_default();
        names.extend(inner.keys());
        let mut known = self.match_keys("", entries, &names);
        let mut objects: BTreeMap<&'static str, Known> = BTreeMap::new();
        for (object, names) in inner {
            match known.remove(object) {
                None | Some((_, Json::Null)) => {}
                Some((_, Json::Map(entries))) => {
                    objects.insert(object, self.match_keys(object, entries, &names));
                }
                Some((line, other)) => {
                    self.refuse(
                        line,
                        object,
                        expected_map(&other),
                        &type_hints::of_object(object, &quotable(object, &other)),
                    );
                }
            }
        }
        for (setting, slot) in file.places() {
            let name = setting.key;
            let value = match name.split_once('.') {
                Some((object, inner)) => objects.get_mut(object).and_then(|known| known.remove(inner)),
                None => known.remove(name),
            };
            if let Some((line, value)) = value {
                self.put((line, name), slot, value);
            }
        }
        for problem in file.hide_join_tokens() {
            self.decoded.mistakes.push(Problem { line: self.decoded.line(&problem.key), ..problem });
        }
        self.decoded.file = file;
    }

    /// Returns the last value of each key, with its line number.
    fn last_of_each(
        &mut self,
        entries: Vec<Entry>,
        named: impl Fn(&str) -> String,
    ) -> BTreeMap<String, (usize, Json)> {
        let mut last = BTreeMap::new();
        for Entry { key, line, value } in entries {
            let key = json::readable(key).unwrap_or_else(|repaired| {
                self.decoded.mistakes.push(not_utf8(line, &named(&repaired)));
                repaired
            });
            let name = named(&key);
            if let Some((earlier, _)) = last.insert(key, (line, value)) {
                let reason = format!("is repeated on line {line}, and only the last value applies");
                let problem = Problem { line: Some(earlier), key: name, reason, ..Problem::default() };
                self.decoded.mistakes.push(problem);
            }
        }
        last
    }

    /// Assigns values to the known keys `names` of the object `parent`, and reports unknown keys.
    fn match_keys(&mut self, parent: &str, entries: Vec<Entry>, names: &[&'static str]) -> Known {
        let full = |key: &str| if parent.is_empty() { key.to_owned() } else { format!("{parent}.{key}") };
        let mut known = Known::new();
        let mut others = Vec::new();
        for (key, value) in self.last_of_each(entries, full) {
            match names.iter().find(|name| **name == key) {
                Some(name) => drop(known.insert(name, value)),
                None => others.push((key, value)),
            }
        }
        let mut unknown = Vec::new();
        for (key, value) in others {
            let folded = fold(&key);
            let reason = match names.iter().find(|name| name.eq_ignore_ascii_case(&folded)) {
                Some(name) if known.contains_key(name) => {
                    format!("duplicates '{name}' (keys are case-insensitive): delete one of them")
                }
                Some(name) => {
                    known.insert(name, value);
                    continue;
                }
                None if parent.is_empty() && folded.eq_ignore_ascii_case(IGNORED) => continue,
                None if self.problems.len() >= SUGGESTIONS => "is unknown".to_owned(),
                None => unknown_key::message(parent, &key, names),
            };
            // An entry without a token may have been written as {"TOKEN": "PREFIX"}.
            let lacks_token = names.contains(&"token") && !known.contains_key("token");
            let may_be_secret = (lacks_token || is_in_kv_keys(parent)) && key.len() >= TOKEN_SHORT;
            let key = if may_be_secret { OMITTED.to_owned() } else { key };
            self.problems.push(Problem {
                line: Some(value.0),
                key: full(&key),
                reason,
                ..Problem::default()
            });
            unknown.push(key);
        }
        if !unknown.is_empty() {
            self.bullets.push(format!("'{parent}' has invalid keys: {}", unknown.join(", ")));
        }
        known
    }

    fn put(&mut self, (line, name): (usize, &str), slot: Slot<'_>, value: Json) {
        if value == Json::Null {
            return;
        }
        self.decoded.lines.insert(name.to_owned(), line);
        match (slot, value) {
            (Slot::Text(place), Json::Text(text)) => *place = Some(self.readable((line, name), text).into()),
            (Slot::Text(place), value @ (Json::Bool(_) | Json::List(_))) if takes_several(name, &value) => {
                *place = Some(joined(&value).into());
            }
            (Slot::Secret(place), Json::Text(text)) => {
                *place = Some(self.readable((line, name), text).into_bytes().into());
            }
            (Slot::Path(place), Json::Text(text)) => *place = Some(self.readable((line, name), text).into()),
            (Slot::Flag(place) | Slot::Switch(place), Json::Bool(value)) => *place = Some(value),
            (Slot::Number(place) | Slot::Positive(place), Json::Number(number)) => {
                // A thousands separator would silently make port 8 of 8.080.
                if number.fract() != 0.0 && name.starts_with("services[") && name.ends_with("].port") {
                    let reason = "is not a whole number".to_owned();
                    let remedy = "write a port without separators, such as 8080".to_owned();
                    self.decoded.mistakes.push(Problem {
                        line: Some(line),
                        key: name.to_owned(),
                        reason,
                        remedy,
                    });
                }
                *place = Some(number as i64);
            }
            // Empty text means not given.
            (Slot::Duration(_), Json::Text(text)) if text.is_empty() => {}
            (Slot::Duration(place), Json::Text(text)) => {
                *place = self.duration((line, name), text).or(*place);
            }
            (Slot::Tags(place), Json::Map(entries)) => {
                let full = |tag: &str| format!("{name}[{tag}]");
                for (tag, (line, value)) in self.last_of_each(entries, full) {
                    let value = self.text((line, &full(&tag)), value);
                    place.extend(value.map(|value| (Text::from(tag), value)));
                }
            }
            (Slot::Texts(place), Json::Text(text)) if takes_one(name, &text) => {
                place.push(self.readable((line, name), text).into());
            }
            (Slot::Texts(place), Json::List(items)) => {
                for (index, Item { line, value }) in items.into_iter().enumerate() {
                    place.extend(self.text((line, &format!("{name}[{index}]")), value));
                }
            }
            (Slot::Handlers(place), Json::List(items)) => {
                for (index, Item { line, value }) in items.into_iter().enumerate() {
                    let handler = self.handler((line, &format!("{name}[{index}]")), value);
                    // An invalid handler keeps its place, so that the others keep their numbers.
                    place.push(handler.unwrap_or(HandlerSpec::Line(Text::default())));
                }
            }
            (Slot::Files(place), Json::List(items)) => self.records(name, items, place),
            (Slot::Checks(place), Json::List(items)) => self.records(name, items, place),
            (Slot::Duties(place), Json::List(items)) => self.records(name, items, place),
            (Slot::KvTokens(place), Json::List(items)) => self.records(name, items, place),
            (Slot::Tls(place), Json::List(items)) => self.records(name, items, place),
            (Slot::Jobs(place), Json::List(items)) => self.records(name, items, place),
            (Slot::SiteChecks(place), Json::List(items)) => self.records(name, items, place),
            (Slot::EncryptedPrefixes(place), Json::List(items)) => self.records(name, items, place),
            (Slot::KvKeys(place), Json::List(items)) => self.records(name, items, place),
            (Slot::Services(place), Json::List(items)) => self.records(name, items, place),
            (Slot::ServiceChecks(place), Json::List(items)) => self.records(name, items, place),
            (slot, other) => self.reject_type((line, name), &slot, &other),
        }
    }

    fn duration(&mut self, (line, name): (usize, &str), text: Vec<u8>) -> Option<i64> {
        let text = self.readable((line, name), text);
        let reason = match parse_duration(&text) {
            Ok(nanos) => return Some(nanos),
            Err(reason) => reason,
        };
        self.bad_durations.push((name.to_owned(), reason.clone()));
        let remedy = duration_remedy(&text);
        self.problems.push(Problem { line: Some(line), key: name.to_owned(), reason, remedy });
        None
    }

    /// Decodes a list of objects that have keys of their own.
    fn records<R: Record>(&mut self, list: &str, items: Vec<Item>, place: &mut Vec<R>) {
        let names: Vec<&'static str> = R::KEYS.iter().map(|setting| setting.key).collect();
        for (index, Item { line, value }) in items.into_iter().enumerate() {
            let name = format!("{list}[{index}]");
            self.decoded.lines.insert(name.clone(), line);
            let mut record = R::default();
            match value {
                Json::Map(entries) => {
                    let mut known = self.match_keys(&name, entries, &names);
                    for (&Setting { key, .. }, slot) in record.places() {
                        if let Some((line, value)) = known.remove(key) {
                            self.put((line, &format!("{name}.{key}")), slot, value);
                        }
                    }
                }
                other => {
                    self.refuse(
                        line,
                        &name,
                        expected_map(&other),
                        &type_hints::of_object(&name, &quotable(&name, &other)),
                    );
                }
            }
            place.push(record);
        }
    }

    /// Reports a value whose type does not fit the setting.
    fn reject_type(&mut self, (line, name): (usize, &str), slot: &Slot<'_>, value: &Json) {
        let quoted = quotable(name, value);
        let own = type_hints::of(name, slot, &quoted);
        let typed = |wanted| expected(wanted, value, &shown(&quoted));
        let (reason, general) = match slot {
            Slot::Tags(_) => (expected_map(value), MAP),
            Slot::Texts(_)
            | Slot::Handlers(_)
            | Slot::Files(_)
            | Slot::Checks(_)
            | Slot::Duties(_)
            | Slot::Tls(_)
            | Slot::Jobs(_)
            | Slot::SiteChecks(_)
            | Slot::EncryptedPrefixes(_)
            | Slot::KvKeys(_)
            | Slot::KvTokens(_)
            | Slot::Services(_)
            | Slot::ServiceChecks(_) => {
                let reason = format!("source data must be an array or slice, got {}", kind(value));
                self.bullets.push(format!("'{name}': {reason}"));
                let general = if matches!(slot, Slot::Texts(_)) { TEXTS } else { LIST };
                let (key, remedy) = (name.to_owned(), own.unwrap_or_else(|| general.to_owned()));
                return self.problems.push(Problem { line: Some(line), key, reason, remedy });
            }
            // A value that was meant as a key or a token is not shown.
            Slot::Secret(_) => {
                (expected("string", value, "hidden"), "write a single string in double quotes")
            }
            Slot::Duration(_) => (typed("string"), DURATION),
            Slot::Text(_) if matches!(value, Json::Map(_)) && lint::general(name) == "services.check" => {
                ("is an object, as in Consul, but must be a string".to_owned(), TEXT)
            }
            Slot::Text(_) | Slot::Path(_) => (typed("string"), TEXT),
            Slot::Flag(_) | Slot::Switch(_) => (typed("bool"), "write true or false without quotes"),
            Slot::Number(_) | Slot::Positive(_) => (typed("int"), NUMBER),
        };
        self.refuse(line, name, reason, own.as_deref().unwrap_or(general));
    }

    /// Converts text to UTF-8, and reports bytes that are not valid.
    fn readable(&mut self, (line, name): (usize, &str), text: Vec<u8>) -> String {
        json::readable(text).unwrap_or_else(|repaired| {
            self.decoded.mistakes.push(not_utf8(line, name));
            repaired
        })
    }

    /// Decodes one text of several; `null` is an empty text.
    fn text(&mut self, (line, name): (usize, &str), value: Json) -> Option<Text> {
        self.decoded.lines.insert(name.to_owned(), line);
        match value {
            Json::Null => Some(Text::default()),
            Json::Text(text) => Some(Text::from(self.readable((line, name), text))),
            other => {
                let quoted = quotable(name, &other);
                let own = type_hints::of_text(name, &quoted);
                self.refuse(
                    line,
                    name,
                    expected("string", &other, &shown(&quoted)),
                    own.as_deref().unwrap_or(TEXT),
                );
                None
            }
        }
    }

    /// Decodes a handler: a text as on the command line, or an object.
    fn handler(&mut self, (line, name): (usize, &str), value: Json) -> Option<HandlerSpec> {
        let Json::Map(entries) = value else { return self.text((line, name), value).map(HandlerSpec::Line) };
        self.decoded.lines.insert(name.to_owned(), line);
        let faults = self.problems.len();
        let mut known = self.match_keys(name, entries, &HANDLER_OPTIONS);
        known.retain(|_, (_, value)| *value != Json::Null);
        // An unknown key that was already reported is probably a misspelled `command`.
        if !known.contains_key("command") && self.problems.len() == faults {
            self.refuse(line, name, "has no 'command'".to_owned(), "");
        }
        let mut text = |decoder: &mut Decoder, option: &'static str| {
            let (line, value) = known.remove(option)?;
            decoder.text((line, &format!("{name}.{option}")), value)
        };
        let (filter, command) = (text(self, "filter"), text(self, "command"));
        let timeout = text(self, "timeout");
        let mut number = |decoder: &mut Decoder, option: &'static str| match known.remove(option)? {
            (_, Json::Number(number)) => Some(number as i64),
            (line, other) => {
                let why = expected("int", &other, &shown(&other));
                decoder.refuse(line, &format!("{name}.{option}"), why, NUMBER);
                None
            }
        };
        let (queue, concurrency) = (number(self, "queue"), number(self, "concurrency"));
        let (filter, command) = (filter.unwrap_or_default(), command.unwrap_or_default());
        let again = match known.remove("again") {
            None => false,
            Some((_, Json::Bool(again))) => again,
            Some((line, other)) => {
                let why = expected("bool", &other, &shown(&other));
                self.refuse(line, &format!("{name}.again"), why, "write true or false without quotes");
                false
            }
        };
        Some(HandlerSpec::Fields { filter, command, timeout, queue, concurrency, again })
    }

    fn refuse(&mut self, line: usize, name: &str, reason: String, remedy: &str) {
        self.bullets.push(format!("'{name}' {reason}"));
        let remedy = remedy.to_owned();
        self.problems.push(Problem { line: Some(line), key: name.to_owned(), reason, remedy });
    }

    fn finish(mut self) -> Result<Decoded, DecodeError> {
        self.problems.sort_by_key(|problem| problem.line);
        let warnings = lint_source(&self.decoded.file).into_iter();
        let placed = |warning: Problem| Problem { line: self.decoded.line(&warning.key), ..warning };
        self.decoded.warnings = warnings.map(placed).collect();
        let text = if !self.bullets.is_empty() {
            self.bullets.sort();
            format!("{} error(s) decoding:\n\n* {}", self.bullets.len(), self.bullets.join("\n* "))
        } else if let Some((_, text)) =
            self.bad_durations.into_iter().min_by_key(|(key, _)| reading_order(key))
        {
            text
        } else {
            return Ok(self.decoded);
        };
        Err(DecodeError { text, problems: self.problems, understood: Box::new(self.decoded) })
    }
}

/// Position of a duration in the order in which Serf reads them. Serf reports only the first mistake.
fn reading_order(key: &str) -> usize {
    let order = [
        "reconnect_interval",
        "reconnect_timeout",
        "tombstone_timeout",
        "retry_interval",
        "broadcast_timeout",
    ];
    order.iter().position(|known| *known == key).unwrap_or(order.len())
}

/// Message about a text that is not UTF-8.
pub(super) fn not_utf8(line: usize, name: &str) -> Problem {
    let (reason, remedy) = ("is not UTF-8".to_owned(), "save the file as UTF-8".to_owned());
    Problem { line: Some(line), key: name.to_owned(), reason, remedy }
}

/// A rejected value without its secrets. Errors and remedies quote only this form.
fn quotable(name: &str, value: &Json) -> Json {
    redacted(&lint::general(name), value)
}

fn expected_map(value: &Json) -> String {
    format!("expected a map, got '{}'", kind(value))
}

fn expected(wanted: &str, value: &Json, shown: &str) -> String {
    let found = match value {
        Json::List(_) => "[]interface {}",
        Json::Map(_) => "map[string]interface {}",
        other => kind(other),
    };
    format!("expected type '{wanted}', got unconvertible type '{found}', value: '{shown}'")
}

/// Type of a value, as Serf names it.
fn kind(value: &Json) -> &'static str {
    match value {
        Json::Null => "nil",
        Json::Bool(_) => "bool",
        Json::Number(_) => "float64",
        Json::Text(_) => "string",
        Json::List(_) => "slice",
        Json::Map(_) => "map",
    }
}

/// Formats a value as Go does (`%v`).
fn shown(value: &Json) -> String {
    match value {
        Json::Null => "<nil>".to_owned(),
        Json::Bool(value) => value.to_string(),
        Json::Number(number) => shown_number(*number),
        Json::Text(text) => json::readable(text.clone()).unwrap_or_else(|repaired| repaired),
        Json::List(items) => {
            format!("[{}]", items.iter().map(|item| shown(&item.value)).collect::<Vec<_>>().join(" "))
        }
        Json::Map(entries) => {
            let last: BTreeMap<&[u8], &Json> =
                entries.iter().map(|entry| (&*entry.key, &entry.value)).collect();
            let pairs: Vec<String> = last
                .into_iter()
                .map(|(key, value)| format!("{}:{}", String::from_utf8_lossy(key), shown(value)))
                .collect();
            format!("map[{}]", pairs.join(" "))
        }
    }
}

/// Formats a number in its shortest form. Large and small numbers get an exponent of at least two digits.
fn shown_number(number: f64) -> String {
    let scientific = format!("{number:e}");
    let (digits, exponent) = scientific.split_once('e').expect("an exponent was asked for");
    let exponent: i32 = exponent.parse().expect("the exponent is a small number");
    if (-4..6).contains(&exponent) {
        return number.to_string();
    }
    let sign = if exponent < 0 { '-' } else { '+' };
    format!("{digits}e{sign}{:02}", exponent.abs())
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein_model::text::suggest::nearest;

    fn refused(text: &str) -> String {
        decode(text.as_bytes()).expect_err(text).text
    }

    #[test]
    fn one_text_is_a_list_except_for_serfs_keys() {
        let lists = r#"{"consul_addr": <"127.0.0.1:8500">, "http_addr": <"unix:/x">, "http_hosts": <"a">, "lease_voters": <"a">,
            "exec": {"allow": <"df -h">}, "duties": [{"addresses": <"10.0.0.9/24 dev eth0">, "routes": <"default dev eth0">}]}"#;
        let file = |open, close| {
            decode(lists.replace('<', open).replace('>', close).as_bytes()).expect("it is valid").file
        };
        assert_eq!(file("", ""), file("[", "]"));
        for text in [
            r#"{"retry_join": "a"}"#,
            r#"{"start_join": "a"}"#,
            r#"{"lease_voters": "a b"}"#,
            r#"{"http_addr": ""}"#,
        ] {
            assert!(refused(text).contains("must be an array"), "{text}");
        }
    }

    /// Returns the lines below Serf's message.
    fn advice(text: &str) -> Vec<String> {
        let told = decode(text.as_bytes()).expect_err(text).in_file("f");
        let (_, advice) = told.rsplit_once("\n\n").expect("there is always something below");
        advice.lines().map(str::to_owned).collect()
    }

    fn file(text: &str) -> File {
        decode(text.as_bytes()).unwrap_or_else(|why| panic!("{text}: {why:?}")).file
    }

    /// Each text is in Serf's wording.
    #[test]
    fn what_cannot_be_used_is_refused_in_known_words() {
        let string = "expected type 'string', got unconvertible type";
        let cases = [
            ("[1]", "'' expected a map, got 'slice'".to_owned()),
            ("\"x\"", "'' expected a map, got 'string'".to_owned()),
            ("true", "'' expected a map, got 'bool'".to_owned()),
            ("1.5", "'' expected a map, got 'float64'".to_owned()),
            (
                r#"{"bogus":1,"Alpha":2}"#,
                "1 error(s) decoding:\n\n* '' has invalid keys: Alpha, bogus".to_owned(),
            ),
            (
                r#"{"tags":{"b":1,"a":[],"c":{"x":1}}}"#,
                format!(
                    "3 error(s) decoding:\n\n* 'tags[a]' {string} '[]interface {{}}', value: '[]'\n\
                     * 'tags[b]' {string} 'float64', value: '1'\n\
                     * 'tags[c]' {string} 'map[string]interface {{}}', value: 'map[x:1]'"
                ),
            ),
            (
                r#"{"bogus":1,"node_name":5,"protocol":"x","replay_on_join":1,"start_join":"x"}"#,
                format!(
                    "5 error(s) decoding:\n\n* '' has invalid keys: bogus\n\
                     * 'node_name' {string} 'float64', value: '5'\n\
                     * 'protocol' expected type 'int', got unconvertible type 'string', value: 'x'\n\
                     * 'replay_on_join' expected type 'bool', got unconvertible type 'float64', value: '1'\n\
                     * 'start_join': source data must be an array or slice, got string"
                ),
            ),
            (
                r#"{"event_handlers":["a",1,true]}"#,
                format!(
                    "2 error(s) decoding:\n\n* 'event_handlers[1]' {string} 'float64', value: '1'\n\
                     * 'event_handlers[2]' {string} 'bool', value: 'true'"
                ),
            ),
            (r#"{"tags":["a"]}"#, "1 error(s) decoding:\n\n* 'tags' expected a map, got 'slice'".to_owned()),
            (
                r#"{"mdns":{"disable_ipv4":"x","bogus":1}}"#,
                "2 error(s) decoding:\n\n* 'mdns' has invalid keys: bogus\n\
                 * 'mdns.disable_ipv4' expected type 'bool', got unconvertible type 'string', value: 'x'"
                    .to_owned(),
            ),
            (r#"{"mdns":1}"#, "1 error(s) decoding:\n\n* 'mdns' expected a map, got 'float64'".to_owned()),
            (
                r#"{"broadcast_timeout":"x","retry_interval":"5"}"#,
                "time: missing unit in duration \"5\"".to_owned(),
            ),
            (
                r#"{"reconnect_interval":"abc","bogus":1}"#,
                "1 error(s) decoding:\n\n* '' has invalid keys: bogus".to_owned(),
            ),
            (
                r#"{"retry_interval":5}"#,
                format!("1 error(s) decoding:\n\n* 'retry_interval' {string} 'float64', value: '5'"),
            ),
            ("{bad", "invalid character 'b' looking for beginning of object key string".to_owned()),
        ];
        for (text, expected) in cases {
            assert_eq!(refused(text), expected, "{text}");
        }
    }

    #[test]
    fn values_are_shown_as_in_go() {
        for (value, expected) in [
            ("100000", "100000"),
            ("1234567", "1.234567e+06"),
            ("1e20", "1e+20"),
            ("0.0001", "0.0001"),
            ("-0.00001", "-1e-05"),
            ("12.5e3", "12500"),
            (r#"[1,"a",null]"#, "[1 a <nil>]"),
            (r#"{"b":1,"a":[1.5,true]}"#, "map[a:[1.5 true] b:1]"),
        ] {
            let text = refused(&format!("{{\"node_name\": {value}}}"));
            assert!(text.ends_with(&format!(" value: '{expected}'")), "{text}");
        }
        let text = refused(r#"{"encrypt_key": ["sekret"], "rpc_auth": {"sekret": 1}}"#);
        assert!(!text.contains("sekret") && text.contains("'encrypt_key'"), "{text}");
    }

    #[test]
    fn what_the_reference_accepts_is_accepted() {
        let same = File { node_name: Some(Text::from("b")), ..File::default() };
        for text in [
            r#"{"NODE_NAME":"b"}"#,
            r#"{"node_name":"a","node_name":"b"}"#,
            r#"{"node_name":"b","protocol":null,"tags":null,"start_join":null,"retry_interval":""}"#,
            r#"{"node_name":"b","MsgpackUseNewTimeFormat":true,"mdns":null}"#,
            r#"{"node_name":"b","start_join":[],"tags":{},"mdns":{}} {"bogus":1}"#,
        ] {
            assert_eq!(file(text), same, "{text}");
        }
        for text in ["{}", "null", " {} trailing"] {
            assert_eq!(file(text), File::default(), "{text}");
        }
        let cut = file(r#"{"protocol":5.7,"query_size_limit":-1.9,"retry_max_attempts":1e300}"#);
        assert_eq!((cut.protocol, cut.query_size_limit), (Some(5), Some(-1)));
        assert_eq!(cut.retry_max_attempts, Some(i64::MAX));
        let tags = file(r#"{"tags":{"a":null,"A":"2","\ud800":"x","a":"3"}}"#).tags;
        let expected = [("A", "2"), ("a", "3"), ("\u{fffd}", "x")];
        assert_eq!(tags, expected.map(|(name, value)| (Text::from(name), Text::from(value))));
        assert_eq!(file(r#"{"event_handlers":[null]}"#).event_handlers, [HandlerSpec::Line(Text::default())]);
        let seconds = file(r#"{"tombstone_timeout":"-5s","reclaim_time":"1m"}"#);
        assert_eq!(seconds.tombstone_timeout_ns, Some(-5_000_000_000));
        assert_eq!(seconds.reclaim_time_ns, Some(60_000_000_000));
        let mdns = file(r#"{"mdns":{"Interface":"lo","disable_ipv6":true}}"#);
        assert_eq!((mdns.mdns_interface, mdns.mdns_disable_ipv6), (Some(Text::from("lo")), Some(true)));
    }

    #[test]
    fn a_handler_may_be_an_object() {
        let handlers = file(
            r#"{"event_handlers":["user=x",{"Filter":"user:a","command":"x --y=z","timeout":"5s","queue":6.5},{"command":""}]}"#,
        )
        .event_handlers;
        let fields = |filter: &str, command: &str, timeout: Option<&str>, queue| HandlerSpec::Fields {
            filter: Text::from(filter),
            command: Text::from(command),
            timeout: timeout.map(Text::from),
            queue,
            concurrency: None,
            again: false,
        };
        let expected = [
            HandlerSpec::Line(Text::from("user=x")),
            fields("user:a", "x --y=z", Some("5s"), Some(6)),
            fields("", "", None, None),
        ];
        assert_eq!(handlers, expected);
        assert_eq!(
            refused(r#"{"event_handlers":[{"comand":"x","queue":"6","timeout":5}]}"#),
            "3 error(s) decoding:\n\n* 'event_handlers[0]' has invalid keys: comand\n\
             * 'event_handlers[0].queue' expected type 'int', got unconvertible type 'string', value: '6'\n\
             * 'event_handlers[0].timeout' expected type 'string', got unconvertible type 'float64', value: '5'"
        );
        assert_eq!(
            refused(r#"{"event_handlers":[{"filter":"user"}, {"command":null}]}"#),
            "2 error(s) decoding:\n\n* 'event_handlers[0]' has no 'command'\n* 'event_handlers[1]' has no 'command'"
        );
    }

    #[test]
    fn of_two_spellings_the_exact_one_is_meant() {
        assert_eq!(
            advice(r#"{"NODE_NAME":5,"node_name":"b"}"#),
            ["f:1: 'NODE_NAME': duplicates 'node_name' (keys are case-insensitive): delete one of them"]
        );
        let error = decode(br#"{"NODE_NAME":"a","Node_Name":"b"}"#).expect_err("one is too many");
        assert_eq!(error.understood.file.node_name, Some(Text::from("a")));
    }

    #[test]
    fn near_keys_are_named_with_their_lines() {
        assert_eq!(
            advice("{\n \"ReconnectInterval\": 5,\n \"tag\": 1, \"leave_on_interrupt\": true}"),
            [
                "f:2: 'ReconnectInterval': is unknown; did you mean 'reconnect_interval'?",
                "f:3: 'leave_on_interrupt': is unknown",
                "f:3: 'tag': is unknown; did you mean 'tags'?",
            ]
        );
        let hint = |key: &str| advice(&format!("{{\"{key}\": 1}}")).concat();
        assert!(hint("encrypt").ends_with("'encrypt': is unknown; did you mean 'encrypt_key'?"));
        assert!(hint("Disable-Compression").ends_with("did you mean 'enable_compression', its opposite?"));
        let near = |key: &str| nearest(key, &["bind", "tags", "role", "enable_syslog"]);
        assert_eq!(near("EnableSyslog"), Some("enable_syslog"));
        assert_eq!(near("a"), None);
        assert_eq!(near("bnid"), Some("bind"));
        assert_eq!(near(&"x".repeat(1_000_000)), None);
    }

    #[test]
    fn problems_know_their_lines() {
        let text = "{\n\"bogus\": 1,\n\"tags\": {\n\"a\": 1},\n\"retry_interval\": \"x\",\n\"start_join\": [\"a\",\n2]\n}";
        let problems = decode(text.as_bytes()).expect_err("it is wrong").problems;
        let found: Vec<(Option<usize>, &str)> =
            problems.iter().map(|problem| (problem.line, problem.key.as_str())).collect();
        let expected = [(2, "bogus"), (4, "tags[a]"), (5, "retry_interval"), (7, "start_join[1]")];
        assert_eq!(found, expected.map(|(line, key)| (Some(line), key)));
        let decoded = decode(b"{\n\n\"TAGS\": {\n\"a\": \"b\"}, \"role\": null}\n\n x").expect("it is right");
        let lines = ["tags", "tags[a]", "tags[b]", "role"].map(|name| decoded.line(name));
        assert_eq!(lines, [Some(3), Some(4), Some(3), None]);
        assert_eq!(decoded.mistakes[0].in_file("f"), "f:6: what follows the first JSON value is ignored");
        assert_eq!(decode(b"{\n]").expect_err("it is wrong").problems[0].line, Some(2));
    }

    #[test]
    fn comments_keep_the_lines_of_keys_and_errors() {
        let text = "# Ansible managed\n{ /* a\nb */ \"bind\": \"x\", // c\n\"start_join\": [ # d\n\"a\",\n],\n} // e";
        let decoded = decode(text.as_bytes()).expect("comments are allowed");
        assert_eq!(decoded.file, file(r#"{"bind": "x", "start_join": ["a"]}"#));
        assert_eq!(["bind", "start_join[0]"].map(|key| decoded.line(key)), [Some(3), Some(5)]);
        assert_eq!(decoded.mistakes, []);
        assert_eq!(advice(&text.replace("bind", "bnd")), ["f:3: 'bnd': is unknown; did you mean 'bind'?"]);
        assert_eq!(decode(b"// {\"bind\": \"x\"}\n"), Ok(Decoded::default()));
    }

    #[test]
    fn a_problem_is_one_line() {
        let problems = decode(b"{\"a\\u001b[1m\\n\": 1}").expect_err("it is wrong").problems;
        assert_eq!(problems[0].in_file("x\ny"), "x\\ny:1: 'a\\x1b[1m\\n': is unknown");
        let problem = Problem { reason: "r".to_owned(), remedy: "do\n".to_owned(), ..Problem::default() };
        assert_eq!(problem.in_file("c.json"), "c.json: r: do\\n");
    }

    #[test]
    fn what_is_right_beside_a_mistake_is_understood() {
        let text =
            "{\"bogus\": 1, \"tags\": {\"a\": 1, \"b\": \"c\"},\n\"log_format\": \"json\",\n\"bind\": 5} x";
        let understood = decode(text.as_bytes()).expect_err("it is wrong").understood;
        let expected =
            File { tags: vec![("b".into(), "c".into())], log_format: Some("json".into()), ..File::default() };
        assert_eq!(
            (understood.file.clone(), understood.mistakes[0].line, understood.line("log_format")),
            (expected, Some(3), Some(2))
        );
        assert_eq!(*decode(b"{\"bind\": \"x\"").expect_err("it is cut").understood, Decoded::default());
    }

    #[test]
    fn what_stands_twice_is_known() {
        let text = "{\"bind\": \"a\",\n\"bind\": \"b\",\n\"bind\": \"c\", \"mdns\": {\"interface\": \"x\",\n\"interface\": \"y\"},\n\
                    \"tags\": {\"x\": \"1\",\n\"x\": \"2\"}}";
        let decoded = decode(text.as_bytes()).expect("the last one counts");
        let problem = |line, key: &str, again| Problem {
            line: Some(line),
            key: key.to_owned(),
            reason: format!("is repeated on line {again}, and only the last value applies"),
            remedy: String::new(),
        };
        let expected = [
            problem(1, "bind", 2),
            problem(2, "bind", 3),
            problem(3, "mdns.interface", 4),
            problem(5, "tags[x]", 6),
        ];
        assert_eq!(decoded.mistakes, expected);
        assert_eq!((decoded.file.bind, decoded.file.tags.len()), (Some("c".into()), 1));
    }

    #[test]
    fn each_mistake_has_its_remedy() {
        let text = "{\"node_name\": 5, \"protocol\": \"5\",\n\"replay_on_join\": \"true\", \"start_join\": \"a\",\n\
                    \"tags\": [], \"retry_interval\": 5}";
        assert_eq!(
            advice(text),
            [
                "f:1: 'node_name': put it in double quotes",
                "f:1: 'protocol': write a number without quotes",
                "f:2: 'start_join': write [\"a\"]",
                "f:2: 'replay_on_join': write true or false without quotes",
                "f:3: 'tags': write {\"NAME\": \"VALUE\"}",
                "f:3: 'retry_interval': write \"5s\" if these are seconds",
            ]
        );
        assert_eq!(
            advice("{\n\"retry_interval\": \"1d\"}"),
            ["f:2: 'retry_interval': write days as hours: 24h"]
        );
        assert_eq!(advice("{\n'a': 1}"), ["f:2: write \" instead of '"]);
        assert_eq!(advice("[]"), ["f: write { and } around the settings"]);
    }

    #[test]
    fn other_encodings_are_read_or_told() {
        let text = "{\"tags\": {\"site\": \"Zürich\"}}";
        let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [format!("\u{feff}{text}").into_bytes(), [&b"\xff\xfe"[..], &utf16].concat()] {
            assert_eq!(decode(&bytes), decode(text.as_bytes()));
        }
        let decoded = decode(b"{\"node_name\": \"\x93\x8c\x8b\x9e\",\n\"tags\": {\"\xe9\": \"a\"}}")
            .expect("Serf takes it");
        assert_eq!(decoded.file.node_name, Some("\u{fffd}".repeat(4).into()));
        let told: Vec<String> = decoded.mistakes.iter().map(|mistake| mistake.in_file("f")).collect();
        let remedy = "is not UTF-8: save the file as UTF-8";
        assert_eq!(told, [format!("f:1: 'node_name': {remedy}"), format!("f:2: 'tags[\u{fffd}]': {remedy}")]);
    }

    #[test]
    fn what_is_odd_is_told_with_its_line() {
        let decoded = decode(b"{\"tags\": {\n\"role \": \"web\"}}").expect("it is allowed");
        assert_eq!(decoded.warnings[0].line, Some(2));
    }
}
