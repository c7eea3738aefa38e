//! Prints Compose's warnings, and refuses to replace a container if an unset variable would empty one of its values.
//!
//! Invariant: it prints no value of a variable, because that may be a secret.

use std::collections::BTreeSet;

use villein_model::text::compose::unset_variable;
use villein_model::text::escape;

use super::container::Container;
use super::definition::Definition;
use super::planner::Step;
use super::project::Project;
use super::{failure, orphans};
use crate::Options;
use villein_client::{Outcome, warn};

pub(super) struct Warnings<'a> {
    pub(super) args: &'a Options,
    pub(super) definition: &'a Definition,
    pub(super) printed: BTreeSet<String>,
    /// The services that would lose a value, each with the variable that is unset.
    pub(super) losses: BTreeSet<(String, String)>,
}

impl Warnings<'_> {
    /// Prints the warnings that are new. With `-strict`, it fails if there is one.
    pub(super) fn print(&mut self, project: &Project<'_>, containers: &[Container]) -> Outcome {
        for warning in project.warnings() {
            let is_remedied = self.args.remove_orphans && warning.starts_with(orphans::WARNING);
            if is_remedied || !self.printed.insert(warning.clone()) {
                continue;
            }

            warn(&format!("Warning from Compose: {}", escape::line(warning.as_bytes())));
            if let Some(variable) = unset_variable(&warning) {
                self.print_losses(variable, project, containers);
            }
        }

        if self.args.strict && !self.printed.is_empty() {
            return Err(failure("Compose has printed a warning, and -strict is set. Nothing was changed."));
        }
        Ok(())
    }

    /// Fails if one of these steps would empty a value.
    pub(super) fn refuse_losses(&self, steps: &[Step<'_>]) -> Outcome {
        let is_changed = |service: &str| steps.iter().any(|step| step.name == service && step.acts());
        let variables: BTreeSet<&str> = self
            .losses
            .iter()
            .filter(|(service, _)| is_changed(service))
            .map(|(_, variable)| &**variable)
            .collect();
        let Some(first) = variables.first() else { return Ok(()) };

        Err(failure(format!(
            "The rollout would empty values that are in use. Nothing was changed. Set {} in the environment or in the \
             project's .env file. To empty a value on purpose, set its variable to nothing: {first}=",
            variables.iter().copied().collect::<Vec<_>>().join(", ")
        )))
    }

    /// Only Compose knows where a variable is used, so it resolves the project again with a value for it.
    fn print_losses(&mut self, variable: &str, project: &Project<'_>, containers: &[Container]) {
        let with_value = project.definition_with(variable).unwrap_or_default();

        for container in containers.iter().filter(|one| one.is_running()) {
            let Some(service) = self.definition.services.get(container.service()) else { continue };
            let probed = with_value.services.get(container.service());
            for setting in service.settings() {
                let new = service.value(setting);
                let uses_variable = probed.map_or(new.is_empty(), |probed| probed.value(setting) != new);
                let old = container.value(setting);
                if uses_variable && !old.is_empty() && old != new {
                    let line = format!("Replacing {} empties that value in its {setting}.", container.name());
                    warn(&format!("  {}", escape::line(line.as_bytes())));
                    self.losses.insert((container.service().to_owned(), variable.to_owned()));
                }
            }
        }
    }
}
