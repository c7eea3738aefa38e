//! Translates the services, checks and node metadata in Consul's configuration files.
//!
//! Invariants: the result is a valid configuration. Whatever it lacks, or does differently, is named.

use super::keys::Keys;
use super::register::{self, HARMLESS};
use super::tags::WEIGHTS;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use villein_config::decoder::decode;
use villein_config::entry::registration_json::to_json;
use villein_config::entry::{check, entries, service};
use villein_config::lint::command::quoted;
use villein_core::gotext::duration;
use villein_core::limits::META;
use villein_core::member::Tags;
use villein_model::io::{Aliases, ConfigFile};
use villein_model::service::Service;
use villein_model::service::consul_check::ProbeSpec;
use villein_model::tags;
use villein_model::text::{encoding, escape, hcl};

/// Follows the command of a script check. Exit status 1 is a warning in Consul, which leaves an instance in service.
///
/// Other statuses stay visible in `status`. With `||` in place of `;`, `validate` would not look for the program.
const PASS_WARNING: &str = "; s=$?; [ $s = 1 ] || exit $s";

/// The default version of Serf's protocol, whose encoding decides how many tags fit.
const PROTOCOL: u8 = 5;

/// The result of [`translate`].
#[derive(Debug, Default)]
pub struct Translation {
    /// A configuration file, as JSON.
    pub config: String,
    /// One line for each file, service, check or key that is not carried over.
    pub omitted: Vec<String>,
    /// One line for each watch or entry of `node_meta` that is not carried over. As settings of the agent, they do not
    /// make the command fail.
    pub warnings: Vec<String>,
    /// One line for each difference that leaves nothing out.
    pub notes: Vec<String>,
}

/// Translates these files, which belong to the host with these aliases.
pub fn translate(files: &[ConfigFile], own: &Aliases) -> Translation {
    let mut translator = Translator::default();
    let mut checks = Vec::new();
    for file in files {
        translator.attempt(file.path.clone(), |translator| {
            let mut keys = parse(file)?;
            // Unlike in a registration, Consul reads the plural first. That decides the numbers in the IDs of checks.
            checks.extend(keys.objects("checks", "check")?.into_iter().map(|keys| (&file.path, keys)));
            for keys in keys.objects("services", "service")? {
                translator.attempt(file.path.clone(), |translator| translator.service(keys, own));
            }
            translator.settings(keys);
            Ok(())
        });
    }
    // A check may belong to a service in a later file.
    for (path, mut keys) in checks {
        translator.attempt(path.clone(), |translator| {
            translator.check(keys.take::<Option<String>>("ServiceID")?.as_deref(), keys)
        });
    }

    translator.disable_default_connections();
    translator.note_lost_checks();
    let tags = translator.tags();
    let Translator { services, checks, result, .. } = translator;
    let mut config = Map::from_iter([
        ("tags".to_owned(), tags),
        ("services".to_owned(), services.into_values().collect()),
        ("checks".to_owned(), checks.into()),
    ]);
    config.retain(|_, value| ![json!({}), json!([])].contains(value));
    Translation { config: format!("{:#}\n", Value::from(config)), ..result }
}

/// Reads JSON or HCL. The content decides too, because a pipe has no extension, and Consul accepts JSON in an HCL file.
fn parse(file: &ConfigFile) -> Result<Keys, String> {
    let text = encoding::utf8(&file.bytes);
    if text.contains(&0) {
        return Err(format!("the file {}", encoding::HAS_NUL_BYTES));
    }

    let extension = file.path.rsplit('.').next();
    let is_json = match text.trim_ascii_start().first() {
        Some(b'{') => true,
        Some(_) => extension == Some("json"),
        None => extension != Some("hcl"),
    };

    if is_json {
        Keys::new(serde_json::from_slice(&text).map_err(|error| format!("the file is not JSON: {error}"))?)
    } else {
        Keys::new(hcl::parse(&text).map_err(|error| error.to_string())?)
    }
}

/// A value of `node_meta`, and the file that sets it.
struct Metadata {
    value: String,
    path: String,
}

#[derive(Default)]
struct Translator {
    /// By the ID that Consul knows, in lower case.
    services: BTreeMap<String, Value>,
    /// Where each of them is defined, by the same keys.
    service_places: BTreeMap<String, String>,
    checks: Vec<Value>,
    check_names: BTreeSet<String>,
    /// The keys of the services of which a check is left out.
    with_lost_check: BTreeSet<String>,
    node_meta: BTreeMap<String, Metadata>,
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

    fn warn(&mut self, text: &str) {
        self.result.warnings.push(self.line(text));
    }

    /// Reads what a file has besides services and checks.
    fn settings(&mut self, mut keys: Keys) {
        match keys.take::<BTreeMap<String, String>>("NodeMeta") {
            Ok(pairs) => {
                for (name, value) in pairs {
                    self.node_meta.insert(name, Metadata { value, path: self.place.clone() });
                }
            }
            Err(_) => self.warn("'node_meta' is left out: write it as one object whose values are strings"),
        }

        match keys.objects("watch", "watches") {
            Ok(watches) => {
                for kind in watches.iter().map(|watch| watch.peek::<String>("Type")) {
                    self.warn(&format!("a watch of type '{kind}' is left out: {}", watch_alternative(&kind)));
                }
            }
            Err(_) => self.warn(&format!("'watches' is left out: {}", watch_alternative(""))),
        }

        let others: Vec<String> = keys.rest(&[]).map(|(key, _)| key).collect();
        if !others.is_empty() {
            self.note(&format!("settings of the agent are not translated: {}", others.join(", ")));
        }
    }

    /// Turns `node_meta` into the host's tags, as far as they leave room for the services and a drain.
    fn tags(&mut self) -> Value {
        let services = self.services_in_tag();
        let mut all: Vec<_> = std::mem::take(&mut self.node_meta).into_iter().collect();
        // One long description must not displace several short entries, such as the zone.
        all.sort_by_key(|(name, metadata)| name.len() + metadata.value.len());

        let mut fitted = Tags::new();
        for (name, Metadata { value, path }) in all {
            self.place = format!("{path}: node_meta '{name}'");
            let mut wanted = fitted.clone();
            wanted.insert(name.as_str().into(), value.into());
            if name.is_empty() || tags::is_reserved(name.as_bytes()) {
                self.warn("left out: a tag cannot have this name; rename it");
            } else if tags::excess(&wanted, &services, PROTOCOL) > 0 {
                self.warn(&format!(
                    "left out: a host's tags and services share {META} bytes; shorten it, or store it with 'villein kv put'"
                ));
            } else {
                fitted = wanted;
            }
        }
        fitted.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
    }

    /// The services that need room beside the host's tags. If they exceed it anyway, the catalog carries them.
    fn services_in_tag(&self) -> Vec<Service> {
        let config = json!({"services": self.services.values().collect::<Vec<_>>()});
        let Ok(decoded) = decode(config.to_string().as_bytes()) else { return Vec::new() };
        let rules = entries(&decoded.file.services, service::parse).parsed;
        let services: Vec<_> =
            service::for_tag(&rules).into_iter().map(|rule| rule.endpoint.service.clone()).collect();
        if tags::excess(&Tags::new(), &services, PROTOCOL) == 0 { services } else { Vec::new() }
    }

    fn service(&mut self, mut keys: Keys, own: &Aliases) -> Result<(), String> {
        let (id, mut request) = register::instance(&mut keys)?;
        self.place = format!("{}: service '{id}'", self.place);
        if !keys.take::<String>("Kind")?.is_empty() {
            return Err("Villein has no service mesh".to_owned());
        }
        let address = request.address.to_string();
        let ip = address.parse::<IpAddr>().ok();
        let is_loopback = ip.is_some_and(|ip| ip.is_loopback()) || address.eq_ignore_ascii_case("localhost");
        if own.has_name(&address) || ip.is_some_and(|ip| ip.is_loopback() || ip.is_unspecified()) {
            request.address = "".into();
        }
        if is_loopback && request.address.is_empty() {
            self.note(&format!(
                "clients get this host's address instead of {address}, so the service must listen there too"
            ));
        }
        if request.tags.contains_key(WEIGHTS.as_bytes()) {
            self.note("'weights' reach clients of the Consul API, but DNS ignores them");
        }
        if request.id == request.name {
            request.id = "".into();
        }
        request.check = "".into();
        let (service, checks) = (to_json(&request), keys.objects("checks", "check")?);
        validate(&json!({"services": [service]}))?;
        self.service_places.insert(id.to_ascii_lowercase(), self.place.clone());
        if self.services.insert(id.to_ascii_lowercase(), service).is_some() {
            self.omit("replaces an earlier service with the same ID");
        }
        if request.portless {
            self.note(
                "it has no port, so 'villein services' does not list it; 'villein why' shows its health",
            );
        }
        self.note_token(&keys);
        for (key, remedy) in keys.rest(&[]) {
            self.omit(&format!("'{key}' is left out: {}", remedy.unwrap_or("it has no equivalent")));
        }
        for keys in checks {
            self.attempt(self.place.clone(), |translator| translator.check(Some(&id), keys));
        }
        Ok(())
    }

    fn note_token(&mut self, keys: &Keys) {
        if !keys.peek::<String>("Token").is_empty() {
            self.note("'token' is dropped, because an entry in a file needs none");
        }
    }

    /// The default check of a service with an address connects to it. Consul does not, and some servers ban such clients.
    fn disable_default_connections(&mut self) {
        for (id, service) in &mut self.services {
            let connects = service["address"].is_string()
                && service["port"].is_number()
                && !service["checks"].is_array();
            if connects && !self.with_lost_check.contains(id) {
                service["check"] = "none".into();
            }
        }
    }

    /// Says what decides the health of each service that has lost a check.
    fn note_lost_checks(&mut self) {
        for id in std::mem::take(&mut self.with_lost_check) {
            let Some(service) = self.services.get(&id) else { continue };
            let effect = if service["checks"].is_array() {
                "only its other checks decide its health"
            } else if service["portless"] == true {
                "it always counts as healthy"
            } else {
                "it gets a port check, and counts as healthy whenever its port is open"
            };
            self.place = self.service_places.remove(&id).expect("each service has a place");
            self.note(&format!("a check is left out, so {effect}"));
        }
    }

    /// Adds a check to the service with this ID, or else to the host.
    fn check(&mut self, service: Option<&str>, keys: Keys) -> Result<(), String> {
        let result = self.translate_check(service, keys);
        if result.is_err() {
            self.with_lost_check.extend(service.map(str::to_ascii_lowercase));
        }
        result
    }

    fn translate_check(&mut self, service: Option<&str>, mut keys: Keys) -> Result<(), String> {
        let (id, name) = (
            keys.take::<Option<String>>("CheckID")?.or(keys.take("ID")?),
            keys.take::<Option<String>>("Name")?,
        );
        let shown = id.as_ref().or(name.as_ref());
        self.place = format!("{}: check{}", self.place, shown.map_or_default(|name| format!(" '{name}'")));
        if keys.duration("TTL")?.is_some() {
            let remedy = if service.is_some() {
                "remove the service from the output, and register both"
            } else {
                "register it"
            };
            return Err(format!("a file cannot have a TTL check: {remedy} through the Consul API"));
        }
        self.note_token(&keys);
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
                return Err("it needs exactly one of args, http, tcp and grpc".to_owned());
            }
            (Some(line), Some(_)) => json!({"id": id, "name": name, "check": line}),
            (None, Some(_)) => url_check(&probe, json!({"id": id, "name": name})),
            (None, None)
                if probe.url.starts_with("grpcs://")
                    && (probe.tls_skip_verify || !probe.tls_server_name.is_empty()) =>
            {
                return Err("a check of the host has no TLS options: make it a check of a service".to_owned());
            }
            (None, None) if probe.url.starts_with("tcp://") || probe.url.starts_with("grpc") => {
                // Without a host, Consul connects to loopback, and Villein to the advertised address.
                json!({"name": shown, "check": probe.url.replacen("://:", "://localhost:", 1)})
            }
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
            self.note("exit status 1 is a warning in Consul, and passes here");
        } else if probe.is_head || probe.tcp_uses_tls {
            self.note("it becomes a plain GET request or TCP connection");
        }
        Ok(())
    }

    fn add_check(&mut self, service: Option<&str>, entry: Value) -> Result<(), String> {
        let Some(id) = service else {
            validate(&json!({"checks": [entry]}))?;
            if !self.check_names.insert(entry["name"].to_string()) {
                return Err("an earlier check has the same name: give each its own 'id'".to_owned());
            }
            self.checks.push(entry);
            return Ok(());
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
    let container: Option<String> = keys.take("DockerContainerID")?;
    if words.is_empty() {
        return Ok(None);
    }

    let line = words.iter().map(|word| quoted(word)).collect::<Vec<_>>().join(" ") + PASS_WARNING;
    let Some(container) = container.as_deref().map(quoted) else { return Ok(Some(line)) };
    // `docker exec` itself exits with status 1 if the container is not running, and that is a failure.
    let state = "docker inspect -f '{{.State.Status}}'";
    Ok(Some(format!("docker exec {container} {line}; {state} {container} | grep -qx running")))
}

/// What replaces a watch of this type.
fn watch_alternative(kind: &str) -> &'static str {
    match kind {
        "key" => "add an entry to 'files', with that 'key' and a 'reload' command",
        "keyprefix" => "add an entry to 'files', with a template that reads the keys and a 'reload' command",
        "service" | "services" => "add a handler of 'service-change' to 'event_handlers'",
        "checks" => "add a handler of 'problem' or 'service-change' to 'event_handlers'",
        "nodes" => "add a handler of 'member-join,member-leave,member-failed' to 'event_handlers'",
        "event" => "add a handler of 'user:NAME' to 'event_handlers'",
        _ => "use 'event_handlers', or an entry of 'files' with a 'reload' command",
    }
}

fn url_check(probe: &ProbeSpec, mut entry: Value) -> Value {
    entry["check"] = json!(probe.url);
    if probe.url.starts_with("tcp://") || probe.url.starts_with("grpc://") {
        return entry;
    }
    if !probe.url.starts_with("grpcs://") {
        // A warning counts as healthy.
        entry["statuses"] = json!("200-299,429");
        entry["headers"] = json!(probe.headers);
        entry["follow_redirects"] = json!(probe.follows_redirects);
    }
    entry["tls_skip_verify"] = json!(probe.tls_skip_verify);
    entry["tls_server_name"] = json!(probe.tls_server_name);
    entry
}

/// An HTTP check of the host has no keys for headers, redirects and certificates, so curl sends the request.
fn as_command(probe: &ProbeSpec) -> String {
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
            json!([{"name": "disk", "command": "df '/a b'; s=$?; [ $s = 1 ] || exit $s", "every": "1m0s", "timeout": "30s", "failures": 1}])
        );
        assert_eq!(result.omitted, [""; 0]);
        assert_eq!(
            result.notes,
            [
                "f: service 'worker': it has no port, so 'villein services' does not list it; 'villein why' shows its health",
                "f: check 'disk': exit status 1 is a warning in Consul, and passes here"
            ]
        );
    }

    #[test]
    fn external_service_without_a_check_gets_no_connection() {
        let (config, _) = run(&[r#"{"service": {"name": "db", "address": "10.0.0.21", "port": 3306}}"#]);
        assert_eq!(
            config["services"],
            json!([{"name": "db", "address": "10.0.0.21", "port": 3306, "check": "none"}])
        );
    }

    #[test]
    fn omissions_are_named() {
        for (text, expected) in [
            ("{service}", "f: left out: the file is not JSON"),
            ("", "f: left out: the file is not JSON"),
            ("service {\n name = web }", "f: left out: line 2: expected a value"),
            (
                r#"service { name = "a" meta { k = "1" } meta { k = "2" } }"#,
                "f: left out: 'Meta': invalid type",
            ),
            (
                r#"checks { id = "c" tcp = ":1" } checks { id = "c" tcp = ":2" }"#,
                "f: check 'c': left out: an earlier",
            ),
            (r#"{"service": {"name": "a b"}}"#, "f: service 'a b': left out: 'name' is not a valid"),
            (
                r#"{"service": {"name": "a", "connect": {"sidecar_service": {}}}}"#,
                "f: service 'a': 'connect' is left out",
            ),
            (
                r#"{"service": {"name": "a", "check": {"ttl": "9s"}}}"#,
                "f: service 'a': check: left out: a file cannot have a TTL",
            ),
            (
                r#"{"check": {"id": "g", "h2ping": ":1"}}"#,
                "f: check 'g': left out: 'h2ping' is not supported",
            ),
            (
                r#"check { id = "g" grpc = ":1" grpc_use_tls = true tls_skip_verify = true }"#,
                "f: check 'g': left out: a check of the host has no TLS options",
            ),
            (
                r#"{"check": {"id": "c", "tcp": ":1", "service_id": "x"}}"#,
                "f: check 'c': left out: no file has its service 'x'",
            ),
        ] {
            let omitted = run(&[text]).1.omitted;
            assert!(matches!(&omitted[..], [line] if line.starts_with(expected)), "{omitted:?}");
        }
    }

    #[test]
    fn changed_or_dropped_key_has_its_effect_noted() {
        for (keys, expected) in [
            (r#"check { ttl = "9s" }"#, "always counts as healthy"),
            (r#"port = 1 check { http = "http://a/" method = "POST" }"#, "gets a port check"),
            (r#"port = 1 checks = [{ ttl = "9s" }, { tcp = ":1" }]"#, "only its other checks"),
            (r#"port = 1 token = "canary""#, "'token' is dropped"),
            (r#"port = 1 address = "127.0.0.1""#, "this host's address instead of 127.0.0.1"),
            (r"port = 1 weights { passing = 9 warning = 1 }", "DNS ignores them"),
        ] {
            let notes = run(&[&format!(r#"service {{ name = "a" {keys} }}"#)]).1.notes.join("\n");
            assert!(notes.contains(expected) && !notes.contains("canary"), "{keys}: {notes}");
            assert!(
                notes.lines().all(|note| note.contains(": service 'a': ")),
                "each names its file: {notes}"
            );
        }
    }

    #[test]
    fn host_check_of_a_port_needs_no_program() {
        let (config, _) = run(&[r#"check { name = "ssh" tcp = ":22" }"#]);
        assert_eq!(config["checks"][0]["check"], "tcp://localhost:22");
    }

    #[test]
    fn grpc_checks_become_urls() {
        let (config, result) = run(&[
            r#"check { name = "sidecar" grpc = ":9001" }"#,
            r#"service { name = "a" port = 1 check { grpc = "localhost:1/a.B" grpc_use_tls = true tls_skip_verify = true } }"#,
        ]);
        assert_eq!(config["checks"][0]["check"], "grpc://localhost:9001");
        assert_eq!(
            config["services"][0]["checks"],
            json!([{"check": "grpcs://localhost:1/a.B", "tls_skip_verify": true, "every": "5s", "failures": 1}])
        );
        assert_eq!(result.omitted, [""; 0]);
    }

    #[test]
    fn node_meta_of_several_files_is_merged_into_tags() {
        let (config, result) = run(&[
            r#"node_meta { rack = "r1" Power_Feed = "" }"#,
            r#"{"node_meta": {"rack": "r2", "villein_out": "yes"}}"#,
        ]);
        assert_eq!(config, json!({"tags": {"Power_Feed": "", "rack": "r2"}}));
        assert_eq!(
            result.warnings,
            ["f: node_meta 'villein_out': left out: a tag cannot have this name; rename it"]
        );
    }

    #[test]
    fn node_meta_too_long_leaves_room_for_services() {
        let meta = json!({"node_meta": {"about": "x".repeat(450), "zone": "a"}}).to_string();
        assert_eq!(run(&[&meta]).1.warnings, [""; 0]);

        let (config, result) = run(&[&meta, r#"service { name = "a-service-with-a-long-name" port = 80 }"#]);
        assert_eq!(config["tags"], json!({"zone": "a"}));
        assert!(matches!(&result.warnings[..], [line] if line.starts_with("f: node_meta 'about': left out")));
    }

    #[test]
    fn watches_each_get_their_alternative() {
        let (_, result) = run(&[r#"watches = [{ type = "key" token = "secret" }, { type = "event" }]"#]);
        assert_eq!(
            result.warnings,
            [
                "f: a watch of type 'key' is left out: add an entry to 'files', with that 'key' and a 'reload' command",
                "f: a watch of type 'event' is left out: add a handler of 'user:NAME' to 'event_handlers'",
            ]
        );
        assert!(result.omitted.is_empty() && result.notes.is_empty(), "{result:?}");
    }

    proptest! {
        #[test]
        fn result_is_always_valid(name in "[aA_. ]{0,3}", id in "[aA/]{0,2}", key in "http|tcp|grpc|script|ttl", value in "(http://)?[a:1/@ ]{0,5}") {
            let check = json!({"id": id, key: value});
            let file = json!({"services": [{"name": name, "id": id, "checks": [check, check]}, {"name": "a"}], "checks": [check, check]});
            prop_assert_eq!(validate(&run(&[&file.to_string()]).0), Ok(()));
        }
    }
}
