//! What a rollout has to do for one service.
//!
//! Invariant: it follows from the containers that exist, so a rollout needs no record to continue after an interruption.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::Value;
use villein_agent::internal::features::docker::conflict;

use super::definition::{SERVICE, Service};

const HASH: &str = "com.docker.compose.config-hash";

/// A new container that Docker has restarted so often is given up. Fewer failures may be due to a slow dependency.
const RESTARTS: u64 = 5;

/// A container as `docker inspect` prints it.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Container {
    pub(super) id: String,
    name: String,
    image: String,
    restart_count: u64,
    state: Value,
    config: Config,
    mounts: Option<Vec<Value>>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Config {
    labels: BTreeMap<String, String>,
}

/// The hash of a definition, and the ID of its image.
pub(super) type Version<'a> = (&'a str, &'a str);

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// Running and up to date.
    pub(super) current: Vec<Container>,
    /// The number of containers to start.
    pub(super) missing: usize,
    /// Running and outdated, or more than the definition asks for.
    pub(super) old: Vec<Container>,
    /// Whether `current` is the work of an interrupted rollout.
    pub(super) is_resumed: bool,
    /// To be removed first, because Compose would start them again.
    pub(super) stopped: Vec<Container>,
}

impl Container {
    pub(super) fn name(&self) -> &str {
        self.name.trim_start_matches('/')
    }

    fn label(&self, name: &str) -> &str {
        self.config.labels.get(name).map_or("", String::as_str)
    }

    pub(super) fn service(&self) -> &str {
        self.label(SERVICE)
    }

    fn version(&self) -> Version<'_> {
        (self.label(HASH), &self.image)
    }

    /// That includes one that is paused or between two restarts.
    pub(super) fn is_running(&self) -> bool {
        self.state["Running"] == true
    }

    /// Why it is no use to wait until it is healthy.
    pub(super) fn failure(&self) -> Option<String> {
        if !self.is_running() {
            return Some(format!("{} exited with status {}", self.name(), self.state["ExitCode"]));
        }
        (self.restart_count >= RESTARTS && self.state["Restarting"] == true)
            .then(|| format!("{} keeps crashing", self.name()))
    }

    /// Whether the instance with this ID is its own, and not that of another container of the project.
    pub(super) fn owns(&self, instance: &str, all: &[Container]) -> bool {
        let fits = |one: &Container| {
            instance.strip_prefix(one.name()).is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
        };
        fits(self) && !all.iter().any(|other| other.name().len() > self.name().len() && fits(other))
    }
}

impl Plan {
    /// `containers` are those of the service, oldest first.
    pub(super) fn new(containers: Vec<Container>, wanted: Version<'_>, replicas: Option<usize>) -> Plan {
        let (running, mut stopped): (Vec<_>, Vec<_>) =
            containers.into_iter().partition(Container::is_running);
        // Keeps a number that was set with `--scale`. During a rollout, one version is always complete.
        let alike =
            running.iter().map(|one| running.iter().filter(|other| other.version() == one.version()).count());
        let replicas = replicas.or_else(|| alike.max()).unwrap_or(1);
        let (mut current, mut old): (Vec<_>, Vec<_>) =
            running.into_iter().partition(|one| one.version() == wanted);
        let is_resumed = !current.is_empty() && !old.is_empty();
        old.extend(current.split_off(replicas.min(current.len())));
        let missing = replicas - current.len();
        stopped.retain(|one| missing > 0 || one.version() != wanted);
        Plan { current, missing, old, is_resumed, stopped }
    }

    pub(super) fn is_done(&self) -> bool {
        self.missing == 0 && self.old.is_empty() && self.stopped.is_empty()
    }

    /// Why a new container cannot run beside the present ones, each with the remedy.
    pub(super) fn refusals(&self, service: &Service, shares_volumes: bool) -> Vec<String> {
        let mut all = service.exclusive();
        // An image may declare volumes too.
        let mounts = self
            .old
            .iter()
            .flat_map(|one| one.mounts.iter().flatten())
            .filter(|one| one["RW"] == true && one["Type"] == "volume");
        let volumes: BTreeSet<&str> =
            mounts.filter_map(|one| one["Destination"].as_str()).chain(service.writable_volumes()).collect();
        all.extend(volumes.iter().filter(|_| !shares_volumes).map(|volume| {
            format!("it has the writable volume {volume}: if two containers may use that at once, pass -shared-volumes")
        }));
        all.extend(self.old.iter().find_map(|one| conflict(&one.config.labels, &service.labels)).map(
            |object| {
                format!(
                    "{object} has changed, and Traefik drops it while containers disagree: give it a new name"
                )
            },
        ));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// One container for each letter, which is its version. Capitals are stopped.
    fn containers(letters: &str) -> Vec<Container> {
        let one = |letter: char| {
            let labels = json!({HASH: letter.to_ascii_lowercase(), "traefik.http.routers.r.rule": "a"});
            json!({"Name": letter, "State": {"Running": letter.is_lowercase()}, "Config": {"Labels": labels}})
        };
        serde_json::from_value(letters.chars().map(one).collect()).expect("they are valid")
    }

    #[test]
    fn an_interruption_at_any_step_keeps_the_number_of_replicas() {
        for (present, replicas, expected) in [
            ("aa", None, "start 2, keep , replace aa, remove "),
            ("aabB", None, "start 1, keep b, replace aa, remove B"),
            ("aabb", None, "start 0, keep bb, replace aa, remove "),
            ("Aabb", None, "start 0, keep bb, replace a, remove A"),
            ("bbB", None, "start 0, keep bb, replace , remove "),
            ("aacc", None, "start 2, keep , replace aacc, remove "),
            ("a", Some(3), "start 3, keep , replace a, remove "),
            ("bbb", Some(1), "start 0, keep b, replace bb, remove "),
            ("A", None, "start 1, keep , replace , remove A"),
        ] {
            let Plan { current, missing, old, stopped, .. } =
                Plan::new(containers(present), ("b", ""), replicas);
            let [current, old, stopped] =
                [current, old, stopped].map(|all| all.iter().map(Container::name).collect::<String>());
            assert_eq!(
                format!("start {missing}, keep {current}, replace {old}, remove {stopped}"),
                expected,
                "{present}"
            );
        }
    }

    #[test]
    fn only_what_cannot_run_twice_is_refused() {
        let volume = json!({"volumes": [{"type": "volume", "target": "/data"}]});
        for (service, shares_volumes, expected) in [
            (json!({"container_name": "a"}), true, "container_name"),
            (json!({"network_mode": "host"}), true, "host networking"),
            (json!({"networks": {"n": {"ipv4_address": "10.0.0.2"}}}), true, "fixed address"),
            (json!({"ports": [{"published": "81"}]}), true, "fixed host port 81"),
            (json!({"ports": [{"published": "81-89"}, {"published": "0"}, {}]}), false, "[]"),
            (volume.clone(), false, "writable volume /data"),
            (volume, true, "[]"),
            (
                json!({"volumes": [{"type": "tmpfs", "target": "/a"}, {"type": "bind", "target": "/b", "read_only": true}]}),
                false,
                "[]",
            ),
            (
                json!({"labels": {"traefik.http.routers.r.rule": "b"}}),
                false,
                "traefik.http.routers.r has changed",
            ),
            (json!({"labels": {"traefik.http.routers.s.rule": "b"}}), false, "[]"),
        ] {
            let parsed = Service::deserialize(&service).expect("it is valid");
            let refusals = Plan::new(containers("a"), ("b", ""), None).refusals(&parsed, shares_volumes);
            assert!(format!("{refusals:?}").contains(expected), "{service}: {refusals:?}");
        }
    }

    #[test]
    fn an_instance_belongs_to_the_container_with_the_longest_matching_name() {
        let all =
            ["/p-a-1", "/p-a-1-1"].map(|name| Container { name: name.to_owned(), ..Container::default() });
        let owned =
            ["p-a-1", "p-a-1-443", "p-a-10", "p-a-1-1", "p-a-1-1-443"].map(|id| all[0].owns(id, &all));
        assert_eq!(owned, [true, true, false, false, false]);
    }
}
