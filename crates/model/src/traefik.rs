//! The routers, services and middlewares that Traefik's Consul provider derives from the tags of instances.
//!
//! Traefik merges those of all healthy instances, and drops an object on which two of them disagree. Values may be secret, so
//! only the names of options leave this file.

use super::service::Instance;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use villein_core::member::Tags;
use villein_core::text::Text;

pub const ENABLE: &str = "traefik.enable";
pub const DOCKER: &str = "@docker";

/// The name of a label such as `traefik.http.routers.shop.rule`. Traefik ignores case, except in the object's name.
#[derive(Debug)]
pub struct Key<'a> {
    pub protocol: String,
    /// `routers`, `services` or `middlewares`.
    pub kind: String,
    pub name: &'a str,
    pub option: String,
}

/// The options of one object, without those that have their defaults.
type Options = BTreeMap<String, String>;

/// The objects of one instance, by names such as `http.routers.shop`.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Objects(BTreeMap<String, Options>);

/// The objects of many instances: each variant of each, with the hosts that define it so.
#[derive(Debug, Default)]
pub struct Routing(BTreeMap<String, BTreeMap<Options, Vec<Replicas>>>);

/// The hosts of one definition. All its objects share them.
type Replicas = Arc<[Text]>;

/// An object that has more than one definition.
#[derive(Debug, PartialEq, Eq)]
pub struct Conflict {
    /// The beginning of its labels.
    pub object: String,
    /// One of the options that differ.
    pub option: String,
    /// The hosts of each definition that is in service.
    pub sides: Vec<Vec<Text>>,
}

impl Key<'_> {
    pub fn read(label: &str) -> Option<Key<'_>> {
        let mut parts = label.strip_prefix("traefik.")?.splitn(4, '.');
        let (protocol, kind) = (parts.next()?.to_ascii_lowercase(), parts.next()?.to_ascii_lowercase());
        let key = Key {
            protocol,
            kind,
            name: parts.next()?,
            option: parts.next().unwrap_or_default().to_ascii_lowercase(),
        };
        ["http", "tcp", "udp"].contains(&&*key.protocol).then_some(key)
    }

    /// Identifies its object.
    pub fn object(&self) -> String {
        format!("{}.{}.{}", self.protocol, self.kind, self.name)
    }

    /// Whether replicas may differ in it.
    fn is_of_server(&self) -> bool {
        self.option.starts_with("loadbalancer.server.")
    }

    /// The object that a name in its value means, if that has `@docker`.
    pub fn target(&self, name: &str) -> Option<String> {
        let kind = match self.option.rsplit('.').next()?.split('[').next()? {
            "middlewares" => "middlewares",
            "service" | "fallback" | "name" => "services",
            "serverstransport" => "serverstransports",
            "parentrefs" => "routers",
            _ => return None,
        };
        Some(format!("{}.{kind}.{}", self.protocol, name.trim().strip_suffix(DOCKER)?))
    }
}

impl Objects {
    pub fn new(service: &[u8], tags: &Tags) -> Objects {
        let mut all = Objects::default();
        let is_true = |value: &Text| value.eq_ignore_ascii_case(b"true") || *value == "1";
        if !tags.get(ENABLE.as_bytes()).is_some_and(is_true) {
            return all;
        }
        for (label, value) in tags {
            let Some(key) = str::from_utf8(label).ok().and_then(Key::read) else { continue };
            let (options, value) =
                (all.0.entry(key.object()).or_default(), normalized(&key, &value.to_string()));
            if key.option.starts_with("tls.") {
                options.insert("tls".to_owned(), "true".to_owned());
            }
            let default = match &*key.option {
                "loadbalancer.passhostheader" => "true",
                "priority" => "0",
                _ => "false",
            };
            if !key.is_of_server() && value != default {
                options.insert(key.option, value);
            }
        }
        let service = String::from_utf8_lossy(service);
        let words =
            service.split(|character: char| !character.is_alphanumeric()).filter(|word| !word.is_empty());
        let name = words.collect::<Vec<_>>().join("-");
        for protocol in ["http", "tcp", "udp"] {
            if all.0.is_empty() || !all.names(protocol).is_empty() {
                all.complete(protocol, &name);
            }
        }
        all
    }

    fn names(&self, prefix: &str) -> Vec<String> {
        self.0.keys().filter_map(|object| object.strip_prefix(prefix)).map(str::to_owned).collect()
    }

    /// Adds what Traefik makes up for an instance of the service `name`.
    fn complete(&mut self, protocol: &str, name: &str) {
        let (routers, services) = (format!("{protocol}.routers."), format!("{protocol}.services."));
        if self.names(&services).is_empty() {
            self.0.insert(format!("{services}{name}"), Options::new());
        }
        let (is_http, services) = (protocol == "http", self.names(&services));
        if is_http && services.len() == 1 && self.names(&routers).is_empty() {
            self.0.insert(format!("{routers}{name}"), Options::new());
        }
        for (_, options) in self.0.iter_mut().filter(|(object, _)| object.starts_with(&routers)) {
            if let [only] = &services[..] {
                options.entry("service".to_owned()).or_insert_with(|| only.clone());
            }
            if is_http {
                options.entry("rule".to_owned()).or_insert_with(|| format!("Host(`{name}`)"));
            }
        }
    }
}

/// One spelling for the values that Traefik reads alike. Agents remove `@docker` once they have found the definition.
fn normalized(key: &Key<'_>, value: &str) -> String {
    if key.option == "rule" {
        value.to_owned()
    } else if ["true", "false"].iter().any(|word| value.eq_ignore_ascii_case(word)) {
        value.to_ascii_lowercase()
    } else {
        value.split(',').map(|item| item.trim().trim_end_matches(DOCKER)).collect::<Vec<_>>().join(",")
    }
}

impl Routing {
    /// Decodes the tags once for all replicas.
    pub fn new<'a>(instances: impl Iterator<Item = Instance<'a>>) -> Routing {
        let mut replicas = BTreeMap::<_, Vec<&Text>>::new();
        for one in instances {
            replicas.entry(one.definition()).or_default().push(&one.host().name);
        }
        let mut all = Routing::default();
        for (definition, hosts) in replicas {
            all.add(Objects::new(definition.service(), &definition.tags()), &hosts);
        }
        all
    }

    fn add(&mut self, objects: Objects, hosts: &[&Text]) {
        let hosts: Replicas = hosts.iter().copied().cloned().collect();
        for (object, options) in objects.0 {
            self.0.entry(object).or_default().entry(options).or_default().push(hosts.clone());
        }
    }

    /// The objects that Traefik drops.
    pub fn conflicts(&self) -> impl Iterator<Item = Conflict> {
        self.0.iter().filter_map(|(object, variants)| self.conflict(object, variants.keys().next()?))
    }

    /// The objects of a further instance that Traefik would drop.
    pub fn conflicts_with(&self, new: &Objects) -> impl Iterator<Item = Conflict> {
        new.0.iter().filter_map(|(object, options)| self.conflict(object, options))
    }

    fn conflict(&self, object: &str, one: &Options) -> Option<Conflict> {
        let variants = self.0.get(object)?;
        let other = variants.keys().find(|other| *other != one)?;
        let option = one.keys().chain(other.keys()).find(|name| one.get(*name) != other.get(*name))?.clone();
        let sides = variants.values().map(|replicas| distinct_hosts(replicas.iter())).collect();
        Some(Conflict { object: format!("traefik.{object}"), option, sides })
    }

    /// The middlewares of this provider that are used and not defined, each with the names of the routers and chains that use it.
    pub fn missing_middlewares(&self) -> BTreeMap<String, BTreeSet<Text>> {
        let mut missing = BTreeMap::<_, BTreeSet<Text>>::new();
        for (object, variants) in &self.0 {
            let [protocol, _, user] = object.split('.').collect::<Vec<_>>()[..] else { continue };
            let lists = variants.keys().flatten().filter(|(option, _)| option.ends_with("middlewares"));
            let names = lists
                .flat_map(|(_, list)| list.split(','))
                .map(|name| name.trim_end_matches("@consulcatalog"));
            for name in names.filter(|name| !name.contains('@')) {
                let middleware = format!("{protocol}.middlewares.{name}");
                if !self.0.contains_key(&middleware) {
                    missing.entry(middleware).or_default().insert(user.into());
                }
            }
        }
        missing
    }

    /// The hosts that define an object.
    pub fn hosts(&self, object: &str) -> Vec<Text> {
        distinct_hosts(self.0.get(object).into_iter().flat_map(BTreeMap::values).flatten())
    }
}

fn distinct_hosts<'a>(replicas: impl Iterator<Item = &'a Replicas>) -> Vec<Text> {
    let all: BTreeSet<&Text> = replicas.flat_map(|hosts| hosts.iter()).collect();
    all.into_iter().cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each instance is its service and its labels below `traefik.http`, with `;` between them.
    fn routing(instances: &[&str]) -> Routing {
        let mut all = Routing::default();
        for text in instances {
            let labels = text.split(';').filter_map(|label| label.split_once('='));
            let mut tags: Tags =
                labels.map(|(name, value)| (format!("traefik.http.{name}").into(), value.into())).collect();
            tags.insert(ENABLE.into(), "true".into());
            all.add(Objects::new(&text.as_bytes()[..1], &tags), &[&"h".into()]);
        }
        all
    }

    #[test]
    fn instances_conflict_in_what_traefik_derives() {
        for (instances, expected) in [
            (["a;routers.r.rule=x", "a;routers.r.rule=y"], "routers.r rule"),
            (["a;routers.r.rule=x", "a;routers.s.rule=y"], ""),
            (["a;routers.r.rule=x", "b;routers.r.rule=x"], "routers.r service"),
            (["a;routers.r.rule=x", "a;Routers.r.Rule=x;routers.r.service=a"], ""),
            (["a", "a;routers.a.rule=x"], "routers.a rule"),
            (["a;routers.r.entrypoints=v, w", "a;routers.r.entryPoints=v,w;routers.r.priority=0"], ""),
            (["a;routers.r.tls.options=o", "a;routers.r.tls.options=o;routers.r.tls=True"], ""),
            (["a;services.s.loadbalancer.server.port=1", "a;services.s.loadbalancer.server.port=2"], ""),
            (
                ["a", "a;services.a.loadbalancer.passhostheader=false"],
                "services.a loadbalancer.passhostheader",
            ),
            (
                ["a;middlewares.m.retry.attempts=1", "b;middlewares.m.retry.attempts=2"],
                "middlewares.m retry.attempts",
            ),
        ] {
            let found: Vec<_> =
                routing(&instances).conflicts().map(|one| [one.object, one.option].join(" ")).collect();
            assert_eq!(found.concat().replace("traefik.http.", ""), expected, "{instances:?}");
        }
    }

    #[test]
    fn middleware_is_missing_only_within_the_provider() {
        let all = routing(&[
            "a;routers.r.middlewares=m,n@file, o@consulcatalog",
            "b;middlewares.m.chain.middlewares=p",
        ]);
        assert_eq!(
            all.missing_middlewares().into_keys().collect::<Vec<_>>(),
            ["http.middlewares.o", "http.middlewares.p"]
        );
    }
}
