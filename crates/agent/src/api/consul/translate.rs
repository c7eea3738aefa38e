//! Translates the services and checks in Consul's JSON configuration files.
//!
//! Invariants: the result is a valid configuration. Whatever it lacks, or does differently, is named.

use super::keys::Keys;
use super::register::{self, HARMLESS};
use crate::config::decoder::decode;
use crate::config::entry::registration_json::to_json;
use crate::config::entry::{check, entries, service};
use crate::config::lint::command::quoted;
use crate::io::{Aliases, ConfigFile};
use crate::model::service::consul_check::ProbeSpec;
use crate::text::{encoding, escape};
use serde_json::{Map, Value, json};
use std::net::IpAddr;
use villein_core::gotext::duration;
use villein_sorted::internal::SortedMap;

/// The result of [`translate`].
#[derive(Debug, Default)]
pub struct Translation {
    /// A configuration file, as JSON.
    pub config: String,
    /// One line for each file, service, check or key that is not carried over.
    pub omitted: Vec<String>,
    /// One line for each difference that leaves nothing out.
    pub notes: Vec<String>,
}

/// Translates these files, which belong to the host with these aliases.
pub fn translate(files: &[ConfigFile], own: &Aliases) -> Translation {
    let mut translator = Translator::default();
    let mut checks = Vec::new();
    for file in files {
        translator.attempt(file.path.clone(), |translator| {
            let keys = Keys::parse(&encoding::utf8(&file.bytes));
            let mut keys = keys.map_err(|why| {
                format!("{}; convert HCL to JSON first", why.replace("the body", "the file"))
            })?;
            checks.extend(keys.objects("check", "checks")?.into_iter().map(|keys| (&file.path, keys)));
            for keys in keys.objects("service", "services")? {
                translator.attempt(file.path.clone(), |translator| translator.service(keys, own));
            }
            let others: Vec<String> = keys.rest(&[]).map(|(key, _)| key).collect();
            if !others.is_empty() {
                translator.note(&format!("settings of the agent are not translated: {}", others.join(", ")));
            }
            Ok(())
        });
    }
    // A check may belong to a service in a later file.
    for (path, mut keys) in checks {
        translator.attempt(path.clone(), |translator| {
            translator.check(keys.take::<Option<String>>("ServiceID")?.as_deref(), keys)
        });
    }
    let Translator { services, checks, result, .. } = translator;
    let lists = [("services", services.into_values().collect()), ("checks", checks)];
    let config: Map<_, _> = lists
        .into_iter()
        .filter(|(_, all)| !all.is_empty())
        .map(|(key, all)| (key.to_owned(), all.into()))
        .collect();
    Translation { config: format!("{:#}\n", Value::from(config)), ..result }
}

#[derive(Default)]
struct Translator {
    /// By the ID that Consul knows, in lower case.
    services: SortedMap<String, Value>,
    checks: Vec<Value>,
    /// The file, service and check that are being read.
    place: String,
    result: Translation,
}

impl Translator {
    /// Translates one part, which is left out if that fails.
    fn attempt(&mut self, place: String, part: impl FnOnce(&mut Translator) -> Result<(), String>) {
        let outer = std::mem::replace(&mut self.place, place);
        if let Err(why) = part(self) {
            self.omit(&format!("left out: {why}"));
        }
        self.place = outer;
    }

    fn line(&self, text: &str) -> String {
        escape::line(format!("{}: {text}", self.place).as_bytes()).into_owned()
    }

    fn omit(&mut self, text: &str) {
        self.result.omitted.push(self.line(text));
    }

    fn note(&mut self, text: &str) {
        self.result.notes.push(self.line(text));
    }

    fn service(&mut self, mut keys: Keys, own: &Aliases) -> Result<(), String> {
        let (id, mut request) = register::instance(&mut keys)?;
        self.place = format!("{}: service '{id}'", self.place);
        if !keys.take::<String>("Kind")?.is_empty() {
            return Err("Villein has no service mesh".to_owned());
        }
        let address = request.address.to_string();
        if own.has_name(&address)
            || address.parse().is_ok_and(|ip: IpAddr| ip.is_loopback() || ip.is_unspecified())
        {
            request.address = "".into();
        }
        if request.id == request.name {
            request.id = "".into();
        }
        request.check = "".into();
        let (service, checks) = (to_json(&request), keys.objects("check", "checks")?);
        validate(&json!({"services": [service]}))?;
        if self.services.insert(id.to_ascii_lowercase(), service).is_some() {
            self.omit("replaces an earlier service with the same ID");
        }
        for (key, remedy) in keys.rest(&[]) {
            self.omit(&format!("'{key}' is left out: {}", remedy.unwrap_or("it has no equivalent")));
        }
        for keys in checks {
            self.attempt(self.place.clone(), |translator| translator.check(Some(&id), keys));
        }
        Ok(())
    }

    /// Adds a check to the service with this ID, or else to the host.
    fn check(&mut self, service: Option<&str>, mut keys: Keys) -> Result<(), String> {
        let (id, name) = (
            keys.take::<Option<String>>("CheckID")?.or(keys.take("ID")?),
            keys.take::<Option<String>>("Name")?,
        );
        let shown = id.as_ref().or(name.as_ref());
        self.place =
            format!("{}: check{}", self.place, shown.map(|name| format!(" '{name}'")).unwrap_or_default());
        if keys.duration("TTL")?.is_some() {
            return Err("a file cannot have a TTL check: register it through the Consul API".to_owned());
        }
        let command = command(&mut keys)?;
        let has_timeout = keys.has("Timeout");
        let probe = register::probe(&mut keys)?;
        for key in ["DeregisterCriticalServiceAfter", "Status"] {
            if !keys.take::<Value>(key)?.is_null() {
                self.note(&format!("'{key}' has no effect in a file"));
            }
        }
        keys.finish(&[&HARMLESS[..], &["notes"]].concat())?;
        let mut entry = match (&command, service) {
            _ if command.is_none() == probe.url.is_empty() => {
                return Err("it needs exactly one of args, http and tcp".to_owned());
            }
            (Some(line), Some(_)) => json!({"id": id, "name": name, "check": line}),
            (None, Some(_)) => url_check(&probe, json!({"id": id, "name": name})),
            (_, None) => {
                json!({"name": shown, "command": command.clone().unwrap_or_else(|| as_command(&probe))})
            }
        };
        entry["every"] = duration(probe.every).into();
        entry["timeout"] =
            if has_timeout { duration(probe.timeout).into() } else { command.as_ref().map(|_| "30s").into() };
        entry["failures"] = probe.failures.into();
        entry["successes"] = (probe.successes > 1).then_some(probe.successes).into();
        entry
            .as_object_mut()
            .expect("it is an object")
            .retain(|_, value| ![json!(null), json!(false), json!(""), json!({})].contains(value));
        self.add_check(service, entry)?;
        if command.is_some() {
            self.note("exit status 1 is a warning in Consul, and a failure here");
        } else if probe.is_head || probe.tcp_uses_tls {
            self.note("it becomes a plain GET request or TCP connection");
        }
        Ok(())
    }

    fn add_check(&mut self, service: Option<&str>, entry: Value) -> Result<(), String> {
        let Some(id) = service else {
            let all = [&self.checks[..], &[entry]].concat();
            return validate(&json!({"checks": all})).map(|()| self.checks = all);
        };
        let service = self
            .services
            .get_mut(&id.to_ascii_lowercase())
            .ok_or_else(|| format!("no file has its service '{id}'"))?;
        let mut new = service.clone();
        new["checks"] = service["checks"].as_array().into_iter().flatten().cloned().chain([entry]).collect();
        validate(&json!({"services": [new]})).map(|()| *service = new)
    }
}

/// The command line of a script or Docker check.
fn command(keys: &mut Keys) -> Result<Option<String>, String> {
    let (mut words, script): (Vec<String>, Option<String>) = (keys.take("Args")?, keys.take("Script")?);
    words.extend(script.into_iter().flat_map(|line| ["sh".to_owned(), "-c".to_owned(), line]));
    if let Some(container) = keys.take("DockerContainerID")? {
        words.splice(..0, ["docker".to_owned(), "exec".to_owned(), container]);
    }
    Ok((!words.is_empty()).then(|| words.iter().map(|word| quoted(word)).collect::<Vec<_>>().join(" ")))
}

fn url_check(probe: &ProbeSpec, mut entry: Value) -> Value {
    entry["check"] = json!(probe.url);
    if !probe.url.starts_with("tcp://") {
        // A warning counts as healthy.
        entry["statuses"] = json!("200-299,429");
        entry["headers"] = json!(probe.headers);
        entry["follow_redirects"] = json!(probe.follows_redirects);
        entry["tls_skip_verify"] = json!(probe.tls_skip_verify);
        entry["tls_server_name"] = json!(probe.tls_server_name);
    }
    entry
}

/// A check of the host can only be a command.
fn as_command(probe: &ProbeSpec) -> String {
    if let Some((host, port)) = probe.url.strip_prefix("tcp://").and_then(|address| address.rsplit_once(':'))
    {
        let host = if host.is_empty() { "localhost" } else { host.trim_matches(['[', ']']) };
        return format!("nc -z {} {}", quoted(host), quoted(port));
    }
    let flags = [(probe.follows_redirects, "-L"), (probe.tls_skip_verify, "-k")];
    let flags = flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag.to_owned());
    let headers =
        probe.headers.iter().map(|(name, value)| format!("-H {}", quoted(&format!("{name}: {value}"))));
    format!(
        "curl -fsS -o /dev/null {}",
        flags.chain(headers).chain([quoted(&probe.url)]).collect::<Vec<_>>().join(" ")
    )
}

/// `Err` is what the agent would say about this configuration.
fn validate(config: &Value) -> Result<(), String> {
    let file = decode(config.to_string().as_bytes()).map_err(|error| error.text)?.file;
    let errors = [entries(&file.services, service::parse).errors, entries(&file.checks, check::parse).errors];
    let first = errors.into_iter().flatten().next();
    first.map_or(Ok(()), |error| {
        Err(format!("'{}' {}", error.key.rsplit('.').next().unwrap_or_default(), error.reason))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn run(texts: &[&str]) -> (Value, Translation) {
        let files: Vec<_> = texts
            .iter()
            .map(|text| ConfigFile { path: "f".to_owned(), bytes: text.as_bytes().to_vec() })
            .collect();
        let result =
            translate(&files, &Aliases { names: vec!["web1.example".to_owned()], ..Aliases::default() });
        (serde_json::from_str(&result.config).expect("it is JSON"), result)
    }

    #[test]
    fn services_and_checks_keep_their_meaning() {
        let (config, result) = run(&[
            r#"{"checks": [{"id": "up", "service_id": "web", "tcp": "localhost:81", "interval": "3s"},
                           {"name": "disk", "args": ["df", "/a b"], "interval": "1m"}]}"#,
            r#"{"service": {"name": "web", "port": 80, "address": "web1.example", "tags": ["v1"], "meta": {"k": "v"},
                "check": {"http": "https://localhost:80/", "tls_skip_verify": true, "interval": "9s", "timeout": "2s"}}}"#,
            "\u{feff}{\"services\": [{\"name\": \"worker\"}]}",
        ]);
        let checks = json!([
            {"check": "https://localhost:80/", "statuses": "200-299,429", "follow_redirects": true, "tls_skip_verify": true,
             "every": "9s", "timeout": "2s", "failures": 1},
            {"id": "up", "check": "tcp://localhost:81", "every": "3s", "failures": 1},
        ]);
        let web = json!({"name": "web", "port": 80, "tags": {"meta.k": "v", "v1": ""}, "checks": checks});
        assert_eq!(config["services"], json!([web, {"name": "worker", "portless": true}]));
        assert_eq!(
            config["checks"],
            json!([{"name": "disk", "command": "df '/a b'", "every": "1m0s", "timeout": "30s", "failures": 1}])
        );
        assert_eq!(result.omitted, [""; 0]);
        assert_eq!(
            result.notes,
            ["f: check 'disk': exit status 1 is a warning in Consul, and a failure here"]
        );
    }

    #[test]
    fn omissions_are_named() {
        for (text, expected) in [
            ("service { name = \"web\" }", "f: left out: the file is not JSON"),
            (r#"{"service": {"name": "a b"}}"#, "f: service 'a b': left out: 'name' is not a valid"),
            (
                r#"{"service": {"name": "a", "connect": {"sidecar_service": {}}}}"#,
                "f: service 'a': 'connect' is left out",
            ),
            (
                r#"{"service": {"name": "a", "check": {"ttl": "9s"}}}"#,
                "f: service 'a': check: left out: a file cannot have a TTL",
            ),
            (r#"{"check": {"id": "g", "grpc": ":1"}}"#, "f: check 'g': left out: 'grpc' is not supported"),
            (
                r#"{"check": {"id": "c", "tcp": ":1", "service_id": "x"}}"#,
                "f: check 'c': left out: no file has its service 'x'",
            ),
        ] {
            let omitted = run(&[text]).1.omitted;
            assert!(matches!(&omitted[..], [line] if line.starts_with(expected)), "{omitted:?}");
        }
    }

    proptest! {
        #[test]
        fn result_is_always_valid(name in "[aA_. ]{0,3}", id in "[aA/]{0,2}", key in "http|tcp|script|ttl", value in "(http://)?[a:1/@ ]{0,5}") {
            let check = json!({"id": id, key: value});
            let file = json!({"services": [{"name": name, "id": id, "checks": [check, check]}, {"name": "a"}], "checks": [check, check]});
            prop_assert_eq!(validate(&run(&[&file.to_string()]).0), Ok(()));
        }
    }
}
