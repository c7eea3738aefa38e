//! Suggests a replacement for a value of the wrong type, built from the value itself.
//!
//! A function returns `None` if the intent is unclear; the decoder then describes the type. Invariant: a suggestion has the
//! type that its key requires.

use crate::entry::check::Method;
use crate::lint::name::{listed, names};
use crate::lint::{Kind, address, check, command, general};
use crate::raw::{RawCheck, RawDuty, RawFile, RawService, RawServiceCheck, Record, Slot};
use villein_model::text::json::{Entry, Json};

/// Remedy for the value of a setting.
pub(crate) fn of(key: &str, slot: &Slot<'_>, value: &Json) -> Option<String> {
    let meant = match slot {
        Slot::Text(_) | Slot::Path(_) => return of_text(key, value),
        Slot::Duration(_) => return of_duration(value),
        Slot::Flag(_) | Slot::Switch(_) => match word(value)?.to_lowercase().as_str() {
            "yes" | "on" | "1" => "true".to_owned(),
            "no" | "off" | "0" => "false".to_owned(),
            _ => return None,
        },
        Slot::Tags(_) => tags(key, value)?,
        Slot::Texts(_) => format!("[{}]", listed(&texts(key, value)?)),
        Slot::Handlers(_) => handlers(value)?,
        Slot::Files(_) => records::<RawFile>(value, "template")?,
        Slot::Checks(_) => records::<RawCheck>(value, "command")?,
        // A hint would repeat the token.
        Slot::KvTokens(_) => return None,
        Slot::EncryptedPrefixes(_) => r#"[{"prefix": "secret/"}]"#.to_owned(),
        Slot::KvKeys(_) => {
            r#"[{"prefix": "secret/", "id": "NAME", "key": "KEY", "encrypts": true}]"#.to_owned()
        }
        Slot::Tls(_) => r#"[{"address": "HOST:PORT", "cert_file": "PATH", "key_file": "PATH"}]"#.to_owned(),
        Slot::Jobs(_) => r#"[{"name": "backup", "schedule": "0 3 * * *", "run": "COMMAND"}]"#.to_owned(),
        Slot::SiteChecks(_) => r#"[{"name": "www", "check": "http://ADDRESS/"}]"#.to_owned(),
        Slot::Duties(_) => records::<RawDuty>(value, "run")?,
        Slot::Services(_) if matches!(value, Json::Text(_)) => {
            return Some(format!("{} in a list", of_object(key, value)));
        }
        Slot::Services(_) => records::<RawService>(value, "check")?,
        Slot::ServiceChecks(_) => records::<RawServiceCheck>(value, "check")?,
        Slot::Secret(_) | Slot::Number(_) | Slot::Positive(_) => return None,
    };
    Some(format!("write {meant}"))
}

/// Remedy for a value in the place of one text.
pub(crate) fn of_text(key: &str, value: &Json) -> Option<String> {
    let meant = match (general(key).as_str(), Kind::of(key), value) {
        ("event_handlers.timeout", ..) => return of_duration(value),
        ("services.check", _, Json::Map(entries)) => return Some(of_consul_check(entries)),
        ("services.check", _, Json::Bool(_)) => {
            return Some(
                "write \"\" or omit it, to check only that something listens on the port".to_owned(),
            );
        }
        ("services.check", _, Json::List(items))
            if items.len() > 1 && word(&items[0].value).is_some_and(|first| first.contains("://")) =>
        {
            let checks: Vec<String> =
                items.iter().map(|item| format!("{{\"check\": {}}}", written(&item.value))).collect();
            return Some(format!("write \"checks\": [{}]", checks.join(", ")));
        }
        ("services.check", _, Json::Number(port)) if is_port(*port) => format!("tcp://:{port}"),
        (_, _, Json::List(_)) if check::is_check(key) && of_docker_check(value).is_some() => {
            of_docker_check(value)?
        }
        ("files.mode", _, Json::Number(number)) => mode(*number as u32)?,
        (_, Some(Kind::Address(purpose)), Json::Number(_)) => address::meant(&word(value)?, purpose)?,
        (key, kind, Json::List(_) | Json::Map(_)) => match (words(value).as_deref(), kind) {
            (Some([one]), _) => one.clone(),
            (Some(words @ [_, ..]), Some(Kind::Command | Kind::Words)) => {
                let is_rest = |word: &str| word == "*" && kind == Some(Kind::Words);
                let quoted = |word: &String| if is_rest(word) { word.clone() } else { command::quoted(word) };
                let line = words.iter().map(quoted).collect::<Vec<_>>().join(" ");
                return Some(format!("write one command line: {}", listed(&[line])));
            }
            (Some(words), Some(Kind::Choice | Kind::TagChoice)) => words.join("|"),
            (Some(words), _) if matches!(key, "tags" | "event_handlers.filter" | "services.statuses") => {
                words.join(",")
            }
            _ => return Some("write a single string in double quotes".to_owned()),
        },
        _ => return None,
    };
    Some(format!("write {}", listed(&[meant])))
}

/// Remedy for a value in the place of an object.
pub(crate) fn of_object(key: &str, value: &Json) -> String {
    let of_command = |name: &str| {
        let line = word(value)?;
        let program = line.split_whitespace().next()?.rsplit('/').next()?;
        Some(format!("{{\"name\": {}, \"{name}\": {}}}", listed(&[program]), listed(&[&line])))
    };
    let meant = match (general(key).as_str(), value) {
        ("exec", Json::Text(_) | Json::List(_)) => {
            words(value).map(|all| format!("{{\"allow\": [{}]}}", listed(&all)))
        }
        ("exec", _) => Some("{\"allow\": [\"COMMAND\"]}".to_owned()),
        ("checks", Json::Text(_)) => of_command("command"),
        ("duties", Json::Text(_)) => of_command("run"),
        ("services", Json::Text(_)) => Some(format!("{{\"name\": {}}} with a \"port\"", written(value))),
        ("files", Json::Text(_)) => {
            Some(format!("{{\"path\": {}}} with a \"format\" or a \"template\"", written(value)))
        }
        _ => None,
    };
    format!("write {}", meant.as_deref().unwrap_or("an object, with its keys between { and }"))
}

fn is_port(number: f64) -> bool {
    (1.0..65536.0).contains(&number) && number.fract() == 0.0
}

fn command_line(words: &[String]) -> String {
    words.iter().map(|word| command::quoted(word)).collect::<Vec<_>>().join(" ")
}

/// The command line for the `test` of a Compose file.
fn of_docker_check(value: &Json) -> Option<String> {
    match words(value)?.split_first()? {
        (first, rest @ [_, ..]) if first == "CMD" => Some(command_line(rest)),
        (first, [line]) if first == "CMD-SHELL" => Some(line.clone()),
        _ => None,
    }
}

/// Remedy for a check that is written as an object, as in Consul.
fn of_consul_check(entries: &[Entry]) -> String {
    let value = |key: &str| {
        entries.iter().find(|entry| entry.key.eq_ignore_ascii_case(key.as_bytes())).map(|entry| &entry.value)
    };
    let check = (value("http").and_then(word))
        .or_else(|| Some(format!("tcp://{}", word(value("tcp")?)?)))
        .or_else(|| Some(format!("grpc://{}", word(value("grpc")?)?)))
        .or_else(|| Some(command_line(&words(value("args")?)?)));
    let Some(check) = check else {
        return "write a command, or a URL that begins with http:// or tcp://".to_owned();
    };
    let mut pairs = vec![format!("\"check\": {}", listed(&[check]))];
    for (theirs, ours) in [
        ("interval", "every"),
        ("timeout", "timeout"),
        ("failures_before_critical", "failures"),
        ("success_before_passing", "successes"),
    ] {
        pairs.extend(value(theirs).map(|value| format!("\"{ours}\": {}", written(value))));
    }
    format!("write {} in the service itself", pairs.join(", "))
}

/// The keys of a service for a single value next to its name: a port or a check.
fn of_service(value: &Json) -> Vec<String> {
    let port = match word(value).map(|text| (text.parse::<u16>(), Method::of_service(text.as_bytes(), 0))) {
        Some((Ok(port), _)) => return vec![format!("\"port\": {port}")],
        Some((_, Ok(Method::Http(url, _) | Method::Tcp(url) | Method::Grpc(url)))) => url.port.to_string(),
        _ => "PORT".to_owned(),
    };
    let check = matches!(value, Json::Text(_)).then(|| format!("\"check\": {}", written(value)));
    [format!("\"port\": {port}")].into_iter().chain(check).collect()
}

fn of_duration(value: &Json) -> Option<String> {
    let Json::Number(number @ 0.0..1e9) = value else { return None };
    Some(format!("write \"{number}s\" if these are seconds"))
}

/// A mode whose octal digits were typed as a number (644), or that a program has written in decimal (420).
fn mode(number: u32) -> Option<String> {
    // The owner may read, the group may do no more than the owner, and the others no more than the group.
    let is_usual = |mode: &u32| {
        let (owner, group, others) = (mode >> 6, (mode >> 3) & 7, mode & 7);
        (4..8).contains(&owner) && group & !owner == 0 && others & !group == 0
    };
    let digits = u32::from_str_radix(&number.to_string(), 8).ok();
    digits.filter(is_usual).or(Some(number).filter(is_usual)).map(|mode| format!("{mode:04o}"))
}

fn texts(key: &str, value: &Json) -> Option<Vec<String>> {
    let text = word(value)?;
    Some(match Kind::of(key) {
        Some(Kind::Member) => names(&text),
        Some(Kind::Address(purpose)) => {
            let parts = text.split([',', ' ']).filter(|part| !part.is_empty());
            parts.map(|part| address::meant(part, purpose).unwrap_or_else(|| part.to_owned())).collect()
        }
        None => text.split([',', ';']).map(|part| part.trim().to_owned()).collect(),
        _ => vec![text],
    })
}

fn tags(key: &str, value: &Json) -> Option<String> {
    let pair = |pair: &str| {
        let bare = (general(key) == "services.tags").then_some((pair, ""));
        let (name, value) = pair.split_once(['=', ':']).or(bare)?;
        Some(format!("{}: {}", listed(&[name.trim()]), listed(&[value.trim()])))
    };
    let pairs: Vec<String> = words(value)?.join(",").split(',').map(pair).collect::<Option<_>>()?;
    Some(format!("{{{}}}", pairs.join(", ")))
}

/// The list for an object that has commands by their events.
fn handlers(value: &Json) -> Option<String> {
    let Json::Map(entries) = value else { return None };
    let mut lines = Vec::new();
    for entry in entries {
        let event = Some(String::from_utf8_lossy(&entry.key)).filter(|key| key != "command")?;
        lines.extend(words(&entry.value)?.iter().map(|command| format!("{event}={command}")));
    }
    Some(format!("[{}]", listed(&lines)))
}

/// Keys of entries that count as the name of an entry when they stand in an object in place of the list.
const NAMES: [&str; 8] =
    ["address", "headers", "id", "in_place", "keep_last", "may_fail", "statuses", "successes"];

/// The list for an object that has entries by their names. A text in place of an entry is the value of `main`.
fn records<R: Record>(value: &Json, main: &str) -> Option<String> {
    let name = R::KEYS[0].key;
    let entries = match value {
        Json::Map(entries) => entries,
        Json::Text(_) if name == "name" => {
            return Some(format!("[{{\"name\": \"NAME\", \"{main}\": {}}}]", written(value)));
        }
        _ => return Some(format!("[{{\"{name}\": \"...\", \"{main}\": \"...\"}}]")),
    };
    let record = |Entry { key, value, .. }: &Entry| {
        let first = format!("\"{name}\": {}", listed(&[String::from_utf8_lossy(key)]));
        let others: Vec<String> = match value {
            Json::Map(inner) => inner.iter().filter(|entry| entry.key != name.as_bytes()).map(pair).collect(),
            // The object is one entry itself, and lacks only the brackets.
            _ if R::KEYS
                .iter()
                .any(|setting| setting.key.as_bytes() == key && !NAMES.contains(&setting.key)) =>
            {
                return None;
            }
            other if main == "check" => of_service(other),
            other => vec![format!("\"{main}\": {}", written(other))],
        };
        Some(format!("{{{}}}", [vec![first], others].concat().join(", ")))
    };
    Some(format!("[{}]", entries.iter().map(record).collect::<Option<Vec<_>>>()?.join(", ")))
}

fn word(value: &Json) -> Option<String> {
    match value {
        Json::Text(text) => Some(String::from_utf8_lossy(text).into_owned()),
        Json::Number(_) | Json::Bool(_) => Some(written(value)),
        _ => None,
    }
}

/// The words of a list, or the one word of another value.
fn words(value: &Json) -> Option<Vec<String>> {
    match value {
        Json::List(items) => items.iter().map(|item| word(&item.value)).collect(),
        other => Some(vec![word(other)?]),
    }
}

/// A value as JSON in one line.
fn written(value: &Json) -> String {
    match value {
        Json::Null => "null".to_owned(),
        Json::Bool(value) => value.to_string(),
        Json::Number(number) => number.to_string(),
        Json::Text(text) => listed(&[String::from_utf8_lossy(text)]),
        Json::List(items) => {
            format!("[{}]", items.iter().map(|item| written(&item.value)).collect::<Vec<_>>().join(", "))
        }
        Json::Map(entries) => format!("{{{}}}", entries.iter().map(pair).collect::<Vec<_>>().join(", ")),
    }
}

fn pair(entry: &Entry) -> String {
    format!("{}: {}", listed(&[String::from_utf8_lossy(&entry.key)]), written(&entry.value))
}
