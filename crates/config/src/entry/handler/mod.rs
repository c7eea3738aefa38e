//! Event filters of handlers and streams, and the configuration of handlers (agent.md 12.1, rpc.md 5.1).
//!
//! Decides the syntax of filters and of the options of handlers, and whether an event matches; does not decide when a
//! handler runs. An event matches a filter once, even if several words of the filter match it.
//!
//! Options are written in braces before the filter: `{timeout=5s,queue=64,concurrency=4}user:deploy=x.sh`. Serf takes
//! everything before the first `=` for a filter and refuses a filter that begins with a brace. So every handler that
//! works in Serf means the same here. Invariant: every number of a [`Handler`] is within its bounds.

mod suggest;

use serde::{Deserialize, Serialize};
use std::fmt;
use villein_core::character;
use villein_core::gotext::{duration_remedy, parse_duration};
use villein_core::member::{Event, MemberEventKind};
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::alerts;
use villein_model::contact::Contact;
use villein_model::service::changes::EVENT;

/// Largest queue that a handler may ask for: some hours of one event per second, and some MiB if the events are small.
const HANDLER_QUEUE_MAX: usize = 1 << 14;

/// Most scripts of one handler that may run at once. Several such handlers still fit into the number of processes that
/// the host runs at once.
const HANDLER_CONCURRENCY_MAX: usize = 64;

/// Set of events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventFilter {
    words: Vec<Word>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Word {
    Any,
    Members(MemberEventKind),
    /// Name of a user event; empty for every name.
    User(Vec<u8>),
    /// Name of a query; empty for every name.
    Query(Vec<u8>),
    /// Only handlers can name it.
    Contact(Contact),
    /// The same.
    Services,
    /// The same.
    Problems,
}

pub const MEMBER_KINDS: [MemberEventKind; 5] = [
    MemberEventKind::Join,
    MemberEventKind::Leave,
    MemberEventKind::Failed,
    MemberEventKind::Update,
    MemberEventKind::Reap,
];

impl EventFilter {
    /// Parses a comma-separated list without white space; an empty one means all events. `None` if a word is unknown.
    pub fn parse(text: &[u8]) -> Option<EventFilter> {
        if text.is_empty() {
            return Some(EventFilter { words: vec![Word::Any] });
        }
        let words = text.split(|&byte| byte == b',').map(Word::parse).collect::<Option<Vec<Word>>>()?;
        Some(EventFilter { words })
    }

    /// Like [`parse`](EventFilter::parse), but allows white space around the words. `Err` has the unknown word.
    fn of_handler(text: &[u8]) -> Result<EventFilter, String> {
        if trimmed(text).is_empty() {
            return Ok(EventFilter { words: vec![Word::Any] });
        }
        let words = text.split(|&byte| byte == b',').map(trimmed);
        let contact = |word: &[u8]| match word {
            // The usual term for the event `cut-off`, whose released name handlers still receive.
            b"partitioned" => Some(Contact::Partitioned),
            _ => Contact::ALL.into_iter().find(|known| known.name().as_bytes() == word),
        };
        let known = |word: &[u8]| {
            Word::parse(word)
                .or_else(|| contact(word).map(Word::Contact))
                .or_else(|| (word == EVENT.as_bytes()).then_some(Word::Services))
                .or_else(|| (word == alerts::EVENT.as_bytes()).then_some(Word::Problems))
        };
        let words = words.map(|word| known(word).ok_or_else(|| shown(word)));
        Ok(EventFilter { words: words.collect::<Result<Vec<Word>, String>>()? })
    }

    /// Whether the filter matches an event. Acks and answers to this node's own queries never match.
    pub fn matches(&self, event: &Event) -> bool {
        self.words.iter().any(|word| word.matches(event))
    }

    /// Whether the filter names this event about the agent itself. `*` means only events that Serf's agent has too.
    pub fn names(&self, contact: Contact) -> bool {
        self.words.contains(&Word::Contact(contact))
    }

    /// Whether the filter names the changes of services.
    pub fn names_services(&self) -> bool {
        self.words.contains(&Word::Services)
    }

    /// Whether the filter names the problems of `status`.
    pub(crate) fn names_problems(&self) -> bool {
        self.words.contains(&Word::Problems)
    }

    /// The words of the list, as they are written in a filter.
    pub fn words(&self) -> impl Iterator<Item = Vec<u8>> + '_ {
        self.words.iter().map(Word::text)
    }

    /// Warnings about names that are allowed, because events may have any name, but look like mistakes: a sentence for
    /// each.
    pub fn doubts(&self) -> Vec<String> {
        self.words.iter().filter_map(Word::doubt).collect()
    }
}

impl Word {
    fn parse(text: &[u8]) -> Option<Word> {
        if let Some(name) = text.strip_prefix(b"user:") {
            return Some(Word::User(name.to_vec()));
        }
        if let Some(name) = text.strip_prefix(b"query:") {
            return Some(Word::Query(name.to_vec()));
        }
        match text {
            b"*" => Some(Word::Any),
            b"user" => Some(Word::User(Vec::new())),
            b"query" => Some(Word::Query(Vec::new())),
            _ => MEMBER_KINDS.into_iter().find(|kind| kind.name().as_bytes() == text).map(Word::Members),
        }
    }

    fn matches(&self, event: &Event) -> bool {
        let named = |wanted: &[u8], name: &[u8]| wanted.is_empty() || wanted == name;
        match (self, event) {
            (Word::Any, Event::Members { .. } | Event::User { .. } | Event::Query { .. }) => true,
            (Word::Members(wanted), Event::Members { kind, .. }) => wanted == kind,
            (Word::User(wanted), Event::User { name, .. }) => named(wanted, name),
            (Word::Query(wanted), Event::Query { name, .. }) => named(wanted, name),
            _ => false,
        }
    }

    fn doubt(&self) -> Option<String> {
        let (Word::User(name) | Word::Query(name)) = self else { return None };
        let text = String::from_utf8(self.text()).ok()?;
        let matches = format!("'{text}' matches only events with exactly this name");
        match suggest::filter(&text) {
            Some(meant) if meant != text => Some(format!("{matches}; did you mean '{meant}'?")),
            _ if name.contains(&b'*') => {
                Some(format!("{matches}: event names do not support the wildcard '*'"))
            }
            _ => None,
        }
    }

    fn text(&self) -> Vec<u8> {
        let named = |kind: &str, name: &[u8]| match name {
            b"" => kind.as_bytes().to_vec(),
            name => [kind.as_bytes(), b":", name].concat(),
        };
        match self {
            Word::Any => b"*".to_vec(),
            Word::Members(kind) => kind.name().as_bytes().to_vec(),
            Word::User(name) => named("user", name),
            Word::Query(name) => named("query", name),
            Word::Services => EVENT.into(),
            Word::Problems => alerts::EVENT.into(),
            Word::Contact(contact) => contact.name().as_bytes().to_vec(),
        }
    }
}

/// Handler as it was configured, before it is checked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HandlerSpec {
    /// `[{OPTION=VALUE,...}][FILTER=]COMMAND`, as on the command line.
    Line(Text),
    /// An object in a file: see [`FORM_IN_FILES`]. Options that were not given are `None`.
    Fields {
        /// Filter, written as before the `=` of a line; empty for all events.
        filter: Text,
        /// Command line for the shell; it may contain `=`.
        command: Text,
        /// Time limit, as a duration such as `5s`.
        timeout: Option<Text>,
        /// Number of events that may wait.
        queue: Option<i64>,
        /// Number of scripts of this handler that may run at once.
        concurrency: Option<i64>,
        /// Whether an interrupted script runs again.
        again: bool,
    },
}

/// Example of a handler with options on the command line.
pub const FORM: &str = "{timeout=5s,queue=64,concurrency=4}FILTER=COMMAND";

/// Example of a handler with options in a configuration file.
pub const FORM_IN_FILES: &str =
    r#"{"filter": "user", "command": "x.sh", "timeout": "5s", "queue": 64, "concurrency": 4}"#;

/// Command that runs for each event that matches a filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Handler {
    /// Filter for the events.
    pub filter: EventFilter,
    /// Command line for the shell.
    pub command: Vec<u8>,
    /// Time limit, after which a script and all processes that it started are ended; `None` for no limit.
    pub timeout: Option<Duration>,
    /// Number of events that may wait for this handler, from 1 to [`HANDLER_QUEUE_MAX`]; the oldest are dropped. With
    /// `None`, only their bytes are bounded.
    pub queue: Option<usize>,
    /// Number of scripts of this handler that may run at once, from 1 to [`HANDLER_CONCURRENCY_MAX`]. With 1, they take
    /// turns with the scripts of other handlers. With more, a script starts as soon as there is an event, so events are
    /// not handled in order, neither within this handler nor relative to others.
    pub concurrency: usize,
    /// Whether the script runs again for an event if the agent cannot know that it came to its end, because agent or host
    /// were restarted.
    pub again: bool,
}

/// Reason why a handler is refused; `Display` is the message at the start (agent.md 4.3).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HandlerError {
    /// A word of the filter is not the name of an event.
    Event {
        /// The word.
        word: String,
        /// The part after the first `=`.
        command: String,
        /// The filter that was probably meant, or another remedy.
        hint: Option<String>,
    },
    /// An option is invalid.
    Option {
        /// The handler, as far as it helps to find it in the configuration.
        handler: String,
        /// The mistake, with the name of the option.
        why: String,
        /// Example of the right form.
        form: &'static str,
    },
}

impl fmt::Display for HandlerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HandlerError::Event { word, command, hint } => {
                write!(f, "Invalid event script: Event '{word}' invoking '{command}'")?;
                hint.as_ref().map_or(Ok(()), |hint| write!(f, " ({hint})"))
            }
            HandlerError::Option { handler, why, form } => {
                write!(f, "Invalid event script '{handler}': {why} (options are written like {form})")
            }
        }
    }
}

impl std::error::Error for HandlerError {}

impl Handler {
    /// Checks a configured handler.
    pub fn from_spec(spec: &HandlerSpec) -> Result<Handler, HandlerError> {
        match spec {
            HandlerSpec::Line(line) => Handler::parse(line),
            HandlerSpec::Fields { filter, command, timeout, queue, concurrency, again } => {
                let timeout = timeout.as_ref().map(Text::to_string);
                let again = again.then_some(true);
                let options = Options { timeout, queue: *queue, concurrency: *concurrency, again };
                Handler::new(filter, command, &options, FORM_IN_FILES)
            }
        }
    }

    /// Parses `[{OPTION=VALUE,...}][FILTER=]COMMAND`, split at the first `=` after the options. White space around
    /// words of the filter and of the options is dropped.
    pub fn parse(text: &[u8]) -> Result<Handler, HandlerError> {
        let refused = |why| HandlerError::Option { handler: shown(text), why, form: FORM };
        let (options, rest) = match options_before(text) {
            None => (Options::default(), text),
            Some(first) => {
                let Some(end) = text.iter().position(|&byte| byte == b'}') else {
                    return Err(refused(format!("missing '}}' after the options that start with '{first}'")));
                };
                (Options::parse(&text[1..end]).map_err(refused)?, &text[end + 1..])
            }
        };
        let (filter, command) = match rest.iter().position(|&byte| byte == b'=') {
            Some(at) => (&rest[..at], &rest[at + 1..]),
            None => (&[][..], rest),
        };
        let before = &text[..text.len() - rest.len()];
        let mut handler = Handler::new(filter, command, &options, FORM);
        match &mut handler {
            Ok(_) => {}
            Err(HandlerError::Event { word, hint, .. }) => {
                // `USER=x y.sh` sets a shell variable.
                *hint = hint.take().filter(|_| !is_variable(word)).or_else(|| hint_about(word, before, rest));
            }
            Err(HandlerError::Option { handler, .. }) => *handler = shown(text),
        }
        handler
    }

    /// Whether the scripts of this handler take turns with those of other handlers.
    pub fn takes_turns(&self) -> bool {
        self.concurrency == 1
    }

    fn new(
        filter: &[u8],
        command: &[u8],
        options: &Options,
        form: &'static str,
    ) -> Result<Handler, HandlerError> {
        let refused = |why| HandlerError::Option { handler: shown(command), why, form };
        let all = shown(filter);
        Ok(Handler {
            filter: EventFilter::of_handler(filter).map_err(|word| {
                // If the unknown word is empty, only the whole filter can show what was meant.
                let meant = suggest::filter(if word.is_empty() { &all } else { &word });
                let hint = meant.map(|meant| format!("did you mean '{meant}'?"));
                HandlerError::Event { word, command: shown(command), hint }
            })?,
            command: command.to_vec(),
            timeout: options.timeout().map_err(refused)?,
            queue: bounded("queue", options.queue, HANDLER_QUEUE_MAX).map_err(refused)?,
            concurrency: bounded("concurrency", options.concurrency, HANDLER_CONCURRENCY_MAX)
                .map_err(refused)?
                .unwrap_or(1),
            again: options.again == Some(true),
        })
    }
}

/// Options of a handler before they are checked.
#[derive(Default)]
struct Options {
    timeout: Option<String>,
    queue: Option<i64>,
    concurrency: Option<i64>,
    again: Option<bool>,
}

impl Options {
    /// Parses the text between the braces.
    fn parse(text: &[u8]) -> Result<Options, String> {
        let mut options = Options::default();
        for option in shown(text).split(',') {
            let (name, value) = option.split_once('=').unwrap_or((option, ""));
            let (name, value) = (name.trim(), value.trim());
            // Text that is not a number is refused like a number that is too small.
            let number = || Some(value.parse().unwrap_or(-1));
            let is_repeated = match name {
                "timeout" => options.timeout.replace(value.to_owned()).is_some(),
                "queue" => std::mem::replace(&mut options.queue, number()).is_some(),
                "concurrency" => std::mem::replace(&mut options.concurrency, number()).is_some(),
                "again" => {
                    let value =
                        value.parse().map_err(|_| "option 'again' must be true or false".to_owned())?;
                    options.again.replace(value).is_some()
                }
                _ => return Err(format!("unknown option '{name}'")),
            };
            if is_repeated {
                return Err(format!("option '{name}' is given twice"));
            }
        }
        Ok(options)
    }

    /// The time limit. Zero means no limit.
    fn timeout(&self) -> Result<Option<Duration>, String> {
        let Some(text) = &self.timeout else { return Ok(None) };
        let nanos = parse_duration(text)
            .map_err(|why| format!("option 'timeout': {why}: {}", duration_remedy(text)))?;
        let nanos = u64::try_from(nanos).map_err(|_| "option 'timeout' must not be negative".to_owned())?;
        Ok(Some(Duration::from_nanos(nanos)).filter(|timeout| !timeout.is_zero()))
    }
}

fn bounded(name: &str, value: Option<i64>, max: usize) -> Result<Option<usize>, String> {
    let Some(value) = value else { return Ok(None) };
    let value = usize::try_from(value).ok().filter(|value| (1..=max).contains(value));
    value.map(Some).ok_or_else(|| format!("option '{name}' must be a number from 1 to {max}"))
}

/// Name of the first option, if the text begins with options: a brace, a name and `=`, without white space between
/// them. In a shell, the brace of a command group is followed by a space.
fn options_before(text: &[u8]) -> Option<String> {
    let inside = text.strip_prefix(b"{")?;
    let is_name = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-');
    let length = inside.iter().take_while(|byte| is_name(byte)).count();
    (length > 0 && inside.get(length) == Some(&b'=')).then(|| shown(&inside[..length]))
}

/// Remedy for a handler in which the text before the first `=` does not look like the name of an event.
fn hint_about(word: &str, before: &[u8], rest: &[u8]) -> Option<String> {
    if let Some(meant) = suggest::options(&shown(rest)) {
        return Some(format!("write {meant}"));
    }
    let kind = word.split(':').next().unwrap_or_default();
    if !kind.is_empty() && kind.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'-' | b'_')) {
        return None;
    }
    let mut hint = format!(
        "a command that contains '=' needs a filter: '{}*={}'",
        String::from_utf8_lossy(before),
        String::from_utf8_lossy(rest)
    );
    if word.starts_with('{') {
        hint.push_str("; options are written like ");
        hint.push_str(FORM);
    }
    Some(hint)
}

fn is_variable(word: &str) -> bool {
    !word.is_empty() && word.bytes().all(|byte| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'_'))
}

/// Removes white space around a text, including that of Unicode.
fn trimmed(text: &[u8]) -> &[u8] {
    std::str::from_utf8(text).map_or(text.trim_ascii(), |text| character::trimmed(text).as_bytes())
}

fn shown(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein_core::member::QueryKey;
    use villein_core::time::Instant;

    fn user(name: &str) -> Event {
        Event::User { ltime: 1, name: name.into(), payload: None, coalesce: false }
    }

    fn query(name: &str) -> Event {
        let key = QueryKey { ltime: 1, id: 1 };
        Event::Query { key, name: name.into(), payload: None, deadline: Instant::NEVER }
    }

    fn members(kind: MemberEventKind) -> Event {
        Event::Members { kind, members: Vec::new() }
    }

    #[test]
    fn only_a_handler_that_names_it_hears_of_lost_contact() {
        let filter = |text: &str| Handler::parse(format!("{text}=x").as_bytes()).expect("it is valid").filter;
        for (text, hears) in [("*", false), ("", false), ("cut-off", true), ("user, cut-off", true)] {
            assert_eq!(filter(text).names(Contact::Partitioned), hears, "{text}");
            assert!(!filter(text).names(Contact::Reconnected), "{text}");
        }
        assert_eq!(filter("cut-off").words().collect::<Vec<_>>(), [b"cut-off"]);
        assert_eq!(filter("partitioned"), filter("cut-off"));
        assert!(!filter("cut-off").matches(&user("cut-off")));
        assert_eq!(EventFilter::parse(b"cut-off"), None, "clients have no such stream");
    }

    #[test]
    fn filters_choose_events() {
        let matches = |filter: &str, event: &Event| {
            EventFilter::parse(filter.as_bytes()).expect("the filter is valid").matches(event)
        };
        for (filter, event, wanted) in [
            ("", user("a"), true),
            ("*", members(MemberEventKind::Reap), true),
            ("*", query("a"), true),
            ("user", user("a"), true),
            ("user", query("a"), false),
            ("user:", user("a"), true),
            ("user:a", user("a"), true),
            ("user:a", user("ab"), false),
            ("user:A", user("a"), false),
            ("query:a:b", query("a:b"), true),
            ("query", members(MemberEventKind::Join), false),
            ("member-join,member-leave", members(MemberEventKind::Leave), true),
            ("member-join,member-leave", members(MemberEventKind::Failed), false),
            ("*", Event::QueryDone { key: QueryKey { ltime: 1, id: 1 } }, false),
        ] {
            assert_eq!(matches(filter, &event), wanted, "{filter} {event:?}");
        }
    }

    #[test]
    fn unknown_words_make_no_filter() {
        for filter in ["bogus", "user,", ",", "user, query", " user", "User", "member-join:x", "member_join"]
        {
            assert_eq!(EventFilter::parse(filter.as_bytes()), None, "{filter}");
        }
    }

    #[test]
    fn a_handler_is_a_filter_and_a_command() {
        for (text, words, command) in [
            ("x.sh", &["*"][..], "x.sh"),
            ("=x.sh", &["*"], "x.sh"),
            ("user:a=x.sh --b=c", &["user:a"], "x.sh --b=c"),
            ("user:=x", &["user"], "x"),
            ("member-join,query=x", &["member-join", "query"], "x"),
            ("member-join, query =x", &["member-join", "query"], "x"),
            ("\u{3000}member-join,\u{a0}user:a\u{3000}=x", &["member-join", "user:a"], "x"),
            ("\u{3000}=x", &["*"], "x"),
            ("user=", &["user"], ""),
        ] {
            let handler = Handler::parse(text.as_bytes()).expect("the handler is valid");
            let shown: Vec<Vec<u8>> = handler.filter.words().collect();
            assert_eq!(
                shown,
                words.iter().map(|word| word.as_bytes().to_vec()).collect::<Vec<_>>(),
                "{text}"
            );
            assert_eq!(handler.command, command.as_bytes());
        }
    }

    #[test]
    fn options_stand_before_the_filter() {
        let parse = |text: &str| Handler::parse(text.as_bytes()).expect("the handler is valid");
        let plain = parse("user:a=x.sh --b=c");
        assert_eq!((plain.timeout, plain.queue, plain.concurrency), (None, None, 1));
        for text in [
            "{timeout=1m30s,queue=64,concurrency=4}user:a=x.sh --b=c",
            "{concurrency=4, queue = 64 ,timeout=90s }user:a=x.sh --b=c",
        ] {
            let timeout = Some(Duration::from_secs(90));
            assert_eq!(parse(text), Handler { timeout, queue: Some(64), concurrency: 4, ..plain.clone() });
        }
        assert_eq!(parse("{timeout=0}user:a=x.sh --b=c"), plain);
        assert_eq!(parse("{queue=1}x.sh"), Handler { queue: Some(1), ..parse("x.sh") });
        assert_eq!(parse("{queue=1}{ x; }"), Handler { queue: Some(1), ..parse("{ x; }") });
        assert_eq!(parse("user:a={timeout=5s}x").command, b"{timeout=5s}x");
    }

    #[test]
    fn a_group_of_commands_is_no_option() {
        for text in ["{ echo a; }", "{}", "{", "{timeout}", "{timeout:5s}x.sh", "{ x; } | { y; }"] {
            let handler = Handler::parse(text.as_bytes()).expect("the command is valid");
            assert_eq!(handler.command, text.as_bytes());
        }
        let refused = Handler::parse(b"{ A=b x; }").unwrap_err().to_string();
        assert!(refused.contains("needs a filter: '*={ A=b x; }'"), "{refused}");
    }

    #[test]
    fn a_refused_option_is_named_with_the_right_form() {
        for (text, why) in [
            (
                "{timeout=5}x",
                "option 'timeout': time: missing unit in duration \"5\": \
                 write a number with its unit and no space, like 5s, 1m30s or 24h",
            ),
            ("{timeout=-5s}x", "option 'timeout' must not be negative"),
            ("{timeout=5s,tiemout=5s}x", "unknown option 'tiemout'"),
            ("{timeout=5s,}x", "unknown option ''"),
            ("{FOO=bar}x", "unknown option 'FOO'"),
            ("{queue=0}x", "option 'queue' must be a number from 1 to 16384"),
            ("{timeout=5s,queue}x", "option 'queue' must be a number from 1 to 16384"),
            ("{queue=many}x", "option 'queue' must be a number from 1 to 16384"),
            ("{queue=16385}x", "option 'queue' must be a number from 1 to 16384"),
            ("{concurrency=65}x", "option 'concurrency' must be a number from 1 to 64"),
            ("{concurrency=2,concurrency=3}x", "option 'concurrency' is given twice"),
            ("{timeout=5s user=x.sh", "missing '}' after the options that start with 'timeout'"),
        ] {
            let message = Handler::parse(text.as_bytes()).unwrap_err().to_string();
            assert_eq!(
                message,
                format!("Invalid event script '{text}': {why} (options are written like {FORM})")
            );
        }
    }

    #[test]
    fn fields_of_a_file_mean_what_the_line_means() {
        let fields = |filter: &str, timeout: Option<&str>, queue: Option<i64>| HandlerSpec::Fields {
            filter: filter.into(),
            command: "x.sh --b=c".into(),
            timeout: timeout.map(Text::from),
            queue,
            concurrency: None,
            again: false,
        };
        for (spec, line) in [
            (fields("", None, None), "*=x.sh --b=c"),
            (fields("user:a, query", Some("5s"), Some(7)), "{timeout=5s,queue=7}user:a,query=x.sh --b=c"),
            (HandlerSpec::Line("user=y".into()), "user=y"),
        ] {
            assert_eq!(Handler::from_spec(&spec), Handler::parse(line.as_bytes()));
        }
        let error = |spec: &HandlerSpec| Handler::from_spec(spec).unwrap_err().to_string();
        assert_eq!(
            error(&fields("bogus", None, None)),
            "Invalid event script: Event 'bogus' invoking 'x.sh --b=c'"
        );
        assert_eq!(
            error(&fields("user", None, Some(-1))),
            format!(
                "Invalid event script 'x.sh --b=c': option 'queue' must be a number from 1 to 16384 \
                 (options are written like {FORM_IN_FILES})"
            )
        );
    }

    #[test]
    fn names_that_no_event_has_are_doubted() {
        let doubts = |filter: &str| EventFilter::parse(filter.as_bytes()).expect("it is valid").doubts();
        for filter in
            ["", "*", "user", "user:", "user:deploy,query:a:b", "user:new user", "query:東京", "user:a–b"]
        {
            assert_eq!(doubts(filter), [""; 0], "{filter}");
        }
        let only = |word: &str| format!("'{word}' matches only events with exactly this name");
        for (filter, word, rest) in [
            ("user,user:dep*", "user:dep*", ": event names do not support the wildcard '*'"),
            ("query:*", "query:*", "; did you mean 'query'?"),
            ("user:a，user:b", "user:a，user:b", "; did you mean 'user:a,user:b'?"),
            ("user:“a”", "user:“a”", "; did you mean 'user:a'?"),
        ] {
            assert_eq!(doubts(filter), [only(word) + rest], "{filter}");
        }
    }

    #[test]
    fn a_refused_handler_says_what_to_write() {
        let error = |text: &str| Handler::parse(text.as_bytes()).unwrap_err().to_string();
        assert_eq!(error("bogus=x.sh"), "Invalid event script: Event 'bogus' invoking 'x.sh'");
        assert_eq!(error("user,bogus:n=x.sh"), "Invalid event script: Event 'bogus:n' invoking 'x.sh'");
        assert_eq!(
            error("x.sh --opt=1"),
            "Invalid event script: Event 'x.sh --opt' invoking '1' \
             (a command that contains '=' needs a filter: '*=x.sh --opt=1')"
        );
        for (text, meant) in [
            ("User:deploy=/bin/true", "user:deploy"),
            ("user，query=x", "user,query"),
            ("“user:deploy=x”", "user:deploy"),
            ("member–join=x", "member-join"),
            ("user,Query:a=x", "query:a"),
            (",user=x", "user"),
        ] {
            let message = error(text);
            assert!(message.ends_with(&format!(" (did you mean '{meant}'?)")), "{message}");
        }
        for (text, instead) in [
            ("FOO=bar x.sh", "'*=FOO=bar x.sh'"),
            ("USER=root x.sh", "'*=USER=root x.sh'"),
            ("user,/x/y.sh --opt=1", "'*=user,/x/y.sh --opt=1'"),
            ("{queue=1}x.sh --opt=1", "'{queue=1}*=x.sh --opt=1'"),
        ] {
            let message = error(text);
            assert!(message.ends_with(&format!(" needs a filter: {instead})")), "{message}");
        }
        for text in ["{ timeout=5s}user=x", "{timeout:5s}user=x"] {
            let message = error(text);
            assert!(message.ends_with("(write {timeout=5s})"), "{message}");
        }
        assert!(error("{time 5s}user=x").ends_with(&format!("; options are written like {FORM})")));
    }
}
