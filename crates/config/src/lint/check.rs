//! Lints health checks that can never fail or never pass.
//!
//! A literal `true` or `false` is taken as intended. Invariant: a remedy that begins with `write "` holds the whole value
//! as JSON, except for credentials, and that value gets no warning.

use super::command::{Line, Token, is_or_fail};
use super::name::listed;
use super::{Flaw, general, has_variable};
use crate::File;
use crate::entry::check::{Method, Url, resembles_http_path};
use std::net::IpAddr;
use std::ops::Range;
use villein_core::text::Text;
use villein_model::text::secrets::{OMITTED, hide_credentials};
use villein_text::address::split_port;

/// Programs that succeed whatever their input is.
const FILTERS: [&str; 8] = ["cat", "cut", "head", "sort", "tail", "tee", "tr", "wc"];

/// Commands that do not fail.
const NO_OPS: [&str; 5] = [":", "echo", "logger", "printf", "true"];

/// Words with which a script decides its exit status by other means than its last command.
const CONTROL: [&str; 7] = ["exec", "exit", "kill", "return", "set", "trap", "wait"];

/// The schemes of the built-in checks.
const SCHEMES: [&str; 5] = ["http", "https", "tcp", "grpc", "grpcs"];

/// Rounds of corrections for one remedy. Each removes one mistake.
const ROUNDS: usize = 8;

/// A mistake, with the value that lacks it.
struct Mistake {
    reason: String,
    meant: String,
}

/// Whether a key such as `services[2].check` holds a health check.
pub fn is_check(key: &str) -> bool {
    matches!(
        general(key).as_str(),
        "services.check" | "checks.check" | "checks.command" | "duties.check" | "duties.leader_check"
    )
}

/// Whether the text of a check is `tcp` or `none`, and so names no program.
pub fn is_keyword(key: &str, text: &str) -> bool {
    is_check(key) && Method::of_keyword(text.as_bytes(), 1).is_some()
}

/// The warnings about all checks, each with its key.
pub(super) fn lint(file: &File) -> Vec<(String, Flaw)> {
    let mut found = Vec::new();
    let mut add = |key: String, flaw: Option<Flaw>| found.extend(flaw.map(|flaw| (key, flaw)));

    for (at, spec) in file.services.iter().enumerate() {
        add(format!("services[{at}].check"), of_service(spec.check.as_deref(), spec.port));
        for (number, one) in spec.checks.iter().enumerate() {
            add(
                format!("services[{at}].checks[{number}].check"),
                of_service(one.check.as_deref(), spec.port),
            );
        }
    }
    for (at, spec) in file.checks.iter().enumerate() {
        // What cannot be parsed has an error already.
        let check = spec.check.as_deref().filter(|text| Method::of_host(text).is_ok());
        add(format!("checks[{at}].check"), check.and_then(without_port));
        add(format!("checks[{at}].command"), spec.command.as_deref().and_then(of_host_command));
    }
    for (at, spec) in file.duties.iter().enumerate() {
        add(format!("duties[{at}].check"), spec.check.as_deref().and_then(of_duty));
        add(format!("duties[{at}].leader_check"), spec.leader_check.as_deref().and_then(without_port));
    }
    found
}

/// The commands of checks that succeed although what they check has failed, each with its key.
pub fn never_failing(file: &File) -> Vec<(String, &Text)> {
    let mut all = Vec::new();
    for (at, spec) in file.services.iter().enumerate() {
        all.push((format!("services[{at}].check"), &spec.check));
        for (number, one) in spec.checks.iter().enumerate() {
            all.push((format!("services[{at}].checks[{number}].check"), &one.check));
        }
    }
    for (at, spec) in file.checks.iter().enumerate() {
        all.push((format!("checks[{at}].check"), &spec.check));
        all.push((format!("checks[{at}].command"), &spec.command));
    }
    for (at, spec) in file.duties.iter().enumerate() {
        all.push((format!("duties[{at}].check"), &spec.check));
        all.push((format!("duties[{at}].leader_check"), &spec.leader_check));
    }

    let never_fails = |text: &Text| {
        matches!(Method::of_host(text), Ok(Method::Command(_)))
            && of_command(text.to_string().trim()).is_some()
    };
    all.into_iter()
        .filter_map(|(key, text)| Some((key, text.as_ref().filter(|text| never_fails(text))?)))
        .collect()
}

fn of_service(text: Option<&[u8]>, port: Option<i64>) -> Option<Flaw> {
    let text = text?;
    let Some(port) = port else {
        return if text.trim_ascii() == b"tcp" { without_port(text) } else { None };
    };

    // What cannot be parsed has an error already.
    let port = u16::try_from(port).ok()?;
    Method::of_service(text, port).ok()?;
    flaw(&String::from_utf8_lossy(text), Some(port))
}

fn of_host_command(text: &[u8]) -> Option<Flaw> {
    if Method::of_host(text).is_ok_and(|method| method != Method::of_host_command(text)) {
        return Some(Flaw::new(
            "is run by a shell, because its URL has &, ; or |",
            "rename the key to 'check'",
        ));
    }
    without_port(text)
}

fn of_duty(text: &[u8]) -> Option<Flaw> {
    if matches!(Method::of_host(text), Ok(Method::Grpc(_))) {
        return Some(Flaw::new(
            "never passes, because a duty has no gRPC checks",
            "write a command such as grpc_health_probe",
        ));
    }
    without_port(text)
}

fn without_port(text: &[u8]) -> Option<Flaw> {
    flaw(&String::from_utf8_lossy(text), None)
}

/// Lints one check. `port` is that of its service, and `None` for a check of the host or of a duty.
pub fn flaw(text: &str, port: Option<u16>) -> Option<Flaw> {
    let Mistake { reason, mut meant } = mistake(text, port)?;
    for _ in 0..ROUNDS {
        let Some(next) = mistake(&meant, port) else {
            let is_valid = match Method::of_service(meant.as_bytes(), port.unwrap_or(1)) {
                Ok(Method::Command(_)) => Line::read(&meant).flaw.is_none(),
                Ok(Method::Http(..) | Method::Tcp(_) | Method::Grpc(_)) => true,
                _ => false,
            };
            return Some(Flaw::new(reason, if is_valid { proposal(&meant) } else { String::new() }));
        };
        meant = next.meant;
    }
    Some(Flaw::new(reason, ""))
}

/// The remedy that proposes a value. It says so if the value cannot be pasted as it is.
fn proposal(meant: &str) -> String {
    let shown = hide_credentials(meant);
    let value = listed(&[shown.as_str()]);
    if shown == meant {
        format!("write {value}")
    } else {
        format!("with your credentials in place of '{OMITTED}', write {value}")
    }
}

/// The remedy for a check such as `/health` or `TCP`, which resembles a built-in one, and is no program on this machine.
pub fn as_built_in(key: &str, text: &str) -> Option<String> {
    let word = text.trim().to_ascii_lowercase();
    if is_check(key) && (word == "none" || SCHEMES.contains(&word.as_str())) {
        let form = match word.as_str() {
            "none" => word,
            "tcp" if general(key) == "services.check" => word,
            "tcp" | "grpc" | "grpcs" => format!("{word}://:PORT"),
            scheme => format!("{scheme}://:PORT/PATH"),
        };
        return Some(format!("for the built-in check, write \"{form}\""));
    }

    if !is_check(key) || !resembles_http_path(text.as_bytes()) {
        return None;
    }
    Some(if general(key) == "services.check" {
        format!("write \"http://{text}\" for an HTTP check of the service's address and port")
    } else {
        format!("for an HTTP check of this host, write \"http://:PORT{text}\"")
    })
}

fn mistake(text: &str, port: Option<u16>) -> Option<Mistake> {
    let text = text.trim();
    let found = |reason: &str, meant: String| Some(Mistake { reason: reason.to_owned(), meant });
    let is_word = !text.contains(char::is_whitespace);
    if let Some(url) = text
        .strip_prefix('<')
        .and_then(|rest| rest.strip_suffix('>'))
        .filter(|url| is_word && url.contains("://"))
    {
        return found("never passes, because its URL is in angle brackets", url.to_owned());
    }
    if let Some(rest) = text.strip_prefix("CMD ").or_else(|| text.strip_prefix("CMD-SHELL ")) {
        return found("never passes, because CMD is a Docker keyword, not a program", rest.to_owned());
    }
    if is_word && lacks_scheme(text) {
        if let Some((first, rest)) = text.split_once(':')
            && let Some(scheme) = SCHEMES.iter().find(|scheme| first.eq_ignore_ascii_case(scheme))
        {
            let has_host = rest.split(['/', '?']).next().is_some_and(|authority| authority.contains(':'));
            let meant = format!("{scheme}://{}{rest}", if has_host { "" } else { ":" });
            return found("never passes, because a URL without // is run as a command", meant);
        }

        let scheme = if text.contains('/') { "http" } else { "tcp" };
        return found(
            "never passes, because a URL without a scheme is run as a command",
            format!("{scheme}://{text}"),
        );
    }

    let method = match port {
        Some(port) => Method::of_service(text.as_bytes(), port),
        // The keyword lacks a port, as this URL does.
        None if text == "tcp" => Method::of_host(b"tcp://"),
        None => Method::of_host(text.as_bytes()),
    };
    match method {
        Ok(Method::Command(_)) => of_command(text),
        Ok(Method::Http(url, _)) => {
            of_url(if url.is_tls { "https" } else { "http" }, &url, port.unwrap_or(url.port))
        }
        Ok(Method::Tcp(url)) => of_url("tcp", &url, port.unwrap_or(url.port)),
        Ok(Method::Grpc(url)) => {
            of_url(if url.is_tls { "grpcs" } else { "grpc" }, &url, port.unwrap_or(url.port))
        }
        Err(why) if port.is_none() => found(&format!("never passes, because it {why}"), String::new()),
        _ => None,
    }
}

/// Whether a word is `HOST:PORT`, perhaps with a path, or a path on `localhost` or an address.
fn lacks_scheme(word: &str) -> bool {
    let authority = word.split(['/', '?']).next().unwrap_or_default();
    // This is no address yet: the part before the port may also have a scheme, as in `tcp:localhost:22`.
    let has_port = authority.rsplit_once(':').is_some_and(|(host, port)| {
        port.parse::<u16>().is_ok()
            && host.chars().all(|one| one.is_ascii_alphanumeric() || ".-:[]".contains(one))
    });
    has_port || word.contains('/') && (authority == "localhost" || authority.parse::<IpAddr>().is_ok())
}

fn of_url(scheme: &str, url: &Url, port: u16) -> Option<Mistake> {
    let Url { authority, host, path, .. } = url;
    let has_port = split_port(authority).is_ok_and(|(_, port)| port.is_some());
    let is_address = host.split('%').next().is_some_and(|ip| ip.parse::<IpAddr>().is_ok());
    let is_name = host.chars().all(|one| one.is_ascii_alphanumeric() || "-_.".contains(one))
        && !host.chars().all(|one| one.is_ascii_digit() || one == '.');
    let (reason, meant) = if !(host.is_empty() || is_address || is_name) {
        let why = if has_variable(host) {
            "the variable in its URL is not expanded"
        } else {
            "its URL has no valid host"
        };
        (
            format!("never passes, because {why}"),
            format!("{scheme}://:{}{path}", if has_port { url.port } else { port }),
        )
    } else if has_variable(path) {
        ("has a variable that is not expanded: write the literal value".to_owned(), String::new())
    } else if !has_port && url.port != port {
        // The default port of the other scheme would expect that.
        let meant = if [80, 443].contains(&port) { url.port } else { port };
        (
            format!("checks port {}, but the service has port {port}", url.port),
            format!("{scheme}://{authority}:{meant}{path}"),
        )
    } else {
        return None;
    };
    Some(Mistake { reason, meant })
}

fn of_command(text: &str) -> Option<Mistake> {
    let line = Line::read(text);
    if !line.is_complete || line.flaw.is_some() {
        return None;
    }
    let tokens = &line.tokens;
    let end = (0..tokens.len()).find(|at| is_or_fail(&tokens[*at..])).unwrap_or(tokens.len());
    let is_script = text.contains(['\n', '(', '{']) && tokens.iter().any(|token| operator(token).is_some())
        || tokens[..end].iter().any(|token| word(token).is_some_and(|word| CONTROL.contains(&word)));
    let script = Script { text, tokens: &tokens[..end], spans: &line.spans };
    let masked = || script.masked().or_else(|| script.in_background()).or_else(|| script.curl_without_fail());
    // `|| exit 0` is the one use of `exit` that hides a failure.
    match &tokens[..] {
        [.., or, exit, status]
            if (operator(or), word(exit), word(status)) == (Some("||"), Some("exit"), Some("0")) =>
        {
            let before = &tokens[..tokens.len() - 3];
            let is_alone = !before
                .iter()
                .any(|token| is_separator(token) || word(token).is_some_and(|word| CONTROL.contains(&word)));
            is_alone
                .then(|| script.cut(before.len(), "never fails, because it ends with '|| exit 0'".to_owned()))
        }
        _ if is_script => None,
        _ => masked(),
    }
}

/// A command line whose last command decides its exit status.
struct Script<'a> {
    text: &'a str,
    tokens: &'a [Token],
    spans: &'a [Range<usize>],
}

impl Script<'_> {
    /// The mistake that ends when the text is cut before this token.
    fn cut(&self, at: usize, reason: String) -> Mistake {
        Mistake { reason, meant: self.text[..self.spans[at].start].trim_end().to_owned() }
    }

    fn replace(&self, span: Range<usize>, with: &str, reason: &str) -> Mistake {
        Mistake {
            reason: reason.to_owned(),
            meant: [&self.text[..span.start], with, &self.text[span.end..]].concat(),
        }
    }

    fn in_background(&self) -> Option<Mistake> {
        let at = self.tokens.iter().position(|token| matches!(operator(token), Some("&" | "&>")))?;
        let span = self.spans[at].clone();
        if operator(&self.tokens[at]) == Some("&>") {
            let file = self.spans.get(at + 1)?.clone();
            let reason = "never fails where /bin/sh is dash, which reads the & in &> as a background job";
            return Some(self.replace(
                span.start..file.end,
                &format!(">{} 2>&1", &self.text[file.clone()]),
                reason,
            ));
        }
        if at + 1 == self.tokens.len() {
            return Some(self.cut(at, "never fails, because it runs in the background".to_owned()));
        }
        let start = self.spans[at.checked_sub(1)?].start;
        let url = self.text[start..].split_whitespace().next()?;
        let is_query =
            url.contains('?') && start + url.len() > span.end && !url.contains(['\'', '"', '|', ';', '>']);
        let mark = if url.contains('$') { '"' } else { '\'' };
        let reason = "never fails, because the & in its URL starts a background job";
        is_query.then(|| self.replace(start..start + url.len(), &format!("{mark}{url}{mark}"), reason))
    }

    /// Finds a last command that hides the failure of those before it.
    fn masked(&self) -> Option<Mistake> {
        let at = self.tokens.iter().rposition(is_separator)?;
        let (separator, last) = (operator(&self.tokens[at])?, word(self.tokens.get(at + 1)?)?);
        let is_guarded = self.tokens[..at].iter().any(|token| operator(token) == Some("&&"));
        let is_masked = match separator {
            "||" | ";" => NO_OPS.contains(&last),
            "|" => FILTERS.contains(&last) && !is_guarded,
            _ => false,
        };
        is_masked.then(|| self.cut(at, format!("never fails, because its exit status is that of '{last}'")))
    }

    fn curl_without_fail(&self) -> Option<Mistake> {
        let words: Vec<&str> = self.tokens.iter().filter_map(word).collect();
        let decides = |word: &&str| match word.strip_prefix("--") {
            Some(long) => long.starts_with("fail") || long == "config",
            None if word.starts_with('-') => word.contains(['f', 'K']),
            None => word.split_once("://").is_some_and(|(scheme, _)| !scheme.contains("http")),
        };
        let is_curl =
            words.first()?.rsplit('/').next() == Some("curl") && !self.tokens.iter().any(is_separator);
        let (end, reason) = (self.spans[0].end, "passes on HTTP errors such as 503, because curl lacks -f");
        (is_curl && !words.iter().any(decides)).then(|| self.replace(end..end, " -f", reason))
    }
}

fn operator(token: &Token) -> Option<&str> {
    if let Token::Operator(text) = token { Some(text) } else { None }
}

fn word(token: &Token) -> Option<&str> {
    if let Token::Word(word) = token { Some(&word.text) } else { None }
}

fn is_separator(token: &Token) -> bool {
    operator(token).is_some_and(|text| !text.contains(['<', '>']))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decoder::decode;
    use crate::diagnostic::key_errors;
    use proptest::prelude::*;

    /// All errors and warnings about a configuration, as reason and remedy.
    fn complaints(json: &str) -> Vec<(String, String)> {
        let decoded = match decode(json.as_bytes()) {
            Ok(decoded) => decoded,
            Err(error) => return error.problems.into_iter().map(|one| (one.reason, one.remedy)).collect(),
        };
        let all = [key_errors(&decoded.file), crate::lint::lint(&decoded.file)];
        let mistakes = decoded.mistakes.into_iter().map(|one| (one.reason, one.remedy));
        all.concat().into_iter().map(|one| (one.reason, one.remedy)).chain(mistakes).collect()
    }

    const SERVICE: &str = r#"{"services": [{"name": "web", "port": 8080, "check": V}]}"#;
    const HOST: &str = r#"{"checks": [{"name": "web", "check": V}]}"#;

    /// Checks that a value has one complaint with these words, and that the value that it proposes has none.
    fn assert_remedy(place: &str, value: &str, reason: &str, meant: &str) {
        let found = complaints(&place.replace('V', value));
        let [(why, remedy)] = &found[..] else { panic!("{value}: {found:?}") };
        assert!(why.contains(reason) && format!("{why}: {remedy}").contains(meant), "{value}: {found:?}");
        assert_eq!(complaints(&place.replace('V', meant)), [], "{meant}");
    }

    #[test]
    fn each_mistake_has_a_valid_remedy() {
        for (place, text, reason, meant) in [
            (SERVICE, "curl -fs http://a/?b=1&c=1", "never fails", "curl -fs 'http://a/?b=1&c=1'"),
            (SERVICE, "curl -fs http://a/ &", "never fails", "curl -fs http://a/"),
            (SERVICE, "pg_isready &>/dev/null", "never fails", "pg_isready >/dev/null 2>&1"),
            (SERVICE, "pg_isready || true", "never fails", "pg_isready"),
            (SERVICE, "pg_isready || exit 0", "never fails", "pg_isready"),
            (SERVICE, "pg_isready && echo up || echo down", "never fails", "pg_isready && echo up"),
            (SERVICE, "curl -s a | head -1", "never fails", "curl -f -s a"),
            (
                SERVICE,
                "curl -s http://a/ >/dev/null || exit 1",
                "lacks -f",
                "curl -f -s http://a/ >/dev/null || exit 1",
            ),
            (SERVICE, "http://127.0.0.1/up", "checks port 80", "http://127.0.0.1:8080/up"),
            (SERVICE, "http://[::1]", "checks port 80", "http://[::1]:8080"),
            (SERVICE, "http://$HOSTNAME:8081/up", "variable", "http://:8081/up"),
            (SERVICE, "http://{{ansible_host}}:8080/", "variable", "http://:8080/"),
            (SERVICE, "tcp://${HOST}", "variable", "tcp://:8080"),
            (SERVICE, "http://127.0.0.1.8080/", "never passes", "http://:8080/"),
            (SERVICE, "http://127.0.0:8080/", "never passes", "http://:8080/"),
            (SERVICE, "http://*:8080/", "never passes", "http://:8080/"),
            (SERVICE, "http://localhost;8080/", "never passes", "http://:8080/"),
            (SERVICE, "http://localhost:80800/up", "has no valid host", "http://:8080/up"),
            (SERVICE, "<http://localhost/>", "angle brackets", "http://localhost:8080/"),
            (SERVICE, "<https://a/>", "angle brackets", "https://a:8080/"),
            (SERVICE, "CMD curl -f http://a/ || exit 1", "Docker", "curl -f http://a/ || exit 1"),
            (SERVICE, "localhost:8080/up", "without a scheme", "http://localhost:8080/up"),
            (SERVICE, "127.0.0.1:8080", "without a scheme", "tcp://127.0.0.1:8080"),
            (HOST, "http://$HOSTNAME:81/up", "variable", "http://:81/up"),
            (SERVICE, "tcp:8080", "without //", "tcp://:8080"),
            (SERVICE, "HTTP:8080/up", "without //", "http://:8080/up"),
            (HOST, "tcp:localhost:22", "without //", "tcp://localhost:22"),
            (HOST, "localhost:22", "without a scheme", "tcp://localhost:22"),
        ] {
            assert_remedy(place, &listed(&[text]), reason, &listed(&[meant]));
        }
    }

    #[test]
    fn a_value_of_the_wrong_type_has_a_valid_remedy() {
        let (entry, all) = (r#"{"services": [{"name": "web", "port": 8080, V}]}"#, r#"{"services": V}"#);
        for (place, value, meant) in [
            (SERVICE, "8081", r#""tcp://:8081""#),
            (SERVICE, "false", r#""""#),
            (SERVICE, r#"["CMD", "curl", "-f", "http://a/"]"#, r#""curl -f http://a/""#),
            (HOST, r#"["CMD-SHELL", "pg_isready || exit 1"]"#, r#""pg_isready || exit 1""#),
            (
                entry,
                r#""check": {"http": "http://localhost:8080/up", "interval": "5s"}"#,
                r#""check": "http://localhost:8080/up", "every": "5s""#,
            ),
            (entry, r#""check": {"HTTP": "https://a:8080/"}"#, r#""check": "https://a:8080/""#),
            (
                entry,
                r#""check": {"tcp": "localhost:8080", "timeout": "1s"}"#,
                r#""check": "tcp://localhost:8080", "timeout": "1s""#,
            ),
            (entry, r#""check": {"args": ["pg_isready", "-q"]}"#, r#""check": "pg_isready -q""#),
            (
                r#"{"services": [{"name": "a", "port": 1, "check": "http://:1", "statuses": V}]}"#,
                "[200, 401]",
                r#""200,401""#,
            ),
            (r#"{"services": [{"name": "a", "port": V}]}"#, "8.080", "8080"),
            (all, r#"{"web": 8080}"#, r#"[{"name": "web", "port": 8080}]"#),
            (
                all,
                r#"{"web": "http://:81/up"}"#,
                r#"[{"name": "web", "port": 81, "check": "http://:81/up"}]"#,
            ),
        ] {
            assert_remedy(place, value, "", meant);
        }
    }

    #[test]
    fn misspelt_keyword_gets_the_built_in_form() {
        for (key, text, form) in [
            ("services[0].check", "TCP", Some("tcp")),
            ("checks[0].check", "TCP", Some("tcp://:PORT")),
            ("duties[0].check", "None", Some("none")),
            ("services[0].check", "http", Some("http://:PORT/PATH")),
            ("duties[0].run", "http", None),
        ] {
            let remedy = as_built_in(key, text);
            assert_eq!(remedy.as_ref().and_then(|remedy| remedy.split('"').nth(1)), form, "{key} {text}");
        }
    }

    #[test]
    fn sound_checks_get_no_warning() {
        for text in [
            "true",
            "http://:8080/up",
            "http:///up",
            "http://127.0.0.1:80/",
            "http://my_app.internal.:8080/?$filter=a",
            "tcp://[fe80::1%eth0]",
            "curl -fsS 'http://a/?b&c' >/dev/null 2>&1",
            "curl -s http://a/ | grep -q ok",
            "curl -s smtp://a/",
            "a & b & wait",
            "set -e; pg_isready; echo up",
            "test -f /x && exit 1 || exit 0",
            "test -f /x || exit 0; pg_isready || exit 1; echo up",
            "if pg_isready; then echo up; else false; fi",
            "test \"$(pg_isready || true)\" = up",
            "pg_isready && df | tail -1",
            "! systemctl is-failed --quiet worker",
        ] {
            assert_eq!(complaints(&SERVICE.replace('V', &listed(&[text]))), [], "{text}");
        }
    }

    proptest! {
        #[test]
        fn a_proposed_check_is_valid(
            text in r"(CMD |<|>|http://|tcp://|curl |a|é|1|:80|\$A|/\?b|&|\|\| |true|exit 0|;| |'|\|cat|2>){1,7}",
            port in prop::option::of(Just(8080)),
        ) {
            if let Some(meant) = flaw(&text, port).as_ref().and_then(|flaw| flaw.remedy.strip_prefix("write ")) {
                let place = if port.is_some() { SERVICE } else { HOST };
                prop_assert_eq!(complaints(&place.replace('V', meant)), [], "{}", meant);
            }
        }
    }
}
