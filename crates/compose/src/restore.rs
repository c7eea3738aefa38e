//! Creates a container again from its inspection, after Compose has replaced it with one that fails.
//!
//! The files that defined it have been changed, so Compose cannot. It keeps its labels, and so is still outdated for the next rollout.

use serde_json::{Value, json};

use super::container::Container;
use super::docker;
use villein_client::Outcome;

/// Creates the container under a temporary name, because its replacement may still have the real one.
pub(super) fn create(old: &Container) -> Outcome {
    let temporary = temporary_name(old);
    let networks = old.network_settings["Networks"].as_object().into_iter().flatten();
    let is_first = |name: &str, network: &Value| {
        let mode = &old.host_config["NetworkMode"];
        *mode == name || *mode == network["NetworkID"]
    };
    // Before version 1.44, the API takes only one network with a new container.
    let (first, further): (Vec<_>, Vec<_>) = networks.partition(|(name, network)| is_first(name, network));
    let mut request =
        request(old, docker::image(old.config["Image"].as_str().unwrap_or_default())["Id"] != old.image);
    for (name, network) in first {
        request["NetworkingConfig"]["EndpointsConfig"][name] = endpoint(network);
    }
    docker::post(&format!("/containers/create?name={temporary}"), &request)?;
    further.into_iter().try_for_each(|(_, network)| {
        let path = format!("/networks/{}/connect", network["NetworkID"].as_str().unwrap_or_default());
        docker::post(&path, &json!({"Container": temporary, "EndpointConfig": endpoint(network)}))
    })
}

/// Gives a container from [`create`] its own name.
pub(super) fn rename(old: &Container) -> Outcome {
    docker::docker(&["rename", &temporary_name(old), old.name()]).map(drop)
}

/// Compose has the same form for a container that it is recreating.
fn temporary_name(old: &Container) -> String {
    format!("{:.12}_{}", old.id, old.name())
}

fn endpoint(network: &Value) -> Value {
    ["IPAMConfig", "Links", "Aliases", "DriverOpts", "GwPriority"]
        .into_iter()
        .map(|key| (key, network[key].clone()))
        .collect()
}

fn request(old: &Container, has_tag_moved: bool) -> Value {
    let (mut request, mut host) = (old.config.clone(), old.host_config.clone());
    if has_tag_moved {
        request["Image"] = old.image.clone().into();
    }
    // It has the name of the container whose network it uses, and Docker refuses to be given one.
    if host["NetworkMode"].as_str().is_some_and(|mode| mode.starts_with("container:")) {
        request["Hostname"] = Value::Null;
    }
    // Podman reports 0 if it is unset, and cgroup v2 has no such setting. Compose never asks for 0.
    if host["MemorySwappiness"] == 0 {
        host["MemorySwappiness"] = Value::Null;
    }
    // An anonymous volume would start empty.
    let mut mounts = host["Mounts"].as_array().cloned().unwrap_or_default();
    let binds = old.host_config["Binds"].as_array().into_iter().flatten();
    let bound: Vec<_> = binds.map(|bind| bind.as_str()?.split(':').nth(1)).collect();
    for volume in old.volumes().filter(|volume| !bound.contains(&volume["Destination"].as_str())) {
        let (name, target) = (&volume["Name"], &volume["Destination"]);
        match mounts.iter_mut().find(|mount| mount["Target"] == *target) {
            Some(mount) => mount["Source"] = name.clone(),
            None => mounts.push(json!({"Type": "volume", "Source": name, "Target": target, "ReadOnly": volume["RW"] == false})),
        }
    }
    host["Mounts"] = mounts.into();
    request["HostConfig"] = host;
    request
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn swappiness_is_restored_only_if_it_was_set() {
        for (inspected, expected) in [(0, Value::Null), (10, json!(10))] {
            let old = json!({"Config": {}, "HostConfig": {"MemorySwappiness": inspected}});
            let old: Container = serde_json::from_value(old).expect("it is a container");
            assert_eq!(request(&old, false)["HostConfig"]["MemorySwappiness"], expected);
        }
    }
}
