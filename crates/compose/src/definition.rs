//! A project as `docker compose config` prints it, and what the agent would make of its services.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use serde::Deserialize;
use serde_json::{Value, json};
use villein_agent::features::instances::docker::preview::{Preview, RECREATE, preview};

/// The labels that Compose gives each container.
const PROJECT: &str = "com.docker.compose.project";
const SERVICE: &str = "com.docker.compose.service";

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Definition {
    pub(super) name: String,
    /// Whether Compose could load the services of all profiles.
    #[serde(skip)]
    pub(super) is_complete: bool,
    pub(super) services: BTreeMap<String, Service>,
    networks: BTreeMap<String, Value>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Service {
    /// Whether `up` starts it with the user's profiles.
    #[serde(skip)]
    pub(super) is_active: bool,
    pub(super) profiles: Vec<String>,
    pub(super) image: Option<String>,
    pub(super) build: Option<Value>,
    pub(super) pre_stop: Vec<Hook>,
    pub(super) pull_policy: String,
    labels: BTreeMap<String, String>,
    environment: BTreeMap<String, Option<String>>,
    pub(super) ports: Vec<Port>,
    expose: Vec<String>,
    container_name: Option<String>,
    network_mode: String,
    networks: BTreeMap<String, Value>,
    volumes: Vec<Value>,
    volumes_from: Vec<String>,
    command: Option<Vec<String>>,
    pub(super) depends_on: BTreeMap<String, Dependency>,
    deploy: Value,
    scale: Option<u64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Port {
    host_ip: String,
    /// Empty, a number or a range.
    published: String,
    target: u16,
    protocol: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Dependency {
    pub(super) condition: String,
    pub(super) restart: bool,
    required: Option<bool>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Hook {
    pub(super) command: Vec<String>,
    pub(super) user: Option<String>,
    pub(super) privileged: bool,
    pub(super) working_dir: Option<String>,
    pub(super) environment: BTreeMap<String, Option<String>>,
}

/// A part of a service's definition that its containers show unchanged.
#[derive(Clone, Copy, Debug)]
pub(super) enum Setting<'a> {
    Variable(&'a str),
    Label(&'a str),
    Command,
}

impl fmt::Display for Setting<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Setting::Variable(name) => write!(f, "variable {name}"),
            Setting::Label(name) => write!(f, "label {name}"),
            Setting::Command => f.write_str("command"),
        }
    }
}

impl Dependency {
    pub(super) fn is_required(&self) -> bool {
        self.required != Some(false)
    }
}

impl Port {
    fn inner(&self) -> String {
        format!("{}/{}", self.target, self.protocol.as_deref().unwrap_or("tcp"))
    }

    fn fixed(&self) -> Option<u16> {
        self.published.parse().ok().filter(|port| *port != 0)
    }

    /// Whether this short form, with an address, means it.
    pub(super) fn is(&self, mapping: &str) -> bool {
        mapping.replace(['[', ']'], "")
            == format!("{}:{}:{}", self.host_ip, self.published, self.inner().trim_end_matches("/tcp"))
    }
}

impl Definition {
    pub(super) fn image_of(&self, name: &str) -> String {
        self.services[name].image.clone().unwrap_or_else(|| format!("{}-{name}", self.name))
    }

    /// The service that builds the image of this one, or else this one.
    pub(super) fn source_of_image<'a>(&'a self, name: &'a str) -> &'a str {
        let image = |name: &str| self.image_of(name).trim_end_matches(":latest").to_owned();
        let active =
            self.services.iter().filter(|(_, service)| service.is_active).map(|(other, _)| other.as_str());
        let builds_it = |other: &&str| self.services[*other].build.is_some() && image(other) == image(name);
        [name].into_iter().chain(active).find(builds_it).unwrap_or(name)
    }

    /// Whether a service needs new containers when the other one gets them. After a job, they stand in for a restart.
    pub(super) fn follows(&self, name: &str, other: &str) -> bool {
        let service = &self.services[name];
        let has_job = self.is_job(name) || self.is_job(other);
        has_job && service.depends_on.get(other).is_some_and(|how| how.restart)
            || service.volumes_from.iter().any(|from| from.split(':').next() == Some(other))
    }

    /// Adds the services of further profiles.
    pub(super) fn add(&mut self, mut more: Definition) {
        more.services.append(&mut self.services);
        self.services = more.services;
        self.networks.append(&mut more.networks);
    }

    /// The dependencies of a service that Compose starts with it.
    pub(super) fn dependencies(&self, name: &str) -> impl Iterator<Item = (&str, &Dependency)> {
        let all = self.services[name].depends_on.iter().map(|(other, how)| (other.as_str(), how));
        all.filter(|(other, how)| {
            self.services.get(*other).is_some_and(|other| other.is_active || how.is_required())
        })
    }

    /// These services, and all that they depend on.
    pub(super) fn with_dependencies<'a>(&'a self, mut names: Vec<&'a str>) -> BTreeSet<&'a str> {
        let mut all = BTreeSet::new();
        while let Some(name) = names.pop() {
            if all.insert(name) {
                names.extend(self.dependencies(name).map(|(other, _)| other));
            }
        }
        all
    }

    /// Whether another service waits for this one to complete, as for a migration.
    pub(super) fn is_job(&self, name: &str) -> bool {
        let mut dependents = self.services.values().filter_map(|service| service.depends_on.get(name));
        dependents.any(|how| how.condition == "service_completed_successfully")
    }

    /// The names of the services, each after those that it depends on. Jobs come as early as they can.
    pub(super) fn in_order(&self) -> Vec<&str> {
        let (mut waiting, mut ordered) =
            (self.services.keys().map(String::as_str).collect::<Vec<_>>(), Vec::new());
        let early =
            self.with_dependencies(waiting.iter().copied().filter(|name| self.is_job(name)).collect());
        waiting.sort_by_cached_key(|name| !early.contains(name));
        while !waiting.is_empty() {
            let is_ready = |name: &&str| !self.dependencies(name).any(|(other, _)| waiting.contains(&other));
            let next = waiting.iter().position(is_ready).unwrap_or(0);
            ordered.push(waiting.remove(next));
        }
        ordered
    }

    /// `image` is the inspection of the service's image, and `own` the address of the host.
    pub(super) fn preview(&self, name: &str, image: &Value, own: IpAddr) -> Preview {
        let service = &self.services[name];
        let found = preview(&service.inspection(&self.name, name), &image["Config"], own);
        let is_internal =
            |network: &String| self.networks.get(network).is_some_and(|one| one["internal"] == true);
        let is_ours = |label: &String| label == "traefik.enable" || label.starts_with("villein.");
        let has_swarm_labels =
            service.deploy["labels"].as_object().is_some_and(|all| all.keys().any(is_ours));
        let why = match (service.network_mode.split_once(':'), &found.obstacle) {
            _ if found == Preview::default() && has_swarm_labels => {
                "only Swarm reads deploy.labels: move them to labels".to_owned()
            }
            _ if found == Preview::default() => return found,
            (Some((_, other)), _) => format!("it uses the network of {other}: move its labels there"),
            _ if service.network_mode == "none" => "it has no network: remove network_mode".to_owned(),
            _ if !service.networks.is_empty() && service.networks.keys().all(is_internal) => {
                "Docker publishes no port on an internal network: add another network".to_owned()
            }
            (_, Some(why)) if image.is_null() => {
                format!("{why} (its image is not pulled or built yet, so its ports are unknown)")
            }
            _ => return found,
        };
        Preview { obstacle: Some(why), ..Preview::default() }
    }
}

impl Service {
    pub(super) fn may_be_recreated(&self) -> bool {
        self.labels.get(RECREATE).is_some_and(|value| value.eq_ignore_ascii_case("true") || value == "1")
    }

    pub(super) fn stops_first(&self) -> bool {
        self.deploy["update_config"]["order"] == "stop-first"
    }

    pub(super) fn settings(&self) -> impl Iterator<Item = Setting<'_>> {
        let variables = self.environment.keys().map(|name| Setting::Variable(name));
        let labels = self.labels.keys().map(|name| Setting::Label(name));
        variables.chain(labels).chain(self.command.is_some().then_some(Setting::Command))
    }

    /// Empty if it lacks the setting.
    pub(super) fn value(&self, setting: Setting<'_>) -> String {
        let value = match setting {
            Setting::Variable(name) => self.environment.get(name).cloned().flatten(),
            Setting::Label(name) => self.labels.get(name).cloned(),
            Setting::Command => self.command.as_ref().map(|words| words.join(" ")),
        };
        value.unwrap_or_default()
    }

    pub(super) fn replicas(&self) -> Option<usize> {
        self.scale.or_else(|| self.deploy["replicas"].as_u64())?.try_into().ok()
    }

    /// Why two of its containers cannot run on one host, each with the remedy.
    pub(super) fn exclusive(&self) -> Vec<String> {
        let has_address = |network: &Value| {
            ["ipv4_address", "ipv6_address", "mac_address"].iter().any(|key| network[key].is_string())
        };
        let reasons = [
            (self.container_name.is_some(), "it has a container_name: remove that"),
            (self.network_mode == "host", "it uses host networking: remove network_mode"),
            (self.networks.values().any(has_address), "it has a fixed address: remove that"),
        ];
        let ports = self.ports.iter().filter_map(Port::fixed).map(|port| {
            format!("it has the fixed host port {port}: remove that, and run 'villein compose publish'")
        });
        reasons.iter().filter(|(holds, _)| *holds).map(|(_, why)| (*why).to_owned()).chain(ports).collect()
    }

    pub(super) fn writable_volumes(&self) -> impl Iterator<Item = &str> {
        let own = self
            .volumes
            .iter()
            .filter(|one| one["read_only"] != true && (one["type"] == "bind" || one["type"] == "volume"));
        own.filter_map(|one| one["target"].as_str())
            .chain(self.volumes_from.iter().map(String::as_str).filter(|from| !from.ends_with(":ro")))
    }

    /// What Docker would say of its first container, without what that inherits.
    fn inspection(&self, project: &str, name: &str) -> Value {
        let mut labels = json!(self.labels);
        (labels[PROJECT], labels[SERVICE]) = (project.into(), name.into());
        let env: Vec<_> = self
            .environment
            .iter()
            .filter_map(|(name, value)| Some(format!("{name}={}", value.as_ref()?)))
            .collect();
        let exposed: BTreeMap<_, _> = self.expose.iter().map(|port| (port, Value::Null)).collect();
        let mut ports = BTreeMap::<String, Vec<Value>>::new();
        for port in &self.ports {
            let outer = port.fixed().unwrap_or(port.target).to_string();
            ports.entry(port.inner()).or_default().push(json!({"HostIp": port.host_ip, "HostPort": outer}));
        }
        json!({
            "Name": self.container_name.clone().unwrap_or_else(|| format!("{project}-{name}-1")),
            "Config": {"Labels": labels, "Env": env, "ExposedPorts": exposed},
            "HostConfig": {"NetworkMode": self.network_mode},
            "NetworkSettings": {"Ports": ports},
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn project(services: &Value) -> Definition {
        let all = json!({"name": "p", "services": services, "networks": {"closed": {"internal": true}}});
        serde_json::from_value(all).expect("it is valid")
    }

    #[test]
    fn preview_has_the_missing_ports_or_a_reason() {
        let (image, on) =
            (json!({"Config": {"ExposedPorts": {"80/tcp": {}}}}), json!({"traefik.enable": "true"}));
        for (service, expected) in [
            (json!({}), ""),
            (json!({"labels": on}), "10.0.0.1::80"),
            (json!({"labels": on, "ports": [{"target": 80}]}), ""),
            (json!({"labels": on, "ports": [{"target": 80, "host_ip": "127.0.0.1"}]}), "10.0.0.1::80"),
            (json!({"labels": {"villein.service": "a", "villein.port": "53/udp"}}), "10.0.0.1::53/udp"),
            (
                json!({"environment": {"SERVICE_NAME": "a", "B": null}}),
                "its variable SERVICE_NAME may be the application's own",
            ),
            (json!({"environment": {"SERVICE_80_NAME": "a"}}), "10.0.0.1::80"),
            (json!({"labels": {"SERVICE_NAME": "a"}}), "10.0.0.1::80"),
            (json!({"labels": {"villein.recreate": "true"}}), ""),
            (
                json!({"labels": {"traefik.enable": "true", "villein.service": "a"}, "ports": [{"target": 9100}]}),
                "10.0.0.1::80",
            ),
            (json!({"labels": on, "network_mode": "service:vpn"}), "it uses the network of vpn"),
            (
                json!({"labels": on, "networks": {"closed": null}}),
                "Docker publishes no port on an internal network",
            ),
            (json!({"deploy": {"labels": on}}), "only Swarm reads deploy.labels"),
        ] {
            let found = project(&json!({"a": service})).preview("a", &image, [10, 0, 0, 1].into());
            let shown = found.obstacle.unwrap_or_else(|| found.missing.join(" "));
            assert_eq!(shown.split(": ").next(), Some(expected), "{service}");
        }
    }

    #[test]
    fn dependencies_come_first() {
        let services = json!({"a": {"depends_on": {"c": {}}}, "b": {"depends_on": {"b": {}}}, "c": {"depends_on": {"x": {}}}});
        assert_eq!(project(&services).in_order(), ["c", "a", "b"]);
        let services = json!({"a": {}, "b": {"depends_on": {"c": {"condition": "service_completed_successfully"}}}, "c": {}});
        assert_eq!(project(&services).in_order(), ["c", "a", "b"]);
    }
}
