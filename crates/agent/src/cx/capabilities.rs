//! What an agent from the frozen [`Agent::new`](crate::Agent::new) lacks. The binary and the library have everything.
//!
//! Invariant: a driver that knows only the frozen actions gets no other one, and nothing waits for the answer to one.

use crate::io::Outbox;
use villein_core::internal::catalog::Size;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Capabilities {
    /// Whether the agent has a catalog, and what builds on it: registrations, containers, the leaders of duties and the store.
    pub(crate) catalog: bool,
    /// Whether the driver performs all actions, and not only the frozen ones. A driver says so with `Input::Enable`.
    pub(crate) all_actions: bool,
}

impl Capabilities {
    pub(crate) const ALL: Capabilities = Capabilities { catalog: true, all_actions: true };
    pub(crate) const FROZEN: Capabilities = Capabilities { catalog: false, all_actions: false };

    /// Room for the instances of this host in the catalog.
    pub(crate) fn catalog_room(self) -> Size {
        if self.catalog { Size::HOST } else { Size::default() }
    }

    /// Removes the actions that the driver does not know.
    pub(crate) fn filter(self, out: &mut Outbox) {
        if !self.all_actions {
            out.retain(|action| action.split().is_ok());
        }
    }
}
