//! Decodes the tags file and the keyring file (agent.md 13 and 14).
//!
//! An error has Serf's message first, then the location and the remedy. Invariant: no message contains any part of a key.

use super::decoder::{Problem, not_utf8, with_advice};
use super::lint::suspicious::lint_tag;
use villein_core::crypto::{Key, KeyError, Keyring, decode_base64};
use villein_core::member::Tags;
use villein_core::text::Text;
use villein_model::text::gojson;
use villein_model::text::json::{self, Fault, Json};

/// Remedy for an invalid key.
const KEY: &str = "write a base64 key; 'villein keygen' generates one";

/// Contents of a file, with warnings about it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kept<T> {
    /// The tags or keys.
    pub value: T,
    /// Errors that fail `validate`. The agent starts and logs a warning.
    pub mistakes: Vec<Problem>,
    /// Suspicious values that may be intended: the agent and `validate` only warn about them.
    pub warnings: Vec<Problem>,
}

/// Reason why a file cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptError {
    /// The step that failed, in Serf's wording.
    pub what: &'static str,
    /// Place and reason.
    pub problem: Problem,
}

impl KeptError {
    /// Message for the operator about the file at this path.
    pub fn in_file(&self, path: &str) -> String {
        let KeptError { what, problem } = self;
        with_advice(&format!("{what}{}", problem.reason), std::slice::from_ref(problem), path)
    }
}

/// Decodes a tags file.
pub fn kept_tags(bytes: &[u8]) -> Result<Kept<Tags>, KeptError> {
    let failed = |problem| KeptError { what: "Failed to decode tags file: ", problem };
    let entries = match json::only(bytes).map_err(|fault| failed(fault.into()))? {
        Json::Null => Vec::new(),
        Json::Map(entries) => entries,
        other => {
            let remedy = "write {\"NAME\": \"VALUE\"}";
            return Err(failed(unfit(&other, "map[string]string", (None, ""), remedy)));
        }
    };
    let mut kept = Kept { value: Tags::new(), mistakes: Vec::new(), warnings: Vec::new() };
    for entry in entries {
        let (name, is_whole) = text(entry.key);
        let (value, value_is_whole) = match entry.value {
            Json::Null => (String::new(), true),
            Json::Text(value) => text(value),
            other => {
                return Err(failed(unfit(
                    &other,
                    "string",
                    (Some(entry.line), &name),
                    "put it in double quotes",
                )));
            }
        };
        if !(is_whole && value_is_whole) {
            kept.mistakes.push(not_utf8(entry.line, &name));
        }
        let tag = (Text::from(&*name), Text::from(value));
        let line = Some(entry.line);
        kept.warnings.extend(lint_tag(&name, &tag).map(|warning| Problem { line, ..warning }));
        kept.value.extend([tag]);
    }
    Ok(kept)
}

/// Decodes a keyring file.
pub fn kept_keys(bytes: &[u8]) -> Result<Keyring, KeptError> {
    let failed = |problem| KeptError { what: "Failed to decode keyring file: ", problem };
    let items = match json::only(bytes).map_err(|fault| failed(fault.into()))? {
        Json::Null => Vec::new(),
        Json::List(items) => items,
        other => return Err(failed(unfit(&other, "[]string", (None, ""), "write [\"KEY\"]"))),
    };
    let mut texts = Vec::new();
    for (index, item) in items.into_iter().enumerate() {
        let place = (Some(item.line), index);
        texts.push(match item.value {
            Json::Null => (place, Vec::new()),
            Json::Text(text) => (place, text),
            other => {
                let name = format!("[{index}]");
                return Err(failed(unfit(&other, "string", (place.0, &name), "put it in double quotes")));
            }
        });
    }
    // Serf decodes all keys before it checks their lengths.
    let mut decoded = Vec::new();
    for (place, text) in texts {
        let bytes =
            decode_base64(&text).map_err(|why| of_key("Failed to decode key from keyring: ", place, why))?;
        decoded.push((place, bytes));
    }
    let restored = "Failed to restore keyring: ";
    let Some((place, first)) = decoded.first() else {
        let reason = "Keyring file contains no keys".to_owned();
        let remedy = "write [\"KEY\"]".to_owned();
        return Err(KeptError { what: "", problem: Problem { reason, remedy, ..Problem::default() } });
    };
    if first.is_empty() {
        let reason = "Empty primary key not allowed".to_owned();
        let key = format!("[{}]", place.1);
        return Err(KeptError {
            what: restored,
            problem: Problem { line: place.0, key, reason, remedy: KEY.to_owned() },
        });
    }
    let key = |(place, bytes): &(Place, Vec<u8>)| {
        Key::from_bytes(bytes).map_err(|why| of_key(restored, *place, why))
    };
    let mut keys = decoded.iter().map(key).collect::<Result<Vec<Key>, KeptError>>()?.into_iter();
    let primary = keys.next().expect("there is a first one");
    Keyring::new(primary, keys).map_err(|error| KeptError {
        what: restored,
        problem: Problem { reason: error.to_string(), ..Problem::default() },
    })
}

/// Line number of a key, and its index from 0.
type Place = (Option<usize>, usize);

fn of_key(what: &'static str, (line, index): Place, why: KeyError) -> KeptError {
    let remedy = if why.remedy().is_empty() { KEY } else { why.remedy() };
    let (reason, remedy) = (why.words(), remedy.to_owned());
    KeptError { what, problem: Problem { line, key: format!("[{index}]"), reason, remedy } }
}

/// Converts bytes to text, and tells whether all of them are valid UTF-8.
fn text(bytes: Vec<u8>) -> (String, bool) {
    match json::readable(bytes) {
        Ok(text) => (text, true),
        Err(repaired) => (repaired, false),
    }
}

fn unfit(value: &Json, wanted: &str, (line, name): (Option<usize>, &str), remedy: &str) -> Problem {
    let found = match value {
        Json::Null => "null",
        Json::Bool(_) => "bool",
        Json::Number(_) => "number",
        Json::Text(_) => "string",
        Json::List(_) => "array",
        Json::Map(_) => "object",
    };
    let reason = format!("json: cannot unmarshal {found} into Go value of type {wanted}");
    Problem { line, key: name.to_owned(), reason, remedy: remedy.to_owned() }
}

impl From<Fault> for Problem {
    fn from(Fault { line, reason, remedy }: Fault) -> Problem {
        Problem { line: Some(line), key: String::new(), reason, remedy }
    }
}

/// Formats keys as a JSON list, the primary key first.
pub fn keys_text(keys: &[Key]) -> String {
    gojson::pretty(&keys.iter().map(Key::to_base64).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::keyring_text;

    const FIRST: &str = "MDEyMzQ1Njc4OWFiY2RlZg==";

    /// Splits a message into Serf's part and the lines below it.
    fn split(why: &KeptError) -> (String, String) {
        let told = why.in_file("f");
        let (words, advice) = told.split_once("\n\n").expect("there is always something below");
        (words.to_owned(), advice.to_owned())
    }

    #[test]
    fn tags_are_read() {
        let tags = |bytes: &[u8]| kept_tags(bytes).expect("these are tags");
        let tags_of = |pairs: &[(&str, &str)]| -> Tags {
            pairs.iter().map(|&(name, value)| (name.into(), value.into())).collect()
        };
        let kept = tags(br#"{"b":null,"a":"x","b":"y"}"#);
        assert_eq!(
            (kept.value, kept.mistakes, kept.warnings),
            (tags_of(&[("a", "x"), ("b", "y")]), vec![], vec![])
        );
        assert_eq!(tags(b" null ").value, Tags::new());
        let kept = tags(b"{\"site\":\"Z\xfcrich\",\n\"r \":\"web\"}");
        assert_eq!(kept.value, tags_of(&[("site", "Z\u{fffd}rich"), ("r ", "web")]));
        assert_eq!(kept.mistakes[0].in_file("f"), "f:1: 'site': is not UTF-8: save the file as UTF-8");
        assert!(kept.warnings[0].in_file("f").starts_with("f:2: 'r ': its name ends with "), "{kept:?}");
    }

    #[test]
    fn files_that_are_no_tags_are_refused() {
        let no_map = "json: cannot unmarshal array into Go value of type map[string]string";
        let refused = [
            (
                &b"{\"b\":[],\n\"a\":1}"[..],
                "json: cannot unmarshal array into Go value of type string",
                "f:1: 'b': put it in double quotes",
            ),
            (b"[]", no_map, "f: write {\"NAME\": \"VALUE\"}"),
            (b"", "unexpected end of JSON input", "f:1: the file is empty"),
            (b"{}\nx", "invalid character 'x' after top-level value", "f:2: delete what follows the value"),
        ];
        for (bytes, words, advice) in refused {
            let expected = (format!("Failed to decode tags file: {words}"), advice.to_owned());
            assert_eq!(split(&kept_tags(bytes).expect_err(words)), expected);
        }
    }

    #[test]
    fn keys_are_read() {
        let other = "ZmVkY2JhOTg3NjU0MzIxMA==";
        let ring = kept_keys(format!("[\"{FIRST}\", \" {other}\\t\"]").as_bytes()).expect("both are keys");
        let keys: Vec<String> = ring.keys().iter().map(Key::to_base64).collect();
        assert_eq!(
            (ring.primary().to_base64(), keys),
            (FIRST.to_owned(), vec![FIRST.to_owned(), other.to_owned()])
        );
        assert_eq!(kept_keys(keyring_text(&ring).as_bytes()), Ok(ring));
    }

    #[test]
    fn files_that_are_no_keys_are_refused() {
        let decode = "Failed to decode keyring file";
        let json = "json: cannot unmarshal";
        let restore = "Failed to restore keyring";
        let size = "key size must be 16, 24 or 32 bytes";
        let hex = "0f08f9aecb040e7afa5d612b695c760bbe5af5f9d86ff3220e80b1d641816c04";
        let refused = [
            ("[]".to_owned(), "Keyring file contains no keys".to_owned(), "f: write [\"KEY\"]"),
            ("null".to_owned(), "Keyring file contains no keys".to_owned(), "f: write [\"KEY\"]"),
            (
                "{}".to_owned(),
                format!("{decode}: {json} object into Go value of type []string"),
                "f: write [\"KEY\"]",
            ),
            (
                "[\n1]".to_owned(),
                format!("{decode}: {json} number into Go value of type string"),
                "f:2: '[0]': put it in double quotes",
            ),
            (String::new(), format!("{decode}: unexpected end of JSON input"), "f:1: the file is empty"),
            (
                "[\"AAAA\",\"***\"]".to_owned(),
                "Failed to decode key from keyring: illegal base64 data at input byte 0".to_owned(),
                "f:1: '[1]': write a base64 key; 'villein keygen' generates one",
            ),
            (
                format!("[\"{hex}\"]"),
                format!("Failed to decode key from keyring: {size}"),
                "f:1: '[0]': the key is in hexadecimal; use base64, as printed by 'openssl rand -base64 32'",
            ),
            (
                "[null]".to_owned(),
                format!("{restore}: Empty primary key not allowed"),
                "f:1: '[0]': write a base64 key; 'villein keygen' generates one",
            ),
            (
                format!("[\"{FIRST}\",\n\"AAAA\"]"),
                format!("{restore}: {size}"),
                "f:2: '[1]': write a base64 key; 'villein keygen' generates one",
            ),
        ];
        for (bytes, words, advice) in refused {
            assert_eq!(split(&kept_keys(bytes.as_bytes()).expect_err(&bytes)), (words, advice.to_owned()));
        }
    }
}
