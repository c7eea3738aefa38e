//! A project as `docker compose config` prints it, and what the agent would make of its services.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::Deserialize;
use serde_json::{Value, json};
use villein_agent::internal::features::docker::{Preview, preview};

/// The labels that Compose gives each container.
pub(super) const PROJECT: &str = "com.docker.compose.project";
pub(super) const SERVICE: &str = "com.docker.compose.service";

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Definition {
    pub(super) name: String,
    pub(super) services: BTreeMap<String, Service>,
    networks: Value,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Service {
    image: Option<String>,
    pub(super) pull_policy: String,
    pub(super) labels: BTreeMap<String, String>,
    environment: BTreeMap<String, Option<String>>,
    pub(super) ports: Vec<Port>,
    expose: Vec<String>,
    container_name: Option<String>,
    network_mode: String,
    networks: BTreeMap<String, Value>,
    volumes: Vec<Value>,
    volumes_from: Vec<String>,
    depends_on: BTreeMap<String, Value>,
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

    /// The names of the services, each after those that it depends on.
    pub(super) fn in_order(&self) -> Vec<&str> {
        let (mut waiting, mut ordered) = (self.services.iter().collect::<BTreeMap<_, _>>(), Vec::new());
        while let Some((&name, _)) = (waiting.iter())
            .find(|(_, service)| !service.depends_on.keys().any(|other| waiting.contains_key(other)))
            .or_else(|| waiting.first_key_value())
        {
            waiting.remove(name);
            ordered.push(name.as_str());
        }
        ordered
    }

    /// `image` is the inspection of the service's image, and `own` the address of the host.
    pub(super) fn preview(&self, name: &str, image: &Value, own: IpAddr) -> Preview {
        let service = &self.services[name];
        let found = preview(&service.inspection(&self.name, name), &image["Config"], own);
        let is_internal = |network: &String| self.networks[network]["internal"] == true;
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
            (json!({"environment": {"SERVICE_NAME": "a", "B": null}}), "10.0.0.1::80"),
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
    }
}
