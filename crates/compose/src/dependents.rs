//! Which services a step affects because they call the one that it changes.
//!
//! A new container has a new address, and a program such as nginx resolves a name only once. A restart may change an address
//! too, so restarts are passed on. Invariant: whether a restart is due follows from the containers, so a second run finds it.

use std::collections::BTreeSet;

use super::container::Container;
use super::definition::{Definition, Dependency};
use super::planner::{Action, Planner, Step};

impl Definition {
    /// The services that depend on this one, also through others.
    pub(super) fn dependents(&self, name: &str) -> BTreeSet<&str> {
        self.dependents_by(name, |_, _| true)
    }

    /// The services that restart when this one has new containers. Nobody calls a job, so it has none.
    pub(super) fn restarted_with(&self, name: &str) -> BTreeSet<&str> {
        self.dependents_by(name, |dependent, how| {
            how.restart && !self.is_job(name) && !self.is_job(dependent)
        })
    }

    /// The services that may fail from when a step stops its old containers.
    pub(super) fn interrupted_by(&self, step: &Step<'_>) -> BTreeSet<&str> {
        match step.action {
            Action::Recreate if step.plan.current.is_empty() => self.dependents(step.name),
            Action::Recreate | Action::Replace if step.renews() => {
                self.with_dependents(self.restarted_with(step.name))
            }
            _ => BTreeSet::new(),
        }
    }

    pub(super) fn with_dependents<'a>(&'a self, names: BTreeSet<&'a str>) -> BTreeSet<&'a str> {
        names.into_iter().flat_map(|name| self.dependents(name).into_iter().chain([name])).collect()
    }

    /// Whether a container must restart, because it started before any running container of this dependency was created.
    pub(super) fn is_stale(&self, container: &Container, dependency: &str, all: &[Container]) -> bool {
        let running = all.iter().filter(|one| one.service() == dependency && one.is_running());
        running.map(Container::created).min().is_some_and(|created| container.started() < created)
            && self.restarted_with(dependency).contains(container.service())
    }

    fn dependents_by(&self, name: &str, counts: impl Fn(&str, &Dependency) -> bool) -> BTreeSet<&str> {
        let mut found = BTreeSet::new();
        let mut waiting = vec![name];
        while let Some(next) = waiting.pop() {
            for (dependent, service) in &self.services {
                let depends = service.depends_on.get(next).is_some_and(|how| counts(dependent, how));
                if depends && found.insert(dependent.as_str()) {
                    waiting.push(dependent);
                }
            }
        }
        found
    }
}

impl Planner<'_, '_> {
    /// What the user should know beforehand about dependents, each text with the name of its service.
    pub(super) fn dependent_notes(&self, steps: &[Step<'_>]) -> Vec<(String, String)> {
        let definition = self.definition;
        let is_renewed = |name: &str| steps.iter().any(|step| step.name == name && step.renews());
        let mut restarted = BTreeSet::new();
        let mut notes = Vec::new();

        for name in definition.in_order().into_iter().filter(|name| !definition.is_job(name)) {
            let mut own = self.own(name);
            own.retain(Container::is_running);
            if own.is_empty() {
                continue;
            }
            let mut note = |text: String| notes.push((name.to_owned(), text));

            let restarts_it = |step: &&Step<'_>| {
                let is_stale = own.iter().any(|one| definition.is_stale(one, step.name, &self.containers));
                step.renews() && definition.restarted_with(step.name).contains(name)
                    || step.action != Action::Skip && is_stale && !is_renewed(name)
            };
            if let Some(step) = steps.iter().find(restarts_it) {
                restarted.insert(name);
                let gap = if self.instances(&own).is_empty() { ", so there will be a gap" } else { "" };
                note(format!("it restarts after {}{gap}", step.name));
            }

            for (other, how) in &definition.services[name].depends_on {
                let moves = is_renewed(other) || restarted.contains(other.as_str());
                if moves && !how.restart && !definition.is_job(other) {
                    note(format!(
                        "it may lose {other}, unless it resolves that name again or has 'restart: true' in depends_on"
                    ));
                }
            }

            let is_interrupted = definition.with_dependents(restarted.clone()).contains(name)
                || steps
                    .iter()
                    .any(|step| !step.plan.old.is_empty() && definition.interrupted_by(step).contains(name));
            if is_interrupted && let Some(service) = self.uncovered(&own).first() {
                note(gap(service));
            }
        }
        notes
    }

    /// The note about services that keep running, and may call a renewed one without declaring that.
    pub(super) fn undeclared_callers(&self, steps: &[Step<'_>]) -> Option<String> {
        let definition = self.definition;
        let moved: Vec<&str> =
            steps.iter().filter(|step| step.renews() && step.is_running()).map(|step| step.name).collect();

        // A service does not call what depends on it.
        let is_unrelated = |name: &str, other: &str| {
            !definition.with_dependencies(vec![other]).contains(name)
                && !definition.with_dependencies(vec![name]).contains(other)
        };
        let mut callers = definition.in_order();
        callers.retain(|name| {
            let moved_later = moved.rsplit(|other| other == name).next().unwrap_or_default();
            self.own(name).iter().any(Container::is_running)
                && moved_later.iter().any(|other| is_unrelated(name, other))
        });

        (!callers.is_empty()).then(|| {
            format!(
                "Note: new containers have new addresses. A caller without depends_on may keep an old one: {}",
                callers.join(", ")
            )
        })
    }
}

/// The note for an announced service whose last healthy instance is about to stop serving.
pub(super) fn gap(service: &str) -> String {
    format!("there will be a gap: {service} has no other healthy instance")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn restart_is_due_once_the_old_dependency_is_gone() {
        let services = json!({
            "api": {}, "cache": {"depends_on": {"api": {"restart": true}}},
            "front": {"depends_on": {"cache": {"restart": true}}}, "worker": {"depends_on": {"api": {}}},
        });
        let definition: Definition =
            serde_json::from_value(json!({"services": services})).expect("it is valid");
        let container = |service: &str, time: &str| -> Container {
            let time = format!("2026-01-01T{time}");
            let config = json!({"Labels": {"com.docker.compose.service": service}});
            let all =
                json!({"Created": time, "State": {"Running": true, "StartedAt": time}, "Config": config});
            serde_json::from_value(all).expect("it is valid")
        };
        let api = [container("api", "09:00:00Z"), container("api", "10:00:00.5Z")];

        for (service, started, expected) in [
            ("cache", "10:00:00Z", true),
            ("cache", "10:00:00.51Z", false),
            ("front", "11:30:00+02:00", true),
            ("worker", "10:00:00Z", false),
        ] {
            let one = container(service, started);
            assert!(!definition.is_stale(&one, "api", &api));
            assert_eq!(definition.is_stale(&one, "api", &api[1..]), expected, "{service} {started}");
        }
    }
}
