//! The containers of services that the project no longer has.
//!
//! Invariant: a container is not removed just because this command lacks its file, or cannot load its profile.

use std::slice;

use super::container::Container;
use super::planner::{Action, Planner, Step};

/// The beginning of Compose's warning, which lists them.
pub(super) const WARNING: &str = "Found orphan containers";

#[derive(Default)]
pub(super) struct Orphans {
    /// The containers that `-remove-orphans` removes.
    pub(super) removed: Vec<Container>,
    /// Whether they go before all steps, because a renamed service may need their ports or volumes.
    pub(super) go_first: bool,
    /// Both have the name of a service, and a text.
    pub(super) notes: Vec<(String, String)>,
    pub(super) refusals: Vec<(String, String)>,
}

impl Planner<'_, '_> {
    pub(super) fn orphans(&self, steps: &[Step<'_>]) -> Orphans {
        let is_new_and_exclusive = |step: &Step<'_>| {
            step.action == Action::Recreate
                && self.own(step.name).iter().all(|one| one.status() == "created")
                && !step
                    .plan
                    .refusals(&self.definition.services[step.name], self.args.shared_volumes)
                    .is_empty()
        };
        let mut orphans = Orphans { go_first: steps.iter().any(is_new_and_exclusive), ..Orphans::default() };
        let all: Vec<_> = self.containers.iter().filter(|one| self.is_orphan(one)).cloned().collect();

        for one in &all {
            let line = |text: &str| (one.service().to_owned(), format!("the orphan {} {text}", one.name()));
            let instances = self.instances(slice::from_ref(one));
            if !self.args.remove_orphans {
                if instances.iter().any(|instance| instance.health.gets_traffic()) {
                    orphans.notes.push(line("is still in service: pass -remove-orphans"));
                }
                continue;
            }
            if let Some(flags) = self.files.lacking_for(one) {
                orphans.refusals.push(line(&format!("was started with other files: pass {flags}")));
                continue;
            }

            let has_successor = |service: &String| {
                !orphans.go_first
                    && steps.iter().any(|step| step.acts() && step.preview.services.contains(service))
            };
            let is_own = |service: &String| instances.iter().any(|instance| instance.service().is(service));
            let lost =
                self.uncovered(&all).into_iter().find(|service| is_own(service) && !has_successor(service));
            let gap = lost.map(|service| format!(", and {service} has no other healthy instance"));
            orphans.notes.push(line(&format!("will be removed{}", gap.unwrap_or_default())));
            if orphans.go_first {
                orphans
                    .notes
                    .push(line("goes before its successor starts, and a failure does not restore it"));
            }
            orphans.removed.push(one.clone());
        }
        orphans
    }

    fn is_orphan(&self, container: &Container) -> bool {
        let names_it = |warning: &String| {
            warning.starts_with(WARNING)
                && warning.split([' ', ',', '(', ')', '[', ']']).any(|word| word == container.name())
        };
        !self.definition.services.contains_key(container.service())
            && (self.definition.is_complete || self.project.warnings().iter().any(names_it))
    }
}
