//! An instance on this host, and the container that it comes from.
//!
//! Invariant: a similar name never makes an instance a container's own.

use villein_client::catalog::Catalog;
use villein_model::service::{Health, Instance};
use villein_rpc::Text;

use super::container::Container;

/// The reason of each drain that a rollout begins. Later releases must recognise it.
pub(super) const MARK: &str = "villein compose rollout";

#[derive(Clone, Debug)]
pub(super) struct LocalInstance {
    pub(super) id: String,
    pub(super) service: String,
    pub(super) health: Health,
    /// The name of its container; `None` if it is configured or registered.
    container: Option<Text>,
    /// Whether a rollout has drained it.
    pub(super) is_marked: bool,
    /// The result and the time of its last check, as `villein info` shows them.
    pub(super) last_check: Option<Text>,
}

impl LocalInstance {
    /// Adds what only the host of an instance knows. The catalog must come from that host's agent.
    pub(super) fn of(instance: Instance<'_>, catalog: &Catalog) -> LocalInstance {
        LocalInstance {
            id: instance.id().to_owned(),
            service: instance.service().0.to_owned(),
            health: instance.health,
            container: catalog.stat("containers", instance.id()).cloned(),
            is_marked: catalog.stat("drain_reasons", &instance.label()).is_some_and(|reason| *reason == MARK),
            last_check: catalog.stat("services", &instance.label()).cloned(),
        }
    }

    pub(super) fn is_of(&self, containers: &[Container]) -> bool {
        containers.iter().any(|one| self.comes_from(one))
    }

    pub(super) fn comes_from(&self, container: &Container) -> bool {
        self.container.as_ref().is_some_and(|name| *name == *container.name())
    }

    pub(super) fn is_drained_by_operator(&self) -> bool {
        self.health == Health::Drained && !self.is_marked
    }

    /// An instance stays healthy during the first few failures of its check.
    pub(super) fn has_failed_last_check(&self) -> bool {
        self.last_check.as_ref().is_some_and(|result| !result.starts_with(b"passes"))
    }
}
