//! Finds the key that was meant by an unknown one: a typing error, the name of a flag, or the key of another tool.
//!
//! Invariant: a proposed key is known in the object where the unknown one stands.

use super::table::{SETTINGS, Setting};
use crate::judge::general;

/// Most typing errors between a key and the known key that a message suggests.
const TYPING_ERRORS: usize = 2;

/// Other words for keys: the object, our key, the words, and the tool that has them, if one is known for it.
const OTHER_WORDS: &[(&str, &str, &[&str], &str)] = &[
    ("", "lease_voters", &["voters"], ""),
    ("", "node_name", &["name", "hostname"], ""),
    ("", "retry_join", &["peers", "seeds"], ""),
    ("", "event_handlers", &["handlers"], ""),
    ("", "bind", &["bind_addr"], "Consul"),
    ("", "advertise", &["advertise_addr"], "Consul"),
    ("", "tags", &["node_meta"], "Consul"),
    ("", "tags", &["labels"], ""),
    ("", "files", &["template"], "consul-template"),
    ("", "files", &["templates"], ""),
    ("files", "path", &["dest"], "Ansible and confd"),
    ("files", "path", &["destination"], "consul-template"),
    ("files", "template", &["src"], "Ansible and confd"),
    ("files", "template", &["source"], "consul-template"),
    ("files", "check", &["validate"], "Ansible"),
    ("files", "check", &["check_cmd"], "confd"),
    ("files", "reload", &["notify"], "Ansible"),
    ("files", "reload", &["reload_cmd"], "confd"),
    ("files", "reload", &["command", "exec"], "consul-template"),
    ("files", "mode", &["perms"], "consul-template"),
    ("files", "settle", &["wait"], "consul-template"),
    ("checks", "every", &["interval"], ""),
    ("checks", "command", &["script", "args", "cmd", "run", "test"], ""),
    ("checks", "failures", &["retries", "fall"], ""),
    ("", "services", &["service"], "Consul"),
    ("services", "tags", &["meta"], "Consul"),
    ("services", "check", &["checks", "command", "http", "tcp", "url", "health"], ""),
    ("services", "every", &["interval"], ""),
    ("duties", "run", &["command", "cmd", "script"], ""),
    ("duties", "run", &["execstart"], "systemd"),
    ("duties", "stop", &["execstop"], "systemd"),
    ("duties", "take_back", &["preempt"], ""),
    ("event_handlers", "command", &["script", "cmd", "run"], ""),
    ("event_handlers", "filter", &["event", "events", "type"], ""),
    ("exec", "allow", &["commands", "allowlist", "whitelist"], ""),
];

/// Message about an unknown key in the object `parent`, whose known keys are `names`.
pub(super) fn told(parent: &str, key: &str, names: &[&'static str]) -> String {
    let (folded, object) = (fold(key), general(parent));
    if let Some((object, inner)) =
        folded.split_once('.').filter(|_| parent.is_empty() && Setting::of(&folded).is_some())
    {
        return format!("is a key within an object: write {{\"{object}\": {{\"{inner}\": ...}}}}");
    }
    let meant =
        match OTHER_WORDS.iter().find(|(within, _, words, _)| *within == object && words.contains(&&*folded))
        {
            Some((_, ours, _, "")) => Some(format!("'{ours}'")),
            Some((_, ours, _, tool)) => return format!("is a key of {tool}; did you mean '{ours}'?"),
            None => of_flag(&folded).filter(|_| parent.is_empty()),
        };
    let meant = meant.or_else(|| nearest(key, names).map(|near| format!("'{near}'")));
    meant.map_or_else(|| "is unknown".to_owned(), |meant| format!("is unknown; did you mean {meant}?"))
}

/// Folds the case of a key: keys that differ only in case become equal.
pub(super) fn fold(key: &str) -> String {
    key.to_uppercase().to_lowercase()
}

/// Key of the setting whose flag has this name, for flags that are named differently from their keys.
fn of_flag(folded: &str) -> Option<String> {
    let typed = folded.replace('_', "-");
    let setting = SETTINGS.iter().find(|setting| setting.flag().is_some_and(|(name, _)| name == typed))?;
    let key = match setting.key.split_once('.') {
        Some((object, inner)) => format!("'{inner}' in '{object}'"),
        None => format!("'{}'", setting.key),
    };
    Some(if setting.is_opposite { format!("{key}, its opposite") } else { key })
}

/// The known key that is most similar to a misspelled one, if any is similar enough.
pub fn nearest<'a>(key: &str, names: &[&'a str]) -> Option<&'a str> {
    let typed: Vec<char> = fold(key).chars().collect();
    let near = names.iter().map(|name| (distance(&typed, name), *name));
    near.filter(|&(distance, _)| distance <= TYPING_ERRORS && distance < typed.len())
        .min()
        .map(|(_, name)| name)
}

/// Edit distance: the number of characters to insert, delete or change.
fn distance(from: &[char], to: &str) -> usize {
    // A much longer text is never similar, and comparing it would only take time.
    if from.len() > to.len() + TYPING_ERRORS {
        return usize::MAX;
    }
    let mut row: Vec<usize> = (0..=from.len()).collect();
    for (index, character) in to.chars().enumerate() {
        let mut diagonal = row[0];
        row[0] = index + 1;
        for at in 1..row.len() {
            let changed = diagonal + usize::from(from[at - 1] != character);
            diagonal = row[at];
            row[at] = changed.min(row[at] + 1).min(row[at - 1] + 1);
        }
    }
    row[from.len()]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::decode::decode;

    #[test]
    fn other_words_are_unknown_and_lead_to_known_keys() {
        let is_known = |object: &str, key: &str| {
            let text = match object {
                "" => format!(r#"{{"{key}": null}}"#),
                "exec" => format!(r#"{{"exec": {{"{key}": null}}}}"#),
                list => format!(r#"{{"{list}": [{{"{key}": null}}]}}"#),
            };
            !decode(text.as_bytes()).is_err_and(|why| why.in_file("f").contains("invalid keys"))
        };
        for (object, ours, words, _) in OTHER_WORDS {
            assert!(is_known(object, ours) && !words.iter().any(|word| is_known(object, word)), "{ours}");
        }
    }
}
