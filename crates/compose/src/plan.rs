//! Which containers of one service stay, go and are missing.
//!
//! Invariant: it follows from the containers that exist, so a rollout needs no record to continue after an interruption.

use std::collections::BTreeSet;

use super::container::Container;
use super::definition::Service;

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

impl Plan {
    /// `containers` are those of the service, oldest first.
    pub(super) fn new(
        containers: Vec<Container>,
        is_current: impl Fn(&Container) -> bool,
        replicas: Option<usize>,
    ) -> Plan {
        let (running, mut stopped): (Vec<_>, Vec<_>) =
            containers.into_iter().partition(Container::is_running);
        // Keeps a number that was set with `--scale`. During a rollout, one version is always complete.
        let are_alike = |one: &Container, other: &Container| {
            one.version() == other.version() && one.is_superseded == other.is_superseded
        };
        let alike = running.iter().map(|one| running.iter().filter(|other| are_alike(one, other)).count());
        let replicas = replicas.or_else(|| alike.max()).unwrap_or(1);
        let (mut current, mut old): (Vec<_>, Vec<_>) = running.into_iter().partition(&is_current);
        let is_resumed = !current.is_empty() && !old.is_empty();
        old.extend(current.split_off(replicas.min(current.len())));
        let missing = replicas - current.len();
        stopped.retain(|one| missing > 0 || !is_current(one));
        Plan { current, missing, old, is_resumed, stopped }
    }

    /// The number of containers afterwards.
    pub(super) fn replicas(&self) -> usize {
        self.current.len() + self.missing
    }

    pub(super) fn is_done(&self) -> bool {
        self.missing == 0 && self.old.is_empty() && self.stopped.is_empty()
    }

    /// Why a new container cannot run beside the present ones, each with the remedy.
    pub(super) fn refusals(&self, service: &Service, shares_volumes: bool) -> Vec<String> {
        let mut all = service.exclusive();
        // An image may declare volumes too.
        let mounts = self.old.iter().flat_map(Container::volumes).filter(|one| one["RW"] == true);
        let volumes: BTreeSet<&str> =
            mounts.filter_map(|one| one["Destination"].as_str()).chain(service.writable_volumes()).collect();
        all.extend(volumes.iter().filter(|_| !shares_volumes).map(|volume| {
            format!("it has the writable volume {volume}: if two containers may use that at once, pass -shared-volumes")
        }));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize;
    use serde_json::json;

    /// One container for each letter, which is its version. Capitals are stopped.
    fn containers(letters: &str) -> Vec<Container> {
        let one = |letter: char| {
            let labels = json!({"com.docker.compose.config-hash": letter.to_ascii_lowercase()});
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
                Plan::new(containers(present), |one| one.version().0 == "b", replicas);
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
        ] {
            let parsed = Service::deserialize(&service).expect("it is valid");
            let refusals = Plan::new(containers("a"), |_| false, None).refusals(&parsed, shares_volumes);
            assert!(format!("{refusals:?}").contains(expected), "{service}: {refusals:?}");
        }
    }
}
