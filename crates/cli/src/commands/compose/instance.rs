//! An instance on this host, and the container that it comes from.
//!
//! Invariant: a similar name never makes an instance a container's own.

use std::net::IpAddr;

use villein_agent::internal::model::service::{Health, Instance};
use villein_rpc::Text;

use super::container::Container;
use crate::commands::catalog::Catalog;

#[derive(Clone, Debug)]
pub(super) struct LocalInstance {
    pub(super) id: String,
    pub(super) service: String,
    pub(super) health: Health,
    pub(super) origin: Origin,
    /// Whether a rollout has drained it.
    pub(super) is_marked: bool,
    /// The result and the time of its last check, as `villein info` shows them.
    pub(super) last_check: Option<Text>,
}

#[derive(Clone, Debug)]
pub(super) enum Origin {
    /// The container with this name.
    Container(Text),
    /// The configuration, or a registration.
    Other,
    /// The agent, which has this address, is older than release 0.7 and does not say.
    Unknown(IpAddr),
}

impl LocalInstance {
    pub(super) fn is_of(&self, containers: &[Container]) -> bool {
        containers.iter().any(|one| self.comes_from(one))
    }

    pub(super) fn comes_from(&self, container: &Container) -> bool {
        match &self.origin {
            Origin::Container(name) => *name == *container.name(),
            Origin::Other => false,
            Origin::Unknown(address) => {
                self.id.starts_with(container.name()) && container.instance_ids(*address).contains(&self.id)
            }
        }
    }

    pub(super) fn is_drained_by_operator(&self) -> bool {
        self.health == Health::Drained && !self.is_marked
    }

    /// An instance stays healthy during the first few failures of its check.
    pub(super) fn has_failed_last_check(&self) -> bool {
        self.last_check.as_ref().is_some_and(|result| !result.starts_with(b"passes"))
    }
}

impl Origin {
    pub(super) fn of(instance: Instance<'_>, catalog: &Catalog, address: IpAddr) -> Origin {
        if !catalog.stats.contains_key(&b"containers"[..]) {
            return Origin::Unknown(address);
        }
        catalog.stat("containers", instance.id()).cloned().map_or(Origin::Other, Origin::Container)
    }
}
